//! What the log says of changes.

use crate::metadata::{MetadataImage, MetadataRecord};

/// Tell the operator of a change that somebody asked for. Broker settings without their values: some will be secret.
pub(super) fn report(before: &MetadataImage, record: &MetadataRecord) {
    match record {
        MetadataRecord::Topic { name, id } => tracing::info!(topic = name, id = %id, "topic created"),
        MetadataRecord::Partition { topic_id, partition, image } => match before.topic_by_id(*topic_id) {
            Some(topic) if topic.has_partition(*partition) => {
                let (leader, epoch) = (image.leader.0, image.leader_epoch.0);
                if topic
                    .partition(*partition)
                    .is_some_and(|before| before.unclean_epoch != image.unclean_epoch)
                {
                    tracing::warn!(
                        topic = &*topic.name,
                        partition = partition.0,
                        leader,
                        epoch,
                        "unclean election: acknowledged records may be lost"
                    );
                }
                tracing::debug!(topic = &*topic.name, partition = partition.0, leader, epoch, isr = ?image.isr, "partition changed");
            }
            Some(topic) => tracing::info!(topic = &*topic.name, partition = partition.0, "partition added"),
            None => {}
        },
        MetadataRecord::RemoveTopic { topic_id } => {
            let name = before.topic_by_id(*topic_id).map(|topic| &*topic.name);
            tracing::info!(topic = name, id = %topic_id, "topic deleted");
        }
        MetadataRecord::TopicConfig { topic, key, value } => {
            tracing::info!(topic, key, value, "topic setting changed");
        }
        MetadataRecord::BrokerConfig { key, .. } if key.starts_with(balancer::MOVE_PREFIX) => {}
        MetadataRecord::BrokerConfig { node, key, .. } => {
            tracing::info!(broker = node.map(|node| node.0), key, "broker setting changed");
        }
        MetadataRecord::NamedConfig { resource: (scope, name), key, value } => {
            tracing::info!(name, key, value, "{} setting changed", scope.name());
        }
        MetadataRecord::ClientQuota { entity, key, value } => {
            tracing::info!(?entity, key, value = value.map(|value| value.0), "client quota changed");
        }
        MetadataRecord::Broker(broker) => {
            let (fenced, leaving) = (broker.is_fenced, broker.is_leaving);
            tracing::info!(
                broker = broker.id.0,
                epoch = broker.epoch.0,
                fenced,
                leaving,
                "broker registered"
            );
        }
        MetadataRecord::RemoveBroker { id, .. } => tracing::info!(broker = id.0, "broker removed"),
        MetadataRecord::Feature { name, level } => tracing::info!(feature = name, level, "feature updated"),
        MetadataRecord::ProducerIds { .. } => {}
    }
}
