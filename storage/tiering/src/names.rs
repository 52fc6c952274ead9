//! The keys of objects: `topics/TOPIC_ID.GENERATION/PARTITION/NUMBER-TOKEN.KIND`.

use std::fmt;

use model::{Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

pub(crate) const TOPICS: &str = "topics";

/// Whether this is the key of an object of a tiered partition.
pub fn is_tiered_key(key: &str) -> bool {
    key.starts_with(TOPICS)
}

/// A topic from the time when tiering is enabled until it is disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Generation {
    /// The topic.
    pub topic: TopicId,
    /// The offset in the metadata log at which it began.
    pub since: Offset,
}

impl Generation {
    /// The generation that began at this offset of the metadata log.
    pub const fn new(topic: TopicId, since: Offset) -> Self {
        Self { topic, since }
    }

    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Option<Self> {
        let (topic, since) = text.split_once('.')?;
        Some(Self { topic: topic.parse().ok()?, since: Offset(since.parse().ok()?) })
    }

    /// The directory of one of its partitions.
    pub const fn directory(self, partition: PartitionId) -> Directory {
        Directory { generation: self, partition }
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.topic, self.since)
    }
}

/// Where a partition's objects are. The record at an offset in it never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Directory {
    /// The topic.
    pub generation: Generation,
    /// The partition.
    pub partition: PartitionId,
}

impl Directory {
    pub(crate) fn key(self, name: Name, kind: &str) -> String {
        name.key(self, kind)
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{TOPICS}/{}/{}", self.generation, self.partition)
    }
}

/// Invariant: if the committed manifest with this number does not name an object, no later one does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    /// The manifest or the recovery point that the object was written for.
    pub(crate) number: u64,
    /// Random, so that two attempts never write the same key.
    pub(crate) token: u64,
}

impl Name {
    pub(crate) fn key(self, directory: impl fmt::Display, kind: &str) -> String {
        format!("{directory}/{:010}-{:016x}.{kind}", self.number, self.token)
    }

    pub(crate) fn of_key(key: &str) -> Option<Self> {
        let (number, token) = key.rsplit_once('/')?.1.split_once('.')?.0.split_once('-')?;
        Some(Self { number: number.parse().ok()?, token: u64::from_str_radix(token, 16).ok()? })
    }
}
