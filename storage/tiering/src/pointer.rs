//! What the cluster's metadata says about a partition's records in the bucket. Pure.

use model::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::format::{Place, epoch_at};
use crate::mutant::{Mutant, planted};
use crate::policy::Piece;

/// It has all that is needed without a request to the bucket. Invariant: `start`, `end` and the manifest's number never fall.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pointer {
    pub(crate) manifest: Option<Place>,
    /// The log start offset of the partition. It may be above `end`.
    pub start: Offset,
    /// The offset after the last uploaded batch.
    pub end: Offset,
    /// The size of the batches in the bucket.
    pub bytes: u64,
    /// No record in the bucket has a larger one.
    pub max_timestamp: i64,
    /// The epoch at `start`, if that is known.
    pub start_epoch: LeaderEpoch,
    /// The epoch of the last uploaded batch.
    pub last_epoch: LeaderEpoch,
    /// The first object.
    pub(crate) oldest: Option<Piece>,
}

/// What a partition's leader asks of the controller. Applying one twice changes nothing more.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// Raise the log start.
    Trim(Offset),
    /// Go on to the next manifest.
    Publish(Pointer),
}

impl Pointer {
    /// The state of a partition that has uploaded nothing.
    pub const fn empty(start: Offset) -> Self {
        Self {
            manifest: None,
            start,
            end: Offset::ZERO,
            bytes: 0,
            max_timestamp: -1,
            start_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            oldest: None,
        }
    }

    /// The records before this offset are uploaded or deleted, so no disk needs them.
    pub fn floor(&self) -> Offset {
        self.start.max(self.end)
    }

    pub(crate) fn number(&self) -> u64 {
        self.manifest.map_or(0, |it| it.name.number)
    }

    /// `None` if the change builds on another manifest.
    pub fn apply(self, change: Change) -> Option<Self> {
        match change {
            Change::Trim(start) if start > self.start => {
                let has_one_epoch = self.start_epoch == self.last_epoch && start < self.end;
                Some(Self {
                    start,
                    start_epoch: if has_one_epoch { self.last_epoch } else { LeaderEpoch::NONE },
                    ..self
                })
            }
            Change::Trim(_) => Some(self),
            Change::Publish(next) if next.manifest == self.manifest => Some(self),
            Change::Publish(next) if next.number() == self.number() + 1 && next.end >= self.end => {
                next.apply(Change::Trim(self.start))
            }
            Change::Publish(_) => None,
        }
    }

    /// Whether a log must start again at [`Self::floor`] before its replica leads, because the bucket never rolls back.
    /// `unclean_epoch` is that of the partition's last unclean election.
    pub fn supersedes(
        &self,
        log_end: Offset,
        epochs: &[(LeaderEpoch, Offset)],
        unclean_epoch: LeaderEpoch,
    ) -> bool {
        if planted(Mutant::RollsBack) {
            return false;
        }
        let is_other = ![self.last_epoch, LeaderEpoch::NONE].contains(&epoch_at(epochs, self.end.plus(-1)));
        // Records since that election have been acknowledged on top of the bucket's copy.
        let predates_election =
            epochs.iter().all(|(epoch, start)| *epoch < unclean_epoch || *start >= log_end);
        log_end < self.floor() || (is_other && predates_election && self.last_epoch != LeaderEpoch::NONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::Name;

    fn pointer(number: u64, token: u64, end: i64) -> Pointer {
        let manifest = Some(Place { name: Name { number, token }, ..Place::default() });
        Pointer { manifest, end: Offset(end), last_epoch: LeaderEpoch(3), ..Pointer::empty(Offset::ZERO) }
    }

    #[test]
    fn one_manifest_wins_and_a_late_change_undoes_nothing() {
        let trimmed = pointer(1, 0, 10).apply(Change::Trim(Offset(5))).unwrap();
        let next = trimmed.apply(Change::Publish(pointer(2, 0, 20))).unwrap();
        assert_eq!(next.start..next.end, Offset(5)..Offset(20));
        assert_eq!(next.apply(Change::Publish(pointer(2, 0, 20))), Some(next));
        assert_eq!(next.apply(Change::Trim(Offset(3))), Some(next));
        for refused in [pointer(1, 0, 10), pointer(2, 1, 30), pointer(3, 0, 19), pointer(4, 0, 30)] {
            assert_eq!(next.apply(Change::Publish(refused)), None);
        }
    }

    #[test]
    fn only_a_log_that_is_short_or_has_diverged_starts_again() {
        for (log_end, epochs, unclean_epoch, expected) in [
            (99, &[(3, 0)][..], 0, true),
            (100, &[], 5, false),
            (150, &[(1, 0), (3, 80)], 5, false),
            (150, &[(1, 0), (2, 80)], 5, true),
            (150, &[(1, 0), (2, 80)], 0, false),
            (150, &[(2, 80), (5, 100)], 5, false),
        ] {
            let epochs =
                Vec::from_iter(epochs.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))));
            assert_eq!(
                pointer(1, 0, 100).supersedes(Offset(log_end), &epochs, LeaderEpoch(unclean_epoch)),
                expected,
                "{epochs:?}"
            );
        }
    }
}
