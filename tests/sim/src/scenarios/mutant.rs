//! Bugs that are planted to see that the scenarios catch them.

use std::panic::catch_unwind;

use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};
use storage::CommitMode;

use super::{cleaning, named, power_cut};
use crate::server::NODE;

/// A bug that is planted to see that the scenarios catch it: a promise of the disk that is not asked for, or a step of
/// storage that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// Acknowledges what the kernel has taken, not what is durable.
    AckBeforeDurable,
    /// Writes to logs without waiting for the device.
    UnsyncedWrites,
    /// Writes to the journal without waiting for the device.
    UnsyncedJournal,
    /// Does not sync the directory of a new segment.
    UnsyncedDirectory,
    /// Renames a deleted partition without making that durable.
    UnsyncedDeletion,
    /// A step of storage.
    Storage(storage::Mutant),
    /// A rule of compaction, which the scenario `cleaning` is to catch.
    Cleaning(storage::Mutant),
}

/// The mutants that random scripts find within a few seeds. `storage::Mutant::CutsFileFirst` they meet once in fifty: storage's
/// own tests look for it behind every operation of a cut.
pub const MUTANTS: [Mutant; 9] = [
    Mutant::AckBeforeDurable,
    Mutant::UnsyncedWrites,
    Mutant::UnsyncedJournal,
    Mutant::UnsyncedDirectory,
    Mutant::UnsyncedDeletion,
    Mutant::Storage(storage::Mutant::WritesBesideEntry),
    Mutant::Storage(storage::Mutant::ClaimsNoHalf),
    Mutant::Storage(storage::Mutant::EndsNoLog),
    Mutant::Storage(storage::Mutant::KeepsRecoveryPoint),
];

/// The mutants of what compaction keeps.
pub const CLEANING_MUTANTS: [Mutant; 16] = [
    Mutant::Cleaning(storage::Mutant::RemovesNewest),
    Mutant::Cleaning(storage::Mutant::ExpiresTombstonesAtOnce),
    Mutant::Cleaning(storage::Mutant::NeverExpires),
    Mutant::Cleaning(storage::Mutant::DatesUnindexedTombstone),
    Mutant::Cleaning(storage::Mutant::CountsAbortedKeys),
    Mutant::Cleaning(storage::Mutant::KeepsAbortedRecords),
    Mutant::Cleaning(storage::Mutant::DropsLiveMarker),
    Mutant::Cleaning(storage::Mutant::DropsLastBatch),
    Mutant::Cleaning(storage::Mutant::SeeksNoMarkers),
    Mutant::Cleaning(storage::Mutant::JoinsEpochs),
    Mutant::Cleaning(storage::Mutant::CleansUnstable),
    Mutant::Cleaning(storage::Mutant::CleansYoung),
    Mutant::Cleaning(storage::Mutant::SkipsUnindexed),
    Mutant::Cleaning(storage::Mutant::CarriesNoAborts),
    Mutant::Cleaning(storage::Mutant::CarriesAllAborts),
    Mutant::Cleaning(storage::Mutant::SkipsLiveRecord),
];

impl Mutant {
    /// Run one seed with the bug planted; `Err` is what caught it, an assertion of storage included.
    ///
    /// # Errors
    /// What was broken.
    pub fn run(self, seed: u64) -> Result<(), String> {
        storage::plant(match self {
            Self::Storage(mutant) | Self::Cleaning(mutant) => Some(mutant),
            _ => None,
        });
        let run = catch_unwind(|| match self {
            Self::Cleaning(_) => named(cleaning::run(seed)),
            _ => named(power_cut::everywhere(seed, Some(self), false)),
        });
        storage::plant(None);
        run.unwrap_or_else(|_| Err("a panic".to_owned()))
    }

    pub(super) fn commit_mode(mutant: Option<Self>) -> CommitMode {
        if mutant == Some(Self::AckBeforeDurable) { CommitMode::Kafka } else { CommitMode::Fsync }
    }

    pub(super) fn plant(self, world: &SimWorld) {
        let lie = |op, path: &str| world.disk(NODE).inject(Fault::new(op, FaultKind::Lie).on(path));
        match self {
            Self::AckBeforeDurable | Self::Storage(_) | Self::Cleaning(_) => {}
            Self::UnsyncedWrites => lie(OpKind::Write, ".log"),
            Self::UnsyncedJournal => lie(OpKind::Write, "/journal-"),
            Self::UnsyncedDirectory => lie(OpKind::Sync, "/orders-"),
            Self::UnsyncedDeletion => lie(OpKind::Meta, "/short-lived-"),
        }
    }
}
