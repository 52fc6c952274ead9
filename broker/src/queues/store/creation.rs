//! Creates the internal topics at the first use of queues, and locates their stores.

use std::rc::Rc;
use std::time::Duration;

use model::{ErrorCode, LeaderEpoch, NodeId, PartitionId};
use queue_types::StoreId;
use replication::lane::PartitionKey;
use runtime::{Clock, Effects};

use crate::metadata::decide::queue_topics::needs_upgrade;
use crate::metadata::{
    ControllerError, MetadataImage, PartitionImage, QUEUE_TOPIC, TOPOLOGY_TOPIC, new_queue_topics,
};
use crate::partitions::topic_creation;
use crate::shard::controller_requests::across_elections;
use crate::shard::services::ShardServices;

/// How long new topics may take to reach this shard's metadata.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

const MIN_ISR: &str = "min.insync.replicas";

/// Create `__queues` and `__topology`, unless they exist. Afterwards this shard's metadata has both.
///
/// # Errors
/// A broker is too old, a user's topic has one of the names, or there is no controller. The message is meant for the client.
pub(crate) async fn ensure<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<(), ControllerError> {
    across_elections(shard, || Box::pin(create(shard, false))).await?;
    for name in [QUEUE_TOPIC, TOPOLOGY_TOPIC] {
        if !has_own_min_isr(&shard.image(), name) {
            Box::pin(crate::queues::streams::configure(shard, name, vec![(MIN_ISR, "2".to_owned())])).await?;
        }
    }
    Ok(())
}

/// Whether [`ensure`] has nothing to do.
pub(crate) fn is_ensured(image: &MetadataImage) -> bool {
    [QUEUE_TOPIC, TOPOLOGY_TOPIC].iter().all(|name| has_own_min_isr(image, name))
}

fn has_own_min_isr(image: &MetadataImage, name: &str) -> bool {
    image.queue_topic(name).is_some_and(|topic| topic.configs.contains_key(MIN_ISR))
}

/// As [`ensure`], but new topics inherit `min.insync.replicas` until that is called. So they are as available as `__consumer_offsets`.
pub(crate) async fn ensure_for_share_groups<E: Effects>(
    shard: &Rc<ShardServices<E>>,
) -> Result<(), ControllerError> {
    create(shard, true).await
}

async fn create<E: Effects>(shard: &Rc<ShardServices<E>>, inherits: bool) -> Result<(), ControllerError> {
    let exist = || [QUEUE_TOPIC, TOPOLOGY_TOPIC].iter().all(|name| shard.image().queue_topic(name).is_some());
    if exist() {
        return Ok(());
    }
    let config = shard.config();
    let stores = match config.queue_stores() {
        // Other brokers are assumed to have as many shards as this one.
        0 => i32::try_from(2 * shard.placement.shards() * shard.image().brokers().count())
            .map(|it| it.clamp(8, 64)),
        stores => i32::try_from(stores),
    };
    let mut topics = new_queue_topics(stores.unwrap_or(i32::MAX), config.queue_segment_bytes());
    for (_, value) in
        topics.iter_mut().flat_map(|topic| &mut topic.configs).filter(|(key, _)| key == "durability")
    {
        *value = Some(shard.image().durability_for_queues(&config).to_owned());
    }
    if inherits {
        topics.iter_mut().for_each(|topic| topic.configs.retain(|(key, _)| key != MIN_ISR));
    }
    for error in Box::pin(topic_creation::create(shard, topics)).await.into_iter().filter_map(Result::err) {
        match error.code {
            ErrorCode::TopicAlreadyExists => {}
            ErrorCode::InvalidConfig => return Err(needs_upgrade("the controller runs an older release")),
            _ => return Err(error),
        }
    }
    let clock = shard.effects.clock();
    let deadline = clock.now() + METADATA_TIMEOUT;
    while !exist() {
        let changed = clock.finish_by(deadline, Box::pin(shard.current.image_changed())).await;
        changed.ok_or_else(ControllerError::timed_out)?;
    }
    Ok(())
}

/// The number of shared stores. It is 0 before [`ensure`], and never changes afterwards.
pub(crate) fn count(image: &MetadataImage) -> u16 {
    image
        .queue_topic(QUEUE_TOPIC)
        .map_or(0, |topic| u16::try_from(topic.partitions.len()).unwrap_or(u16::MAX))
}

/// The partition of a shared store.
pub(super) fn partition_key(image: &MetadataImage, number: u16) -> Option<PartitionKey> {
    let (topic, partition) = (image.queue_topic(QUEUE_TOPIC)?, PartitionId(number.into()));
    topic.has_partition(partition).then_some(PartitionKey { topic: topic.id, partition })
}

/// The broker that runs a store, and its leader epoch.
pub(crate) fn leader(image: &MetadataImage, store: StoreId) -> Option<(NodeId, LeaderEpoch)> {
    match store {
        StoreId::Local(gateway) => Some((NodeId(gateway.node), LeaderEpoch(0))),
        StoreId::Shared(number) => {
            let partition = image.partition(partition_key(image, number)?)?;
            (partition.leader != PartitionImage::NO_LEADER)
                .then_some((partition.leader, partition.leader_epoch))
        }
    }
}

/// The shard of this broker that has a store, if this broker has it.
pub(crate) fn owner<E: Effects>(shard: &ShardServices<E>, store: StoreId) -> Option<usize> {
    match store {
        StoreId::Local(gateway) => {
            Some(gateway.shard.into()).filter(|index| *index < shard.placement.shards())
        }
        StoreId::Shared(number) => {
            partition_key(&shard.image(), number).map(|key| shard.owner(key.topic, key.partition))
        }
    }
}
