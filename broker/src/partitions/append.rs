//! Appends batches to partitions that this broker leads, on the shards that own them, and waits for their acknowledgement.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::future::{Either, join_all};
use model::{ErrorCode, LeaderEpoch, Offset, PartitionId, Producer, TopicId};
use replication::Acks;
use runtime::{Clock, Effects};
use storage::{AppendError, AppendLine, ClientBatch, LogManager, RecordRules};

use crate::mesh::fan_out::{ByShard, Placed};
use crate::partitions::errors::{append_error_code, broken_rules_code, partition_error_code};
use crate::replicas::writer::is_writable_soon;
use crate::replicas::{AckWait, Partition, PartitionError, SentBatch, Verified};
use crate::shard::append_gate::Pass;
use crate::shard::services::ShardServices;
use crate::shard::shard_message::ShardMessage;

/// One partition's batch, on its way to the shard that owns the partition.
pub(crate) struct Item {
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) batch: ClientBatch,
    pub(crate) transaction: Option<Box<InTransaction>>,
    /// Its client may send batches out of order for a moment, and duplicates records if that is reported to it.
    pub(crate) may_reorder: bool,
}

/// What is known of a batch of a transaction.
pub(crate) struct InTransaction {
    pub(crate) producer: Producer,
    /// What its coordinator says.
    pub(crate) verified: Result<Verified, ErrorCode>,
    /// Its producer counts from 0 in each transaction (KIP-890), and this is not 0.
    pub(crate) has_forerunner: bool,
}

impl InTransaction {
    fn admit<E: Effects>(&self, partition: &Partition<E>) -> Result<bool, ErrorCode> {
        let verified = self.verified?;
        if self.has_forerunner && partition.log.active_producer(self.producer.id).is_none() {
            return Err(ErrorCode::OutOfOrderSequenceNumber);
        }
        Ok(partition.admit(self.producer, verified))
    }
}

/// What one shard is to append of a request, and how.
pub struct Appends {
    pub(crate) items: Vec<Placed<Item>>,
    pub(crate) line: AppendLine,
    pub(crate) acks: Option<Acks>,
    pub(crate) timeout: Duration,
    pub(crate) pass: Pass,
}

/// What became of one partition's batch.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// It is in the log, and acknowledged.
    Appended {
        /// The offset of its first record.
        base_offset: Offset,
        /// The time that its records were given, or -1 if they keep their own.
        log_append_time: i64,
        /// The first offset of the log.
        log_start: Offset,
    },
    /// It is not, or not known to be.
    Failed {
        /// Why.
        code: ErrorCode,
        /// Why, in words.
        message: Option<String>,
        /// The records that broke a rule, and which.
        records: Vec<(i32, String)>,
    },
    /// Some records break a rule of the topic; which ones is found out where the batch came from.
    RecordsRefused(Box<(ClientBatch, RecordRules)>),
}

impl Outcome {
    pub(crate) const fn failed(code: ErrorCode) -> Self {
        Self::Failed { code, message: None, records: Vec::new() }
    }

    pub(crate) fn refused(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::Failed { code, message: Some(message.into()), records: Vec::new() }
    }
}

/// Find out which records of a refused batch break a rule.
pub(crate) async fn name_offenders<E: Effects>(
    shard: &ShardServices<E>,
    (batch, rules): (ClientBatch, RecordRules),
) -> Outcome {
    let offenders = shard.records.offenders(&batch, rules).await;
    let code = broken_rules_code(offenders.iter().map(|(_, rule)| *rule));
    let records: Vec<(i32, String)> =
        offenders.into_iter().map(|(index, rule)| (index, rule.to_string())).collect();
    let first = records.first().map(|(index, rule)| format!("; record {index}: {rule}"));
    let message = format!("one or more records have been rejected{}", first.unwrap_or_default());
    Outcome::Failed { code, message: Some(message), records }
}

/// Send the items to their shard, in order; the returned future yields their outcomes.
pub(crate) async fn append_on<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    target: usize,
    appends: Appends,
) -> impl Future<Output = Vec<Placed<Outcome>>> + use<E> {
    if target == shard.index {
        return Either::Left(append(shard, appends).await);
    }
    Either::Right(shard.calls.ask(target, |to| ShardMessage::Append(appends, to)).await)
}

pub(crate) fn batch_bytes(item: &Placed<Item>) -> usize {
    item.what.batch.bytes().len()
}

/// Append the items before it returns; the returned future waits for their acknowledgement. Log directories do not wait for
/// each other.
pub(crate) async fn append<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    appends: Appends,
) -> impl Future<Output = Vec<Placed<Outcome>>> + use<E> {
    shard
        .replicas
        .opened_in_order(appends.items.iter().map(|it| (it.what.topic_id, it.what.partition)))
        .await;
    match shard.logs.all() {
        [only] => Either::Left(append_to(shard, only, appends).await),
        _ => Either::Right(Box::pin(Box::pin(append_to_each(shard, appends)).await)),
    }
}

/// As [`append`], on a shard with several log directories.
async fn append_to_each<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    appends: Appends,
) -> impl Future<Output = Vec<Placed<Outcome>>> + use<E> {
    let directories = shard.logs.all();
    let Appends { items, line, acks, timeout, pass } = appends;
    let mut by_directory = ByShard::default();
    for item in items {
        let partition = shard.replicas.hosted(item.what.topic_id, item.what.partition);
        let directory = partition.and_then(|partition| shard.logs.place_of(&partition.log));
        by_directory.push(directory.unwrap_or(0), item);
    }
    let appends = by_directory.into_iter().map(|(directory, items)| {
        append_to(shard, &directories[directory], Appends { items, line, acks, timeout, pass: pass.clone() })
    });
    // All of them queue for their turns at once, so that appends stay in order.
    let answers = join_all(appends).await;
    async move { join_all(answers).await.into_iter().flatten().collect() }
}

/// Append the items to logs of one directory before it returns, in order, as its memory has room for them.
async fn append_to<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    directory: &LogManager<E>,
    Appends { items, line, acks, timeout, pass: _pass }: Appends,
) -> impl Future<Output = Vec<Placed<Outcome>>> + use<E> {
    let mut turn = directory.append_turn(line).await;
    let clock = shard.effects.clock();
    let wait = AckWait::new();
    let mut outcomes = Vec::with_capacity(items.len());
    let mut rest = &items[..];
    while !rest.is_empty() {
        let admitted = turn.admitted(rest.iter().map(batch_bytes)).await;
        let now = clock.unix_ms();
        let (first, behind) = rest.split_at(admitted);
        for item in first {
            let what = append_one(shard, &item.what, acks, &wait, outcomes.len(), now);
            outcomes.push(Placed { place: item.place, what });
        }
        rest = behind;
    }
    // As in Kafka, the time for acknowledgements does not run while batches wait to be appended.
    wait.give_up_at(clock.recently() + timeout);
    poll_fn(move |context| {
        for (index, error) in ready!(wait.poll(context)) {
            outcomes[index].what = Outcome::failed(partition_error_code(&error));
        }
        Poll::Ready(std::mem::take(&mut outcomes))
    })
}

/// Append one batch, and remember it if it is refused: nothing that was sent behind it
/// may take its place.
#[inline]
fn append_one<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    item: &Item,
    acks: Option<Acks>,
    wait: &Rc<AckWait>,
    index: usize,
    now: i64,
) -> Outcome {
    let to = (item.topic_id, item.partition);
    let Some(sent) = SentBatch::parse(to, item.batch.bytes()) else {
        return append_to_log(shard, item, acks, wait, index, now);
    };
    let starts = &shard.replicas.producer_starts;
    // Only the current leader can tell: another broker may have accepted the earlier batch since it was refused here.
    let is_unknown = || {
        shard.replicas.led(to.0, to.1, LeaderEpoch::NONE).is_ok_and(|partition| {
            !shard.replicas.may_be_deposed(&partition) && !partition.log.knows_producer(sent.producer)
        })
    };
    let time = shard.effects.clock().recently();
    let overtaking = |code| {
        Outcome::refused(
            code,
            format!("an earlier batch of producer {} was rejected and must be retried first", sent.producer),
        )
    };
    let outcome = if starts.borrow().is_overtaking(&sent, time) && is_unknown() {
        overtaking(ErrorCode::OutOfOrderSequenceNumber)
    } else {
        append_to_log(shard, item, acks, wait, index, now)
    };
    match &outcome {
        Outcome::Failed { code: ErrorCode::OutOfOrderSequenceNumber, .. } => {
            let mut starts = starts.borrow_mut();
            let may_close = match item.may_reorder {
                true => starts.awaits_gap(&sent, time),
                false => starts.follows_refusal(&sent, time),
            };
            if may_close {
                return overtaking(ErrorCode::NotEnoughReplicas);
            }
        }
        Outcome::Appended { .. } => starts.borrow_mut().note_taken(&sent),
        Outcome::Failed { code, .. } if is_sent_again(*code) => {
            starts.borrow_mut().note_refused(&sent, time);
        }
        Outcome::Failed { .. } | Outcome::RecordsRefused(_) => {}
    }
    outcome
}

/// Whether clients send a batch again that is refused with this code; one that is too large they send in parts.
const fn is_sent_again(code: ErrorCode) -> bool {
    code.is_retriable() || matches!(code, ErrorCode::MessageTooLarge)
}

#[inline]
fn append_to_log<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    item: &Item,
    acks: Option<Acks>,
    wait: &Rc<AckWait>,
    index: usize,
    now: i64,
) -> Outcome {
    let partition = match shard.replicas.led(item.topic_id, item.partition, LeaderEpoch::NONE) {
        Ok(partition) => partition,
        Err(error) => return not_led(&error),
    };
    if !shard.takes_appends() || shard.replicas.may_be_deposed(&partition) {
        return Outcome::failed(ErrorCode::NotLeaderOrFollower);
    }
    if !partition.takes_clients() {
        return refused_by_link(shard, item.topic_id);
    }
    if acks == Some(Acks::All) && partition.is_under_min_isr() {
        return Outcome::failed(ErrorCode::NotEnoughReplicas);
    }
    match item.transaction.as_deref().map(|it| it.admit(&partition)) {
        None | Some(Ok(true)) => {}
        // The code for which all clients send again, as in Kafka.
        Some(Ok(false) | Err(ErrorCode::CoordinatorNotAvailable)) => {
            return Outcome::refused(
                ErrorCode::NotEnoughReplicas,
                "the partition has not been verified as part of the transaction yet",
            );
        }
        Some(Err(code @ ErrorCode::OutOfOrderSequenceNumber)) => {
            return Outcome::refused(code, "the first batch of this transaction must have sequence number 0");
        }
        Some(Err(code)) => {
            return Outcome::refused(
                code,
                "the partition was not added to a transaction with this producer id and epoch",
            );
        }
    }
    let log = &partition.log;
    match log.append_checked(&item.batch, partition.leader_epoch(), now) {
        Ok(info) => {
            let bytes = item.batch.bytes().len();
            shard.stats.produced(bytes, info.last_offset.0 - info.first_offset.0 + 1);
            partition.produced_bytes.set(partition.produced_bytes.get() + bytes as u64);
            partition.note_work(bytes);
            partition.traffic.note_written(bytes);
            partition.appended();
            if let Some(acks) = acks {
                shard.replicas.wait_for_acks(&partition, acks, info.last_offset.plus(1), index, wait);
            }
            Outcome::Appended {
                base_offset: info.first_offset,
                log_append_time: info.log_append_time.unwrap_or(-1),
                log_start: partition.log_start(),
            }
        }
        Err(error) => {
            tracing::debug!(partition = %partition.name, %error, "append refused");
            if let AppendError::DiskFull { .. } = error {
                partition.step_down();
            }
            if let AppendError::RecordsRefused(rules) = error {
                return Outcome::RecordsRefused(Box::new((item.batch.clone(), rules)));
            }
            Outcome::refused(append_error_code(&error), error.to_string())
        }
    }
}

#[cold]
fn refused_by_link<E: Effects>(shard: &ShardServices<E>, topic: TopicId) -> Outcome {
    match shard
        .image()
        .topic_by_id(topic)
        .filter(|it| !is_writable_soon(it))
        .map(|it| it.check_not_mirrored())
    {
        Some(Err(error)) => Outcome::refused(error.code, error.message),
        _ => Outcome::refused(ErrorCode::NotEnoughReplicas, "the topic is being promoted"),
    }
}

/// Tell why a partition is offline, where that is the matter.
fn not_led(error: &PartitionError) -> Outcome {
    let code = partition_error_code(error);
    let message = (code == ErrorCode::KafkaStorageError).then(|| error.to_string());
    Outcome::Failed { code, message, records: Vec::new() }
}
