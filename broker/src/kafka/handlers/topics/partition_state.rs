//! What metadata says about a partition that this broker has, whole or not.

use model::{NodeId, PartitionId, TopicId};
use net::protocol::ErrorCode;
use runtime::Effects;

use crate::kafka::cluster::Entrance;
use crate::metadata::{MetadataImage, PartitionImage};
use crate::replicas::offline_partitions::Availability;
use crate::shard::services::ShardServices;

/// Who leads a partition, and how its replicas are.
pub(crate) struct PartitionState {
    /// The leader, or [`NO_LEADER`].
    pub(crate) leader_id: i32,
    /// Replicas that acknowledge what is written.
    pub(crate) in_sync: Vec<i32>,
    /// Those that do not, though they might lead if nobody else can.
    pub(crate) eligible: Vec<i32>,
    /// Replicas that are not as they should be.
    pub(crate) offline: Vec<i32>,
}

/// See [`PartitionImage::NO_LEADER`].
const NO_LEADER: i32 = PartitionImage::NO_LEADER.0;

impl PartitionState {
    /// The state of a partition as the metadata and its owner have it, for a client that has come so. What can be read still has a
    /// leader, but nothing can be written, so no replica is in sync.
    pub(crate) fn of<E: Effects>(
        shard: &ShardServices<E>,
        image: &MetadataImage,
        entrance: &Entrance,
        topic_id: TopicId,
        id: PartitionId,
        partition: &PartitionImage,
    ) -> Self {
        let here = shard.identity.node_id;
        let availability = shard.replicas.availability(topic_id, id);
        let is_led = if partition.leader == here {
            availability != Availability::Offline
        } else {
            entrance.serving(shard, image, partition.leader).is_some()
                && !image.is_replica_lost(partition, partition.leader)
        };
        // Only its own broker knows more of a replica than the metadata.
        let is_whole = |node: &NodeId| match *node == here {
            true => availability == Availability::Online,
            false => !image.is_replica_lost(partition, *node),
        };
        let is_up = |node: &NodeId| match image.broker(*node) {
            _ if *node == here => availability == Availability::Online,
            Some(broker) => !broker.is_fenced && broker.has(partition.directory(*node)),
            None => false,
        };
        let ids = |nodes: &[NodeId], is_told: &dyn Fn(&NodeId) -> bool| -> Vec<i32> {
            nodes.iter().filter(|node| is_told(node)).map(|node| node.0).collect()
        };
        let mut eligible = ids(&partition.elr, &|_| true);
        eligible.extend(ids(&partition.isr, &|node| !is_whole(node)));
        Self {
            leader_id: if is_led { partition.leader.0 } else { NO_LEADER },
            in_sync: ids(&partition.isr, &is_whole),
            eligible,
            offline: ids(&partition.replicas, &|node| !is_up(node)),
        }
    }

    /// The state as a broker reports it that may have lost its lease: it then does not name itself as the leader of a replicated partition.
    pub(crate) fn with_lease(mut self, has_lease: bool, here: NodeId, partition: &PartitionImage) -> Self {
        if !has_lease && partition.leader == here && partition.replicas.len() > 1 {
            self.leader_id = NO_LEADER;
        }
        self
    }

    /// What a client is told of it.
    pub(crate) const fn error_code(&self) -> ErrorCode {
        if self.leader_id == NO_LEADER { ErrorCode::LeaderNotAvailable } else { ErrorCode::None }
    }
}
