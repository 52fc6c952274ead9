//! AddPartitionsToTxn: a transaction will write to partitions.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{PartitionId, Producer, TopicPartition};
use net::protocol::ErrorCode;
use net::protocol::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use runtime::Effects;

use crate::kafka::request::RequestContext;
use crate::partitions::transactions::{add, client_error_code};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;
/// From this version on clients know PRODUCER_FENCED.
const VERSION_FENCED: i16 = 2;
/// From this version on a request is about many transactions: Kafka's brokers send such.
const VERSION_BATCH: i16 = 4;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: AddPartitionsToTxnRequest<'_>,
) -> AddPartitionsToTxnResponse {
    let (mut response, knows_fenced) =
        (AddPartitionsToTxnResponse::default(), context.api_version >= VERSION_FENCED);
    if context.api_version < VERSION_BATCH {
        let only = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        response.results_by_topic_v3_and_below = add_all(shard, &only, knows_fenced).await;
    }
    for asked in request.transactions.iter() {
        let topic_results = add_all(shard, &asked, knows_fenced).await;
        response.results_by_transaction.push(AddPartitionsToTxnResult {
            transactional_id: asked.transactional_id.to_owned(),
            topic_results,
        });
    }
    response
}

/// Add all partitions, or none if one is not there.
async fn add_all<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    asked: &AddPartitionsToTxnTransaction<'_>,
    knows_fenced: bool,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = shard.image();
    let find = |name, id| {
        image
            .topic(name)
            .filter(|topic| topic.has_partition(id))
            .map(|topic| TopicPartition::new(topic.name.clone(), id))
    };
    let found: Vec<_> = asked
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |index| find(topic.name, PartitionId(index))))
        .collect();
    let outcomes = match found.iter().cloned().collect() {
        Some(all) => {
            add(
                shard,
                asked.transactional_id,
                Producer::new(asked.producer_id, asked.producer_epoch),
                all,
                asked.verify_only,
            )
            .await
        }
        None => found
            .iter()
            .map(|it| {
                Err(if it.is_some() {
                    ErrorCode::OperationNotAttempted
                } else {
                    ErrorCode::UnknownTopicOrPartition
                })
            })
            .collect(),
    };
    let mut codes = outcomes.into_iter().map(|outcome| client_error_code(outcome, knows_fenced));
    let result = |(partition_index, partition_error_code)| AddPartitionsToTxnPartitionResult {
        partition_index,
        partition_error_code,
    };
    asked
        .topics
        .iter()
        .map(|topic| AddPartitionsToTxnTopicResult {
            name: topic.name.to_owned(),
            results_by_partition: topic.partitions.iter().zip(&mut codes).map(result).collect(),
        })
        .collect()
}
