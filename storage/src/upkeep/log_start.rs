//! Advances the log start for retention and DeleteRecords. The new start is durable before readers see it, so a crash does not undo it.

use std::rc::Rc;

use model::Offset;
use runtime::Effects;

use crate::dir::Checkpoint;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::shard::StorageShard;
use crate::upkeep::visit;
use crate::{ReadError, StorageError};

/// A log start that the next checkpoint will contain, and that readers do not see yet.
pub(super) struct StagedStart<E: Effects> {
    log: Rc<Log<E>>,
    offset: Offset,
    /// The log's number of truncations when the start was staged.
    truncations: u64,
}

/// Write one checkpoint for the staged starts of a shard's logs, and then show them to readers.
///
/// Without space or descriptors for the checkpoint, the starts move anyway, because retention is what frees them.
pub(super) async fn publish<E: Effects>(
    shard: &StorageShard<E>,
    starts: &[StagedStart<E>],
) -> Result<(), StorageError> {
    if starts.is_empty() {
        return Ok(());
    }
    if let Err(error) = shard.dir.write_checkpoints(&shard.effects).await {
        shard.background_error(&error);
        if !error.is_passing() {
            return Err(error);
        }
    }
    visit(starts, async |StagedStart { log, offset, truncations }| {
        // A truncation reloads the start from the checkpoint, and limits it to the new end.
        if log.offline().is_none() && log.cuts.count() == *truncations {
            log.move_log_start(*offset);
        }
    })
    .await;
    Ok(())
}

impl<E: Effects> Log<E> {
    /// Stage the end of the first `count` segments as the log start, unless the start is there already or a pin needs them.
    /// The retention permit must be held.
    pub(super) fn stage_start(self: &Rc<Self>, count: usize) -> Option<StagedStart<E>> {
        let offset = self.state.borrow().segments[count.checked_sub(1)?].next_offset();
        let is_new = offset > self.log_start_offset();
        if !is_new || self.check_log_start(offset).is_err() || !self.may_delete_before(offset) {
            return None;
        }
        self.shard.dir.raise_checkpoint(Checkpoint::LogStart, &self.tp, offset);
        Some(StagedStart { log: Rc::clone(self), offset, truncations: self.cuts.count() })
    }

    /// Delete everything below `to` (DeleteRecords); the new start is durable when this returns, and the space comes
    /// back soon.
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] above the high watermark.
    pub async fn advance_log_start(self: &Rc<Self>, to: Offset) -> Result<Offset, ReadError> {
        self.check_log_start(to)?;
        // The disks of other replicas may have made it acknowledged.
        self.durable_to(to).await.map_err(ReadError::Storage)?;
        self.check_log_start(to)?;
        if !planted(Mutant::ForgetsLogStart) {
            // On disk before anybody sees it: a power cut must not bring back what readers were told is gone.
            self.shard.dir.raise_checkpoint(Checkpoint::LogStart, &self.tp, to);
            let written = self.shard.dir.write_checkpoints(&self.shard.effects).await;
            written.map_err(|error| {
                self.shard.background_error(&error);
                ReadError::Storage(error)
            })?;
            // It may have been deleted or cut meanwhile.
            self.check_log_start(to)?;
        }
        self.move_log_start(to);
        self.shard.retention_due.add(&self.tp);
        Ok(self.log_start_offset())
    }

    /// Whether the log can start at `to`.
    fn check_log_start(&self, to: Offset) -> Result<(), ReadError> {
        if let Some(error) = self.offline() {
            return Err(ReadError::Storage(error));
        }
        let (log_start, high_watermark) = (self.log_start_offset(), self.high_watermark());
        if to > high_watermark {
            return Err(ReadError::OffsetOutOfRange { requested: to, log_start, log_end: high_watermark });
        }
        Ok(())
    }
}
