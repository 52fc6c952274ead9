//! Repairs a log that recovery has left offline, and lets it serve the repairs of others.
//!
//! Such a log has loaded only the batches before its first damage. The rest of its files is read through *unloaded* segments, which exist
//! for one operation and are no part of the log.

use std::path::Path;
use std::rc::Rc;

use model::{Offset, RecordBatch};
use runtime::{Clock, Effects, IoClass};

use super::donors::Donors;
use super::restore::plan_patch;
use super::walk::{WINDOW, Walk};
use super::{Copied, RepairError, Replicas};
use crate::StorageError;
use crate::dir::Checkpoint;
use crate::dir::checkpoint::{LEADER_EPOCH_FILE, parse_epochs};
use crate::log::Log;
use crate::log::damage::Boundary;
use crate::recovery::opening::list;
use crate::recovery::segment_files;
use crate::recovery::side_files::SIDE_FILE_BYTES_MAX;
use crate::segment::tail::to_u64;
use crate::segment::{LogSegment, txn_index};

/// The end of the last file, which is not known after a crash.
pub(super) const UNKNOWN_END: Offset = Offset(i64::MAX);

impl<E: Effects> Log<E> {
    /// Restore the range at which recovery has stopped, and close the log so that it can be opened again.
    pub(super) async fn repair_offline(self: &Rc<Self>, replicas: &impl Replicas) -> Result<(), RepairError> {
        let (loaded, damaged) = (self.active(), self.log_end_offset());
        let whole = self.unloaded_segment(loaded.base).await?;
        let mut outcome = self.patch_offline(&loaded, whole.next_offset(), replicas).await;
        if !matches!(outcome, Ok(()) | Err(RepairError::Storage(_))) && self.prepare_rewrite(&whole).await? {
            let mut donors = Donors::new(self, replicas);
            // The first fetch shows whether a rewrite is worth starting.
            donors.fetch(damaged..whole.next_offset()).await?;
            outcome = self.rewrite_from(&whole, &mut donors).await;
        }
        outcome?;
        let _maintenance = self.maintenance.acquire(1).await;
        self.check_holds(&loaded)?;
        self.damage.must_reopen.set(true);
        self.leave_shard();
        self.free_segments();
        Ok(())
    }

    /// Write the range in place, if it is certain that the log then has all that it had. The next file begins at `next_base`.
    async fn patch_offline(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
        next_base: Offset,
        replicas: &impl Replicas,
    ) -> Result<(), RepairError> {
        let next_base = Some(next_base).filter(|base| *base != UNKNOWN_END);
        let mut walk = Walk::open(self, segment, IoClass::CatchUp).await?;
        walk.place = Boundary { position: segment.size(), offset: segment.next_offset() };
        let is_end_known = self.shard.dir.was_flushed() && self.cuts.count() == 0;
        let known_end = self.shard.dir.flushed_to(&self.tp).filter(|_| is_end_known);
        let offset = next_base.or(known_end).unwrap_or(UNKNOWN_END);
        walk.end = Boundary { position: walk.file_length(), offset };
        let may_grow = next_base.is_none() && known_end.is_some() && !self.may_be_compacted();
        let limit = if may_grow { Boundary { position: u64::MAX, offset } } else { walk.end };
        let patch = plan_patch(&mut walk, limit, &mut Donors::new(self, replicas)).await?;
        let patch = patch.ok_or(RepairError::Incompatible)?;
        if walk.place.position + to_u64(patch.len()) > walk.file_length() {
            // An offline log cannot rebuild its transaction index.
            self.check_aborts_known(segment, &patch).await.map_err(|_| RepairError::Incompatible)?;
        }
        let is_within = self.patch(segment, walk.place.position, patch).await?;
        if is_within { Ok(()) } else { Err(RepairError::Incompatible) }
    }

    /// Load the aborted transactions of an unloaded segment, and return whether it can be rewritten. Its leader epochs and aborts must
    /// be known without its batches, so it must lie below the recovery point and those files must be intact.
    async fn prepare_rewrite(&self, segment: &LogSegment<E>) -> Result<bool, StorageError> {
        let (end, recovery_point) =
            (segment.next_offset(), self.shard.dir.checkpoint(Checkpoint::RecoveryPoint, &self.tp));
        if recovery_point < Some(end) || self.log_end_offset() >= end {
            return Ok(false);
        }
        let read = async |path: &Path| self.shard.read_whole(path, SIDE_FILE_BYTES_MAX).await;
        let epochs = read(&self.dir.join(LEADER_EPOCH_FILE)).await?.as_deref().and_then(parse_epochs);
        let has_witness = read(&segment.path(txn_index::WITNESS_ENDING)).await?.is_some();
        let aborted = txn_index::parse(&read(&segment.path(txn_index::ENDING)).await?.unwrap_or_default());
        let Some(aborted) = aborted.filter(|it| !has_witness || !it.is_empty()) else { return Ok(false) };
        let mut index = segment.aborted.borrow_mut();
        (index.entries, index.has_witness) = (aborted, has_witness);
        // Recovery may have misread the file, and then knows only the epochs before the damage.
        let known = self.state.borrow().epochs.latest();
        Ok(epochs
            .is_some_and(|listed| listed.iter().all(|&(epoch, start)| start >= end || Some(epoch) <= known)))
    }

    /// Read batches beyond the end of what recovery has loaded. Missing offsets end the copy, because only recovery can tell the gap
    /// of a compaction from a damaged offset.
    pub(super) async fn copy_beyond_damage(self: &Rc<Self>, from: Offset) -> Result<Copied, StorageError> {
        let (segment, mut batches) = (self.unloaded_segment(from).await?, Vec::new());
        let mut walk = Walk::open(self, &segment, IoClass::CatchUp).await?;
        // The batch before it confirms the offset of the first one.
        walk.seek(self.position_near(&segment, from.plus(-1)).await).await?;
        while to_u64(batches.len()) < WINDOW {
            let due = walk.place.offset;
            match walk.next().await {
                Ok(Some(batch)) if RecordBatch::parse(&batch).is_ok_and(|it| it.base_offset() == due) => {
                    if walk.place.offset > from {
                        batches.extend_from_slice(&batch);
                    }
                }
                Err(StorageError::Corrupt { .. }) if due < from => {
                    walk.place = walk.after_damage().await?;
                    if walk.place.offset > from {
                        break;
                    }
                }
                // An intact batch is doubtful if its leader epoch began after the recovery point.
                Err(StorageError::Corrupt { .. }) if batches.is_empty() && !walk.is_doubtful => {
                    return Ok(Copied::Lacking);
                }
                Ok(_) | Err(StorageError::Corrupt { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        self.check_holds(&segment)?;
        // The log start may lie beyond what recovery has loaded.
        let start = self.shard.dir.checkpoint(Checkpoint::LogStart, &self.tp).unwrap_or(Offset::ZERO);
        Ok(Copied::of(&batches, from, start, self.first_dirty_offset()))
    }

    /// The whole file that holds an offset.
    async fn unloaded_segment(&self, offset: Offset) -> Result<Rc<LogSegment<E>>, StorageError> {
        let files = segment_files(&list(&self.shard, &self.dir).await?.unwrap_or_default());
        let (before, after) = files.split_at(files.partition_point(|file| file.base <= offset));
        let file = before.last().ok_or(StorageError::Replaced)?;
        let end = after.first().map_or(UNKNOWN_END, |next| next.base);
        let now_ms = self.shard.effects.clock().unix_ms();
        let mut segment = LogSegment::sealed(Rc::clone(&self.dir), file.base, end, file.length, now_ms);
        segment.is_unloaded = true;
        Ok(Rc::new(segment))
    }
}
