//! Leaderships that go back to where an operator expects them.

use model::NodeId;

use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::draining::is_draining;
use super::partition_changes::PartitionChanges;
use super::{Command, Decision, Facts};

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
                let _refused = changes
                    .change(topic, id, partition, |record, brokers, _| record.move_leader(node, brokers));
            }
        }
        let (records, outcome) = changes.into_batch(Vec::new());
        Ok(Decision { records, outcome })
    }
}
