//! What becomes of partitions when a broker begins to serve, is not heard any more, or wants to stop.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{BrokerEpoch, NodeId};
use replication::BrokerRole;

use super::super::broker::BrokerImage;
use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::records::MetadataRecord;
use super::partition_changes::PartitionChanges;
use super::{Command, Decision, Facts};

/// A broker's next role, as [`replication::Sessions`] has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleChange {
    /// The broker.
    pub id: NodeId,
    /// Its registration; it is left alone if that is not the present one.
    pub epoch: BrokerEpoch,
    /// What it is from now on.
    pub role: BrokerRole,
}

/// Gives brokers other roles, and has the partitions follow. Yields whether that is done: else it is to be asked for again.
///
/// | role | in the ISR | leads |
/// |---|---|---|
/// | `Fenced`, `Gone`, `Leaving` | no more | no more; the next member of the ISR does, or of the ELR |
/// | `Active` | as the leaders say | what nobody led and it may |
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeRoles(pub Vec<RoleChange>);

impl Command for ChangeRoles {
    type Outcome = bool;
    const IS_URGENT: bool = true;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<bool>, ControllerError> {
        let changed: Vec<Arc<BrokerImage>> = self
            .0
            .iter()
            .filter_map(|change| {
                let before = image.broker(change.id).filter(|broker| broker.epoch == change.epoch)?;
                Some(Arc::new(in_role(before, change.role)))
            })
            .collect();
        let registrations: Vec<_> = changed.iter().cloned().map(MetadataRecord::Broker).collect();
        let after = image.with(&registrations);
        let mut partitions = PartitionChanges::new(&after, facts);
        let gone: BTreeSet<NodeId> =
            changed.iter().filter(|broker| !broker.is_active()).map(|broker| broker.id).collect();
        partitions.change_all_on(changed.iter().map(|broker| broker.id), |record, brokers, config| {
            let gone = brokers.keys().filter(|node| gone.contains(node));
            gone.for_each(|node| match after.broker(*node).is_some_and(|it| it.is_fenced) {
                true => record.fence(*node, brokers, config),
                false => record.leave(*node, brokers, config),
            });
            record.unfence(brokers, config);
        });
        changed
            .iter()
            .filter(|broker| broker.is_active())
            .for_each(|broker| partitions.lead_alone(broker.id));
        let is_other = |record: &MetadataRecord| match record {
            MetadataRecord::Broker(broker) => image.broker(broker.id) != Some(broker),
            _ => true,
        };
        let (records, outcome) = partitions.into_batch(registrations.into_iter().filter(is_other).collect());
        Ok(Decision { records, outcome })
    }
}

fn in_role(before: &BrokerImage, role: BrokerRole) -> BrokerImage {
    let mut broker = before.clone();
    match role {
        BrokerRole::Fenced | BrokerRole::Gone => broker.is_fenced = true,
        BrokerRole::Active => broker.is_fenced = false,
        BrokerRole::Leaving => broker.is_leaving = true,
    }
    broker
}

/// Whether others are still to take over from a broker that leaves: then [`replication::Sessions::next_role`] is to be told that it
/// leads.
#[must_use]
pub fn is_to_be_replaced(image: &MetadataImage, node: NodeId) -> bool {
    image.partitions_on(node).any(|(_, _, partition)| {
        partition.replicas.len() > 1 && (partition.isr.contains(&node) || partition.leader == node)
    })
}
