//! A draining broker closes its AMQP and MQTT connections gradually, in the same way as at shutdown, so that clients reconnect elsewhere.
//!
//! It still accepts new connections, because a client may know no other broker. Each round closes the connections that were open at its
//! start. Rounds get longer, so such a client is disturbed less and less.

use std::rc::{Rc, Weak};
use std::time::Duration;

use model::NodeId;
use runtime::{Clock, Effects};

use super::connections::{Connections, OpenConnection};
use crate::metadata::MetadataImage;
use crate::metadata::decide::is_draining;
use crate::shard::services::ShardServices;

/// The time that load balancers get to notice, before the first connection is closed.
const NOTICE: Duration = Duration::from_secs(10);
const FIRST_ROUND: Duration = Duration::from_secs(30);
const ROUND_MAX: Duration = Duration::from_secs(3_600);
const STEP: Duration = Duration::from_millis(100);

/// Whether a broker is draining, and another one can take its clients.
pub(crate) fn is_shedding(image: &MetadataImage, node: NodeId) -> bool {
    is_draining(image, node)
        && image.brokers().any(|other| other.is_active() && !is_draining(image, other.id))
}

/// Marks the shard's task as running for as long as that holds a reference.
struct Running;

/// Start closing this shard's connections if the broker is shedding, unless that is under way.
pub(super) fn start_if_due<E: Effects>(shard: &Rc<ShardServices<E>>, connections: &Rc<Connections>) {
    let running = shard.extension(|| Running);
    if is_due(shard) && Rc::strong_count(&running) == 2 {
        let (here, connections) = (Rc::clone(shard), Rc::clone(connections));
        shard.effects.spawn(async move {
            shed(&here, &connections).await;
            drop(running);
        });
    }
}

fn is_due<E: Effects>(shard: &ShardServices<E>) -> bool {
    !shard.stopping() && is_shedding(&shard.image(), shard.identity.node_id)
}

async fn shed<E: Effects>(shard: &ShardServices<E>, connections: &Connections) {
    let (clock, mut round) = (shard.effects.clock(), FIRST_ROUND);
    clock.sleep(NOTICE).await;
    if shard.index == 0 && is_due(shard) {
        tracing::info!("this broker is draining; closing its AMQP and MQTT connections gradually");
    }
    while is_due(shard) {
        let mut open: Vec<Weak<dyn OpenConnection>> =
            connections.queue_clients().iter().map(Rc::downgrade).collect();
        let (began, count) = (clock.now(), open.len());
        while clock.now().since(began) < round || !open.is_empty() {
            clock.sleep(STEP).await;
            if !is_due(shard) {
                return;
            }
            // Shards close at different moments, so that one connection on each does not mean all at once.
            let phase = (shard.index + 1, shard.placement.shards());
            let kept = count - closed_by(count, clock.now().since(began), round, phase);
            open.drain(kept..).filter_map(|it| it.upgrade()).for_each(|connection| connection.drain());
        }
        round = (round * 2).min(ROUND_MAX);
    }
}

/// How many of `count` connections are closed after `elapsed`. They are evenly spaced, and the first comes after `phase` of a space.
fn closed_by(count: usize, elapsed: Duration, round: Duration, (part, parts): (usize, usize)) -> usize {
    let (count, part, parts) = (count as u128, part as u128, parts as u128);
    let due = (count * parts * elapsed.as_millis() / round.as_millis() + parts - part) / parts;
    usize::try_from(due.min(count)).expect("it is at most a count")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_spread_over_the_round_and_over_the_shards() {
        let total = |count, seconds| -> usize {
            (1..=6).map(|shard| closed_by(count, Duration::from_secs(seconds), FIRST_ROUND, (shard, 6))).sum()
        };
        assert_eq!([0, 5, 15, 29, 30, 99].map(|seconds| total(1, seconds)), [0, 1, 3, 5, 6, 6]);
        assert_eq!([0, 1, 15, 30].map(|seconds| total(10_000, seconds)), [0, 2_000, 30_000, 60_000]);
    }
}
