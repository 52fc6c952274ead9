//! Fetches the batches of a damaged range from the other replicas, and accepts only those that this log had.
//!
//! One leader writes each offset of an epoch once. So a batch with the offset and the leader epoch that this log lists is the batch that
//! it had, or what compaction has left of it. That holds whether or not the other replica leads or is in sync.

use std::ops::Range;

use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::Effects;

use super::{Copied, RepairError, Replicas};
use crate::compaction::filter::{is_gap, put_gap};
use crate::log::Log;
use crate::mutant::{Mutant, planted};

/// The other replicas during one repair.
pub(super) struct Donors<'a, E: Effects, R> {
    log: &'a Log<E>,
    replicas: &'a R,
    /// The offset for which each was unavailable. It is asked again only for earlier ones, which a damaged replica can still give.
    unavailable_from: Vec<Option<Offset>>,
    /// The one that is asked first.
    pub(super) preferred: usize,
    /// All batches so far come from replicas that were compacted at least up to here.
    pub(super) cleaned_to: Offset,
    /// The offset at which a fetch has last failed with [`RepairError::Lost`].
    pub(super) lost_at: Option<Offset>,
}

impl<'a, E: Effects, R: Replicas> Donors<'a, E, R> {
    pub(super) fn new(log: &'a Log<E>, replicas: &'a R) -> Self {
        let unavailable_from = vec![None; replicas.count()];
        Self { log, replicas, unavailable_from, preferred: 0, cleaned_to: Offset(i64::MAX), lost_at: None }
    }

    pub(super) const fn count(&self) -> usize {
        self.unavailable_from.len()
    }

    pub(super) fn is_swept(&self) -> bool {
        self.replicas.are_swept()
    }

    /// At least one batch. They begin at the start of `wanted`, miss no offset, and do not go beyond its end.
    pub(super) async fn fetch(&mut self, wanted: Range<Offset>) -> Result<Vec<u8>, RepairError> {
        let log_start = self.log.log_start_offset();
        let mut unneeded_to = (wanted.end <= log_start).then_some(wanted.end);
        let is_unavailable = |from: &Option<Offset>| from.is_some_and(|from| from <= wanted.start);
        for turn in 0..self.count() {
            let replica = (self.preferred + turn) % self.count();
            if is_unavailable(&self.unavailable_from[replica]) {
                continue;
            }
            match self.replicas.copy(replica, wanted.start).await {
                Copied::Batches { bytes, cleaned_to } => {
                    let accepted = self.accept(&bytes, &wanted);
                    if !accepted.is_empty() {
                        self.cleaned_to = self.cleaned_to.min(cleaned_to);
                        return Ok(accepted);
                    }
                }
                Copied::Deleted { start }
                    if start > wanted.start && (start <= log_start || self.is_swept()) =>
                {
                    unneeded_to = Some(start.min(wanted.end));
                }
                Copied::Deleted { .. } | Copied::Lacking => {}
                Copied::Unavailable => self.unavailable_from[replica] = Some(wanted.start),
            }
        }
        match unneeded_to {
            Some(end) => Ok(self.log.empty_batch(wanted.start..end, -1)),
            None if self.unavailable_from.iter().any(is_unavailable) => Err(RepairError::Unreachable),
            // One damaged batch disables all queues of a store, even if its messages have been consumed.
            None => self.log.corrected(wanted.clone(), self.is_swept()).await?.ok_or_else(|| {
                self.lost_at = Some(wanted.start);
                RepairError::Lost
            }),
        }
    }

    /// The first of these batches, as far as they belong in `wanted`.
    fn accept(&self, bytes: &[u8], wanted: &Range<Offset>) -> Vec<u8> {
        let (mut due, mut accepted) = (wanted.start, Vec::new());
        for batch in model::batches(bytes).map_while(Result::ok) {
            let offsets = batch.base_offset()..batch.next_offset();
            if due >= wanted.end || !offsets.contains(&due) || batch.verify_crc().is_err() {
                break;
            }
            let end = offsets.end.min(wanted.end);
            let epoch = self.log.state.borrow().epochs.epoch_of(due..end);
            let is_same =
                epoch.is_none_or(|it| it == batch.leader_epoch()) || planted(Mutant::CopiesAnyEpoch);
            if is_same && offsets == (due..end) {
                accepted.extend_from_slice(batch.bytes());
            } else if is_gap(&batch) && (is_same || end <= self.log.high_watermark()) {
                // The replicas have merged different runs of removed batches.
                while due < end {
                    let empty = self.log.empty_batch(due..end, batch.max_timestamp());
                    due = end_of(&empty);
                    accepted.extend(empty);
                }
            } else {
                break;
            }
            due = end;
        }
        accepted
    }
}

impl<E: Effects> Log<E> {
    /// A batch without records for the first of these offsets, up to the end of their leader epoch at most.
    pub(super) fn empty_batch(&self, offsets: Range<Offset>, max_timestamp: i64) -> Vec<u8> {
        let state = self.state.borrow();
        let mut starts = state.epochs.entries().iter().map(|(_, start)| *start);
        let end = starts.find(|start| *start > offsets.start).map_or(offsets.end, |it| it.min(offsets.end));
        let delta = i32::try_from(end.0 - offsets.start.0 - 1).unwrap_or(i32::MAX);
        let (epoch, mut batch) = (state.epochs.epoch_at(offsets.start), Vec::new());
        put_gap(offsets.start, delta, epoch.unwrap_or(LeaderEpoch::NONE), max_timestamp, &mut batch);
        batch
    }
}

/// The offset after some whole batches.
pub(super) fn end_of(batches: &[u8]) -> Offset {
    let last: Option<RecordBatch<'_>> = model::batches(batches).map_while(Result::ok).last();
    last.expect("there is at least one batch").next_offset()
}
