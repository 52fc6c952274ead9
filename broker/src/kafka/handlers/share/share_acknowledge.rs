//! ShareAcknowledge: a member of a share group says what has become of records that it has acquired (KIP-932).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;

use model::PartitionId;
use net::protocol::ErrorCode;
use net::protocol::share_acknowledge::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};
use replication::lane::PartitionKey;
use runtime::Effects;
use serde_json::json;

use super::shares::{
    Acknowledgements, OPEN, acknowledge, check_exists, check_readable, keep_session, leader_hint,
    read_batches, take_session,
};
use crate::coordination::groups::{by_topic, keys_of};
use crate::kafka::access::Access;
use crate::kafka::cluster::{ReachableBroker, reachable};
use crate::kafka::request::RequestContext;
use crate::queues::sharer::Sharer;
use crate::queues::shares;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Millrace's own session epoch: the request has no session, and its batches name finished records that the group is to get again.
const REDRIVE: i32 = -2;
/// The most offsets in such a request.
const REDRIVE_MAX: usize = 10_000;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ShareAcknowledgeRequest<'_>,
) -> ShareAcknowledgeResponse {
    let session = match request.share_session_epoch {
        REDRIVE if request.group_id.is_some() && request.member_id.is_none() => {
            return respond(shard, context, &Box::pin(redrive(shard, context, &request)).await, 0);
        }
        OPEN => Err(ErrorCode::InvalidShareSessionEpoch),
        epoch => take_session(shard, context, (request.group_id, request.member_id), epoch),
    };
    let session = match session {
        Ok(session) => session,
        Err(code) => return ShareAcknowledgeResponse { error_code: code.code(), ..Default::default() },
    };
    let sharer = Sharer::new(shard, session.id, &session.group_id);
    let codes =
        acknowledge(shard, context, &sharer, read(&request, request.is_renew_ack && sharer.may_renew)).await;
    keep_session(context, session);
    respond(shard, context, &codes, sharer.lock_ms)
}

fn read(request: &ShareAcknowledgeRequest<'_>, may_renew: bool) -> Acknowledgements {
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
    said.collect()
}

async fn redrive<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &ShareAcknowledgeRequest<'_>,
) -> BTreeMap<PartitionKey, ErrorCode> {
    let (image, mut codes, mut left) = (shard.image(), BTreeMap::new(), REDRIVE_MAX);
    for (key, said) in read(request, false) {
        let redriven = async {
            check_readable(&Access::of(shard, context), &image, key)
                .and_then(|()| check_exists(&image, key))?;
            let offsets = said.into_iter().flatten().flat_map(|it| it.offsets).map(i64::cast_unsigned);
            let offsets: Vec<_> = offsets.take(left + 1).collect();
            let is_valid = (1..=left).contains(&offsets.len());
            left = left.saturating_sub(offsets.len());
            let group = request.group_id.filter(|_| is_valid).ok_or(ErrorCode::InvalidRequest)?;
            let records = offsets.len();
            shares::redrive(shard, (group, key), offsets).await.inspect(|_| {
                let topic = image.topic_by_id(key.topic).map(|it| &*it.name);
                Access::of(shard, context).audit("records_redriven", || json!({"group": group, "topic": topic, "partition": key.partition.0, "records": records}));
            })
        };
        codes.insert(key, redriven.await.err().unwrap_or(ErrorCode::None));
    }
    codes
}

fn respond<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    codes: &BTreeMap<PartitionKey, ErrorCode>,
    lock_ms: u32,
) -> ShareAcknowledgeResponse {
    let mut leaders = BTreeSet::new();
    let mut told = |key: PartitionKey| {
        let error_code = codes[&key].code();
        let (leader_id, leader_epoch) = leader_hint(shard, key, &[error_code], &mut leaders);
        let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        PartitionData { partition_index: key.partition.0, error_code, error_message: None, current_leader }
    };
    let endpoint =
        |ReachableBroker { id, host, port, rack, .. }| NodeEndpoint { node_id: id.0, host, port, rack };
    let topics = by_topic(codes.keys()).map(|(topic_id, ids)| ShareAcknowledgeTopicResponse {
        topic_id,
        partitions: keys_of(topic_id, ids).map(&mut told).collect(),
    });
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: lock_ms.cast_signed(),
        responses: topics.collect(),
        node_endpoints: reachable(shard, context, leaders).into_iter().map(endpoint).collect(),
        ..Default::default()
    }
}
