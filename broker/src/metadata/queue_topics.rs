//! The internal topics of queues.
//!
//! Earlier releases let users create topics with these names. So the broker's own are recognized by a prefix of their topic id, which
//! clients cannot choose and Apache Kafka preserves.

use std::sync::Arc;

use model::TopicId;

use super::{MetadataImage, NewTopic, TopicAssignment, TopicImage};
use crate::config::{BrokerConfig, Settings, TopicConfig};

/// Each of its partitions is the log of one store.
pub(crate) const QUEUE_TOPIC: &str = "__queues";

/// Virtual hosts, exchanges, queues, bindings and policies.
pub(crate) const TOPOLOGY_TOPIC: &str = "__topology";

/// Replicas of each partition, once there are enough brokers.
pub(super) const REPLICAS: usize = 3;

/// Marks a broker's request to create these topics, and is not stored. A controller without queues rejects it as an unknown setting.
pub(super) const REQUEST_MARKER: &str = "millrace.queue.topic";

const ID_PREFIX: &[u8] = b"queues";

/// The settings that operators may change.
pub(super) const ALTERABLE: [&str; 5] = [
    "durability",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "min.insync.replicas",
    "segment.bytes",
];

/// Settings of both topics that must not depend on the broker's defaults.
const SETTINGS: [(&str, &str); 12] = [
    (REQUEST_MARKER, "true"),
    ("compression.type", "producer"),
    ("durability", "quorum-fsync"),
    ("file.delete.delay.ms", "0"),
    ("index.interval.bytes", "4096"),
    ("max.message.bytes", "134217728"),
    ("message.timestamp.type", "CreateTime"),
    ("min.insync.replicas", "2"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
    ("segment.ms", "604800000"),
    ("unclean.leader.election.enable", "false"),
];

pub(super) fn is_queue_topic_name(name: &str) -> bool {
    name == QUEUE_TOPIC || name == TOPOLOGY_TOPIC
}

pub(crate) fn is_queue_topic(name: &str, id: TopicId) -> bool {
    id.0.starts_with(ID_PREFIX) && is_queue_topic_name(name)
}

/// A random topic id, marked as that of a queue topic.
pub(super) fn marked(mut id: TopicId) -> TopicId {
    id.0[..ID_PREFIX.len()].copy_from_slice(ID_PREFIX);
    id
}

/// The request for both topics. The controller chooses their replication factor.
pub(crate) fn new_queue_topics(stores: i32, segment_bytes: u64) -> Vec<NewTopic> {
    let topic = |name: &str, partitions, own: &[(&str, &str)]| NewTopic {
        name: name.to_owned(),
        assignment: TopicAssignment::Count { partitions, replication_factor: -1 },
        configs: SETTINGS.iter().chain(own).map(|&(key, value)| (key.into(), Some(value.into()))).collect(),
    };
    let compacted =
        [("cleanup.policy", "compact"), ("delete.retention.ms", "86400000"), ("segment.bytes", "16777216")];
    vec![
        topic(
            QUEUE_TOPIC,
            stores,
            &[("cleanup.policy", "delete"), ("segment.bytes", &segment_bytes.to_string())],
        ),
        topic(TOPOLOGY_TOPIC, 1, &compacted),
    ]
}

impl TopicImage {
    /// Whether this is one of the broker's own queue topics.
    pub(crate) fn is_for_queues(&self) -> bool {
        is_queue_topic(&self.name, self.id)
    }
}

impl MetadataImage {
    /// The `durability` of a new topic for queues or for a stream. It follows the broker's default only if that is `majority-fsync`.
    pub(crate) fn durability_for_queues(&self, config: &BrokerConfig) -> &'static str {
        let is_by_majority =
            self.has_level(super::RECOVERY_LEVEL) && TopicConfig::wants_majority(config, &Settings::new());
        if is_by_majority { "majority-fsync" } else { "quorum-fsync" }
    }

    /// [`QUEUE_TOPIC`] or [`TOPOLOGY_TOPIC`], unless the name belongs to a user's topic.
    pub(crate) fn queue_topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic(name).filter(|topic| topic.is_for_queues())
    }
}
