//! One call for a read at the shard that owns its partitions, and the wait there for more records.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use runtime::{Clock, Effects, Monotonic};

use crate::partitions::errors::partition_error_code;
use crate::partitions::read::fetched::{Fetched, Limits, enough, is_starved};
use crate::partitions::read::item::Item;
use crate::partitions::read::partitions::read_all;
use crate::replicas::FetchWait;
use crate::replicas::fetch_waits::ConnectionKey;
use crate::shard::memory::Patience;
use crate::shard::services::ShardServices;
use crate::shard::shard_message::ShardMessage;

/// How long a fetch waits in line for memory, if its client allows no longer wait: a client that is turned away has lost its
/// place in the line when it asks again.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(10);

/// What all calls for a request share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Poll {
    pub(crate) who: ConnectionKey,
    pub(crate) limits: Limits,
    pub(crate) deadline: Monotonic,
}

impl Poll {
    /// How long memory may be waited for, by what holds none.
    fn patience(self, now: Monotonic) -> Patience {
        Patience::Until(self.deadline.max(now + MEMORY_WAIT_MAX))
    }
}

/// How long a call stays with an owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stay {
    /// Until there is enough: it is the only owner.
    UntilEnough,
    /// Reads.
    Last,
    /// Reads, and registers the connection if there is too little.
    First,
    /// Waits until there may be more for the connection that was registered, then does as the first.
    Again,
}

/// One call for a request at an owner of what it wants.
pub struct Visit {
    items: Vec<Item>,
    poll: Poll,
    stay: Stay,
    is_patient: bool,
}

/// What such a call found.
pub struct Visited<E: Effects> {
    pub(crate) fetched: Vec<Fetched<E>>,
    /// The connection is registered there.
    pub(crate) waits: bool,
}

/// Call an owner. A shard must not be waited for while records of another are held: so none waits for memory, unless it is alone
/// (`is_patient`).
pub(crate) async fn visit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    (target, items): &(usize, Vec<Item>),
    poll: Poll,
    stay: Stay,
    is_patient: bool,
) -> Visited<E> {
    let visit = Visit { items: items.clone(), poll, stay, is_patient };
    if *target == shard.index {
        return visit.read(shard).await;
    }
    shard.calls.ask(*target, |to| ShardMessage::Read(visit, to)).await.await
}

impl Visit {
    /// Reads, on the owner.
    pub(crate) async fn read<E: Effects>(self, shard: &Rc<ShardServices<E>>) -> Visited<E> {
        let Self { items, poll, stay, is_patient } = self;
        if stay == Stay::UntilEnough {
            return Visited { fetched: read_until_enough(shard, &items, poll).await, waits: false };
        }
        let (clock, waits) = (shard.effects.clock(), &shard.replicas.fetch_waits);
        let last_wait = if stay == Stay::Again { waits.get(poll.who) } else { None };
        if let Some(wait) = &last_wait {
            select(pin!(wait.woken()), pin!(clock.sleep_until(poll.deadline))).await;
        }
        let patience = if is_patient { poll.patience(clock.now()) } else { Patience::None };
        let fetched = read_all(shard, &items, poll.limits, patience).await;
        let starved = is_starved(&fetched);
        let is_last = stay == Stay::Last || clock.now() >= poll.deadline;
        let goes_on = !is_last && !starved && !enough(&fetched, poll.limits);
        if goes_on {
            let wait = wait_for_more_than(shard, &items, &fetched, poll.limits);
            waits.insert(poll.who, wait, last_wait.as_ref());
        } else if let Some(wait) = last_wait {
            waits.remove(poll.who, &wait);
        }
        Visited { fetched, waits: goes_on }
    }
}

/// Read what this shard owns again and again, whenever there may be more.
async fn read_until_enough<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    items: &[Item],
    poll: Poll,
) -> Vec<Fetched<E>> {
    let (clock, waits) = (shard.effects.clock(), &shard.replicas.fetch_waits);
    let mut last_wait: Option<Rc<FetchWait>> = None;
    loop {
        let now = clock.now();
        let is_last = now >= poll.deadline || last_wait.as_ref().is_some_and(|wait| wait.is_cancelled());
        let fetched = read_all(shard, items, poll.limits, poll.patience(now)).await;
        let starved = is_starved(&fetched);
        if is_last || starved || enough(&fetched, poll.limits) {
            if let Some(wait) = last_wait {
                waits.remove(poll.who, &wait);
            }
            return fetched;
        }
        let wait = wait_for_more_than(shard, items, &fetched, poll.limits);
        waits.insert(poll.who, Rc::clone(&wait), last_wait.as_ref());
        // Records must not be held by who waits.
        drop(fetched);
        select(pin!(wait.woken()), pin!(clock.sleep_until(poll.deadline))).await;
        last_wait = Some(wait);
    }
}

/// A wait that ends when there is more in the partitions of `items` than `fetched` has seen, or something else to say of them.
pub(crate) fn wait_for_more_than<E: Effects>(
    shard: &ShardServices<E>,
    items: &[Item],
    fetched: &[Fetched<E>],
    limits: Limits,
) -> Rc<FetchWait> {
    let wait = Rc::new(FetchWait::default());
    for (item, answer) in items.iter().zip(fetched) {
        shard.replicas.register_fetch(item.topic_id, item.partition, &wait);
        // A read that had to wait for the disk may have missed an advance, or a change of leader.
        let missed = match item.partition(shard, limits) {
            Ok(partition) => {
                partition.traffic.note_unsent(answer.bytes);
                let told = partition.known_high_watermark().map_or(-1, |offset| offset.0);
                let has_advanced =
                    told != answer.high_watermark || partition.tier.loads.get() != answer.loads;
                answer.not_led.is_some() || (answer.trouble().is_none() && has_advanced)
            }
            Err(error) => answer.not_led != Some(partition_error_code(&error)),
        };
        if missed {
            wait.wake();
        }
    }
    wait
}
