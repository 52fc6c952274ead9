//! Memory for the append chunks of a shard's segments: bounded, and durable chunks that are only kept for readers are given up
//! first, those of the oldest segments.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use runtime::Effects;

use crate::segment::LogSegment;

/// Segments in a row without a full chunk after which no more are looked for: with thousands of logs that have little each, a
/// look at all of them for every append would take longer than the append.
const FULL_LOOKS_MAX: usize = 32;

const UNCACHED_AT_ONCE: usize = 4;

/// The chunks of all segments of a shard. Lives on every shard.
pub(crate) struct ChunkMemory<E: Effects> {
    bytes_max: usize,
    /// What they may take in addition, from the read cache.
    borrowed: Cell<usize>,
    bytes: Cell<usize>,
    /// Batches that were admitted and are not appended yet. Each may need a page of its own.
    pub(crate) admitted: Cell<usize>,
    /// Segments with chunks, the next to give some up first.
    segments: RefCell<VecDeque<Weak<LogSegment<E>>>>,
}

impl<E: Effects> ChunkMemory<E> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            borrowed: Cell::new(0),
            bytes: Cell::new(0),
            admitted: Cell::new(0),
            segments: RefCell::default(),
        }
    }

    /// Take up to so many bytes beyond the limit from now on.
    pub(crate) fn borrow_from_cache(&self, bytes: usize) {
        if bytes < self.borrowed.replace(bytes) {
            self.make_room(0);
        }
    }

    /// The bytes that chunks take beyond their own limit.
    pub(crate) fn bytes_in_cache(&self) -> usize {
        self.bytes.get().saturating_sub(self.bytes_max)
    }

    pub(crate) fn has_cache(&self) -> bool {
        self.borrowed.get() > 0
    }

    /// Free a segment's oldest durable chunks, if chunks have begun to take memory of the read cache. A few at a time, so that it never takes long.
    pub(crate) fn keep_out_of_cache(&self, segment: &LogSegment<E>) {
        for _ in 0..UNCACHED_AT_ONCE {
            if self.bytes.get() > self.bytes_max {
                self.freed(segment.evict_first());
            }
        }
    }

    fn limit(&self) -> usize {
        self.bytes_max.saturating_add(self.borrowed.get())
    }

    /// Bytes of all chunks.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// The largest chunk that an append may take which would like one of `wanted` bytes, and can do with less: many logs that
    /// take one each must not take more than there is.
    pub(crate) fn chunk_max(&self, wanted: usize) -> usize {
        let most = self.bytes_max / 8;
        let wanted = wanted.min(most);
        self.admitted.update(|batches| batches.saturating_sub(1));
        let promised = self.admitted.get() * runtime::buffer::PAGE_SIZE;
        if wanted == 0 || self.make_room(wanted + promised) {
            most
        } else {
            self.room().saturating_sub(promised).min(most)
        }
    }

    /// Note that a segment's chunks changed from `before` to `after` bytes, and that there may be some to give up.
    pub(crate) fn grown(&self, segment: &Rc<LogSegment<E>>, before: usize, after: usize) {
        self.changed(before, after);
        if !segment.cached.replace(true) {
            self.segments.borrow_mut().push_back(Rc::downgrade(segment));
        }
    }

    /// Note that chunks of `bytes` were let go of.
    pub(crate) fn freed(&self, bytes: usize) {
        self.changed(bytes, 0);
    }

    fn changed(&self, before: usize, after: usize) {
        self.bytes.set((self.bytes.get() + after).saturating_sub(before));
    }

    /// Give up chunks until `bytes` more fit; say whether they do. What is larger than half of all need not fit: other logs
    /// could keep it waiting for ever.
    pub(crate) fn make_room(&self, bytes: usize) -> bool {
        let excess = || (self.bytes.get() + bytes.min(self.bytes_max / 2)).saturating_sub(self.limit());
        if excess() > 0 {
            self.evict(excess());
        }
        excess() == 0
    }

    /// Bytes that chunks may take in addition to what they have.
    pub(crate) fn room(&self) -> usize {
        self.limit().saturating_sub(self.bytes.get())
    }

    /// Free at least `bytes` of durable chunks, oldest first, or as much as there is: full chunks first, if a short look finds
    /// some, then the chunks that logs go on to fill, and full ones wherever they are.
    pub(crate) fn evict(&self, bytes: usize) {
        let mut freed = 0;
        for (shrink, looks_max) in [(false, FULL_LOOKS_MAX), (true, usize::MAX)] {
            let mut fruitless = 0;
            while freed < bytes && fruitless < self.segments.borrow().len().min(looks_max) {
                let Some(oldest) = self.segments.borrow_mut().pop_front() else { break };
                let Some(segment) = oldest.upgrade() else { continue };
                let mut gone = if shrink { segment.shrink() } else { 0 };
                if gone == 0 {
                    gone = segment.evict_first();
                }
                freed += gone;
                fruitless = if gone == 0 { fruitless + 1 } else { 0 };
                if segment.state.borrow().tail.capacity() == 0 {
                    segment.cached.set(false);
                } else if gone > 0 && segment.is_sealed() {
                    // All its chunks are older than those of its log's active segment.
                    self.segments.borrow_mut().push_front(oldest);
                } else {
                    self.segments.borrow_mut().push_back(oldest);
                }
            }
        }
        self.freed(freed);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use model::Offset;
    use runtime::buffer::BufferPool;
    use runtime::sim::SimEffects;

    use super::*;
    use crate::segment::tail::{BatchMark, to_u64};

    const CHUNK: usize = 16 << 10;

    /// A segment with so many full chunks that are durable, and one that is being written.
    fn segment(pool: &BufferPool, durable: usize) -> Rc<LogSegment<SimEffects>> {
        let segment = LogSegment::new(Rc::from(Path::new("")), Offset(0), 0);
        {
            let mut state = segment.state.borrow_mut();
            for _ in 0..=durable {
                state.durable_size = state.size;
                let (position, base) = (state.size, state.next_offset);
                state.tail.reserve(pool, position, CHUNK, CHUNK, 0).unwrap();
                state.tail.append(BatchMark { position, base, next: base.plus(1) }, &[0; CHUNK], &[]);
                (state.size, state.next_offset) = (position + to_u64(CHUNK), base.plus(1));
            }
        }
        Rc::new(segment)
    }

    #[test]
    fn full_chunks_are_given_up_however_many_logs_without_any_come_first() {
        let pool = BufferPool::new(64 << 20);
        let memory = ChunkMemory::new(64 << 20);
        let others: Vec<_> = (0..3 * FULL_LOOKS_MAX).map(|_| segment(&pool, 0)).collect();
        let last = segment(&pool, 5);
        for segment in others.iter().chain([&last]) {
            memory.grown(segment, 0, segment.state.borrow().tail.capacity());
        }
        let before = memory.bytes();
        memory.evict(4 * CHUNK);
        assert!(memory.bytes() <= before - 4 * CHUNK, "{} of {before}", memory.bytes());
        assert!(others.iter().all(|segment| segment.state.borrow().tail.capacity() >= CHUNK), "not durable");
    }
}
