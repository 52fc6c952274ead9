//! Reads for consumers, which never return the batches without records that compaction stores.
//!
//! Compaction keeps an empty batch for each range of removed offsets and for the last batch of each producer. Recovery and
//! followers need them, but several clients mishandle them: KafkaJS and sarama do not advance past a response that has only
//! empty batches, and kafka-go rewinds on such a response and panics on two empty batches in a row.
//!
//! | what the log has from the fetch offset on | what the consumer gets |
//! |---|---|
//! | batches with records, and empty ones | the batches with records, from the next segment if necessary |
//! | only empty batches up to the read limit | the last one, so that its position can reach the end offset, as in Kafka |

use std::ops::Range;

use bytes::Bytes;
use model::{Offset, RecordBatch};
use runtime::Effects;

use crate::log::Log;
use crate::log::read_memory::ReadMemory;
use crate::records::decompress::each_record;
use crate::segment::log_read::{LogRead, MemoryPart, ReadLimits, ReadPart};
use crate::{ReadError, StorageError};

/// The minimum size of a read that looks for the end of a run of empty batches.
const SKIP_BYTES: usize = 32 << 10;

/// The result of [`Log::read_for_consumer`].
#[non_exhaustive]
pub struct ConsumerRead<E: Effects> {
    /// The batches to send.
    pub read: LogRead<E>,
    /// `read` is one batch with no record at or after the fetch offset. It only advances the consumer's position.
    pub is_placeholder: bool,
}

/// The position and header fields of one batch in a read.
#[derive(Debug, Clone)]
struct BatchSpan {
    bytes: Range<usize>,
    offsets: Range<Offset>,
    record_count: i32,
}

impl<E: Effects> Log<E> {
    /// Whether a consumer at `from` has nothing to read below `up_to`. If so, this counts as its read.
    pub fn note_caught_up(&self, from: Offset, up_to: Offset) -> bool {
        let is_caught_up = from >= up_to && self.check_range(from).is_ok();
        if is_caught_up {
            self.consumed_ms.set(Some(self.shard.now_ms()));
        }
        is_caught_up
    }

    /// Read like [`Log::read_within`], but leave out batches without records. A compacted log never returns file ranges, because
    /// they cannot be filtered.
    ///
    /// # Errors
    /// As for [`Log::read_within`].
    pub async fn read_for_consumer(
        &self,
        from: Offset,
        limits: ReadLimits,
        sendfile: bool,
        memory: &impl ReadMemory,
    ) -> Result<ConsumerRead<E>, ReadError> {
        self.consumed_ms.set(Some(self.shard.now_ms()));
        let read = self.read_within(from, limits, sendfile && !self.may_be_compacted(), memory).await?;
        // The read itself may have found the first empty batch of this log.
        if read.size_bytes == 0 || !self.may_be_compacted() {
            return Ok(ConsumerRead { read, is_placeholder: false });
        }
        Box::pin(self.skip_empty_batches(read, from, limits, memory)).await
    }

    /// Remove the empty batches from `read`, and read on while that leaves no record.
    async fn skip_empty_batches(
        &self,
        mut read: LogRead<E>,
        from: Offset,
        limits: ReadLimits,
        memory: &impl ReadMemory,
    ) -> Result<ConsumerRead<E>, ReadError> {
        if read.parts.iter().any(|part| matches!(part, ReadPart::File { .. })) {
            read = self.read_within(from, limits, false, memory).await?;
        }
        let mut skipped = None;
        while let Some((last, kept)) = with_records(&read) {
            if self.has_record_from(&read, &kept, from).await? {
                return Ok(ConsumerRead { read: keep_only(read, &kept, limits), is_placeholder: false });
            }
            // A reader must hold no memory while it waits for more.
            drop(read);
            skipped = Some(last.offsets.start.max(from));
            let further = ReadLimits { max_bytes: limits.max_bytes.max(SKIP_BYTES), min_one: true, ..limits };
            read = self.read_within(last.offsets.end, further, false, memory).await?;
        }
        let Some(last) = skipped else { return Ok(ConsumerRead { read, is_placeholder: false }) };
        let one_batch = ReadLimits { max_bytes: 1, min_one: true, ..limits };
        let read = self.read_within(last, one_batch, false, memory).await?;
        if read.size_bytes > limits.max_bytes && !limits.min_one {
            return Ok(ConsumerRead { read: LogRead::nothing(), is_placeholder: false });
        }
        Ok(ConsumerRead { is_placeholder: read.size_bytes > 0, read: LogRead { more: false, ..read } })
    }

    /// Whether one of the batches `kept` has a record at or after `from`. Compaction may have removed the last records of the
    /// batch that contains `from`, and kafka-go never advances past such a batch if it is compressed and alone in a response.
    async fn has_record_from(
        &self,
        read: &LogRead<E>,
        kept: &[BatchSpan],
        from: Offset,
    ) -> Result<bool, ReadError> {
        let [only] = kept else { return Ok(!kept.is_empty()) };
        let is_dense = i64::from(only.record_count) >= only.offsets.end.0 - only.offsets.start.0;
        if is_dense || only.offsets.start >= from {
            return Ok(true);
        }
        let batch = copy_of(read, kept);
        // Decompression may take too long for the shard's thread.
        let last = self.shard.effects.compute(move || last_record_offset(&batch)).await;
        let last =
            last.map_err(|error| ReadError::Storage(StorageError::io("decompress", &self.dir, &error)))?;
        // The client reports a batch that cannot be decoded.
        Ok(last.is_none_or(|last| last >= from))
    }
}

/// The last batch of a read, and all of its batches that have records; `None` if it has no batch.
fn with_records<E: Effects>(read: &LogRead<E>) -> Option<(BatchSpan, Vec<BatchSpan>)> {
    let (mut last, mut kept, mut position) = (None, Vec::new(), 0);
    let mut header = [0; RecordBatch::HEADER_SIZE];
    while position + header.len() <= read.size_bytes {
        let mut filled = 0;
        for slice in slices(read, position..position + header.len()) {
            header[filled..filled + slice.len()].copy_from_slice(slice);
            filled += slice.len();
        }
        let Ok(size) = RecordBatch::peek_size(&header) else { break };
        let (start, end) = RecordBatch::peek_offsets(&header);
        let record_count = i32::from_be_bytes([header[57], header[58], header[59], header[60]]);
        let batch = BatchSpan { bytes: position..position + size, offsets: start..end, record_count };
        if record_count != 0 {
            kept.push(batch.clone());
        }
        (last, position) = (Some(batch), position + size);
    }
    Some((last?, kept))
}

/// Reduce a read to as many of the batches `kept` as `limits` allow. Copies only if something is left out.
fn keep_only<E: Effects>(read: LogRead<E>, kept: &[BatchSpan], limits: ReadLimits) -> LogRead<E> {
    let (mut count, mut size_bytes) = (0, 0);
    for batch in kept {
        if size_bytes + batch.bytes.len() > limits.max_bytes && !(count == 0 && limits.min_one) {
            break;
        }
        (count, size_bytes) = (count + 1, size_bytes + batch.bytes.len());
    }
    if size_bytes == read.size_bytes {
        return read;
    }
    if count == 0 {
        return LogRead::nothing();
    }
    let part = MemoryPart { bytes: copy_of(&read, &kept[..count]), held_bytes: size_bytes };
    LogRead { parts: vec![ReadPart::Memory(part)], size_bytes, more: read.more || count < kept.len() }
}

fn copy_of<E: Effects>(read: &LogRead<E>, batches: &[BatchSpan]) -> Bytes {
    let mut copy = Vec::with_capacity(batches.iter().map(|batch| batch.bytes.len()).sum());
    for slice in batches.iter().flat_map(|batch| slices(read, batch.bytes.clone())) {
        copy.extend_from_slice(slice);
    }
    copy.into()
}

/// The bytes in `range` of a read that is in memory. A batch may span several parts.
fn slices<E: Effects>(read: &LogRead<E>, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
    let mut position = 0;
    read.parts.iter().map(move |part| {
        let ReadPart::Memory(part) = part else { unreachable!("file ranges were not allowed") };
        let [start, end] =
            [range.start, range.end].map(|at| at.saturating_sub(position).min(part.bytes.len()));
        position += part.bytes.len();
        &part.bytes[start..end]
    })
}

/// The offset of the last record in a batch; `None` if the batch cannot be decoded.
fn last_record_offset(batch: &[u8]) -> Option<Offset> {
    let batch = RecordBatch::parse(batch).ok()?;
    let mut delta = 0;
    let walked = each_record(&batch, |record| {
        delta = record.offset_delta;
        Ok(())
    });
    walked.ok().map(|()| batch.base_offset().plus(i64::from(delta)))
}
