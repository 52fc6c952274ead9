//! Turns statistics into Prometheus text. A pure function: the same statistics give the same text.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;

use storage::{Histogram, LogDirStats};

use super::client_stats::GroupLag;
use super::cluster_stats::{ClusterStats, FollowerStats};
use super::exposition::{Exposition, Kind, Labels};
use super::latency_histogram::LatencyHistogram;
use super::process::ProcessStats;
use super::shard_stats::{PartitionStats, ShardExtras, ShardStats, TopicStats};
use crate::config::Security;

/// Topics beyond this many, the last ones by name, are left out of /metrics; `millrace_topics_omitted` counts them.
pub const TOPICS_MAX: usize = 1000;

/// All metrics of the process.
#[must_use]
pub fn render_metrics(version: &str, ready: bool, process: ProcessStats, shards: &[ShardStats]) -> String {
    render_page(version, ready, process, shards, &[], &Security::default())
}

/// As [`render_metrics`], with each shard's further statistics.
pub(super) fn render_page(
    version: &str,
    ready: bool,
    process: ProcessStats,
    shards: &[ShardStats],
    extras: &[ShardExtras],
    security: &Security,
) -> String {
    let mut out = Exposition::default();
    out.family("millrace_build_info", Kind::Gauge, "The version that is running.");
    out.sample("millrace_build_info", &[("version", &version)], 1);
    io_backend(&mut out);
    out.family("millrace_ready", Kind::Gauge, "Whether the broker serves clients and has opened all logs.");
    out.sample("millrace_ready", &[], u8::from(ready));
    out.family("millrace_shards", Kind::Gauge, "Shards of this broker.");
    out.sample("millrace_shards", &[], shards.len());
    whole(&mut out, shards);
    if let Some(seconds) = process.cpu_seconds {
        out.family("process_cpu_seconds_total", Kind::Counter, "User and system CPU time.");
        out.sample("process_cpu_seconds_total", &[], seconds);
    }
    if let Some(seconds) = process.start_time_seconds {
        out.family(
            "process_start_time_seconds",
            Kind::Gauge,
            "Start time of the process, in seconds since 1970.",
        );
        out.sample("process_start_time_seconds", &[], seconds);
    }
    if let Some(bytes) = process.resident_bytes {
        out.family("process_resident_memory_bytes", Kind::Gauge, "Resident memory of the process.");
        out.sample("process_resident_memory_bytes", &[], bytes);
    }
    if let Some(count) = process.open_descriptors {
        out.family("process_open_fds", Kind::Gauge, "Open descriptors of the process.");
        out.sample("process_open_fds", &[], count);
    }
    out.family(
        "millrace_log_lines_dropped_total",
        Kind::Counter,
        "Log lines dropped because standard error did not keep up.",
    );
    out.sample("millrace_log_lines_dropped_total", &[], process.log_lines_dropped);
    requests(&mut out, shards);
    errors(&mut out, shards);
    throttle_times(&mut out, shards);
    shard_extras(&mut out, extras);
    super::integrity::render(&mut out, extras);
    for metric in SUMMED {
        out.family(metric.name, metric.kind, metric.help);
        out.sample(metric.name, &[], shards.iter().map(metric.value).sum::<u64>());
    }
    for metric in PER_SHARD {
        out.family(metric.name, metric.kind, metric.help);
        for stats in shards {
            out.sample(metric.name, &[("shard", &stats.shard)], (metric.value)(stats));
        }
    }
    stall_maximum(&mut out, shards);
    cluster(&mut out, shards);
    followers(&mut out, shards);
    commits(&mut out, shards);
    log_dirs(&mut out, shards);
    topics(&mut out, shards);
    partitions(&mut out, shards);
    lags(&mut out, shards);
    clients(&mut out, shards);
    security_metrics(&mut out, security);
    out.finish()
}

fn io_backend(out: &mut Exposition) {
    let choice = runtime::BackendChoice::in_use();
    out.family("millrace_io_backend", Kind::Gauge, "Whether this I/O backend is in use.");
    for backend in [runtime::Backend::IoUring, runtime::Backend::Epoll] {
        let is_used = choice.is_some_and(|choice| choice.backend == backend);
        out.sample("millrace_io_backend", &[("backend", &backend.name())], u8::from(is_used));
    }
    let help =
        "Whether the broker uses epoll because io_uring is refused. `millrace doctor` says how to allow it.";
    out.family("millrace_io_backend_fallback", Kind::Gauge, help);
    out.sample("millrace_io_backend_fallback", &[], u8::from(choice.is_some_and(|it| it.fallback.is_some())));
}

fn security_metrics(out: &mut Exposition, security: &Security) {
    const EXPIRY: &str = "millrace_certificate_expiry_timestamp_seconds";
    out.family(
        EXPIRY,
        Kind::Gauge,
        "When the certificate chain of a TLS listener expires, in seconds since 1970.",
    );
    for (listener, tls) in
        security.listeners.iter().filter_map(|(name, it)| Some((name, it.server.tls.as_ref()?)))
    {
        out.sample(EXPIRY, &[("listener", listener)], tls.expires_unix_s());
    }
    for (name, help, count) in [
        ("millrace_logins_failed_total", "Failed TLS handshakes and SASL logins.", &security.failed_logins),
        ("millrace_access_denied_total", "Operations that the ACLs have denied.", &security.denials),
    ] {
        out.family(name, Kind::Counter, help);
        out.sample(name, &[], count.load(Ordering::Relaxed));
    }
}

fn lags(out: &mut Exposition, shards: &[ShardStats]) {
    let mut family = |name, help, value: fn(&GroupLag) -> f64| {
        out.family(name, Kind::Gauge, help);
        for lag in shards.iter().flat_map(|stats| &*stats.lags) {
            out.sample(
                name,
                &[
                    ("group", &lag.group),
                    ("topic", &lag.partition.topic),
                    ("partition", &lag.partition.partition),
                ],
                value(lag),
            );
        }
    };
    family(
        "millrace_group_lag_offsets",
        "Offsets between a group's committed offset and the high watermark.",
        |lag| lag.offsets as f64,
    );
    family("millrace_group_lag_seconds", "The age of the first batch that a group has yet to read.", |lag| {
        lag.age.as_secs_f64()
    });
}

fn clients(out: &mut Exposition, shards: &[ShardStats]) {
    out.family("millrace_client_metric", Kind::Gauge, "The latest value of a metric pushed by clients.");
    for sample in shards.iter().flat_map(|stats| &stats.clients).flat_map(|samples| &**samples) {
        let labels: Vec<(&str, &dyn std::fmt::Display)> =
            sample.labels.iter().map(|(name, value)| (&**name, value as _)).collect();
        out.sample("millrace_client_metric", &labels, sample.value);
    }
}

/// What the broker has as a whole.
fn whole(out: &mut Exposition, shards: &[ShardStats]) {
    let offline: u64 = shards.iter().map(|stats| stats.offline.count).sum();
    let most = |value: fn(&ShardStats) -> u64| shards.iter().map(value).max().unwrap_or(0);
    for (name, help, value) in [
        ("millrace_offline_partitions", "Partitions on this broker that are offline.", offline),
        (
            "millrace_metadata_bytes",
            "Estimated memory used by topics, partitions and settings in the metadata.",
            most(|s| s.metadata_bytes),
        ),
        (
            "millrace_disk_available_bytes",
            "Free space of the log directory that has the least.",
            most(|s| s.storage.disk_available_bytes),
        ),
        (
            "millrace_disk_total_bytes",
            "Disk size of the log directory that has the least free space.",
            most(|s| s.storage.disk_total_bytes),
        ),
        (
            "millrace_disk_reserve_bytes",
            "Free space below which produce requests are refused.",
            most(|s| s.storage.disk_reserve_bytes),
        ),
    ] {
        out.family(name, Kind::Gauge, help);
        out.sample(name, &[], value);
    }
}

/// A number that every shard has one of.
struct PerShard {
    name: &'static str,
    kind: Kind,
    help: &'static str,
    value: fn(&ShardStats) -> u64,
}

const fn counter(name: &'static str, help: &'static str, value: fn(&ShardStats) -> u64) -> PerShard {
    PerShard { name, kind: Kind::Counter, help, value }
}

const fn gauge(name: &'static str, help: &'static str, value: fn(&ShardStats) -> u64) -> PerShard {
    PerShard { name, kind: Kind::Gauge, help, value }
}

/// What says enough as a sum over the shards.
#[rustfmt::skip]
static SUMMED: &[PerShard] = &[
    counter("millrace_cleanings_total", "Completed compactions of a partition.", |s| s.storage.cleanings),
    counter("millrace_cleaner_read_bytes_total", "Bytes read by both passes of compaction.", |s| s.storage.cleaner_read_bytes),
    counter("millrace_cleaner_written_bytes_total", "Bytes written by compaction.", |s| s.storage.cleaner_written_bytes),
    gauge("millrace_uncleanable_logs", "Logs that failed to compact and are skipped until their damage is gone.", |s| s.storage.logs_uncleanable),
    gauge("millrace_led_partitions", "Partitions that this broker leads.", |s| s.replication.led),
    gauge("millrace_under_replicated_partitions", "Partitions led by this broker that have replicas out of sync.", |s| s.replication.under_replicated),
    gauge("millrace_under_min_isr_partitions", "Partitions led by this broker that refuse acks=all because too few replicas are in sync for min.insync.replicas or majority-fsync.", |s| s.replication.under_min_isr),
    gauge("millrace_out_of_sync_replicas", "Replicas of this broker that are not in sync.", |s| s.replication.out_of_sync),
    counter("millrace_isr_shrinks_total", "Times that replicas left the ISR of a partition that this broker leads.", |s| s.replication.isr_shrinks),
    counter("millrace_isr_expands_total", "Times that replicas joined the ISR of a partition that this broker leads.", |s| s.replication.isr_expands),
    counter("millrace_leader_elections_total", "Times that this broker was elected leader of a replicated partition.", |s| s.replication.elections),
    gauge("millrace_lanes_up", "Replication streams from leaders that are connected.", |s| s.replication.lanes_up),
    gauge("millrace_lanes_down", "Replication streams from leaders that are needed but not connected.", |s| s.replication.lanes_down),
];

#[rustfmt::skip]
static PER_SHARD: &[PerShard] = &[
    counter("millrace_received_bytes_total", "Bytes received from clients.", |s| s.received_bytes),
    counter("millrace_sent_bytes_total", "Bytes sent to clients.", |s| s.sent_bytes),
    counter("millrace_produced_bytes_total", "Bytes of record batches appended for clients.", |s| s.produced_bytes),
    counter("millrace_produced_batches_total", "Record batches appended for clients.", |s| s.produced_batches),
    counter("millrace_produced_records_total", "Records appended for clients.", |s| s.produced_records),
    counter("millrace_fetched_bytes_total", "Bytes of record batches read for clients.", |s| s.fetched_bytes),
    gauge("millrace_connections", "Connections open now.", |s| s.connections),
    counter("millrace_connections_accepted_total", "Connections accepted.", |s| s.connections_accepted),
    counter("millrace_connections_rejected_total", "Connections closed because of an invalid or oversized request.", |s| s.connections_rejected),
    counter("millrace_connections_refused_total", "Connections refused at a connection or file descriptor limit.", |s| s.connections_refused),
    gauge("millrace_groups", "Groups coordinated by the shard.", |s| s.groups),
    gauge("millrace_groups_bytes", "Estimated memory used by the shard's groups and their offsets.", |s| s.groups_bytes),
    counter("millrace_mesh_messages_total", "Jobs and results sent to other shards.", |s| s.mesh_messages),
    gauge("millrace_memory_used_bytes", "Bytes in use of the shard's memory budget.", |s| s.memory_used_bytes),
    gauge("millrace_memory_budget_bytes", "The shard's memory budget, with its current share of the read cache.", |s| s.memory_budget_bytes),
    gauge("millrace_logs", "Open logs.", |s| s.storage.logs),
    gauge("millrace_segments", "Segments of all logs.", |s| s.storage.segments),
    gauge("millrace_log_bytes", "Logical bytes of all logs.", |s| s.storage.log_bytes),
    counter("millrace_appended_batches_total", "Batches appended, internal topics included.", |s| s.storage.batches_appended),
    counter("millrace_appended_bytes_total", "Bytes appended, internal topics included.", |s| s.storage.bytes_appended),
    counter("millrace_written_bytes_total", "Bytes written to disk by commits, padding included.", |s| s.storage.bytes_written),
    counter("millrace_journal_entries_total", "Entries written to the journal.", |s| s.storage.journal_entries),
    counter("millrace_journal_bytes_total", "Bytes written to the journal, padding included.", |s| s.storage.journal_bytes),
    counter("millrace_prewritten_bytes_total", "Zeros written ahead of the log's end.", |s| s.storage.bytes_prewritten),
    gauge("millrace_durable_lag_bytes", "Appended bytes that are not on stable storage yet.", |s| s.storage.durable_lag_bytes),
    gauge("millrace_writes_in_flight", "Writes that the disk has not finished.", |s| s.storage.writes_in_flight),
    gauge("millrace_producers", "Producer ids remembered, over all partitions.", |s| s.storage.producers),
    gauge("millrace_append_chunk_bytes", "Bytes of append chunks, pending and cached.", |s| s.storage.chunk_bytes),
    counter("millrace_segments_rolled_total", "Segments closed.", |s| s.storage.segments_rolled),
    counter("millrace_segments_deleted_total", "Segments removed by retention.", |s| s.storage.segments_deleted),
    counter("millrace_checkpoints_total", "Checkpoints of logs.", |s| s.storage.checkpoints),
    gauge("millrace_read_cache_bytes", "Memory that the read cache uses for batches read from files. Cached appends are counted with the append chunks.", |s| s.storage.read_cache_bytes),
    counter("millrace_reads_memory_total", "Reads served from append chunks.", |s| s.storage.reads_memory),
    counter("millrace_reads_cached_total", "Reads served from cached reads of files.", |s| s.storage.reads_cached),
    counter("millrace_reads_file_total", "Reads served from files.", |s| s.storage.reads_file),
    counter("millrace_reads_corrupt_total", "Damaged batches found by reads.", |s| s.storage.reads_corrupt),
    gauge("millrace_disk_full", "Whether appends are refused for lack of disk space.", |s| u64::from(s.storage.disk_full)),
    gauge("millrace_log_dir_failed", "Whether a log directory has failed.", |s| u64::from(s.log_dirs.iter().any(|dir| dir.failure.is_some()))),
    gauge("millrace_tasks", "Tasks of the shard that are alive.", |s| u64::try_from(s.executor.tasks).unwrap_or(u64::MAX)),
    counter("millrace_polls_total", "Polls of tasks.", |s| s.executor.polls),
    counter("millrace_parks_total", "Times the shard's thread went to sleep.", |s| s.executor.parks),
    counter("millrace_spins_total", "Rounds of polling for work before sleeping.", |s| s.executor.spins),
    counter("millrace_stalls_total", "Polls of tasks that held the shard for too long.", |s| s.executor.stalls),
];

fn requests(out: &mut Exposition, shards: &[ShardStats]) {
    let name = "millrace_request_seconds";
    out.family(name, Kind::Histogram, "Time from the arrival of a request to its response.");
    let mut by_api: BTreeMap<&str, LatencyHistogram> = BTreeMap::new();
    for api in shards.iter().flat_map(|stats| &stats.requests) {
        by_api.entry(api.api).or_default().merge(&api.latency);
    }
    for (api, latency) in &by_api {
        let buckets = latency.cumulative().map(|(micros, total)| (seconds(micros, 1e6), total));
        out.histogram(name, &[("api", api)], buckets, latency.count(), latency.sum().as_secs_f64());
    }
}

fn errors(out: &mut Exposition, shards: &[ShardStats]) {
    let name = "millrace_request_errors_total";
    out.family(name, Kind::Counter, "Error codes in responses, counted once for each partition or group.");
    let mut counts: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for error in shards.iter().flat_map(|stats| &stats.errors) {
        *counts.entry((error.api, error.error)).or_default() += error.count;
    }
    for ((api, error), count) in &counts {
        out.sample(name, &[("api", api), ("error", error)], count);
    }
}

fn throttle_times(out: &mut Exposition, shards: &[ShardStats]) {
    let name = "millrace_throttle_seconds_total";
    out.family(name, Kind::Counter, "Throttle time imposed on clients that were over a quota.");
    let mut times: BTreeMap<&str, f64> = BTreeMap::new();
    for (quota, time) in shards.iter().flat_map(|stats| &stats.throttle_times) {
        *times.entry(quota).or_default() += time.as_secs_f64();
    }
    for (quota, time) in &times {
        out.sample(name, &[("quota", quota)], time);
    }
}

fn shard_extras(out: &mut Exposition, extras: &[ShardExtras]) {
    let mut per_shard = |name, kind, help, value: fn(&ShardExtras) -> f64| {
        out.family(name, kind, help);
        for (shard, extras) in extras.iter().enumerate() {
            out.sample(name, &[("shard", &shard)], value(extras));
        }
    };
    per_shard(
        "millrace_commit_interval_seconds",
        Kind::Gauge,
        "Spacing of durable writes that avoids an IOPS limit or a CPU quota; 0 without one.",
        |it| it.commit_interval.as_secs_f64(),
    );
    per_shard("millrace_shard_cpu_seconds_total", Kind::Counter, "CPU time of the shard's thread.", |it| {
        it.cpu_time.as_secs_f64()
    });
    let name = "millrace_connections_moved_total";
    out.family(name, Kind::Counter, "Connections of clients and followers that have moved to another shard.");
    out.sample(name, &[], extras.iter().map(|it| it.connections_moved).sum::<u64>());
    let name = "millrace_partitions_moved_total";
    out.family(name, Kind::Counter, "Partitions that have moved to another shard.");
    out.sample(name, &[], extras.iter().map(|it| it.partitions_moved).sum::<u64>());
    let name = "millrace_logs_deferred";
    out.family(name, Kind::Gauge, "Logs that the start has yet to open in the background.");
    out.sample(name, &[], extras.iter().map(|it| it.logs_deferred).sum::<u64>());
}

fn stall_maximum(out: &mut Exposition, shards: &[ShardStats]) {
    let name = "millrace_stall_seconds_max";
    out.family(name, Kind::Gauge, "The longest stall so far.");
    for stats in shards {
        out.sample(name, &[("shard", &stats.shard)], stats.executor.stall_max.as_secs_f64());
    }
}

/// A number that the broker tells of its cluster.
struct OfCluster {
    name: &'static str,
    help: &'static str,
    value: fn(&ClusterStats) -> u64,
}

#[rustfmt::skip]
static OF_CLUSTER: &[OfCluster] = &[
    OfCluster { name: "millrace_active_controller", help: "Whether this broker is the active controller.", value: |c| u64::from(c.is_controller) },
    OfCluster { name: "millrace_controller_known", help: "Whether this broker knows of an active controller.", value: |c| u64::from(c.has_controller) },
    OfCluster { name: "millrace_quorum_term", help: "The term of the metadata quorum; rises with each election of a controller.", value: |c| c.term },
    OfCluster { name: "millrace_quorum_committed_offset", help: "The committed end of the metadata log, as known to this broker.", value: |c| c.committed },
    OfCluster { name: "millrace_quorum_log_end_offset", help: "The end of this broker's copy of the metadata log.", value: |c| c.log_end },
    OfCluster { name: "millrace_brokers", help: "Brokers that are registered in the cluster.", value: |c| c.brokers },
    OfCluster { name: "millrace_fenced_brokers", help: "Registered brokers that are fenced because they are down or have just started.", value: |c| c.fenced_brokers },
    OfCluster { name: "millrace_unserved_partitions", help: "Partitions of the cluster that no broker serves. Only the active controller reports this; others report 0.", value: |c| c.unserved_partitions },
];

fn cluster(out: &mut Exposition, shards: &[ShardStats]) {
    let told = shards.iter().find_map(|stats| stats.cluster);
    for metric in OF_CLUSTER {
        out.family(metric.name, Kind::Gauge, metric.help);
        if let Some(stats) = &told {
            out.sample(metric.name, &[], (metric.value)(stats));
        }
    }
}

/// How far other brokers are behind with what this one leads. As many series as there are brokers.
fn followers(out: &mut Exposition, shards: &[ShardStats]) {
    let mut totals: BTreeMap<i32, FollowerStats> = BTreeMap::new();
    for (broker, lag) in shards.iter().flat_map(|stats| &stats.replication.followers) {
        totals.entry(*broker).or_default().add(*lag);
    }
    let mut family = |name: &str, help: &str, value: fn(&FollowerStats) -> f64| {
        out.family(name, Kind::Gauge, help);
        for (broker, total) in &totals {
            out.sample(name, &[("follower", broker)], value(total));
        }
    };
    let records = "Records that a follower lacks in the partitions that this broker leads.";
    family("millrace_follower_lag_records", records, |lag| seconds(lag.records, 1.0));
    family(
        "millrace_follower_lag_bytes",
        "Estimated bytes that a follower lacks in the partitions that this broker leads.",
        |lag| seconds(lag.bytes, 1.0),
    );
    let behind = "Time since the follower's most lagging replica was last caught up.";
    family("millrace_follower_lag_seconds", behind, |lag| lag.behind.as_secs_f64());
}

/// A histogram that storage keeps in powers of two.
struct Doubling {
    name: &'static str,
    help: &'static str,
    /// Powers of two that are shown as bounds; others only count towards the next.
    powers: std::ops::RangeInclusive<usize>,
    /// What the unit counted is divided by to give the unit shown.
    divisor: f64,
    histogram: fn(&ShardStats) -> &Histogram,
}

#[rustfmt::skip]
static COMMITS: &[Doubling] = &[
    Doubling { name: "millrace_commit_group_logs", help: "Logs in one commit group.", powers: 1..=14, divisor: 1.0, histogram: |s| &s.storage.commit_group_logs },
    Doubling { name: "millrace_commit_write_bytes", help: "Bytes of one write.", powers: 12..=26, divisor: 1.0, histogram: |s| &s.storage.commit_write_bytes },
    Doubling { name: "millrace_commit_write_seconds", help: "Duration of one durable write.", powers: 14..=34, divisor: 1e9, histogram: |s| &s.storage.commit_write_ns },
];

fn commits(out: &mut Exposition, shards: &[ShardStats]) {
    for metric in COMMITS {
        out.family(metric.name, Kind::Histogram, metric.help);
        let mut histogram = Histogram::default();
        shards.iter().for_each(|stats| histogram.merge((metric.histogram)(stats)));
        // Bucket `i` ends below two to the power of `i`.
        let buckets = metric.powers.clone().map(|power| {
            let total = histogram.buckets.iter().take(power + 1).sum();
            (seconds((1_u64 << power) - 1, metric.divisor), total)
        });
        let sum = seconds(histogram.sum, metric.divisor);
        out.histogram(metric.name, &[], buckets, histogram.count, sum);
    }
}

/// A number that every log directory has one of.
struct PerLogDir {
    name: &'static str,
    help: &'static str,
    value: fn(&LogDirStats) -> u64,
}

#[rustfmt::skip]
static PER_LOG_DIR: &[PerLogDir] = &[
    PerLogDir { name: "millrace_log_dir_offline", help: "Whether a log directory has failed, or could not be opened.", value: |d| u64::from(d.failure.is_some()) },
    PerLogDir { name: "millrace_log_dir_logs", help: "Open logs in a log directory.", value: |d| d.logs },
    PerLogDir { name: "millrace_log_dir_available_bytes", help: "Free space on the disk of a log directory. Several directories may share a disk.", value: |d| d.available_bytes },
    PerLogDir { name: "millrace_log_dir_total_bytes", help: "Size of the disk of a log directory.", value: |d| d.total_bytes },
];

fn log_dirs(out: &mut Exposition, shards: &[ShardStats]) {
    let mut totals: BTreeMap<&Path, LogDirStats> = BTreeMap::new();
    for dir in shards.iter().flat_map(|stats| &stats.log_dirs) {
        let total = totals.entry(&dir.path).or_default();
        total.logs += dir.logs;
        total.available_bytes = total.available_bytes.max(dir.available_bytes);
        total.total_bytes = total.total_bytes.max(dir.total_bytes);
        total.failure = total.failure.take().or_else(|| dir.failure.clone());
    }
    for metric in PER_LOG_DIR {
        out.family(metric.name, Kind::Gauge, metric.help);
        for (path, total) in &totals {
            out.sample(metric.name, &[("directory", &path.display())], (metric.value)(total));
        }
    }
}

/// A number that every topic has one of.
struct PerTopic {
    name: &'static str,
    kind: Kind,
    help: &'static str,
    value: fn(&TopicStats) -> u64,
}

#[rustfmt::skip]
static PER_TOPIC: &[PerTopic] = &[
    PerTopic { name: "millrace_topic_partitions", kind: Kind::Gauge, help: "Partitions of a topic.", value: |t| t.partitions },
    PerTopic { name: "millrace_topic_log_bytes", kind: Kind::Gauge, help: "Logical bytes of a topic's logs.", value: |t| t.log_bytes },
    PerTopic { name: "millrace_topic_produced_bytes_total", kind: Kind::Counter, help: "Bytes of record batches appended to a topic for clients.", value: |t| t.produced_bytes },
    PerTopic { name: "millrace_topic_fetched_bytes_total", kind: Kind::Counter, help: "Bytes of record batches read from a topic for clients.", value: |t| t.fetched_bytes },
];

fn topics(out: &mut Exposition, shards: &[ShardStats]) {
    let mut totals: BTreeMap<&str, TopicStats> = BTreeMap::new();
    for topic in shards.iter().flat_map(|stats| &stats.topics) {
        let total = totals.entry(&topic.topic).or_default();
        total.partitions += topic.partitions;
        total.log_bytes += topic.log_bytes;
        total.produced_bytes += topic.produced_bytes;
        total.fetched_bytes += topic.fetched_bytes;
    }
    // Shards may have seen different images.
    let shown: Vec<_> = totals.into_iter().take(TOPICS_MAX).collect();
    let omitted = shards.iter().map(|stats| stats.topics_omitted).max().unwrap_or_default();
    for metric in PER_TOPIC {
        out.family(metric.name, metric.kind, metric.help);
        for (topic, total) in &shown {
            out.sample(metric.name, &[("topic", topic)], (metric.value)(total));
        }
    }
    out.family(
        "millrace_topics_omitted",
        Kind::Gauge,
        "Topics omitted from the metrics because there are too many.",
    );
    out.sample("millrace_topics_omitted", &[], omitted);
}

/// A number that every partition has one of.
struct PerPartition {
    name: &'static str,
    help: &'static str,
    value: fn(&PartitionStats) -> i64,
}

#[rustfmt::skip]
static PER_PARTITION: &[PerPartition] = &[
    PerPartition { name: "millrace_partition_shard", help: "The shard that a partition is on.", value: |p| i64::try_from(p.shard).unwrap_or(i64::MAX) },
    PerPartition { name: "millrace_partition_log_start_offset", help: "Log start offset of a partition.", value: |p| p.log_start },
    PerPartition { name: "millrace_partition_high_watermark", help: "High watermark of a partition.", value: |p| p.high_watermark },
    PerPartition { name: "millrace_partition_log_end_offset", help: "Log end of a partition.", value: |p| p.log_end },
];

/// Where the first partitions are, and their logs begin and end, if that is asked for.
fn partitions(out: &mut Exposition, shards: &[ShardStats]) {
    let most = shards.iter().map(|stats| stats.partitions_max).max().unwrap_or(0);
    let mut told: Vec<_> = shards.iter().flat_map(|stats| &stats.partitions).collect();
    told.sort_unstable();
    told.truncate(most);
    for metric in PER_PARTITION {
        out.family(metric.name, Kind::Gauge, metric.help);
        for one in &told {
            let labels: Labels<'_> = &[("topic", &one.topic), ("partition", &one.partition)];
            out.sample(metric.name, labels, (metric.value)(one));
        }
    }
}

/// Prometheus counts in floating point; above 2^53 the last digits go, which no dashboard shows.
#[expect(clippy::cast_precision_loss, reason = "see above")]
fn seconds(units: u64, divisor: f64) -> f64 {
    units as f64 / divisor
}

#[cfg(test)]
#[path = "render_test.rs"]
mod render_test;
