//! Writes messages as Kafka records, and reads committed records. Pure.

use std::io;

use model::{
    AbortedFilter, Offset, ProducerId, RawRecord, RecordBatch, RecordBatchBuilder, TimestampType, batches,
};
use queue_types::{Header, KafkaRecord, Message};

/// Add a message to a batch for `topic`.
pub(crate) fn push_record(batch: &mut RecordBatchBuilder, topic: &str, message: &Message, unix_ms: i64) {
    let taken = std::mem::replace(batch, RecordBatchBuilder::new(Offset::ZERO));
    *batch = message
        .with_record(topic, |key, value, headers| taken.record_with_headers(unix_ms, key, value, headers));
}

/// The offset, timestamp, key, value and headers of a record in `batch`.
pub(crate) fn read_record<'a>(
    batch: &RecordBatch<'_>,
    raw: &RawRecord<'a>,
) -> io::Result<(KafkaRecord<'a>, impl Iterator<Item = Header<'a>> + Clone + use<'a>)> {
    let unix_ms = match batch.timestamp_type() {
        TimestampType::CreateTime => batch.base_timestamp().saturating_add(raw.timestamp_delta),
        TimestampType::LogAppendTime => batch.max_timestamp(),
    };
    let offset = batch.base_offset().0.saturating_add(raw.offset_delta.into());
    let (value, headers) = raw.value_and_headers().map_err(io::Error::other)?;
    let record = KafkaRecord { offset, unix_ms, key: raw.key, value, ..KafkaRecord::default() };
    Ok((record, headers.map(|header| (header.key, header.value))))
}

/// Visit the records of one read from an offset on, without those of aborted transactions. `aborted` has the producer and the first offset
/// of each. Returns where the next read starts, which is at the first record that is malformed or that `visit` fails on.
///
/// # Errors
/// That is the very first record.
pub(crate) fn each_committed(
    bytes: &[u8],
    aborted: Vec<(ProducerId, Offset)>,
    from: Offset,
    visit: &mut dyn FnMut(&RecordBatch<'_>, &RawRecord<'_>) -> io::Result<()>,
) -> io::Result<Offset> {
    let mut filter = AbortedFilter::new(aborted);
    let mut next = from;
    let outcome = batches(bytes).try_for_each(|batch| {
        let batch = batch.map_err(io::Error::other)?;
        if filter.admits(&batch) {
            storage::each_record(&batch, |raw| {
                let offset = batch.base_offset().0.saturating_add(raw.offset_delta.into());
                if offset >= next.0 {
                    visit(&batch, &raw)?;
                    next = Offset(offset.saturating_add(1));
                }
                Ok(())
            })?;
        }
        next = next.max(batch.next_offset());
        Ok(())
    });
    if next == from { outcome.map(|()| next) } else { Ok(next) }
}

/// Whether copying the records of these batches is quick enough for a shard.
pub(crate) fn is_cheap(bytes: &[u8]) -> bool {
    bytes.len() <= 16 << 10
        && batches(bytes).flatten().all(|batch| batch.compression() == Some(model::Compression::None))
}
