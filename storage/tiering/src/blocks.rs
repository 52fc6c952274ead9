//! The blocks that a shard has requested from the bucket, within a memory budget. Pure.
//!
//! A block is evicted only after it was read to its end, or after [`UNREAD_KEPT`]. So with more readers than memory, they take turns
//! instead of displacing each other.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use model::Offset;
use runtime::Monotonic;
use storage::{AbortedTxn, MemoryPart, ReadLimits};

use crate::{Directory, Result};

const UNREAD_KEPT: Duration = Duration::from_secs(5);

/// After this time without a read, a block's memory is freed even if no other needs it.
const UNUSED_KEPT: Duration = Duration::from_secs(60);

/// The read-ahead doubles with each block that is read, up to so many blocks.
const AHEAD_MAX: usize = 16;

/// One request reads up to so many blocks. The read-ahead waits until it lacks that many, or a quarter of its size.
pub(crate) const RANGE_BLOCKS: usize = 4;

/// Bounds the number of blocks, and so of requests in flight.
const BLOCKS_MAX: usize = 256;

/// What the bucket has from an offset on.
#[derive(Debug)]
#[non_exhaustive]
pub enum Read {
    /// The batches that are in memory and within the limits. There are none while the first is being loaded.
    Batches(Batches),
    /// No record.
    End,
}

/// Consecutive batches.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Batches {
    /// Their bytes.
    pub parts: Vec<MemoryPart>,
    /// The size of all parts.
    pub bytes: usize,
    /// The aborted transactions among them.
    pub aborted: Vec<AbortedTxn>,
}

/// Blocks that should be requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) from: Offset,
    pub(crate) count: usize,
    /// The read-ahead of their reader.
    pub(crate) ahead: usize,
    /// The reader has nothing else to read.
    pub(crate) is_awaited: bool,
}

pub(crate) struct Slot {
    pub(crate) start: Offset,
    pub(crate) bytes: usize,
    pub(crate) aborted: Vec<AbortedTxn>,
    /// `None` while it is being loaded.
    pub(crate) content: Option<Result<Bytes>>,
    pub(crate) ahead: usize,
    pub(crate) used_at: Monotonic,
    pub(crate) is_consumed: bool,
}

impl Slot {
    const fn is_loaded(&self) -> bool {
        matches!(self.content, Some(Ok(_)))
    }

    fn is_evictable(&self, now: Monotonic) -> bool {
        self.is_loaded() && (self.is_consumed || now >= self.used_at + UNREAD_KEPT)
    }
}

/// Invariant: the blocks exceed the budget by at most the size of one.
pub(crate) struct Blocks {
    /// By their end offsets.
    slots: BTreeMap<(Directory, Offset), Slot>,
    bytes_max: usize,
}

impl Blocks {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self { slots: BTreeMap::new(), bytes_max }
    }

    /// The block with this offset, and its end.
    pub(crate) fn at(&mut self, directory: Directory, offset: Offset) -> Option<(Offset, &mut Slot)> {
        let ((of, end), slot) = self.slots.range_mut((directory, offset.plus(1))..).next()?;
        (*of == directory && slot.start <= offset).then_some((*end, slot))
    }

    pub(crate) fn is_loaded(&mut self, directory: Directory, offset: Offset) -> bool {
        self.at(directory, offset).is_some_and(|(_, slot)| slot.is_loaded())
    }

    /// Free memory for one more block, and return whether there is some. Read-ahead leaves half of it to the blocks that readers wait for.
    pub(crate) fn admits(&mut self, is_awaited: bool, now: Monotonic) -> bool {
        let bytes_min = self.bytes_max / BLOCKS_MAX;
        let size = |slot: &Slot| (slot.bytes + size_of_val(&slot.aborted[..])).max(bytes_min);
        let held: usize = self.slots.values().filter(|it| !it.is_evictable(now)).map(size).sum();
        if held >= if is_awaited { self.bytes_max } else { self.bytes_max / 2 } {
            return false;
        }
        while self.slots.values().map(size).sum::<usize>() >= self.bytes_max {
            let evictable = self.slots.iter().filter(|(_, it)| it.is_evictable(now));
            let Some((&key, _)) = evictable.min_by_key(|(_, it)| (!it.is_consumed, it.used_at)) else {
                break;
            };
            self.slots.remove(&key);
        }
        true
    }

    pub(crate) fn insert(&mut self, directory: Directory, end: Offset, slot: Slot) {
        self.slots.insert((directory, end), slot);
    }

    pub(crate) fn remove(&mut self, directory: Directory, end: Offset) {
        self.slots.remove(&(directory, end));
    }

    pub(crate) fn free_unused(&mut self, now: Monotonic) -> bool {
        self.slots.retain(|_, it| !it.is_loaded() || now < it.used_at + UNUSED_KEPT);
        !self.slots.is_empty()
    }

    /// Read from the blocks that have `offsets`, and say which to request next.
    pub(crate) fn read(
        &mut self,
        directory: Directory,
        offsets: Range<Offset>,
        limits: ReadLimits,
        now: Monotonic,
    ) -> Result<(Read, Option<Wanted>)> {
        let (mut found, mut next, mut ahead) = (Batches::default(), offsets.start, 1);
        while next < offsets.end
            && let Some((end, slot)) = self.at(directory, next)
        {
            let content = match &slot.content {
                Some(Ok(content)) => content,
                Some(Err(error)) if found.bytes == 0 => return Err(error.clone()),
                _ => break,
            };
            (slot.used_at, slot.is_consumed) = (now, found.add(content, &slot.aborted, next, limits));
            if !slot.is_consumed {
                break;
            }
            (next, ahead) = (end, (2 * ahead.max(slot.ahead)).min(AHEAD_MAX));
        }
        if found.bytes == 0 && next >= offsets.end {
            return Ok((Read::End, None));
        }
        found.aborted.sort_unstable_by_key(|it| it.last_offset);
        found.aborted.dedup();
        let mut wanted = Wanted { from: next, count: ahead, ahead, is_awaited: found.bytes == 0 };
        while wanted.count > 0
            && let Some((end, slot)) = self.at(directory, wanted.from)
        {
            (slot.ahead, slot.used_at, slot.is_consumed) = (slot.ahead.max(ahead), now, false);
            wanted = Wanted { from: end, count: wanted.count - 1, ahead, is_awaited: false };
        }
        let count_min = (ahead / 4).clamp(1, RANGE_BLOCKS);
        Ok((Read::Batches(found), Some(wanted).filter(|it| it.count >= count_min && it.from < offsets.end)))
    }
}

impl Batches {
    /// Add a block's batches from an offset on, and return whether the limits allow all of them.
    fn add(&mut self, block: &Bytes, aborted: &[AbortedTxn], from: Offset, limits: ReadLimits) -> bool {
        let (mut taken, mut end, mut is_whole) = (0..0, from, true);
        for batch in model::batches(block).map_while(std::result::Result::ok) {
            let fits = self.bytes + batch.size() <= limits.max_bytes || (self.bytes == 0 && limits.min_one);
            if batch.next_offset() <= from {
                taken.start += batch.size();
            } else if fits && batch.next_offset() <= limits.up_to {
                (self.bytes, end) = (self.bytes + batch.size(), batch.next_offset());
            } else {
                is_whole = false;
                break;
            }
            taken.end += batch.size();
        }
        if !taken.is_empty() {
            self.parts.push(MemoryPart { bytes: block.slice(taken), held_bytes: block.len() });
            self.aborted.extend(aborted.iter().filter(|it| it.first_offset < end && it.last_offset >= from));
        }
        is_whole
    }
}

#[cfg(test)]
mod tests {
    use model::{PartitionId, RecordBatchBuilder, TopicId};

    use super::*;
    use crate::Generation;

    const HERE: Directory = Generation::new(TopicId::ZERO, Offset::ZERO).directory(PartitionId(0));
    const NOW: Monotonic = Monotonic(0);

    /// Adds a block with one record, which counts as 100 bytes.
    fn add(blocks: &mut Blocks, offset: i64) {
        let (start, content) =
            (Offset(offset), Some(Ok(RecordBatchBuilder::new(Offset(offset)).record(1, None, None).build())));
        let slot = Slot {
            start,
            bytes: 100,
            aborted: Vec::new(),
            content,
            ahead: 1,
            used_at: NOW,
            is_consumed: false,
        };
        blocks.insert(HERE, start.plus(1), slot);
    }

    fn read(blocks: &mut Blocks, from: i64, max_bytes: usize) -> (usize, Option<(i64, usize, bool)>) {
        let limits = ReadLimits { max_bytes, min_one: true, up_to: Offset(99) };
        let Ok((Read::Batches(found), wanted)) = blocks.read(HERE, Offset(from)..Offset(99), limits, NOW)
        else {
            panic!()
        };
        (found.parts.len(), wanted.map(|it| (it.from.0, it.count, it.is_awaited)))
    }

    #[test]
    fn read_ahead_begins_with_the_first_finished_block_and_doubles() {
        let blocks = &mut Blocks::new(10_000);
        assert_eq!(read(blocks, 0, 1), (0, Some((0, 1, true))));
        add(blocks, 0);
        assert_eq!(read(blocks, 0, 1), (1, Some((1, 2, false))));
        (1..3).for_each(|offset| add(blocks, offset));
        assert_eq!(read(blocks, 0, 150), (2, Some((3, 3, false))));
    }

    #[test]
    fn an_unread_block_is_not_displaced() {
        let blocks = &mut Blocks::new(400);
        for offset in [0, 10, 20, 30] {
            assert_eq!((blocks.admits(true, NOW), blocks.admits(false, NOW)), (true, offset < 20));
            add(blocks, offset);
        }
        assert!(!blocks.admits(true, NOW));
        read(blocks, 20, 1);
        assert!(blocks.admits(true, NOW) && !blocks.is_loaded(HERE, Offset(20)));
        add(blocks, 40);
        assert!(blocks.admits(true, NOW + UNREAD_KEPT));
        assert_eq!(blocks.slots.len(), 3);
    }
}
