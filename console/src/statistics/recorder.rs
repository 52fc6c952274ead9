//! Turns the counters of one shard into rates, and keeps their history. Pure; the shard calls it once a second.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::figures::{Buckets, Figures, History, Lag, Merge, SPAN_S};
use super::questions::{DiskLoad, LagHistory, TopicLags};

/// Rates are averages over so many intervals.
pub const WINDOW: usize = 10;
/// The most groups of a shard that have a history.
const GROUPS_MAX: usize = 200;
/// A group's history starts again when it covers more than this many topics that the group no longer reads.
const FORMER_TOPICS_MAX: usize = 1_000;

/// A shard's counters since its start, and its gauges. [`Figures`] has the rates of the same names.
#[derive(Debug, Clone, Default)]
pub struct Reading {
    /// The monotonic time.
    pub at: Duration,
    /// The CPU time of the shard's thread.
    pub cpu: Duration,
    /// Bytes from producers.
    pub bytes_in: u64,
    /// Bytes to consumers.
    pub bytes_out: u64,
    /// Messages from Kafka, AMQP and MQTT clients.
    pub messages_in: [u64; 3],
    /// The durations of Produce requests.
    pub produce: Buckets,
    /// For each log directory, the bytes written and the durations of the writes.
    pub disks: Vec<(u64, Buckets)>,
    /// The size of all replicas.
    pub log_bytes: u64,
    /// The used share of the fullest disk.
    pub disk_used: f64,
}

/// The recent past of one shard.
#[derive(Debug, Default)]
pub struct Recorder {
    readings: VecDeque<Reading>,
    history: History<Figures>,
    total_lag: Lag,
    lags: Arc<BTreeMap<Arc<str>, TopicLags>>,
    groups: BTreeMap<Arc<str>, LagHistory>,
}

impl Recorder {
    /// Add a reading.
    pub fn record(&mut self, unix_s: i64, reading: Reading) {
        if self.readings.len() > WINDOW {
            self.readings.pop_front();
        }
        self.readings.push_back(reading);
        self.history.set(unix_s, self.current());
    }

    /// Replace the lags of all groups. Above the limit, a lagging group displaces one that has no lag.
    pub fn record_lags(&mut self, unix_s: i64, lags: BTreeMap<Arc<str>, TopicLags>) {
        self.groups.retain(|_, history| history.total.end().is_some_and(|end| end > unix_s - SPAN_S));
        let offsets = |name: &Arc<str>| lags.get(name).map(|topics| total(topics).offsets);
        let mut spare = Vec::from_iter(self.groups.keys().filter(|name| offsets(name) <= Some(0)).cloned());
        // Groups that are gone are displaced first, and by any group.
        spare.sort_by_key(|name| offsets(name).is_none());
        self.total_lag = Lag::default();
        for (name, topics) in &lags {
            let lag = total(topics);
            self.total_lag.merge(&lag);
            if self.groups.len() == GROUPS_MAX && !self.groups.contains_key(name) {
                let Some(displaced) = spare.pop_if(|other| offsets(other) < Some(lag.offsets)) else {
                    continue;
                };
                self.groups.remove(&displaced);
            }
            self.groups.entry(Arc::clone(name)).or_default().record(unix_s, topics);
        }
        self.lags = Arc::new(lags);
    }

    /// The oldest and the newest reading, and the seconds between them.
    fn window(&self) -> Option<(&Reading, &Reading, f64)> {
        let (old, new) = (self.readings.front()?, self.readings.back()?);
        Some((old, new, new.at.saturating_sub(old.at).as_secs_f64().max(1.0)))
    }

    /// The present load.
    pub fn current(&self) -> Figures {
        let Some((old, new, seconds)) = self.window() else { return Figures::default() };
        let rate = |old: u64, new: u64| new.saturating_sub(old) as f64 / seconds;
        let mut fsync = Buckets::default();
        self.disks().iter().for_each(|disk| fsync.merge(&disk.fsync));
        Figures {
            bytes_in: rate(old.bytes_in, new.bytes_in),
            bytes_out: rate(old.bytes_out, new.bytes_out),
            messages_in: std::array::from_fn(|index| rate(old.messages_in[index], new.messages_in[index])),
            produce: new.produce.since(&old.produce),
            fsync,
            lag: self.total_lag,
            log_bytes: new.log_bytes,
            disk_used: new.disk_used,
            cpu: (new.cpu.saturating_sub(old.cpu).as_secs_f64() / seconds).min(1.0),
        }
    }

    /// The present load on each log directory.
    pub fn disks(&self) -> Vec<DiskLoad> {
        let Some((old, new, seconds)) = self.window() else { return Vec::new() };
        let loads = old.disks.iter().zip(&new.disks).map(|((old_bytes, old_times), (bytes, times))| {
            let fsync = times.since(old_times);
            DiskLoad {
                bytes_written: bytes.saturating_sub(*old_bytes) as f64 / seconds,
                writes: fsync.count() as f64 / seconds,
                fsync,
            }
        });
        loads.collect()
    }

    /// The load of the last hour.
    pub const fn history(&self) -> &History<Figures> {
        &self.history
    }

    /// The present lag of each group.
    pub fn lags(&self) -> Arc<BTreeMap<Arc<str>, TopicLags>> {
        Arc::clone(&self.lags)
    }

    /// A group's lag during the last hour.
    pub fn lag_history(&self, group: &str) -> LagHistory {
        self.groups.get(group).cloned().unwrap_or_default()
    }
}

fn total(topics: &TopicLags) -> Lag {
    topics.iter().map(|(_, lag)| *lag).sum()
}

impl LagHistory {
    fn record(&mut self, unix_s: i64, topics: &TopicLags) {
        self.topics.retain(|_, counted| *counted > unix_s - SPAN_S);
        if self.topics.len() > topics.len() + FORMER_TOPICS_MAX {
            *self = Self::default();
        }
        self.topics.extend(topics.iter().map(|(topic, _)| (Arc::clone(topic), unix_s)));
        self.total.set(unix_s, total(topics));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_the_monotonic_clock_and_end_with_the_traffic() {
        let mut recorder = Recorder::default();
        for tick in 0..40_u32 {
            let (at, sent) = (Duration::from_secs(2) * tick, u64::from(tick.min(20)));
            let disks = vec![(sent * 4096, Buckets::from_iter([(2_000_000, sent)]))];
            recorder.record(
                tick.into(),
                Reading { at, cpu: at / 4, bytes_in: sent * 100, disks, ..Reading::default() },
            );
        }
        let (busy, idle) = (recorder.history().at(10).unwrap(), recorder.current());
        assert_eq!((busy.bytes_in, busy.cpu, busy.fsync.quantile_ms(0.5)), (50.0, 0.25, Some(1.5)));
        assert_eq!((idle.bytes_in, idle.fsync.quantile_ms(0.5)), (0.0, None));
    }

    #[test]
    fn a_history_names_a_topic_for_as_long_as_it_counts_it() {
        let mut history = LagHistory::default();
        history.record(0, &vec![("former".into(), Lag::default())]);
        for (time, is_counted) in [(SPAN_S - 1, true), (SPAN_S, false)] {
            history.record(time, &vec![("current".into(), Lag::default())]);
            assert_eq!(
                [history.total.at(0).is_some(), history.topics.contains_key("former")],
                [is_counted; 2]
            );
        }
    }

    #[test]
    fn a_lagging_group_gets_a_history_among_too_many_groups() {
        let mut recorder = Recorder::default();
        let mut lags =
            BTreeMap::from_iter((0..1_000).map(|index| (Arc::from(index.to_string()), TopicLags::new())));
        recorder.record_lags(0, lags.clone());
        lags.insert("slow".into(), vec![("t".into(), Lag { offsets: 7, seconds: 1.0 })]);
        recorder.record_lags(10, lags.clone());
        recorder.record_lags(20, lags);
        assert_eq!((recorder.groups.len(), recorder.total_lag.offsets), (GROUPS_MAX, 7));
        assert_eq!(recorder.lag_history("slow").total.times(), [10, 20]);
        assert_eq!(recorder.lag_history("0").total.times(), [0, 10, 20]);
        recorder.record_lags(20 + SPAN_S, BTreeMap::new());
        assert!(recorder.groups.is_empty());
    }
}
