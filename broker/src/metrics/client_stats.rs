//! What a shard tells of clients: what they push of themselves, and how far their groups are behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One line of /metrics.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// Values by the names of labels.
    pub labels: BTreeMap<String, String>,
    /// Its number.
    pub value: f64,
}

impl Sample {
    /// About what it takes in memory.
    pub(crate) fn bytes(&self) -> usize {
        400 + self.labels.iter().map(|(name, value)| 100 + name.len() + value.len()).sum::<usize>()
    }
}

/// How far a group is behind in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLag {
    /// The group.
    pub group: Arc<str>,
    /// The partition.
    pub partition: model::TopicPartition,
    /// From its committed offset to the high watermark.
    pub offsets: i64,
    /// The age of the first batch that it has yet to read.
    pub age: Duration,
}
