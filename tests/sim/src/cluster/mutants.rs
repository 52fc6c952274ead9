//! Bugs that are planted into the broker to see that runs notice them. One that no seed notices shows what the workload lacks.

use std::fmt;

use super::{Outcome, Plan, run};

/// A bug in one of the crates that make a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// Between clients and logs.
    Broker(broker::Mutant),
    /// In the files.
    Storage(storage::Mutant),
    /// In the rule that says what is acknowledged.
    Replication(replication::Mutant),
    /// In a queue store.
    Engine(queue_engine::Mutant),
    /// In what a queue store does after its log has lost records.
    Loss(queue_engine::loss_mutant::Mutant),
    /// In an MQTT connection.
    Mqtt(mqtt::mutant::Mutant),
    /// In the distribution of the routing table.
    Topology(topology::mutant::Mutant),
}

/// All that a cluster of so many brokers is to show.
#[must_use]
pub fn mutants(brokers: usize) -> &'static [Mutant] {
    if brokers == 1 { OF_ONE } else { OF_SEVERAL }
}

/// Those that the queue workload is to show on three brokers. The model tests of the engine and the topology show their others.
#[must_use]
pub const fn queue_mutants() -> &'static [Mutant] {
    &[
        Mutant::Broker(broker::Mutant::ConfirmsAfterFirstStore),
        Mutant::Broker(broker::Mutant::RoutesAgainOnRetry),
        Mutant::Broker(broker::Mutant::BindsWithoutWaiting),
        Mutant::Broker(broker::Mutant::RoutesWithoutLease),
        Mutant::Broker(broker::Mutant::SweepsUncommitted),
        Mutant::Broker(broker::Mutant::BlocksForOneFullDisk),
        Mutant::Storage(storage::Mutant::ScrubsSealedOnly),
        Mutant::Engine(queue_engine::Mutant::DeliversBeforeCommit),
        Mutant::Engine(queue_engine::Mutant::NoDedup),
        Mutant::Engine(queue_engine::Mutant::ForgetsRefusal),
        Mutant::Engine(queue_engine::Mutant::TransfersBeforeCommit),
        Mutant::Engine(queue_engine::Mutant::SeesUnansweredTransfers),
        Mutant::Engine(queue_engine::Mutant::MarksInSlices),
        Mutant::Engine(queue_engine::Mutant::TimersNotMarked),
        Mutant::Engine(queue_engine::Mutant::PagesNotMarked),
        Mutant::Engine(queue_engine::Mutant::ReopensClosedPipe),
        Mutant::Engine(queue_engine::Mutant::DropsByStaleTable),
        Mutant::Engine(queue_engine::Mutant::SplitsStep),
        Mutant::Engine(queue_engine::Mutant::TimersOnWallClock),
        Mutant::Engine(queue_engine::Mutant::AckWaitsForCredit),
        Mutant::Loss(queue_engine::loss_mutant::Mutant::ReusesTransferNumbers),
        Mutant::Loss(queue_engine::loss_mutant::Mutant::ReusesProducerId),
        Mutant::Loss(queue_engine::loss_mutant::Mutant::KeepsLostPipes),
        Mutant::Topology(topology::mutant::Mutant::SettlesAtFirstBroker),
    ]
}

const OF_SEVERAL: &[Mutant] = &[
    Mutant::Broker(broker::Mutant::AnswersWithoutLease),
    Mutant::Broker(broker::Mutant::ReplicatesIntoReserve),
    Mutant::Broker(broker::Mutant::StaysWithoutMetadata),
    Mutant::Storage(storage::Mutant::FollowsWithoutAborts),
    Mutant::Storage(storage::Mutant::IgnoresDamage),
    Mutant::Storage(storage::Mutant::TrustsBatchEpoch),
    Mutant::Broker(broker::Mutant::MarksOnce),
    Mutant::Broker(broker::Mutant::TellsUnstableOffsets),
    Mutant::Broker(broker::Mutant::DecidesEarly),
    Mutant::Storage(storage::Mutant::FollowsWithoutProducers),
    Mutant::Replication(replication::Mutant::GivesRoomEarly),
    Mutant::Replication(replication::Mutant::LeadsBeforeOwnTerm),
    Mutant::Replication(replication::Mutant::ViewBeforeData),
    Mutant::Replication(replication::Mutant::SettlesAnyRecord),
    Mutant::Replication(replication::Mutant::KeepsUncleanElr),
    Mutant::Replication(replication::Mutant::TrustsSameLeader),
    Mutant::Replication(replication::Mutant::CutsToHighWatermark),
    Mutant::Replication(replication::Mutant::RaisesCopiesAtOnce),
    Mutant::Replication(replication::Mutant::IgnoresDirectory),
    Mutant::Replication(replication::Mutant::DeletesUnsettled),
    Mutant::Replication(replication::Mutant::AckBeforeDurable),
    Mutant::Replication(replication::Mutant::AckBeforeReplicated),
    Mutant::Replication(replication::Mutant::CountsOneTooFew),
    Mutant::Replication(replication::Mutant::ForgetsProposedIsr),
    Mutant::Replication(replication::Mutant::CountsProposedDurable),
    Mutant::Replication(replication::Mutant::GoesBack),
    Mutant::Replication(replication::Mutant::ReportsBeforeView),
    Mutant::Replication(replication::Mutant::SettlesTooEarly),
    Mutant::Replication(replication::Mutant::NoRecord),
    Mutant::Replication(replication::Mutant::NoUnion),
    Mutant::Replication(replication::Mutant::ForgetsFewerCopies),
    Mutant::Replication(replication::Mutant::NoBump),
    Mutant::Replication(replication::Mutant::KeepsUnclean),
    Mutant::Replication(replication::Mutant::RecoversTooEarly),
    Mutant::Replication(replication::Mutant::SendsBeforeCut),
    Mutant::Replication(replication::Mutant::SendsBeforeDurable),
    Mutant::Replication(replication::Mutant::AppliesUncommitted),
    Mutant::Replication(replication::Mutant::IgnoresGenerations),
    Mutant::Replication(replication::Mutant::CountsRolledBack),
];

const OF_ONE: &[Mutant] = &[
    Mutant::Storage(storage::Mutant::WritesNoTxnIndex),
    Mutant::Storage(storage::Mutant::LooksInOneSegment),
    Mutant::Storage(storage::Mutant::RecoversNoAborts),
    Mutant::Storage(storage::Mutant::ForgetsOpenTransactions),
    Mutant::Broker(broker::Mutant::ReadsBeyondStable),
    Mutant::Broker(broker::Mutant::TellsNoAborts),
    Mutant::Broker(broker::Mutant::SkipsVerification),
    Mutant::Broker(broker::Mutant::SkipsLastMarker),
    Mutant::Broker(broker::Mutant::ForgetsPrepared),
    Mutant::Broker(broker::Mutant::ForgetsPartitions),
    Mutant::Broker(broker::Mutant::NeverTimesOut),
    Mutant::Broker(broker::Mutant::CommitsOnTimeout),
    Mutant::Broker(broker::Mutant::AbortsWithoutFence),
    Mutant::Broker(broker::Mutant::IgnoresProducerEpoch),
    Mutant::Broker(broker::Mutant::InheritsTransaction),
    Mutant::Broker(broker::Mutant::BeginsBeforeMarkers),
    Mutant::Broker(broker::Mutant::KeepsAbortedOffsets),
    Mutant::Broker(broker::Mutant::ReplaysNoPendingOffsets),
    Mutant::Replication(replication::Mutant::AckBeforeDurable),
    Mutant::Storage(storage::Mutant::AcknowledgesLogEnd),
    Mutant::Storage(storage::Mutant::IgnoresWriteError),
    Mutant::Storage(storage::Mutant::ForgetsName),
    Mutant::Storage(storage::Mutant::CutsOffDamage),
    Mutant::Storage(storage::Mutant::ForgetsSnapshot),
    Mutant::Storage(storage::Mutant::RemembersOneBatch),
    Mutant::Storage(storage::Mutant::DropsUnwritten),
    Mutant::Storage(storage::Mutant::GivesOffsetTwice),
    Mutant::Storage(storage::Mutant::SkipsReplay),
    Mutant::Storage(storage::Mutant::ForgetsLogStart),
    Mutant::Storage(storage::Mutant::HurriesCheckpoint),
    Mutant::Storage(storage::Mutant::WritesToReadersFile),
    Mutant::Storage(storage::Mutant::WritesBesideEntry),
    Mutant::Storage(storage::Mutant::ClaimsNoHalf),
    Mutant::Storage(storage::Mutant::ReplaysDeleted),
    Mutant::Storage(storage::Mutant::RemovesNewest),
    Mutant::Storage(storage::Mutant::DropsReplacedFirst),
    Mutant::Storage(storage::Mutant::SyncsNoSegment),
    Mutant::Broker(broker::Mutant::ReadsBeyondHighWatermark),
    Mutant::Broker(broker::Mutant::ForgetsFetch),
    Mutant::Broker(broker::Mutant::ForgetsProducer),
    Mutant::Broker(broker::Mutant::AnswersUnasked),
    Mutant::Broker(broker::Mutant::AnswersCommitEarly),
    Mutant::Broker(broker::Mutant::IgnoresGeneration),
    Mutant::Broker(broker::Mutant::LosesGeneration),
    Mutant::Broker(broker::Mutant::PublishesEarly),
    Mutant::Broker(broker::Mutant::TrimsBeforeSnapshot),
    Mutant::Broker(broker::Mutant::KeepsRequestMemory),
    Mutant::Broker(broker::Mutant::KeepsConnection),
    Mutant::Broker(broker::Mutant::HidesStalledDisk),
    Mutant::Broker(broker::Mutant::KeepsEndedProblem),
    Mutant::Broker(broker::Mutant::AssignsUnreleased),
    Mutant::Broker(broker::Mutant::StoresAcquiredComplete),
];

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(mutant) => write!(f, "{mutant:?}"),
            Self::Engine(mutant) => write!(f, "{mutant:?}"),
            Self::Loss(mutant) => write!(f, "{mutant:?}"),
            Self::Mqtt(mutant) => write!(f, "Mqtt{mutant:?}"),
            Self::Topology(mutant) => write!(f, "{mutant:?}"),
            Self::Storage(mutant) => write!(f, "{mutant:?}"),
            Self::Replication(mutant) => write!(f, "{mutant:?}"),
        }
    }
}

impl Mutant {
    /// Carry out a plan with the bug planted. With `tells` it keeps what happens.
    #[must_use]
    pub fn run(self, plan: &Plan, tells: bool) -> Outcome {
        match self {
            Self::Broker(mutant) => broker::plant(Some(mutant)),
            Self::Engine(mutant) => queue_engine::plant(Some(mutant)),
            Self::Loss(mutant) => queue_engine::loss_mutant::plant(Some(mutant)),
            Self::Mqtt(mutant) => mqtt::mutant::plant(Some(mutant)),
            Self::Topology(mutant) => topology::mutant::plant(Some(mutant)),
            Self::Storage(mutant) => storage::plant(Some(mutant)),
            Self::Replication(mutant) => replication::plant(Some(mutant)),
        }
        let outcome = run(plan, tells);
        broker::plant(None);
        queue_engine::plant(None);
        queue_engine::loss_mutant::plant(None);
        topology::mutant::plant(None);
        mqtt::mutant::plant(None);
        storage::plant(None);
        replication::plant(None);
        outcome
    }
}
