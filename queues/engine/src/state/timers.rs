//! Delayed entries: the newest in memory, and the others in sorted runs of pages.

use std::collections::{BTreeMap, VecDeque};

use queue_types::QueueId;
use serde::{Deserialize, Serialize};

use super::entry::Entry;
use super::source::is_share;
use super::{Queues, tree_memory};
use crate::log::Log;

/// Timers fire in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TimerKey {
    pub(crate) due: u64,
    pub(crate) number: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Timer {
    pub(crate) queue: QueueId,
    pub(crate) entry: Entry,
}

impl Timer {
    /// Whether its queue was neither purged nor deleted. The body of a cancelled timer may be gone.
    pub(crate) fn is_pending(&self, key: TimerKey, queues: &Queues) -> bool {
        queues.get(&self.queue).is_some_and(|queue| key.number >= queue.timers_from)
    }

    /// Whether it needs a record of the store's log.
    pub(crate) fn has_body(&self, key: TimerKey, queues: &Queues) -> bool {
        !is_share(self.queue) && self.is_pending(key, queues)
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct TimerPage {
    pub(crate) offset: u64,
    pub(crate) first: TimerKey,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) pages: VecDeque<TimerPage>,
    /// The first page, or nothing.
    #[serde(skip)]
    pub(crate) loaded: Vec<(TimerKey, Timer)>,
}

impl Run {
    /// The timers of the first page from `next` on. Empty while the page is read.
    pub(crate) fn upcoming(&mut self, next: TimerKey, log: &mut Log) -> &[(TimerKey, Timer)] {
        if self.loaded.is_empty() {
            self.loaded = self.pages.front().and_then(|page| log.page(page.offset, None)).unwrap_or_default();
        }
        &self.loaded[self.loaded.partition_point(|(key, _)| *key < next)..]
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum TimerChange {
    /// Add a timer with this due time and the next number.
    Add(u64, Timer),
    /// The heap is now these pages.
    Spill(VecDeque<TimerPage>),
    /// Remove the first timer of the heap.
    Pop,
    /// The run with this index continues with this key of its first page, or else with its next page.
    Advance(usize, Option<TimerKey>),
    /// Remove all timers, because all are cancelled.
    Clear,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Timers {
    pub(crate) next_number: u64,
    pub(crate) heap: BTreeMap<TimerKey, Timer>,
    /// Each run under the key of its next timer.
    pub(crate) runs: BTreeMap<TimerKey, Run>,
}

impl Timers {
    pub(crate) fn apply(&mut self, change: &TimerChange) -> Option<()> {
        match change {
            &TimerChange::Add(due, timer) => {
                self.heap.insert(TimerKey { due, number: self.next_number }, timer);
                self.next_number = self.next_number.checked_add(1)?;
            }
            TimerChange::Spill(pages) => {
                self.heap.clear();
                self.runs.insert(pages.front()?.first, Run { pages: pages.clone(), loaded: Vec::new() });
            }
            TimerChange::Pop => drop(self.heap.pop_first()?),
            TimerChange::Advance(index, next) => {
                let key = *self.runs.keys().nth(*index)?;
                let mut run = self.runs.remove(&key)?;
                if next.is_none() {
                    run.pages.pop_front();
                    run.loaded = Vec::new();
                }
                if let Some(key) = next.or(run.pages.front().map(|page| page.first)) {
                    self.runs.insert(key, run);
                }
            }
            TimerChange::Clear => *self = Self { next_number: self.next_number, ..Self::default() },
        }
        Some(())
    }

    pub(crate) fn first(&self) -> Option<TimerKey> {
        self.heap.keys().next().into_iter().chain(self.runs.keys().next()).min().copied()
    }

    pub(crate) fn memory(&self) -> usize {
        let of_run = |run: &Run| run.pages.capacity() * size_of::<TimerPage>() + size_of_val(&run.loaded[..]);
        tree_memory(&self.heap) + tree_memory(&self.runs) + self.runs.values().map(of_run).sum::<usize>()
    }
}
