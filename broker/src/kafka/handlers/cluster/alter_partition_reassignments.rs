//! AlterPartitionReassignments: other replicas for partitions (KIP-455).

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartitionResponse,
    ReassignableTopicResponse,
};
use runtime::Effects;
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::metadata::decide::{ReassignReplicas, Reassignment};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest<'_>,
) -> AlterPartitionReassignmentsResponse {
    let wanted = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |partition| Reassignment {
            topic: topic.name.to_owned(),
            partition: partition.partition_index,
            replicas: partition.replicas.map(|replicas| replicas.iter().collect()),
        })
    });
    let allows_other_factor = request.allow_replication_factor_change;
    let command = ReassignReplicas { partitions: wanted.collect(), allows_other_factor };
    let outcome = shard
        .call_controller_within(request.timeout_ms, move |shard, controller, deadline| async move {
            controller.change(&shard, command, false, Some(deadline)).await
        })
        .await;
    let mut response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        ..AlterPartitionReassignmentsResponse::default()
    };
    let mut outcomes = match outcome.unwrap_or_else(|| Err(ControllerError::timed_out())) {
        Ok(outcomes) => outcomes.into_iter(),
        Err(error) => {
            response.error_code = error.code.code();
            response.error_message = error.into_message();
            return response;
        }
    };
    let topics = request.topics.iter().map(|topic| {
        let judged = topic.partitions.iter().zip(&mut outcomes);
        let partitions = judged.map(|(partition, outcome)| {
            let error = outcome.err();
            if error.is_none() {
                Access::of(shard, context).audit("partition_reassigned", || {
                    let replicas = partition.replicas.map(|it| Vec::from_iter(it.iter()));
                    json!({"topic": topic.name, "partition": partition.partition_index, "replicas": replicas})
                });
            }
            ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.as_ref().map_or(0, |error| error.code.code()),
                error_message: error.and_then(ControllerError::into_message),
            }
        });
        ReassignableTopicResponse { name: topic.name.to_owned(), partitions: partitions.collect() }
    });
    response.responses = topics.collect();
    response
}
