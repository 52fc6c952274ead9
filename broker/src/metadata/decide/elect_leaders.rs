//! Elections that an operator asks for (KIP-183, KIP-460).

use net::protocol::ErrorCode;
use replication::RecoveryReport;
use replication::lane::PartitionKey;

use super::partition_changes::PartitionChanges;
use super::recover_partitions::elect_by;
use super::{Command, Decision, Facts};
use crate::metadata::{ControllerError, MetadataImage, PartitionImage};

/// Who is to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The first replica, if it is in sync.
    Preferred,
    /// Where nobody leads, the replica that has most of those that are there, whatever it lacks.
    Unclean,
}

impl Election {
    /// Whether a partition is not led as this election would have it.
    #[must_use]
    pub fn is_needed(self, image: &MetadataImage, partition: &PartitionImage) -> bool {
        let is_led = image.broker(partition.leader).is_some_and(|broker| !broker.is_fenced);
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
        let elect = |(key, reports): &(PartitionKey, Vec<RecoveryReport>)| {
            let found =
                image.topic_by_id(key.topic).and_then(|topic| Some((topic, topic.partition(key.partition)?)));
            let Some((topic, before)) = found else { return ErrorCode::UnknownTopicOrPartition };
            if !self.election.is_needed(image, before) {
                return ErrorCode::ElectionNotNeeded;
            }
            let is_elected =
                changes.change(topic, key.partition, before, |record, brokers, config| match self.election {
                    Election::Preferred => record.move_leader(before.replicas[0], brokers).is_ok(),
                    Election::Unclean => elect_by(record, reports, true, brokers, config),
                });
            if is_elected { ErrorCode::None } else { self.election.failure() }
        };
        let outcome = self.partitions.iter().map(elect).collect();
        Ok(Decision { records: changes.into_records(), outcome })
    }
}
