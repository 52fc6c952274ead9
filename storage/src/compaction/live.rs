//! What a sweep keeps: the records that the log's writer says are live, at their offsets.

use std::ops::Range;
use std::sync::Arc;

use model::{LeaderEpoch, Offset, RawRecord};

use super::filter::{put_gap, put_records};
use super::{Damage, verified};

/// The records of a log that are still needed. A record that is not needed must never be needed again.
pub trait LiveRecords: Send + Sync {
    /// Every record from this offset on is needed. The other methods are asked only about lower offsets.
    fn below(&self) -> Offset;
    /// Whether this record is needed.
    fn contains(&self, offset: Offset) -> bool;
    /// Exactly how many of these records are needed.
    fn count_in(&self, offsets: Range<Offset>) -> u64;
    /// An estimate of their bytes, or `u64::MAX` if there is none.
    fn bytes_in(&self, offsets: Range<Offset>) -> u64;
}

/// The first of these offsets that is needed.
pub(crate) fn first_live(live: &dyn LiveRecords, offsets: Range<Offset>) -> Option<Offset> {
    let (mut low, mut high) = (offsets.start, offsets.end.min(live.below()));
    while low < high {
        let middle = low.plus((high.0 - low.0) / 2);
        if live.count_in(low..middle.plus(1)) > 0 { high = middle } else { low = middle.plus(1) }
    }
    Some(low).filter(|first| *first < offsets.end)
}

/// Writes the live records of one new segment, and empty batches for the offsets in between.
pub(crate) struct LiveFilter {
    pub(crate) live: Arc<dyn LiveRecords>,
    /// Where each leader epoch starts. A follower learns that from the batches, so no empty batch may span two epochs.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The end of the last batch that was written.
    pub(crate) written: Offset,
}

impl LiveFilter {
    /// Append what stays of whole batches to `out`.
    pub(crate) fn add(&mut self, batches: &[u8], out: &mut Vec<u8>) -> Result<(), Damage> {
        let below = self.live.below();
        for found in verified(batches, self.written) {
            let (at, batch) = found?;
            let (offset, end) = (batch.base_offset(), batch.next_offset());
            let count = (end <= below).then(|| self.live.count_in(offset..end));
            if count == Some(0) {
                continue;
            }
            self.fill(offset, out);
            if count.is_none_or(|count| count >= u64::from(batch.record_count().unsigned_abs())) {
                out.extend_from_slice(batch.bytes());
            } else {
                let keeps =
                    |record: &RawRecord<'_>| self.live.contains(offset.plus(record.offset_delta.into()));
                put_records(&batch, keeps, None, out).map_err(|error| Damage {
                    at,
                    offset,
                    problem: error.to_string(),
                })?;
            }
            self.written = end;
        }
        Ok(())
    }

    /// Append empty batches up to `end`.
    pub(crate) fn fill(&mut self, end: Offset, out: &mut Vec<u8>) {
        while self.written < end {
            let next = self.epochs.partition_point(|(_, start)| *start <= self.written).max(1);
            let epoch = self.epochs.get(next - 1).map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch);
            let to = self.epochs.get(next).map_or(end, |(_, start)| end.min(*start));
            let delta = i32::try_from(to.0 - self.written.0 - 1).unwrap_or(i32::MAX);
            put_gap(self.written, delta, epoch, -1, out);
            self.written = self.written.plus(i64::from(delta) + 1);
        }
    }
}
