//! What leaders ask for: other members of the ISR, or that former ones be forgotten (KIP-497).

use model::{BrokerEpoch, NodeId, PartitionId, TopicId};
use net::protocol::ErrorCode;
use replication::RecordError;
use replication::link::Alteration;

use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::partition::PartitionImage;
use super::partition_changes::PartitionChanges;
use super::{Command, Decision, Facts};

/// Alters partitions that a broker leads, each on its own merits; yields what is on record then, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterPartitions {
    /// The leader.
    pub leader: NodeId,
    /// Its registration.
    pub epoch: BrokerEpoch,
    /// The partitions, each once.
    pub partitions: Vec<(TopicId, PartitionId, Alteration)>,
}

impl Command for AlterPartitions {
    type Outcome = Vec<Result<PartitionImage, ErrorCode>>;
    const IS_URGENT: bool = true;

    fn decide(
        self,
        image: &MetadataImage,
        facts: &Facts,
    ) -> Result<Decision<Self::Outcome>, ControllerError> {
        check_epoch(image, self.leader, self.epoch)?;
        let mut changes = PartitionChanges::new(image, facts);
        let mut outcome = Vec::with_capacity(self.partitions.len());
        for (topic_id, id, alteration) in self.partitions {
            outcome.push(alter(image, &mut changes, self.leader, topic_id, id, &alteration));
        }
        Ok(Decision { records: changes.into_records(), outcome })
    }
}

/// Check that a broker speaks for its present registration.
///
/// # Errors
/// It does not.
pub(super) fn check_epoch(
    image: &MetadataImage,
    id: NodeId,
    epoch: BrokerEpoch,
) -> Result<(), ControllerError> {
    let message = match image.broker(id) {
        Some(broker) if broker.epoch == epoch => return Ok(()),
        Some(broker) => format!("Expected broker epoch {}, but got broker epoch {epoch}", broker.epoch),
        None => format!("No broker registration found for broker id {id}"),
    };
    Err(ControllerError::new(ErrorCode::StaleBrokerEpoch, message))
}

fn alter(
    image: &MetadataImage,
    changes: &mut PartitionChanges<'_>,
    leader: NodeId,
    topic_id: TopicId,
    id: PartitionId,
    alteration: &Alteration,
) -> Result<PartitionImage, ErrorCode> {
    let topic = image.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    let before = topic.partition(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let altered = changes.change(topic, id, before, |record, brokers, config| match alteration {
        Alteration::Isr { proposal } => record.alter_isr(leader, proposal, brokers, config),
        Alteration::Settle { settle } if settle.copies == 0 => {
            if settle.partition_epoch == record.partition_epoch {
                record.discard(leader, config);
            }
            Ok(())
        }
        Alteration::Settle { settle } => record.conclude(leader, *settle, brokers, config),
        Alteration::Move { partition_epoch, directory } => {
            if *partition_epoch == record.partition_epoch {
                record.move_replica(leader, *directory);
            }
            Ok(())
        }
        Alteration::Withdraw { leader_epoch } => {
            if *leader_epoch == record.leader_epoch
                && record.replicas.len() > 1
                && record.replicas.contains_key(&leader)
            {
                record.withdraw(leader, brokers, config);
            }
            Ok(())
        }
    });
    altered.map_err(|error| code_of(error, before))?;
    Ok(changes.latest(topic_id, id).unwrap_or(before).clone())
}

/// The code that Kafka's controller has for it. Who knows more than this one is sent to look for another controller.
fn code_of(error: RecordError, before: &PartitionImage) -> ErrorCode {
    match error {
        RecordError::FencedLeader { given, current, .. } if given > current => ErrorCode::NotController,
        RecordError::FencedLeader { given, current, .. } if given < current => ErrorCode::FencedLeaderEpoch,
        RecordError::WrongPartitionEpoch { given, current } if given > current => ErrorCode::NotController,
        RecordError::WrongPartitionEpoch { .. } => ErrorCode::InvalidUpdateVersion,
        RecordError::Ineligible { node } if before.replicas.contains(&node) => ErrorCode::IneligibleReplica,
        _ => ErrorCode::InvalidRequest,
    }
}
