//! Appends to a partition from any shard of any broker: each batch at most once, and in order.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use model::{ErrorCode, Offset, RecordBatchBuilder};
use replication::lane::PartitionKey;
use replication::link::{RecordsOperation, RecordsReply, RecordsRequest};
use runtime::{Clock, Effects, Monotonic};

use crate::partitions::append_sequence::{AppendSequence, Retry, Stamp};
use crate::partitions::leader_calls::{call_leader, error_of, retry_pauses};
use crate::partitions::transactions::new_producer_id;
use crate::shard::services::ShardServices;

/// A larger batch is built on another thread, because the copy and the checksum would stall the shard.
const INLINE_BYTES_MAX: usize = 2 << 20;

/// An idempotent producer for one partition. It has one batch in flight, so its user collects the next one meanwhile.
#[derive(Debug)]
pub struct Appender {
    key: PartitionKey,
    numbers: AppendSequence,
}

/// Why a batch is not known to be committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the append failed with {code}{}", message.as_ref().map(|text| format!(": {text}")).unwrap_or_default())]
#[non_exhaustive]
pub struct AppendFailure {
    /// The error of the last attempt.
    pub code: ErrorCode,
    /// Its cause, if the leader gave one.
    pub message: Option<String>,
    /// The log may have the batch, or get it later: once, and never after a later batch of the same appender.
    pub may_be_stored: bool,
}

impl Appender {
    /// An appender for the partition `key`. It gets its producer id with its first batch.
    #[must_use]
    pub fn new(key: PartitionKey) -> Self {
        Self { key, numbers: AppendSequence::default() }
    }
}

/// Append `records` as one batch and return the offset of the first, once they are committed as for `acks=all`. Lost connections
/// and changes of the leader are retried until `deadline`. The future may be dropped, which counts as a failure that leaves open
/// whether the batch is stored.
///
/// # Errors
/// [`AppendFailure`]: the topic refuses the batch, the deadline has passed, or the broker stops.
pub async fn append<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    appender: &mut Appender,
    records: RecordBatchBuilder,
    deadline: Monotonic,
) -> Result<Offset, AppendFailure> {
    let (clock, numbers, mut next_pause) = (shard.effects.clock(), &mut appender.numbers, retry_pauses());
    let request = RecordsRequest { key: appender.key, operation: RecordsOperation::Append };
    let (records, mut stamped) = (Arc::new(records), None);
    loop {
        let batch = match stamped.take() {
            Some(batch) => batch,
            None => {
                let stamp = Box::pin(next_stamp(shard, numbers, deadline)).await?;
                build(&shard.effects, Arc::clone(&records), stamp).await
            }
        };
        let (code, message) =
            match clock.finish_by(deadline, pin!(call_leader(shard, request, batch.clone()))).await {
                Some((RecordsReply::Appended { base_offset }, _)) => {
                    numbers.committed(records.count());
                    return Ok(base_offset);
                }
                Some((reply, _)) => error_of(reply),
                None => (ErrorCode::RequestTimedOut, None),
            };
        let (retry, retry_at) = (numbers.failed(code), clock.now() + next_pause());
        if retry == Retry::Never || retry_at >= deadline || shard.stopping() {
            return Err(AppendFailure { code, message, may_be_stored: numbers.may_be_stored() });
        }
        stamped = (retry == Retry::SameBatch).then_some(batch);
        clock.sleep_until(retry_at).await;
    }
}

async fn build<E: Effects>(effects: &E, records: Arc<RecordBatchBuilder>, stamp: Stamp) -> Bytes {
    let (Stamp { producer, sequence }, size) = (stamp, records.size());
    let job = move || (*records).clone().producer(producer.id, producer.epoch, sequence).build();
    if size <= INLINE_BYTES_MAX {
        return job();
    }
    Box::pin(effects.compute(job)).await.expect("building a batch does not panic")
}

/// Begin a batch, with a new producer id if one is needed.
async fn next_stamp<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    numbers: &mut AppendSequence,
    deadline: Monotonic,
) -> Result<Stamp, AppendFailure> {
    let (clock, mut next_pause) = (shard.effects.clock(), retry_pauses());
    loop {
        if let Some(stamp) = numbers.begin() {
            return Ok(stamp);
        }
        // In a task of its own: the request to the controller must not be dropped halfway.
        let ((sender, id), here) = (runtime::sync::oneshot::channel(), Rc::clone(shard));
        shard.effects.spawn(async move {
            let _abandoned = sender.send(new_producer_id(&here).await);
        });
        let retry_at = clock.now() + next_pause();
        match clock.finish_by(deadline, id).await {
            Some(Ok(Ok(id))) => numbers.assign(id),
            Some(_) if retry_at < deadline && !shard.stopping() => clock.sleep_until(retry_at).await,
            _ => {
                let message = Some("the controller has not assigned a producer id".to_owned());
                return Err(AppendFailure {
                    code: ErrorCode::RequestTimedOut,
                    message,
                    may_be_stored: false,
                });
            }
        }
    }
}
