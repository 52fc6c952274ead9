//! Leaderships that go back to where an operator expects them.

use model::NodeId;

use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::partition::PartitionImage;
use super::draining::is_draining;
use super::partition_changes::PartitionChanges;
use super::{Command, Decision, Facts};
use crate::config::{LEADER_RACK, Settings};

/// Has a broker lead the partitions whose first replica it is, where it is in sync and another leads. Yields whether that is done:
/// else it is to be asked for again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeadPreferred(pub NodeId);

impl Command for LeadPreferred {
    type Outcome = bool;
    const IS_URGENT: bool = true;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<bool>, ControllerError> {
        let Self(node) = self;
        if is_draining(image, node) {
            return Ok(Decision { records: Vec::new(), outcome: true });
        }
        let mut changes = PartitionChanges::new(image, facts);
        for (topic, id, partition) in image.partitions_on(node) {
            if partition.replicas.first() == Some(&node) && partition.leader != node && !changes.is_full() {
                // Who may not lead leaves everything as it is.
                let _refused = changes.change(topic, id, partition, |record, brokers, config| {
                    record.hand_over(node, brokers, config)
                });
            }
        }
        let (records, outcome) = changes.into_batch(Vec::new());
        Ok(Decision { records, outcome })
    }
}

/// The rack in which a topic with these settings wants its leaders.
pub(crate) fn leader_rack(settings: &Settings) -> Option<&str> {
    settings.get(LEADER_RACK).map(|rack| rack.trim()).filter(|rack| !rack.is_empty())
}

/// Refuse a rack that no registered broker has, because the setting would have no effect.
pub(super) fn check_leader_rack(image: &MetadataImage, settings: &Settings) -> Result<(), ControllerError> {
    match leader_rack(settings).filter(|rack| image.brokers().all(|it| it.rack.as_deref() != Some(*rack))) {
        None => Ok(()),
        Some(rack) => Err(ControllerError::new(
            model::ErrorCode::InvalidConfig,
            format!(
                "{LEADER_RACK} is {rack:?}, but no broker has that broker.rack; `millrace cluster brokers` lists the racks"
            ),
        )),
    }
}

/// The replicas in `rack` first, and otherwise in the same order.
pub(super) fn rack_first(
    image: &MetadataImage,
    rack: Option<&str>,
    mut replicas: Vec<NodeId>,
) -> Vec<NodeId> {
    if rack.is_some() {
        replicas.sort_by_key(|node| image.broker(*node).is_none_or(|it| it.rack.as_deref() != rack));
    }
    replicas
}

/// Puts the replicas in a topic's preferred rack first, so that every election and every tool prefers them, and has the first one lead.
/// Yields whether that is done: else it is to be asked for again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowLeaderRacks;

impl Command for FollowLeaderRacks {
    type Outcome = bool;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<bool>, ControllerError> {
        let mut changes = PartitionChanges::new(image, facts);
        for topic in image.topics() {
            let Some(rack) = leader_rack(&topic.configs) else { continue };
            for (id, partition) in topic.partition_ids().zip(&topic.partitions) {
                let order = rack_first(image, Some(rack), partition.replicas.clone());
                if order == partition.replicas || partition.moves.is_some() || changes.is_full() {
                    continue;
                }
                let partition_epoch = partition.partition_epoch + 1;
                let sorted = PartitionImage { partition_epoch, ..partition.in_order(&order) };
                let first = Some(order[0]).filter(|it| *it != partition.leader && !is_draining(image, *it));
                let has_moved = changes.change(topic, id, &sorted, |record, brokers, config| {
                    if let Some(first) = first {
                        let _stays = record.hand_over(first, brokers, config);
                    }
                    record.partition_epoch.0 != partition_epoch
                });
                if !has_moved {
                    changes.reassign(topic, id, partition, &sorted);
                }
            }
        }
        let (records, outcome) = changes.into_batch(Vec::new());
        Ok(Decision { records, outcome })
    }
}
