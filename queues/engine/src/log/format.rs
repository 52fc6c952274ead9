//! The stored form of a batch: bodies and pages, one record each, and then a record with the header and the effects.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use model::RecordBatch;
use queue_types::TableVersion;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::BadRecord;
use crate::clock::Stamp;

/// The first byte of every record that is not a message.
const VERSION: u8 = 1;
/// About what Kafka's format adds to a value.
pub(crate) const RECORD_OVERHEAD: u32 = 9;
const MALFORMED: BadRecord = BadRecord("malformed batch");

/// Where a batch says that loading and sweeping start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchors {
    /// The base offset of the batch that begins the newest complete checkpoint, or of the store's first batch.
    pub replay_from: u64,
    /// The offset of the newest live set.
    pub live: Option<u64>,
}

/// What every batch says about its store.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) anchors: Anchors,
    pub(crate) stamp: Stamp,
    /// The oldest routing table that knows all queues of the store. A new leader waits for it.
    pub(crate) table: TableVersion,
    /// The size of the log after a perfect sweep by the newest live set.
    pub(crate) log_bytes: u64,
    /// How much of that may be dead.
    pub(crate) garbage: u64,
}

/// Read the anchors of one batch.
///
/// # Errors
/// If it is not a complete batch of a store.
pub fn anchors(batch: &[u8]) -> Result<Anchors, BadRecord> {
    Ok(control(&first_batch(batch)?)?.0.anchors)
}

pub(crate) fn first_batch(bytes: &[u8]) -> Result<RecordBatch<'_>, BadRecord> {
    batches(bytes).next().ok_or(MALFORMED)?
}

pub(crate) fn batches(bytes: &[u8]) -> impl Iterator<Item = Result<RecordBatch<'_>, BadRecord>> {
    model::batches(bytes).map(|batch| {
        let has_offsets = |batch: &RecordBatch<'_>| {
            (0..i64::MAX / 2).contains(&batch.base_offset().0) && batch.last_offset_delta() >= 0
        };
        batch.ok().filter(has_offsets).ok_or(MALFORMED)
    })
}

pub(crate) fn offsets(batch: &RecordBatch<'_>) -> Range<u64> {
    batch.base_offset().0.cast_unsigned()..batch.next_offset().0.cast_unsigned()
}

/// The offsets and values of a batch's records.
pub(crate) fn records<'a>(
    batch: &RecordBatch<'a>,
) -> impl Iterator<Item = Result<(u64, &'a [u8]), BadRecord>> + use<'a> {
    batch.iter().map(|record| {
        let record = record.map_err(|error| BadRecord(error.0))?;
        Ok((record.offset.0.cast_unsigned(), record.value.unwrap_or_default()))
    })
}

/// The header and the encoded effects of a batch.
pub(crate) fn control<'a>(batch: &RecordBatch<'a>) -> Result<(Header, &'a [u8]), BadRecord> {
    match records(batch).last().transpose()? {
        Some((offset, value)) if offset == offsets(batch).end - 1 => take(after_version(value)?),
        _ => Err(BadRecord("batch without effects")),
    }
}

pub(crate) fn after_version(value: &[u8]) -> Result<&[u8], BadRecord> {
    value.strip_prefix(&[VERSION]).ok_or(BadRecord("unknown format version"))
}

pub(crate) fn take<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), BadRecord> {
    postcard::take_from_bytes(bytes).map_err(|_| BadRecord("malformed value"))
}

pub(crate) fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, BadRecord> {
    Ok(take(after_version(value)?)?.0)
}

pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Bytes {
    let mut out = vec![VERSION];
    put(value, &mut out);
    out.into()
}

#[inline]
pub(crate) fn put<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, out)
        .expect("all lengths are known, and writing to memory does not fail");
}

/// Encode a batch. Also returns where each of `values` is in it.
///
/// `model::RecordBatchBuilder` would allocate for each record and copy each body three times.
pub(crate) fn build(
    base: u64,
    values: &[Bytes],
    header: &Header,
    effects: &[u8],
) -> (Bytes, Vec<Range<usize>>) {
    let header_bytes = encode(header);
    let control_length = header_bytes.len() + effects.len();
    let lengths = values.iter().map(Bytes::len).chain([control_length]);
    let records = lengths.enumerate().map(|(index, length)| record_length(index, length));
    let size = RecordBatch::HEADER_SIZE + records.map(|length| varint_length(length) + length).sum::<usize>();
    let int = |value: usize| i32::try_from(value).expect("a step is far smaller than 2 GiB");

    let mut out = Vec::with_capacity(size);
    out.put_u64(base);
    out.put_i32(int(size - RecordBatch::LOG_OVERHEAD));
    out.put_i32(0); // Leader epoch
    out.put_u8(2); // Magic
    out.put_bytes(0, 6); // Checksum and attributes
    out.put_i32(int(values.len()));
    out.put_i64(header.stamp.wall_ms);
    out.put_i64(header.stamp.wall_ms);
    out.put_bytes(0xff, 14); // No producer id, epoch or sequence
    out.put_i32(int(values.len() + 1));
    let places =
        values.iter().enumerate().map(|(index, value)| put_record(&mut out, index, &[], value)).collect();
    put_record(&mut out, values.len(), &header_bytes, effects);
    let crc = crc32c::crc32c(&out[RecordBatch::CRC_START..]);
    out[RecordBatch::CRC_START - 4..RecordBatch::CRC_START].copy_from_slice(&crc.to_be_bytes());
    (out.into(), places)
}

#[inline]
fn put_record(out: &mut Vec<u8>, index: usize, prefix: &[u8], value: &[u8]) -> Range<usize> {
    let length = prefix.len() + value.len();
    put_varint(out, record_length(index, length));
    out.extend_from_slice(&[0, 0]); // Attributes and timestamp delta
    put_varint(out, index);
    out.push(1); // Null key
    put_varint(out, length);
    let start = out.len();
    out.extend_from_slice(prefix);
    out.extend_from_slice(value);
    out.push(0); // No headers
    start..start + length
}

const fn record_length(index: usize, value_length: usize) -> usize {
    4 + varint_length(index) + varint_length(value_length) + value_length
}

const fn varint_length(value: usize) -> usize {
    (value << 1 | 1).ilog2() as usize / 7 + 1
}

fn put_varint(out: &mut Vec<u8>, value: usize) {
    let mut zigzag = value << 1;
    while zigzag >= 0x80 {
        out.push(zigzag.to_le_bytes()[0] | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag.to_le_bytes()[0]);
}
