//! ShareAcknowledge: a member of a share group says what has become of records that it has acquired (KIP-932).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::PartitionId;
use net::protocol::ErrorCode;
use net::protocol::share_acknowledge::{
    LeaderIdAndEpoch, PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};
use replication::lane::PartitionKey;
use runtime::Effects;

use super::shares::{NO_LEADER, OPEN, acknowledge, keep_session, read_batches, take_session};
use crate::coordination::groups::{by_topic, keys_of};
use crate::kafka::request::RequestContext;
use crate::queues::sharer::Sharer;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ShareAcknowledgeRequest<'_>,
) -> ShareAcknowledgeResponse {
    let session = match request.share_session_epoch {
        OPEN => Err(ErrorCode::InvalidShareSessionEpoch),
        epoch => take_session(shard, context, (request.group_id, request.member_id), epoch),
    };
    let session = match session {
        Ok(session) => session,
        Err(code) => return ShareAcknowledgeResponse { error_code: code.code(), ..Default::default() },
    };
    let sharer = Sharer::new(shard, session.id, &session.group_id);
    let may_renew = request.is_renew_ack && sharer.may_renew;
    let said = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |of| {
            let batches = of
                .acknowledgement_batches
                .iter()
                .map(|it| (it.first_offset, it.last_offset, it.acknowledge_types));
            (
                PartitionKey { topic: topic.topic_id, partition: PartitionId(of.partition_index) },
                read_batches(batches, may_renew),
            )
        })
    });
    let codes = acknowledge(shard, context, &sharer, said.collect()).await;
    keep_session(context, session);
    let told = |key: PartitionKey| PartitionData {
        partition_index: key.partition.0,
        error_code: codes[&key].code(),
        error_message: None,
        current_leader: LeaderIdAndEpoch { leader_id: NO_LEADER.0, leader_epoch: NO_LEADER.1 },
    };
    let topics = by_topic(codes.keys()).map(|(topic_id, ids)| ShareAcknowledgeTopicResponse {
        topic_id,
        partitions: keys_of(topic_id, ids).map(told).collect(),
    });
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: sharer.lock_ms.cast_signed(),
        responses: topics.collect(),
        ..Default::default()
    }
}
