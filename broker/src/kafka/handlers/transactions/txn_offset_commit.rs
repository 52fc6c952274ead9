//! TxnOffsetCommit: offsets of a group that count if a transaction is committed.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Producer;
use net::protocol::ErrorCode;
use net::protocol::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use replication::lane::PartitionKey;
use runtime::Effects;

use crate::coordination::groups::{CommitPartition, CommitRequest, CommitTopic, Request};
use crate::kafka::access::Access;
use crate::kafka::named_topic::named_partition;
use crate::kafka::request::RequestContext;
use crate::metadata::GROUP_TOPIC;
use crate::partitions::groups::{PENDING, ask, fill_in, pending};
use crate::partitions::internal_topics::locate;
use crate::partitions::transactions::verification::{Writer, verify};
use crate::replicas::Verified;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=6;
/// From this version on clients know TRANSACTION_ABORTABLE (KIP-890).
const VERSION_ABORTABLE: i16 = 4;
/// From this version on clients add a partition to their transaction by writing to it (KIP-890).
const VERSION_IMPLICIT_ADD: i16 = VERSION_ABORTABLE + 1;
/// From this version on topics are named by id, and clients know that a group may not be found (KIP-1319).
const VERSION_TOPIC_IDS: i16 = 6;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: TxnOffsetCommitRequest<'_>,
) -> TxnOffsetCommitResponse {
    let (image, by_id) = (shard.image(), context.api_version >= VERSION_TOPIC_IDS);
    let (mut known, mut topics) = (Vec::new(), Vec::new());
    for asked in request.topics.iter() {
        let topic = Access::of(shard, context).named_topic(&image, by_id, (asked.name, asked.topic_id));
        let told = asked.partitions.iter().map(|it| TxnOffsetCommitResponsePartition {
            partition_index: it.partition_index,
            error_code: pending(named_partition(topic, it.partition_index)),
        });
        topics.push(TxnOffsetCommitResponseTopic {
            name: asked.name.to_owned(),
            topic_id: asked.topic_id,
            partitions: told.collect(),
        });
        let existing =
            asked.partitions.iter().filter(|it| named_partition(topic, it.partition_index).is_ok());
        let partitions = existing.map(|it| CommitPartition {
            partition: it.partition_index,
            offset: it.committed_offset,
            leader_epoch: it.committed_leader_epoch,
            metadata: it.committed_metadata.map(str::to_owned),
        });
        known.extend(topic.map(|topic| CommitTopic {
            name: topic.name.to_string(),
            topic_id: topic.id,
            partitions: partitions.collect(),
        }));
    }
    if known.iter().any(|topic| !topic.partitions.is_empty()) {
        let codes =
            topics.iter_mut().flat_map(|topic| &mut topic.partitions).map(|told| &mut told.error_code);
        match transaction_of(shard, &request, context.api_version).await {
            Ok(transaction) => {
                let commit = CommitRequest {
                    group_id: request.group_id.to_owned(),
                    generation_id: request.generation_id_or_member_epoch,
                    member_id: request.member_id.to_owned(),
                    group_instance_id: request.group_instance_id.map(str::to_owned),
                    retention_time_ms: None,
                    group_not_found_known: by_id,
                    transaction: Some(transaction),
                    topics: known,
                };
                let committed = ask(shard, request.group_id, Request::Commit(commit)).await.into_commit();
                fill_in(codes, committed.topics.into_iter().flat_map(|topic| topic.partitions));
            }
            Err(error) => codes.filter(|code| **code == PENDING).for_each(|code| *code = error.code()),
        }
    }
    TxnOffsetCommitResponse { throttle_time_ms: 0, topics }
}

/// Make sure that the group's partition is in the transaction.
async fn transaction_of<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    request: &TxnOffsetCommitRequest<'_>,
    version: i16,
) -> Result<(Producer, Verified), ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let (topic, partition) = locate(shard, GROUP_TOPIC, request.group_id).ok_or(ErrorCode::NotCoordinator)?;
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let writer = Writer {
        transactional_id: request.transactional_id,
        producer,
        adds: version >= VERSION_IMPLICIT_ADD,
        knows_abortable: version >= VERSION_ABORTABLE,
    };
    match verify(shard, writer, &[PartitionKey { topic, partition }]).await[0] {
        Ok(verified) => Ok((producer, verified)),
        Err(
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::KafkaStorageError,
        ) => Err(ErrorCode::NotCoordinator),
        Err(code) => Err(code),
    }
}
