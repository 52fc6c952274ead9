//! Every kind of problem, with its code, severity and cure. Brokers, `millrace cluster` and the console all use this table.

use super::health::Severity::{self, Critical, Notice, Warning};

/// What has a kind of problem, which decides where it is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// The cluster, according to its metadata. A client finds these by itself, also in Kafka and in older releases.
    Metadata,
    /// The cluster, in a way that only brokers can see.
    Cluster,
    /// One node, which lacks something that it should serve. Its `/health/ready` lists it, so a rolling restart waits.
    Degraded,
    /// The same, for a node's part in a problem of the metadata. The cluster's list leaves it out.
    Part,
    /// One node, in a way that does not hold up a rolling restart.
    Node,
    /// The same for a threshold that gives early warning. It does not change the exit status of `millrace cluster`.
    Threshold,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $severity:ident, $scope:ident, $what:literal, $cure:literal;)*) => {
        /// A kind of problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Kind {
            $($(#[$doc])* $name,)*
        }

        impl Kind {
            /// Every kind, causes before their effects.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            const fn row(self) -> (&'static str, Severity, Scope, &'static str, &'static str) {
                match self {
                    $(Self::$name => ($code, $severity, Scope::$scope, $what, $cure),)*
                }
            }
        }
    };
}

kinds! {
    /// No majority of the voters is in contact.
    NoController = "no_controller", Critical, Metadata, "no active controller",
        "Leaders, topics and settings cannot change, and these figures may be out of date. Start the missing voters. If they are running, read the log of each node: a wrong password, a wrong certificate or an emptied directory keeps nodes apart.";
    /// No running broker leads a partition.
    NoLeader = "no_leader", Critical, Metadata, "partitions without a leader",
        "Start the brokers or repair their disks. If the only copy is damaged, stop its broker and run `millrace repair`. If the data is gone for good, use `millrace cluster elect --unclean` or `millrace cluster reset-partition`, which lose records.";
    /// A broker is not fenced, but does not respond.
    BrokerUnresponsive = "broker_unresponsive", Warning, Cluster, "brokers that do not respond",
        "Check that the broker is running and that the other brokers can reach it. Its own problems and its load are missing here.";
    /// A broker is fenced.
    BrokerDown = "broker_down", Warning, Metadata, "brokers that are down",
        "Start the broker, or read its log if it is running. If it is gone for good, decommission it.";
    /// A dedicated controller does not follow the active one.
    VoterDown = "voter_down", Warning, Metadata, "a controller that is down or behind",
        "Start it or replace it. The cluster needs a majority of its voters.";
    /// The quorum has two voters, and needs both.
    NoFailureTolerance = "no_failure_tolerance", Warning, Metadata, "only two voters",
        "The cluster stops if either of them stops. Add a node that has the controller role, or give that role to a broker and restart it.";
    /// A replica is out of sync.
    UnderReplicated = "under_replicated", Warning, Metadata, "under-replicated partitions",
        "Bring the missing brokers or disks back, and their replicas will catch up. Do not stop another broker until then.";
    /// The cluster does not accept this node.
    Refused = "refused", Critical, Node, "been refused by the cluster",
        "The broker was removed, its id is a duplicate, or its peers belong to another cluster. Its log has the reason.";
    /// A write or a sync has failed. The subject is the directory.
    DiskFailed = "disk_failed", Critical, Degraded, "a failed log directory",
        "Its replicas are offline. Read the broker's log and `dmesg`, repair or replace the disk, and restart the broker.";
    /// Free space is down to the reserve. The subject is the directory.
    DiskFull = "disk_full", Critical, Degraded, "a full disk",
        "Writes to it are refused. Add space, purge or delete a topic, lower its retention, or move partitions away. Writes resume by themselves.";
    /// Pending writes do not complete. The subject is the directory.
    DiskStalled = "disk_stalled", Critical, Degraded, "a stalled disk",
        "Writes do not complete. Check the device and `dmesg`. The broker recovers when the disk responds.";
    /// There is an active controller, but it cannot commit a change, or does not renew this broker's lease.
    QuorumStalled = "quorum_stalled", Critical, Degraded, "no working quorum",
        "Leaders, topics and settings may not change, and a broker without a lease serves no replicated partitions. Check the disks of the voters and the network between the nodes. `millrace cluster quorum` shows which voters are behind.";
    /// A shard does not respond, so the node's list of problems is out of date.
    ShardStalled = "shard_stalled", Critical, Degraded, "a shard that does not respond",
        "Its clients wait, and other problems go unreported. Check the load of the machine and the broker's log. If this lasts, restart the broker.";
    /// A follower has stopped copying because its disk is full. The subject is the partition or the directory.
    ReplicaOutOfSpace = "replica_out_of_space", Warning, Degraded, "replicas that stopped copying for lack of space",
        "The partitions have one copy less. Add space, lower the retention of the largest topics, or move partitions away. Copying resumes by itself.";
    /// A shovel or an MQTT bridge has not been able to forward for a while. It is the subject.
    RelayFailing = "relay_failing", Warning, Threshold, "a shovel or an MQTT bridge that cannot forward",
        "Its messages wait at their source. See `millrace shovel list` and `millrace mqtt bridge list`, and remove the cause or pause it.";
    /// A tiered partition cannot upload, or cannot apply its retention. It is the subject.
    UploadsFailing = "uploads_failing", Warning, Node, "partitions that cannot upload to the bucket",
        "Their records stay on the disk, which fills up. `millrace doctor` tests the bucket. Uploads resume by themselves.";
    /// Reads from the bucket have failed lately. The subject is the partition.
    RemoteReadsFailing = "remote_reads_failing", Warning, Threshold, "failed reads from the bucket",
        "Consumers of older records wait, and keep their positions. `millrace doctor` tests the bucket. If an object is lost, `millrace topic purge` skips its records.";
    /// Objects that are no longer needed cannot be deleted.
    RemoteDeletionsFailing = "remote_deletions_failing", Warning, Threshold, "objects that it cannot delete from the bucket",
        "They take space in the bucket. `millrace doctor` tests the permission to delete. Deletion resumes by itself.";
    /// The active controller takes no complete recovery points.
    BackupFailing = "backup_failing", Warning, Node, "a backup that is failing",
        "A restore would lose everything written since the last complete point, which `millrace backup list` shows. `millrace doctor` tests the bucket. Backups resume by themselves.";
    /// A restore makes no progress. The subject is the partition, if it concerns one.
    RestoreFailing = "restore_failing", Critical, Node, "a restore that is failing",
        "The restore retries by itself. `millrace backup verify` tests the point. To use another point, start again with empty data directories.";
    /// A restore is in progress.
    Restoring = "restoring", Notice, Threshold, "a restore in progress",
        "Clients are served once all logs are loaded. Keep the old prefix until this notice ends.";
    /// A directory or a replica is older than what the cluster knows of it, and is catching up. The subject is either.
    RolledBack = "rolled_back", Warning, Degraded, "data that went back in time",
        "The data was restored from an older copy, and counts neither as a replica nor as a vote until it has caught up. Keep the other brokers running until then.";
    /// Damaged bytes are being fetched from another replica. The subject is the partition.
    DamageUnderRepair = "damage_under_repair", Warning, Degraded, "damaged data that is being repaired",
        "The broker copies the damaged range from another replica. Keep the other brokers running. If damage recurs, replace the disk.";
    /// No replica that can be reached has the damaged bytes intact. The subject is the partition.
    DamageWithoutCopy = "damage_without_copy", Critical, Degraded, "damaged data with no intact copy",
        "Start any other broker that has a replica. If there is none, stop the broker, and restore a backup or salvage what is readable with `millrace repair`.";
    /// A log cannot be opened or written. The subject is the partition.
    OfflineReplicas = "offline_replicas", Critical, Degraded, "damaged or missing partitions",
        "The broker's log names the files. With the broker stopped, restore them or run `millrace repair`. A partition with other replicas is repaired from those.";
    /// A partition of `__queues` cannot be loaded. The subject is the partition.
    StoreUnavailable = "store_unavailable", Critical, Degraded, "a queue store that cannot load",
        "Its queues, MQTT sessions and share groups are unavailable. Start the brokers that have its other replicas. If its only copy is damaged, stop the broker and run `millrace repair`.";
    /// `__topology` cannot be loaded. The subject is the partition.
    TopologyUnavailable = "topology_unavailable", Critical, Degraded, "a routing table that cannot load",
        "Exchanges, queues and bindings cannot change, and AMQP and MQTT clients may be unable to connect. Start the brokers that have the other replicas of `__topology`. If its only copy is damaged, stop the broker and run `millrace repair`.";
    /// A partition of `__consumer_offsets` or `__transaction_state` cannot be loaded. The subject is the partition.
    CoordinatorUnavailable = "coordinator_unavailable", Critical, Degraded, "a coordinator that cannot load",
        "Its groups or transactions are unavailable. Start the brokers that have the partition's other replicas. If its only copy is damaged, stop the broker and run `millrace repair`.";
    /// A leader refuses `acks=all`.
    UnderMinIsr = "under_min_isr", Critical, Degraded, "partitions with too few in-sync replicas",
        "Producers with `acks=all` are refused. Bring the missing replicas back, or lower the topic's `min.insync.replicas`. With `durability=majority-fsync`, a majority of the replicas is needed too; with `quorum-fsync`, it is not.";
    /// A queue store takes no messages.
    PublishersBlocked = "publishers_blocked", Critical, Degraded, "queues that block publishers",
        "A queue store lacks memory, disk space or in-sync replicas. Consume or purge the longest queues, or bring the missing brokers back.";
    /// The topic of a stream queue was deleted. The subject is the topic.
    StreamTopicMissing = "stream_topic_missing", Critical, Cluster, "streams whose topic is missing",
        "Publishes that are routed to such a stream fail. Create the topic again, or delete the stream.";
    /// The target of a schedule or a bridge does not exist, or the topic that a queue reads. The subject is the source topic.
    TargetMissing = "target_missing", Warning, Cluster, "bridges or schedules whose target or source is missing",
        "Records wait until it exists. Create it, or remove the setting or the queue that names it.";
    /// The owner of a route has lost a right that the route needs. The subject is the route, or its topic.
    RoutePaused = "route_paused", Warning, Cluster, "routes whose owner has lost its rights",
        "Publishes do not take a paused binding. Dead letters and records of topics wait. Restore the right, or make the route again as a user who has it. `millrace acl routes` lists them.";
    /// A queue keeps dead letters because their exchange does not exist. The subject is the queue.
    DeadLettersKept = "dead_letters_kept", Warning, Threshold, "dead letters whose exchange is missing",
        "They take disk space until they are delivered. Declare and bind the exchange, or purge the queue to drop them.";
    /// A transaction is open for longer than any coordinator allows. The subject is the partition.
    HangingTransaction = "hanging_transaction", Warning, Node, "a hanging transaction",
        "read_committed consumers cannot pass it. Find it with `kafka-transactions.sh describe-producers`, and end it with `kafka-transactions.sh abort`.";
    /// An unclean election or a restore has lost confirmed messages. The subject is the partition. Nothing clears it: it expires after an hour.
    MessagesLost = "messages_lost", Warning, Threshold, "lost messages in an unclean election or a restore",
        "Have the publishers send again what they sent before it. This report ends after an hour.";
    /// A listener's certificate has expired.
    CertificateExpired = "certificate_expired", Critical, Node, "an expired certificate",
        "New TLS connections fail. Replace the certificate file; the broker loads it without a restart.";
    /// A listener's new stores cannot be used, or other nodes would refuse its certificate. The subject is the listener.
    CertificateRefused = "certificate_refused", Warning, Node, "a certificate that is refused",
        "Correct the certificate or the trust store before the broker restarts. `millrace check` tries the files.";
    /// It expires within 14 days.
    CertificateExpiring = "certificate_expiring", Warning, Threshold, "a certificate that expires within 14 days",
        "Replace the certificate file; the broker loads it without a restart.";
    /// Little space is left. The subject is the directory.
    DiskNearlyFull = "disk_nearly_full", Warning, Threshold, "a disk with less than 10 % free",
        "Add space, lower the retention of the largest topics, or move partitions away.";
    /// A read has just failed its checksum.
    CorruptReads = "corrupt_reads", Warning, Node, "read damaged records",
        "The broker's log names the file and position. If damage recurs, replace the disk.";
    /// Compaction has given up on a log.
    UncleanableLogs = "uncleanable_logs", Warning, Node, "partitions that cannot be compacted",
        "They keep growing. The broker's log names the damaged file: restore it with the broker stopped.";
    /// The scrubber has not verified everything within its period. The subject is the directory or the broker.
    ScrubOverdue = "scrub_overdue", Warning, Node, "data that was not verified within the scrub period",
        "Damage may go unnoticed. Run `millrace cluster scrub`. If the disk is too busy to keep up, raise `millrace.scrub.period.ms`.";
    /// The 99th percentile of Produce requests is over a second.
    SlowProduce = "slow_produce", Warning, Threshold, "Produce requests that take over a second",
        "If the fsync time is high too, send fewer and larger batches, or use a faster disk. Otherwise check the followers and the network.";
    /// This broker is fenced.
    Fenced = "fenced", Notice, Part, "been fenced",
        "It leads no replicated partitions until it has caught up with the active controller.";
    /// Replicas on this broker are not in sync.
    OutOfSync = "out_of_sync", Notice, Part, "replicas that are out of sync",
        "Do not stop another broker until they have caught up.";
    /// Followers of this broker are not in sync.
    FollowersOutOfSync = "followers_out_of_sync", Notice, Part, "followers that are out of sync",
        "Do not stop this broker until they have caught up.";
    /// Queue stores replay their logs.
    StoresLoading = "stores_loading", Notice, Degraded, "queue stores that are loading",
        "Their clients wait until that is done.";
    /// A broker is in maintenance or being decommissioned.
    Draining = "draining", Notice, Metadata, "draining brokers",
        "A draining broker hands over its leaderships and its AMQP and MQTT clients, and gets no new replicas. Undrain it when the maintenance is over.";
    /// A listener beyond loopback needs no login, or accepts the password `guest`. The subject is the listener.
    OpenListener = "open_listener", Notice, Node, "a listener that any machine can use",
        "Bind it to loopback, or require logins: set up SASL or client certificates, `millrace.amqp.default.password` and `millrace.mqtt.allow.anonymous=false`.";
    /// Several brokers depend on one voter.
    SingleVoter = "single_voter", Notice, Metadata, "a single voter",
        "The cluster stops whenever that node stops. Run three nodes that have the controller role.";
    /// A partition has one replica, although there are several brokers.
    SingleCopy = "single_copy", Notice, Metadata, "partitions with a single copy",
        "A partition with a single copy is lost with its disk. Add copies.";
    /// A partition needs all of its replicas for `acks=all`, although there are three brokers or more. The subject is the topic.
    NoSpareReplica = "no_spare_replica", Notice, Cluster, "partitions that need all their replicas",
        "Producers with `acks=all` stop when one of these brokers stops. Add a replica with `millrace topic alter --replicas`, or lower `min.insync.replicas`. With `durability=majority-fsync`, a majority of the replicas is needed too; with `quorum-fsync`, it is not.";
    /// The operator holds the feature level below what the brokers support.
    FeatureLevelHeld = "feature_level_held", Notice, Cluster, "a held feature level",
        "The cluster can still be downgraded, and newer features are off. Run `millrace cluster version finalize` once you are sure of the upgrade.";
    /// A mirror no longer matches its source. The subject is the topic.
    MirrorStopped = "mirror_stopped", Critical, Node, "mirrors that have stopped",
        "The topics stay readable, but get no new records. See `millrace link status`, and then use `millrace link resync` or `millrace link failover`.";
    /// A link has not been able to copy something for a while. The subject is the link.
    LinkFailing = "link_failing", Warning, Threshold, "a link that cannot copy",
        "`millrace link status` has the errors. Copying resumes by itself.";
    /// The source has records beyond a promotion offset. The subject is the topic.
    LateWrites = "late_writes", Warning, Threshold, "promoted topics with more records at the source",
        "These records are not copied. Move the remaining producers, save the records, and delete the link.";
}

impl Kind {
    /// The kind with this code. A newer release may have others.
    #[must_use]
    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.code() == code)
    }

    /// The stable name, such as `disk_full`.
    #[must_use]
    pub const fn code(self) -> &'static str {
        self.row().0
    }

    /// How urgent it is.
    #[must_use]
    pub const fn severity(self) -> Severity {
        self.row().1
    }

    /// What has it.
    #[must_use]
    pub const fn scope(self) -> Scope {
        self.row().2
    }

    /// The words that complete "broker 1 has" or "the cluster has".
    #[must_use]
    pub const fn what(self) -> &'static str {
        self.row().3
    }

    /// The effect and what to do, in full sentences.
    #[must_use]
    pub const fn cure(self) -> &'static str {
        self.row().4
    }
}
