//! Parts of a log that the second pass need not read, because the first has seen that nothing in them stays.

use std::ops::Range;

use model::{LeaderEpoch, Offset, RecordBatch};

use crate::mutant::{Mutant, planted};

/// At most this many are remembered, in 2.5 MiB. Later parts of the log are always read.
const STRETCHES_MAX: usize = 1 << 16;

/// Consecutive batches of one segment and one leader epoch, none of which is part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stretch {
    pub(super) offsets: Range<Offset>,
    /// Where it ends in its segment's file.
    pub(super) end_position: u64,
    pub(super) epoch: LeaderEpoch,
    /// Of the last batch.
    pub(super) max_timestamp: i64,
}

/// Stretches in the order of their offsets.
#[derive(Debug)]
pub(super) struct Stretches(Vec<Stretch>);

impl Stretches {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Remember verified batches if they form a stretch that begins at `from` or later.
    pub(super) fn note(&mut self, batches: &[u8], end_position: u64, from: Offset) {
        let mut batches = model::batches(batches).map_while(Result::ok);
        let Some(first) = batches.next() else { return };
        let (start, epoch) = (first.base_offset(), first.leader_epoch());
        let fits = |batch: &RecordBatch<'_>| {
            !batch.is_control() && !batch.is_transactional() && batch.leader_epoch() == epoch
        };
        if start < from || !fits(&first) || self.0.len() == STRETCHES_MAX {
            return;
        }
        if let Some(last) = batches.try_fold(first, |_, batch| fits(&batch).then_some(batch)) {
            let (offsets, max_timestamp) = (start..last.next_offset(), last.max_timestamp());
            self.0.push(Stretch { offsets, end_position, epoch, max_timestamp });
        }
    }

    /// Forget each stretch that contains one of these offsets.
    pub(super) fn exclude(&mut self, needed: impl Iterator<Item = Offset>) {
        if self.0.is_empty() {
            return;
        }
        let mut is_needed = vec![false; self.0.len()];
        for offset in needed {
            let offset = if planted(Mutant::SkipsLiveRecord) { offset.plus(1) } else { offset };
            if let Some(at) = self.position(offset) {
                is_needed[at] = true;
            }
        }
        let mut is_needed = is_needed.into_iter();
        self.0.retain(|_| is_needed.next() == Some(false));
    }

    pub(super) fn containing(&self, offset: Offset) -> Option<&Stretch> {
        self.position(offset).map(|at| &self.0[at])
    }

    fn position(&self, offset: Offset) -> Option<usize> {
        let at = self.0.partition_point(|stretch| stretch.offsets.end <= offset);
        self.0.get(at).is_some_and(|stretch| stretch.offsets.start <= offset).then_some(at)
    }
}
