//! Brokers that take no new replicas, and draining brokers, which also give up their leaderships.
//!
//! Draining is a dynamic setting of the broker, so it survives restarts, can be set while the broker is down, and is ignored by
//! versions that do not know it.

use model::NodeId;

use super::partition_changes::PartitionChanges;
use super::{Command, Decision, Facts};
use crate::metadata::{BrokerImage, ControllerError, MetadataImage};

/// The dynamic setting that marks a broker as draining.
pub(crate) const DRAINING: &str = "millrace.broker.draining";

/// Whether a broker is being decommissioned or is in maintenance.
pub(crate) fn is_draining(image: &MetadataImage, node: NodeId) -> bool {
    image.broker_config(Some(node), DRAINING).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether a broker may be given new replicas. A fenced one may: it copies them when it returns.
pub(crate) fn accepts_new_replicas(image: &MetadataImage, broker: &BrokerImage) -> bool {
    let is_cordoned =
        !broker.directories.is_empty() && broker.directories.iter().all(|it| broker.is_cordoned(*it));
    !is_cordoned && !is_draining(image, broker.id)
}

/// Moves the leaderships of draining brokers to other in-sync replicas, where there are any. Yields whether that is done: else it
/// is to be asked for again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DrainLeaderships;

impl Command for DrainLeaderships {
    type Outcome = bool;
    const IS_URGENT: bool = true;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<bool>, ControllerError> {
        let may_lead = |node: &&NodeId| {
            image.broker(**node).is_some_and(|broker| broker.is_active()) && !is_draining(image, **node)
        };
        let mut changes = PartitionChanges::new(image, facts);
        for broker in image.brokers().filter(|broker| is_draining(image, broker.id)) {
            for (topic, id, partition) in image.partitions_on(broker.id) {
                if partition.leader == broker.id
                    && !changes.is_full()
                    && let Some(successor) = partition.isr.iter().find(may_lead)
                {
                    let _stays = changes.change(topic, id, partition, |record, brokers, config| {
                        record.hand_over(*successor, brokers, config)
                    });
                }
            }
        }
        let (records, outcome) = changes.into_batch(Vec::new());
        Ok(Decision { records, outcome })
    }
}
