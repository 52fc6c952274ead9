//! ListPartitionReassignments: which replicas come and go (KIP-455).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{NodeId, PartitionId};
use net::protocol::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment,
};
use runtime::Effects;

use crate::kafka::request::RequestContext;
use crate::metadata::TopicImage;
use crate::shard::controller_requests::authoritative_image;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _context: &RequestContext,
    request: ListPartitionReassignmentsRequest<'_>,
) -> ListPartitionReassignmentsResponse {
    let image = match authoritative_image(shard).await {
        Ok(image) => image,
        Err(error) => {
            return ListPartitionReassignmentsResponse {
                error_code: error.code.code(),
                error_message: error.into_message(),
                ..ListPartitionReassignmentsResponse::default()
            };
        }
    };
    let topics: Vec<_> = match &request.topics {
        None => image.topics().map(|topic| ongoing(topic, topic.partition_ids())).collect(),
        Some(topics) => {
            let known = topics.iter().filter_map(|named| Some((image.topic(named.name)?, named)));
            known
                .map(|(topic, named)| ongoing(topic, named.partition_indexes.iter().map(PartitionId)))
                .collect()
        }
    };
    let topics = topics.into_iter().filter(|topic| !topic.partitions.is_empty()).collect();
    ListPartitionReassignmentsResponse { topics, ..ListPartitionReassignmentsResponse::default() }
}

fn ongoing(topic: &TopicImage, partitions: impl Iterator<Item = PartitionId>) -> OngoingTopicReassignment {
    let ids = |nodes: &mut dyn Iterator<Item = &NodeId>| nodes.map(|node| node.0).collect();
    let ongoing = partitions.filter_map(|id| {
        let partition = topic.partition(id)?;
        let moves = partition.moves.as_ref()?;
        Some(OngoingPartitionReassignment {
            partition_index: id.0,
            replicas: ids(&mut partition.replicas.iter()),
            // Who is not wanted any more only goes.
            adding_replicas: ids(&mut moves.adding.difference(&moves.removing)),
            removing_replicas: ids(&mut moves.removing.iter()),
        })
    });
    OngoingTopicReassignment { name: topic.name.to_string(), partitions: ongoing.collect() }
}
