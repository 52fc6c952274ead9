//! The state of a shard's partitions in total, for the metrics. Only partitions that have changed, or whose followers lag, are counted again.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use model::TopicId;
use replication::lane::PartitionKey;
use runtime::hash::HashMap;
use runtime::{Effects, yield_now};

use super::partition::Partition;
use super::replica_manager::{ReplicaManager, VISITED_AT_ONCE};
use crate::metrics::{Flow, FollowerStats, ReplicationStats};

/// What one partition adds to the totals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Share {
    /// 1 or 0 for each of `led`, `under_replicated`, `under_min_isr` and `out_of_sync`.
    states: [u8; 4],
    log_bytes: u64,
    followers: Box<[i32]>,
    /// The log start and the high watermark of a leader.
    offsets: Option<(i64, i64)>,
}

impl Share {
    fn led_bytes(&self) -> u64 {
        self.offsets.map_or(0, |_| self.log_bytes)
    }

    fn records(&self) -> u64 {
        self.offsets.and_then(|(start, end)| u64::try_from(end - start).ok()).unwrap_or(0)
    }
}

/// A partition's place in the census.
#[derive(Debug, Default)]
pub(super) struct Counted {
    share: RefCell<Share>,
    /// `share` is in the totals and has not changed.
    is_current: Cell<bool>,
}

/// The partitions of one topic on one shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TopicTotals {
    pub(crate) partitions: u64,
    pub(crate) log_bytes: u64,
    /// The size and the offsets of those that are led here.
    pub(crate) led_bytes: u64,
    pub(crate) records: u64,
}

/// The totals of one shard.
///
/// Invariant: they are the sum of the shares of all open partitions, each of which is current or in `stale`.
#[derive(Default)]
pub(super) struct Census {
    stale: RefCell<BTreeSet<PartitionKey>>,
    totals: RefCell<Totals>,
}

#[derive(Default)]
struct Totals {
    states: [u64; 4],
    /// How many partitions each broker follows.
    followers: BTreeMap<i32, u64>,
    topics: HashMap<TopicId, TopicTotals>,
    /// What was produced since it was last taken.
    produced: Vec<Flow>,
}

impl Census {
    /// Include a partition that has been opened.
    pub(super) fn add<E: Effects>(&self, partition: &Partition<E>) {
        self.totals.borrow_mut().topics.entry(partition.topic_id).or_default().partitions += 1;
        self.stale.borrow_mut().insert(partition.key());
    }

    /// Leave out a partition that is no longer open.
    pub(super) fn remove<E: Effects>(&self, partition: &Partition<E>) {
        self.stale.borrow_mut().remove(&partition.key());
        partition.counted.is_current.set(false);
        let mut totals = self.totals.borrow_mut();
        totals.replace(partition, Share::default());
        let topic = totals.topics.entry(partition.topic_id).or_default();
        topic.partitions -= 1;
        if topic.partitions == 0 {
            totals.topics.remove(&partition.topic_id);
        }
    }

    /// Have a partition counted again.
    pub(super) fn note_change<E: Effects>(&self, partition: &Partition<E>) {
        if partition.counted.is_current.replace(false) {
            self.stale.borrow_mut().insert(partition.key());
        }
    }

    /// Count a partition again, and add how far its followers are behind to `stats`.
    fn recount<E: Effects>(&self, partition: &Partition<E>, stats: &mut ReplicationStats) {
        let (share, lags) = measure(partition);
        self.totals.borrow_mut().replace(partition, share);
        partition.counted.is_current.set(true);
        for (node, lag) in lags.into_iter().filter(|(_, lag)| *lag != FollowerStats::default()) {
            stats.followers.entry(node).or_default().add(lag);
            // A lag grows with time alone.
            self.note_change(partition);
        }
    }
}

impl Totals {
    fn replace<E: Effects>(&mut self, partition: &Partition<E>, share: Share) {
        let before = partition.counted.share.take();
        for ((total, old), new) in self.states.iter_mut().zip(before.states).zip(share.states) {
            *total = *total - u64::from(old) + u64::from(new);
        }
        if before.followers != share.followers {
            share.followers.iter().for_each(|node| *self.followers.entry(*node).or_default() += 1);
            before.followers.iter().for_each(|node| *self.followers.entry(*node).or_default() -= 1);
            self.followers.retain(|_, partitions| *partitions > 0);
        }
        let topic = self.topics.entry(partition.topic_id).or_default();
        topic.log_bytes = topic.log_bytes - before.log_bytes + share.log_bytes;
        topic.led_bytes = topic.led_bytes - before.led_bytes() + share.led_bytes();
        topic.records = topic.records.wrapping_sub(before.records()).wrapping_add(share.records());
        let bytes_in = partition.produced_bytes.take();
        let committed = before.offsets.zip(share.offsets).map_or(0, |((_, old), (_, new))| new - old);
        let records_in = u64::try_from(committed).unwrap_or(0);
        if bytes_in > 0 || records_in > 0 {
            self.produced.push(Flow { key: partition.key(), records_in, bytes_in, bytes_out: 0 });
        }
        partition.counted.share.replace(share);
    }
}

/// A partition's share at this moment, and the lags of its followers.
fn measure<E: Effects>(partition: &Partition<E>) -> (Share, BTreeMap<i32, FollowerStats>) {
    let mut own = ReplicationStats::default();
    partition.add_standing(&mut own);
    let share = Share {
        states: [own.led, own.under_replicated, own.under_min_isr, own.out_of_sync]
            .map(|it| u8::from(it > 0)),
        log_bytes: partition.log.size_bytes(),
        followers: own.followers.keys().copied().collect(),
        offsets: (own.led > 0).then(|| (partition.log_start().0, partition.high_watermark().0)),
    };
    (share, own.followers)
}

impl<E: Effects> ReplicaManager<E> {
    /// Bring the totals up to date, and return those about replication. While two calls overlap, each may lack the lag of some followers.
    pub async fn take_census(&self) -> ReplicationStats {
        let (census, mut stats) = (&self.tasks.census, self.stats.counted());
        let stale = Vec::from_iter(census.stale.take());
        for some in stale.chunks(VISITED_AT_ONCE) {
            let open = some.iter().filter_map(|key| self.hosted(key.topic, key.partition));
            open.for_each(|partition| census.recount(&partition, &mut stats));
            yield_now().await;
        }
        let totals = census.totals.borrow();
        [stats.led, stats.under_replicated, stats.under_min_isr, stats.out_of_sync] = totals.states;
        for node in totals.followers.keys() {
            stats.followers.entry(*node).or_default();
        }
        stats
    }

    /// The totals of a topic as of the last census, if it has partitions here.
    pub(crate) fn topic_totals(&self, topic_id: TopicId) -> Option<TopicTotals> {
        self.tasks.census.totals.borrow().topics.get(&topic_id).copied()
    }

    /// What was produced to each partition between the previous call and the last census.
    pub(crate) fn take_produced(&self) -> Vec<Flow> {
        std::mem::take(&mut self.tasks.census.totals.borrow_mut().produced)
    }

    /// Check that the census has missed no change; for tests.
    ///
    /// # Panics
    /// If it has.
    pub async fn check_census(&self) {
        self.for_each(|partition| {
            if partition.counted.is_current.get() {
                let (share, lags) = measure(partition);
                let counted = partition.counted.share.borrow();
                // The offsets are only for display, and may change before the event that announces them.
                let share = Share { offsets: counted.offsets, ..share };
                assert_eq!(*counted, share, "the census of {}", partition.name);
                assert!(
                    lags.values().all(|lag| lag.records == 0),
                    "the census of {}: {lags:?}",
                    partition.name
                );
            }
        })
        .await;
    }
}
