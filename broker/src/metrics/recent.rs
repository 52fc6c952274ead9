//! The recent past of one shard, for the console. The statistics publisher adds to it, so it has no timer of its own.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ::console::statistics::{Buckets, Core, Disk, Lag, Reading, Recorder, TopicLags, WINDOW};
use replication::lane::PartitionKey;
use storage::{LogDirStats, StorageStats};

use super::{AmqpCounters, GroupLag, LatencyHistogram, MqttCounters, ShardStats};

/// The most flows that are kept, besides those of the last interval. With more, rates cover a shorter time.
const FLOWS_MAX: usize = 50_000;

/// What has passed through a partition in one interval.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flow {
    pub(crate) key: PartitionKey,
    pub(crate) records_in: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
}

/// The last intervals, each with its length and the flows of the partitions that were active.
pub(crate) type Intervals = VecDeque<(Duration, Arc<Vec<Flow>>)>;

/// What a shard adds to its [`ShardStats`] each second.
pub(crate) struct Tick<'a> {
    pub(crate) uptime: Duration,
    pub(crate) unix_s: i64,
    pub(crate) cpu: Duration,
    /// The open log directories.
    pub(crate) disks: Vec<StorageStats>,
    pub(crate) amqp: Option<&'a AmqpCounters>,
    pub(crate) mqtt: Option<&'a MqttCounters>,
    pub(crate) flows: Vec<Flow>,
}

/// Lives on every shard.
#[derive(Default)]
pub(crate) struct Recent {
    pub(crate) recorder: Recorder,
    pub(crate) intervals: Intervals,
    pub(crate) uptime: Duration,
    /// Counts that the console turns into problems.
    pub(crate) conditions: [(&'static str, u64); 3],
    pub(crate) has_published: bool,
    core: Core,
    log_dirs: Vec<LogDirStats>,
    lags: Arc<[GroupLag]>,
}

impl Recent {
    pub(crate) fn record(&mut self, stats: &ShardStats, tick: Tick<'_>) {
        if !Arc::ptr_eq(&self.lags, &stats.lags) {
            self.lags = Arc::clone(&stats.lags);
            self.recorder.record_lags(tick.unix_s, by_group(&stats.lags));
        }
        let reading = reading(stats, &tick);
        self.has_published = reading.messages_in[1..] != [0, 0];
        self.recorder.record(tick.unix_s, reading);
        while self.intervals.len() >= WINDOW
            || self.intervals.iter().map(|(_, flows)| flows.len()).sum::<usize>() > FLOWS_MAX
        {
            self.intervals.pop_front();
        }
        self.intervals.push_back((tick.uptime.saturating_sub(self.uptime), Arc::new(tick.flows)));
        self.uptime = tick.uptime;
        self.conditions = [
            ("under_min_isr", stats.replication.under_min_isr),
            ("corrupt_reads", stats.storage.reads_corrupt),
            ("uncleanable_logs", stats.storage.logs_uncleanable),
        ];
        self.core = Core {
            logs: stats.storage.logs,
            connections: stats.connections,
            memory_bytes: stats.memory_used_bytes,
            memory_budget_bytes: stats.memory_budget_bytes,
            ..Core::default()
        };
        self.log_dirs.clone_from(&stats.log_dirs);
    }

    pub(crate) fn core(&self) -> Core {
        Core { figures: self.recorder.current(), ..self.core }
    }

    /// The log directories, with this shard's part of their load.
    pub(crate) fn disks(&self) -> Vec<Disk> {
        let mut loads = self.recorder.disks().into_iter();
        let disks = self.log_dirs.iter().map(|dir| Disk {
            path: dir.path.display().to_string(),
            logs: dir.logs,
            total_bytes: dir.total_bytes,
            available_bytes: dir.available_bytes,
            is_full: dir.is_full,
            failure: dir.failure.clone(),
            load: loads.next().unwrap_or_default(),
        });
        disks.collect()
    }
}

fn reading(stats: &ShardStats, tick: &Tick<'_>) -> Reading {
    let [amqp, amqp_in, amqp_out] = tick
        .amqp
        .map_or([0; 3], |it| [it.published.get(), it.published_bytes.get(), it.delivered_bytes.get()]);
    let [mqtt, mqtt_in, mqtt_out] = tick
        .mqtt
        .map_or([0; 3], |it| [it.published.get(), it.published_bytes.get(), it.delivered_bytes.get()]);
    let disks = tick.disks.iter().map(|it| {
        (it.commit_write_bytes.sum, (0..).map(|power| 1 << power).zip(it.commit_write_ns.buckets).collect())
    });
    let measured = stats.log_dirs.iter().filter(|dir| dir.total_bytes > 0);
    Reading {
        at: tick.uptime,
        cpu: tick.cpu,
        bytes_in: stats.produced_bytes + amqp_in + mqtt_in,
        bytes_out: stats.fetched_bytes + amqp_out + mqtt_out,
        messages_in: [stats.produced_records, amqp, mqtt],
        produce: stats
            .requests
            .iter()
            .find(|it| it.api == "Produce")
            .map(|it| buckets(&it.latency))
            .unwrap_or_default(),
        disks: disks.collect(),
        log_bytes: stats.storage.log_bytes,
        disk_used: measured
            .map(|dir| 1.0 - dir.available_bytes as f64 / dir.total_bytes as f64)
            .fold(0.0, f64::max),
    }
}

fn buckets(histogram: &LatencyHistogram) -> Buckets {
    histogram.counts().map(|(bound_us, count)| (bound_us * 1_000, count)).collect()
}

/// The lags of one group are adjacent, and share its name.
fn by_group(lags: &[GroupLag]) -> BTreeMap<Arc<str>, TopicLags> {
    let lag = |it: &GroupLag| Lag { offsets: it.offsets.unsigned_abs(), seconds: it.age.as_secs_f64() };
    let groups = lags.chunk_by(|a, b| Arc::ptr_eq(&a.group, &b.group)).map(|partitions| {
        let topics = partitions.chunk_by(|a, b| a.partition.topic == b.partition.topic);
        let topics = topics.map(|it| (Arc::clone(&it[0].partition.topic), it.iter().map(lag).sum()));
        (Arc::clone(&partitions[0].group), topics.collect())
    });
    groups.collect()
}
