//! ShareFetch: a member of a share group acknowledges records and acquires more (KIP-932).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, maybe_done};
use model::{PartitionId, TopicId};
use net::protocol::ErrorCode;
use net::protocol::share_fetch::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchRequest, ShareFetchResponse,
    ShareFetchableTopicResponse,
};
use replication::lane::PartitionKey;
use runtime::sync::Permit;
use runtime::{Clock, Effects, Monotonic};

use super::shares::{
    Acknowledgements, CLOSE, OPEN, PARTITIONS_AT_ONCE, acknowledge, add, check_exists, check_readable,
    keep_session, leader_hint, leave, read_batches, take_session,
};
use crate::coordination::groups::keys_of;
use crate::coordination::shares::AcknowledgeType;
use crate::kafka::access::Access;
use crate::kafka::cluster::{ReachableBroker, reachable};
use crate::kafka::handlers::records::fetch::{external_records, positive};
use crate::kafka::reply::Reply;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::kafka::throttle::fetch_bytes_max;
use crate::listeners::share_session::ShareSession;
use crate::partitions::read::Part;
use crate::partitions::response_records::ResponseRecords;
use crate::queues::acquire::{Acquisition, Delivered};
use crate::queues::sharer::Sharer;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// `share.acquire.mode=record_limit`.
const RECORD_LIMIT: i8 = 1;

type Found = Vec<(PartitionKey, Result<Delivered, ErrorCode>)>;

/// Answer one request; what was `granted` for its acknowledgements is given back before it waits for records.
pub(crate) async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ShareFetchRequest<'_>,
    granted: Vec<Permit>,
) -> Result<Reply<E>, CloseReason> {
    let named = || {
        request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |it| {
                (
                    PartitionKey { topic: topic.topic_id, partition: PartitionId(it.partition_index) },
                    it.acknowledgement_batches,
                )
            })
        })
    };
    let (epoch, mut said) =
        (request.share_session_epoch, named().filter(|(_, batches)| !batches.is_empty()).peekable());
    let session = if epoch == OPEN && said.peek().is_some() {
        Err(ErrorCode::InvalidRequest)
    } else {
        take_session(shard, context, (request.group_id, request.member_id), epoch)
    };
    let mut session = match session {
        Ok(session) => session,
        Err(code) => {
            return Reply::encode(
                context,
                &ShareFetchResponse { error_code: code.code(), ..ShareFetchResponse::default() },
            );
        }
    };
    let (sharer, arrived) = (Sharer::new(shard, session.id, &session.group_id), shard.effects.clock().now());
    let said: Acknowledgements = said
        .map(|(key, batches)| {
            (
                key,
                read_batches(
                    batches.iter().map(|it| (it.first_offset, it.last_offset, it.acknowledge_types)),
                    request.is_renew_ack && sharer.may_renew,
                ),
            )
        })
        .collect();
    let releases = said.values().flatten().flatten().any(|it| it.types.contains(&AcknowledgeType::Release));
    // A take could overtake a later round, and lock an expired record again that this response then confirms as accepted.
    let needs_rounds = said.len() > PARTITIONS_AT_ONCE;
    let mut acknowledging = Box::pin(maybe_done(async {
        let _granted = granted;
        acknowledge(shard, context, &sharer, said).await
    }));
    // Released records come first in this very response. Other acknowledgements share a commit with the take.
    if releases || needs_rounds || !shard.image().has_bridges() {
        acknowledging.as_mut().await;
    }
    let fetching = Box::pin(async {
        let added = update_session(shard, context, &request, named().map(|(key, _)| key), &mut session);
        add(shard, &sharer, added).await;
        fetch(shard, context, &request, &mut session, &sharer, arrived).await
    });
    let ((), mut found) = join(acknowledging.as_mut(), fetching).await;
    let (mut codes, access) =
        (acknowledging.as_mut().take_output().unwrap_or_default(), Access::of(shard, context));
    for (key, _) in named() {
        codes.entry(key).or_insert(ErrorCode::None);
    }
    // An ACL may have been removed during the wait. The locks of records that are withheld then expire.
    for (key, delivered) in
        found.iter_mut().filter(|(_, delivered)| delivered.is_ok() && access.is_restricted())
    {
        if let Err(code) = check_readable(&access, &shard.image(), *key) {
            *delivered = Err(code);
        }
    }
    keep_session(context, session);
    respond(shard, context, &sharer, codes, found)
}

/// Add the named partitions to the session and remove the forgotten ones. Returns those that it has to enter.
fn update_session<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &ShareFetchRequest<'_>,
    named: impl Iterator<Item = PartitionKey>,
    session: &mut ShareSession,
) -> Vec<PartitionKey> {
    let mut added: Vec<_> =
        named.filter(|key| session.fetched.insert(*key) && session.epoch != CLOSE).collect();
    for key in request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| keys_of(topic.topic_id, topic.partitions.iter()))
    {
        session.fetched.remove(&key);
    }
    let (image, access) = (shard.image(), Access::of(shard, context));
    added.retain(|key| image.topic_by_id(key.topic).is_none_or(|topic| access.has_topic(&topic.name)));
    session.entered.extend(&added);
    added
}

/// Partitions that a session keeps although they do not exist: this broker may be yet to hear of them.
const UNKNOWN_MAX: usize = 1_000;

async fn fetch<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &ShareFetchRequest<'_>,
    session: &mut ShareSession,
    sharer: &Sharer,
    arrived: Monotonic,
) -> Found {
    let image = shard.image();
    let (mut keys, mut unknown) = (Vec::new(), Found::new());
    session.fetched.retain(|key| {
        let exists = check_readable(&Access::of(shard, context), &image, *key)
            .and_then(|()| check_exists(&image, *key));
        exists.map_or_else(|code| unknown.push((*key, Err(code))), |()| keys.push(*key));
        exists.is_ok() || unknown.len() <= UNKNOWN_MAX
    });
    leave(shard, sharer, session.entered.extract_if(.., |key| image.partition(*key).is_none()).collect())
        .await;
    let wants_records = session.epoch != CLOSE && !request.is_renew_ack && request.max_records > 0;
    let Some(quota) = fetch_bytes_max(shard, context).filter(|_| wants_records) else { return unknown };
    session.entered.extend(&keys);
    // The first may take all.
    let turn = (shard.effects.random() >> 32) as usize % keys.len().max(1);
    keys.rotate_left(turn);
    let acquisition = Acquisition {
        sharer: sharer.clone(),
        records_left: positive(request.max_records),
        bytes_left: positive(request.max_bytes)
            .min(quota)
            .min(shard.config().fetch_bytes_max())
            .clamp(1, shard.fetch_memory.allowance_bytes()),
        arrived,
        whole_batches: request.share_acquire_mode != RECORD_LIMIT,
        wake_at: shard.effects.clock().now()
            + Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)),
        found: Vec::new(),
        has_records: false,
    };
    let min_bytes = positive(request.min_bytes.min(request.max_bytes));
    unknown.extend(acquisition.run(shard, &context.session, &keys, min_bytes).await.found);
    unknown
}

fn respond<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    sharer: &Sharer,
    codes: BTreeMap<PartitionKey, ErrorCode>,
    found: Found,
) -> Result<Reply<E>, CloseReason> {
    let blank =
        |key: &PartitionKey| PartitionData { partition_index: key.partition.0, ..PartitionData::default() };
    let mut told: BTreeMap<_, _> = codes
        .into_iter()
        .map(|(key, code)| (key, PartitionData { acknowledge_error_code: code.code(), ..blank(&key) }))
        .collect();
    let mut external = Vec::new();
    for (key, delivered) in BTreeMap::from_iter(found) {
        let data = told.entry(key).or_insert_with_key(blank);
        match delivered {
            Ok((records, acquired)) => {
                let fetched = records.iter().map(ResponseRecords::length).sum();
                shard.stats.fetched_from(key.topic, key.partition, fetched);
                for ResponseRecords { pieces, source } in records {
                    let added = external_records(
                        pieces.into_iter().map(Part::Memory).collect(),
                        Some(source),
                        &mut external,
                    );
                    added.parts().iter().for_each(|part| data.records.push(part.clone()));
                }
                data.acquired_records.extend(acquired.into_iter().map(|(offsets, count)| AcquiredRecords {
                    first_offset: offsets.start,
                    last_offset: offsets.end - 1,
                    delivery_count: count.into(),
                }));
            }
            Err(code) => data.error_code = code.code(),
        }
    }
    let mut topics: BTreeMap<TopicId, Vec<_>> = BTreeMap::new();
    let mut leaders = BTreeSet::new();
    for (key, mut data) in told {
        let (leader_id, leader_epoch) =
            leader_hint(shard, key, &[data.error_code, data.acknowledge_error_code], &mut leaders);
        data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        topics.entry(key.topic).or_default().push(data);
    }
    let endpoint =
        |ReachableBroker { id, host, port, rack, .. }| NodeEndpoint { node_id: id.0, host, port, rack };
    let responses = topics
        .into_iter()
        .map(|(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions })
        .collect();
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: sharer.lock_ms.cast_signed(),
        responses,
        node_endpoints: reachable(shard, context, leaders).into_iter().map(endpoint).collect(),
        ..ShareFetchResponse::default()
    };
    Reply::encode_with_external(context, &response, external)
}
