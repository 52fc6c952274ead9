//! What `storage` needs to know of the settings of a topic, and of those of the broker that may change while it runs.

use replication::Durability;
use storage::{CleanerOptions, CommitMode, LogConfig, LogManagerOptions};

use super::broker_config::BrokerConfig;
use super::memory_plan::BESIDE_SHARE;
use super::topic_config::TopicConfig;
use super::units::millis;

impl TopicConfig {
    /// The part of these settings that a log acts on.
    #[must_use]
    pub fn to_log_config(&self) -> LogConfig {
        LogConfig {
            segment_bytes: self.segment_bytes,
            segment_ms: self.segment_ms,
            segment_jitter_ms: self.segment_jitter_ms,
            segment_index_bytes: self.segment_index_bytes,
            index_interval_bytes: self.index_interval_bytes,
            retention_ms: self.retention_ms,
            retention_bytes: self.retention_bytes,
            delete_retention: self.cleanup_delete,
            compact: self.cleanup_compact,
            compaction: self.compaction.clone(),
            file_delete_delay_ms: self.file_delete_delay_ms,
            max_message_bytes: self.max_message_bytes,
            unpacked_record_bytes_max: self.unpacked_record_bytes_max,
            timestamp_type: self.timestamp_type,
            timestamp_before_max_ms: self.timestamp_before_max_ms,
            timestamp_after_max_ms: self.timestamp_after_max_ms,
            commit_mode: match self.durability {
                Durability::QuorumFsync | Durability::AllFsync => CommitMode::Fsync,
                Durability::Kafka => CommitMode::Kafka,
            },
        }
    }
}

impl BrokerConfig {
    /// The options of each shard's logs, as far as [`storage::LogManagers::reconfigure`] takes them over; the others have
    /// their defaults.
    #[must_use]
    pub fn to_log_manager_options(&self, _shards: usize) -> LogManagerOptions {
        LogManagerOptions {
            disk_reserve_bytes: self.disk_reserve_bytes(),
            producer_id_expiration_ms: millis(self.producer_id_expiration()),
            cleaner: CleanerOptions {
                enable: self.cleaner_enable(),
                check_ms: millis(self.cleaner_backoff()),
                keys_bytes_max: self.cleaner_keys_bytes().min(self.memory_per_shard_bytes() / BESIDE_SHARE),
                io_bytes_per_s: self.cleaner_bytes_per_s(),
            },
            ..LogManagerOptions::default()
        }
    }
}
