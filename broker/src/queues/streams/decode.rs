//! Turns the batches of one read into the messages of a consumer, in bounded memory. Pure.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use model::{Compression, Offset, PartitionId, ProducerId, RecordBatch, TimestampType, batches};
use queue_types::{Message, Value};

use super::arguments::{OFFSET, PARTITION, Selection};
use super::records::Record;

/// Larger reads are decoded on a worker thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// One read of a partition.
pub(super) struct Chunk {
    pub(super) batches: Bytes,
    /// The producer and the first offset of each aborted transaction.
    pub(super) aborted: Vec<(ProducerId, Offset)>,
    pub(super) from: Offset,
    /// Set if the messages are to name it.
    pub(super) partition: Option<PartitionId>,
    pub(super) selection: Arc<Selection>,
    /// Decoding stops after the message that exceeds this.
    pub(super) bytes_max: usize,
}

pub(super) struct Decoded {
    pub(super) messages: Vec<Message>,
    pub(super) bytes: usize,
    /// Where the next read starts.
    pub(super) next: Offset,
}

/// The memory of a waiting message.
pub(super) const fn weight(message: &Message) -> usize {
    message.as_bytes().len() + 2 * size_of::<Message>()
}

impl Chunk {
    /// Whether decoding is quick enough for a shard.
    pub(super) fn is_cheap(&self) -> bool {
        self.batches.len() <= INLINE_BYTES_MAX
            && batches(&self.batches).flatten().all(|batch| batch.compression() == Some(Compression::None))
    }

    /// Fails only if the first wanted record is malformed, so that those before a malformed one are delivered.
    pub(super) fn decode(mut self) -> io::Result<Decoded> {
        let mut decoded = Decoded { messages: Vec::new(), bytes: 0, next: self.from };
        match self.decode_into(&mut decoded) {
            Err(error) if decoded.next == self.from => Err(error),
            _ => Ok(decoded),
        }
    }

    fn decode_into(&mut self, decoded: &mut Decoded) -> io::Result<()> {
        for batch in batches(&self.batches) {
            let batch = batch.map_err(io::Error::other)?;
            let covers = |&(producer, first): &(ProducerId, Offset)| {
                producer == batch.producer_id() && first <= batch.base_offset()
            };
            if batch.is_control() {
                self.aborted.retain(|transaction| !covers(transaction));
            } else if !(batch.is_transactional() && self.aborted.iter().any(covers)) {
                self.decode_batch(&batch, decoded)?;
            }
            decoded.next = decoded.next.max(batch.next_offset());
        }
        Ok(())
    }

    /// Also ends with an error when `decoded` is full.
    fn decode_batch(&self, batch: &RecordBatch<'_>, decoded: &mut Decoded) -> io::Result<()> {
        let (partition, mut scratch) = (self.partition.map(|id| Value::I32(id.0)), Vec::new());
        storage::each_record(batch, |raw| {
            let offset = batch.base_offset().0.saturating_add(raw.offset_delta.into());
            if offset < decoded.next.0 {
                return Ok(());
            }
            if decoded.bytes > self.bytes_max {
                return Err(io::ErrorKind::QuotaExceeded.into());
            }
            let unix_ms = match batch.timestamp_type() {
                TimestampType::CreateTime => batch.base_timestamp().saturating_add(raw.timestamp_delta),
                TimestampType::LogAppendTime => batch.max_timestamp(),
            };
            let (value, headers) = raw.value_and_headers().map_err(io::Error::other)?;
            let record = Record { unix_ms, key: raw.key, value, headers };
            if self
                .selection
                .filter
                .as_ref()
                .is_none_or(|it| it.matches(record.header("x-stream-filter-value")))
            {
                let added = [(OFFSET, Some(&Value::I64(offset))), (PARTITION, partition.as_ref())];
                let message = record.to_message(&self.selection.queue, &added, &mut scratch);
                decoded.bytes += weight(&message);
                decoded.messages.push(message);
            }
            decoded.next = Offset(offset.saturating_add(1));
            Ok(())
        })
    }
}
