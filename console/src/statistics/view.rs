//! The cluster as one user may see it, in the form that `millrace cluster` works with.

use std::sync::Arc;

use ::security::acl::{Operation, ResourceType};
use client::cluster::{Moves, Report, Seen, ask_quorum};
use net::protocol::describe_cluster::DescribeClusterBroker;
use net::protocol::describe_quorum::{ReplicaState, ResponsePartitionData};
use net::protocol::list_partition_reassignments::OngoingPartitionReassignment;
use net::protocol::metadata::{MetadataResponsePartition, MetadataResponseTopic};

use super::{BrokerLayout, Layout, NodeStatus, Quorum, Statuses, collected};
use crate::{Call, Result};

/// A [`Layout`] in Kafka's types.
#[derive(Default)]
pub(super) struct Metadata {
    pub(super) version: u64,
    brokers: Vec<BrokerLayout>,
    topics: Arc<Vec<MetadataResponseTopic>>,
    pub(super) moves: Arc<Moves>,
    throttle: Option<u64>,
}

impl Metadata {
    pub(super) fn new(Layout { version, brokers, topics, moves, throttle }: Layout) -> Self {
        let topics = topics.into_iter().map(|(name, is_internal, partitions)| {
            let partitions = (0..).zip(partitions).map(|(partition_index, (leader_id, replicas))| {
                let [replica_nodes, isr_nodes, offline_replicas] = replicas;
                MetadataResponsePartition {
                    partition_index,
                    leader_id,
                    replica_nodes,
                    isr_nodes,
                    offline_replicas,
                    ..Default::default()
                }
            });
            MetadataResponseTopic {
                name: Some(name),
                is_internal,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        let moves = moves.into_iter().map(|(key, [replicas, adding_replicas, removing_replicas])| {
            let partition_index = key.1;
            (
                key,
                OngoingPartitionReassignment {
                    partition_index,
                    replicas,
                    adding_replicas,
                    removing_replicas,
                },
            )
        });
        Self {
            version,
            brokers,
            topics: Arc::new(topics.collect()),
            moves: Arc::new(moves.collect()),
            throttle,
        }
    }
}

/// Topics and moves are filtered by the user's ACLs. `statuses` needs Describe on the cluster, which the routes check.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) seen: Seen,
    pub(crate) moves: Arc<Moves>,
    pub(crate) throttle: Option<u64>,
    pub(crate) statuses: Arc<Statuses>,
    /// The cluster has topics that the user may not describe.
    pub(crate) hides_topics: bool,
    /// The running brokers whose release has no statistics.
    pub(crate) outdated: Vec<i32>,
}

impl View {
    pub(crate) fn of(call: &Call<'_>) -> Result<Self> {
        let (statuses, metadata) = (collected::statuses(call)?, collected::metadata(call)?);
        let may_see = |topic: &str| call.may(Operation::Describe, ResourceType::Topic, topic);
        let is_visible = |topic: &&MetadataResponseTopic| topic.name.as_deref().is_some_and(may_see);
        let (mut topics, mut moves) = (Arc::clone(&metadata.topics), Arc::clone(&metadata.moves));
        let hides_topics = !topics.iter().all(|topic| is_visible(&topic));
        if hides_topics {
            topics = Arc::new(topics.iter().filter(is_visible).cloned().collect());
            Arc::make_mut(&mut moves).retain(|(topic, _), _| may_see(topic));
        }
        let mut seen = Seen { quorum: quorum(&statuses), topics, ..Seen::default() };
        seen.cluster.brokers.extend(metadata.brokers.iter().map(|broker| DescribeClusterBroker {
            broker_id: broker.id,
            host: broker.address.0.clone(),
            port: broker.address.1.into(),
            rack: broker.rack.clone(),
            is_fenced: broker.is_fenced,
        }));
        // A single broker does not register a listener on all interfaces, and has none for other brokers.
        if let [only] = &mut seen.cluster.brokers[..]
            && let Some((host, port)) = call.settings().bootstrap.rsplit_once(':')
        {
            only.host = host.trim_matches(['[', ']']).to_owned();
            only.port = port.parse().unwrap_or(only.port);
        }
        let reports = metadata.brokers.iter().map(|broker| {
            let offline = statuses.get(&broker.id).into_iter().flatten().flat_map(|it| it.offline.clone());
            (
                broker.id,
                Report {
                    is_draining: broker.is_draining,
                    is_cordoned: broker.is_cordoned,
                    offline: offline.collect(),
                },
            )
        });
        seen.take_reports(reports.collect());
        let outdated = metadata
            .brokers
            .iter()
            .filter(|it| !it.has_statistics && !it.is_fenced)
            .map(|it| it.id)
            .collect();
        Ok(Self { seen, moves, throttle: metadata.throttle, statuses, hides_topics, outdated })
    }

    /// Only the active controller knows how far the voters are, and a dedicated one has no status. Needs Describe on the cluster.
    pub(crate) fn ask_dedicated_controller(&mut self, call: &Call<'_>) {
        let leader = self.seen.quorum.leader_id;
        if leader >= 0
            && self.status(leader).is_none()
            && !self.is_unresponsive(leader)
            && let Ok(Ok(quorum)) = call.client().map(|mut client| ask_quorum(&mut client))
        {
            self.seen.quorum = quorum;
        }
    }

    /// Whether a broker is down or has not answered in time. One that runs a release without statistics is not.
    pub(crate) fn is_unresponsive(&self, node: i32) -> bool {
        self.statuses.get(&node).is_some_and(Result::is_err) && !self.outdated.contains(&node)
    }

    /// What a node says about itself, if it has answered.
    pub(crate) fn status(&self, node: i32) -> Option<&NodeStatus> {
        self.statuses.get(&node)?.as_ref().ok()
    }

    /// The nodes that have answered.
    pub(crate) fn running(&self) -> impl Iterator<Item = (i32, &NodeStatus)> {
        self.statuses.iter().filter_map(|(node, status)| Some((*node, status.as_ref().ok()?)))
    }
}

/// The quorum according to its newest leader, or else to the best informed node.
fn quorum(statuses: &Statuses) -> ResponsePartitionData {
    let views = statuses.iter().filter_map(|(node, status)| Some((*node, &status.as_ref().ok()?.quorum)));
    let best = views.max_by_key(|(node, it)| (it.leader == Some(*node), it.epoch, it.leader.is_some()));
    let Quorum { leader, epoch, voters, observers } = best.map(|(_, it)| it.clone()).unwrap_or_default();
    let member = |(replica_id, end): (i32, Option<i64>)| ReplicaState {
        replica_id,
        log_end_offset: end.unwrap_or(-1),
        ..Default::default()
    };
    ResponsePartitionData {
        leader_id: leader.unwrap_or(-1),
        leader_epoch: epoch,
        current_voters: voters.into_iter().map(member).collect(),
        observers: observers.into_iter().map(member).collect(),
        ..Default::default()
    }
}
