//! Appending what a leader has. Batches keep the offsets and the epochs that they have there, byte for byte, so that two
//! replicas have the same log; producers and epochs follow from the batches alone, in a follower as in a recovery.

use std::rc::Rc;

use model::{BatchError, LeaderEpoch, Offset, RecordBatch};
use runtime::Effects;

use crate::commit::journal;
use crate::compaction::filter::rest_of_gap;
use crate::dir::Checkpoint;
use crate::log::origin::AppendOrigin;
use crate::log::validation::header;
use crate::log::{Log, LogState};
use crate::mutant::{Mutant, planted};
use crate::records::invalid;
use crate::{AppendError, LogConfig};

/// In the checkpoint of salvaged replicas: this one is complete.
const COMPLETE: Offset = Offset(i64::MAX);

/// A follower caches what it copies only if a consumer has read from it within this time.
const CONSUMED_WITHIN_MS: u64 = 600_000;

impl<E: Effects> Log<E> {
    /// The first offset that `millrace repair` has given up in this replica, while other replicas may still have it.
    pub fn salvaged_from(&self) -> Option<Offset> {
        self.shard.dir.checkpoint(Checkpoint::Salvaged, &self.tp).filter(|from| *from != COMPLETE)
    }

    /// This replica leads, so what it lacks is lost for all. That is stored with its next view.
    pub fn forget_salvage(&self) {
        if self.salvaged_from().is_some() {
            self.shard.dir.set_checkpoint(Checkpoint::Salvaged, &self.tp, COMPLETE);
        }
    }

    /// Append whole batches of the leader of `leader_epoch`, in memory, and wake the commit loop; for a follower, with what
    /// its leader sends. Where the log is or was compacted offsets may be missing, as in a copy from another directory. Yield where the log ends then: that is before the
    /// end of `batches` if there was memory for some of them only.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was stored. [`AppendError::UnexpectedOffset`] if they do not go on where the log ends.
    pub fn append_as_follower(
        self: &Rc<Self>,
        batches: &[u8],
        leader_epoch: LeaderEpoch,
        now_unix_ms: i64,
    ) -> Result<Offset, AppendError> {
        self.check_writable(AppendOrigin::Replication)?;
        let config = self.config();
        let goes_on = behind_gap(batches, self.log_end_offset());
        let batches = goes_on.as_deref().unwrap_or(batches);
        check_replicated(batches, self.log_end_offset(), leader_epoch, self.has_gaps())?;
        let (mut count, mut size) = (0, 0);
        let outcome = {
            let mut state = self.state.borrow_mut();
            model::batches(batches).filter_map(Result::ok).try_for_each(|batch| {
                self.store_as_is(&mut state, &batch, batch.leader_epoch(), &config, now_unix_ms)?;
                (count, size) = (count + 1, size + batch.size());
                Ok(())
            })
        };
        if matches!(outcome, Err(AppendError::OverBudget)) {
            journal::empty(&self.shard);
        }
        if count == 0 {
            outcome?;
        }
        self.note_appended(count, size, AppendOrigin::Replication);
        self.cache_only_if_consumed();
        Ok(self.log_end_offset())
    }

    pub(super) fn cache_only_if_consumed(&self) {
        if self.consumed_ms.get().is_none_or(|at| self.shard.now_ms() > at + CONSUMED_WITHIN_MS) {
            self.shard.chunks.keep_out_of_cache(&self.active());
        }
    }

    /// Put a batch at the end of the log as it is but for its `epoch`, in a new segment if it belongs there.
    pub(super) fn store_as_is(
        &self,
        state: &mut LogState<E>,
        batch: &RecordBatch<'_>,
        epoch: LeaderEpoch,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<(), AppendError> {
        let (base, times) = (batch.base_offset(), batch.max_timestamp());
        let active =
            self.segment_for(state, batch.size(), times, base..=batch.last_offset(), config, now_ms)?;
        let mut segment = active.state.borrow_mut();
        let header = header(batch, base, epoch, (batch.timestamp_type(), times));
        segment.append(batch, &header, base, times, config.index_interval_bytes);
        self.compacted.note_batch(batch);
        // An epoch in which this replica has led without writing: the batch may be of an earlier one.
        state.epochs_dirty |= state.epochs.truncate_from_end(state.log_end);
        state.log_end = segment.next_offset;
        if !planted(Mutant::FollowsWithoutProducers) {
            let aborted = state.producers.record(batch, base, times, now_ms);
            active.aborted.borrow_mut().add(aborted.filter(|_| !planted(Mutant::FollowsWithoutAborts)));
        }
        state.epochs_dirty |= state.epochs.note_batch(epoch, base);
        Ok(())
    }
}

/// The batches with only the rest of the first one, if the leader's compaction has left a gap in which this log ends.
fn behind_gap(batches: &[u8], log_end: Offset) -> Option<Vec<u8>> {
    let first = RecordBatch::parse(batches).ok().filter(|batch| batch.base_offset() < log_end)?;
    first.verify_crc().ok()?;
    let rest = rest_of_gap(&first, log_end)?;
    Some([&rest, &batches[first.size()..]].concat())
}

/// Check that `batches` are whole, undamaged, and go on at `log_end`. What else a leader takes is its own business: it may
/// have other settings, or have had them when it took it.
fn check_replicated(
    batches: &[u8],
    log_end: Offset,
    leader_epoch: LeaderEpoch,
    gaps: bool,
) -> Result<(), AppendError> {
    if batches.is_empty() {
        return Err(invalid("no record batch"));
    }
    let mut expected = log_end;
    for batch in model::batches(batches) {
        let batch = batch.map_err(AppendError::Corrupt)?;
        batch.verify_crc().map_err(AppendError::Corrupt)?;
        let (first, last) = (batch.base_offset(), batch.last_offset());
        if batch.last_offset_delta() < 0 || last.0.checked_add(1).is_none() {
            return Err(AppendError::Corrupt(BatchError::Inconsistent("the last offset is invalid")));
        }
        if first < expected || (first > expected && !gaps) {
            return Err(AppendError::UnexpectedOffset { first, last, expected });
        }
        if batch.leader_epoch() > leader_epoch {
            let epoch = batch.leader_epoch();
            return Err(invalid(format!(
                "the batch has leader epoch {epoch}, but its leader's epoch is {leader_epoch}"
            )));
        }
        expected = batch.next_offset();
    }
    Ok(())
}
