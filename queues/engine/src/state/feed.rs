//! A feed: a hidden queue with copies of one partition's records. Each entry has the index of its target in `failures`.
//!
//! A partition that loses records uses their offsets again, while their copies still wait. So the sets of a feed hold *keys*. The key of
//! a copy is its offset until its record is lost, and then moves to the range of that loss. Each entry has in `priority` how many losses
//! came before it. Release 0.2.0 reads all this as offsets.

use std::collections::BTreeMap;

use queue_types::{FeedKey, FeedTarget};
use serde::{Deserialize, Serialize};

use super::offsets::{OffsetSet, span};
use super::tree_memory;

/// A key from here on has the number of a loss, the bit [`MARK`], and an offset.
pub(crate) const FIRST_LOST: u64 = 1 << 63;
const LOSS_SHIFT: u32 = 55;
/// Such a key in `cancelled` belongs to no copy. It records a loss, and its offset is the first that was lost.
const MARK: u64 = 1 << 54;

const fn lost_key(loss: u8, offset: u64) -> u64 {
    FIRST_LOST | (loss as u64) << LOSS_SHIFT | offset
}

const fn loss_of(key: u64) -> u8 {
    ((key >> LOSS_SHIFT) & 0xff) as u8
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum FeedChange {
    /// The new cursor, and the runs of offsets that were added.
    Fed(u64, Vec<(u64, u32)>),
    Targets(Vec<FeedTarget>),
    /// Cancel the copy with this key, or record a loss.
    Cancel(u64),
    /// The copy with this key has left the queue.
    Routed(u64),
    /// A record without a delay waits until this store time.
    Undelayed(u64),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Feed {
    pub(crate) key: FeedKey,
    pub(crate) cursor: u64,
    pub(crate) targets: Vec<FeedTarget>,
    pub(crate) waiting: OffsetSet,
    /// Their timers are in immutable pages, so they are dropped when they are due.
    pub(crate) cancelled: OffsetSet,
    /// The store time that was chosen for some recent due times of the sender.
    #[serde(skip)]
    pub(crate) recent: BTreeMap<i64, u64>,
    /// Records without a delay wait until this store time, so that they keep their order under the next leader too.
    pub(crate) undelayed: u64,
}

impl Feed {
    pub(super) fn new(key: FeedKey, cursor: u64) -> Self {
        Self { key, cursor, ..Self::default() }
    }

    /// How many losses have been recorded.
    pub(crate) fn losses(&self) -> u8 {
        self.cancelled.last().filter(|key| *key >= FIRST_LOST).map_or(0, |key| loss_of(key).saturating_add(1))
    }

    /// The change that records the loss of the records from this offset on. `None` if none of their copies waits, or after 255 losses.
    pub(crate) fn lose(&self, from: u64) -> Option<FeedChange> {
        let has_lost =
            |set: &OffsetSet| set.starting_at(from).next().is_some_and(|it| it < self.cursor.min(MARK));
        let is_needed = has_lost(&self.waiting) || has_lost(&self.cancelled);
        (is_needed && self.losses() < u8::MAX)
            .then(|| FeedChange::Cancel(lost_key(self.losses(), MARK | from)))
    }

    /// The key of a copy of `offset` that was added after this many losses.
    pub(crate) fn key_of(&self, offset: u64, losses: u8) -> u64 {
        let mut keys = (losses..self.losses()).map(|loss| lost_key(loss, offset));
        keys.find(|key| offset < MARK && (self.waiting.contains(*key) || self.cancelled.contains(*key)))
            .unwrap_or(offset)
    }

    pub(super) fn apply(&mut self, change: &FeedChange) {
        match *change {
            FeedChange::Fed(cursor, ref runs) => {
                if cursor < self.cursor {
                    // The log has lost records, and new ones get their offsets.
                    self.cancelled.remove(cursor..self.cursor);
                }
                self.cursor = cursor;
                runs.iter().for_each(|&(first, count)| self.waiting.insert(first, count));
            }
            FeedChange::Targets(ref targets) => self.targets.clone_from(targets),
            FeedChange::Cancel(mark) if mark >= FIRST_LOST && mark & MARK != 0 => {
                let (base, lost) = (lost_key(loss_of(mark), 0), mark % MARK..self.cursor.min(MARK));
                self.waiting.shift(lost.clone(), base);
                self.cancelled.shift(lost, base);
                self.cancelled.insert(mark, 1);
            }
            FeedChange::Cancel(offset) => {
                self.waiting.remove(span(offset, 1));
                self.cancelled.insert(offset, 1);
            }
            FeedChange::Routed(offset) if self.cancelled.contains(offset) => {
                self.cancelled.remove(span(offset, 1))
            }
            FeedChange::Routed(offset) => self.waiting.remove(span(offset, 1)),
            FeedChange::Undelayed(time) => self.undelayed = time,
        }
    }

    pub(super) fn memory(&self) -> usize {
        self.waiting.memory()
            + self.cancelled.memory()
            + tree_memory(&self.recent)
            + size_of_val(&self.targets[..])
    }
}
