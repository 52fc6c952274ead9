//! Translates between the metadata and the balancer: the image as its input, and its actions as records.

use std::sync::Arc;

use balancer::{Action, Broker, Cluster, Goal, Key, Mode, Move, Partition};
use model::NodeId;
use replication::lane::PartitionKey;

use crate::metadata::decide::{
    Command, Decision, ElectLeaders, Election, Facts, ReassignReplicas, Reassignment, is_draining,
};
use crate::metadata::{
    ControllerError, MIXED_GROUPS_LEVEL, MetadataImage, MetadataRecord, PartitionImage, QUEUE_TOPIC,
};

/// Whether all brokers report their load and obey the balancer's throttle.
pub(crate) fn is_supported(image: &MetadataImage) -> bool {
    image.supports_level(MIXED_GROUPS_LEVEL)
}

/// The balancer's moves in progress.
pub(crate) fn stored_moves(image: &MetadataImage) -> Vec<Move> {
    image.broker_configs(None).iter().filter_map(|(name, value)| Move::from_stored(name, value)).collect()
}

/// Looks at every partition, so it must not run on a shard.
pub(super) fn cluster_of(image: &MetadataImage) -> Cluster {
    let brokers = image.brokers().map(|broker| Broker {
        id: broker.id,
        epoch: broker.epoch,
        rack: broker.rack.clone(),
        is_up: broker.is_active(),
        is_draining: is_draining(image, broker.id),
        is_cordoned: !broker.directories.is_empty()
            && broker.directories.iter().all(|it| broker.is_cordoned(*it)),
    });
    let mut topics = Vec::from_iter(image.topics());
    topics.sort_unstable_by_key(|topic| topic.id);
    let partitions = topics.into_iter().flat_map(|topic| {
        topic.partition_ids().zip(&topic.partitions).map(|(id, partition)| Partition {
            key: Key { topic: topic.id, partition: id },
            topic: Arc::clone(&topic.name),
            replicas: target_of(partition).collect(),
            out_of_sync: target_of(partition).filter(|it| !partition.isr.contains(it)).collect(),
            leader: Some(partition.leader)
                .filter(|it| is_up(image, *it) && !image.is_replica_lost(partition, *it)),
            is_moving: partition.moves.is_some(),
            // A topic with a preferred rack stays in place too.
            has_coordinator: (topic.internal && &*topic.name != QUEUE_TOPIC)
                || crate::metadata::decide::leader_rack(&topic.configs).is_some(),
        })
    });
    Cluster {
        brokers: brokers.collect(),
        partitions: partitions.collect(),
        moves: stored_moves(image),
        has_old_brokers: !is_supported(image),
    }
}

fn is_up(image: &MetadataImage, node: NodeId) -> bool {
    image.broker(node).is_some_and(|it| it.is_active())
}

/// The replicas after the reassignment in progress, if there is one.
fn target_of(partition: &PartitionImage) -> impl Iterator<Item = NodeId> {
    let stays = |node: &NodeId| partition.moves.as_ref().is_none_or(|it| !it.removing.contains(node));
    partition.replicas.iter().copied().filter(stays)
}

/// Carries out an action, unless the metadata has changed against it since the plan was made.
pub(super) struct Perform(pub(super) Action);

/// What an action has done to its move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Performed {
    Skipped,
    Started,
    Completed,
    Cancelled,
}

impl Command for Perform {
    type Outcome = Performed;
    // Other changes must not queue up after a round of moves while its logs are created.
    const IS_URGENT: bool = true;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<Performed>, ControllerError> {
        let (Action::Start(change) | Action::Cancel(change) | Action::Forget(change)) = &self.0;
        let key = PartitionKey { topic: change.key.topic, partition: change.key.partition };
        let on_course = image.partition(key).filter(|it| target_of(it).eq(change.to.iter().copied()));
        let is_copying = |it: &PartitionImage| {
            it.moves.is_some() && change.added().is_some_and(|node| !it.isr.contains(&node))
        };
        let store = |value| {
            vec![MetadataRecord::BrokerConfig { node: None, key: Move::stored_name(change.key), value }]
        };
        let (records, outcome) = match self.0 {
            Action::Start(_)
                if image.partition(key).is_some_and(|it| may_start(image, facts, it, change)) =>
            {
                let reassigned = reassign(image, facts, key, &change.to)?;
                if change.added().is_some() {
                    ([store(Some(change.stored_value())), reassigned].concat(), Performed::Started)
                } else {
                    let election =
                        ElectLeaders { election: Election::Preferred, partitions: vec![(key, Vec::new())] };
                    let elected = election.decide(&image.with(&reassigned), facts)?.records;
                    ([reassigned, elected].concat(), Performed::Completed)
                }
            }
            Action::Cancel(_) if on_course.is_some_and(is_copying) => {
                ([reassign(image, facts, key, &change.from)?, store(None)].concat(), Performed::Cancelled)
            }
            Action::Forget(_) if on_course.is_some() => (store(None), Performed::Completed),
            Action::Forget(_) => (store(None), Performed::Cancelled),
            Action::Start(_) | Action::Cancel(_) => (Vec::new(), Performed::Skipped),
        };
        Ok(Decision { records, outcome })
    }
}

fn may_start(image: &MetadataImage, facts: &Facts, partition: &PartitionImage, change: &Move) -> bool {
    let target = change.added().or(change.to.first().copied());
    let is_safe = match change.goal {
        Goal::Replace => change.from.iter().all(|it| change.to.contains(it) || !is_up(image, *it)),
        _ => partition.isr.len() == partition.replicas.len(),
    };
    is_safe
        && facts.config.balancer.mode != Mode::Off
        && partition.moves.is_none()
        && partition.replicas == change.from
        && target.is_some_and(|it| is_up(image, it) && !is_draining(image, it))
}

fn reassign(
    image: &MetadataImage,
    facts: &Facts,
    key: PartitionKey,
    replicas: &[NodeId],
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let wanted = Reassignment {
        topic: image.topic_by_id(key.topic).map(|it| it.name.to_string()).unwrap_or_default(),
        partition: key.partition.0,
        replicas: Some(replicas.iter().map(|it| it.0).collect()),
    };
    let decision =
        ReassignReplicas { partitions: vec![wanted], allows_other_factor: false }.decide(image, facts)?;
    decision.outcome.into_iter().collect::<Result<(), _>>().map(|()| decision.records)
}
