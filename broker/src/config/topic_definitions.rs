//! The settings of a topic: every one that Kafka 4.4 has, and Millrace's own.

use super::definition::Reason::{AlwaysSynced, KafkaInternal};
use super::definition::Rule::{AtLeast, Between, BetweenOr, EachOf, Fraction, OneOf, ThrottledReplicas};
use super::definition::ValueType::{Boolean, Double, Int, List, Long, String};
use super::definition::{Definition, hours, minutes, same};
use super::delivery::{DELIVER_TO, DELIVER_TO_EXCHANGE, QUEUE_HEADERS};

/// The largest number that Kafka writes for "never".
const NEVER: &str = "9223372036854775807";

/// Marks a topic that a stream queue has created.
pub(crate) const STREAM_RETENTION: &str = "millrace.stream.retention";

/// The `broker.rack` in which a topic's partitions are to be led.
pub(crate) const LEADER_RACK: &str = "millrace.leader.rack";

pub(super) const MAJORITY_FSYNC: &str = "majority-fsync";

/// Rows in alphabetical order; a test says so.
#[rustfmt::skip]
pub(super) static TOPIC: &[Definition] = &[
    Definition::topic("cleanup.policy", List, "delete", "How old data is removed. delete removes segments by age and size. compact keeps the latest record of each key, and rejects records without a key. Both can be combined; an empty list keeps everything.")
        .rule(EachOf(CLEANUP_POLICIES)).from(&[same("log.cleanup.policy")]),
    Definition::topic("compression.gzip.level", Int, "-1", "The compression level when the broker recompresses batches with gzip.")
        .rule(BetweenOr(1, 9, -1)).from(&[same("compression.gzip.level")]),
    Definition::topic("compression.lz4.level", Int, "9", "The compression level when the broker recompresses batches with lz4. Level 9 selects the fast compressor, as in Kafka.")
        .rule(Between(1, 17)).from(&[same("compression.lz4.level")]),
    Definition::topic("compression.type", String, "producer", "The codec in which batches are stored. producer keeps the producer's codec. Otherwise batches are recompressed on worker threads, and rejected if they then exceed max.message.bytes.")
        .rule(OneOf(COMPRESSION_TYPES)).from(&[same("compression.type")]),
    Definition::topic("compression.zstd.level", Int, "3", "The compression level when the broker recompresses batches with zstd.")
        .rule(Between(-131_072, 22)).from(&[same("compression.zstd.level")]),
    Definition::topic("delete.retention.ms", Long, "86400000", "How long a compacted topic keeps a tombstone after the earlier records of its key are removed, so that consumers can see the deletion.")
        .rule(AtLeast(0)).from(&[same("log.cleaner.delete.retention.ms")]),
    Definition::topic("durability", String, "quorum-fsync", "What an acknowledgement guarantees. quorum-fsync: the record is on stable storage on a majority of the in-sync replicas, and on at least min.insync.replicas. majority-fsync: it is on stable storage on a majority of all replicas, and on at least min.insync.replicas; a slow follower delays nothing, and elections compare logs. all-fsync: it is on stable storage on all in-sync replicas. kafka: it is written but not synced, so a power failure can lose acknowledged records, and clients do not notice because the leader epoch does not change.")
        .rule(OneOf(DURABILITIES)).from(&[same("durability")]).high(),
    Definition::topic("errors.deadletterqueue.group.enable", Boolean, "false", "Whether share groups may use this topic as their dead-letter queue."),
    Definition::topic("file.delete.delay.ms", Long, "60000", "How long a removed segment stays on disk under its .deleted name.")
        .rule(AtLeast(0)).from(&[same("log.segment.delete.delay.ms")]),
    Definition::topic("flush.messages", Long, NEVER, "")
        .rule(AtLeast(1)).from(&[same("log.flush.interval.messages")]).stored(AlwaysSynced),
    Definition::topic("flush.ms", Long, NEVER, "")
        .rule(AtLeast(0)).from(&[same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")]).stored(AlwaysSynced),
    Definition::topic("follower.replication.throttled.replicas", List, "", "Follower replicas, as PARTITION:BROKER or *, that are limited by follower.replication.throttled.rate while they are out of sync.")
        .rule(ThrottledReplicas),
    Definition::topic("index.interval.bytes", Int, "4096", "An entry is added to the offset and time indexes after this many bytes of log.")
        .rule(AtLeast(0)).from(&[same("log.index.interval.bytes")]),
    Definition::topic("leader.replication.throttled.replicas", List, "", "Leader replicas, as PARTITION:BROKER or *, that are limited by leader.replication.throttled.rate when they send to out-of-sync followers.")
        .rule(ThrottledReplicas),
    Definition::topic("local.retention.bytes", Long, "-2", "In a tiered topic, uploaded segments leave the disk while the local log is larger than this. -2 means retention.bytes, and -1 no limit.")
        .rule(AtLeast(-2)).from(&[same("log.local.retention.bytes")]),
    Definition::topic("local.retention.ms", Long, "-2", "In a tiered topic, an uploaded segment leaves the disk when its newest record is older than this. -2 means retention.ms, and -1 no limit.")
        .rule(AtLeast(-2)).from(&[same("log.local.retention.ms")]),
    Definition::topic("max.compaction.lag.ms", Long, NEVER, "Maximum time that a record of a compacted topic stays uncompacted, regardless of min.cleanable.dirty.ratio.")
        .rule(AtLeast(1)).from(&[same("log.cleaner.max.compaction.lag.ms")]),
    Definition::topic("max.decompressed.message.bytes", Int, "2147483639", "Maximum size of a record in a compressed batch, after decompression.")
        .rule(AtLeast(1)).from(&[same("max.decompressed.message.bytes")]),
    Definition::topic("max.message.bytes", Int, "1048588", "Maximum size of a record batch, after compression.")
        .rule(AtLeast(0)).from(&[same("message.max.bytes")]).high(),
    Definition::topic("message.timestamp.after.max.ms", Long, "3600000", "How much later than the broker's clock a record's timestamp may be. Not checked with LogAppendTime.")
        .rule(AtLeast(0)).from(&[same("log.message.timestamp.after.max.ms")]),
    Definition::topic("message.timestamp.before.max.ms", Long, NEVER, "How much earlier than the broker's clock a record's timestamp may be. Not checked with LogAppendTime.")
        .rule(AtLeast(0)).from(&[same("log.message.timestamp.before.max.ms")]),
    Definition::topic("message.timestamp.type", String, "CreateTime", "Whether a record keeps the producer's timestamp or gets the time of its append.")
        .rule(OneOf(TIMESTAMP_TYPES)).from(&[same("log.message.timestamp.type")]),
    Definition::topic(DELIVER_TO, String, "", "Makes this a schedule topic. Each committed record is appended once to the named topic, when its header millrace-delay-ms or millrace-deliver-at says that it is due."),
    Definition::topic(DELIVER_TO_EXCHANGE, String, "", "Each committed record is published once to this exchange, written as EXCHANGE or EXCHANGE@VHOST, with its key as the routing key. amq.topic also reaches MQTT subscribers."),
    Definition::topic(LEADER_RACK, String, "", "The broker.rack whose replicas are preferred as leaders. Other replicas lead only while none of those is in sync. The balancer does not move the topic's partitions for load."),
    Definition::topic(QUEUE_HEADERS, Boolean, "false", "Whether share groups apply the record headers millrace-delay-ms, millrace-deliver-at, millrace-ttl-ms and millrace-priority. A record with an invalid value is then refused."),
    Definition::topic(STREAM_RETENTION, String, "", "Set by the broker on a topic that a stream queue has created. It holds the retention.ms, retention.bytes and segment.bytes that the queue last applied. Only such a topic follows policies and is deleted with its queue."),
    Definition::topic("min.cleanable.dirty.ratio", Double, "0.5", "A partition of a compacted topic is compacted when the uncompacted share of its log exceeds this ratio.")
        .rule(Fraction).from(&[same("log.cleaner.min.cleanable.ratio")]),
    Definition::topic("min.compaction.lag.ms", Long, "0", "Minimum time that a record of a compacted topic stays uncompacted.")
        .rule(AtLeast(0)).from(&[same("log.cleaner.min.compaction.lag.ms")]),
    Definition::topic("min.insync.replicas", Int, "1", "With acks=all, the number of replicas that must have a record before it is acknowledged. If the topic has fewer replicas, all of them must have it.")
        .rule(AtLeast(1)).from(&[same("min.insync.replicas")]).high(),
    Definition::topic("preallocate", Boolean, "false", "")
        .from(&[same("log.preallocate")]).stored(KafkaInternal),
    Definition::topic("remote.copy.lag.bytes", Long, "-1", "A closed segment is uploaded once this many bytes follow it, or after remote.copy.lag.ms. -1 means local.retention.bytes.")
        .rule(AtLeast(-1)).from(&[same("log.remote.copy.lag.bytes")]),
    Definition::topic("remote.copy.lag.ms", Long, "0", "A closed segment is uploaded once its newest record has this age, or after remote.copy.lag.bytes. -1 means local.retention.ms.")
        .rule(AtLeast(-1)).from(&[same("log.remote.copy.lag.ms")]),
    Definition::topic("remote.log.copy.disable", Boolean, "false", "Stops the uploads of a tiered topic. Its records in the bucket stay readable."),
    Definition::topic("remote.log.delete.on.disable", Boolean, "false", "Permits setting remote.storage.enable back to false, which deletes the topic's records in the bucket."),
    Definition::topic("remote.storage.enable", Boolean, "false", "Whether closed segments are uploaded to the bucket of millrace.remote.url. The topic must not be compacted.").high(),
    Definition::topic("retention.bytes", Long, "-1", "The oldest segments of a partition are deleted while it is larger than this. -1 means no limit.")
        .from(&[same("log.retention.bytes")]).high(),
    Definition::topic("retention.ms", Long, "604800000", "A segment is deleted when its newest record is older than this. -1 means no limit.")
        .rule(AtLeast(-1)).from(&[same("log.retention.ms"), minutes("log.retention.minutes"), hours("log.retention.hours")]).high(),
    Definition::topic("segment.bytes", Int, "1073741824", "The size at which the log rolls to a new segment.")
        .rule(AtLeast(1_048_576)).from(&[same("log.segment.bytes")]).high(),
    Definition::topic("segment.index.bytes", Int, "10485760", "Maximum size of a segment's index. The log rolls to a new segment when the index is full.")
        .rule(AtLeast(4)).from(&[same("log.index.size.max.bytes")]),
    Definition::topic("segment.jitter.ms", Long, "0", "Maximum random time subtracted from segment.ms, so that segments do not all roll at once.")
        .rule(AtLeast(0)).from(&[same("log.roll.jitter.ms"), hours("log.roll.jitter.hours")]),
    Definition::topic("segment.ms", Long, "604800000", "The age at which the log rolls to a new segment even if the current one is not full, so that retention can delete it.")
        .rule(AtLeast(1)).from(&[same("log.roll.ms"), hours("log.roll.hours")]),
    Definition::topic("unclean.leader.election.enable", Boolean, "false", "Whether an out-of-sync replica can become leader when no in-sync replica is available. The available replica with the most data is chosen. Acknowledged records can be lost.")
        .from(&[same("unclean.leader.election.enable")]),
];

pub(super) const CLEANUP_POLICIES: &[&str] = &["compact", "delete"];
pub(super) const COMPRESSION_TYPES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
pub(super) const DURABILITIES: &[&str] = &["quorum-fsync", "all-fsync", "kafka", MAJORITY_FSYNC];
pub(super) const TIMESTAMP_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];
