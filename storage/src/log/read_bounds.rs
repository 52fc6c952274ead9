//! Keeps large batches that a reader does not get out of its reads.
//!
//! The index leads to the batch before the one that a consumer wants next, and a reader's limit usually ends within a batch. With batches
//! of hundreds of kilobytes, both would be read in vain, and take most of a rate-limited disk's bandwidth.

use std::rc::Rc;

use model::{Offset, RecordBatch};
use runtime::Effects;

use crate::ReadError;
use crate::log::Log;
use crate::log::read::{Due, Place, READ_SLACK, reserve};
use crate::log::read_memory::ReadMemory;
use crate::segment::LogSegment;
use crate::segment::tail::to_u64;

/// Skipping so many bytes is worth another small read.
const SKIP_BYTES_MIN: u64 = 128 << 10;

impl<E: Effects> Log<E> {
    /// The next indexed batch after `place`, if that is far away and the headers at `place` show that nothing before it reaches `from`.
    /// Otherwise `place` itself, also if a header is damaged.
    pub(super) async fn skip_large_batch(
        &self,
        segment: &Rc<LogSegment<E>>,
        place: Place,
        from: Offset,
        memory: &impl ReadMemory,
    ) -> Result<Place, ReadError> {
        let (Due::Base(first_known) | Due::Last(first_known)) = place.due;
        let indexed = {
            let state = segment.state.borrow();
            let next = state.indexes.as_ref().and_then(|indexes| indexes.offsets.position_behind(from));
            next.filter(|next| (place.position + SKIP_BYTES_MIN..=state.durable_size).contains(next))
        };
        let Some(indexed) = indexed.filter(|_| first_known < from) else { return Ok(place) };
        reserve(memory, place.position, READ_SLACK).await?;
        let bytes = self.read_range(segment, place.position, READ_SLACK, memory.is_for_replica()).await?;
        Ok(Some(after_headers(&bytes, place, from)).filter(|it| it.position == indexed).unwrap_or(place))
    }

    /// Shorten a read that would end far within a batch.
    pub(super) fn without_partial_batch(&self, segment: &LogSegment<E>, position: u64, length: u64) -> u64 {
        // With a longer interval, whole batches without an entry could follow the last one that has one.
        if self.config().index_interval_bytes >= READ_SLACK {
            return length;
        }
        let state = segment.state.borrow();
        let last =
            state.indexes.as_ref().and_then(|indexes| indexes.offsets.start_of_span(position + length));
        last.and_then(|last| last.checked_sub(position))
            .map(|whole| whole + READ_SLACK)
            .filter(|shorter| shorter + SKIP_BYTES_MIN / 2 <= length)
            .unwrap_or(length)
    }
}

/// The place after the batches that end before `from`, as far as their headers are in `bytes`. Those start at `place`.
fn after_headers(bytes: &[u8], mut place: Place, from: Offset) -> Place {
    let mut rest = bytes;
    while let Some(header) = rest.first_chunk()
        && let Ok(size) = RecordBatch::peek_size(header)
    {
        let (base, next) = RecordBatch::peek_offsets(header);
        let is_due = match place.due {
            Due::Base(due) => base == due,
            Due::Last(last) => next == last.plus(1),
        };
        if !is_due || next <= base || next > from {
            break;
        }
        place = Place { position: place.position + to_u64(size), due: Due::Base(next) };
        rest = rest.get(size..).unwrap_or_default();
    }
    place
}
