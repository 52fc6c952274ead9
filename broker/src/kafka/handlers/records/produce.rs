//! Produce: appends record batches and answers when they are acknowledged.
//!
//! Everything up to the append happens in the order in which the requests of a connection arrive; only the wait for the
//! acknowledgement overlaps with the requests behind it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use model::{PartitionId, Producer, TopicId};
use net::protocol::ErrorCode;
use net::protocol::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use replication::Acks;
use replication::lane::PartitionKey;
use runtime::sync::Permit;
use runtime::{Clock, Effects};

use crate::config::delivery::reads_headers;
use crate::kafka::access::Access;
use crate::kafka::cluster::{ReachableBroker, reachable};
use crate::kafka::dispatch::Started;
use crate::kafka::named_topic::named_partition;
use crate::kafka::named_twice::Repeated;
use crate::kafka::reply::Reply;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::mesh::fan_out::{ByShard, FanOut, Placed};
use crate::metadata::{TopicImage, is_internal};
use crate::mutant::{Mutant, planted};
pub use crate::partitions::append::{Appends, Outcome};
use crate::partitions::append::{InTransaction, Item, append_on, batch_bytes, name_offenders};
use crate::partitions::transactions::verification::{Writer, verify};
use crate::queues::streams::check_headers;
use crate::shard::append_gate::Pass;
use crate::shard::growth::Growth;
use crate::shard::services::ShardServices;

/// Advertised from 0 on because old librdkafka drops compression otherwise (KAFKA-18659); bodies below 3 are refused.
pub const VERSIONS: RangeInclusive<i16> = 0..=13;

/// The versions whose body can be read.
pub(crate) const VERSIONS_READ: RangeInclusive<i16> = 3..=13;

/// Zstandard came with this version (KIP-110).
const VERSION_ZSTD: i16 = 7;

/// From this version on the response may say who leads now (KIP-951).
const VERSION_HINTS: i16 = 10;
/// From this version on clients know TRANSACTION_ABORTABLE (KIP-890).
const VERSION_ABORTABLE: i16 = 11;
/// From this version on clients add a partition to their transaction by writing to it (KIP-890).
const VERSION_IMPLICIT_ADD: i16 = VERSION_ABORTABLE + 1;

/// From this version on topics are named by id.
const VERSION_TOPIC_IDS: i16 = 13;

/// From this version on the response names the records that broke a rule (KIP-467).
const VERSION_RECORD_ERRORS: i16 = 8;

/// A topic of the request, and those of its partitions that are answered.
struct TopicSlots {
    name: String,
    topic_id: TopicId,
    partitions: Vec<i32>,
}

/// Start a produce request: when this completes, its batches are appended or on their way, in order. `granted` is kept
/// until the client has taken the answer.
pub(crate) async fn start<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ProduceRequest<'_>,
    granted: Vec<Permit>,
    body: &Bytes,
) -> Started<E> {
    let (acks, acks_valid) = match request.acks {
        0 => (None, true),
        1 => (Some(Acks::Leader), true),
        -1 => (Some(Acks::All), true),
        _ => (None, false),
    };
    let pass = shard.current.append_gate.pass();
    let (topics, batches, grown) = sort_out(shard, context, &request, body, acks_valid, &pass).await;
    let (by_shard, mut outcomes) = batches.split();
    let by_shard = match request.transactional_id {
        Some(id) => Box::pin(verify_batches(shard, id, context.api_version, by_shard)).await,
        None => by_shard,
    };
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let in_transit = by_shard.groups().iter().any(|(target, _)| *target != shard.index);
    let mut calls = Vec::with_capacity(by_shard.groups().len());
    let mut in_long_lines = Vec::new();
    for (target, items) in by_shard {
        context.session.visit(target);
        let line = shard.logs.append_line(items.iter().map(batch_bytes));
        let (line, in_long_line) = context.session.line_behind(line);
        in_long_lines.extend(in_long_line);
        calls
            .push(append_on(shard, target, Appends { items, line, acks, timeout, pass: pass.clone() }).await);
    }
    let shard = Rc::clone(shard);
    let context = context.clone();
    let no_reply = request.acks == 0 && !planted(Mutant::AnswersUnasked);
    let pending = Box::pin(async move {
        let _kept = (in_long_lines, grown);
        let answers = match calls.len() {
            1 => calls.remove(0).await,
            _ => join_all(calls).await.into_iter().flatten().collect(),
        };
        for Placed { place, what } in answers {
            let what = match what {
                // Rare, and much larger than the rest.
                Outcome::RecordsRefused(refused) => Box::pin(name_offenders(&shard, *refused)).await,
                what => what,
            };
            outcomes.fill([Placed { place, what }]);
        }
        let outcomes = outcomes.complete();
        if no_reply {
            let failed = outcomes.iter().find_map(|outcome| match outcome {
                Outcome::Failed { code, .. } => Some(*code),
                Outcome::Appended { .. } | Outcome::RecordsRefused(_) => None,
            });
            return failed.map_or(Ok(None), |code| Err(CloseReason::FailedWithoutReply(code)));
        }
        let response = respond(&shard, &context, topics, outcomes);
        Reply::encode(&context, &response).map(|reply| Some(reply.keeping(granted)))
    });
    Started { pending, in_transit }
}

/// Look at the records of every batch, on the shard that received them, and find its owner; whoever sent a batch that takes
/// long waits for it. What has no owner gets its error at once.
async fn sort_out<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    request: &ProduceRequest<'_>,
    body: &Bytes,
    acks_valid: bool,
    pass: &Pass,
) -> (Vec<TopicSlots>, FanOut<Item, Outcome>, Vec<Permit>) {
    let image = shard.image();
    let by_id = context.api_version >= VERSION_TOPIC_IDS;
    let mut topics = Vec::with_capacity(request.topic_data.len());
    // Each pass decodes the topics again, and most requests have only one.
    let mut others = request.topic_data.iter();
    let topic_data = others.next().into_iter().chain(others);
    let places = topic_data.clone().map(|data| data.partition_data.len()).sum();
    let mut batches = FanOut::with_capacity(places);
    let repeated = if places > 1 { repeated_batches(request) } else { Repeated::default() };
    let access = Access::of(shard, context);
    let in_transaction = request.transactional_id.map_or(Ok(()), |id| access.transactional_id(id));
    let may_reorder = context.session.is_librdkafka();
    let (mut place, mut growth) = (0, Growth::default());
    for data in topic_data {
        let topic =
            in_transaction.and_then(|()| access.named_topic(&image, by_id, (data.name, data.topic_id)));
        let partitions = Vec::with_capacity(data.partition_data.len());
        let config = topic.ok().map(|topic| shard.replicas.topic_config(topic));
        let repacking = config.and_then(|config| Some((config.packing?, config.max_message_bytes)));
        let with_headers = topic.ok().filter(|topic| reads_headers(&topic.configs));
        let mut slots = TopicSlots { name: data.name.to_owned(), topic_id: data.topic_id, partitions };
        for partition in data.partition_data.iter() {
            place += 1;
            if repeated.is_superseded(place - 1) {
                continue;
            }
            slots.partitions.push(partition.index);
            let item = if acks_valid {
                check_item(context, request.transactional_id, topic, &partition, body)
            } else {
                Err(Outcome::refused(ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or -1 (all)"))
            };
            match keep_order(shard, (data.name, data.topic_id), &partition, item) {
                Ok((topic_id, partition, records)) => {
                    let mut batch = shard.records.check(records).await;
                    if let Some(topic) = with_headers
                        && let Err(refusal) = Box::pin(check_headers(shard, topic, &batch)).await
                    {
                        batches.answer(refusal);
                        continue;
                    }
                    if let Some(repacking) = repacking {
                        batch =
                            Box::pin(growth.repack(&shard.growth, &shard.records, batch, repacking)).await;
                    }
                    batches.ask(
                        shard.owner_for_append(pass, topic_id, partition).await,
                        Item { topic_id, partition, batch, transaction: None, may_reorder },
                    );
                }
                Err(outcome) => batches.answer(outcome),
            }
        }
        if !slots.partitions.is_empty() || data.partition_data.is_empty() {
            topics.push(slots);
        }
    }
    (topics, batches, growth.finish())
}

/// Note with the batches of a transaction what its coordinator says. They have to be of one producer.
async fn verify_batches<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    transactional_id: &str,
    version: i16,
    mut items: ByShard<Placed<Item>>,
) -> ByShard<Placed<Item>> {
    let producer_of = |item: &Item| {
        model::RecordBatch::parse(item.batch.bytes())
            .ok()
            .filter(model::RecordBatch::is_transactional)
            .map(|it| Producer::of(&it))
    };
    let of_transaction: Vec<_> =
        items.iter_mut().filter_map(|item| Some((producer_of(&item.what)?, &mut item.what))).collect();
    let Some(&(producer, _)) = of_transaction.first() else { return items };
    let keys: Vec<_> = of_transaction
        .iter()
        .map(|(_, it)| PartitionKey { topic: it.topic_id, partition: it.partition })
        .collect();
    let writer = Writer {
        transactional_id,
        producer,
        adds: version >= VERSION_IMPLICIT_ADD,
        knows_abortable: version >= VERSION_ABORTABLE,
    };
    let told = match of_transaction.iter().all(|(other, _)| *other == producer) {
        true => verify(shard, writer, &keys).await,
        false => vec![Err(ErrorCode::InvalidProducerIdMapping); keys.len()],
    };
    for ((_, item), verified) in of_transaction.into_iter().zip(told) {
        let has_forerunner = version >= VERSION_IMPLICIT_ADD
            && model::RecordBatch::parse(item.batch.bytes()).is_ok_and(|it| it.base_sequence().0 != 0);
        item.transaction = Some(Box::new(InTransaction { producer, verified, has_forerunner }));
    }
    items
}

/// One batch of the request and whose it is, unless it is refused whatever the log says.
fn check_item(
    context: &RequestContext,
    transactional_id: Option<&str>,
    topic: Result<&Arc<TopicImage>, ErrorCode>,
    data: &PartitionProduceData<'_>,
    body: &Bytes,
) -> Result<(TopicId, PartitionId, Bytes), Outcome> {
    let (topic_id, partition) = named_partition(topic, data.index).map_err(Outcome::failed)?;
    let is_internal = topic.is_ok_and(|topic| is_internal(&topic.name));
    let is_for_queues = topic.is_ok_and(|topic| topic.is_for_queues());
    if is_for_queues || (is_internal && context.client_id.as_deref() != Some("__admin_client")) {
        return Err(Outcome::failed(ErrorCode::InvalidTopicException));
    }
    let records = check_records(context.api_version, transactional_id, data.records)?;
    Ok((topic_id, partition, body.slice_ref(records)))
}

/// Refuse a batch that would overtake one that was refused a moment ago, when this broker did not know the partition yet.
fn keep_order<E: Effects, T>(
    shard: &ShardServices<E>,
    (name, topic_id): (&str, TopicId),
    data: &PartitionProduceData<'_>,
    item: Result<T, Outcome>,
) -> Result<T, Outcome> {
    let (to, batch) = ((name, topic_id, data.index), data.records.unwrap_or_default());
    let (mut unrouted, now) = (shard.replicas.unrouted.borrow_mut(), shard.effects.clock().recently());
    match &item {
        Ok(_) if !unrouted.admit(to, batch, now) => {
            let message = "an earlier batch of this producer was rejected and must be retried first";
            return Err(Outcome::refused(ErrorCode::NotEnoughReplicas, message));
        }
        Err(Outcome::Failed { code, .. }) if code.is_retriable() => unrouted.note_refused(to, batch, now),
        _ => {}
    }
    item
}

/// Partitions with several batches: of those Kafka takes the last.
fn repeated_batches(request: &ProduceRequest<'_>) -> Repeated {
    let named = request.topic_data.iter().flat_map(|data| {
        data.partition_data.iter().map(move |partition| (partition.index, data.topic_id, data.name))
    });
    Repeated::of(named)
}

/// The rules that depend on the request rather than on the log.
fn check_records<'a>(
    version: i16,
    transactional_id: Option<&str>,
    records: Option<&'a [u8]>,
) -> Result<&'a [u8], Outcome> {
    let Some(records) = records.filter(|records| !records.is_empty()) else {
        return Err(Outcome::refused(
            ErrorCode::InvalidRecord,
            format!(
                "Produce requests with version {version} must have at least one record batch per partition"
            ),
        ));
    };
    let batch = model::RecordBatch::parse(records);
    if batch.as_ref().is_ok_and(model::RecordBatch::is_transactional) && transactional_id.is_none() {
        return Err(Outcome::failed(ErrorCode::TransactionalIdAuthorizationFailed));
    }
    if let Ok(batch) = batch
        && batch.compression() == Some(model::Compression::Zstd)
        && version < VERSION_ZSTD
    {
        return Err(Outcome::refused(
            ErrorCode::UnsupportedCompressionType,
            format!("Produce requests with version {version} are not allowed to use ZStandard compression"),
        ));
    }
    Ok(records)
}

fn respond<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    topics: Vec<TopicSlots>,
    outcomes: Vec<Outcome>,
) -> ProduceResponse {
    let mut outcomes = outcomes.into_iter();
    let (image, mut leaders) = (shard.image(), BTreeSet::new());
    let mut responses = Vec::with_capacity(topics.len());
    for TopicSlots { name, topic_id, partitions } in topics {
        let known = || if topic_id.is_zero() { image.topic(&name) } else { image.topic_by_id(topic_id) };
        let answer = |(index, outcome): (i32, Outcome)| {
            let mut response = partition_response(context.api_version, index, outcome);
            if context.api_version >= VERSION_HINTS
                && response.error_code == ErrorCode::NotLeaderOrFollower.code()
                && shard.replicas.has_lease()
                && let Some(partition) = known().and_then(|topic| topic.partition(PartitionId(index)))
            {
                leaders.insert(partition.leader);
                let (leader_id, leader_epoch) = (partition.leader.0, partition.leader_epoch.0);
                response.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
            response
        };
        let partition_responses = partitions.into_iter().zip(&mut outcomes).map(answer).collect();
        responses.push(TopicProduceResponse { name, topic_id, partition_responses });
    }
    let told =
        |ReachableBroker { id, host, port, rack, .. }| NodeEndpoint { node_id: id.0, host, port, rack };
    let node_endpoints = reachable(shard, context, leaders).into_iter().map(told).collect();
    ProduceResponse { responses, throttle_time_ms: 0, node_endpoints }
}

fn partition_response(version: i16, index: i32, outcome: Outcome) -> PartitionProduceResponse {
    let mut response = PartitionProduceResponse {
        index,
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        current_leader: LeaderIdAndEpoch::default(),
        ..PartitionProduceResponse::default()
    };
    match outcome {
        Outcome::Appended { base_offset, log_append_time, log_start } => {
            response.base_offset = base_offset.0;
            response.log_append_time_ms = log_append_time;
            response.log_start_offset = log_start.0;
        }
        Outcome::Failed { code, message, records } => {
            response.error_code = code.code();
            if version >= VERSION_RECORD_ERRORS {
                let named = |(batch_index, message)| BatchIndexAndErrorMessage {
                    batch_index,
                    batch_index_error_message: Some(message),
                };
                response.record_errors = records.into_iter().map(named).collect();
            }
            response.error_message = message;
        }
        Outcome::RecordsRefused(_) => unreachable!("its records have been named"),
    }
    response
}
