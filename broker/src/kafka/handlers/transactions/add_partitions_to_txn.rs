//! AddPartitionsToTxn: a transaction will write to partitions.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{Producer, TopicId, TopicPartition};
use net::protocol::ErrorCode;
use net::protocol::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use runtime::Effects;

use crate::kafka::access::Access;
use crate::kafka::named_topic::{named_partition, named_topic};
use crate::kafka::request::RequestContext;
use crate::metadata::is_internal;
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
        response.results_by_topic_v3_and_below =
            add_all(shard, Some(Access::of(shard, context)), &only, knows_fenced).await;
    }
    for asked in request.transactions.iter() {
        let topic_results = add_all(shard, None, &asked, knows_fenced).await;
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
    client: Option<Access<'_, E>>,
    asked: &AddPartitionsToTxnTransaction<'_>,
    knows_fenced: bool,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = shard.image();
    let access = client.filter(Access::is_checked);
    let in_transaction =
        access.as_ref().map_or(Ok(()), |access| access.transactional_id(asked.transactional_id));
    let allowed = |name| match &access {
        _ if image.queue_topic(name).is_some() => Err(ErrorCode::TopicAuthorizationFailed),
        Some(_) if is_internal(name) => Err(ErrorCode::TopicAuthorizationFailed),
        Some(access) => access.topic(name),
        None => Ok(()),
    };
    let mut found = Vec::new();
    for named in asked.topics.iter() {
        let topic = in_transaction
            .and_then(|()| allowed(named.name))
            .and_then(|()| named_topic(&image, false, (named.name, TopicId::ZERO)));
        found.extend(named.partitions.iter().map(|index| {
            named_partition(topic, index).and_then(|(_, id)| Ok(TopicPartition::new(topic?.name.clone(), id)))
        }));
    }
    let outcomes = match found.iter().cloned().collect() {
        Ok(all) => {
            add(
                shard,
                asked.transactional_id,
                Producer::new(asked.producer_id, asked.producer_epoch),
                all,
                asked.verify_only,
            )
            .await
        }
        Err(_) => found.into_iter().map(|it| it.and(Err(ErrorCode::OperationNotAttempted))).collect(),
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
