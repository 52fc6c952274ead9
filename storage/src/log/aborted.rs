//! Which transactions of a log were aborted: read from the indexes of its segments when somebody asks, and from its batches where one is damaged.

use std::rc::Rc;

use model::Offset;
use runtime::Effects;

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
        let path = segment.path(txn_index::ENDING);
        let file = self.shard.read_whole(&path, FILE_BYTES_MAX).await.map_err(ReadError::Storage)?;
        if !self.state.borrow().segments.iter().any(|own| Rc::ptr_eq(own, segment)) {
            return Ok(());
        }
        let read = file.and_then(|file| txn_index::parse(&file));
        let is_rebuilt = read.is_none();
        let mut entries = read.unwrap_or_default();
        if is_rebuilt {
            tracing::warn!(path = %path.display(), "index missing or damaged, rebuilt from the data");
            let mut producers = ChargedProducers::new(&self.shard.producers);
            let own = segment.base..segment.next_offset();
            let note = |batch: model::RecordBatch<'_>| {
                entries.extend(
                    producers
                        .record(&batch, batch.base_offset(), -1, 0)
                        .filter(|it| own.contains(&it.last_offset)),
                )
            };
            self.replay(self.log_start_offset(), note).await?;
        }
        if segment.is_sealed() {
            self.shard.sealed_files.note(segment);
        }
        let mut index = segment.aborted.borrow_mut();
        if let Some(below) = index.unread_below.take() {
            entries.retain(|it| it.last_offset < below || planted(Mutant::KeepsCutAborts));
            index.entries.splice(..0, entries);
            index.is_dirty |= is_rebuilt;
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
        if !segment.aborted.borrow().is_dirty || planted(Mutant::WritesNoTxnIndex) {
            return Ok(());
        }
        let entries = Box::pin(self.aborted_in(segment)).await?;
        self.shard.write_whole(&segment.path(txn_index::ENDING), txn_index::encode(&entries)).await?;
        let mut index = segment.aborted.borrow_mut();
        index.is_dirty = index.entries.len() > entries.len();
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
