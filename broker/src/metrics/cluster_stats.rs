//! What a shard tells of the partitions that other brokers have, too, and the first shard of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

/// Replicas of one shard, and what leaders there know of their followers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicationStats {
    /// Partitions that are led here.
    pub led: u64,
    /// Those of them of which not all replicas are in sync.
    pub under_replicated: u64,
    /// Those of them that have too few replicas in sync for acks=all.
    pub under_min_isr: u64,
    /// Replicas here that are not in sync.
    pub out_of_sync: u64,
    /// Times that a replica left the ISR of a partition that is led here.
    pub isr_shrinks: u64,
    /// Times that one came back.
    pub isr_expands: u64,
    /// Times that a partition was given this broker as its leader.
    pub elections: u64,
    /// Lanes from leaders that are there.
    pub lanes_up: u64,
    /// Lanes from leaders that are wanted and not there.
    pub lanes_down: u64,
    /// How far the followers of what is led here are behind, by the broker that they are on.
    pub followers: BTreeMap<i32, FollowerStats>,
}

/// How far the replicas of one broker are behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FollowerStats {
    /// Records that they lack, together.
    pub records: u64,
    /// The bytes of these, about.
    pub bytes: u64,
    /// How long ago the one that is furthest behind last had everything.
    pub behind: Duration,
}

impl FollowerStats {
    /// Add what others lack.
    pub fn add(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.behind = self.behind.max(other.behind);
    }
}

/// The cluster, as one broker knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterStats {
    /// This broker is the active controller.
    pub is_controller: bool,
    /// It knows who is.
    pub has_controller: bool,
    /// This broker may not lead: it is not heard, or has not caught up with the metadata.
    pub is_fenced: bool,
    /// The term of the quorum.
    pub term: u64,
    /// The end of what is committed of the metadata log.
    pub committed: u64,
    /// The end of the metadata log.
    pub log_end: u64,
    /// Registered brokers.
    pub brokers: u64,
    /// Those of them that are fenced.
    pub fenced_brokers: u64,
    /// Partitions that no broker serves, if this one is the active controller.
    pub unserved_partitions: u64,
}
