//! Turns the batches of one read into the messages of a consumer, in bounded memory. Pure.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use model::{Offset, PartitionId, ProducerId};
use queue_types::convert::{last_header, record_to_amqp};
use queue_types::{KafkaRecord, Message, Value};

use super::arguments::{OFFSET, PARTITION, Selection};
use super::records::{each_committed, is_cheap, read_record};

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
        is_cheap(&self.batches)
    }

    /// Fails only if the first wanted record is malformed, so that those before a malformed one are delivered.
    pub(super) fn decode(self) -> io::Result<Decoded> {
        let (partition, mut scratch) = (self.partition.map(|id| Value::I32(id.0)), Vec::new());
        let (mut messages, mut bytes, filter) = (Vec::new(), 0, self.selection.filter.as_ref());
        let next = each_committed(&self.batches, self.aborted, self.from, &mut |batch, raw| {
            if bytes > self.bytes_max {
                return Err(io::ErrorKind::QuotaExceeded.into());
            }
            let (record, headers) = read_record(batch, raw)?;
            if filter.is_none_or(|it| it.matches(last_header(headers.clone(), "x-stream-filter-value"))) {
                let added = [(OFFSET, Some(&Value::I64(record.offset))), (PARTITION, partition.as_ref())];
                let record = KafkaRecord { topic: &self.selection.queue, ..record };
                let message = record_to_amqp(&record, headers, &added, &mut scratch);
                bytes += weight(&message);
                messages.push(message);
            }
            Ok(())
        })?;
        Ok(Decoded { messages, bytes, next })
    }
}
