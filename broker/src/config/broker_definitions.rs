//! The settings of a broker that Millrace acts on.

use super::definition::Rule::{
    AtLeast, Between, BetweenOr, Cores, EachOf, Fraction, HostPortOrEmpty, Listeners, OneOf, PartitionShards,
};
use super::definition::ValueType::{Boolean, Double, Int, List, Long, Short, String};
use super::definition::{Definition, same};
use super::topic_definitions::{CLEANUP_POLICIES, COMPRESSION_TYPES, DURABILITIES, TIMESTAMP_TYPES};

/// The largest number that Kafka writes for "never".
const NEVER: &str = "9223372036854775807";

/// Kafka's class that sends consumers to a replica in their rack.
pub(super) const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Rows in alphabetical order; a test says so.
#[rustfmt::skip]
pub(super) static BROKER: &[Definition] = &[
    Definition::broker("advertised.listeners", List, "", "The addresses that clients are told to connect to: those of the listener of this name get this one. Without one, a client is told the address that it connected to.")
        .null().rule(Listeners).high(),
    Definition::broker("auto.create.topics.enable", Boolean, "true", "Whether a topic is created when a client asks for the metadata of one that does not exist.").high(),
    Definition::broker("auto.leader.rebalance.enable", Boolean, "true", "Whether a broker that has been back for ten seconds leads again what it is the first replica of.").high(),
    Definition::broker("broker.id", Int, "-1", "The old name of node.id.").high(),
    Definition::broker("broker.rack", String, "", "The rack or zone of this broker, told to clients.").null(),
    Definition::broker("broker.session.timeout.ms", Int, "2000", "After how long without a heartbeat others lead in a broker's place, and it takes no more records for partitions that they have, too. The same on all brokers.").rule(AtLeast(1000)),
    Definition::broker("compression.gzip.level", Int, "-1", "The default of topics.").rule(BetweenOr(1, 9, -1)).cluster_wide(),
    Definition::broker("compression.lz4.level", Int, "9", "The default of topics.").rule(Between(1, 17)).cluster_wide(),
    Definition::broker("compression.type", String, "producer", "The default of topics.").rule(OneOf(COMPRESSION_TYPES)).cluster_wide().high(),
    Definition::broker("compression.zstd.level", Int, "3", "The default of topics.").rule(Between(-131_072, 22)).cluster_wide(),
    Definition::broker("config.providers", List, "", "Names of config providers. Only environment variables are supported: ${env:NAME} in a settings file is replaced with the value of NAME, whether or not env is listed here.").cluster_wide().low(),
    Definition::broker("connections.max.idle.ms", Long, "600000", "A connection without traffic for this long is closed; negative is never."),
    Definition::broker("controller.listener.names", List, "", "Names of the controller listeners. A node with the controller role opens the first of them for other nodes. They do not serve clients.").high(),
    Definition::broker("controller.quorum.bootstrap.servers", List, "", "Controllers as HOST:PORT, used if controller.quorum.voters is not set. A new node joins their cluster. New controllers with the same list form a cluster when all of them are running. Ignored with --join.").high(),
    Definition::broker("controller.quorum.voters", List, "", "All controllers as ID@HOST:PORT. A new node joins their cluster. New controllers form a cluster when all of them are running. Ignored with --join.").high(),
    Definition::broker("controller.quota.window.num", Int, "11", "As quota.window.num, for controller_mutation_rate.").rule(AtLeast(1)).low(),
    Definition::broker("controller.quota.window.size.seconds", Int, "1", "As quota.window.size.seconds, for controller_mutation_rate.").rule(AtLeast(1)).low(),
    Definition::broker("default.replication.factor", Int, "1", "The replicas of topics created without a number, also of those that are created because a client names them.").rule(AtLeast(1)),
    Definition::broker("delete.topic.enable", Boolean, "true", "Whether topics can be deleted.").high(),
    Definition::broker("durability", String, "quorum-fsync", "The durability of topics that do not set their own.")
        .rule(OneOf(DURABILITIES)).cluster_wide().high(),
    Definition::broker("fetch.max.bytes", Int, "57671680", "The largest fetch response; a client's smaller limit wins.")
        .rule(AtLeast(1024)),
    Definition::broker("follower.replication.throttled.rate", Long, "9223372036854775807", "Bytes per second that this broker receives for all follower.replication.throttled.replicas together.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("group.consumer.assignment.interval.ms", Int, "1000", "Consumer groups: the least time between two assignments.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("group.consumer.heartbeat.interval.ms", Int, "5000", "Consumer groups: how often members send a heartbeat.").rule(AtLeast(1)),
    Definition::broker("group.consumer.max.assignment.interval.ms", Int, "15000", "The highest consumer.assignment.interval.ms that a group may be given.").rule(AtLeast(0)),
    Definition::broker("group.consumer.max.heartbeat.interval.ms", Int, "15000", "The highest consumer.heartbeat.interval.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.consumer.max.session.timeout.ms", Int, "60000", "The highest consumer.session.timeout.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.consumer.max.size", Int, "2147483647", "Consumer groups: the most members of one.").rule(AtLeast(1)),
    Definition::broker("group.consumer.min.assignment.interval.ms", Int, "0", "The lowest consumer.assignment.interval.ms that a group may be given.").rule(AtLeast(0)),
    Definition::broker("group.consumer.min.heartbeat.interval.ms", Int, "5000", "The lowest consumer.heartbeat.interval.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.consumer.min.session.timeout.ms", Int, "45000", "The lowest consumer.session.timeout.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.consumer.session.timeout.ms", Int, "45000", "Consumer groups: how long a member may be silent.").rule(AtLeast(1)),
    Definition::broker("group.initial.rebalance.delay.ms", Int, "3000", "How long a new consumer group waits for more members before its first assignment.")
        .rule(AtLeast(0)),
    Definition::broker("group.max.session.timeout.ms", Int, "1800000", "The longest session timeout a group member may ask for.").rule(AtLeast(0)),
    Definition::broker("group.max.size", Int, "2147483647", "The most members of one consumer group.").rule(AtLeast(1)),
    Definition::broker("group.min.session.timeout.ms", Int, "6000", "The shortest session timeout a group member may ask for.").rule(AtLeast(0)),
    Definition::broker("group.share.assignment.interval.ms", Int, "1000", "Share groups: the least time between two assignments.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("group.share.delivery.count.limit", Int, "5", "Share groups: how often a record is delivered before it is given up.").rule(Between(2, 10)),
    Definition::broker("group.share.heartbeat.interval.ms", Int, "5000", "Share groups: how often members send a heartbeat.").rule(AtLeast(1)),
    Definition::broker("group.share.max.assignment.interval.ms", Int, "15000", "The highest share.assignment.interval.ms that a group may be given.").rule(AtLeast(0)),
    Definition::broker("group.share.max.delivery.count.limit", Int, "10", "The highest share.delivery.count.limit that a group may be given.").rule(Between(5, 25)),
    Definition::broker("group.share.max.heartbeat.interval.ms", Int, "15000", "The highest share.heartbeat.interval.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.share.max.partition.max.record.locks", Int, "4000", "The highest share.partition.max.record.locks that a group may be given.").rule(Between(2000, 10000)),
    Definition::broker("group.share.max.record.lock.duration.ms", Int, "60000", "The highest share.record.lock.duration.ms that a group may be given.").rule(Between(30000, 3_600_000)),
    Definition::broker("group.share.max.session.timeout.ms", Int, "60000", "The highest share.session.timeout.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.share.max.size", Int, "200", "Share groups: the most members of one.").rule(Between(1, 1000)),
    Definition::broker("group.share.min.assignment.interval.ms", Int, "0", "The lowest share.assignment.interval.ms that a group may be given.").rule(AtLeast(0)),
    Definition::broker("group.share.min.delivery.count.limit", Int, "2", "The lowest share.delivery.count.limit that a group may be given.").rule(Between(2, 5)),
    Definition::broker("group.share.min.heartbeat.interval.ms", Int, "5000", "The lowest share.heartbeat.interval.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.share.min.partition.max.record.locks", Int, "100", "The lowest share.partition.max.record.locks that a group may be given.").rule(Between(100, 2000)),
    Definition::broker("group.share.min.record.lock.duration.ms", Int, "15000", "The lowest share.record.lock.duration.ms that a group may be given.").rule(Between(1000, 30000)),
    Definition::broker("group.share.min.session.timeout.ms", Int, "45000", "The lowest share.session.timeout.ms that a group may be given.").rule(AtLeast(1)),
    Definition::broker("group.share.partition.max.record.locks", Int, "2000", "Share groups: how many offsets of a partition may be in flight.").rule(Between(100, 10000)),
    Definition::broker("group.share.record.lock.duration.ms", Int, "30000", "Share groups: how long a member has to acknowledge a record.").rule(Between(1000, 3_600_000)),
    Definition::broker("group.share.session.timeout.ms", Int, "45000", "Share groups: how long a member may be silent.").rule(AtLeast(1)),
    Definition::broker("initial.broker.registration.timeout.ms", Int, "300000", "How long a new broker asks those of --join to let it in before it gives up.").rule(AtLeast(1)),
    Definition::broker("inter.broker.listener.name", String, "", "The listener that brokers use among themselves; without a name, the first one.").null(),
    Definition::broker("leader.replication.throttled.rate", Long, "9223372036854775807", "Bytes per second that this broker sends for all leader.replication.throttled.replicas together.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("listener.security.protocol.map", String, "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL", "The protocol of each listener name, such as INTERNAL:PLAINTEXT. Only PLAINTEXT listeners can be opened yet.").low(),
    Definition::broker("listeners", List, "PLAINTEXT://127.0.0.1:9092", "The addresses to listen on, each with a name and a port of its own; an empty host is all interfaces.")
        .rule(Listeners).high(),
    Definition::broker("log.cleaner.backoff.ms", Long, "15000", "How often each shard looks for partitions to compact.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleaner.dedupe.buffer.size", Long, "134217728", "Memory for the keys that compaction tells apart in one pass, 24 bytes each, over all shards; a shard takes no more than an eighth of its memory, and only while it compacts.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleaner.delete.retention.ms", Long, "86400000", "The delete.retention.ms of topics that do not set their own.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleaner.enable", Boolean, "true", "Whether topics are compacted; without it __consumer_offsets only grows."),
    Definition::broker("log.cleaner.io.max.bytes.per.second", Double, "1.7976931348623157E308", "The most that compaction reads in a second, over all shards. It never works more than half of the time.").cluster_wide(),
    Definition::broker("log.cleaner.max.compaction.lag.ms", Long, NEVER, "The max.compaction.lag.ms of topics that do not set their own.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("log.cleaner.min.cleanable.ratio", Double, "0.5", "The min.cleanable.dirty.ratio of topics that do not set their own.").rule(Fraction).cluster_wide(),
    Definition::broker("log.cleaner.min.compaction.lag.ms", Long, "0", "The min.compaction.lag.ms of topics that do not set their own.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleanup.policy", List, "delete", "The cleanup.policy of topics that do not set their own.")
        .rule(EachOf(CLEANUP_POLICIES)).cluster_wide(),
    Definition::broker("log.dir", List, "./millrace-data", "The log directories, where log.dirs is not set.").high(),
    Definition::broker("log.dirs", List, "", "The log directories, separated by commas, best one for each disk: new partitions go to the one that has fewest, and a disk that fails takes its own partitions only.").null().from(&[same("log.dir")]).high(),
    Definition::broker("log.index.interval.bytes", Int, "4096", "The index.interval.bytes of topics that do not set their own.")
        .rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.index.size.max.bytes", Int, "10485760", "The segment.index.bytes of topics that do not set their own.")
        .rule(AtLeast(4)).cluster_wide(),
    Definition::broker("log.message.timestamp.after.max.ms", Long, "3600000", "The message.timestamp.after.max.ms of topics that do not set their own.")
        .rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.message.timestamp.before.max.ms", Long, NEVER, "The message.timestamp.before.max.ms of topics that do not set their own.")
        .rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.message.timestamp.type", String, "CreateTime", "The message.timestamp.type of topics that do not set their own.")
        .rule(OneOf(TIMESTAMP_TYPES)).cluster_wide(),
    Definition::broker("log.retention.bytes", Long, "-1", "The retention.bytes of topics that do not set their own.").cluster_wide().high(),
    Definition::broker("log.retention.check.interval.ms", Long, "300000", "How often segments are checked against the retention limits.")
        .rule(AtLeast(1)),
    Definition::broker("log.retention.hours", Int, "168", "The retention.ms of topics, in hours, where no finer key is set; -1 is no limit.").rule(AtLeast(-1)).high(),
    Definition::broker("log.retention.minutes", Int, "", "The retention.ms of topics, in minutes, where log.retention.ms is not set; -1 is no limit.").null().rule(AtLeast(-1)).high(),
    Definition::broker("log.retention.ms", Long, "", "The retention.ms of topics that do not set their own; -1 is no limit.").null().rule(AtLeast(-1)).cluster_wide().high(),
    Definition::broker("log.roll.hours", Int, "168", "The segment.ms of topics, in hours, where log.roll.ms is not set.").rule(AtLeast(1)).high(),
    Definition::broker("log.roll.jitter.hours", Int, "0", "The segment.jitter.ms of topics, in hours, where log.roll.jitter.ms is not set.").rule(AtLeast(0)).high(),
    Definition::broker("log.roll.jitter.ms", Long, "", "The segment.jitter.ms of topics that do not set their own.").null().rule(AtLeast(0)).cluster_wide().high(),
    Definition::broker("log.roll.ms", Long, "", "The segment.ms of topics that do not set their own.").null().rule(AtLeast(1)).cluster_wide().high(),
    Definition::broker("log.segment.bytes", Int, "1073741824", "The segment.bytes of topics that do not set their own.")
        .rule(AtLeast(1_048_576)).cluster_wide().high(),
    Definition::broker("log.segment.delete.delay.ms", Long, "60000", "The file.delete.delay.ms of topics that do not set their own.")
        .rule(AtLeast(0)).cluster_wide().high(),
    Definition::broker("max.connection.creation.rate", Int, "2147483647", "The connections that this broker accepts in a second, those of other brokers among them; more have to wait.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("max.connections", Int, "2147483647", "The most connections of this broker, an equal part of them on each shard; more are closed at once.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("max.decompressed.message.bytes", Int, "2147483639", "The max.decompressed.message.bytes of topics that do not set their own.")
        .rule(AtLeast(1)).cluster_wide(),
    Definition::broker("max.incremental.fetch.session.cache.slots", Int, "1000", "The most incremental fetch sessions that are kept.").rule(AtLeast(0)),
    Definition::broker("max.request.partition.size.limit", Int, "2000", "The most partitions in one answer of DescribeTopicPartitions.").rule(AtLeast(1)),
    Definition::broker("message.max.bytes", Int, "1048588", "The max.message.bytes of topics that do not set their own.").rule(AtLeast(0)).cluster_wide().high(),
    Definition::broker("metadata.log.dir", String, "", "The directory of the metadata log, where it is not the first of log.dirs. The broker does not start without it.").null().high(),
    Definition::broker("metadata.log.max.record.bytes.between.snapshots", Long, "20971520", "A snapshot of the metadata is taken after so many bytes of changes.").rule(AtLeast(1)).high(),
    Definition::broker("metadata.log.max.snapshot.interval.ms", Long, "3600000", "A snapshot of the metadata is taken with the first change after this time since the last one; 0 is never for the time alone.").rule(AtLeast(0)).high(),
    Definition::broker("metadata.log.segment.bytes", Int, "1073741824", "The size at which a segment of the metadata log is closed.").rule(AtLeast(8_388_608)).high(),
    Definition::broker("metadata.log.segment.ms", Long, "604800000", "The age at which a segment of the metadata log is closed.").high(),
    Definition::broker("metadata.max.retention.bytes", Long, "104857600", "Snapshots of the metadata but the newest two are deleted, the oldest first, while they and the metadata log take more; negative is without limit.").high(),
    Definition::broker("metadata.max.retention.ms", Long, "604800000", "Snapshots of the metadata but the newest two are deleted when they are older; negative keeps them.").high(),
    Definition::broker("millrace.admin.listen", String, "127.0.0.1:9644", "Where the admin HTTP server listens (/metrics, /health/live, /health/ready).")
        .rule(HostPortOrEmpty),
    Definition::broker("millrace.checkpoint.bytes", Long, "67108864", "A log's recovery point is written after this much new data.").rule(AtLeast(1_048_576)).low(),
    Definition::broker("millrace.checkpoint.ms", Long, "30000", "A changed log's recovery point is written at least this often.").rule(AtLeast(100)).low(),
    Definition::broker("millrace.cluster.id", String, "", "The id that a new cluster gets; random if not set. A new node does not join a cluster with another id. A directory that already has an id keeps it.").null(),
    Definition::broker("millrace.cores", String, "", "The cores that run a shard each.").rule(Cores).high(),
    Definition::broker("millrace.disk.reserve.bytes", Long, "67108864", "With less free space than this, produce requests are refused with a retriable error; fetching and deleting go on.")
        .rule(AtLeast(0)).cluster_wide(),
    Definition::broker("millrace.fetch.sealed", String, "direct", "How closed segments are sent to consumers: sendfile through the page cache, or direct reads with checksums verified.")
        .rule(OneOf(&["sendfile", "direct"])),
    Definition::broker("millrace.journal.bytes.per.shard", Long, "33554432", "The file that acknowledges small appends to several logs by one write, made when it is first needed; 0 does without.")
        .rule(AtLeast(0)).low(),
    Definition::broker("millrace.memory.per.shard.bytes", Long, "268435456", "The memory of one shard for data: up to half of it are append chunks, pending and cached; a quarter is for requests on their way in. The default is less where all shards together would take more than half of what the machine has or the control group allows.").rule(AtLeast(16_777_216)).high(),
    Definition::broker("millrace.metrics.lags.max", Int, "5000", "Of how many committed offsets each shard tells the lag at /metrics; 0 for none.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("millrace.metrics.partitions.max", Int, "0", "The most partitions whose shard, log start and end, and high watermark, /metrics tells one by one; the first ones by topic and number, internal topics left out. 0 tells none.")
        .rule(Between(0, 10_000)).low(),
    Definition::broker("millrace.partition.shards", List, "", "Partitions that are to be on another shard than the broker would choose, so that one with too much to do can be relieved. Shards are counted from 0, as in /metrics.")
        .rule(PartitionShards),
    Definition::broker("millrace.produce.validation", String, "records", "What is looked at before a producer's batch is appended: every record in it, compressed or not, as Kafka does; or only the checksum and the header, which is then believed. Wrong batches break consumers, look-ups by time and retention: choose header only where all producers are known to be right.")
        .rule(OneOf(&["records", "header"])),
    Definition::broker("millrace.quorum.voters", Int, "3", "How many brokers come to vote on the metadata by themselves, when there are so many: 1, 3 or 5. None ceases to vote for it; kafka-metadata-quorum's remove-controller does that.").rule(Between(1, 5)).cluster_wide(),
    Definition::broker("millrace.quorum.votes", Boolean, "true", "Whether this broker may vote on the metadata. It counts only as a dynamic setting, which remove-controller and add-controller of kafka-metadata-quorum change.").per_broker().low(),
    Definition::broker("millrace.read.cache.bytes.per.shard", Long, "-1", "Memory of one shard that keeps what fetches read from disk for the next reader, beside millrace.memory.per.shard.bytes; what is not read again for a minute is given back. -1 is an eighth of what the machine has or the control group allows, for all shards together; 0 keeps nothing.").rule(AtLeast(-1)),
    Definition::broker("millrace.spin.us", Int, "5", "How long a shard looks for work after the last before it sleeps; 0 is not at all.").rule(Between(0, 10_000)),
    Definition::broker("millrace.stall.us", Int, "1000", "A task that holds its shard for longer than this is counted as a stall.").rule(AtLeast(1)).low(),
    Definition::broker("millrace.unlink.pause.ms", Int, "5", "Removed files are unlinked at most one per this time, and large ones bit by bit, 512 KiB per this time and as much as is written meanwhile, so that removing does not disturb writing.").rule(AtLeast(0)).low(),
    Definition::broker("min.insync.replicas", Int, "1", "The min.insync.replicas of topics that do not set their own.").rule(AtLeast(1)).cluster_wide().high(),
    Definition::broker("node.id", Int, "1", "The number of this broker in its cluster.").rule(AtLeast(0)).high(),
    Definition::broker("num.partitions", Int, "1", "The partitions of topics created without a number.").rule(AtLeast(1)),
    Definition::broker("offset.metadata.max.bytes", Int, "4096", "The longest text a client may commit beside an offset.").rule(AtLeast(0)).high(),
    Definition::broker("offsets.retention.check.interval.ms", Long, "600000", "How often committed offsets are checked for expiry.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.retention.minutes", Int, "10080", "How long committed offsets are kept after their group has become empty.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.topic.num.partitions", Int, "50", "The partitions of __consumer_offsets, fixed when it is created.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.topic.replication.factor", Short, "3", "The replicas of __consumer_offsets. While there are fewer brokers it has fewer, and gets the others when they come.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.topic.segment.bytes", Int, "104857600", "The segment.bytes of __consumer_offsets.").rule(AtLeast(1)).high(),
    Definition::broker("process.roles", List, "", "The roles of this node, if controller.quorum.voters or controller.quorum.bootstrap.servers is set. A broker hosts partitions and serves clients. A controller may vote in the metadata quorum. Ignored with --join.")
        .rule(EachOf(&["broker", "controller"])).high(),
    Definition::broker("producer.id.expiration.check.interval.ms", Int, "600000", "How often producers that have not written for so long are looked for.").rule(AtLeast(1)).low(),
    Definition::broker("producer.id.expiration.ms", Int, "86400000", "How long a producer's sequence numbers are remembered after its last write to a partition.").rule(AtLeast(1)).cluster_wide().low(),
    Definition::broker("quota.window.num", Int, "11", "A client that has used nothing of a quota for so many times quota.window.size.seconds may use at once what the quota gives for that time.").rule(AtLeast(1)).low(),
    Definition::broker("quota.window.size.seconds", Int, "1", "See quota.window.num. Also the longest time that a client is throttled for request_percentage, or a refused connection held for connection_creation_rate.").rule(AtLeast(1)).low(),
    Definition::broker("replica.alter.log.dirs.io.max.bytes.per.second", Long, "9223372036854775807", "How fast replicas are copied from one log directory to another.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("replica.lag.time.max.ms", Long, "2000", "A follower leaves the ISR that has not had all of its leader's records for so long, or has taken none of them for a quarter of it.").rule(AtLeast(100)).high(),
    Definition::broker("replica.selector.class", String, "", "Which replica consumers are sent to. RackAwareReplicaSelector sends those that name their client.rack to a broker whose broker.rack is the same, if it has everything; else all read from leaders.")
        .null().rule(OneOf(&[RACK_AWARE_SELECTOR, "org.apache.kafka.common.replica.LeaderSelector"])),
    Definition::broker("security.inter.broker.protocol", String, "PLAINTEXT", "Only PLAINTEXT is there yet.").rule(OneOf(&["PLAINTEXT"])),
    Definition::broker("socket.listen.backlog.size", Int, "50", "Connections that may wait to be accepted, per shard.").rule(AtLeast(1)),
    Definition::broker("socket.request.max.bytes", Int, "104857600", "The largest request; a connection that announces a larger one is closed. The default is a quarter of millrace.memory.per.shard.bytes where that had to be lowered.").rule(AtLeast(1)).high(),
    Definition::broker("telemetry.max.bytes", Int, "1048576", "The most that a client may push of its metrics at once.").rule(AtLeast(1)).low(),
    Definition::broker("transaction.max.timeout.ms", Int, "900000", "The longest transaction timeout a producer may ask for.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.min.isr", Int, "2", "min.insync.replicas of __transaction_state, when that is created.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.num.partitions", Int, "50", "The partitions of __transaction_state, when that is created.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.replication.factor", Short, "3", "The replicas of __transaction_state. While there are fewer brokers it has fewer, and gets the others when they come.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.segment.bytes", Int, "104857600", "segment.bytes of __transaction_state, when that is created.").rule(AtLeast(1)).high(),
    Definition::broker("transactional.id.expiration.ms", Int, "604800000", "How long an unused transactional id is remembered.").rule(AtLeast(1)).high(),
    Definition::broker("unclean.leader.election.enable", Boolean, "false", "unclean.leader.election.enable of topics that do not set their own.").cluster_wide().high(),
];
