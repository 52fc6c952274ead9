//! The size of all logs of a shard, kept up to date at a cost that depends on how many of them change.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use model::TopicPartition;
use runtime::Effects;

use crate::Log;
use crate::segment::tail::to_u64;

/// A number of segments and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) segments: u64,
    pub(crate) bytes: u64,
}

/// The totals of one shard.
///
/// Invariant: `total` is the sum of every open log's `counted`, which is its true size unless it is in `stale`.
#[derive(Default)]
pub(crate) struct Sizes {
    total: Cell<Size>,
    stale: RefCell<BTreeSet<TopicPartition>>,
}

impl Sizes {
    pub(crate) fn total(&self) -> Size {
        self.total.get()
    }

    /// Have a log counted again.
    pub(crate) fn note_change<E: Effects>(&self, log: &Log<E>) {
        if !log.is_size_stale.replace(true) {
            self.stale.borrow_mut().insert(log.tp.clone());
        }
    }

    /// The logs that have to be counted again.
    pub(crate) fn take_stale(&self) -> Vec<TopicPartition> {
        self.stale.take().into_iter().collect()
    }

    /// Count those of `names` again that are still open.
    pub(crate) fn recount<E: Effects>(
        &self,
        logs: &BTreeMap<TopicPartition, Rc<Log<E>>>,
        names: &[TopicPartition],
    ) {
        for log in names.iter().filter_map(|name| logs.get(name)) {
            log.is_size_stale.set(false);
            self.replace(log, Size { segments: to_u64(log.segment_count()), bytes: log.size_bytes() });
        }
    }

    /// Take a deleted log out of the totals.
    pub(crate) fn remove<E: Effects>(&self, log: &Log<E>) {
        self.replace(log, Size::default());
        self.stale.borrow_mut().remove(&log.tp);
        // It is never noted again.
        log.is_size_stale.set(true);
    }

    fn replace<E: Effects>(&self, log: &Log<E>, size: Size) {
        let (before, total) = (log.counted.replace(size), self.total.get());
        self.total.set(Size {
            segments: total.segments - before.segments + size.segments,
            bytes: total.bytes - before.bytes + size.bytes,
        });
    }
}
