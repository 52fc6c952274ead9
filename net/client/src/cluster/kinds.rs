//! Every kind of problem, with its code, severity and cure. Brokers, `millrace cluster` and the console all use this table.

use super::health::Severity::{self, Critical, Notice, Warning};

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $severity:ident, $what:literal, $cure:literal;)*) => {
        /// A kind of problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Kind {
            $($(#[$doc])* $name,)*
        }

        impl Kind {
            /// Every kind, causes before their effects.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            const fn row(self) -> (&'static str, Severity, &'static str, &'static str) {
                match self {
                    $(Self::$name => ($code, $severity, $what, $cure),)*
                }
            }
        }
    };
}

kinds! {
    /// A write or a sync has failed. The subject is the directory.
    DiskFailed = "disk_failed", Critical, "a failed log directory",
        "Its replicas are offline. Read the broker's log and `dmesg`, repair or replace the disk, and restart the broker.";
    /// Free space is down to the reserve. The subject is the directory.
    DiskFull = "disk_full", Critical, "a full disk",
        "Writes to it are refused. Add space, purge or delete a topic, lower its retention, or move partitions away. Writes resume by themselves.";
    /// A follower has stopped copying because its disk is full. The subject is the partition or the directory.
    ReplicaOutOfSpace = "replica_out_of_space", Warning, "replicas that stopped copying for lack of space",
        "The partitions have one copy less. Add space, lower the retention of the largest topics, or move partitions away. Copying resumes by itself.";
    /// A directory or a replica is older than what the cluster knows of it, and is catching up. The subject is either.
    RolledBack = "rolled_back", Warning, "data that went back in time",
        "The data was restored from an older copy, and counts neither as a replica nor as a vote until it has caught up. Keep the other brokers running until then.";
    /// Damaged bytes are being fetched from another replica. The subject is the partition.
    DamageUnderRepair = "damage_under_repair", Warning, "damaged data that is being repaired",
        "The broker copies the damaged range from another replica. Keep the other brokers running. If damage recurs, replace the disk.";
    /// No replica that can be reached has the damaged bytes intact. The subject is the partition.
    DamageWithoutCopy = "damage_without_copy", Critical, "damaged data with no intact copy",
        "Start any other broker that has a replica. If there is none, stop the broker, and restore a backup or salvage what is readable with `millrace repair`.";
    /// The scrubber has not verified everything within its period. The subject is the directory or the broker.
    ScrubOverdue = "scrub_overdue", Warning, "data that was not verified within the scrub period",
        "Damage may go unnoticed. Run `millrace cluster scrub`. If the disk is too busy to keep up, lengthen the period.";
    /// A partition of `__queues` cannot be loaded. The subject is the partition.
    StoreUnavailable = "store_unavailable", Critical, "a queue store that cannot load",
        "Its queues, MQTT sessions and share groups are unavailable. Start the brokers that have its other replicas. If its only copy is damaged, stop the broker and run `millrace repair`.";
    /// `__topology` cannot be loaded. The subject is the partition.
    TopologyUnavailable = "topology_unavailable", Critical, "a routing table that cannot load",
        "Exchanges, queues and bindings cannot change, and AMQP and MQTT clients may be unable to connect. Start the brokers that have the other replicas of `__topology`. If its only copy is damaged, stop the broker and run `millrace repair`.";
    /// A partition of `__consumer_offsets` or `__transaction_state` cannot be loaded. The subject is the partition.
    CoordinatorUnavailable = "coordinator_unavailable", Critical, "a coordinator that cannot load",
        "Its groups or transactions are unavailable. Start the brokers that have the partition's other replicas. If its only copy is damaged, stop the broker and run `millrace repair`.";
    /// An unclean election has lost confirmed messages. The subject is the partition. Nothing clears it: it expires after an hour.
    MessagesLost = "messages_lost", Warning, "lost messages in an unclean election",
        "Have the publishers send again what they sent before the election. This report ends after an hour.";
    /// The operator holds the feature level below what the brokers support. The subject is the broker.
    FeatureLevelHeld = "feature_level_held", Notice, "its feature level held",
        "The cluster can still be downgraded, and newer features are off. Finalize the upgrade once you are sure of it.";
}

impl Kind {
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

    /// What a broker has, to complete "broker 1 has".
    #[must_use]
    pub const fn what(self) -> &'static str {
        self.row().2
    }

    /// The effect and what to do, in full sentences.
    #[must_use]
    pub const fn cure(self) -> &'static str {
        self.row().3
    }
}
