//! What brokers report, and what the balancer remembers about each broker and partition.

use std::collections::BTreeMap;

use model::{BrokerEpoch, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::mutant::{Mutant, planted};
use crate::{Cluster, Key, Settings};

/// A broker's message to the balancer.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum Report {
    /// Some of the partitions that the broker has led since its last report.
    Partitions {
        /// The time since that report.
        elapsed_ms: u64,
        /// The partitions.
        samples: Vec<PartitionSample>,
    },
    /// The broker as a whole. Follows its partitions.
    Broker(BrokerSample),
    /// Sent while the broker takes part in a move.
    Progress {
        /// Its clients' latency is above its usual value.
        is_slow: bool,
        /// For each moving partition that it leads, the bytes that the new replica lacks.
        remaining: Vec<(Key, u64)>,
    },
}

/// One partition, as measured by its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct PartitionSample {
    /// The partition.
    pub key: Key,
    /// Bytes appended since the last report.
    pub written: u64,
    /// Bytes read by clients in that time.
    pub read: u64,
    /// The size of the log.
    pub size: u64,
}

/// One broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct BrokerSample {
    /// The time since its last report.
    pub elapsed_ms: u64,
    /// The time until its next report.
    pub interval_ms: u64,
    /// Bytes that clients have read from its followers since the last report.
    pub follower_read: u64,
    /// The size of all its replicas.
    pub used_bytes: u64,
    /// Free space above the reserve.
    pub free_bytes: u64,
}

/// Moving averages of a rate in bytes per second.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rate {
    pub(crate) long: f64,
    pub(crate) short: f64,
    pub(crate) latest: f64,
    pub(crate) observed_ms: u64,
    /// The variance of `long`, estimated from the scatter of the samples.
    pub(crate) variance: f64,
    run: Run,
}

/// The latest samples that were all far above the long average, or all far below it.
#[derive(Debug, Clone, Copy, Default)]
struct Run {
    is_above: bool,
    elapsed_ms: u64,
    /// The bytes and the time without the first samples, which may contain the end of the former load.
    settled: (f64, f64),
}

/// A sample is far from an average if it differs by more than this share of it.
const FAR: f64 = 0.2;

impl Rate {
    fn add(&mut self, bytes: u64, elapsed_ms: u64, settings: &Settings) {
        let elapsed_ms = elapsed_ms.max(1);
        self.latest = bytes as f64 * 1_000.0 / elapsed_ms as f64;
        if self.observed_ms > 0 {
            self.extend_run(bytes, elapsed_ms, settings);
            let weight = elapsed_ms as f64
                / self.observed_ms.min(settings.window_ms).saturating_add(elapsed_ms) as f64;
            self.variance =
                self.variance * (1.0 - weight).powi(2) + (weight * (self.latest - self.long)).powi(2);
        }
        for (average, window_ms) in
            [(&mut self.long, settings.window_ms), (&mut self.short, settings.short_window_ms())]
        {
            // A plain mean until the window is full.
            let past_ms = if planted(Mutant::FollowsNoise) { 0 } else { self.observed_ms.min(window_ms) };
            *average +=
                (self.latest - *average) * elapsed_ms as f64 / past_ms.saturating_add(elapsed_ms) as f64;
        }
        self.observed_ms = self.observed_ms.saturating_add(elapsed_ms);
        // An exponential average would show a bulk load for many windows.
        if self.run.elapsed_ms >= settings.window_ms && !planted(Mutant::RemembersBursts) {
            let (bytes, elapsed_ms) = std::mem::take(&mut self.run).settled;
            self.long = bytes * 1_000.0 / elapsed_ms;
            (self.short, self.variance) = (self.long, 0.0);
        }
    }

    fn extend_run(&mut self, bytes: u64, elapsed_ms: u64, settings: &Settings) {
        let (is_above, is_far) = (self.latest > self.long, (self.latest - self.long).abs() > FAR * self.long);
        if !is_far || is_above != self.run.is_above {
            self.run = Run { is_above, ..Run::default() };
        }
        if is_far {
            self.run.elapsed_ms = self.run.elapsed_ms.saturating_add(elapsed_ms);
        }
        if self.run.elapsed_ms >= settings.window_ms / 4 {
            self.run.settled.0 += bytes as f64;
            self.run.settled.1 += elapsed_ms as f64;
        }
    }
}

/// A broker counts as measured for three report intervals, plus this.
const REPORT_DELAY_MAX_MS: u64 = 10_000;
/// The cooldown doubles at most this often.
const DOUBLINGS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(crate) struct PartitionLoad {
    pub(crate) written: Rate,
    pub(crate) read: Rate,
    pub(crate) size: u64,
    /// The part of the size that a new replica leaves in the bucket.
    pub(crate) tiered: u64,
    replicas: Vec<NodeId>,
    /// It had records at the last step. Reassigning an empty partition only chooses its first place.
    had_records: bool,
    /// When its replicas last changed, by any cause.
    reassigned_at: Option<u64>,
    /// When the balancer last moved it.
    moved_at: Option<u64>,
    /// The last step has started a move, which may have been skipped.
    pub(crate) is_starting: bool,
    doublings: u32,
}

impl PartitionLoad {
    /// What a new replica copies. Later it grows to the whole size, so that is the space that it needs.
    pub(crate) const fn copy_size(&self) -> u64 {
        self.size.saturating_sub(self.tiered)
    }

    fn cooldown_ms(&self, settings: &Settings) -> u64 {
        settings.cooldown_ms.saturating_mul(1 << self.doublings)
    }

    pub(crate) fn note_move(&mut self, now: u64, settings: &Settings) {
        let is_repeated = self.moved_at.is_some_and(|at| (now - at) / 4 < self.cooldown_ms(settings));
        self.doublings = if is_repeated { DOUBLINGS_MAX.min(self.doublings + 1) } else { 0 };
        self.moved_at = Some(now);
    }

    pub(crate) const fn has_moved(&self) -> bool {
        self.moved_at.is_some()
    }

    /// The cooldown counts from the end of a copy.
    pub(crate) const fn note_copying(&mut self, now: u64) {
        self.moved_at = Some(now);
    }

    /// For how much longer it stays in place. An operator's move cannot oscillate, so it holds for one window at most.
    pub(crate) fn held_ms(&self, now: u64, settings: &Settings) -> u64 {
        if planted(Mutant::NoCooldown) {
            return 0;
        }
        let left = |since: Option<u64>, hold_ms: u64| since.map_or(0, |at| hold_ms.saturating_sub(now - at));
        left(self.moved_at, self.cooldown_ms(settings))
            .max(left(self.reassigned_at, settings.cooldown_ms.min(settings.window_ms)))
    }
}

#[derive(Debug, Default)]
pub(crate) struct BrokerLoad {
    pub(crate) sample: BrokerSample,
    pub(crate) follower_read: Rate,
    fresh_until: Option<u64>,
    epoch: BrokerEpoch,
    pub(crate) down_since: Option<u64>,
    /// A copy to this broker has stalled, so it gets no replicas before this time.
    pub(crate) avoided_until: u64,
}

impl BrokerLoad {
    pub(crate) fn is_fresh(&self, now: u64) -> bool {
        self.fresh_until.is_some_and(|until| now <= until || planted(Mutant::TrustsStaleReports))
    }
}

/// After [`Loads::follow`], both maps have exactly the keys of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    pub(crate) brokers: BTreeMap<NodeId, BrokerLoad>,
    pub(crate) partitions: BTreeMap<Key, PartitionLoad>,
}

impl Loads {
    pub(crate) fn add_partition(&mut self, sample: PartitionSample, elapsed_ms: u64, settings: &Settings) {
        let load = self.partitions.entry(sample.key).or_default();
        load.written.add(sample.written, elapsed_ms, settings);
        load.read.add(sample.read, elapsed_ms, settings);
        (load.size, load.tiered) = (sample.size, 0);
    }

    pub(crate) fn add_broker(&mut self, node: NodeId, sample: BrokerSample, now: u64, settings: &Settings) {
        let load = self.brokers.entry(node).or_default();
        load.follower_read.add(sample.follower_read, sample.elapsed_ms, settings);
        load.fresh_until =
            Some(sample.interval_ms.saturating_mul(3).saturating_add(now + REPORT_DELAY_MAX_MS));
        (load.sample, load.down_since) = (sample, None);
    }

    /// Note which brokers are down and which partitions have moved, and forget what is deleted.
    pub(crate) fn follow(&mut self, cluster: &Cluster, now: u64, settings: &Settings) {
        keep_exactly(&mut self.brokers, cluster.brokers.iter().map(|it| it.id));
        keep_exactly(&mut self.partitions, cluster.partitions.iter().map(|it| it.key));
        for (load, broker) in self.brokers.values_mut().zip(&cluster.brokers) {
            let since = load.down_since.filter(|_| load.epoch == broker.epoch).unwrap_or(now);
            (load.down_since, load.epoch) = ((!broker.is_up).then_some(since), broker.epoch);
        }
        for (load, partition) in self.partitions.values_mut().zip(&cluster.partitions) {
            let has_changed = load.replicas != partition.replicas;
            if std::mem::take(&mut load.is_starting) && has_changed {
                load.note_move(now, settings);
            }
            if load.had_records && (has_changed || partition.is_moving) {
                load.reassigned_at = Some(now);
            }
            load.replicas.clone_from(&partition.replicas);
            load.had_records = load.size > 0;
        }
    }
}

fn keep_exactly<K: Ord + Copy, V: Default>(map: &mut BTreeMap<K, V>, keys: impl Iterator<Item = K> + Clone) {
    if !map.keys().copied().eq(keys.clone()) {
        *map = keys.map(|key| (key, map.remove(&key).unwrap_or_default())).collect();
    }
}
