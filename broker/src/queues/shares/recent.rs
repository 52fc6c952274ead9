//! The last reads for feeds, kept so that the takes that follow do not read the same batches from disk again. Pure.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use storage::AbortedTxn;

use super::runs::parsed;
use super::unsigned;
use crate::queues::acquire::within;

const READS_MAX: usize = 8;

/// Consecutive batches below the high watermark, which never change.
pub(super) struct Read {
    from: u64,
    committed_only: bool,
    pieces: Vec<Bytes>,
    aborted: Vec<AbortedTxn>,
    /// Each batch's end offset, and its position in the pieces.
    batches: Vec<(u64, Range<usize>)>,
}

impl Read {
    pub(super) fn new(
        (from, committed_only): (u64, bool),
        (pieces, aborted): (Vec<Bytes>, Vec<AbortedTxn>),
        batches: &[Bytes],
    ) -> Self {
        let mut end = 0;
        let batches = parsed(batches).map(|batch| {
            end += batch.size();
            (unsigned(batch.next_offset()), end - batch.size()..end)
        });
        Self { from, committed_only, pieces, aborted, batches: batches.collect() }
    }

    /// The position of the batches that cover `offsets`, as far as this read goes.
    fn span(&self, offsets: &Range<u64>) -> Option<Range<usize>> {
        let rest = &self.batches[self.batches.partition_point(|it| it.0 <= offsets.start)..];
        let last = rest.get(rest.partition_point(|it| it.0 < offsets.end)).or(rest.last())?;
        (self.from <= offsets.start).then_some(rest.first()?.1.start..last.1.end)
    }
}

#[derive(Default)]
pub(super) struct RecentReads(VecDeque<Read>);

impl RecentReads {
    pub(super) fn keep(&mut self, read: Read) {
        if self.0.len() == READS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(read);
    }

    /// What a read of the log would return for the start of `offsets`.
    pub(super) fn get(
        &mut self,
        offsets: &Range<u64>,
        committed_only: bool,
    ) -> Option<(Vec<Bytes>, Vec<AbortedTxn>)> {
        let mut usable = self.0.iter().enumerate().filter(|it| it.1.committed_only == committed_only);
        let (index, found) = usable.find_map(|(index, read)| {
            Some((index, (within(&read.pieces, read.span(offsets)?), read.aborted.clone())))
        })?;
        // Takes are collected almost in order, so one older read is enough.
        self.0.drain(..index.saturating_sub(1));
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use model::{Offset, RecordBatchBuilder};

    use super::*;

    #[test]
    fn only_the_batches_of_the_offsets_are_returned() {
        let batch = |base| {
            let add = |batch: RecordBatchBuilder, _| batch.record_with_headers(0, None, None, &[]);
            (0..10).fold(RecordBatchBuilder::new(Offset(base)), add).build()
        };
        let (batches, mut recent) = ([10, 20, 40].map(batch), RecentReads::default());
        let pieces = batches.concat().chunks(50).map(Bytes::copy_from_slice).collect();
        recent.keep(Read::new((12, false), (pieces, Vec::new()), &batches));
        for (offsets, expected) in [(12..20, 0..1), (19..21, 0..2), (20..99, 1..3), (32..35, 2..3)] {
            assert_eq!(recent.get(&offsets, false).unwrap().0.concat(), batches[expected].concat());
        }
        for (offsets, committed_only) in [(5..20, false), (50..60, false), (12..20, true)] {
            assert!(recent.get(&offsets, committed_only).is_none());
        }
    }
}
