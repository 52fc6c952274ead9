//! Whether the time index of a segment is true. Its file has no checksum: an entry that came from it counts only once the
//! batch that it names has the timestamp that it gives, which the batch's checksum covers. Else records would be deleted that
//! are not old, or be passed over by a look-up.

use std::rc::Rc;

use model::Offset;
use runtime::Effects;

use crate::log::Log;
use crate::segment::LogSegment;
use crate::segment::log_read::ReadLimits;
use crate::segment::scan::Scan;
use crate::segment::tail::to_u64;
use crate::segment::time_index::TimesClaim;
use crate::{ReadError, StorageError};

impl<E: Effects> Log<E> {
    /// The largest timestamp in a segment and the last offset of its batch, checked; `None` if that cannot be known, since
    /// a part of the segment is damaged.
    pub(crate) async fn largest_timestamp(
        &self,
        segment: &Rc<LogSegment<E>>,
    ) -> Result<Option<(i64, Offset)>, StorageError> {
        self.load_indexes(segment).await?;
        let claim = segment.state.borrow().times_claim;
        if let Some(claim) = claim {
            if !self.is_true(segment, claim).await? {
                self.scan_times(segment).await?;
            }
            segment.state.borrow_mut().times_claim = None;
        }
        let state = segment.state.borrow();
        Ok(state.times_known.then_some(state.max_timestamp))
    }

    /// The time from which a segment ages: its largest timestamp, or when it was last appended to or opened if it has none.
    /// A timestamp of 0 counts as none. `None` if damage hides the timestamp.
    pub(crate) async fn newest_ms(&self, segment: &Rc<LogSegment<E>>) -> Result<Option<i64>, StorageError> {
        let largest = self.largest_timestamp(segment).await?;
        Ok(largest.map(|(largest, _)| if largest > 0 { largest } else { segment.state.borrow().appended_ms }))
    }

    /// Where to look for the first record at or after `timestamp`.
    pub(crate) async fn start_for_timestamp(
        &self,
        segment: &Rc<LogSegment<E>>,
        timestamp: i64,
    ) -> Result<Offset, ReadError> {
        self.load_indexes(segment).await.map_err(ReadError::Storage)?;
        let (found, offset) = {
            let state = segment.state.borrow();
            if state.times_wrong || !state.times_known {
                return Ok(segment.base);
            }
            // The entry's batch itself may be the one, if it has just this timestamp.
            let before = timestamp.saturating_sub(1);
            state.indexes.as_ref().map_or((-1, segment.base), |indexes| indexes.times.lookup(before))
        };
        if found < 0 || offset < self.log_start_offset() {
            return Ok(offset);
        }
        let limits = ReadLimits { max_bytes: 1, min_one: true, up_to: Offset(i64::MAX) };
        let bytes = self.read_bytes(offset, limits).await?;
        let batch = model::batches(&bytes).next().and_then(Result::ok);
        if batch.is_some_and(|batch| batch.max_timestamp() == found) {
            return Ok(offset);
        }
        self.warn_of_times(segment);
        Ok(segment.base)
    }

    async fn is_true(&self, segment: &Rc<LogSegment<E>>, claim: TimesClaim) -> Result<bool, StorageError> {
        let TimesClaim { timestamp, offset, end } = claim;
        // The last entry of a file is mostly of a batch behind that part.
        let (mut position, behind) = {
            let state = segment.state.borrow();
            let offsets = state.indexes.as_ref().map(|indexes| &indexes.offsets);
            // The index also has entries for batches that are not in the file yet.
            let behind =
                offsets.and_then(|it| it.position_behind(offset)).filter(|it| *it <= state.durable_size);
            (offsets.map_or(0, |offsets| offsets.lookup(offset).1), behind.unwrap_or(state.durable_size))
        };
        let (path, file) = (segment.path("log"), self.file_to_read(segment).await?);
        let (mut found, mut larger) = (false, false);
        let scan = Scan::new(&self.shard.effects, &file, &path, end.max(behind), segment.next_offset());
        let walk = scan.batches(position, segment.base, |batch| {
            let holds = (batch.base_offset()..batch.next_offset()).contains(&offset);
            found |= holds && batch.max_timestamp() == timestamp;
            larger |= position < end && batch.next_offset() > offset && batch.max_timestamp() > timestamp;
            position += to_u64(batch.size());
        });
        let whole = walk.await?.problem.is_none();
        Ok(whole && found && !larger)
    }

    /// Find the largest timestamp from the batches.
    async fn scan_times(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        let (path, file) = (segment.path("log"), self.file_to_read(segment).await?);
        let size = segment.state.borrow().durable_size;
        let mut largest = (-1, segment.base);
        let scan = Scan::new(&self.shard.effects, &file, &path, size, segment.next_offset());
        let walk = scan.batches(0, segment.base, |batch| {
            if batch.max_timestamp() > largest.0 {
                largest = (batch.max_timestamp(), batch.last_offset());
            }
        });
        let whole = walk.await?.problem.is_none();
        {
            let mut state = segment.state.borrow_mut();
            (state.times_known, state.times_wrong) = (whole, true);
            if state.size == size {
                state.max_timestamp = largest;
            } else {
                // What is not in the file yet may have the largest.
                state.note_timestamp(largest.0, largest.1);
            }
        }
        self.warn_of_times(segment);
        Ok(())
    }

    fn warn_of_times(&self, segment: &LogSegment<E>) {
        tracing::warn!(path = %segment.path("timeindex").display(), "time index is damaged; scanning the records instead");
    }
}
