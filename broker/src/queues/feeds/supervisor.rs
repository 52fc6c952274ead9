//! Runs a feeder for each partition that this shard leads, if its topic has a target or a queue reads it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{AbortHandle, FutureExt, abortable, select};
use model::LeaderEpoch;
use queue_types::Target;
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, yield_now};

use super::copies::Destination;
use super::{TOPICS_PER_TURN, feeder, retention};
use crate::config::delivery::DeliverTo;
use crate::metadata::{TopicImage, is_reserved};
use crate::queues::routes::{Judge, Verdicts};
use crate::queues::topology;
use crate::shard::services::ShardServices;

/// A review reads all topics, so the pause after it grows with their number.
const PAUSE_PER_TOPIC: Duration = Duration::from_micros(10);

/// What a feeder works on. When any of it changes, another feeder takes over.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Assignment {
    pub(super) key: PartitionKey,
    pub(super) epoch: LeaderEpoch,
    pub(super) topic: Arc<str>,
    pub(super) to: Destination,
}

/// Ends a feeder when it is dropped.
struct Running(AbortHandle);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Start this shard's tasks. Without feeds, they only wait for changes.
pub(crate) fn start<E: Effects>(shard: &Rc<ShardServices<E>>) {
    shard.effects.spawn(follow_topics(Rc::clone(shard)));
    shard.effects.spawn(follow_queues(Rc::clone(shard)));
}

async fn follow_topics<E: Effects>(shard: Rc<ShardServices<E>>) {
    while !shard.image().has_bridges() {
        shard.current.image_changed().await;
    }
    shard.effects.spawn(retention::run_for_followers(Rc::clone(&shard)));
    let mut running = BTreeMap::new();
    while !shard.stopping() {
        let (image, mut wanted) = (shard.image(), Vec::new());
        for (topic, visited) in image.topics().zip(1..) {
            let judge = Judge { security: &shard.current.guard.security, image: &image };
            if let Some(target) = DeliverTo::of(&topic.configs).filter(|_| judge.delivery(topic).is_none()) {
                add_led(&shard, topic, &Destination::of(target, &image), &mut wanted);
            }
            if visited % TOPICS_PER_TURN == 0 {
                yield_now().await;
            }
        }
        running = reconciled(&shard, running, wanted);
        pause_after(&shard, image.topic_count() + running.len()).await;
        if Arc::ptr_eq(&image, &shard.image()) {
            shard.current.image_changed().await;
        }
    }
}

async fn follow_queues<E: Effects>(shard: Rc<ShardServices<E>>) {
    let (view, mut running) = (topology::view(&shard), BTreeMap::new());
    while !shard.stopping() {
        let (image, table, mut wanted, mut visited) = (shard.image(), view.newest(), Vec::new(), 0);
        for queue in table.topic_queues() {
            let topic =
                queue.source_topic().filter(|name| !is_reserved(name)).and_then(|name| image.topic(name));
            let is_paused = || Verdicts::new(&shard, &table).is_some_and(|it| it.is_queue_feed_paused(queue));
            if let (Some(topic), Target::Queue(queue)) = (topic.filter(|_| !is_paused()), &queue.target) {
                add_led(&shard, topic, &Destination::Queue(*queue), &mut wanted);
            }
            visited += 1;
            if visited % TOPICS_PER_TURN == 0 {
                yield_now().await;
            }
        }
        running = reconciled(&shard, running, wanted);
        pause_after(&shard, visited + running.len()).await;
        if Arc::ptr_eq(&image, &shard.image()) && Rc::ptr_eq(&table, &view.newest()) {
            select(pin!(shard.current.image_changed()), pin!(view.changed())).await;
        }
    }
}

async fn pause_after<E: Effects>(shard: &ShardServices<E>, visited: usize) {
    if visited > 0 {
        shard.effects.clock().sleep(PAUSE_PER_TOPIC * u32::try_from(visited).unwrap_or(u32::MAX)).await;
    }
}

fn add_led<E: Effects>(
    shard: &ShardServices<E>,
    topic: &TopicImage,
    to: &Destination,
    wanted: &mut Vec<Assignment>,
) {
    for (partition, state) in topic.partition_ids().filter_map(|id| Some((id, topic.partition(id)?))) {
        if state.leader == shard.identity.node_id && shard.owner(topic.id, partition) == shard.index {
            let (key, epoch) = (PartitionKey { topic: topic.id, partition }, state.leader_epoch);
            wanted.push(Assignment { key, epoch, topic: Arc::clone(&topic.name), to: to.clone() });
        }
    }
}

/// Start the feeders that are missing, and end those that are not wanted.
fn reconciled<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    mut running: BTreeMap<Assignment, Running>,
    wanted: Vec<Assignment>,
) -> BTreeMap<Assignment, Running> {
    let keep_or_start = |assignment: Assignment| {
        let feeder = running.remove(&assignment).unwrap_or_else(|| {
            let (feeding, handle) = abortable(feeder::run(Rc::clone(shard), assignment.clone()));
            shard.effects.spawn(feeding.map(drop));
            Running(handle)
        });
        (assignment, feeder)
    };
    wanted.into_iter().map(keep_or_start).collect()
}
