//! The settings of a broker that Millrace acts on.

use super::definition::Rule::{
    AtLeast, Between, BetweenOr, Cores, EachOf, Fraction, HostPortOrEmpty, Listeners, OneOf,
    OneOfIgnoringCase, PartitionShards,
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
    Definition::broker("advertised.listeners", List, "", "The address that clients use for each listener. If a listener has none, the broker advertises the address that the client connected to.")
        .null().rule(Listeners).high(),
    Definition::broker("auto.create.topics.enable", Boolean, "true", "Whether a topic is created when a client asks for the metadata of one that does not exist.").high(),
    Definition::broker("auto.leader.rebalance.enable", Boolean, "true", "Whether leadership returns to the preferred (first) replica after its broker has been up for ten seconds.").high(),
    Definition::broker("broker.id", Int, "-1", "The old name of node.id.").high(),
    Definition::broker("broker.rack", String, "", "The rack or zone of this broker. Replicas are spread across racks, and clients see the rack in metadata.").null(),
    Definition::broker("broker.session.timeout.ms", Int, "2000", "Time without a heartbeat after which a broker is fenced and stops accepting writes to replicated partitions. Use the same value on all nodes.").rule(AtLeast(1000)),
    Definition::broker("compression.gzip.level", Int, "-1", "The compression.gzip.level of topics that do not set their own.").rule(BetweenOr(1, 9, -1)).cluster_wide(),
    Definition::broker("compression.lz4.level", Int, "9", "The compression.lz4.level of topics that do not set their own.").rule(Between(1, 17)).cluster_wide(),
    Definition::broker("compression.type", String, "producer", "The compression.type of topics that do not set their own.").rule(OneOf(COMPRESSION_TYPES)).cluster_wide().high(),
    Definition::broker("compression.zstd.level", Int, "3", "The compression.zstd.level of topics that do not set their own.").rule(Between(-131_072, 22)).cluster_wide(),
    Definition::broker("config.providers", List, "", "Names of config providers. Only environment variables are supported: ${env:NAME} in a settings file is replaced with the value of NAME, whether or not env is listed here.").cluster_wide().low(),
    Definition::broker("connections.max.idle.ms", Long, "600000", "Idle time after which a connection is closed. A negative value disables the timeout."),
    Definition::broker("controller.listener.names", List, "", "Names of the controller listeners. A node with the controller role opens the first of them for other nodes. They do not serve clients.").high(),
    Definition::broker("controller.quorum.bootstrap.servers", List, "", "Controllers as HOST:PORT, used if controller.quorum.voters is not set. A new node joins their cluster. New controllers with the same list form a cluster when all of them are running. Ignored with --join.").high(),
    Definition::broker("controller.quorum.voters", List, "", "All controllers as ID@HOST:PORT. A new node joins their cluster. New controllers form a cluster when all of them are running. Ignored with --join.").high(),
    Definition::broker("controller.quota.window.num", Int, "11", "As quota.window.num, for controller_mutation_rate.").rule(AtLeast(1)).low(),
    Definition::broker("controller.quota.window.size.seconds", Int, "1", "As quota.window.size.seconds, for controller_mutation_rate.").rule(AtLeast(1)).low(),
    Definition::broker("cordoned.log.dirs", List, "", "Entries of log.dirs that take no new replicas, or * for all of them. A broker whose log directories are all cordoned gets no new partitions.").per_broker(),
    Definition::broker("default.replication.factor", Int, "1", "The replication factor of topics that are created without one, including auto-created topics. Unless it is set, the factor is the number of brokers that accept new replicas, up to 3.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("delete.topic.enable", Boolean, "true", "Whether topics can be deleted.").high(),
    Definition::broker("durability", String, "quorum-fsync", "The durability of topics that do not set their own.")
        .rule(OneOf(DURABILITIES)).cluster_wide().high(),
    Definition::broker("errors.deadletterqueue.auto.create.topics.enable", Boolean, "false", "Whether the broker creates a share group's dead-letter topic if it does not exist.").cluster_wide(),
    Definition::broker("errors.deadletterqueue.topic.name.prefix", String, "dlq.", "The prefix that the dead-letter topics of share groups must have. If it is empty, any name is allowed.").cluster_wide(),
    Definition::broker("fetch.max.bytes", Int, "57671680", "Maximum size of a fetch response. A lower limit in the request applies instead.")
        .rule(AtLeast(1024)),
    Definition::broker("follower.replication.throttled.rate", Long, "9223372036854775807", "Maximum bytes per second that this broker receives for all replicas in follower.replication.throttled.replicas.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("group.consumer.assignment.interval.ms", Int, "1000", "Consumer groups: minimum time between two assignments.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("group.consumer.heartbeat.interval.ms", Int, "5000", "Consumer groups: how often members send a heartbeat.").rule(AtLeast(1)),
    Definition::broker("group.consumer.max.assignment.interval.ms", Int, "15000", "Upper limit for a group's consumer.assignment.interval.ms.").rule(AtLeast(0)),
    Definition::broker("group.consumer.max.heartbeat.interval.ms", Int, "15000", "Upper limit for a group's consumer.heartbeat.interval.ms.").rule(AtLeast(1)),
    Definition::broker("group.consumer.max.session.timeout.ms", Int, "60000", "Upper limit for a group's consumer.session.timeout.ms.").rule(AtLeast(1)),
    Definition::broker("group.consumer.max.size", Int, "2147483647", "Consumer groups: maximum number of members per group.").rule(AtLeast(1)),
    Definition::broker("group.consumer.min.assignment.interval.ms", Int, "0", "Lower limit for a group's consumer.assignment.interval.ms.").rule(AtLeast(0)),
    Definition::broker("group.consumer.min.heartbeat.interval.ms", Int, "5000", "Lower limit for a group's consumer.heartbeat.interval.ms.").rule(AtLeast(1)),
    Definition::broker("group.consumer.min.session.timeout.ms", Int, "45000", "Lower limit for a group's consumer.session.timeout.ms.").rule(AtLeast(1)),
    Definition::broker("group.consumer.session.timeout.ms", Int, "45000", "Consumer groups: time without a heartbeat after which a member is removed.").rule(AtLeast(1)),
    Definition::broker("group.initial.rebalance.delay.ms", Int, "3000", "How long a new consumer group waits for more members before its first assignment.")
        .rule(AtLeast(0)),
    Definition::broker("group.max.session.timeout.ms", Int, "1800000", "The longest session timeout a group member may ask for.").rule(AtLeast(0)),
    Definition::broker("group.max.size", Int, "2147483647", "Maximum number of members in a classic consumer group.").rule(AtLeast(1)),
    Definition::broker("group.min.session.timeout.ms", Int, "6000", "The shortest session timeout a group member may ask for.").rule(AtLeast(0)),
    Definition::broker("group.share.assignment.interval.ms", Int, "1000", "Share groups: minimum time between two assignments.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("group.share.delivery.count.limit", Int, "5", "Share groups: maximum number of delivery attempts before a record is archived.").rule(Between(2, 10)),
    Definition::broker("group.share.heartbeat.interval.ms", Int, "5000", "Share groups: how often members send a heartbeat.").rule(AtLeast(1)),
    Definition::broker("group.share.max.assignment.interval.ms", Int, "15000", "Upper limit for a group's share.assignment.interval.ms.").rule(AtLeast(0)),
    Definition::broker("group.share.max.delivery.count.limit", Int, "10", "Upper limit for a group's share.delivery.count.limit.").rule(Between(5, 25)),
    Definition::broker("group.share.max.heartbeat.interval.ms", Int, "15000", "Upper limit for a group's share.heartbeat.interval.ms.").rule(AtLeast(1)),
    Definition::broker("group.share.max.partition.max.record.locks", Int, "4000", "Upper limit for a group's share.partition.max.record.locks.").rule(Between(2000, 10000)),
    Definition::broker("group.share.max.record.lock.duration.ms", Int, "60000", "Upper limit for a group's share.record.lock.duration.ms.").rule(Between(30000, 3_600_000)),
    Definition::broker("group.share.max.session.timeout.ms", Int, "60000", "Upper limit for a group's share.session.timeout.ms.").rule(AtLeast(1)),
    Definition::broker("group.share.max.size", Int, "200", "Share groups: maximum number of members per group.").rule(Between(1, 1000)),
    Definition::broker("group.share.min.assignment.interval.ms", Int, "0", "Lower limit for a group's share.assignment.interval.ms.").rule(AtLeast(0)),
    Definition::broker("group.share.min.delivery.count.limit", Int, "2", "Lower limit for a group's share.delivery.count.limit.").rule(Between(2, 5)),
    Definition::broker("group.share.min.heartbeat.interval.ms", Int, "5000", "Lower limit for a group's share.heartbeat.interval.ms.").rule(AtLeast(1)),
    Definition::broker("group.share.min.partition.max.record.locks", Int, "100", "Lower limit for a group's share.partition.max.record.locks.").rule(Between(100, 2000)),
    Definition::broker("group.share.min.record.lock.duration.ms", Int, "15000", "Lower limit for a group's share.record.lock.duration.ms.").rule(Between(1000, 30000)),
    Definition::broker("group.share.min.session.timeout.ms", Int, "45000", "Lower limit for a group's share.session.timeout.ms.").rule(AtLeast(1)),
    Definition::broker("group.share.partition.max.record.locks", Int, "2000", "Share groups: maximum number of in-flight records per partition.").rule(Between(100, 10000)),
    Definition::broker("group.share.record.lock.duration.ms", Int, "30000", "Share groups: how long a member has to acknowledge a record.").rule(Between(1000, 3_600_000)),
    Definition::broker("group.share.session.timeout.ms", Int, "45000", "Share groups: time without a heartbeat after which a member is removed.").rule(AtLeast(1)),
    Definition::broker("initial.broker.registration.timeout.ms", Int, "300000", "How long a new node waits to join a cluster before it exits with an error.").rule(AtLeast(1)),
    Definition::broker("inter.broker.listener.name", String, "", "The listener that brokers use to reach each other. Defaults to the first listener, or to PLAINTEXT if the quorum settings name other nodes.").null(),
    Definition::broker("leader.replication.throttled.rate", Long, "9223372036854775807", "Maximum bytes per second that this broker sends for all replicas in leader.replication.throttled.replicas.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("listener.security.protocol.map", String, "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL", "The security protocol of each listener name, such as INTERNAL:SSL. The protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL.").low(),
    Definition::broker("listeners", List, "PLAINTEXT://127.0.0.1:9092", "The addresses to listen on. Each needs its own name and port. An empty host means all interfaces.")
        .rule(Listeners).high(),
    Definition::broker("log.cleaner.backoff.ms", Long, "15000", "How often each shard looks for partitions to compact.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleaner.dedupe.buffer.size", Long, "134217728", "Total memory for the key map of log compaction, at 24 bytes per key. A shard uses at most an eighth of its memory for it, and only while it compacts.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleaner.delete.retention.ms", Long, "86400000", "The delete.retention.ms of topics that do not set their own.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleaner.enable", Boolean, "true", "Whether log compaction runs. If it does not, __consumer_offsets grows without limit."),
    Definition::broker("log.cleaner.io.max.bytes.per.second", Double, "1.7976931348623157E308", "Maximum bytes per second that compaction reads, across all shards. If this is not set and the disk takes appends, each shard reads 64 MiB/s plus eight times its append rate. Compaction also computes for at most half of the time.").cluster_wide(),
    Definition::broker("log.cleaner.max.compaction.lag.ms", Long, NEVER, "The max.compaction.lag.ms of topics that do not set their own.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("log.cleaner.min.cleanable.ratio", Double, "0.5", "The min.cleanable.dirty.ratio of topics that do not set their own.").rule(Fraction).cluster_wide(),
    Definition::broker("log.cleaner.min.compaction.lag.ms", Long, "0", "The min.compaction.lag.ms of topics that do not set their own.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("log.cleanup.policy", List, "delete", "The cleanup.policy of topics that do not set their own.")
        .rule(EachOf(CLEANUP_POLICIES)).cluster_wide(),
    Definition::broker("log.dir", List, "./millrace-data", "The log directories, if log.dirs is not set.").high(),
    Definition::broker("log.dirs", List, "", "The log directories, separated by commas; use one per disk. A new partition goes to the directory with the fewest partitions. A failed disk takes only its own partitions offline.").null().from(&[same("log.dir")]).high(),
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
    Definition::broker("log.retention.hours", Int, "168", "The default retention.ms of topics, in hours, if neither log.retention.minutes nor log.retention.ms is set. -1 means no limit.").rule(AtLeast(-1)).high(),
    Definition::broker("log.retention.minutes", Int, "", "The default retention.ms of topics, in minutes, if log.retention.ms is not set. -1 means no limit.").null().rule(AtLeast(-1)).high(),
    Definition::broker("log.retention.ms", Long, "", "The retention.ms of topics that do not set their own. -1 means no limit.").null().rule(AtLeast(-1)).cluster_wide().high(),
    Definition::broker("log.roll.hours", Int, "168", "The default segment.ms of topics, in hours, if log.roll.ms is not set.").rule(AtLeast(1)).high(),
    Definition::broker("log.roll.jitter.hours", Int, "0", "The default segment.jitter.ms of topics, in hours, if log.roll.jitter.ms is not set.").rule(AtLeast(0)).high(),
    Definition::broker("log.roll.jitter.ms", Long, "", "The segment.jitter.ms of topics that do not set their own.").null().rule(AtLeast(0)).cluster_wide().high(),
    Definition::broker("log.roll.ms", Long, "", "The segment.ms of topics that do not set their own.").null().rule(AtLeast(1)).cluster_wide().high(),
    Definition::broker("log.segment.bytes", Int, "1073741824", "The segment.bytes of topics that do not set their own.")
        .rule(AtLeast(1_048_576)).cluster_wide().high(),
    Definition::broker("log.segment.delete.delay.ms", Long, "60000", "The file.delete.delay.ms of topics that do not set their own.")
        .rule(AtLeast(0)).cluster_wide().high(),
    Definition::broker("max.connection.creation.rate", Int, "2147483647", "Maximum number of client connections accepted per second; further ones wait. Other brokers never wait, and a separate inter-broker listener is exempt.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("max.connections", Int, "2147483647", "Maximum number of client connections, divided equally among the shards; further ones are closed. Other brokers and a separate inter-broker listener are exempt.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("max.connections.per.ip", Int, "2147483647", "Maximum number of client connections from one IP address; further ones are closed. 0 admits only the addresses in max.connections.per.ip.overrides. Other brokers and a separate inter-broker listener are exempt.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("max.connections.per.ip.overrides", String, "", "Limits that replace max.connections.per.ip for single addresses or host names, such as 10.0.0.7:200,gateway:1000.").cluster_wide(),
    Definition::broker("max.decompressed.message.bytes", Int, "2147483639", "The max.decompressed.message.bytes of topics that do not set their own.")
        .rule(AtLeast(1)).cluster_wide(),
    Definition::broker("max.incremental.fetch.session.cache.slots", Int, "1000", "Maximum number of incremental fetch sessions.").rule(AtLeast(0)),
    Definition::broker("max.request.partition.size.limit", Int, "2000", "Maximum number of partitions in one DescribeTopicPartitions response.").rule(AtLeast(1)),
    Definition::broker("message.max.bytes", Int, "1048588", "The max.message.bytes of topics that do not set their own.").rule(AtLeast(0)).cluster_wide().high(),
    Definition::broker("metadata.log.dir", String, "", "The directory of the metadata log. Defaults to the first of log.dirs. The broker does not start if it is unavailable.").null().high(),
    Definition::broker("metadata.log.max.record.bytes.between.snapshots", Long, "20971520", "Bytes of metadata changes after which a snapshot is taken.").rule(AtLeast(1)).high(),
    Definition::broker("metadata.log.max.snapshot.interval.ms", Long, "3600000", "Time since the last metadata snapshot after which the next change triggers a new one. 0 disables time-based snapshots.").rule(AtLeast(0)).high(),
    Definition::broker("metadata.log.segment.bytes", Int, "1073741824", "The size at which the metadata log rolls to a new segment.").rule(AtLeast(8_388_608)).high(),
    Definition::broker("metadata.log.segment.ms", Long, "604800000", "The age at which the metadata log rolls to a new segment.").high(),
    Definition::broker("metadata.max.retention.bytes", Long, "104857600", "The oldest metadata snapshots are deleted while the snapshots and the metadata log exceed this size. The newest two are always kept. A negative value means no limit.").high(),
    Definition::broker("metadata.max.retention.ms", Long, "604800000", "Metadata snapshots older than this are deleted. The newest two are always kept. A negative value means no limit.").high(),
    Definition::broker("millrace.admin.listen", String, "127.0.0.1:9644", "Where the admin HTTP server listens (/metrics, /health/live, /health/ready).")
        .rule(HostPortOrEmpty),
    Definition::broker("millrace.admin.security.protocol", String, "PLAINTEXT", "Whether the admin HTTP server uses TLS and requires a login. It reads the ssl.* and sasl.* settings as a listener named ADMIN_HTTP does. The health routes need no credentials.")
        .rule(OneOfIgnoringCase(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])),
    Definition::broker("millrace.broker.draining", Boolean, "false", "A draining broker gets no new replicas and hands its leaderships to other in-sync replicas. Applies only as a dynamic setting, which `millrace cluster drain` and `undrain` change.").per_broker().low(),
    Definition::broker("millrace.checkpoint.bytes", Long, "67108864", "A log's recovery point is written after this much new data.").rule(AtLeast(1_048_576)).low(),
    Definition::broker("millrace.checkpoint.ms", Long, "30000", "Maximum time between recovery points of a log that has changed.").rule(AtLeast(100)).low(),
    Definition::broker("millrace.cluster.id", String, "", "The id that a new cluster gets; random if not set. A new node does not join a cluster with another id. A directory that already has an id keeps it.").null(),
    Definition::broker("millrace.commit.interval.max.us", Int, "10000", "When an IOPS limit or a CPU quota stalls writes repeatedly, the broker spaces its durable writes to stay within the limit. This is the longest spacing. It also limits the wait of up to 1 ms that merges small commits. 0 disables both.")
        .rule(Between(0, 100_000)).cluster_wide().low(),
    Definition::broker("millrace.connection.moves.enable", Boolean, "true", "Whether connections of clients and followers move to the shard that owns most of their traffic.").cluster_wide().low(),
    Definition::broker("millrace.cores", String, "", "The CPU cores to use. Each runs one shard.").rule(Cores).high(),
    Definition::broker("millrace.disk.reserve.bytes", Long, "67108864", "Minimum free disk space. Below it, produce requests fail with a retriable error, while fetches and deletions still work.")
        .rule(AtLeast(0)).cluster_wide(),
    Definition::broker("millrace.disk.timeout.ms", Long, "3000", "A broker hands its leaderships to other brokers when a log directory has pending writes and completes none of them for this long. -1 turns this off.").rule(BetweenOr(500, i64::MAX, -1)).cluster_wide(),
    Definition::broker("millrace.fetch.sealed", String, "direct", "How closed segments are sent to consumers: sendfile through the page cache, or direct reads with checksums verified.")
        .rule(OneOf(&["sendfile", "direct"])),
    Definition::broker("millrace.io.backend", String, "auto", "The kernel interface for sockets and files. With auto, the broker uses io_uring, and falls back to epoll where that is refused. Durability is the same with both.")
        .rule(OneOf(&["auto", "io_uring", "epoll"])),
    Definition::broker("millrace.journal.bytes.per.shard", Long, "33554432", "Size of each shard's journal, which makes small appends to any number of logs durable with one write. The file is created when two logs are first written at the same time. 0 disables the journal.")
        .rule(AtLeast(0)).low(),
    Definition::broker("millrace.memory.per.shard.bytes", Long, "268435456", "Memory budget of each shard. Up to half holds pending and cached appends, and a quarter holds incoming requests. The default is lowered if all shards together would use more than half of the machine's or the cgroup's memory.").rule(AtLeast(16_777_216)).high(),
    Definition::broker("millrace.metrics.lags.max", Int, "5000", "Maximum number of committed offsets per shard for which /metrics reports consumer lag. 0 disables these metrics.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("millrace.metrics.partitions.max", Int, "0", "Maximum number of partitions for which /metrics reports the shard, log start offset, log end offset and high watermark. Partitions are taken in order of topic and number, without internal topics. 0 disables these metrics.")
        .rule(Between(0, 10_000)).low(),
    Definition::broker("millrace.partition.moves.enable", Boolean, "true", "Whether partitions move from a shard that stays above 80 % CPU to the least busy one.").cluster_wide().low(),
    Definition::broker("millrace.partition.shards", List, "", "Pins partitions to shards, which are numbered from 0, as in /metrics. A change moves the partitions that the broker leads while it runs. A follower moves when it becomes leader or at the next start, and a partition of an internal topic only at a start.")
        .rule(PartitionShards).per_broker(),
    Definition::broker("millrace.produce.validation", String, "records", "How produced batches are validated. records: every record is checked, also in compressed batches, as in Kafka. header: only the checksum and the header are checked. Malformed batches break consumers, timestamp lookups and retention, so use header only if all producers are trusted.")
        .rule(OneOf(&["records", "header"])),
    Definition::broker("millrace.quorum.voters", Int, "3", "How many nodes are promoted to voters of the metadata quorum automatically: 1, 3 or 5. Unless it is set, it is 5 if the quorum settings list five or more controllers. Lowering it removes no voter; use kafka-metadata-quorum remove-controller for that.").rule(Between(1, 5)).cluster_wide(),
    Definition::broker("millrace.quorum.votes", Boolean, "true", "Whether this broker may vote in the metadata quorum. Applies only as a dynamic setting, which the remove-controller and add-controller commands of kafka-metadata-quorum change.").per_broker().low(),
    Definition::broker("millrace.read.cache.bytes.per.shard", Long, "-1", "Size of each shard's cache for data read from disk, in addition to millrace.memory.per.shard.bytes. Data that is not read again within a minute is evicted. -1 divides an eighth of the machine's or the cgroup's memory among the shards. 0 disables the cache.").rule(AtLeast(-1)),
    Definition::broker("millrace.share.stores.enable", Boolean, "true", "Whether share groups move their state to queue stores. If false, only groups that need dead letters, backoff or record headers do."),
    Definition::broker("millrace.spin.us", Int, "5", "How long an idle shard polls for work before it sleeps. 0 disables polling.").rule(Between(0, 10_000)),
    Definition::broker("millrace.stall.us", Int, "1000", "A task that blocks its shard for longer than this is counted as a stall.").rule(AtLeast(1)).low(),
    Definition::broker("millrace.start.eager.partitions.max", Int, "1000", "A single broker with more partitions than this starts listening before their logs are open. It opens them in the background, and those that clients ask for first.").rule(AtLeast(0)).low(),
    Definition::broker("millrace.stop.checkpoints.max", Int, "1000", "If more logs than this have changed since their last checkpoint, a stop only flushes them, and the next start scans what is new.").rule(AtLeast(0)).cluster_wide().low(),
    Definition::broker("millrace.unlink.pause.ms", Int, "5", "Pause between file deletions, so that they do not delay writes. Large files are truncated in steps of 512 KiB plus the amount written since the last step.").rule(AtLeast(0)).low(),
    Definition::broker("min.insync.replicas", Int, "1", "The min.insync.replicas of topics that do not set their own.").rule(AtLeast(1)).cluster_wide().high(),
    Definition::broker("node.id", Int, "1", "The id of this node, unique in its cluster.").rule(AtLeast(0)).high(),
    Definition::broker("num.partitions", Int, "1", "The number of partitions of topics that are created without one.").rule(AtLeast(1)),
    Definition::broker("offset.metadata.max.bytes", Int, "4096", "Maximum size of the metadata string in an offset commit.").rule(AtLeast(0)).high(),
    Definition::broker("offsets.retention.check.interval.ms", Long, "600000", "How often committed offsets are checked for expiry.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.retention.minutes", Int, "10080", "How long committed offsets are kept after their group has become empty.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.topic.num.partitions", Int, "50", "The number of partitions of __consumer_offsets. Applies when the topic is created.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.topic.replication.factor", Short, "3", "The replication factor of __consumer_offsets. With fewer brokers the topic starts with fewer replicas, and gets the rest when enough brokers have joined.").rule(AtLeast(1)).high(),
    Definition::broker("offsets.topic.segment.bytes", Int, "104857600", "The segment.bytes of __consumer_offsets.").rule(AtLeast(1)).high(),
    Definition::broker("process.roles", List, "", "The roles of this node, if controller.quorum.voters or controller.quorum.bootstrap.servers is set. A broker hosts partitions and serves clients. A controller may vote in the metadata quorum. Ignored with --join.")
        .rule(EachOf(&["broker", "controller"])).high(),
    Definition::broker("producer.id.expiration.check.interval.ms", Int, "600000", "How often the broker checks for expired producer ids.").rule(AtLeast(1)).low(),
    Definition::broker("producer.id.expiration.ms", Int, "86400000", "How long a producer's sequence numbers are kept after its last write to a partition.").rule(AtLeast(1)).cluster_wide().low(),
    Definition::broker("quota.window.num", Int, "11", "The number of quota windows. An idle client can save up its quota for this many times quota.window.size.seconds, and use it in one burst.").rule(AtLeast(1)).low(),
    Definition::broker("quota.window.size.seconds", Int, "1", "The length of a quota window. Also the maximum throttle time for request_percentage, and the maximum delay before a connection over connection_creation_rate is closed.").rule(AtLeast(1)).low(),
    Definition::broker("replica.alter.log.dirs.io.max.bytes.per.second", Long, "9223372036854775807", "Maximum bytes per second for moving replicas between log directories.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker("replica.lag.time.max.ms", Long, "2000", "A follower is removed from the ISR if it has not caught up with its leader for this long, or has made no progress for a quarter of this time.").rule(AtLeast(100)).high(),
    Definition::broker("replica.selector.class", String, "", "Which replica consumers fetch from. With RackAwareReplicaSelector, a consumer that sets client.rack fetches from an in-sync replica with the same broker.rack. Otherwise consumers fetch from the leader.")
        .null().rule(OneOf(&[RACK_AWARE_SELECTOR, "org.apache.kafka.common.replica.LeaderSelector"])),
    Definition::broker("security.inter.broker.protocol", String, "PLAINTEXT", "Names the listener that brokers use to reach each other, if that is called after its protocol. inter.broker.listener.name takes precedence.").rule(OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])),
    Definition::broker("socket.listen.backlog.size", Int, "50", "Maximum number of connections waiting to be accepted, per shard. If it is not set, MQTT listeners use 4096.").rule(AtLeast(1)),
    Definition::broker("socket.request.max.bytes", Int, "104857600", "Maximum size of a request. A connection that announces a larger one is closed. If millrace.memory.per.shard.bytes was lowered to fit the machine, the default is a quarter of it.").rule(AtLeast(1)).high(),
    Definition::broker("telemetry.max.bytes", Int, "1048576", "Maximum size of the metrics that a client pushes in one request.").rule(AtLeast(1)).low(),
    Definition::broker("transaction.max.timeout.ms", Int, "900000", "The longest transaction timeout a producer may ask for.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.min.isr", Int, "2", "The min.insync.replicas of __transaction_state. Applies when the topic is created.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.num.partitions", Int, "50", "The number of partitions of __transaction_state. Applies when the topic is created.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.replication.factor", Short, "3", "The replication factor of __transaction_state. With fewer brokers the topic starts with fewer replicas, and gets the rest when enough brokers have joined.").rule(AtLeast(1)).high(),
    Definition::broker("transaction.state.log.segment.bytes", Int, "104857600", "The segment.bytes of __transaction_state. Applies when the topic is created.").rule(AtLeast(1)).high(),
    Definition::broker("transactional.id.expiration.ms", Int, "604800000", "How long an unused transactional id is kept.").rule(AtLeast(1)).high(),
    Definition::broker("unclean.leader.election.enable", Boolean, "false", "The unclean.leader.election.enable of topics that do not set their own.").cluster_wide().high(),
];
