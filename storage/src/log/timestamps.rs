//! Finding records by time: the first at or after a timestamp, and the one with the largest.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::rc::Rc;

use bytes::Bytes;
use model::{Offset, RecordBatch, TimestampType};
use runtime::Effects;

use crate::log::{Log, TimestampOffset};
use crate::records::{PIECE_BYTES, Reading, Record, UNPACKED_BYTES_MAX, Visit};
use crate::segment::LogSegment;
use crate::segment::log_read::ReadLimits;
use crate::segment::scan::Scan;
use crate::{ReadError, StorageError};

impl<E: Effects> Log<E> {
    /// The first record at or after `timestamp`, below `up_to`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn offset_for_timestamp(
        &self,
        timestamp: i64,
        up_to: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        self.undisturbed(async || self.look_for_timestamp(timestamp, up_to).await).await
    }

    async fn look_for_timestamp(
        &self,
        timestamp: i64,
        up_to: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let segments: Vec<Rc<LogSegment<E>>> = self.state.borrow().segments.iter().cloned().collect();
        for segment in segments {
            if segment.size() == 0 || segment.base >= up_to {
                continue;
            }
            let largest = self.largest_timestamp(&segment).await.map_err(ReadError::Storage)?;
            if largest.is_some_and(|(largest, _)| largest < timestamp) {
                continue;
            }
            let start = self.start_for_timestamp(&segment, timestamp).await?;
            let end = segment.next_offset().min(up_to);
            if let Some(found) = self.first_at(start, end, timestamp).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The record with the largest timestamp; of several the first.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn max_timestamp_offset(&self) -> Result<Option<TimestampOffset>, ReadError> {
        self.undisturbed(async || self.look_for_max_timestamp().await).await
    }

    async fn look_for_max_timestamp(&self) -> Result<Option<TimestampOffset>, ReadError> {
        let segments: Vec<Rc<LogSegment<E>>> = self.state.borrow().segments.iter().cloned().collect();
        let mut largest = Vec::with_capacity(segments.len());
        for (at, segment) in segments.iter().enumerate().filter(|(_, segment)| segment.size() > 0) {
            let checked = self.largest_timestamp(segment).await.map_err(ReadError::Storage)?;
            let (timestamp, offset) = checked.unwrap_or_else(|| segment.state.borrow().max_timestamp);
            largest.push((timestamp, Reverse(offset), at, false));
        }
        let mut largest = BinaryHeap::from(largest);
        while let Some((timestamp, Reverse(offset), at, has_records)) = largest.pop() {
            if timestamp < 0 {
                break;
            }
            let found = self.first_at(offset, offset.plus(1), timestamp).await?;
            if found.is_some() {
                return Ok(found);
            }
            if !has_records {
                // Compaction or DeleteRecords has removed the record; the segment may have others.
                let next = self.largest_of_records(&segments[at]).await?;
                largest.extend(next.map(|(timestamp, offset)| (timestamp, Reverse(offset), at, true)));
            }
        }
        Ok(None)
    }

    /// The largest timestamp of a segment's records from the log start on, and an offset of its batch.
    async fn largest_of_records(
        &self,
        segment: &Rc<LogSegment<E>>,
    ) -> Result<Option<(i64, Offset)>, ReadError> {
        let file = self.file_to_read(segment).await.map_err(ReadError::Storage)?;
        let (path, size) = (segment.path("log"), segment.state.borrow().durable_size);
        let (log_start, mut largest, mut partly_deleted) = (self.log_start_offset(), None, None);
        let scan = Scan::new(&self.shard.effects, &file, &path, size, segment.next_offset());
        let walk = scan.batches(0, segment.base, |batch| {
            let timestamp = batch.max_timestamp();
            if batch.record_count() == 0 || batch.last_offset() < log_start {
                return;
            }
            if batch.base_offset() < log_start {
                partly_deleted = Some(Bytes::copy_from_slice(batch.bytes()));
            } else if largest.is_none_or(|(known, _)| timestamp > known) {
                largest = Some((timestamp, batch.last_offset()));
            }
        });
        walk.await.map_err(ReadError::Storage)?;
        let Some(batch) = partly_deleted else { return Ok(largest) };
        let first = self.search(batch, Wanted::Largest, log_start).await?.map(|it| (it.timestamp, it.offset));
        Ok(first.filter(|first| largest.is_none_or(|(known, _)| first.0 >= known)).or(largest))
    }

    /// Search a batch on a worker thread, because unpacking takes longer than the shard may be held.
    async fn search(
        &self,
        batch: Bytes,
        wanted: Wanted,
        log_start: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let found = self.shard.effects.compute(move || find_in(&batch, wanted, log_start)).await;
        found
            .map_err(|error| ReadError::Storage(StorageError::io("decompress a batch in", &self.dir, &error)))
    }

    /// The first record at or after `timestamp` in the batches from the one that holds `from` up to `end`.
    async fn first_at(
        &self,
        from: Offset,
        end: Offset,
        timestamp: i64,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let log_start = self.log_start_offset();
        let mut next = from.max(log_start);
        while next < end {
            let limits = ReadLimits { max_bytes: 64 << 10, min_one: true, up_to: Offset(i64::MAX) };
            let bytes = self.read_bytes(next, limits).await?;
            let before = next;
            for batch in model::batches(&bytes).filter_map(Result::ok) {
                next = batch.next_offset();
                if batch.max_timestamp() < timestamp {
                    continue;
                }
                let batch = bytes.slice_ref(batch.bytes());
                if let Some(found) = self.search(batch, Wanted::FirstAt(timestamp), log_start).await? {
                    return Ok((found.offset < end).then_some(found));
                }
            }
            if next == before {
                break;
            }
        }
        Ok(None)
    }
}

/// The first record of the batch at or after `timestamp`. A batch that cannot be read is named by its first offset, so
/// that nothing is missed.
pub fn first_in(batch: &Bytes, timestamp: i64, log_start: Offset) -> Option<TimestampOffset> {
    find_in(batch, Wanted::FirstAt(timestamp), log_start)
}

fn find_in(batch: &Bytes, wanted: Wanted, log_start: Offset) -> Option<TimestampOffset> {
    let parsed = RecordBatch::parse(batch).ok()?;
    let found = |(offset, timestamp): (Offset, i64)| TimestampOffset {
        offset,
        timestamp,
        leader_epoch: parsed.leader_epoch(),
    };
    let whole = (parsed.base_offset().max(log_start), parsed.max_timestamp());
    let is_of_log = parsed.timestamp_type() == TimestampType::LogAppendTime;
    // Compaction may have removed the first records of a batch.
    let is_dense = parsed.record_count() > parsed.last_offset_delta();
    if is_of_log && is_dense {
        return Some(found(whole));
    }
    let stamped = is_of_log.then_some(parsed.max_timestamp());
    let search = Search { base: parsed.base_offset(), log_start, wanted, stamped, found: None };
    let Ok(mut reading) = Reading::new(batch, &parsed, search) else { return Some(found(whole)) };
    reading.allow_gaps();
    let read = reading.step(&mut vec![0; PIECE_BYTES], UNPACKED_BYTES_MAX);
    match reading.visited().found {
        Some(first) => Some(found(first)),
        None if matches!(read, Ok(true)) => None,
        None => Some(found(whole)),
    }
}

#[derive(Clone, Copy)]
enum Wanted {
    /// The first record at or after a timestamp.
    FirstAt(i64),
    /// The first record with the largest timestamp.
    Largest,
}

struct Search {
    base: Offset,
    log_start: Offset,
    wanted: Wanted,
    /// The time of all records, if that is the broker's.
    stamped: Option<i64>,
    found: Option<(Offset, i64)>,
}

impl Visit for Search {
    fn record(&mut self, record: Record) {
        let offset = self.base.plus(i64::from(record.offset_delta));
        let timestamp = self.stamped.unwrap_or(record.timestamp);
        let is_wanted = match self.wanted {
            Wanted::FirstAt(least) => self.found.is_none() && timestamp >= least,
            Wanted::Largest => self.found.is_none_or(|(_, known)| timestamp > known),
        };
        if is_wanted && offset >= self.log_start {
            self.found = Some((offset, timestamp));
        }
    }
}
