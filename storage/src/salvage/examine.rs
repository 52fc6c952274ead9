//! Goes through one segment: it keeps intact batches, corrects single bits, and finds the next batch after other damage.

use std::collections::BTreeSet;
use std::ops::Range;

use model::{Offset, RecordBatch};

use super::source::Reader;
use crate::StorageError;
use crate::records::bits::correct_batch;
use crate::segment::TORN_WRITE_MAX;
use crate::segment::scan::is_raised;
use crate::segment::tail::to_u64;

const HEADER: usize = RecordBatch::HEADER_SIZE;

/// A length field above this is damaged.
pub(super) const BATCH_BYTES_MAX: usize = 256 << 20;

/// Bytes that are searched at a time, and that are read of a damaged range for its keys.
const SEARCH_BYTES: usize = 1 << 20;
const KEYS_MAX: usize = 1_000;

/// A batch that was found by a search counts if this many headers follow it in order.
const CHAIN: usize = 16;

/// What is known about a segment from outside.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) base: Offset,
    /// The base of the next segment.
    pub(super) next: Option<Offset>,
    /// All records below this were durable.
    pub(super) durable: Offset,
    /// What a crash may have left from `durable` on.
    pub(super) tail: Tail,
    /// Kafka's compaction may have left offsets out.
    pub(super) may_have_gaps: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tail {
    /// One unfinished write.
    Torn,
    /// Anything, because writes were acknowledged before they were durable.
    Unsynced,
    /// Holes, in the place of lost journal entries.
    Holes,
}

/// The next part of a segment.
pub(super) enum Found<'a> {
    /// An intact batch, and its position.
    Intact(RecordBatch<'a>, u64),
    Corrected(RecordBatch<'a>),
    /// Offsets without records, and the keys that their damaged bytes seem to have. It is empty if only other bytes are wrong.
    Lost(Range<Offset>, BTreeSet<Vec<u8>>),
}

pub(super) struct Examiner<'a> {
    pub(super) reader: Reader<'a>,
    pub(super) bounds: Bounds,
    pub(super) position: u64,
    pub(super) due: Offset,
}

impl Examiner<'_> {
    /// Visit all parts. Returns `false` if a start would remove the segments after this one.
    pub(super) fn run(&mut self, mut visit: impl FnMut(Found<'_>)) -> Result<bool, StorageError> {
        while self.position < self.reader.length {
            let (position, due) = (self.position, self.due);
            if let Some(batch) = self.intact(position)?.filter(|it| it.base_offset() == due) {
                let (size, next) = (batch.size(), batch.next_offset());
                visit(Found::Intact(batch, position));
                (self.position, self.due) = (position + to_u64(size), next);
            } else if self.is_unsynced() {
                return Ok(false);
            } else if !self.take_misplaced(&mut visit)?
                && !self.take_corrected(&mut visit)?
                && !self.skip(&mut visit)?
            {
                break;
            }
        }
        let Bounds { base, next, durable, may_have_gaps, .. } = self.bounds;
        let end = next.unwrap_or(durable);
        if self.due < end && self.is_unsynced() {
            return Ok(false);
        }
        // No segment can span more offsets.
        let may_end_early = next.is_some() && (may_have_gaps || end.0 - base.0 > i64::from(i32::MAX));
        if self.due < end && !may_end_early {
            visit(Found::Lost(self.due..end, BTreeSet::new()));
            self.due = end;
        }
        Ok(true)
    }

    fn is_unsynced(&self) -> bool {
        self.bounds.tail == Tail::Unsynced && self.due >= self.bounds.durable
    }

    /// The offset that no batch of this segment can exceed.
    fn limit(&self) -> Offset {
        self.bounds.next.unwrap_or(self.bounds.base.plus(i64::from(i32::MAX)))
    }

    fn header(&mut self, position: u64) -> Result<Option<[u8; HEADER]>, StorageError> {
        Ok(self.reader.read(position, HEADER)?.first_chunk().copied())
    }

    /// The size that the header at `position` gives, if the file has that many bytes.
    fn size(&mut self, position: u64) -> Result<Option<usize>, StorageError> {
        let size = RecordBatch::peek_size(self.reader.read(position, HEADER)?).ok();
        Ok(size.filter(|size| *size <= BATCH_BYTES_MAX && position + to_u64(*size) <= self.reader.length))
    }

    /// The batch at `position`, if its checksum is right. That does not cover its offset.
    fn intact(&mut self, position: u64) -> Result<Option<RecordBatch<'_>>, StorageError> {
        let Some(size) = self.size(position)? else { return Ok(None) };
        let batch = RecordBatch::parse(self.reader.read(position, size)?).ok();
        Ok(batch.filter(|it| it.verify_crc().is_ok() && it.last_offset_delta() >= 0))
    }

    /// The first offset of the batch at `position`. `None` at the end of the records.
    fn base_at(&mut self, position: u64) -> Result<Option<Offset>, StorageError> {
        let header = self.header(position)?.filter(|header| *header != [0; HEADER]);
        Ok(header.map(|header| RecordBatch::peek_offsets(&header).0))
    }

    /// Take an intact batch with an unexpected offset: either offsets are missing before it, or its own is damaged.
    fn take_misplaced(&mut self, visit: &mut impl FnMut(Found<'_>)) -> Result<bool, StorageError> {
        let (position, due, limit) = (self.position, self.due, self.limit());
        let Some(mut bytes) = self.intact(position)?.map(|it| it.bytes().to_vec()) else { return Ok(false) };
        let (base, next) = offsets(&bytes);
        let (count, end) = (count(&bytes), position + to_u64(bytes.len()));
        let following = self.base_at(end)?;
        let is_last = self.bounds.next.is_none() && self.bounds.tail != Tail::Holes;
        let is_damaged = || is_last && is_raised(base..next, due, self.bounds.durable);
        let is_gap = self.bounds.may_have_gaps && following.map_or_else(|| !is_damaged(), |it| it >= next);
        if base > due && next <= limit && (is_gap || following == Some(next)) {
            if !is_gap {
                visit(Found::Lost(due..base, BTreeSet::new()));
            }
            self.due = base;
            return Ok(true);
        }
        if due.plus(count) > limit || following.is_some_and(|it| it != due.plus(count)) {
            return Ok(false);
        }
        bytes[..8].copy_from_slice(&due.0.to_be_bytes());
        Ok(self.accept(&bytes, visit))
    }

    /// Take a batch that has one wrong bit.
    fn take_corrected(&mut self, visit: &mut impl FnMut(Found<'_>)) -> Result<bool, StorageError> {
        let position = self.position;
        let Some(header) = self.header(position)? else { return Ok(false) };
        let (base, next) = RecordBatch::peek_offsets(&header);
        if base != self.due && !(self.bounds.may_have_gaps && (self.due..self.limit()).contains(&base)) {
            return Ok(false);
        }
        if let Some(size) = self.size(position)? {
            let mut bytes = self.reader.read(position, size)?.to_vec();
            if correct_batch(&mut bytes) && self.accept(&bytes, visit) {
                return Ok(true);
            }
        }
        let length = u32::from_be_bytes([header[8], header[9], header[10], header[11]]);
        for length in (0..32).map(|bit| length ^ (1 << bit)) {
            let size =
                usize::try_from(length).unwrap_or(usize::MAX).saturating_add(RecordBatch::LOG_OVERHEAD);
            let end = position.saturating_add(to_u64(size));
            if !(HEADER..=BATCH_BYTES_MAX).contains(&size) || end > self.reader.length {
                continue;
            }
            if self.base_at(end)?.is_none_or(|it| it == next || (self.bounds.may_have_gaps && it > next)) {
                let mut bytes = self.reader.read(position, size)?.to_vec();
                bytes[8..12].copy_from_slice(&length.to_be_bytes());
                if self.accept(&bytes, visit) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn accept(&mut self, bytes: &[u8], visit: &mut impl FnMut(Found<'_>)) -> bool {
        let is_right = |it: &RecordBatch<'_>| it.verify_crc().is_ok() && it.next_offset() <= self.limit();
        let Some(batch) = RecordBatch::parse(bytes).ok().filter(is_right) else { return false };
        (self.position, self.due) = (self.position + to_u64(bytes.len()), batch.next_offset());
        visit(Found::Corrected(batch));
        true
    }

    /// Move past damage. Returns `false` if no batch follows.
    fn skip(&mut self, visit: &mut impl FnMut(Found<'_>)) -> Result<bool, StorageError> {
        let Bounds { next, durable, tail, .. } = self.bounds;
        let (position, due) = (self.position, self.due);
        if self.only_zeros(position)? {
            return Ok(false);
        }
        let is_torn = next.is_none() && due >= durable && tail == Tail::Torn;
        if is_torn && self.search(position + TORN_WRITE_MAX)?.is_none() {
            return Ok(false);
        }
        let by_length = self.size(position)?.map(|size| position + to_u64(size));
        let found = match by_length.map(|at| self.resumes_at(at, 1)).transpose()?.flatten() {
            None => self.search(position + 1)?,
            found => found,
        };
        let (end, resumed) = found.unwrap_or((self.reader.length, next.unwrap_or(durable).max(due)));
        visit(Found::Lost(due..resumed, self.keys(position..end)?));
        (self.position, self.due) = (end, resumed);
        Ok(found.is_some())
    }

    fn only_zeros(&mut self, mut position: u64) -> Result<bool, StorageError> {
        while position < self.reader.length {
            if self.reader.read(position, SEARCH_BYTES)?.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            position += to_u64(SEARCH_BYTES);
        }
        Ok(true)
    }

    /// The position and the offset of the first batch from `from` on with which the segment continues.
    fn search(&mut self, mut from: u64) -> Result<Option<(u64, Offset)>, StorageError> {
        let possible = self.due..self.limit();
        while from < self.reader.length {
            let headers = (from..).zip(self.reader.read(from, SEARCH_BYTES + HEADER - 1)?.windows(HEADER));
            let candidates =
                headers.filter(|(_, header)| header[16] == 2 && possible.contains(&offsets(header).0));
            for position in candidates.map(|(position, _)| position).collect::<Vec<_>>() {
                if let Some(found) = self.resumes_at(position, CHAIN)? {
                    return Ok(Some(found));
                }
            }
            from += to_u64(SEARCH_BYTES);
        }
        Ok(None)
    }

    /// A record's value may hold batches. Those are not followed by `chain` - 1 more, or by the end of the records.
    fn resumes_at(&mut self, position: u64, chain: usize) -> Result<Option<(u64, Offset)>, StorageError> {
        let (due, limit) = (self.due, self.limit());
        let batch = self
            .intact(position)?
            .filter(|it| (due..limit).contains(&it.base_offset()) && it.next_offset() <= limit);
        let Some(base) = batch.map(|it| it.base_offset()) else { return Ok(None) };
        let (mut at, mut expected) = (position, base);
        for _ in 0..chain {
            let Some(header) = self.header(at)?.filter(|header| *header != [0; HEADER]) else { break };
            let (first, next) = RecordBatch::peek_offsets(&header);
            if first != expected && !(self.bounds.may_have_gaps && header[16] == 2 && first > expected) {
                return Ok(None);
            }
            let Some(size) = self.size(at)? else { break };
            (at, expected) = (at + to_u64(size), next);
        }
        Ok(Some((position, base)))
    }

    /// The keys of the records in damaged bytes, as far as they can be parsed.
    fn keys(&mut self, bytes: Range<u64>) -> Result<BTreeSet<Vec<u8>>, StorageError> {
        let length = usize::try_from(bytes.end - bytes.start).unwrap_or(usize::MAX).min(SEARCH_BYTES);
        let batches = model::batches(self.reader.read(bytes.start, length)?).map_while(Result::ok);
        let records = batches.flat_map(|batch| batch.iter().map_while(Result::ok).take(KEYS_MAX));
        Ok(records.filter_map(|record| record.key.map(<[u8]>::to_vec)).take(KEYS_MAX).collect())
    }
}

/// The first offset of a batch and the one after its last. The bytes have at least a header.
fn offsets(batch: &[u8]) -> (Offset, Offset) {
    RecordBatch::peek_offsets(batch.first_chunk().expect("a header"))
}

/// The number of offsets of a batch, whatever its first one is.
fn count(batch: &[u8]) -> i64 {
    i64::from(i32::from_be_bytes([batch[23], batch[24], batch[25], batch[26]])) + 1
}
