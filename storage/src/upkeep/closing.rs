//! Closing the logs of a shard when the broker stops.
//!
//! A checkpoint takes several syncs for each log, and only shortens the next start. A quick stop leaves it out: it writes all records to
//! their segments, and notes in one file where each log ends. So damage before that end is still told from an unfinished write.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::rc::Rc;

use runtime::sync::{Permit, Semaphore};
use runtime::{Clock, Disk, Effects, Monotonic};

use crate::dir::Checkpoint;
use crate::mutant::{Mutant, planted};
use crate::shard::StorageShard;
use crate::{Log, StorageError};

/// A quick stop still checkpoints logs with this much new data, because the next start would take longer to scan it...
const SCAN_BYTES_MAX: u64 = 1 << 20;

/// ... but no more than this many.
const QUICK_CHECKPOINTS_MAX: usize = 64;

/// A log that a quick stop has left with more padding than this is cut after the next start.
const PADDING_BYTES_MAX: u64 = 128 << 10;

/// What is done for a log that has changed since its last checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closing {
    /// Its files are completed and cut to length.
    Checkpoint,
    /// Its records are written to its segments.
    Flush,
}

/// Close all logs, many at a time. Those whose turn comes after `deadline` are only flushed. Return the last error, if any.
pub(crate) async fn close_logs<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    how: Closing,
    deadline: Option<Monotonic>,
) -> Result<(), StorageError> {
    let mut logs: Vec<_> = shard.logs.borrow().values().cloned().collect();
    let mut checkpointed = logs.len();
    if how == Closing::Flush {
        let unscanned = |log: &Rc<Log<E>>| log.state.borrow().bytes_since_checkpoint;
        logs.sort_by_cached_key(|log| Reverse(unscanned(log)));
        checkpointed =
            logs.partition_point(|log| unscanned(log) >= SCAN_BYTES_MAX).min(QUICK_CHECKPOINTS_MAX);
    }
    // What has started by the deadline still has to end, so the shards divide that number.
    let sharers = deadline.map_or(1, |_| shard.dir.device.shards());
    let at_once = shard.options().upkeep_max().div_ceil(sharers);
    let (slots, outcome) = (Semaphore::new(at_once), Rc::new(RefCell::new(Ok(()))));
    for (at, log) in logs.iter().cloned().enumerate() {
        let (slot, outcome) = (slots.acquire(1).await, Rc::clone(&outcome));
        if at < checkpointed && deadline.is_some_and(|deadline| shard.effects.clock().now() >= deadline) {
            checkpointed = at;
            let logs = logs.len() - at;
            tracing::info!(
                logs,
                "checkpoints take too long on this disk; flushing the remaining logs without them"
            );
        }
        let how = if at < checkpointed { Closing::Checkpoint } else { Closing::Flush };
        shard.spawn(async move {
            if let Err(error) = log.shut(how).await {
                tracing::warn!(partition = %log.topic_partition(), %error, "the log could not be closed cleanly");
                *outcome.borrow_mut() = Err(error);
            }
            drop(slot);
        });
    }
    let _all = slots.acquire(at_once).await;
    outcome.replace(Ok(()))?;
    note_flushed(shard, &logs[checkpointed..]).await
}

/// Make the records of the closed logs that have no checkpoint durable, and note their ends.
async fn note_flushed<E: Effects>(shard: &StorageShard<E>, logs: &[Rc<Log<E>>]) -> Result<(), StorageError> {
    let flushed: Vec<_> = logs.iter().filter(|log| log.is_closed() && !log.is_checkpointed()).collect();
    if flushed.is_empty() {
        return Ok(());
    }
    let dir = &shard.dir;
    dir.note_quick_stop();
    let is_buffered =
        |log: &Log<E>| log.state.borrow().unsealed().any(|segment| segment.state.borrow().buffered_to > 0);
    if flushed.iter().any(|log| is_buffered(log)) && !planted(Mutant::StopsUnsynced) {
        let synced = shard.effects.disk().sync_below(dir.path()).await;
        synced.map_err(|error| StorageError::io("sync", dir.path(), &error))?;
    }
    for log in flushed {
        dir.set_checkpoint(Checkpoint::HighWatermark, &log.tp, log.high_watermark());
        if !planted(Mutant::ForgetsFlushedEnd) {
            dir.set_checkpoint(Checkpoint::Flushed, &log.tp, log.log_end_offset());
        }
    }
    Ok(())
}

impl<E: Effects> Log<E> {
    /// Whether a close with a checkpoint would write to the log's files.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.offline().is_none() && !self.is_checkpointed()
    }

    /// Whether a log that has just been opened should be checkpointed in the background. After a quick stop, most have so little to scan that
    /// it would cost more than it saves, and their ends are already on record.
    pub(crate) fn gains_from_checkpoint(&self) -> bool {
        let state = self.state.borrow();
        let padding = {
            let active = state.active();
            let active = active.state.borrow();
            active.physical_size.saturating_sub(active.size)
        };
        let can_stay = self.shard.dir.checkpoint(Checkpoint::Flushed, &self.tp) == Some(state.log_end)
            && state.to_seal.is_empty()
            && state.bytes_since_checkpoint < SCAN_BYTES_MAX
            && padding <= PADDING_BYTES_MAX;
        !can_stay && !self.is_checkpointed()
    }

    fn is_checkpointed(&self) -> bool {
        self.has_complete_segments() && !self.state.borrow().epochs_dirty
    }

    /// Whether all segments have their indexes and their final length, and the recovery point is at the end.
    fn has_complete_segments(&self) -> bool {
        let state = self.state.borrow();
        state.recovery_point == state.log_end
            && state.to_seal.is_empty()
            && self.is_cut()
            && state.active().state.borrow().file_indexes_complete()
    }

    /// Close the log; it takes no more appends.
    async fn shut(self: &Rc<Self>, how: Closing) -> Result<(), StorageError> {
        let written = self.write_out().await;
        // Kafka would take the padding of a full segment for damage, and delete the segments after it.
        let has_rolled = !self.state.borrow().to_seal.is_empty();
        let shut = match written {
            // For a log that has not changed, a checkpoint writes nothing.
            Ok(Some(_permit)) if how == Closing::Checkpoint || has_rolled || self.is_checkpointed() => {
                self.complete_files().await
            }
            written => written.map(drop),
        };
        // Logs that are shut later have files to write, too.
        self.active().close_files();
        shut
    }

    /// Write all records to the segments and refuse further ones. Return the maintenance permit, unless the log was offline.
    async fn write_out(self: &Rc<Self>) -> Result<Option<Permit>, StorageError> {
        if matches!(self.offline(), Some(StorageError::Truncating)) {
            // A cut that is under way comes to its end.
            drop(self.maintenance.acquire(1).await);
        }
        if self.offline().is_some() {
            return Ok(None);
        }
        let flushed = self.written_soon_to(self.log_end_offset()).await;
        self.is_shutting.set(true);
        flushed?;
        let permit = self.maintenance.acquire(1).await;
        let mut written = Ok(());
        while written.is_ok() && self.state.borrow().written_end < self.log_end_offset() {
            written = self.written_soon_to(self.log_end_offset()).await;
        }
        self.state.borrow_mut().offline = Some(StorageError::Closed);
        written.map(|()| Some(permit))
    }

    pub(super) async fn complete_files(self: &Rc<Self>) -> Result<(), StorageError> {
        if self.has_complete_segments() {
            return self.take_checkpoint().await;
        }
        let active = self.active();
        active.state.borrow_mut().finish_time_index();
        self.seal_and_checkpoint().await?;
        self.cut(&active).await?;
        // What a scan has found again below the recovery point: once there is an offset index, no start looks for it.
        self.write_aborted(&active).await?;
        self.write_indexes(&active).await
    }
}
