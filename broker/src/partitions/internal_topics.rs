//! The topics that coordinators live in: created when a client first asks for one, and which of their partitions has a key.

use std::rc::Rc;

use model::{ErrorCode, NodeId, PartitionId, TopicId};
use replication::lane::PartitionKey;
use runtime::Effects;

use super::topic_creation;
use crate::coordination::groups::partition_for_key;
use crate::metadata::decide::internal_replicas;
use crate::metadata::{ControllerError, GROUP_TOPIC, NewTopic, TopicAssignment};
use crate::shard::services::ShardServices;

/// The partition that has a group, or a transactional id. `None` while there is no such topic.
pub(crate) fn locate<E: Effects>(
    shard: &ShardServices<E>,
    topic: &str,
    key: &str,
) -> Option<(TopicId, PartitionId)> {
    let image = shard.image();
    let topic = image.topic(topic)?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    partition_for_key(key, count).map(|partition| (topic.id, PartitionId(partition)))
}

/// The broker that leads that partition.
pub(crate) fn coordinator_of<E: Effects>(shard: &ShardServices<E>, topic: &str, key: &str) -> Option<NodeId> {
    let (topic, partition) = locate(shard, topic, key)?;
    Some(shard.image().partition(PartitionKey { topic, partition })?.leader)
}

/// Create one of them if it is not there yet.
///
/// # Errors
/// The controller refused.
pub(crate) async fn ensure<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    name: &str,
) -> Result<(), ControllerError> {
    if shard.image().topic(name).is_some() {
        return Ok(());
    }
    let config = shard.config();
    let setting = |key: &str, value: &dyn ToString| (key.to_owned(), Some(value.to_string()));
    let mut configs = vec![setting("cleanup.policy", &"compact"), setting("compression.type", &"producer")];
    let partitions = if name == GROUP_TOPIC {
        configs.push(setting("segment.bytes", &config.offsets_topic_segment_bytes()));
        config.offsets_topic_partitions()
    } else {
        configs.extend([
            setting("segment.bytes", &config.transaction_topic_segment_bytes()),
            setting("min.insync.replicas", &config.transaction_topic_min_isr()),
            setting("unclean.leader.election.enable", &false),
        ]);
        config.transaction_topic_partitions()
    };
    let assignment = TopicAssignment::Count {
        partitions,
        replication_factor: internal_replicas(name, &shard.image(), &config),
    };
    match topic_creation::create(shard, vec![NewTopic { name: name.to_owned(), assignment, configs }])
        .await
        .pop()
    {
        Some(Err(error)) if error.code != ErrorCode::TopicAlreadyExists => Err(error),
        _ => Ok(()),
    }
}
