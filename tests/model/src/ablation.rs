//! What can be left out of the rule, to see that the model notices.

use replication::Mutant;

/// One thing left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ablation {
    /// A bug planted into the state machines.
    Planted(Mutant),
    /// A recovery goes by the epoch of the last record instead of the view.
    LastRecordsEpoch,
    /// A broker acts on images that are older than its registration.
    ActsBeforeRegistration,
    /// The view on disk falls to the epoch of the last record that a cut leaves.
    ViewFallsWithCut,
    /// A leader names the incarnations that the metadata has, not those that followers have told it.
    BrokerEpochFromImage,
    /// A broker says that it has stopped cleanly before everything is durable.
    MarksCleanEarly,
    /// A cut counts as done while the disk still has the old end.
    CutNotDurable,
    /// A broker whose disk was restored registers as it would after any other start.
    HidesRollback,
}

/// All that the model has to notice.
pub const ABLATIONS: [Ablation; 37] = [
    Ablation::Planted(Mutant::AckBeforeDurable),
    Ablation::Planted(Mutant::AckBeforeReplicated),
    Ablation::Planted(Mutant::CountsOneTooFew),
    Ablation::Planted(Mutant::NotFrozen),
    Ablation::Planted(Mutant::ForgetsProposedIsr),
    Ablation::Planted(Mutant::CountsProposedDurable),
    Ablation::Planted(Mutant::IgnoresEpoch),
    Ablation::Planted(Mutant::ReportsBeforeView),
    Ablation::Planted(Mutant::ViewBeforeCut),
    Ablation::Planted(Mutant::JoinsAtHighWatermark),
    Ablation::Planted(Mutant::SettlesTooEarly),
    Ablation::Planted(Mutant::NoRecord),
    Ablation::Planted(Mutant::NoUnion),
    Ablation::Planted(Mutant::ForgetsFewerCopies),
    Ablation::Planted(Mutant::NoBump),
    Ablation::Planted(Mutant::KeepsUnclean),
    Ablation::Planted(Mutant::IgnoresBrokerEpoch),
    Ablation::Planted(Mutant::IgnoresDirectory),
    Ablation::Planted(Mutant::RecoversTooEarly),
    Ablation::Planted(Mutant::DeletesUnsettled),
    Ablation::Planted(Mutant::KeepsEpochOfRemoved),
    Ablation::Planted(Mutant::ViewBeforeData),
    Ablation::Planted(Mutant::SettlesAnyRecord),
    Ablation::Planted(Mutant::KeepsUncleanElr),
    Ablation::Planted(Mutant::TrustsSameLeader),
    Ablation::Planted(Mutant::CutsToHighWatermark),
    Ablation::Planted(Mutant::BelievesUnreconciled),
    Ablation::Planted(Mutant::RaisesCopiesAtOnce),
    Ablation::Planted(Mutant::ReportsWithoutPromise),
    Ablation::ViewFallsWithCut,
    Ablation::BrokerEpochFromImage,
    Ablation::MarksCleanEarly,
    Ablation::CutNotDurable,
    Ablation::LastRecordsEpoch,
    Ablation::ActsBeforeRegistration,
    Ablation::HidesRollback,
    Ablation::Planted(Mutant::CountsRolledBack),
];

/// What the walks with `majority-fsync` have to notice. The last two are shared with the other modes.
pub const MAJORITY_ABLATIONS: [Ablation; 7] = [
    Ablation::Planted(Mutant::ElectsWithoutComparing),
    Ablation::Planted(Mutant::MovesAtOnce),
    Ablation::Planted(Mutant::EndsMajorityAtOnce),
    Ablation::Planted(Mutant::HandsOverEarly),
    Ablation::Planted(Mutant::AcksWithoutSuccessor),
    Ablation::Planted(Mutant::CountsOneTooFew),
    Ablation::Planted(Mutant::RecoversTooEarly),
];
