//! Closing one log while the broker runs, so that another shard can open it.

use std::io;
use std::rc::Rc;

use model::Offset;
use runtime::Effects;

use crate::commit::journal;
use crate::mutant::{Mutant, planted};
use crate::{Log, StorageError};

impl<E: Effects> Log<E> {
    /// Whether the log is being compacted. It cannot be released meanwhile.
    pub fn is_being_cleaned(&self) -> bool {
        self.compacted.is_being_cleaned.get() || self.compacted.is_being_swept.get()
    }

    /// Whether the log was closed for another shard to open it.
    pub fn was_released(&self) -> bool {
        self.is_released.get()
    }

    /// Leave the files as a clean stop would, and close the log. Nothing may be appended meanwhile. After an error the log is still open.
    pub(crate) async fn release(self: &Rc<Self>) -> Result<(), StorageError> {
        let _retention = self.retention.acquire(1).await;
        let _maintenance = self.maintenance.acquire(1).await;
        self.check_releasable()?;
        let end = self.log_end_offset();
        if !planted(Mutant::ReleasesUnwritten) {
            self.written_soon_to(end).await?;
            self.complete_files().await?;
        }
        self.until_idle().await;
        self.shard.journal.release(self);
        // A start replays the journals of all shards. Old entries of this one must not overwrite what the next owner writes.
        if !planted(Mutant::ReleasesJournaled) {
            journal::end_log(&self.shard, self, Offset::ZERO).await?;
        }
        self.shard.dir.write_checkpoints(&self.shard.effects).await?;
        let _rebuild = self.txn_rebuild.acquire(1).await;
        self.check_releasable()?;
        assert_eq!(end, self.log_end_offset(), "{} was appended to during its release", self.tp);
        self.is_released.set(true);
        self.shard.dir.note_released(&self.tp);
        self.leave_shard();
        self.free_segments();
        Ok(())
    }

    fn check_releasable(&self) -> Result<(), StorageError> {
        if let Some(error) = self.offline().or_else(|| self.shard.dir_failure()) {
            return Err(error);
        }
        if self.is_being_cleaned() || self.cuts.is_unfinished() {
            let busy = io::Error::new(io::ErrorKind::ResourceBusy, "the log is being compacted or truncated");
            return Err(StorageError::io("release", &self.dir, &busy));
        }
        Ok(())
    }

    /// Close the log and take it out of the shard's tables.
    pub(crate) fn leave_shard(self: &Rc<Self>) {
        self.shard.logs.borrow_mut().remove(&self.tp);
        self.shard.sizes.remove(self);
        self.state.borrow_mut().offline = Some(StorageError::Closed);
        self.progress.notify_all();
        self.shard.stats.borrow_mut().logs_uncleanable -= u64::from(self.compacted.is_uncleanable());
    }

    /// Free the memory and the descriptors of a closed log with no write in flight.
    pub(crate) fn free_segments(self: &Rc<Self>) {
        let segments: Vec<_> = self.state.borrow().segments.iter().cloned().collect();
        for segment in segments {
            let lag = segment.state.borrow().size - segment.state.borrow().acknowledged_size();
            self.shard.stats.borrow_mut().durable_lag_bytes -= lag;
            self.forget_memory(&segment);
            segment.close_files();
        }
    }
}
