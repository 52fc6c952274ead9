//! Verifies a log's files, and restores damaged ranges from other replicas (docs/internals/repair.md).
//!
//! Invariant: a repair removes no intact record unless another replica has supplied its offset. A crash at any point leaves the
//! damage or the repair.

mod copies;
mod correct;
mod donors;
mod offline;
mod restore;
mod side_files;
mod tombstones;
mod verify;
mod walk;

use std::rc::Rc;

use model::Offset;
use runtime::{Effects, IoClass};

pub use self::copies::Copied;
use self::donors::Donors;
use self::restore::plan_patch;
pub use self::verify::Verified;
use self::walk::Walk;
use crate::StorageError;
use crate::log::Log;
use crate::log::damage::{Boundary, Suspect};
use crate::segment::LogSegment;

/// The other replicas of a log.
pub trait Replicas {
    /// How many there are.
    fn count(&self) -> usize;

    /// Whether they delete only records that no replica needs, as [`Log::sweep`] does.
    fn are_swept(&self) -> bool;

    /// Call [`Log::copy`] on one of them.
    fn copy(&self, replica: usize, from: Offset) -> impl Future<Output = Copied>;
}

/// Why damage is still there.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// All other replicas have responded.
    #[error("no other replica has an intact copy")]
    Lost,
    /// Some have not.
    #[error("a replica that may have an intact copy is not available")]
    Unreachable,
    /// The log has to be copied as a whole.
    #[error("the other replicas' records cannot be fitted into this log")]
    Incompatible,
    /// This log's files cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl<E: Effects> Log<E> {
    /// Check the places behind [`Log::damage`] again, and restore those that are damaged. A log that recovery has left offline gets
    /// the range at which recovery stopped, and is closed so that it can be opened again. The future must not be dropped.
    ///
    /// # Errors
    /// [`RepairError`]; [`RepairError::Lost`] only if that holds for all remaining damage. Other ranges may have been repaired.
    pub async fn repair(self: &Rc<Self>, replicas: &impl Replicas) -> Result<(), RepairError> {
        let repaired = match self.offline() {
            None => self.repair_suspects(replicas).await,
            Some(StorageError::Corrupt { .. }) => self.repair_offline(replicas).await,
            Some(StorageError::Missing { .. }) => Err(RepairError::Incompatible),
            Some(error) => Err(error.into()),
        };
        if let Err(RepairError::Storage(error @ StorageError::Io { action: "write" | "sync" | "rename", .. })) =
            &repaired
            && !self.is_closed()
        {
            self.shard.background_error(error);
        }
        repaired
    }

    async fn repair_suspects(self: &Rc<Self>, replicas: &impl Replicas) -> Result<(), RepairError> {
        let keys: Vec<_> = self.damage.suspects.borrow().keys().copied().collect();
        let (mut donors, mut outcome) = (Donors::new(self, replicas), Ok(()));
        for key in keys {
            let suspect = self.damage.suspects.borrow().get(&key).map(|it| (it.segment.upgrade(), it.end));
            let Some((Some(segment), end)) = suspect else { continue };
            let repaired = self.repair_range(&segment, key.1..end, &mut donors).await;
            if self.holds(&segment) {
                outcome = worse(outcome, repaired);
            }
        }
        self.resume_compaction_if_intact();
        outcome
    }

    /// Repair what is damaged among these bytes, and leave only the rest of it as suspect.
    async fn repair_range<R: Replicas>(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
        bytes: std::ops::Range<u64>,
        donors: &mut Donors<'_, E, R>,
    ) -> Result<(), RepairError> {
        let mut walk = Walk::open(self, segment, IoClass::CatchUp).await?;
        walk.seek(bytes.start).await?;
        let (mut remaining, mut outcome, mut patched) = (Vec::new(), Ok(()), None);
        while walk.place.position < bytes.end {
            let error = match walk.next().await {
                Ok(Some(_)) => continue,
                Ok(None) => break,
                Err(error @ StorageError::Corrupt { .. }) => error,
                Err(error) => return Err(error.into()),
            };
            let (start, is_doubtful, limit) = (walk.place, walk.is_doubtful, walk.after_damage().await?);
            // If a patch has not helped, the disk cannot keep these bytes.
            let may_patch = patched.replace(start) != Some(start);
            match self.restore(segment, &mut walk, may_patch.then_some(limit), donors).await {
                Ok(()) if !self.holds(segment) => return Ok(()),
                Ok(()) => {
                    walk = Walk::open(self, segment, IoClass::CatchUp).await?;
                    walk.place = start;
                }
                // A rewrite also fails for other damage in the segment, which says nothing about this place.
                Err(RepairError::Lost) if is_doubtful && donors.lost_at == Some(start.offset) => {
                    tracing::warn!(%error, "no other replica has other records there; accepting the log as it is");
                    self.damage.is_lenient.set(true);
                }
                Err(failure) => {
                    // Its file may be gone, so later records go to a new one.
                    if matches!(failure, RepairError::Lost) && Rc::ptr_eq(segment, &self.active()) {
                        self.seal_for_repair(segment).await?;
                    }
                    let (is_lost, segment) = (matches!(failure, RepairError::Lost), Rc::downgrade(segment));
                    remaining
                        .push((start.position, Suspect { segment, end: start.position + 1, error, is_lost }));
                    (outcome, walk.place) = (worse(outcome, Err(failure)), limit);
                }
            }
        }
        if remaining.is_empty() {
            // A read may have failed because of the index.
            segment.walked.set(false);
        }
        let mut suspects = self.damage.suspects.borrow_mut();
        suspects.remove(&(segment.base, bytes.start));
        suspects.extend(remaining.into_iter().map(|(position, it)| ((segment.base, position), it)));
        outcome
    }

    /// Restore the damage at the place of `walk`: in place if the batches up to `limit` fit, or else by rewriting the segment.
    async fn restore<R: Replicas>(
        self: &Rc<Self>,
        segment: &Rc<LogSegment<E>>,
        walk: &mut Walk<'_, E>,
        limit: Option<Boundary>,
        donors: &mut Donors<'_, E, R>,
    ) -> Result<(), RepairError> {
        // The first fetch also shows whether a rewrite is worth starting.
        let patch = match limit {
            Some(limit) if limit.position > walk.place.position => plan_patch(walk, limit, donors).await?,
            _ => donors.fetch(walk.place.offset..walk.end.offset).await.map(|_| None)?,
        };
        if let Some(patch) = patch {
            self.seal_for_repair(segment).await?;
            if self.patch(segment, walk.place.position, patch).await? {
                // Its indexes may have been rebuilt only up to the damage.
                segment.release();
                return Ok(());
            }
        }
        match self.rewrite_from(segment, donors).await {
            // A rewrite needs the transaction index. If that is lost too, it can only be rebuilt from the damaged records.
            Err(RepairError::Storage(StorageError::Repairing(_))) => Err(RepairError::Incompatible),
            rewritten => rewritten,
        }
    }

    /// Whether [`Log::repair`] has closed this log so that it can be opened again.
    pub fn was_closed_by_repair(&self) -> bool {
        self.damage.must_reopen.get()
    }

    /// Fail if what was read of a segment says nothing, because the log has changed or is being closed.
    fn check_holds(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        match self.offline() {
            None | Some(StorageError::Corrupt { .. } | StorageError::Missing { .. }) => {}
            Some(error) => return Err(error),
        }
        if self.shard.is_stopping.get() {
            return Err(StorageError::Closed);
        }
        let is_held = if segment.is_unloaded { self.offline().is_some() } else { self.holds(segment) };
        if is_held && segment.has_names() { Ok(()) } else { Err(StorageError::Replaced) }
    }

    /// Report damage whose exact position is known.
    fn suspect_at(&self, segment: &Rc<LogSegment<E>>, position: u64, error: &StorageError) {
        if !self.is_suspect(segment, position) {
            tracing::error!(partition = %self.tp, %error, "found damage in a log");
        }
        self.suspect(segment, position..position + 1, error);
    }

    /// Where the offset index says to look for `offset`; 0 if it cannot be loaded.
    async fn position_near(&self, segment: &Rc<LogSegment<E>>, offset: Offset) -> u64 {
        if offset <= segment.base || self.load_indexes(segment).await.is_err() {
            return 0;
        }
        segment.state.borrow().indexes.as_ref().map_or(0, |indexes| indexes.offsets.lookup(offset).1)
    }
}

/// The first failure, where any other counts before [`RepairError::Lost`].
fn worse(first: Result<(), RepairError>, second: Result<(), RepairError>) -> Result<(), RepairError> {
    match first {
        Ok(()) => second,
        Err(RepairError::Lost) => second.and(first),
        Err(_) => first,
    }
}
