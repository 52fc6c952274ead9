//! Creates, finds and deletes the topics of streams.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::topology::{Error, ErrorKind};
use futures_util::{StreamExt, stream};
use model::{ErrorCode, PartitionId, TopicId};
use queue_types::{Message, Table};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects};

use super::retention::{difference, is_owned};
use super::{LOOKUPS_MAX, arguments, offsets};
use crate::config::BrokerConfig;
use crate::health::{Kind, Subject};
use crate::metadata::decide::DeleteTopics;
use crate::metadata::{
    ControllerError, MetadataImage, NewTopic, QUEUE_TOPIC, TopicAssignment, TopicImage, is_reserved,
};
use crate::partitions::topic_creation;
use crate::queues::{store, topology};
use crate::shard::controller_requests::{across_elections, delete_elsewhere};
use crate::shard::services::ShardServices;

/// A broker can learn of a stream before it learns of its topic.
pub(super) const METADATA_TIMEOUT: Duration = Duration::from_secs(3);
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);
const DELETE_TIMEOUT_MS: i32 = 30_000;
/// What a record may have besides the largest body.
const RECORD_OVERHEAD_BYTES: usize = 1 << 20;

/// The largest record that passes between topics and queues.
pub(crate) fn record_bytes_max(config: &BrokerConfig) -> usize {
    config.amqp_message_bytes_max() + RECORD_OVERHEAD_BYTES
}

/// Create the topic of a stream. An existing topic keeps its settings.
pub(crate) async fn create<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &str,
    arguments: &Table,
) -> Result<(), Error> {
    if is_reserved(topic) {
        return Err(Error::new(
            ErrorKind::AccessRefused,
            format!("stream name '{topic}' is reserved for an internal topic"),
        ));
    }
    let retention = arguments::retention(arguments)?;
    // For a new stream, the controller decides: this broker may not know yet that the topic of its predecessor is deleted.
    if shard.image().topic(topic).is_some()
        && topology::view(shard).newest().stream_of(&topic.into()).is_some()
    {
        return Ok(());
    }
    store::ensure(shard).await.map_err(|error| failure("create", topic, &error))?;
    let image = shard.image();
    let of_stores =
        image.queue_topic(QUEUE_TOPIC).and_then(|it| it.partitions.first()).map(|it| it.replicas.len());
    let replication_factor = of_stores.and_then(|count| i16::try_from(count).ok()).unwrap_or(1).min(3);
    let fixed = [
        ("cleanup.policy", "delete".to_owned()),
        ("durability", image.durability_for_queues(&shard.config()).to_owned()),
        ("max.message.bytes", record_bytes_max(&shard.config()).to_string()),
        ("min.insync.replicas", replication_factor.min(2).to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    let configs = fixed.into_iter().chain(difference("", retention));
    let new = NewTopic {
        name: topic.to_owned(),
        assignment: TopicAssignment::Count { partitions: 1, replication_factor },
        configs: configs.map(|(key, value)| (key.to_owned(), Some(value))).collect(),
    };
    match across_elections(shard, || Box::pin(create_once(shard, new.clone()))).await {
        Err(error) if error.code != ErrorCode::TopicAlreadyExists => Err(failure("create", topic, &error)),
        _ => Ok(()),
    }
}

async fn create_once<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: NewTopic,
) -> Result<(), ControllerError> {
    topic_creation::create(shard, vec![topic]).await.into_iter().collect()
}

/// Delete the topic of a stream, if a stream has created it.
pub(crate) async fn delete<E: Effects>(shard: &Rc<ShardServices<E>>, topic: &str) -> Result<(), Error> {
    let Some(id) = wait_for(shard, topic).await.filter(|it| is_owned(it)).map(|it| it.id) else {
        return Ok(());
    };
    let outcome = if !shard.config().delete_topic_enable() {
        Err(ControllerError::new(ErrorCode::TopicDeletionDisabled, "delete.topic.enable is false"))
    } else {
        across_elections(shard, || Box::pin(delete_once(shard, id))).await
    };
    match outcome {
        Err(error) if error.code != ErrorCode::UnknownTopicId => Err(failure("delete", topic, &error)),
        _ => Ok(()),
    }
}

async fn delete_once<E: Effects>(shard: &Rc<ShardServices<E>>, id: TopicId) -> Result<(), ControllerError> {
    if let Some(outcome) = delete_elsewhere(shard, id, DELETE_TIMEOUT_MS).await {
        return outcome;
    }
    let deleted =
        shard.call_controller_within(DELETE_TIMEOUT_MS, move |shard, controller, deadline| async move {
            controller.change(&shard, DeleteTopics { ids: vec![id] }, false, Some(deadline)).await
        });
    deleted.await.unwrap_or_else(|| Err(ControllerError::timed_out()))
}

fn failure(verb: &str, topic: &str, error: &ControllerError) -> Error {
    let kind = if error.code.is_retriable() { ErrorKind::Unavailable } else { ErrorKind::PreconditionFailed };
    Error::new(kind, format!("cannot {verb} the stream's topic '{topic}': {}", error.message))
}

/// The number of committed offsets in a topic. Partitions without a leader count as empty.
pub(crate) async fn message_count<E: Effects>(shard: &Rc<ShardServices<E>>, topic: &str) -> u64 {
    counts(shard, topic).await.into_iter().flatten().sum()
}

/// Whether a topic has no committed offsets. Fails if a partition has no leader.
pub(crate) async fn is_empty<E: Effects>(shard: &Rc<ShardServices<E>>, topic: &str) -> Result<bool, Error> {
    wait_for(shard, topic).await;
    let total: Option<u64> = counts(shard, topic).await.into_iter().sum();
    let unknown =
        || Error::new(ErrorKind::Unavailable, format!("the stream's topic '{topic}' has no leader"));
    Ok(total.ok_or_else(unknown)? == 0)
}

async fn counts<E: Effects>(shard: &Rc<ShardServices<E>>, topic: &str) -> Vec<Option<u64>> {
    let Some(topic) = find(&shard.image(), topic).cloned() else { return Vec::new() };
    let deadline = shard.effects.clock().now() + COUNT_TIMEOUT;
    let ranges = stream::iter(keys(&topic)).map(async |key| {
        topic.partition(key.partition).filter(|it| it.leader.0 >= 0)?;
        offsets::range(shard, key, None, deadline).await
    });
    ranges.buffered(LOOKUPS_MAX).map(|range| range.map(|it| it.end.0.abs_diff(it.start.0))).collect().await
}

pub(super) fn keys(topic: &TopicImage) -> impl Iterator<Item = PartitionKey> {
    topic.partition_ids().map(|partition| PartitionKey { topic: topic.id, partition })
}

/// The partition that Kafka's Java producer chooses for the message's key. Records without one go to each partition in turn.
pub(crate) fn partition_among(partitions: usize, message: &Message) -> PartitionId {
    let hash = |key: &[u8]| i64::from(murmur2::murmur2(key, murmur2::KAFKA_SEED).cast_signed() & i32::MAX);
    let number = match message.kafka() {
        Some((record, _)) if record.keeps_partition => record.partition.into(),
        Some((record, _)) => record.key.map_or(record.offset.wrapping_add(record.partition.into()), hash),
        None => hash(&message.routing_key()),
    };
    let count = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
    PartitionId(number.rem_euclid(count.into()).try_into().unwrap_or(0))
}

fn find<'a>(image: &'a MetadataImage, topic: &str) -> Option<&'a Arc<TopicImage>> {
    image.topic(topic).filter(|_| !is_reserved(topic))
}

/// Whether the topic of a stream is reported as missing. The metadata alone may only be behind the routing table.
pub(crate) fn is_missing<E: Effects>(shard: &ShardServices<E>, topic: &str) -> bool {
    find(&shard.image(), topic).is_none()
        && shard.replicas.problems().is_raised(Kind::StreamTopicMissing, &Subject::Topic(topic.into()))
}

/// The topic of a stream, unless it stays unknown for a while.
pub(super) async fn wait_for<E: Effects>(shard: &ShardServices<E>, topic: &str) -> Option<Arc<TopicImage>> {
    find_within(shard, topic, METADATA_TIMEOUT).await
}

/// The same with another timeout.
pub(super) async fn find_within<E: Effects>(
    shard: &ShardServices<E>,
    topic: &str,
    timeout: Duration,
) -> Option<Arc<TopicImage>> {
    let clock = shard.effects.clock();
    let deadline = clock.now() + timeout;
    loop {
        if let Some(found) = find(&shard.image(), topic) {
            return Some(Arc::clone(found));
        }
        clock.finish_by(deadline, pin!(shard.current.image_changed())).await?;
    }
}

/// Complete when a partition does not exist any more.
pub(super) async fn deleted<E: Effects>(shard: &ShardServices<E>, key: PartitionKey) {
    while shard.image().partition(key).is_some() {
        shard.current.image_changed().await;
    }
}
