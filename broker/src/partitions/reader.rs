//! Reads a partition from any shard of any broker.

use std::rc::Rc;

use bytes::Bytes;
use model::{ErrorCode, LeaderEpoch, Offset, ProducerId};
use replication::lane::PartitionKey;
use replication::link::{RecordsOperation, RecordsReply, RecordsRequest};
use runtime::{Clock, Effects, Monotonic};

use crate::partitions::leader_calls::{LEADER_WAIT_MAX, call_leader, error_of, retry_pauses};
use crate::shard::services::ShardServices;

/// What to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadFrom {
    /// The partition.
    pub key: PartitionKey,
    /// The first offset wanted. The first batch may begin before it.
    pub offset: Offset,
    /// The size of the result, unless the first batch is larger. The leader may return less.
    pub max_bytes: u32,
    /// Read up to the last stable offset only, and list aborted transactions.
    pub committed_only: bool,
}

/// Committed batches of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadRecords {
    /// Whole batches, as a Kafka consumer gets them. Empty if there were none by the deadline.
    pub batches: Bytes,
    /// The producer and the first offset of each aborted transaction among them.
    pub aborted: Vec<(ProducerId, Offset)>,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The high watermark, if the leader knows it.
    pub high_watermark: Option<Offset>,
}

/// Read from the partition's leader, waiting until `deadline` if there are no records yet. Lost connections and changes of the
/// leader are retried until then. One attempt is made even if the deadline has passed; an attempt at another broker takes 3 s at
/// most.
///
/// # Errors
/// OFFSET_OUT_OF_RANGE, CORRUPT_MESSAGE, or the error of the last attempt.
pub async fn read<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    wanted: ReadFrom,
    deadline: Monotonic,
) -> Result<ReadRecords, ErrorCode> {
    let ReadFrom { key, offset: from, max_bytes, committed_only } = wanted;
    let (clock, mut next_pause) = (shard.effects.clock(), retry_pauses());
    loop {
        let leader_epoch = shard.image().partition(key).map_or(LeaderEpoch::NONE, |it| it.leader_epoch);
        let wait = deadline.max(clock.now()).since(clock.now());
        let wait_ms = wait.min(LEADER_WAIT_MAX).as_millis().try_into().unwrap_or(u32::MAX);
        let operation = RecordsOperation::Read { leader_epoch, from, max_bytes, committed_only, wait_ms };
        match call_leader(shard, RecordsRequest { key, operation }, Bytes::new()).await {
            (RecordsReply::Read { log_start, high_watermark, aborted }, pieces) => {
                let batches = joined(pieces);
                if !batches.is_empty() || wait <= LEADER_WAIT_MAX || shard.stopping() {
                    return Ok(ReadRecords { batches, aborted, log_start, high_watermark });
                }
            }
            (reply, _) => {
                let ((code, _), retry_at) = (error_of(reply), clock.now() + next_pause());
                let is_final = !code.is_retriable() || code == ErrorCode::CorruptMessage;
                if is_final || retry_at >= deadline || shard.stopping() {
                    return Err(code);
                }
                clock.sleep_until(retry_at).await;
            }
        }
    }
}

fn joined(pieces: Vec<Bytes>) -> Bytes {
    <[Bytes; 1]>::try_from(pieces).map_or_else(|pieces| pieces.concat().into(), |[only]| only)
}
