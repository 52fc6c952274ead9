//! Replicas of the topics that a cluster cannot do without: they are created with as many as there are brokers for, and get more when it
//! grows.

use super::placement::Placer;
use super::{Command, Decision, Facts, ReassignReplicas, Reassignment};
use crate::config::BrokerConfig;
use crate::metadata::queue_topics::{QUEUE_TOPIC, REPLICAS, TOPOLOGY_TOPIC};
use crate::metadata::{ControllerError, GROUP_TOPIC, MetadataImage, TRANSACTION_TOPIC};

/// The internal topics, each with the replicas that the settings ask for.
fn wanted(config: &BrokerConfig) -> [(&'static str, usize); 2] {
    [(GROUP_TOPIC, config.offsets_topic_replicas()), (TRANSACTION_TOPIC, config.transaction_topic_replicas())]
}

/// With how many replicas an internal topic is created. Fenced brokers count, or a restart would leave it with fewer copies.
#[must_use]
pub fn internal_replicas(name: &str, image: &MetadataImage, config: &BrokerConfig) -> i16 {
    let wanted = wanted(config).into_iter().find(|(topic, _)| *topic == name).map_or(1, |(_, factor)| factor);
    i16::try_from(Placer::new(image).accepting_count().clamp(1, wanted)).unwrap_or(1)
}

/// Gives partitions of internal topics the replicas that they lack, if enough brokers serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaiseInternalReplicas;

impl Command for RaiseInternalReplicas {
    type Outcome = ();

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<()>, ControllerError> {
        let (placer, mut partitions) = (Placer::new(image), Vec::new());
        let of_queues =
            [QUEUE_TOPIC, TOPOLOGY_TOPIC].into_iter().filter(|name| image.queue_topic(name).is_some());
        let of_queues = of_queues.map(|name| (name, placer.active_count().min(REPLICAS)));
        for (name, factor) in wanted(&facts.config).into_iter().chain(of_queues) {
            let Some(topic) = image.topic(name).filter(|_| placer.active_count() >= factor) else { continue };
            for (id, (index, before)) in topic.partition_ids().zip(topic.partitions.iter().enumerate()) {
                if before.moves.is_none() && before.replicas.len() < factor {
                    let replicas = Some(
                        placer
                            .place(topic.id, index, factor, super::leader_rack(&topic.configs))
                            .iter()
                            .map(|node| node.0)
                            .collect(),
                    );
                    partitions.push(Reassignment { topic: name.to_owned(), partition: id.0, replicas });
                }
            }
        }
        let records =
            ReassignReplicas { partitions, allows_other_factor: true }.decide(image, facts)?.records;
        Ok(Decision { records, outcome: () })
    }
}
