//! Which transactions of a log were aborted: read from the indexes of its segments when somebody asks, and from its batches where one is damaged or lost.

use std::rc::Rc;

use model::Offset;
use runtime::{Disk, Effects, OpenOptions};

use crate::error::{ReadError, StorageError};
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::producer::budget::ChargedProducers;
use crate::segment::LogSegment;
use crate::segment::txn_index::{self, AbortedTxn};

/// Aborted transactions that one read tells of, or twice as many, unless more were open at a time.
const TOLD_MAX: usize = 256;
const FILE_BYTES_MAX: u64 = 256 << 20;

impl<E: Effects> Log<E> {
    /// The aborted transactions that have records from `from` on, and how far that list holds: to `up_to`, which has to be stable, or less
    /// far where there are many, but further than `beyond`.
    ///
    /// # Errors
    /// [`ReadError`] if an index cannot be read, nor built anew.
    pub async fn aborted_transactions(
        self: &Rc<Self>,
        from: Offset,
        beyond: Offset,
        mut up_to: Offset,
    ) -> Result<(Vec<AbortedTxn>, Offset), ReadError> {
        let (mut found, mut next) = (Vec::new(), from);
        while let Some(segment) = self.next_with_aborted(next).filter(|_| from < up_to) {
            if segment.aborted.borrow().unread_below.is_some() {
                Box::pin(self.load_aborted(&segment)).await?;
                // It may have been replaced meanwhile.
                continue;
            }
            let entries = &segment.aborted.borrow().entries;
            let entries = &entries[entries.partition_point(|it| it.last_offset < next)..];
            for (at, entry) in entries.iter().enumerate() {
                if entry.first_offset < up_to {
                    found.push(*entry);
                    if found.len().is_multiple_of(2 * TOLD_MAX) {
                        up_to = narrow(&mut found, beyond, up_to);
                    }
                }
                let is_enough = entry.last_stable_offset > beyond
                    && (found.len() >= TOLD_MAX || (segment.is_sealed() && at + 1 == entries.len()));
                if entry.last_stable_offset >= up_to || is_enough {
                    return Ok((found, up_to.min(entry.last_stable_offset)));
                }
            }
            if planted(Mutant::LooksInOneSegment) {
                break;
            }
            next = segment.next_offset();
        }
        Ok((found, up_to))
    }

    fn next_with_aborted(&self, from: Offset) -> Option<Rc<LogSegment<E>>> {
        let state = self.state.borrow();
        let mut segments = state.segments.iter().skip(state.floor(from)?.0);
        segments.find(|it| !it.aborted.borrow().is_empty() && it.next_offset() > from).cloned()
    }

    /// Have all of a segment's index in memory, unless the log does not have the segment any more.
    pub(crate) async fn load_aborted(self: &Rc<Self>, segment: &Rc<LogSegment<E>>) -> Result<(), ReadError> {
        if segment.aborted.borrow().unread_below.is_none() {
            return Ok(());
        }
        let is_lost = segment.aborted.borrow().is_lost();
        let mut file = None;
        if !is_lost {
            let path = segment.path(txn_index::ENDING);
            file = self.shard.read_whole(&path, FILE_BYTES_MAX).await.map_err(ReadError::Storage)?;
        }
        if !self.has_segment(segment) {
            return Ok(());
        }
        let is_stored = segment.aborted.borrow().is_stored;
        match file.filter(|file| !(is_stored && file.is_empty())).and_then(|file| txn_index::parse(&file)) {
            Some(entries) => self.complete_index(segment, entries, false),
            None => self.rebuild_aborted(segment).await?,
        }
        Ok(())
    }

    fn has_segment(&self, segment: &Rc<LogSegment<E>>) -> bool {
        self.state.borrow().segments.iter().any(|own| Rc::ptr_eq(own, segment))
    }

    fn complete_index(&self, segment: &Rc<LogSegment<E>>, entries: Vec<AbortedTxn>, is_rebuilt: bool) {
        if segment.is_sealed() {
            self.shard.sealed_files.note(segment);
        }
        segment.aborted.borrow_mut().complete(entries, is_rebuilt);
    }

    /// Rebuild the index of `segment`, and all other lost ones, in one pass over the log.
    async fn rebuild_aborted(self: &Rc<Self>, segment: &Rc<LogSegment<E>>) -> Result<(), ReadError> {
        let _permit = self.txn_rebuild.acquire(1).await;
        if segment.aborted.borrow().unread_below.is_none() || !self.has_segment(segment) {
            return Ok(());
        }
        let mut rebuilt: Vec<(Rc<LogSegment<E>>, Vec<AbortedTxn>)> = {
            let state = self.state.borrow();
            let lost =
                state.segments.iter().filter(|it| Rc::ptr_eq(it, segment) || it.aborted.borrow().is_lost());
            lost.map(|it| (Rc::clone(it), Vec::new())).collect()
        };
        let path = segment.path(txn_index::ENDING);
        tracing::warn!(path = %path.display(), indexes = rebuilt.len(), "transaction index is missing or damaged; rebuilding it from the log");
        let mut producers = ChargedProducers::new(&self.shard.producers);
        let note = |batch: model::RecordBatch<'_>| {
            let Some(aborted) = producers.record(&batch, batch.base_offset(), -1, 0) else { return };
            let at = rebuilt.partition_point(|(it, _)| it.next_offset() <= aborted.last_offset);
            if let Some((_, entries)) = rebuilt.get_mut(at).filter(|(it, _)| it.base <= aborted.last_offset) {
                entries.push(aborted);
            }
        };
        self.replay(self.log_start_offset(), note).await?;
        for (segment, entries) in rebuilt.into_iter().filter(|(it, _)| self.has_segment(it)) {
            self.complete_index(&segment, entries, true);
        }
        if self.offline().is_none() {
            // Store the result, so that the next start does not need another pass.
            self.start_maintenance();
        }
        Ok(())
    }

    /// All of a segment's index.
    pub(crate) async fn aborted_in(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        self.load_aborted(segment).await.map_err(ReadError::into_storage)?;
        Ok(segment.aborted.borrow().entries.clone())
    }

    /// Have the file of a segment's index say what is known; durable when this returns.
    pub(crate) async fn write_aborted(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
    ) -> Result<(), StorageError> {
        // A lost index is rebuilt when a reader needs it. Until then its witness file keeps the loss visible to every start.
        if !segment.aborted.borrow().is_dirty
            || segment.aborted.borrow().is_lost()
            || planted(Mutant::WritesNoTxnIndex)
        {
            return Ok(());
        }
        let entries = match Box::pin(self.aborted_in(segment)).await {
            // The rebuild waits for the repair of a batch, which waits for this segment to be sealed.
            Err(StorageError::Repairing(_)) => return Box::pin(self.discard_aborted(segment)).await,
            entries => entries?,
        };
        if entries.is_empty() {
            self.remove_witness(segment).await?;
        }
        self.shard.write_whole(&segment.path(txn_index::ENDING), txn_index::encode(&entries)).await?;
        {
            let mut index = segment.aborted.borrow_mut();
            (index.is_dirty, index.is_stored) = (index.entries.len() > entries.len(), !entries.is_empty());
        }
        self.create_witness(segment).await;
        Ok(())
    }

    /// Turn a damaged index into a lost one, durably.
    async fn discard_aborted(&self, segment: &LogSegment<E>) -> Result<(), StorageError> {
        self.shard.write_whole(&segment.path(txn_index::WITNESS_ENDING), Vec::new()).await?;
        self.shard.remove_if_there(&segment.path(txn_index::ENDING)).await?;
        self.shard.sync_dir(&self.dir).await?;
        let mut index = segment.aborted.borrow_mut();
        (index.has_witness, index.is_stored) = (true, false);
        Ok(())
    }

    /// Store rebuilt indexes, and create the witness files that Kafka and older releases did not write. The
    /// caller holds the maintenance permit.
    pub(crate) async fn repair_txn_indexes(self: &Rc<Self>) -> Result<(), StorageError> {
        let is_rebuilt = |segment: &LogSegment<E>| {
            let index = segment.aborted.borrow();
            index.is_dirty && (segment.is_sealed() || (index.has_witness && !index.is_stored))
        };
        let due: Vec<Rc<LogSegment<E>>> = {
            let state = self.state.borrow();
            let due =
                state.segments.iter().filter(|it| is_rebuilt(it) || it.aborted.borrow().needs_witness());
            due.cloned().collect()
        };
        for segment in due {
            if is_rebuilt(&segment) {
                self.write_aborted(&segment).await?;
            }
            self.create_witness(&segment).await;
        }
        Ok(())
    }

    /// Create the witness file of a stored index. After a failure the next checkpoint tries again.
    pub(crate) async fn create_witness(&self, segment: &LogSegment<E>) {
        if segment.aborted.borrow().needs_witness() {
            let options = OpenOptions { write: true, create: true, direct: false };
            let path = segment.path(txn_index::WITNESS_ENDING);
            let created = self.shard.effects.disk().open(&path, options).await;
            segment.aborted.borrow_mut().has_witness = created.is_ok();
        }
    }

    /// Remove the witness file of an index that is about to become empty.
    pub(crate) async fn remove_witness(&self, segment: &LogSegment<E>) -> Result<(), StorageError> {
        if segment.aborted.borrow().has_witness {
            self.shard.remove_if_there(&segment.path(txn_index::WITNESS_ENDING)).await?;
            segment.aborted.borrow_mut().has_witness = false;
        }
        Ok(())
    }
}

/// Lower `up_to` until few of `found` begin between `beyond` and it, and keep only those below: behind a long transaction very many may be aborted
/// before it is known how that one ends.
fn narrow(found: &mut Vec<AbortedTxn>, beyond: Offset, up_to: Offset) -> Offset {
    let mut firsts: Vec<Offset> =
        found.iter().map(|it| it.first_offset).filter(|first| *first > beyond).collect();
    firsts.sort_unstable();
    let up_to = firsts.get(TOLD_MAX).copied().unwrap_or(up_to);
    found.retain(|it| it.first_offset < up_to);
    up_to
}
