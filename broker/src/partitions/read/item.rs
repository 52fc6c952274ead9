//! What a read wants of one partition.

use std::rc::Rc;
use std::sync::Arc;

use model::{ErrorCode, LeaderEpoch, NodeId, Offset, PartitionId, TopicId};
use runtime::Effects;

use crate::partitions::read::fetched::Limits;
use crate::replicas::{Partition, PartitionError};
use crate::shard::services::ShardServices;

/// One partition of a request, on its way to the shard that owns it.
#[derive(Debug, Clone)]
pub struct Item {
    /// Its place among the wishes.
    pub slot: usize,
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The first offset wanted.
    pub fetch_offset: Offset,
    /// At most so many bytes.
    pub max_bytes: usize,
    /// The leader epoch that the client knows.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the last record that the client has.
    pub last_fetched_epoch: LeaderEpoch,
    /// What the client knows to be wrong with it.
    pub told: Option<Trouble>,
    /// Brokers that are nearer to the client than this one.
    pub near: Option<Arc<[NodeId]>>,
}

impl Item {
    /// The partition, on the shard that owns it.
    ///
    /// # Errors
    /// [`PartitionError`]: this broker does not have it for the client.
    pub(crate) fn partition<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        limits: Limits,
    ) -> Result<Rc<Partition<E>>, PartitionError> {
        let (topic_id, id, known) = (self.topic_id, self.partition, self.current_leader_epoch);
        match limits.from_followers {
            true => shard.replicas.readable(topic_id, id, known),
            false => shard.replicas.led(topic_id, id, known),
        }
    }
}

/// What keeps a partition from being read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// An error.
    Error(ErrorCode),
    /// The client's log has parted from ours: the last epoch that both have, and where it ends.
    Diverging(i32, i64),
}
