//! Walking over a whole log, for who must know all of it or nothing: coordinators and the metadata.
//!
//! Unlike a read, which returns what is good before damage, a replay fails unless it has met every batch up to the end
//! that the log is known to have.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use model::{BatchError, Offset, RecordBatch};
use runtime::{Clock, Effects};

use crate::log::Log;
use crate::log::read::{Due, Place};
use crate::segment::LogSegment;
use crate::segment::tail::to_u64;
use crate::{ReadError, StorageError};

/// Bytes per read, unless a single batch is larger.
const WINDOW: u64 = 1 << 20;

/// How long a replay waits before it looks for memory again.
const MEMORY_PAUSE: Duration = Duration::from_millis(1);

impl<E: Effects> Log<E> {
    /// Call `visit` with every batch from the one that holds `from` to where the log ends now, in order. Waits for memory. Where
    /// segments are replaced by compacted ones meanwhile, it goes on in those, behind what it has visited.
    ///
    /// # Errors
    /// [`ReadError`] if anything is damaged or missing, though `visit` may have seen what lies before.
    pub async fn replay(
        self: &Rc<Self>,
        from: Offset,
        mut visit: impl FnMut(RecordBatch<'_>),
    ) -> Result<(), ReadError> {
        self.check_whole()?;
        let cuts = self.cuts.count();
        let from = from.max(self.log_start_offset());
        self.check_range(from)?;
        let end = self.log_end_offset();
        self.written_to(end).await.map_err(ReadError::Storage)?;
        let next = Cell::new(from);
        let mut visit = |batch: RecordBatch<'_>| {
            if (next.get()..end).contains(&batch.last_offset()) {
                next.set(batch.next_offset());
                visit(batch);
            }
        };

        while next.get() < end {
            let (segment, is_last) = {
                let state = self.state.borrow();
                // Retention has deleted the next segment meanwhile. The caller starts again from the new log start.
                let Some((at, segment)) = state.floor(next.get()) else {
                    return Err(ReadError::Storage(StorageError::Truncating));
                };
                (segment, at + 1 == state.segments.len())
            };
            // Compaction may have removed the last records of a segment that others follow.
            let may_end_early = self.may_end_early(&segment) && !is_last;
            let replayed = self.replay_segment(&segment, next.get()..end, may_end_early, &mut visit).await;
            match self.check_uncut(cuts, replayed) {
                Err(_) if segment.is_replaced() => {}
                replayed => next.set(next.get().max(replayed.map_err(|error| self.report_read(error))?)),
            }
        }
        self.check_whole()
    }

    /// Refuse a log whose end is not what it once was.
    fn check_whole(&self) -> Result<(), ReadError> {
        match self.offline() {
            Some(error @ StorageError::Corrupt { .. }) => Err(ReadError::Corrupt(error)),
            Some(error @ StorageError::Closed) => Err(ReadError::Storage(error)),
            _ => Ok(()),
        }
    }

    /// Visit the batches of a segment from `from` on, and perhaps some before; yield the offset behind it.
    async fn replay_segment(
        &self,
        segment: &Rc<LogSegment<E>>,
        Range { start: from, end: up_to }: Range<Offset>,
        may_end_early: bool,
        visit: &mut impl FnMut(RecordBatch<'_>),
    ) -> Result<Offset, ReadError> {
        let (end, next) = {
            let state = segment.state.borrow();
            (state.durable_size, state.next_offset)
        };
        let start = Place { position: 0, due: Due::Base(segment.base) };
        // An index only saves time: one that cannot be read, or not without memory that others have, is done without.
        let Place { mut position, mut due } =
            if from > segment.base { self.index_place(segment, from).await.unwrap_or(start) } else { start };
        let (mut expected, mut window) = (segment.base, WINDOW);
        while position < end {
            let bytes = self.read_patiently(segment, position, window.min(end - position)).await?;
            let mut at = 0;
            let problem = loop {
                if at == bytes.len() {
                    break None;
                }
                match self.following(&bytes[at..], due) {
                    Ok(batch) => {
                        visit(batch);
                        expected = batch.next_offset();
                        due = Due::Base(expected);
                        at += batch.size();
                    }
                    Err(error) => break Some(error),
                }
            };
            position += to_u64(at);
            window = WINDOW;
            // A segment that was full when the broker was killed may not have been cut yet.
            if expected == next && bytes[at..].iter().all(|&byte| byte == 0) {
                break;
            }
            match problem {
                None => {}
                // The index leads to another batch than it says, so it is damaged. Or to a very large one, but what looks like that
                // may be anything, and take more memory than there is.
                Some(_) if matches!(due, Due::Last(_)) => Place { position, due } = start,
                // The window cut the batch off, not the file.
                Some(BatchError::Truncated { needed, .. }) if position + to_u64(needed) <= end => {
                    window = window.max(to_u64(needed));
                }
                Some(error) => return Err(self.corrupt(segment, position, expected, &error)),
            }
        }
        // What has been appended since the replay began may not be in the file yet.
        if expected == next || ((may_end_early || expected >= up_to) && expected < next) {
            return Ok(next);
        }
        let error = BatchError::Inconsistent("the segment does not end where it should");
        Err(self.corrupt(segment, position, expected, &error))
    }

    /// The batch at the start of `bytes`, which must be good and the one that is due. Offsets lie outside the checksum;
    /// without compaction they have no gaps, and never do they go back.
    fn following<'a>(&self, bytes: &'a [u8], due: Due) -> Result<RecordBatch<'a>, BatchError> {
        let batch = RecordBatch::parse(bytes)?;
        let base = batch.base_offset();
        let follows = match due {
            Due::Base(expected) => base == expected || (self.has_gaps() && base > expected),
            Due::Last(last) => batch.last_offset() == last,
        };
        if !follows || batch.last_offset_delta() < 0 {
            return Err(BatchError::Inconsistent("the offset does not follow the one before"));
        }
        batch.verify_crc()?;
        Ok(batch)
    }

    /// Reads from the segment's file; waits for memory while others have it.
    async fn read_patiently(
        &self,
        segment: &Rc<LogSegment<E>>,
        position: u64,
        length: u64,
    ) -> Result<Bytes, ReadError> {
        let clock = self.shard.effects.clock();
        loop {
            match self.read_range(segment, position, length, false).await {
                Err(ReadError::Storage(StorageError::OverBudget))
                    if self.can_read(position, length) && !self.shard.closing.get() && !self.is_closed() =>
                {
                    clock.sleep_until(clock.now() + MEMORY_PAUSE).await;
                }
                read => return read,
            }
        }
    }
}
