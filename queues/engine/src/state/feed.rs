//! A feed: a hidden queue with copies of one partition's records. Each entry has the index of its target in `failures`.

use std::collections::BTreeMap;

use queue_types::{FeedKey, FeedTarget};
use serde::{Deserialize, Serialize};

use super::offsets::{OffsetSet, span};
use super::tree_memory;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum FeedChange {
    /// The new cursor, and the runs of offsets that were added.
    Fed(u64, Vec<(u64, u32)>),
    Targets(Vec<FeedTarget>),
    Cancel(u64),
    /// The copy of this offset has left the queue.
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
