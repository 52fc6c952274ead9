//! Settings of logs and of the shard that holds them. `broker` declares the settings for users and fills these in.

use std::time::Duration;

use model::{NodeId, TimestampType};

/// What an acknowledgement waits for (`durability` of a topic, as far as one broker's disk is concerned).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum CommitMode {
    /// `durable_end` passes a batch when it is on stable storage.
    #[default]
    Fsync,
    /// `durable_end` passes a batch when the kernel has taken it, as Kafka does; for comparisons on equal terms.
    Kafka,
}

/// How sealed segments are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum SealedRead {
    /// Hand out file ranges to be sent by sendfile.
    Sendfile,
    /// Read by direct I/O into memory and verify checksums.
    #[default]
    Direct,
}

/// The settings of one log; may be replaced while the log is in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.ms`.
    pub segment_ms: u64,
    /// `segment.jitter.ms`: at most this much is taken off `segment_ms`, by chance, per segment.
    pub segment_jitter_ms: u64,
    /// `segment.index.bytes`: size of the offset index that makes a segment roll.
    pub segment_index_bytes: u64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// `retention.ms`; `None` keeps for ever.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`; `None` is without limit.
    pub retention_bytes: Option<u64>,
    /// `cleanup.policy` contains `delete`.
    pub delete_retention: bool,
    /// `cleanup.policy` contains `compact`. Clients must give every record a key.
    pub compact: bool,
    /// When that happens.
    pub compaction: CompactionConfig,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: u64,
    /// `max.message.bytes`: the largest record batch.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`: the largest record of a compressed batch, unpacked.
    pub unpacked_record_bytes_max: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms` (KIP-937).
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms` (KIP-937).
    pub timestamp_after_max_ms: i64,
    /// What `durable_end` means for this log.
    pub commit_mode: CommitMode,
}

/// When a log is compacted, and what stays for how long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompactionConfig {
    /// `min.cleanable.dirty.ratio`, in parts of a million.
    pub dirty_ratio_min_ppm: u32,
    /// `min.compaction.lag.ms`.
    pub lag_min_ms: u64,
    /// `max.compaction.lag.ms`; `None` is without limit.
    pub lag_max_ms: Option<u64>,
    /// `delete.retention.ms`.
    pub delete_retention_ms: u64,
}

impl Default for CompactionConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        let day_ms = 24 * 3_600_000;
        Self { dirty_ratio_min_ppm: 500_000, lag_min_ms: 0, lag_max_ms: None, delete_retention_ms: day_ms }
    }
}

impl LogConfig {
    /// The age at which a segment is closed: soon enough for `max.compaction.lag.ms`, since what is written to is not compacted.
    pub(crate) fn segment_ms_max(&self) -> u64 {
        let lag_max_ms = self.compaction.lag_max_ms.filter(|_| self.compact);
        lag_max_ms.map_or(self.segment_ms, |lag_max_ms| lag_max_ms.min(self.segment_ms))
    }
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: Some(7 * 24 * 3_600_000),
            retention_bytes: None,
            delete_retention: true,
            compact: false,
            compaction: CompactionConfig::default(),
            file_delete_delay_ms: 60_000,
            max_message_bytes: 1_048_588,
            unpacked_record_bytes_max: 2_147_483_639,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            commit_mode: CommitMode::Fsync,
        }
    }
}

/// What a topic asks of each record at one moment; `records` compares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordRules {
    /// Every record has a key: the topic is compacted.
    pub(crate) keyed: bool,
    /// The oldest and the newest timestamp, where those of producers count.
    pub(crate) bounds: Option<(i64, i64)>,
    /// Bytes that a record of a compressed batch may have when it is unpacked.
    pub(crate) unpacked_max: u32,
}

impl RecordRules {
    pub(crate) fn new(config: &LogConfig, now_ms: i64) -> Self {
        let oldest = now_ms.saturating_sub(config.timestamp_before_max_ms);
        let newest = now_ms.saturating_add(config.timestamp_after_max_ms);
        let create_time = config.timestamp_type == TimestampType::CreateTime;
        Self {
            keyed: config.compact,
            bounds: create_time.then_some((oldest, newest)),
            unpacked_max: config.unpacked_record_bytes_max,
        }
    }
}

/// How long a start waits for the lock of a broker that was killed. The kernel finishes its writes in milliseconds
/// unless the device is stuck.
pub const LOCK_PATIENCE: Duration = Duration::from_secs(2);

/// How to open a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirOptions {
    /// `node.id`, written to a new directory and compared with the one in an old directory.
    pub node_id: NodeId,
    /// `cluster.id` for a new directory; `None` draws one. If both are there they must be the same.
    pub cluster_id: Option<String>,
    /// Locks the directory against a second broker, and waits so long for one that has just been killed. Off only where the
    /// disk is simulated: the lock is one of the operating system's.
    pub lock: Option<Duration>,
}

impl Default for LogDirOptions {
    fn default() -> Self {
        Self { node_id: NodeId(1), cluster_id: None, lock: Some(LOCK_PATIENCE) }
    }
}

/// The settings of the logs of one shard; with several log directories, of all together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogManagerOptions {
    /// How sealed segments are read.
    pub sealed_read: SealedRead,
    /// Verify checksums of what direct reads return.
    pub verify_reads: bool,
    /// Bytes of append chunks (pending and cached) that this shard may hold.
    pub append_bytes_max: usize,
    /// Bytes of memory that keep what reads found in files, beside the append chunks; 0 keeps nothing.
    pub read_cache_bytes: u64,
    /// Appends of clients are refused while the file system has less room than this.
    pub disk_reserve_bytes: u64,
    /// Log directories of the broker that fill the same file system.
    pub disk_sharers: u64,
    /// Log directories of the shard: all use its pool of buffers.
    pub pool_sharers: usize,
    /// `log.retention.check.interval.ms`.
    pub retention_check_ms: u64,
    /// A log is checkpointed after this many bytes...
    pub checkpoint_bytes: u64,
    /// ... or this much time, if it changed.
    pub checkpoint_ms: u64,
    /// After this long without an append a log is checkpointed and its file cut to its logical length, when it has its turn.
    pub idle_ms: u64,
    /// After this long without an append, and behind that, a log gives back its append chunks.
    pub chunk_idle_ms: u64,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: u64,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_expiry_check_ms: u64,
    /// Producers that the logs of this shard remember, apart from the first few of each.
    pub producers_max: usize,
    /// Deleted segments and partitions are unlinked at most one per this time, large ones bit by bit.
    pub unlink_pause: Duration,
    /// Sealed segments with an open file or loaded indexes that this shard keeps.
    pub sealed_open_max: usize,
    /// Files of active segments that this shard keeps open if nothing is to be written to them.
    pub active_open_max: usize,
    /// Whether files are prewritten ahead of small appends.
    pub prewrite: bool,
    /// Bytes of the journal that acknowledges small appends to several logs by one write; 0 does without.
    pub journal_bytes: u64,
    /// How logs are compacted.
    pub cleaner: CleanerOptions,
}

/// How the logs of a shard are compacted, one at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CleanerOptions {
    /// `log.cleaner.enable`.
    pub enable: bool,
    /// `log.cleaner.backoff.ms`: how often is looked for what to compact.
    pub check_ms: u64,
    /// `log.cleaner.dedupe.buffer.size`: memory for the keys that one pass can tell apart.
    pub keys_bytes_max: usize,
    /// `log.cleaner.io.max.bytes.per.second`. The shards that are compacting in a directory share it.
    pub io_bytes_per_s: u64,
}

impl Default for CleanerOptions {
    fn default() -> Self {
        Self { enable: true, check_ms: 15_000, keys_bytes_max: 128 << 20, io_bytes_per_s: u64::MAX }
    }
}

impl LogManagerOptions {
    /// Logs that are sealed, checkpointed or closed at the same time: each opens some files.
    pub(crate) fn upkeep_max(&self) -> usize {
        (self.active_open_max / FILES_OF_UPKEEP).clamp(1, UPKEEP_MAX)
    }

    /// The same with `part` of `whole` of everything that directories have to share: memory and descriptors. Apart from each
    /// other, so that one that does not write any more takes nothing from the others.
    pub(crate) fn part_of(self, part: usize, whole: usize) -> Self {
        assert!(0 < part && part <= whole, "a part of what there is");
        let of = |value: usize| (value / whole).saturating_mul(part) + value % whole * part / whole;
        let bytes = |value: u64| usize::try_from(value).map_or(value, |value| to_u64(of(value)));
        Self {
            append_bytes_max: of(self.append_bytes_max),
            read_cache_bytes: bytes(self.read_cache_bytes),
            producers_max: of(self.producers_max),
            sealed_open_max: of(self.sealed_open_max),
            active_open_max: of(self.active_open_max),
            cleaner: CleanerOptions {
                keys_bytes_max: of(self.cleaner.keys_bytes_max),
                io_bytes_per_s: bytes(self.cleaner.io_bytes_per_s),
                ..self.cleaner
            },
            ..self
        }
    }
}

impl Default for LogManagerOptions {
    fn default() -> Self {
        Self {
            sealed_read: SealedRead::Direct,
            verify_reads: true,
            append_bytes_max: 256 << 20,
            read_cache_bytes: 64 << 20,
            disk_reserve_bytes: 64 << 20,
            disk_sharers: 1,
            pool_sharers: 1,
            retention_check_ms: 300_000,
            checkpoint_bytes: 64 << 20,
            checkpoint_ms: 30_000,
            idle_ms: 1_000,
            chunk_idle_ms: 10_000,
            producer_id_expiration_ms: 86_400_000,
            producer_expiry_check_ms: 600_000,
            producers_max: 100_000,
            unlink_pause: Duration::from_millis(5),
            sealed_open_max: 256,
            active_open_max: 4096,
            prewrite: true,
            journal_bytes: 1 << 20,
            cleaner: CleanerOptions::default(),
        }
    }
}

fn to_u64(value: usize) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

/// Logs that are looked after at the same time ...
const UPKEEP_MAX: usize = 64;

/// ... each with so many files open.
const FILES_OF_UPKEEP: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_share_memory_and_descriptors_and_no_more() {
        let all = LogManagerOptions {
            append_bytes_max: 1_000,
            read_cache_bytes: u64::MAX,
            producers_max: 7,
            ..LogManagerOptions::default()
        };
        assert_eq!(all.clone().part_of(8, 8), all);
        let (most, least) = (all.clone().part_of(8, 17), all.clone().part_of(1, 17));
        assert_eq!((most.append_bytes_max, least.append_bytes_max), (470, 58));
        assert_eq!((most.producers_max, least.producers_max), (3, 0));
        assert!(most.read_cache_bytes < u64::MAX / 2 && most.active_open_max < all.active_open_max / 2);
        assert_eq!(
            (most.journal_bytes, most.disk_reserve_bytes),
            (all.journal_bytes, all.disk_reserve_bytes)
        );
    }
}
