//! Settings of the group coordinator, as values: where they come from is not its business.

use std::sync::Arc;

use super::group_memory::GroupMemory;
use crate::config::BrokerConfig;
use crate::metadata::MetadataImage;

/// The broker's group settings. Defaults are Kafka's.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: u64,
    /// `group.max.size`
    pub group_size_max: usize,
    /// `offset.metadata.max.bytes`; counted, as Kafka does, in UTF-16 units.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check_interval_ms: u64,
    /// What the groups of a shard take, and how much they may.
    pub memory: GroupMemory,
    /// The topics that there are, and the settings of single groups.
    pub image: Arc<MetadataImage>,
    /// What those inherit.
    pub broker: Arc<BrokerConfig>,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            group_size_max: i32::MAX.unsigned_abs() as usize,
            offset_metadata_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_interval_ms: 600_000,
            memory: GroupMemory::default(),
            image: Arc::default(),
            broker: Arc::default(),
        }
    }
}
