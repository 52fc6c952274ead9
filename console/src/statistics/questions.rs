//! What the console asks nodes about their statistics, and their answers. Both travel as JSON, so later releases may add fields.
//!
//! Answers are not filtered by ACLs, because all users share them. The routes filter what they return.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::cluster::{Key, Kind};
use serde::{Deserialize, Serialize};

use super::figures::{Buckets, Figures, History, Lag, Merge};

/// The most partitions in [`Question::Replicas`].
pub const REPLICAS_MAX: usize = 10_000;

/// A disk is nearly full when less than one part in so many is free, unless that is still ample and more than the broker stores.
const FREE_SHARE: u64 = 10;
const AMPLE_BYTES: u64 = 5 << 30;
const CERTIFICATE_WARNING_S: i64 = 14 * 86_400;
const SLOW_PRODUCE_MS: f64 = 1_000.0;

/// A question to one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Returns a [`NodeStatus`].
    Status,
    /// Returns the [`Layout`], or nothing if it still has this version.
    Layout(Option<u64>),
    /// Returns the history of [`Figures`] from this time on.
    History(i64),
    /// Returns the [`Traffic`] by topic.
    Topics,
    /// Returns a [`Replica`] for each of these partitions that the node hosts.
    Replicas(Vec<Key>),
    /// Returns the [`TopicLags`] by group.
    Lags,
    /// Returns each shard's [`LagHistory`] of this group.
    LagHistory(String),
}

/// A group's lag in each of its topics.
pub type TopicLags = Vec<(Arc<str>, Lag)>;

/// A group's lag during the last hour.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LagHistory {
    /// The sum over its topics.
    pub total: History<Lag>,
    /// Those topics, each with the Unix time at which it was last counted.
    pub topics: BTreeMap<Arc<str>, i64>,
}

/// What a node knows about itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// Its release.
    pub version: String,
    /// Seconds since its start.
    pub uptime_s: u64,
    /// Its shards.
    pub cores: Vec<Core>,
    /// Its log directories.
    pub disks: Vec<Disk>,
    /// Its view of the metadata quorum.
    pub quorum: Quorum,
    /// The codes of some kinds of problems, each with a count, for the console of 0.2.0.
    pub conditions: BTreeMap<String, u64>,
    /// Some of the replicas that it cannot open.
    pub offline: Vec<Key>,
    /// The Unix time at which its first certificate expires.
    pub certificate_expiry: Option<i64>,
    /// The queues in the stores that it leads.
    pub queues: u64,
    /// Whether an AMQP or MQTT client has published here.
    pub has_published: bool,
}

impl NodeStatus {
    /// The load on all its cores.
    pub fn figures(&self) -> Figures {
        let mut sum = Figures::default();
        self.cores.iter().for_each(|core| sum.merge(&core.figures));
        sum
    }

    /// The problems that these figures show, each with its directory if it has one.
    pub fn crossed_thresholds(&self, now_s: i64) -> Vec<(Kind, Option<&str>)> {
        let figures = self.figures();
        let ample = figures.log_bytes.max(AMPLE_BYTES);
        let is_short =
            |it: &&Disk| !it.is_full && it.available_bytes < ample.min(it.total_bytes / FREE_SHARE);
        let short = self.disks.iter().filter(is_short).map(|it| (Kind::DiskNearlyFull, Some(&*it.path)));
        let certificate = match self.certificate_expiry.map(|expiry| expiry.saturating_sub(now_s)) {
            Some(..0) => Some(Kind::CertificateExpired),
            Some(0..CERTIFICATE_WARNING_S) => Some(Kind::CertificateExpiring),
            _ => None,
        };
        let slow = (figures.produce.quantile_ms(0.99) > Some(SLOW_PRODUCE_MS)).then_some(Kind::SlowProduce);
        short.chain(certificate.into_iter().chain(slow).map(|kind| (kind, None))).collect()
    }
}

/// One shard.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Core {
    /// Its load.
    pub figures: Figures,
    /// Its open logs.
    pub logs: u64,
    /// Its client connections.
    pub connections: u64,
    /// The memory that it uses.
    pub memory_bytes: u64,
    /// The memory that it may use.
    pub memory_budget_bytes: u64,
}

/// One log directory.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// Its path.
    pub path: String,
    /// Its open logs.
    pub logs: u64,
    /// The size of its file system.
    pub total_bytes: u64,
    /// The free space there.
    pub available_bytes: u64,
    /// Whether writes are refused for lack of space.
    pub is_full: bool,
    /// Why it is offline.
    pub failure: Option<String>,
    /// Its load.
    pub load: DiskLoad,
}

/// The writes to one log directory.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskLoad {
    /// Bytes per second.
    pub bytes_written: f64,
    /// Writes per second.
    pub writes: f64,
    /// Their durations.
    pub fsync: Buckets,
}

impl Merge for DiskLoad {
    fn merge(&mut self, other: &Self) {
        self.bytes_written += other.bytes_written;
        self.writes += other.writes;
        self.fsync.merge(&other.fsync);
    }
}

/// The metadata quorum.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Quorum {
    /// The active controller.
    pub leader: Option<i32>,
    /// Its epoch.
    pub epoch: i32,
    /// The voters, each with its log end if that is known.
    pub voters: Vec<(i32, Option<i64>)>,
    /// The same for the observers.
    pub observers: Vec<(i32, Option<i64>)>,
}

/// The size and the rates of a topic or partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// The size of the leaders' logs.
    pub bytes: u64,
    /// The size of all replicas.
    pub disk_bytes: u64,
    /// The offsets between log start and high watermark.
    pub records: u64,
    /// Records committed per second.
    pub records_in: f64,
    /// Bytes produced per second.
    pub bytes_in: f64,
    /// Bytes fetched per second.
    pub bytes_out: f64,
}

impl Merge for Traffic {
    fn merge(&mut self, other: &Self) {
        self.bytes += other.bytes;
        self.disk_bytes += other.disk_bytes;
        self.records = self.records.saturating_add(other.records);
        self.records_in += other.records_in;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
    }
}

/// One replica.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replica {
    /// Its partition.
    pub key: Key,
    /// Whether it is the leader.
    pub leads: bool,
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub high_watermark: i64,
    /// The log end offset.
    pub log_end: i64,
    /// Its part of the partition's traffic.
    pub traffic: Traffic,
}

/// Where the partitions are, according to the node's own metadata. Reading it needs no controller.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Layout {
    /// Changes with the metadata.
    pub version: u64,
    /// The registered brokers.
    pub brokers: Vec<BrokerLayout>,
    /// Each topic's name, whether it is internal, and its partitions; sorted by name.
    pub topics: Vec<(String, bool, Vec<PartitionLayout>)>,
    /// The moving partitions, with all their replicas, those being added and those being removed.
    pub moves: Vec<(Key, [Vec<i32>; 3])>,
    /// The limit on throttled replication, in bytes per second.
    pub throttle: Option<u64>,
}

/// A partition's leader or -1, with all its replicas, those in sync and those offline.
pub type PartitionLayout = (i32, [Vec<i32>; 3]);

/// One registered broker.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BrokerLayout {
    /// Its id.
    pub id: i32,
    /// The host and port of its first listener for clients.
    pub address: (String, u16),
    /// Its rack.
    pub rack: Option<String>,
    /// The controller considers it down.
    pub is_fenced: bool,
    /// It is in maintenance or being decommissioned.
    pub is_draining: bool,
    /// All its log directories are cordoned.
    pub is_cordoned: bool,
    /// Its release answers these questions.
    pub has_statistics: bool,
}
