//! What the balancer needs of the cluster's metadata.

use std::sync::Arc;

use model::{BrokerEpoch, NodeId, PartitionId, TopicId};

use crate::Move;

/// Identifies a partition.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct Key {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
}

/// A registered broker.
#[derive(Debug, Clone, Default)]
pub struct Broker {
    /// Its id.
    pub id: NodeId,
    /// Changes when it restarts.
    pub epoch: BrokerEpoch,
    /// Its rack.
    pub rack: Option<String>,
    /// It is neither fenced nor shutting down.
    pub is_up: bool,
    /// An operator has drained it.
    pub is_draining: bool,
    /// All its log directories are cordoned.
    pub is_cordoned: bool,
}

/// A partition.
#[derive(Debug, Clone)]
pub struct Partition {
    /// Its identity.
    pub key: Key,
    /// The name of its topic.
    pub topic: Arc<str>,
    /// Its replicas, the preferred leader first. During a reassignment, the target.
    pub replicas: Vec<NodeId>,
    /// Those of them that are not in the ISR.
    pub out_of_sync: Vec<NodeId>,
    /// Its leader, if that is running.
    pub leader: Option<NodeId>,
    /// A reassignment is in progress.
    pub is_moving: bool,
    /// A coordinator runs on its leader, and reloads its state after every move.
    pub has_coordinator: bool,
}

/// The cluster at one moment.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The brokers, sorted by id.
    pub brokers: Vec<Broker>,
    /// The partitions, sorted by key.
    pub partitions: Vec<Partition>,
    /// The stored moves, which this or an earlier controller has started.
    pub moves: Vec<Move>,
    /// Some broker runs a version without the balancer.
    pub has_old_brokers: bool,
}

impl Cluster {
    pub(crate) fn broker_index(&self, id: NodeId) -> Option<usize> {
        self.brokers.binary_search_by_key(&id, |it| it.id).ok()
    }

    pub(crate) fn partition_index(&self, key: Key) -> Option<usize> {
        self.partitions.binary_search_by_key(&key, |it| it.key).ok()
    }
}
