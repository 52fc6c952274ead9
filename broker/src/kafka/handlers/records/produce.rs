//! Produce: appends record batches and answers when they are acknowledged.
//!
//! Everything up to the append happens in the order in which the requests of a connection arrive; only the wait for the
//! acknowledgement overlaps with the requests behind it.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{PartitionId, Producer, TopicId};
use net::protocol::ErrorCode;
use net::protocol::produce::{PartitionProduceData, ProduceRequest};
use replication::Acks;
use replication::lane::PartitionKey;
use runtime::sync::Permit;
use runtime::{Clock, Effects};

use super::produce_response::Draft;
use crate::config::delivery::reads_headers;
use crate::kafka::access::Access;
use crate::kafka::dispatch::Started;
use crate::kafka::named_topic::named_partition;
use crate::kafka::named_twice::Repeated;
use crate::kafka::reply::Reply;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::mesh::fan_out::{ByShard, Placed};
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

/// From this version on clients know TRANSACTION_ABORTABLE (KIP-890).
const VERSION_ABORTABLE: i16 = 11;
/// From this version on clients add a partition to their transaction by writing to it (KIP-890).
const VERSION_IMPLICIT_ADD: i16 = VERSION_ABORTABLE + 1;

/// From this version on topics are named by id.
const VERSION_TOPIC_IDS: i16 = 13;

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
    let (mut draft, mut by_shard, grown) = sort_out(shard, context, &request, body, acks_valid, &pass).await;
    if let Some(id) = request.transactional_id {
        by_shard = Box::pin(verify_batches(shard, id, context.api_version, by_shard)).await;
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    // Most requests make one call, which needs no list.
    let (mut last_call, mut earlier_calls) = (None, Vec::new());
    let (mut in_transit, mut in_long_line) = (false, None);
    for (target, items) in by_shard {
        in_transit |= target != shard.index;
        context.session.visit(target);
        let (line, in_line) =
            context.session.line_behind(shard.logs.append_line(items.iter().map(batch_bytes)));
        in_long_line = in_line.or(in_long_line);
        let call = append_on(shard, target, Appends { items, line, acks, timeout, pass: pass.clone() }).await;
        if let Some(earlier) = last_call.replace(call) {
            earlier_calls.push(earlier);
        }
    }
    let shard = Rc::clone(shard);
    let context = context.clone();
    let no_reply = request.acks == 0 && !planted(Mutant::AnswersUnasked);
    let pending = Box::pin(async move {
        let _kept = (in_long_line, grown);
        // The calls make progress without being polled.
        while let Some(call) = last_call.take().or_else(|| earlier_calls.pop()) {
            for Placed { place, what } in call.await {
                let what = match what {
                    // Rare, and much larger than the rest.
                    Outcome::RecordsRefused(refused) => Box::pin(name_offenders(&shard, *refused)).await,
                    what => what,
                };
                draft.fill(place, what);
            }
        }
        if no_reply {
            return draft.failure.map_or(Ok(None), |code| Err(CloseReason::FailedWithoutReply(code)));
        }
        let response = draft.finish(&shard, &context);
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
) -> (Draft, ByShard<Placed<Item>>, Vec<Permit>) {
    let image = shard.image();
    let by_id = context.api_version >= VERSION_TOPIC_IDS;
    // Each pass decodes the topics again, and most requests have only one.
    let mut others = request.topic_data.iter();
    let mut first = others.next();
    let mut places = first.map_or(0, |data| data.partition_data.len());
    for data in others.clone() {
        places += data.partition_data.len();
    }
    let mut draft = Draft::new(context.api_version, request.topic_data.len(), places);
    let mut batches = ByShard::with_capacity(places);
    let repeated = (places > 1).then(|| repeated_batches(request));
    let access = Access::of(shard, context);
    let in_transaction = request.transactional_id.map_or(Ok(()), |id| access.transactional_id(id));
    let may_reorder = context.session.is_librdkafka();
    let (mut seen, mut growth) = (0, Growth::default());
    while let Some(data) = first.take().or_else(|| others.next()) {
        let topic =
            in_transaction.and_then(|()| access.named_topic(&image, by_id, (data.name, data.topic_id)));
        let config = topic.ok().map(|topic| shard.replicas.topic_config(topic));
        let repacking = config.and_then(|config| Some((config.packing?, config.max_message_bytes)));
        let with_headers = topic.ok().filter(|topic| reads_headers(&topic.configs));
        draft.add_topic(data.name, data.topic_id, data.partition_data.len());
        for partition in data.partition_data.iter() {
            seen += 1;
            if repeated.as_ref().is_some_and(|repeated| repeated.is_superseded(seen - 1)) {
                continue;
            }
            let place = draft.add_partition(partition.index);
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
                        draft.fill(place, refusal);
                        continue;
                    }
                    if let Some(repacking) = repacking {
                        batch =
                            Box::pin(growth.repack(&shard.growth, &shard.records, batch, repacking)).await;
                    }
                    let owner = shard.owner_for_append(pass, topic_id, partition).await;
                    let what = Item { topic_id, partition, batch, transaction: None, may_reorder };
                    batches.push(owner, Placed { place, what });
                }
                Err(outcome) => draft.fill(place, outcome),
            }
        }
        if repeated.is_some() && !data.partition_data.is_empty() {
            draft.drop_empty_topic();
        }
    }
    (draft, batches, growth.finish())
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
#[inline]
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
#[inline]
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
