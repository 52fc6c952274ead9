//! Fetch: record batches from a given offset on, at once or when there are enough.

mod cold;
pub mod elements;
mod long_poll;
pub mod owners;
mod racks;
pub mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use model::{NodeId, PartitionId};
use net::protocol::fetch::AbortedTransaction;
use net::protocol::fetch::{
    EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use net::protocol::{ErrorCode, Records, RecordsPart};
use runtime::hash::{HashMap, MapSeed};
use runtime::{Clock, Effects};

use crate::kafka::access::Access;
use crate::kafka::cluster::{ReachableBroker, reachable};
use crate::kafka::handlers::records::fetch::long_poll::fetch_until;
use crate::kafka::handlers::records::fetch::owners::{Asked, Permitted};
use crate::kafka::handlers::records::fetch::racks::brokers_near;
use crate::kafka::handlers::records::fetch::session::{
    FetchScope, FetchWish, NEW_SESSION, NO_SESSION, PartitionKey, SessionRequest,
};
use crate::kafka::reply::{ExternalPart, FilePart, Reply};
use crate::kafka::request::{CloseReason, RequestContext};
use crate::kafka::throttle::fetch_bytes_max;
use crate::metadata::MetadataImage;
use crate::partitions::read::Part;
use crate::partitions::read::fetched::{Fetched, Limits, trim};
use crate::partitions::response_records::{RecordSource, ResponseRecords};
use crate::replicas::CurrentLeader;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 4..=18;

/// From this version on topics are named by id.
const VERSION_TOPIC_IDS: i16 = 13;

/// From this version on the response may say how the client's log or leader differs from ours.
const VERSION_HINTS: i16 = 12;

/// From here on, a follower serves a consumer, with or without a rack (KIP-392). Some clients retry at a former leader and rely on that.
const VERSION_FOLLOWERS: i16 = 11;

/// From this version on it says where to find the leaders that it names (KIP-951).
const VERSION_ENDPOINTS: i16 = 16;

/// `read_committed`.
pub(crate) const READ_COMMITTED: i8 = 1;

/// Answer one request.
///
/// # Errors
/// The response cannot be encoded.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: FetchRequest<'_>,
) -> Result<Reply<E>, CloseReason> {
    let by_id = context.api_version >= VERSION_TOPIC_IDS;
    let quota_bytes_max = fetch_bytes_max(shard, context);
    let epoch = match request.session_epoch {
        // An answer without records does not begin a session, as in Kafka.
        NEW_SESSION if quota_bytes_max.is_none() => NO_SESSION,
        epoch => epoch,
    };
    let is_foreign = shard
        .sessions
        .borrow_mut()
        .get_mut(request.session_id)
        .is_some_and(|it| it.owner != *context.session.user());
    if is_foreign && ![NEW_SESSION, NO_SESSION].contains(&epoch) {
        return refuse(context, ErrorCode::FetchSessionIdNotFound);
    }
    let session = SessionRequest { id: if is_foreign { 0 } else { request.session_id }, epoch, by_id };
    let elements = elements(&request) + shard.sessions.borrow().partitions_of(session.id);
    let Some(_room) = shard.fetch_elements.admit(elements).await else {
        return refuse(context, ErrorCode::InvalidRequest);
    };
    let wishes = wishes(&shard.image(), &request, by_id);
    let forgotten = forgotten(&request, by_id);
    let now = shard.effects.clock().now();
    let begun = shard.sessions.borrow_mut().begin(session, wishes, &forgotten, now);
    let (scope, mut wishes) = match begun {
        Ok(begun) => begun,
        Err(code) => return refuse(context, code),
    };
    if let FetchScope::Full { id } = scope
        && let Some(begun) = shard.sessions.borrow_mut().get_mut(id)
    {
        begun.owner = context.session.user().clone();
    }
    if by_id && let FetchScope::Incremental { id } = scope {
        name_topics(shard, id, &mut wishes);
    }
    let Some(quota_bytes_max) = quota_bytes_max else {
        return respond(shard, context, &scope, &wishes, Vec::new(), false);
    };
    let max_bytes = shard.config().fetch_bytes_max().min(positive(request.max_bytes)).min(quota_bytes_max);
    let limits = Limits {
        max_bytes,
        // More than may be sent is never there.
        min_bytes: positive(request.min_bytes).min(max_bytes),
        committed_only: request.isolation_level == READ_COMMITTED,
        reads_disk: true,
        knows_zstd: context.api_version >= 10,
        takes_file_ranges: !context.session.login.borrow().is_encrypted,
        from_followers: context.api_version >= VERSION_FOLLOWERS
            || [request.replica_id, request.replica_state.replica_id].contains(&DEBUGGING_REPLICA),
    };
    let access = Access::of(shard, context);
    let fetched = if request.replica_id >= 0 || request.replica_state.replica_id >= 0 {
        // Followers are served over lanes, not by Fetch.
        let code =
            access.cluster().map_or(ErrorCode::TopicAuthorizationFailed, |()| ErrorCode::NotLeaderOrFollower);
        (0..wishes.len()).map(|slot| Fetched::failed(slot, code)).collect()
    } else {
        let again = matches!(scope, FetchScope::Incremental { .. });
        let near = brokers_near(shard, context, request.rack_id);
        let asked = Asked { wishes: &wishes, by_id, again, near: near.as_ref() };
        let deadline = now + asked.wait_max(request.max_wait_ms);
        let mut fetched =
            fetch_until(shard, &context.session, &Permitted { asked, access: &access }, limits, deadline)
                .await;
        if access.is_restricted() {
            withhold_denied(&access, &shard.image(), &wishes, &mut fetched);
        }
        fetched
    };
    respond(shard, context, &scope, &wishes, trim(fetched, limits.max_bytes), limits.committed_only)
}

fn refuse<E: Effects>(context: &RequestContext, code: ErrorCode) -> Result<Reply<E>, CloseReason> {
    let response = FetchResponse { error_code: code.code(), ..FetchResponse::default() };
    Reply::encode(context, &response)
}

pub(crate) fn positive(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}

/// Partitions that a request names.
fn elements(request: &FetchRequest<'_>) -> usize {
    let asked = request.topics.iter().map(|topic| topic.partitions.len() + 1);
    let forgotten = request.forgotten_topics_data.iter().map(|topic| topic.partitions.len() + 1);
    asked.chain(forgotten).sum()
}

/// Have a session know the names of topics that were not known when their ids were first given.
fn name_topics<E: Effects>(shard: &ShardServices<E>, session: i32, wishes: &mut [FetchWish]) {
    let image = shard.image();
    for wish in wishes.iter_mut().filter(|wish| wish.topic.is_empty()) {
        if let Some(topic) = image.topic_by_id(wish.topic_id) {
            wish.topic = Arc::clone(&topic.name);
            if let Some(session) = shard.sessions.borrow_mut().get_mut(session) {
                session.name_topic(&PartitionKey::of(wish, true), &topic.name);
            }
        }
    }
}

fn wishes(image: &MetadataImage, request: &FetchRequest<'_>, by_id: bool) -> Vec<FetchWish> {
    let mut wishes = Vec::new();
    for topic in request.topics.iter() {
        let known = if by_id { image.topic_by_id(topic.topic_id) } else { image.topic(topic.topic) };
        let name = known.map_or_else(|| Arc::from(topic.topic), |known| Arc::clone(&known.name));
        let topic_id = known.map_or(topic.topic_id, |known| known.id);
        wishes.extend(topic.partitions.iter().map(|partition| FetchWish {
            topic: Arc::clone(&name),
            topic_id,
            partition: PartitionId(partition.partition),
            fetch_offset: partition.fetch_offset,
            max_bytes: partition.partition_max_bytes,
            current_leader_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
            told: None,
        }));
    }
    last_of_each(wishes, by_id)
}

/// Of a partition that is named twice the last wish counts, as in Kafka.
fn last_of_each(wishes: Vec<FetchWish>, by_id: bool) -> Vec<FetchWish> {
    if wishes.len() < 2 {
        return wishes;
    }
    let mut places = HashMap::with_capacity_and_hasher(wishes.len(), MapSeed::default());
    let mut kept: Vec<FetchWish> = Vec::with_capacity(wishes.len());
    for wish in wishes {
        let place = *places.entry(PartitionKey::of(&wish, by_id)).or_insert(kept.len());
        match kept.get_mut(place) {
            Some(earlier) => *earlier = wish,
            None => kept.push(wish),
        }
    }
    kept
}

fn forgotten(request: &FetchRequest<'_>, by_id: bool) -> Vec<PartitionKey> {
    let mut keys = Vec::new();
    for topic in request.forgotten_topics_data.iter() {
        keys.extend(topic.partitions.iter().map(|partition| {
            let wish = FetchWish {
                topic: Arc::from(topic.topic),
                topic_id: topic.topic_id,
                partition: PartitionId(partition),
                fetch_offset: 0,
                max_bytes: 0,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                told: None,
            };
            PartitionKey::of(&wish, by_id)
        }));
    }
    keys
}

fn respond<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    scope: &FetchScope,
    wishes: &[FetchWish],
    fetched: Vec<Fetched<E>>,
    committed_only: bool,
) -> Result<Reply<E>, CloseReason> {
    let by_id = context.api_version >= VERSION_TOPIC_IDS;
    let session_id = match scope {
        FetchScope::Sessionless => 0,
        FetchScope::Full { id } | FetchScope::Incremental { id } => *id,
    };
    context.session.fetch_session.set(session_id);
    let mut sessions = shard.sessions.borrow_mut();
    let mut session = sessions.get_mut(session_id);
    let (mut external, mut leaders) = (Vec::new(), BTreeSet::new());
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    for answer in fetched {
        let wish = &wishes[answer.slot];
        shard.stats.fetched_from(wish.topic_id, wish.partition, answer.bytes);
        if let Some(session) = session.as_mut() {
            let offsets = (answer.high_watermark, answer.log_start);
            let key = PartitionKey::of(wish, by_id);
            let is_news = answer.bytes > 0 || answer.preferred_reader.is_some();
            let tell = session.answered(&key, is_news, answer.trouble(), offsets);
            if !tell && matches!(scope, FetchScope::Incremental { .. }) {
                continue;
            }
        }
        let same = |last: &FetchableTopicResponse| {
            if by_id { last.topic_id == wish.topic_id } else { *last.topic == *wish.topic }
        };
        if !responses.last().is_some_and(same) {
            responses.push(FetchableTopicResponse {
                topic: wish.topic.to_string(),
                topic_id: wish.topic_id,
                partitions: Vec::new(),
            });
        }
        let hints = context.api_version >= VERSION_HINTS;
        let mut aborted: Vec<_> = answer
            .aborted
            .iter()
            .map(|it| AbortedTransaction { producer_id: it.producer_id.0, first_offset: it.first_offset.0 })
            .collect();
        // Not every client sorts them.
        aborted.sort_by_key(|it| it.first_offset);
        let mut data = partition_data(wish.partition, answer, hints, &mut external);
        data.aborted_transactions = committed_only.then_some(aborted);
        if context.api_version >= VERSION_ENDPOINTS && data.current_leader.leader_id >= 0 {
            leaders.insert(NodeId(data.current_leader.leader_id));
        }
        responses.last_mut().expect("one was just pushed").partitions.push(data);
    }
    let told =
        |ReachableBroker { id, host, port, rack, .. }| NodeEndpoint { node_id: id.0, host, port, rack };
    let node_endpoints = reachable(shard, context, leaders).into_iter().map(told).collect();
    let response = FetchResponse { session_id, responses, node_endpoints, ..FetchResponse::default() };
    Reply::encode_with_external(context, &response, external)
}

fn partition_data<E: Effects>(
    partition: PartitionId,
    answer: Fetched<E>,
    hints: bool,
    external: &mut Vec<ExternalPart<E>>,
) -> PartitionData {
    let records = external_records(answer.parts, answer.source, external);
    let epoch_trouble =
        hints && matches!(answer.error, ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower);
    PartitionData {
        partition_index: partition.0,
        error_code: answer.error.code(),
        high_watermark: answer.high_watermark,
        last_stable_offset: answer.last_stable_offset,
        log_start_offset: answer.log_start,
        diverging_epoch: answer
            .diverging
            .map_or_else(EpochEndOffset::default, |(epoch, end_offset)| EpochEndOffset { epoch, end_offset }),
        current_leader: answer
            .current_leader
            .filter(|_| epoch_trouble)
            .map_or_else(Default::default, leader_hint),
        preferred_read_replica: answer.preferred_reader.map_or(-1, |node| node.0),
        records: Some(records),
        ..PartitionData::default()
    }
}

fn leader_hint(leader: CurrentLeader) -> LeaderIdAndEpoch {
    LeaderIdAndEpoch { leader_id: leader.node.map_or(-1, |node| node.0), leader_epoch: leader.epoch.0 }
}

/// Put tokens where records stand in the response.
pub(crate) fn external_records<E: Effects>(
    parts: Vec<Part<E>>,
    source: Option<RecordSource>,
    external: &mut Vec<ExternalPart<E>>,
) -> Records {
    let mut records = Records::new();
    let mut push = |part, length| {
        external.push(part);
        records.push(RecordsPart::External {
            token: external.len() as u64 - 1,
            length: u32::try_from(length).expect("a read is bounded by fetch.max.bytes, an i32"),
        });
    };
    let mut pieces = Vec::with_capacity(parts.len());
    for part in parts {
        match part {
            Part::Memory(bytes) => pieces.push(bytes),
            Part::File { file, position, length } => {
                push(ExternalPart::File(FilePart { file, position, length }), length);
            }
        }
    }
    if let Some(source) = source.filter(|_| !pieces.is_empty()) {
        let in_memory = ResponseRecords { pieces, source };
        let length = in_memory.length() as u64;
        push(ExternalPart::Records(in_memory), length);
    }
    records
}

/// What tools call themselves that compare replicas.
const DEBUGGING_REPLICA: i32 = -2;

/// Check each topic again after the wait, during which an ACL may have been removed. This check logs the denials, once for each topic.
fn withhold_denied<E: Effects>(
    access: &Access<'_, E>,
    image: &MetadataImage,
    wishes: &[FetchWish],
    fetched: &mut [Fetched<E>],
) {
    let mut checked = BTreeMap::new();
    for answer in fetched.iter_mut().filter(|answer| answer.error != ErrorCode::UnknownTopicId) {
        let wish = &wishes[answer.slot];
        let name = image
            .topic_by_id(wish.topic_id)
            .filter(|_| wish.topic.is_empty())
            .map_or(&wish.topic, |topic| &topic.name);
        if let Err(code) = *checked.entry(name).or_insert_with(|| access.topic(name)) {
            *answer = Fetched::failed(answer.slot, code);
        }
    }
}
