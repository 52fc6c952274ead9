//! What the balancer shows to operators. The JSON form of these types is public: fields may be added, but not changed.

use serde::{Deserialize, Serialize};

/// The most moves in each list of a [`Status`].
pub const LISTED_MAX: usize = 200;

/// What the balancer may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// It measures nothing and moves nothing.
    Off,
    /// It makes a plan, which an operator can apply.
    #[default]
    Suggest,
    /// It applies its plans.
    Auto,
}

impl Mode {
    /// The value of `millrace.balancer.mode`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Suggest => "suggest",
            Self::Auto => "auto",
        }
    }
}

/// What the balancer is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The mode is `off`.
    Off,
    /// It needs more load reports.
    #[default]
    Measuring,
    /// Every broker is within the limits.
    Balanced,
    /// There is a plan that is not being applied.
    Planned,
    /// A plan is being applied.
    Moving,
    /// It cannot balance the cluster at present. The summary gives the reason.
    Waiting,
}

/// What a move is for, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// Replace a replica on a broker that is gone.
    Replace,
    /// Spread a partition over more racks.
    Rack,
    /// Relieve a broker's disks.
    Disk,
    /// Even out traffic.
    Traffic,
}

/// The balancer's view of the cluster, and its plan.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The mode.
    pub mode: Mode,
    /// What the balancer is doing.
    pub state: State,
    /// The state and its reason, in full sentences.
    pub summary: String,
    /// What the plan leaves unsolved and why, in full sentences.
    pub notes: Vec<String>,
    /// Names the plan. Present if the plan can be applied.
    pub plan_id: Option<String>,
    /// How far the busiest broker's traffic is above the mean.
    pub imbalance_percent: f64,
    /// The same after the plan.
    pub planned_imbalance_percent: f64,
    /// The brokers, by id.
    pub brokers: Vec<BrokerStatus>,
    /// The number of planned moves that have not started.
    pub planned_moves: usize,
    /// The bytes that they will copy.
    pub planned_bytes: u64,
    /// The first [`LISTED_MAX`] of them, in order.
    pub plan: Vec<MoveStatus>,
    /// The number of the balancer's moves in progress.
    pub running_moves: usize,
    /// The first [`LISTED_MAX`] of them.
    pub moving: Vec<MoveStatus>,
    /// Moves completed since this node became the active controller.
    pub completed_moves: u64,
    /// Moves cancelled in that time.
    pub cancelled_moves: u64,
}

/// The load of one broker.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerStatus {
    /// Its id.
    pub id: i32,
    /// Its rack.
    pub rack: Option<String>,
    /// `active`, `cordoned`, `draining`, `down`, `gone` or `unmeasured`.
    pub state: String,
    /// Bytes received and sent, for clients and for replication.
    pub traffic_bytes_per_s: u64,
    /// The same after the plan.
    pub planned_traffic_bytes_per_s: u64,
    /// The size of its replicas.
    pub disk_bytes: u64,
    /// The same after the plan.
    pub planned_disk_bytes: u64,
    /// The size of its replicas plus its free space; 0 if unknown.
    pub disk_capacity_bytes: u64,
    /// The rate at which it may copy for the balancer, while it takes part in a move.
    pub throttle_bytes_per_s: Option<u64>,
}

/// One move of a leadership or a replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MoveStatus {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The replicas before the move, the preferred leader first.
    pub from: Vec<i32>,
    /// The replicas after it.
    pub to: Vec<i32>,
    /// The bytes to copy: 0 if only the leader changes.
    pub bytes: u64,
    /// The bytes copied so far.
    pub copied_bytes: u64,
    /// What the move is for.
    pub goal: Goal,
    /// Why, such as "broker 1 has 42 % more traffic than the mean".
    pub reason: String,
}

/// The resource type under which the config APIs describe the balancer and apply its plans. Kafka's types are powers of two.
pub const RESOURCE_TYPE: i8 = 103;

/// The setting that holds the [`Mode`].
pub const MODE_SETTING: &str = "millrace.balancer.mode";

/// A part of a [`Status`] that fits a string of the Kafka protocol.
#[derive(Debug, Clone, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Entry {
    /// `status`, or the name of a list and a position in it. Entries are in order when sorted by name.
    pub name: String,
    /// The topic that the entry names, for authorization.
    pub topic: Option<String>,
    /// The value.
    pub json: String,
}

impl Entry {
    fn new(name: String, topic: Option<&String>, value: &impl Serialize) -> Self {
        Self { name, topic: topic.cloned(), json: serde_json::to_string(value).unwrap_or_default() }
    }
}

impl Status {
    /// Split the status into entries.
    #[must_use]
    pub fn into_entries(mut self) -> Vec<Entry> {
        let brokers = self.brokers.drain(..).enumerate();
        let mut entries =
            Vec::from_iter(brokers.map(|(at, it)| Entry::new(format!("brokers.{at:06}"), None, &it)));
        for (list, moves) in [("moving", &mut self.moving), ("plan", &mut self.plan)] {
            let moves = moves.drain(..).enumerate();
            entries.extend(moves.map(|(at, it)| Entry::new(format!("{list}.{at:06}"), Some(&it.topic), &it)));
        }
        entries.push(Entry::new("status".to_owned(), None, &self));
        entries
    }

    /// Join the names and values of entries. Unknown names are ignored.
    ///
    /// # Errors
    /// A value is malformed.
    pub fn from_entries<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> serde_json::Result<Self> {
        let (mut status, mut brokers, mut moving, mut plan) = (Self::default(), vec![], vec![], vec![]);
        for (name, json) in entries {
            match name.split('.').next() {
                Some("status") => status = serde_json::from_str(json)?,
                Some("brokers") => brokers.push(serde_json::from_str(json)?),
                Some("moving") => moving.push(serde_json::from_str(json)?),
                Some("plan") => plan.push(serde_json::from_str(json)?),
                _ => {}
            }
        }
        Ok(Self { brokers, moving, plan, ..status })
    }
}
