//! Measurements that can be added up over shards and nodes, and an hour of them. Pure.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

/// Seconds between two points of a history.
pub(super) const STEP_S: i64 = 10;
/// Seconds that a history covers.
pub(super) const SPAN_S: i64 = 3_600;

/// A value that combines with that of another shard or node.
pub trait Merge: Default + Clone {
    /// Include `other`.
    fn merge(&mut self, other: &Self);
}

/// A histogram of durations: counts by upper bound in nanoseconds. A bucket begins at half of its bound.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Buckets(BTreeMap<u64, u64>);

impl FromIterator<(u64, u64)> for Buckets {
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(buckets: I) -> Self {
        Self(buckets.into_iter().filter(|(_, count)| *count > 0).collect())
    }
}

impl Merge for Buckets {
    fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(bound, count)| *self.0.entry(*bound).or_default() += count);
    }
}

impl Buckets {
    pub(super) fn since(&self, before: &Self) -> Self {
        let earlier = |bound| before.0.get(bound).copied().unwrap_or(0);
        self.0.iter().map(|(bound, count)| (*bound, count.saturating_sub(earlier(bound)))).collect()
    }

    pub(super) fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// A quantile in milliseconds, interpolated within its bucket; `None` without measurements.
    pub fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let mut rank = self.count() as f64 * quantile;
        self.0.iter().find_map(|(bound, count)| {
            let within = rank / *count as f64;
            rank -= *count as f64;
            (within <= 1.0).then(|| *bound as f64 / 2e6 * (1.0 + within))
        })
    }
}

/// How far consumers are behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lag {
    /// The sum over the partitions.
    pub offsets: u64,
    /// The age of the oldest unread batch.
    pub seconds: f64,
}

impl Merge for Lag {
    fn merge(&mut self, other: &Self) {
        self.offsets = self.offsets.saturating_add(other.offsets);
        self.seconds = self.seconds.max(other.seconds);
    }
}

impl std::iter::Sum for Lag {
    fn sum<I: Iterator<Item = Self>>(lags: I) -> Self {
        let mut sum = Self::default();
        lags.for_each(|lag| sum.merge(&lag));
        sum
    }
}

/// The load during about ten seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// Bytes per second from producers of all protocols.
    pub bytes_in: f64,
    /// Bytes per second to consumers.
    pub bytes_out: f64,
    /// Messages per second from Kafka, AMQP and MQTT clients.
    pub messages_in: [f64; 3],
    /// The durations of Produce requests.
    pub produce: Buckets,
    /// The durations of log writes, with their syncs.
    pub fsync: Buckets,
    /// The lag of all groups.
    pub lag: Lag,
    /// The size of all replicas.
    pub log_bytes: u64,
    /// The used share of the fullest disk.
    pub disk_used: f64,
    /// The busy share of the busiest core.
    pub cpu: f64,
}

impl Merge for Figures {
    fn merge(&mut self, other: &Self) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.messages_in.iter_mut().zip(other.messages_in).for_each(|(own, more)| *own += more);
        self.produce.merge(&other.produce);
        self.fsync.merge(&other.fsync);
        self.lag.merge(&other.lag);
        self.log_bytes += other.log_bytes;
        self.disk_used = self.disk_used.max(other.disk_used);
        self.cpu = self.cpu.max(other.cpu);
    }
}

/// Values by Unix time. Invariant: the times are rising multiples of ten seconds, less than an hour apart.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct History<T>(VecDeque<(i64, T)>);

impl<T: Merge> History<T> {
    /// Set the value of the step that contains `unix_s`. If the clock has gone back, later points are dropped.
    pub fn set(&mut self, unix_s: i64, value: T) {
        let time = unix_s - unix_s.rem_euclid(STEP_S);
        self.0.truncate(self.0.partition_point(|(at, _)| *at < time));
        self.0.drain(..self.0.partition_point(|(at, _)| *at <= time - SPAN_S));
        self.0.push_back((time, value));
    }

    /// Take over newer points of the same source.
    pub fn extend(&mut self, newer: Self) {
        newer.0.into_iter().for_each(|(time, value)| self.set(time, value));
    }

    /// The points from `time` on, and at least the last one.
    pub fn since(&self, time: i64) -> Self {
        let time = self.end().map_or(time, |end| end.min(time));
        Self(self.0.range(self.0.partition_point(|(at, _)| *at < time)..).cloned().collect())
    }

    /// The time of the last point.
    pub fn end(&self) -> Option<i64> {
        self.0.back().map(|(time, _)| *time)
    }

    /// The value at exactly this time.
    pub fn at(&self, time: i64) -> Option<&T> {
        self.0.binary_search_by_key(&time, |(at, _)| *at).ok().map(|index| &self.0[index].1)
    }

    /// The time of every step from the first point to the last, including those without a value.
    pub fn times(&self) -> Vec<i64> {
        let (Some((start, _)), Some(end)) = (self.0.front(), self.end()) else { return Vec::new() };
        (start / STEP_S..=end / STEP_S).map(|step| step * STEP_S).collect()
    }

    /// The sum of several sources. The newest step is left out while a source has yet to begin it, since it would show as a dip.
    pub fn sum(sources: &[&Self]) -> Self {
        let ends = || sources.iter().filter_map(|source| source.end());
        let newest = ends().max().unwrap_or(0);
        let end = ends().find(|end| *end == newest - STEP_S).unwrap_or(newest);
        let mut sum = BTreeMap::<i64, T>::new();
        for (time, value) in sources.iter().flat_map(|source| &source.0) {
            if end - SPAN_S < *time && *time <= end {
                sum.entry(*time).or_default().merge(value);
            }
        }
        Self(sum.into_iter().collect())
    }

    /// Join the histories of something that has moved between sources. Each step is taken from one of them.
    pub fn join(sources: impl IntoIterator<Item = Self>) -> Self {
        let mut joined = Self::default();
        let points = BTreeMap::from_iter(sources.into_iter().flat_map(|source| source.0));
        points.into_iter().for_each(|(time, value)| joined.set(time, value));
        joined
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(times: impl IntoIterator<Item = i64>) -> History<Lag> {
        let mut history = History::default();
        times.into_iter().for_each(|time| history.set(time, Lag { offsets: 1, seconds: 0.0 }));
        history
    }

    fn offsets(history: &History<Lag>) -> Vec<Option<u64>> {
        history.times().into_iter().map(|time| history.at(time).map(|lag| lag.offsets)).collect()
    }

    #[test]
    fn a_history_holds_one_hour_whatever_the_clock_does() {
        assert_eq!(history(0..10_000).0.len(), 360);
        assert_eq!(history((0..100).chain([25])).times(), [0, 10, 20]);
        assert_eq!(history((0..100).chain([1_000_000])).times(), [1_000_000]);
        assert_eq!(history(0..30).since(500).times(), [20], "a copy learns that the clock went back");
    }

    #[test]
    fn a_sum_waits_for_a_late_source_but_not_for_a_dead_one() {
        let sum = History::sum(&[&history(0..31), &history(0..30), &history(0..5)]);
        assert_eq!(offsets(&sum), [Some(3), Some(2), Some(2)]);
    }

    #[test]
    fn a_group_that_moves_is_counted_once() {
        let joined = History::join([history([10, 30]), history([0, 10])]);
        assert_eq!(offsets(&joined), [Some(1), Some(1), None, Some(1)]);
    }

    #[test]
    fn quantiles_come_from_the_merged_counts() {
        let mut buckets = Buckets::from_iter([(2_000_000, 98)]);
        assert_eq!(buckets.quantile_ms(0.5), Some(1.5));
        buckets.merge(&Buckets::from_iter([(64_000_000, 2)]));
        assert_eq!(buckets.quantile_ms(0.99), Some(48.0));
        assert_eq!(buckets.since(&buckets).quantile_ms(0.5), None);
    }
}
