//! Sizes, counters and messages of a shard's queues, for management and metrics.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use queue_engine::{Holding, MqttStats, Store};
use queue_types::mqtt::is_mqtt;
use queue_types::{
    BlockReason, Catalog, FeedKey, FeedStatus, Peeked, QueueId, QueueRef, QueueStats, ShareKey, ShareStatus,
    StoreId,
};
use runtime::sync::oneshot;
use runtime::{Clock, Effects, yield_now};

use super::Stores;
use crate::queues::wall_clock;
use crate::shard::services::ShardServices;

/// Queues that are visited between two yields.
pub(super) const QUEUES_AT_ONCE: usize = 512;

const TOTALS_INTERVAL: Duration = Duration::from_secs(1);

/// Peeks that may wait for one store.
const PEEKS_MAX: usize = 64;

/// How long a failed read is given as the cause of a peek that does not complete.
const FAILED_READ_AGE_MAX: Duration = Duration::from_secs(30);

/// The stores of one shard.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StoreStats {
    pub(crate) serving: u64,
    pub(crate) loading: u64,
    /// Stores that take no publishes.
    pub(crate) blocked: u64,
    /// Those among them that are short of memory.
    pub(crate) lacking_memory: u64,
    /// How often a store has failed.
    pub(crate) reloads: u64,
    pub(crate) queues: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) transfers: u64,
    pub(crate) feed_routed: u64,
    pub(crate) feed_dropped: u64,
    pub(crate) mqtt: MqttStats,
    pub(crate) mqtt_delayed: u64,
    pub(crate) mqtt_delayed_bytes: u64,
    /// The sum over the queues that exist now, about a second old.
    pub(crate) totals: QueueStats,
}

/// The store is not serving on this shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NotLed;

pub(crate) fn stats<E: Effects>(shard: &ShardServices<E>) -> StoreStats {
    let Some(stores) = shard.existing_extension::<Stores>() else { return StoreStats::default() };
    let mut sum =
        StoreStats { reloads: stores.reloads.get(), totals: stores.totals.get(), ..StoreStats::default() };
    for handle in stores.handles.borrow().values() {
        let Some(stats) = handle.inspect(Store::stats) else {
            sum.loading += 1;
            continue;
        };
        add_mqtt(&mut sum.mqtt, &handle.inspect(Store::mqtt_stats).unwrap_or_default());
        let (delayed, delayed_bytes) = handle.inspect(Store::delayed_mqtt).unwrap_or_default();
        sum.mqtt_delayed += delayed;
        sum.mqtt_delayed_bytes += delayed_bytes;
        sum.serving += 1;
        sum.blocked += u64::from(stats.blocked.is_some());
        sum.lacking_memory += u64::from(stats.blocked == Some(BlockReason::Memory));
        sum.transfers += stats.transfers;
        sum.feed_routed += stats.feed_routed;
        sum.feed_dropped += stats.feed_dropped;
        sum.queues += stats.queues;
        sum.memory_bytes += stats.memory_bytes + stats.cache_bytes;
    }
    sum
}

/// `None` if the queue's store is not serving on this shard.
pub(crate) fn queue_stats<E: Effects>(shard: &ShardServices<E>, queue: QueueRef) -> Option<QueueStats> {
    let handle = shard.existing_extension::<Stores>()?.get(queue.store)?;
    handle.inspect(|machine| machine.queue_stats(queue.id).unwrap_or_default())
}

/// The number and size of a store's delayed MQTT messages, if it is serving on this shard.
pub(crate) fn delayed_mqtt<E: Effects>(shard: &ShardServices<E>, store: StoreId) -> Option<(u64, u64)> {
    shard.existing_extension::<Stores>()?.get(store)?.inspect(Store::delayed_mqtt)
}

/// Visit everything that a store keeps on disk.
pub(crate) async fn visit_holdings<E: Effects>(
    shard: &ShardServices<E>,
    store: StoreId,
    catalog: &dyn Catalog,
    visit: &mut dyn FnMut(Holding),
) -> Result<(), NotLed> {
    let handle = shard.extension(Stores::default).get(store).ok_or(NotLed)?;
    let (mut next, mut holdings) = (Some(QueueId(0)), Vec::new());
    while let Some(from) = next {
        next =
            handle.inspect(|it| it.holdings(from, QUEUES_AT_ONCE, catalog, &mut holdings)).ok_or(NotLed)?;
        holdings.drain(..).for_each(&mut *visit);
        yield_now().await;
    }
    Ok(())
}

/// The next share-partitions of a store. There are none unless it is serving on this shard.
pub(crate) fn shares<E: Effects>(
    shard: &ShardServices<E>,
    store: StoreId,
    after: Option<&ShareKey>,
) -> Vec<(ShareKey, ShareStatus)> {
    let handle = shard.existing_extension::<Stores>().and_then(|stores| stores.get(store));
    handle.and_then(|it| it.inspect(|machine| machine.shares(after))).unwrap_or_default()
}

/// All queues of this shard that have been used.
pub(crate) async fn all_queue_stats<E: Effects>(shard: &Rc<ShardServices<E>>) -> Vec<(QueueRef, QueueStats)> {
    let mut all = Vec::new();
    visit_queue_stats(shard, &mut |queue, stats| all.push((queue, stats))).await;
    all
}

/// Visit the same queues without collecting them. Other tasks run in between.
pub(crate) async fn visit_queue_stats<E: Effects>(
    shard: &ShardServices<E>,
    visit: &mut dyn FnMut(QueueRef, QueueStats),
) {
    visit_queues(&shard.extension(Stores::default), visit).await;
}

/// The next ready or delayed messages of a queue, which stay in it.
pub(crate) async fn peek<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    queue: QueueRef,
    count: usize,
    are_delayed: bool,
) -> Result<Vec<Peeked>, NotLed> {
    let start = if are_delayed { Store::peek_delayed } else { Store::peek };
    run_peek(shard, queue, &|machine, token| start(machine, token, queue.id, count)).await
}

/// The earlier `timestamp` property of a queue's first unacknowledged message and its first ready one.
pub(crate) async fn head_timestamp<E: Effects>(
    shard: &ShardServices<E>,
    queue: QueueRef,
) -> Result<Option<u64>, NotLed> {
    let heads = run_peek(shard, queue, &|machine, token| machine.peek_heads(token, queue.id)).await?;
    Ok(heads.iter().filter_map(|it| it.delivery.message.properties().timestamp).min())
}

/// The share of the latest samples in which no message waited for the queue's consumers, or 0 if it has none.
pub(crate) fn utilisation<E: Effects>(shard: &ShardServices<E>, queue: QueueRef) -> Option<f64> {
    let samples = match queue_stats(shard, queue)?.consumers {
        0 => u16::MAX,
        _ => shard.existing_extension::<Stores>()?.backlog_samples.borrow().get(&queue).copied().unwrap_or(0),
    };
    Some(f64::from(samples.count_zeros()) / f64::from(u16::BITS))
}

async fn run_peek<E: Effects>(
    shard: &ShardServices<E>,
    queue: QueueRef,
    start: &dyn Fn(&mut Store, u64),
) -> Result<Vec<Peeked>, NotLed> {
    let handle = shard.extension(Stores::default).get(queue.store);
    let handle = handle.filter(|it| it.peeks.borrow().len() < PEEKS_MAX).ok_or(NotLed)?;
    let token = handle.peeks.borrow().last_key_value().map_or(0, |(last, _)| last + 1);
    handle.input(|machine| start(machine, token)).ok_or(NotLed)?;
    let (reply, messages) = oneshot::channel();
    handle.peeks.borrow_mut().insert(token, reply);
    messages.await.map_err(|_| NotLed)
}

/// The cause, if a store of this shard has recently failed to read messages.
pub(crate) fn failed_read<E: Effects>(shard: &ShardServices<E>, store: StoreId) -> Option<String> {
    let handle = shard.existing_extension::<Stores>()?.get(store)?;
    let (at, cause) = handle.failed_read.borrow().clone()?;
    (shard.effects.clock().now() < at + FAILED_READ_AGE_MAX).then_some(cause)
}

/// Keep [`StoreStats::totals`] and the samples for [`utilisation`] current until the stores stop.
pub(super) async fn keep_totals<E: Effects>(shard: Rc<ShardServices<E>>, stores: Rc<Stores>) {
    while !stores.has_stopped(&shard) {
        let (mut totals, mut backlogs) = (QueueStats::default(), BTreeMap::new());
        let mut sample = |queue, stats: QueueStats| {
            add(&mut totals, &stats);
            if stats.consumers > 0 {
                let earlier = stores.backlog_samples.borrow().get(&queue).copied().unwrap_or(0);
                let samples = (earlier << 1) | u16::from(stats.ready > 0);
                backlogs.extend((samples != 0).then_some((queue, samples)));
            }
        };
        visit_queues(&stores, &mut sample).await;
        stores.backlog_samples.replace(backlogs);
        stores.totals.set(totals);
        // Two steps that cancel out must be noticed even if this shard reads no record between them.
        wall_clock::read(&shard);
        shard.effects.clock().sleep(TOTALS_INTERVAL).await;
    }
}

/// Visit the feeds in this shard's stores.
pub(crate) async fn visit_feeds<E: Effects>(
    shard: &ShardServices<E>,
    visit: &mut dyn FnMut(FeedKey, &FeedStatus),
) {
    for handle in shard.extension(Stores::default).all() {
        let mut last = None;
        while let Some(feeds) = handle.inspect(|it| Vec::from_iter(it.feeds(last).take(QUEUES_AT_ONCE)))
            && !feeds.is_empty()
        {
            for (key, status) in feeds {
                visit(key, &status);
                last = Some(key);
            }
            yield_now().await;
        }
    }
}

async fn visit_queues(stores: &Stores, visit: &mut dyn FnMut(QueueRef, QueueStats)) {
    for handle in stores.all() {
        let mut next = Some(QueueId(0));
        while let Some(from) = next.take() {
            handle.inspect(|machine| {
                let mut queues = machine.all_queue_stats(from);
                queues
                    .by_ref()
                    .take(QUEUES_AT_ONCE)
                    .filter(|(id, _)| !is_mqtt(*id))
                    .for_each(|(id, stats)| visit(QueueRef { store: handle.id, id }, stats));
                next = queues.next().map(|(id, _)| id);
            });
            yield_now().await;
        }
    }
}

const fn add_mqtt(sum: &mut MqttStats, store: &MqttStats) {
    sum.sessions += store.sessions;
    sum.connected += store.connected;
    sum.retained += store.retained;
    sum.memory_bytes += store.memory_bytes;
    sum.wills += store.wills;
    sum.expired_sessions += store.expired_sessions;
    sum.dropped += store.dropped;
}

const fn add(sum: &mut QueueStats, queue: &QueueStats) {
    sum.ready += queue.ready;
    sum.ready_bytes += queue.ready_bytes;
    sum.unacked += queue.unacked;
    sum.unacked_bytes += queue.unacked_bytes;
    sum.delayed += queue.delayed;
    sum.outbox += queue.outbox;
    sum.consumers += queue.consumers;
    sum.published += queue.published;
    sum.delivered += queue.delivered;
    sum.redelivered += queue.redelivered;
    sum.acked += queue.acked;
    sum.refused += queue.refused;
    sum.expired += queue.expired;
    sum.dead_lettered += queue.dead_lettered;
    sum.dropped += queue.dropped;
}
