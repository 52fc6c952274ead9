//! The two ways to put fetched batches into a segment: over the damaged bytes if they fit exactly, or else into a new file.

use std::io::ErrorKind;
use std::rc::Rc;

use model::{EndMarker, Offset, RecordBatch};
use runtime::{Clock, Disk, Effects, File, IoClass, OpenOptions};

use super::donors::{Donors, end_of};
use super::offline::UNKNOWN_END;
use super::tombstones::{Cleaned, Splice};
use super::walk::{WINDOW, Walk};
use super::{RepairError, Replicas};
use crate::StorageError;
use crate::compaction::plan::reach;
use crate::log::Log;
use crate::log::damage::Boundary;
use crate::mutant::{Mutant, planted};
use crate::segment::LogSegment;
use crate::segment::tail::to_u64;
use crate::upkeep::replace::Replacement;

/// A range is collected in memory before it is written in place. It may have this many bytes and one more batch.
const PATCH_BYTES_MAX: usize = 8 << 20;

/// An index holds no larger position.
const SEGMENT_BYTES_MAX: u64 = (1 << 31) - 1;

/// The batches that fill the file from the place of `walk` exactly up to `limit`, or up to an earlier intact batch, or up to the padding
/// of the last file. `None` if no replica's batches do. A `limit` at position `u64::MAX` stands for a file whose length is unknown.
pub(super) async fn plan_patch<E: Effects, R: Replicas>(
    walk: &mut Walk<'_, E>,
    limit: Boundary,
    donors: &mut Donors<'_, E, R>,
) -> Result<Option<Vec<u8>>, RepairError> {
    let mut outcome = Ok(None);
    for preferred in 0..donors.count().max(1) {
        donors.preferred = preferred;
        let (start, mut patch) = (walk.place, Vec::new());
        let mut place = start;
        while place.offset < limit.offset && place.position < limit.position && patch.len() < PATCH_BYTES_MAX
        {
            let fetched = match donors.fetch(place.offset..limit.offset).await {
                // Batches that do not fit lead beyond the damage. Those of the next replica may fit before this offset.
                Err(error @ (RepairError::Unreachable | RepairError::Lost)) if place != start => {
                    outcome = Err(error);
                    break;
                }
                fetched => fetched?,
            };
            for batch in model::batches(&fetched).map_while(Result::ok) {
                patch.extend_from_slice(batch.bytes());
                place =
                    Boundary { position: start.position + to_u64(patch.len()), offset: batch.next_offset() };
                let is_anywhere = limit.position == u64::MAX || planted(Mutant::PatchesAnySize);
                let is_at_limit = place == limit || (place.offset == limit.offset && is_anywhere);
                if is_at_limit
                    || walk.continues_at(place, batch.leader_epoch()).await?
                    || (limit.offset == UNKNOWN_END && walk.ends_with(batch.bytes(), place.position).await?)
                {
                    return Ok(Some(patch));
                }
            }
        }
    }
    donors.preferred = 0;
    outcome
}

impl<E: Effects> Log<E> {
    /// Make sure that nothing is appended to a segment any more. An append would write its last page again, from memory.
    pub(super) async fn seal_for_repair(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
    ) -> Result<(), StorageError> {
        self.check_holds(segment)?;
        if Rc::ptr_eq(segment, &self.active()) {
            let next = self.next_segment(self.log_end_offset(), self.shard.effects.clock().unix_ms());
            self.roll(&mut self.state.borrow_mut(), next);
            self.mark_busy();
        }
        if !segment.is_sealed() {
            self.checkpoint().await?;
        }
        if segment.is_sealed() { Ok(()) } else { Err(StorageError::Replaced) }
    }

    /// Write over damaged bytes, durably. Return `false` if the file does not reach to `position`.
    pub(super) async fn patch(
        &self,
        segment: &Rc<LogSegment<E>>,
        position: u64,
        batches: Vec<u8>,
    ) -> Result<bool, StorageError> {
        let _retention = self.retention.acquire(1).await;
        let _maintenance = self.maintenance.acquire(1).await;
        self.check_holds(segment)?;
        let (disk, path, bytes) = (self.shard.effects.disk(), segment.path("log"), to_u64(batches.len()));
        let written = async {
            let file = disk.open(&path, OpenOptions { write: true, create: false, direct: false }).await?;
            let is_within = disk.write_within(&path, position, batches).await?;
            file.sync().await.map(|()| is_within)
        };
        match written.await {
            Ok(false) => Ok(false),
            Ok(true) => {
                tracing::warn!(path = %path.display(), position, bytes, "repaired damaged records");
                self.note_repaired(bytes);
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(StorageError::io("write", &path, &error)),
        }
    }

    /// Replace a segment by one with its intact batches, and those of other replicas in between. An unloaded one is replaced when the
    /// log is opened again.
    pub(super) async fn rewrite_from<R: Replicas>(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
        donors: &mut Donors<'_, E, R>,
    ) -> Result<(), RepairError> {
        let (available, reserve) = {
            let stats = self.shard.stats.borrow();
            (stats.disk_available_bytes, stats.disk_reserve_bytes)
        };
        if available < segment.size() + reserve / 2 {
            return Err(StorageError::io("repair", &self.dir, &ErrorKind::StorageFull.into()).into());
        }
        self.seal_for_repair(segment).await?;
        let mut fresh = self.begin_repair(segment).await?;
        let replaced = match self.splice(segment, &mut fresh, donors).await {
            Ok(bytes) => match self.replace_segments(std::slice::from_ref(segment), fresh).await {
                Ok(true) => Ok(bytes),
                Ok(false) => Err(StorageError::Replaced.into()),
                Err(error) => Err(error.into()),
            },
            Err(error) => {
                drop(fresh);
                Err(error)
            }
        };
        if replaced.is_err() {
            self.give_up_replacement().await;
        }
        let bytes = replaced?;
        tracing::warn!(path = %segment.path("log").display(), bytes, "rewrote a damaged segment with records from another replica");
        self.note_repaired(bytes);
        Ok(())
    }

    /// Write all batches of the new segment, and return the number of fetched bytes.
    async fn splice<R: Replicas>(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
        fresh: &mut Replacement<E>,
        donors: &mut Donors<'_, E, R>,
    ) -> Result<u64, RepairError> {
        let mut walk = Walk::open(self, segment, IoClass::CatchUp).await?;
        let (now_ms, end) =
            (self.shard.effects.clock().unix_ms(), reach(segment.base, segment.next_offset()));
        let mut splice = Splice::new(now_ms, self.config().compaction.delete_retention_ms);
        let (mut out, mut fetched_bytes, mut ranges, mut has_empty) = (Vec::new(), 0, 0, false);
        let mut due = segment.base;
        while due < end {
            match walk.next().await {
                Ok(Some(bytes)) => {
                    RecordBatch::parse(&bytes).iter().for_each(|batch| splice.note_batch(batch));
                    out.extend_from_slice(&bytes);
                    due = walk.place.offset;
                }
                Ok(None) => {
                    out.extend(self.empty_batch(due..end, -1));
                    due = end_of(&out);
                }
                Err(StorageError::Corrupt { .. }) => {
                    let is_past_file = walk.place.position >= walk.end.position;
                    walk.place = walk.after_damage().await?;
                    ranges += 1;
                    while due < walk.place.offset.min(end) && fresh.size() <= SEGMENT_BYTES_MAX {
                        let fetched = donors.fetch(due..walk.place.offset.min(end)).await?;
                        if is_past_file {
                            self.check_aborts_known(segment, &fetched).await?;
                        }
                        for batch in model::batches(&fetched).map_while(Result::ok) {
                            splice.note_copied(&batch);
                            has_empty |= batch.record_count() == 0;
                        }
                        (due, fetched_bytes) = (end_of(&fetched), fetched_bytes + to_u64(fetched.len()));
                        out.extend(fetched);
                        fresh.append(self, std::mem::take(&mut out)).await?;
                        self.check_holds(segment)?;
                    }
                }
                Err(error) => return Err(error.into()),
            }
            if to_u64(out.len()) >= WINDOW || due >= end {
                fresh.append(self, std::mem::take(&mut out)).await?;
                self.check_holds(segment)?;
            }
            if fresh.size() > SEGMENT_BYTES_MAX {
                return Err(RepairError::Incompatible);
            }
        }
        if !donors.is_swept() && !planted(Mutant::SplicesExpiredTombstones) {
            self.check_tombstones(splice, donors.cleaned_to, ranges == 1).await?;
        }
        if has_empty {
            self.allow_gaps().await?;
        }
        Ok(fetched_bytes)
    }

    /// Refuse batches of a missing segment file if they abort transactions. That segment's transaction index is not carried over.
    pub(super) async fn check_aborts_known(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
        batches: &[u8],
    ) -> Result<(), RepairError> {
        let known = self.aborted_in(segment).await?;
        let is_unknown = |batch: RecordBatch<'_>| {
            EndMarker::of(&batch).is_some_and(|marker| !marker.commits)
                && known.binary_search_by_key(&batch.last_offset(), |it| it.last_offset).is_err()
        };
        let has_unknown = model::batches(batches).map_while(Result::ok).any(is_unknown);
        if has_unknown { Err(RepairError::Incompatible) } else { Ok(()) }
    }

    async fn check_tombstones(
        &self,
        mut splice: Splice,
        there: Offset,
        is_one_range: bool,
    ) -> Result<(), RepairError> {
        let here = self.compacted.has_lost_records().then(|| self.first_dirty_offset());
        let cleaned = Cleaned { log_start: self.log_start_offset(), here, there };
        let segments: Vec<_> = self.state.borrow().segments.iter().cloned().collect();
        for segment in segments.iter().filter(|it| it.is_sealed()) {
            if splice.is_safe(cleaned, is_one_range) {
                break;
            }
            if let Ok(Some((timestamp, offset))) = self.largest_timestamp(segment).await {
                splice.note_timestamp(timestamp, offset.plus(1));
            }
        }
        if splice.is_safe(cleaned, is_one_range) { Ok(()) } else { Err(RepairError::Incompatible) }
    }

    fn note_repaired(&self, bytes: u64) {
        self.damage.repaired.update(|(ranges, total)| (ranges + 1, total + bytes));
        self.resume_compaction();
    }
}
