//! Verifies the segments of a log in small steps, for the scrubber.

use std::rc::Rc;

use model::{Offset, RecordBatch};
use runtime::{Effects, IoClass};

use super::walk::Walk;
use crate::StorageError;
use crate::log::Log;
use crate::log::damage::Cursor;
use crate::mutant::{Mutant, planted};
use crate::segment::LogSegment;
use crate::segment::tail::to_u64;

/// The result of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Verified {
    /// Where the next step begins; `None` at the end of the log.
    pub next: Option<Offset>,
    /// Bytes that were covered.
    pub bytes: u64,
    /// Damaged ranges of segments. [`Log::repair`] restores them.
    pub damaged: u64,
    /// Damaged side files that were rewritten or removed.
    pub rewritten: u64,
}

impl<E: Effects> Log<E> {
    /// Verify about `bytes_max` bytes of one segment from `from` on. It reads from the disk, past every cache.
    ///
    /// # Errors
    /// [`StorageError`] if the log has changed meanwhile or cannot be read now; the step can be repeated. Damage is no error.
    pub async fn verify(
        self: &Rc<Self>,
        from: Offset,
        bytes_max: u64,
        class: IoClass,
    ) -> Result<Verified, StorageError> {
        let segment = {
            let state = self.state.borrow();
            state.floor(from).map_or_else(|| Rc::clone(&state.segments[0]), |(_, segment)| segment)
        };
        if planted(Mutant::ScrubsSealedOnly) && !segment.is_sealed() {
            return Ok(Verified::default());
        }
        let mut walk = Walk::open(self, &segment, class).await?;
        let cursor = self.damage.cursor.take();
        let cursor =
            cursor.filter(|it| it.place.offset == from && it.segment.ptr_eq(&Rc::downgrade(&segment)));
        let mut indexed = match cursor {
            Some(cursor) => {
                walk.place = cursor.place;
                cursor.indexed
            }
            None => {
                walk.seek(self.position_near(&segment, from).await).await?;
                // Only the indexes of a sealed segment are compared.
                (walk.place.position == 0 && segment.is_sealed())
                    .then(|| LogSegment::new(Rc::clone(&self.dir), segment.base, 0))
            }
        };
        let (interval, mut verified) = (self.config().index_interval_bytes, Verified::default());
        while verified.bytes < bytes_max || walk.has_buffered_batch() {
            let start = walk.place;
            match walk.next().await {
                Ok(None) => return self.finish_segment(&segment, walk.end.offset, indexed, verified).await,
                Ok(Some(bytes)) => {
                    if let (Some(indexed), Ok(batch)) = (&indexed, RecordBatch::parse(&bytes)) {
                        let (base, timestamp) = (batch.base_offset(), batch.max_timestamp());
                        indexed.state.borrow_mut().note_batch(&batch, base, timestamp, interval);
                    }
                    verified.bytes += if walk.place.offset > from { to_u64(bytes.len()) } else { 0 };
                }
                Err(error @ StorageError::Corrupt { .. }) => {
                    self.suspect_at(&segment, start.position, &error);
                    (walk.place, indexed) = (walk.after_damage().await?, None);
                    if walk.place.offset > from {
                        verified.bytes += walk.place.position - start.position;
                        verified.damaged += 1;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        if walk.place.offset >= walk.end.offset {
            return self.finish_segment(&segment, walk.end.offset, indexed, verified).await;
        }
        let cursor = Cursor { segment: Rc::downgrade(&segment), place: walk.place, indexed };
        self.damage.cursor.set(Some(Box::new(cursor)));
        Ok(Verified { next: Some(walk.place.offset), ..verified })
    }

    async fn finish_segment(
        &self,
        segment: &Rc<LogSegment<E>>,
        end: Offset,
        indexed: Option<LogSegment<E>>,
        mut verified: Verified,
    ) -> Result<Verified, StorageError> {
        let is_whole = |_: &LogSegment<E>| segment.is_sealed() && end == segment.next_offset();
        if let Some(indexed) = indexed.filter(is_whole) {
            verified.rewritten += self.verify_indexes(segment, &indexed).await?;
        }
        // What only the journal or memory has is verified by a later pass.
        let is_last = Rc::ptr_eq(segment, &self.active()) || end < segment.next_offset();
        Ok(Verified { next: (!is_last).then_some(end), ..verified })
    }
}
