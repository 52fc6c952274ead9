//! DescribeTopicPartitions: topics with their partitions, page by page (KIP-966).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, ResponseCursor,
};
use runtime::Effects;
use security::acl::ResourceType;

use super::partition_state::PartitionState;
use crate::kafka::access::Access;
use crate::kafka::cluster::{Entrance, OPERATIONS_NOT_ASKED, TOPIC_OPERATIONS};
use crate::kafka::request::RequestContext;
use crate::metadata::{MetadataImage, TopicImage, validate_topic_name};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest<'_>,
) -> DescribeTopicPartitionsResponse {
    let (image, entrance) = (shard.image(), Entrance::of(shard, context));
    let asked: BTreeSet<&str> = request.topics.iter().map(|topic| topic.name).collect();
    let all = asked.is_empty();
    let (first_topic, mut first_partition) =
        request.cursor.map_or(("", 0), |cursor| (cursor.topic_name, cursor.partition_index));
    let foreign = request.cursor.is_some() && !all && !asked.contains(first_topic);
    if foreign || first_partition < 0 {
        let topics =
            request.topics.iter().map(|topic| failed(topic.name, ErrorCode::InvalidRequest)).collect();
        return DescribeTopicPartitionsResponse { topics, ..DescribeTopicPartitionsResponse::default() };
    }
    let access = Access::of(shard, context);
    let limit = shard.config().request_partitions_max();
    let mut left = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, limit);
    let mut response = DescribeTopicPartitionsResponse::default();
    let names: Box<dyn Iterator<Item = &str>> = if all {
        Box::new(
            image.topics_from(first_topic).map(|topic| &*topic.name).filter(|name| access.has_topic(name)),
        )
    } else {
        Box::new(asked.range(first_topic..).copied().filter(|name| access.has_topic(name)))
    };
    for name in names {
        if name != first_topic {
            first_partition = 0;
        }
        let topic_authorized_operations = access.operations((ResourceType::Topic, name), TOPIC_OPERATIONS);
        let Some(topic) = image.topic(name) else {
            response.topics.push(DescribeTopicPartitionsResponseTopic {
                topic_authorized_operations,
                ..unknown(name, shard.replicas.has_lease())
            });
            continue;
        };
        if left == 0 {
            response.next_cursor = Some(ResponseCursor { topic_name: name.to_owned(), partition_index: 0 });
            break;
        }
        let (mut described, next) = describe(shard, &image, &entrance, topic, first_partition, left);
        described.topic_authorized_operations = topic_authorized_operations;
        left -= described.partitions.len();
        response.topics.push(described);
        if let Some(partition_index) = next {
            response.next_cursor = Some(ResponseCursor { topic_name: name.to_owned(), partition_index });
            break;
        }
    }
    response
        .topics
        .extend(asked.range(first_topic..).filter_map(|name| Some(failed(name, access.topic(name).err()?))));
    response
}

fn unknown(name: &str, has_lease: bool) -> DescribeTopicPartitionsResponseTopic {
    let code = match validate_topic_name(name) {
        Err(_) => ErrorCode::InvalidTopicException,
        // It may have been created since.
        Ok(()) if !has_lease => ErrorCode::LeaderNotAvailable,
        Ok(()) => ErrorCode::UnknownTopicOrPartition,
    };
    failed(name, code)
}

fn failed(name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: code.code(),
        name: Some(name.to_owned()),
        topic_authorized_operations: OPERATIONS_NOT_ASKED,
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

/// At most `limit` partitions from `first` on, and the index of the first one left out.
fn describe<E: Effects>(
    shard: &ShardServices<E>,
    image: &MetadataImage,
    entrance: &Entrance,
    topic: &TopicImage,
    first: i32,
    limit: usize,
) -> (DescribeTopicPartitionsResponseTopic, Option<i32>) {
    let mut behind = topic.partition_ids().zip(&topic.partitions).filter(|(id, _)| id.0 >= first);
    let nodes = |nodes: &[model::NodeId]| nodes.iter().map(|node| node.0).collect();
    let partitions = behind
        .by_ref()
        .take(limit)
        .map(|(id, partition)| {
            let state = PartitionState::of(shard, image, entrance, topic.id, id, partition);
            let state = state.with_lease(shard.replicas.has_lease(), shard.identity.node_id, partition);
            DescribeTopicPartitionsResponsePartition {
                error_code: state.error_code().code(),
                partition_index: id.0,
                leader_id: state.leader_id,
                leader_epoch: partition.leader_epoch.0,
                replica_nodes: nodes(&partition.replicas),
                isr_nodes: state.in_sync,
                eligible_leader_replicas: Some(state.eligible),
                last_known_elr: Some(Vec::new()),
                offline_replicas: state.offline,
            }
        })
        .collect();
    let next = behind.next().map(|(id, _)| id.0);
    let described = DescribeTopicPartitionsResponseTopic {
        error_code: 0,
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: topic.internal,
        partitions,
        topic_authorized_operations: TOPIC_OPERATIONS,
    };
    (described, next)
}
