//! The topic settings that links write.

/// Present while a topic is a mirror. Only the broker writes the settings that begin like this, and DescribeConfigs does not list them.
pub(crate) const MIRROR: &str = "millrace.mirror";

/// The settings that a mirror takes from its source.
pub(crate) const COPIED_SETTINGS: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
