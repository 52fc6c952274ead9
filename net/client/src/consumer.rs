//! Reads the committed records of a topic, as a `read_committed` consumer does.

use std::borrow::Cow;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::ops::ControlFlow;

use model::{AbortedFilter, Offset, ProducerId, Record, RecordBatch, RecordIter, TimestampType};
use net::protocol::fetch::PartitionData;

use crate::brokers::{Brokers, EARLIEST, LATEST, READ_COMMITTED, RETRY_BACKOFF};
use crate::{Error, Result};

/// How much one fetch asks for; a larger batch is still returned whole.
const FETCH_BYTES: i32 = 1 << 20;

/// Returns the uncompressed records of a batch. The codecs are not part of this crate.
pub type Decompress = for<'a> fn(&RecordBatch<'a>) -> io::Result<Cow<'a, [u8]>>;

/// Reads one topic.
#[derive(Debug, Clone, Copy)]
pub struct Consumer<'a> {
    topic: &'a str,
    decompress: Decompress,
}

/// How far a partition has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The partition.
    pub partition: i32,
    /// The next offset to read, which is the one to commit.
    pub next: i64,
    /// Where to stop; a fetch lowers it to the last stable offset. `None` follows the partition for ever.
    end: Option<i64>,
}

impl Cursor {
    /// Start at `next`. Unless `follow` is set, stop where the partition ends at the first fetch.
    #[must_use]
    pub fn new(partition: i32, next: i64, follow: bool) -> Self {
        Self { partition, next, end: (!follow).then_some(i64::MAX) }
    }

    /// The same position, without an end.
    #[must_use]
    pub fn following(self) -> Self {
        Self { end: None, ..self }
    }

    /// Whether everything up to the end has been read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }
}

impl<'a> Consumer<'a> {
    /// A consumer of this topic.
    #[must_use]
    pub fn new(topic: &'a str, decompress: Decompress) -> Self {
        Self { topic, decompress }
    }

    /// Fetch once without waiting, and pass each record to `each` until that breaks. The cursor moves past every record
    /// that was passed.
    ///
    /// # Errors
    /// A batch is corrupt, or as [`Brokers::ask`].
    pub fn read<B>(
        &self,
        brokers: &mut Brokers<'_>,
        cursor: &mut Cursor,
        mut each: impl FnMut(&Record<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>> {
        let (topic, partition) = (self.topic, cursor.partition);
        let data = brokers.fetch(topic, partition, cursor.next, READ_COMMITTED, FETCH_BYTES)?;
        cursor.end = cursor.end.map(|end| end.min(data.last_stable_offset));
        let end = cursor.end.unwrap_or(i64::MAX);
        for (batch, is_visible) in judged(&data) {
            let corrupt = |error: &dyn std::fmt::Display| {
                let offset = batch.base_offset().0;
                Error::Protocol(format!(
                    "the batch at offset {offset} of {topic}-{partition} is corrupt: {error}"
                ))
            };
            batch.verify_crc().map_err(|error| corrupt(&error))?;
            if is_visible && batch.record_count() > 0 && batch.base_offset().0 < end {
                let plain = (self.decompress)(&batch).map_err(|error| corrupt(&error))?;
                for record in
                    RecordIter::new(&plain, batch.record_count(), batch.base_offset(), batch.base_timestamp())
                {
                    let mut record = record.map_err(|error| corrupt(&error))?;
                    if batch.timestamp_type() == TimestampType::LogAppendTime {
                        record.timestamp = batch.max_timestamp();
                    }
                    if (cursor.next..end).contains(&record.offset.0) {
                        cursor.next = record.offset.0 + 1;
                        if let ControlFlow::Break(value) = each(&record) {
                            return Ok(ControlFlow::Break(value));
                        }
                    }
                }
            }
            cursor.next = batch.next_offset().0.min(end).max(cursor.next);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Cursors that read exactly the `count` newest records of these partitions together, or all if there are fewer.
    /// Records are counted, not offsets, which have gaps after compaction and transactions.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn last(&self, brokers: &mut Brokers<'_>, partitions: &[i32], count: usize) -> Result<Vec<Cursor>> {
        let (mut cursors, mut tails) = (Vec::new(), Vec::new());
        for &partition in partitions {
            let (tail, end) = self.tail(brokers, partition, count)?;
            cursors.push(Cursor { partition, next: end, end: Some(end) });
            tails.push(tail);
        }
        for (cursor, start) in cursors.iter_mut().zip(starts_of_newest(tails, count)) {
            cursor.next = start.unwrap_or(cursor.next);
        }
        Ok(cursors)
    }

    /// The last `count` records of a partition, and its end. Reads backwards, in windows that double.
    fn tail(&self, brokers: &mut Brokers<'_>, partition: i32, count: usize) -> Result<(Tail, i64)> {
        let start = brokers.offset_at(self.topic, partition, EARLIEST)?;
        let latest = brokers.offset_at(self.topic, partition, LATEST)?;
        let end =
            brokers.fetch(self.topic, partition, latest, READ_COMMITTED, 1)?.last_stable_offset.min(latest);
        let (mut tail, mut upper, mut window) = (Tail::new(), end, i64::try_from(count).unwrap_or(i64::MAX));
        while tail.len() < count && upper > start {
            let lower = upper.saturating_sub(window).max(start);
            let (mut found, mut cursor) = (Tail::new(), Cursor { partition, next: lower, end: Some(upper) });
            while !cursor.is_done() {
                let before = cursor.next;
                let _: ControlFlow<()> = self.read(brokers, &mut cursor, |record| {
                    if found.len() + tail.len() == count {
                        found.pop_front();
                    }
                    found.push_back((record.timestamp, record.offset.0));
                    ControlFlow::Continue(())
                })?;
                if cursor.next == before {
                    std::thread::sleep(RETRY_BACKOFF);
                }
            }
            found.append(&mut tail);
            (tail, upper, window) = (found, lower, window.saturating_mul(2));
        }
        Ok((tail, end))
    }
}

/// Timestamps and offsets of a partition's last records, in the order of offsets.
type Tail = VecDeque<(i64, i64)>;

/// Take `count` records from the ends of the tails, newest first. Return the lowest offset that was taken from each.
fn starts_of_newest(mut tails: Vec<Tail>, count: usize) -> Vec<Option<i64>> {
    let mut starts = vec![None; tails.len()];
    let mut newest: BinaryHeap<_> =
        tails.iter_mut().enumerate().filter_map(|(at, tail)| Some((tail.pop_back()?, at))).collect();
    for _ in 0..count {
        let Some(((_, offset), at)) = newest.pop() else { break };
        starts[at] = Some(offset);
        newest.extend(tails[at].pop_back().map(|record| (record, at)));
    }
    starts
}

/// The batches of an answer, each with whether a `read_committed` consumer gets its records.
pub fn judged(data: &PartitionData) -> impl Iterator<Item = (RecordBatch<'_>, bool)> {
    let aborted = data.aborted_transactions.iter().flatten();
    let mut filter =
        AbortedFilter::new(aborted.map(|it| (ProducerId(it.producer_id), Offset(it.first_offset))));
    let parts = data.records.iter().flat_map(|records| records.parts()).filter_map(|part| match part {
        net::protocol::RecordsPart::Memory(bytes) => Some(bytes),
        _ => None,
    });
    let batches = parts.flat_map(|bytes| model::batches(bytes).map_while(Result::ok));
    batches.map(move |batch| (batch, filter.admits(&batch)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_records_are_chosen_across_partitions() {
        let tails =
            || vec![Tail::from([(10, 0), (40, 7)]), Tail::from([(20, 3), (30, 4), (50, 9)]), Tail::new()];
        for (count, expected) in [
            (0, [None, None, None]),
            (1, [None, Some(9), None]),
            (3, [Some(7), Some(4), None]),
            (9, [Some(0), Some(3), None]),
        ] {
            assert_eq!(starts_of_newest(tails(), count), expected, "{count}");
        }
    }
}
