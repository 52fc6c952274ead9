//! What one replica gives another for a repair.

use std::rc::Rc;

use bytes::Bytes;
use model::{Offset, RecordBatch};
use runtime::{Effects, IoClass};

use super::walk::{WINDOW, Walk};
use crate::compaction::filter::is_gap;
use crate::log::Log;
use crate::segment::tail::to_u64;
use crate::{StorageError, fill_gaps};

/// A replica's response to a request for the batches from an offset on.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Copied {
    /// Whole, verified batches. The first one holds the offset, and no offset is missing between them.
    Batches {
        /// The batches.
        bytes: Bytes,
        /// The offset up to which that replica has been compacted.
        cleaned_to: Offset,
    },
    /// It has deleted them.
    Deleted {
        /// The offset from which it has records.
        start: Offset,
    },
    /// Its log ends earlier, or is damaged there too.
    Lacking,
    /// It cannot say at the moment.
    Unavailable,
}

impl Copied {
    /// The response with the batches that were read for `from`, in a log that begins at `start`.
    pub(super) fn of(batches: &[u8], from: Offset, start: Offset, cleaned_to: Offset) -> Self {
        let Ok(first) = RecordBatch::parse(batches) else { return Self::Unavailable };
        // Trimming leaves empty batches below the log start. They are no copy of records that the other replica keeps.
        if from < start && (first.base_offset() > from || is_gap(&first)) {
            return Self::Deleted { start };
        }
        Self::Batches { bytes: fill_gaps(batches, first.base_offset().min(from)).into(), cleaned_to }
    }
}

impl<E: Effects> Log<E> {
    /// Read some batches from `from` on for another replica, committed or not. That replica tells by their leader epochs whether they
    /// are the ones that it had. A log that is offline gives what is intact in its files.
    pub async fn copy(self: &Rc<Self>, from: Offset) -> Copied {
        let (start, end) = (self.state.borrow().segments[0].base, self.log_end_offset());
        match self.offline() {
            // Its empty batches would pass for the result of a compaction.
            _ if self.salvaged_from().is_some() => Copied::Lacking,
            // Its first segment is missing, not deleted.
            Some(StorageError::Missing { .. }) if from < start => Copied::Lacking,
            _ if from < start => Copied::Deleted { start },
            Some(StorageError::Corrupt { .. }) if from > end => {
                Box::pin(self.copy_beyond_damage(from)).await.unwrap_or(Copied::Unavailable)
            }
            _ if from >= end => Copied::Lacking,
            _ => self.read_copy(from).await.unwrap_or(Copied::Unavailable),
        }
    }

    async fn read_copy(self: &Rc<Self>, from: Offset) -> Result<Copied, StorageError> {
        if from >= self.state.borrow().written_end {
            self.written_soon_to(from.plus(1)).await?;
        }
        let (cleaned_to, mut next, mut batches) = (self.first_dirty_offset(), from, Vec::new());
        while batches.is_empty() {
            let (_, segment) = self.state.borrow().floor(next).ok_or(StorageError::Replaced)?;
            let mut walk = Walk::open(self, &segment, IoClass::CatchUp).await?;
            walk.seek(self.position_near(&segment, next).await).await?;
            while to_u64(batches.len()) < WINDOW {
                match walk.next().await {
                    Ok(None) => break,
                    Ok(Some(_)) if walk.place.offset <= from => {}
                    Ok(Some(batch)) => batches.extend_from_slice(&batch),
                    Err(error @ StorageError::Corrupt { .. }) => {
                        let damaged = walk.place;
                        self.suspect_at(&segment, damaged.position, &error);
                        if !batches.is_empty() {
                            break;
                        }
                        walk.place = walk.after_damage().await?;
                        if walk.place.offset > from {
                            let key = (segment.base, damaged.position);
                            let is_lost =
                                self.damage.suspects.borrow().get(&key).is_some_and(|it| it.is_lost);
                            let is_final = damaged.offset >= from || is_lost;
                            return Ok(if is_final { Copied::Lacking } else { Copied::Unavailable });
                        }
                    }
                    Err(error) => return Err(error),
                }
            }
            self.check_holds(&segment)?;
            if batches.is_empty() && walk.end.offset <= next {
                return Ok(Copied::Unavailable);
            }
            next = walk.end.offset;
        }
        Ok(Copied::of(&batches, from, self.log_start_offset(), cleaned_to))
    }
}
