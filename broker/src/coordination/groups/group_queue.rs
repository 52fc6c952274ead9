//! The groups of one coordinator that wait for a worker thread.

use std::collections::BTreeSet;
use std::ops::Bound;

/// Holds each group once. The groups take turns in the order of their ids.
#[derive(Debug, Default)]
pub(super) struct GroupQueue {
    groups: BTreeSet<String>,
    /// The group that had the last turn.
    last: String,
}

impl GroupQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn push(&mut self, id: &str) {
        self.groups.insert(id.to_owned());
    }

    pub(super) fn pop(&mut self) -> Option<String> {
        let mut later = self.groups.range::<String, _>((Bound::Excluded(&self.last), Bound::Unbounded));
        self.last = later.next().or_else(|| self.groups.first())?.clone();
        self.groups.take(&self.last)
    }
}
