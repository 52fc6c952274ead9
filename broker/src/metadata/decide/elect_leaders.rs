//! Elections that an operator asks for (KIP-183, KIP-460).

use model::DirectoryId;
use net::protocol::ErrorCode;
use replication::lane::PartitionKey;
use replication::{Brokers, PartitionRecord, RecoveryReport, ReplicaConfig};

use super::draining::is_draining;
use super::partition_changes::PartitionChanges;
use super::placement::DirectoryChoice;
use super::recover_partitions::elect_by;
use super::{Command, Decision, Facts};
use crate::metadata::{ControllerError, MetadataImage, PartitionImage};

/// Who is to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The first replica, if it is in sync.
    Preferred,
    /// Where nobody leads, the replica that has most of those that are there, whatever it lacks. If the only replica was in a log
    /// directory that its broker no longer has, the partition restarts empty in another one.
    Unclean,
}

impl Election {
    /// Whether a partition is not led as this election would have it.
    #[must_use]
    pub fn is_needed(self, image: &MetadataImage, partition: &PartitionImage) -> bool {
        let is_led = image.broker(partition.leader).is_some_and(|broker| !broker.is_fenced)
            && !image.is_replica_lost(partition, partition.leader);
        !is_led || (self == Self::Preferred && partition.replicas.first() != Some(&partition.leader))
    }

    /// Kafka's code for one in which nobody could be elected.
    #[must_use]
    pub const fn failure(self) -> ErrorCode {
        match self {
            Self::Preferred => ErrorCode::PreferredLeaderNotAvailable,
            Self::Unclean => ErrorCode::EligibleLeadersNotAvailable,
        }
    }
}

/// Elects leaders, each on its own merits; yields Kafka's code for each, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectLeaders {
    /// Whom.
    pub election: Election,
    /// The partitions, each once, with what their replicas have reported if nobody leads.
    pub partitions: Vec<(PartitionKey, Vec<RecoveryReport>)>,
}

impl Command for ElectLeaders {
    type Outcome = Vec<ErrorCode>;

    fn decide(
        self,
        image: &MetadataImage,
        facts: &Facts,
    ) -> Result<Decision<Self::Outcome>, ControllerError> {
        let mut changes = PartitionChanges::new(image, facts);
        let mut directories = DirectoryChoice::new(image, &facts.here);
        let elect = |(key, reports): &(PartitionKey, Vec<RecoveryReport>)| {
            let found =
                image.topic_by_id(key.topic).and_then(|topic| Some((topic, topic.partition(key.partition)?)));
            let Some((topic, before)) = found else { return ErrorCode::UnknownTopicOrPartition };
            if !self.election.is_needed(image, before) {
                return ErrorCode::ElectionNotNeeded;
            }
            let first = before.replicas[0];
            let is_lost = image.is_replica_lost(before, first);
            let is_elected =
                changes.change(topic, key.partition, before, |record, brokers, config| match self.election {
                    Election::Preferred => {
                        !is_lost
                            && !is_draining(image, first)
                            && record.hand_over(first, brokers, config).is_ok()
                    }
                    Election::Unclean if is_lost && before.replicas.len() == 1 => {
                        restart_empty(record, directories.next(first), brokers)
                    }
                    Election::Unclean => elect_unclean(record, reports, brokers, config),
                });
            if is_elected { ErrorCode::None } else { self.election.failure() }
        };
        let outcome = self.partitions.iter().map(elect).collect();
        Ok(Decision { records: changes.into_records(), outcome })
    }
}

/// Give up the lost only replica of a partition: its broker creates an empty log in `directory`.
fn restart_empty(record: &mut PartitionRecord, directory: DirectoryId, brokers: &Brokers) -> bool {
    let is_running = |node: &_| brokers.get(node).is_some_and(|broker| !broker.is_fenced);
    let Some(leader) = record.leader.filter(is_running).filter(|_| !directory.is_zero()) else {
        return false;
    };
    record.move_replica(leader, directory);
    record.unclean_epoch = record.leader_epoch;
    true
}

fn elect_unclean(
    record: &mut PartitionRecord,
    reports: &[RecoveryReport],
    brokers: &Brokers,
    config: ReplicaConfig,
) -> bool {
    // A sole replica stays the recorded leader while its broker is down. Replicas that were added since then report their logs only
    // when there is no leader, so this election fails and the next one can succeed.
    let is_down = |node: &_| brokers.get(node).is_none_or(|broker| broker.is_fenced);
    if let Some(leader) = record.leader.filter(is_down).filter(|_| record.replicas.len() > 1) {
        record.fence(leader, brokers, config);
        return record.leader.is_some();
    }
    elect_by(record, reports, true, brokers, config)
}
