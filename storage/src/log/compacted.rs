//! What a log remembers of compaction: whether offsets may be missing, and that segments were replaced in the midst of
//! what somebody does.
//!
//! Where offsets have no gaps, a gap is damage. So a log says durably that it may have some before it gets the first one, by
//! an empty file, whatever its topic's `cleanup.policy` becomes.

use std::cell::Cell;
use std::rc::Rc;

use model::RecordBatch;
use runtime::{DirEntry, Effects, Monotonic};

use crate::StorageError;
use crate::log::Log;

/// The name of the file.
pub(crate) const COMPACTED_FILE: &str = "compacted";

/// Lives on the log's shard.
#[derive(Debug, Default)]
pub(crate) struct Compacted {
    /// The file is there.
    is_marked: Cell<bool>,
    /// Apache Kafka has compacted the log, says its checkpoint: it makes no such file.
    was_cleaned: Cell<bool>,
    /// A batch without records was read or copied since the log was opened. A follower has such batches without ever having run
    /// the cleaner if its topic was compacted earlier.
    has_empty_batches: Cell<bool>,
    /// Segments were replaced so often since the log was opened.
    replacements: Cell<u64>,
    /// It could not be cleaned, and is not tried again while the damage is there.
    uncleanable: Cell<bool>,
    /// How often cleaning was tried again without a repair, since it last succeeded.
    pub(crate) retries: Cell<u8>,
    /// Retention waits for that, as in Kafka: else a cleaning that takes longer than a segment lives would never end.
    pub(crate) is_being_cleaned: Cell<bool>,
    /// [`Log::sweep`] is running.
    pub(crate) is_being_swept: Cell<bool>,
    /// The bytes that were too few for the last cleaning, and when.
    pub(crate) lacked_room: Cell<Option<(u64, Monotonic)>>,
    /// Each [`TombstoneHold`] has a clone.
    holds: Rc<()>,
}

/// While there is one, compaction removes no tombstones and no markers of its log, whatever `delete.retention.ms` says: a copy that
/// has what they end, and missed them, would keep that for ever. A pass that is under way does no harm, since what those that it
/// removes have ended went with an earlier one.
#[derive(Debug)]
#[must_use]
pub struct TombstoneHold {
    _held: Rc<()>,
}

impl Compacted {
    pub(crate) fn are_tombstones_held(&self) -> bool {
        Rc::strong_count(&self.holds) > 1
    }

    /// Take over whether the directory says so, see [`is_marked`], and whether there is a checkpoint of the log's compaction.
    pub(crate) fn load(&self, is_marked: bool, was_cleaned: bool) {
        self.is_marked.set(is_marked);
        self.was_cleaned.set(was_cleaned);
    }

    /// Remember it if `batch` has no records.
    pub(crate) fn note_batch(&self, batch: &RecordBatch<'_>) {
        if batch.record_count() == 0 {
            self.has_empty_batches.set(true);
        }
    }

    pub(crate) fn note_replacement(&self) {
        self.replacements.set(self.replacements.get() + 1);
    }

    pub(crate) fn is_uncleanable(&self) -> bool {
        self.uncleanable.get()
    }

    pub(crate) fn set_uncleanable(&self) {
        self.uncleanable.set(true);
    }

    /// Let compaction try again; return whether it had given up.
    pub(crate) fn clear_uncleanable(&self) -> bool {
        self.uncleanable.take()
    }

    /// Whether a cleaner has been over these records, here or on the replica that they were copied from.
    pub(crate) fn has_lost_records(&self) -> bool {
        self.is_marked.get() || self.was_cleaned.get() || self.has_empty_batches.get()
    }
}

/// Whether a log's directory says that offsets may be missing.
pub(crate) fn is_marked(entries: &[DirEntry]) -> bool {
    entries.iter().any(|entry| entry.name == COMPACTED_FILE)
}

impl<E: Effects> Log<E> {
    /// Keep tombstones and markers for a copy of the log that is behind.
    pub fn hold_tombstones(&self) -> TombstoneHold {
        TombstoneHold { _held: Rc::clone(&self.compacted.holds) }
    }

    /// Whether offsets may be missing: the topic is compacted, perhaps by another broker, or was.
    pub fn has_gaps(&self) -> bool {
        self.compacted.is_marked.get() || self.compacted.was_cleaned.get() || self.config().compact
    }

    /// Whether the log may have batches from which a cleaner, here or on another replica, has removed records.
    pub(crate) fn may_be_compacted(&self) -> bool {
        self.compacted.has_empty_batches.get() || self.has_gaps()
    }

    /// Record on disk that the log has empty batches, if it does: a read by sendfile would not notice them after a restart.
    pub(crate) async fn mark_if_compacted(&self) -> Result<(), StorageError> {
        if self.compacted.has_empty_batches.get() { self.allow_gaps().await } else { Ok(()) }
    }

    /// Have the log take missing offsets for what compaction leaves, whatever its topic's policy is; durable when this returns.
    /// A copy of a compacted log calls it before it appends what that has; a follower is sent no gaps ([`crate::fill_gaps`]).
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn allow_gaps(&self) -> Result<(), StorageError> {
        if !self.compacted.is_marked.get() {
            self.shard.write_whole(&self.dir.join(COMPACTED_FILE), Vec::new()).await?;
            self.compacted.is_marked.set(true);
        }
        Ok(())
    }

    /// Do `work`, which holds segments for long, once more if some were replaced meanwhile.
    pub(crate) async fn undisturbed<T>(&self, work: impl AsyncFn() -> T) -> T {
        loop {
            let before = self.compacted.replacements.get();
            let done = work().await;
            if self.compacted.replacements.get() == before {
                return done;
            }
        }
    }
}
