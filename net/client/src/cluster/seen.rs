//! What a broker says of its cluster, and what follows from that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use net::protocol::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use net::protocol::describe_quorum::{
    DescribeQuorumRequest, PartitionData, ResponsePartitionData, TopicData,
};
use net::protocol::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};

use super::plan::{Assignment, Key, Racks};
use super::survey::{Report, Respondent, survey};
use super::with_context;
use crate::brokers::{only, open};
use crate::{Client, Error, Result, address, check};

/// Kafka 4's versions of the three requests.
const DESCRIBE_CLUSTER: i16 = 2;
const DESCRIBE_QUORUM: i16 = 2;
const METADATA: i16 = 12;

/// For more topics than this, the metadata of all is requested.
const NAMED_TOPICS_MAX: usize = 1_000;

/// Brokers that are tried in place of one that lags behind its cluster.
const OTHERS_TRIED_MAX: usize = 3;

/// The state of a broker that runs and accepts new replicas.
const SERVES: &str = "serves";

/// The brokers, quorum and partitions of a cluster at one moment.
#[derive(Debug, Default)]
pub struct Seen {
    /// The brokers, including those that are fenced.
    pub cluster: DescribeClusterResponse,
    /// The metadata quorum.
    pub quorum: ResponsePartitionData,
    /// The topics that the user may describe.
    pub topics: Arc<Vec<MetadataResponseTopic>>,
    /// What the running brokers say about themselves.
    pub reports: BTreeMap<i32, Report>,
}

/// A node that copies the metadata log.
#[derive(Debug)]
pub struct QuorumMember {
    /// Its id.
    pub node: i32,
    /// `leader`, `voter` or `observer`.
    pub role: &'static str,
    /// The end of its log, if that is known.
    pub log_end: Option<i64>,
    /// The records that it lacks.
    pub lag: Option<i64>,
    /// The id of its metadata directory.
    pub directory: String,
}

/// The number of replicas on one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// Those that are leaders.
    pub leads: usize,
    /// All of them.
    pub replicas: usize,
    /// Those that are in sync.
    pub in_sync: usize,
}

/// Count the replicas of these partitions by broker.
pub fn count_replicas<'a>(
    partitions: impl IntoIterator<Item = &'a MetadataResponsePartition>,
) -> BTreeMap<i32, ReplicaCounts> {
    let mut counts = BTreeMap::<i32, ReplicaCounts>::new();
    for partition in partitions {
        for node in &partition.replica_nodes {
            let count = counts.entry(*node).or_default();
            count.leads += usize::from(partition.leader_id == *node);
            count.replicas += 1;
            count.in_sync += usize::from(partition.isr_nodes.contains(node));
        }
    }
    counts
}

impl Seen {
    /// Ask a broker. If the cluster has continued without that broker, `client` is replaced by a connection to another.
    ///
    /// # Errors
    /// It refuses, or says what cannot be read.
    pub fn ask(client: &mut Client) -> Result<Self> {
        let (mut seen, metadata) = Self::ask_one(client)?;
        // A broker without a lease leaves itself out of Metadata. If it reaches the controller all the same, it lags behind it.
        let is_listed = |id| metadata.brokers.iter().any(|it| it.node_id == id);
        let lacks_lease = seen.cluster.brokers.iter().any(|it| !it.is_fenced && !is_listed(it.broker_id));
        if lacks_lease && seen.quorum.leader_id >= 0 {
            let other = metadata.brokers.iter().take(OTHERS_TRIED_MAX).find_map(|broker| {
                let mut other = open(&metadata, client, broker.node_id).ok()?;
                Some((Self::ask_one(&mut other).ok()?.0, other))
            });
            if let Some(other) = other {
                (seen, *client) = other;
            }
        }
        seen.take_reports(survey(&seen.respondents(), client.security()));
        Ok(seen)
    }

    /// One broker's view, and the rest of its Metadata response.
    fn ask_one(client: &mut Client) -> Result<(Self, MetadataResponse)> {
        let address = client.address().to_owned();
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let failed = |what: &str, error| with_context(&format!("cannot {what} at {address}"), error);
        let cluster =
            client.call(DESCRIBE_CLUSTER, &request).map_err(|error| failed("list the brokers", error))?;
        check(cluster.error_code, cluster.error_message.as_deref())?;
        let quorum = ask_quorum(client).map_err(|error| failed("read the metadata quorum", error))?;
        let mut metadata = ask_metadata(client, None).map_err(|error| failed("list the topics", error))?;
        let topics = Arc::new(std::mem::take(&mut metadata.topics));
        Ok((Self { cluster, quorum, topics, reports: BTreeMap::new() }, metadata))
    }

    pub(super) fn respondents(&self) -> Vec<Respondent> {
        let mut sole_topics: BTreeMap<i32, BTreeSet<String>> = BTreeMap::new();
        for (topic, partition) in self.all_partitions().filter(|(_, it)| it.replica_nodes.len() == 1) {
            sole_topics.entry(partition.leader_id).or_default().insert(topic.to_owned());
        }
        let running = self.cluster.brokers.iter().filter(|broker| !broker.is_fenced);
        let respondent = |broker: &DescribeClusterBroker| Respondent {
            id: broker.broker_id,
            address: address::join(&broker.host, broker.port),
            sole_topics: sole_topics.remove(&broker.broker_id).unwrap_or_default(),
        };
        running.map(respondent).collect()
    }

    /// A broker knows better than the metadata whether it can serve a partition of which it holds the only replica.
    pub fn take_reports(&mut self, reports: BTreeMap<i32, Report>) {
        for (id, report) in reports.iter().filter(|(_, report)| !report.offline.is_empty()) {
            for topic in Arc::make_mut(&mut self.topics) {
                let name = topic.name.clone().unwrap_or_default();
                for partition in topic.partitions.iter_mut().filter(|it| it.replica_nodes == [*id]) {
                    if report.offline.contains(&(name.clone(), partition.partition_index)) {
                        (partition.leader_id, partition.isr_nodes, partition.offline_replicas) =
                            (-1, vec![], vec![*id]);
                    }
                }
            }
        }
        self.reports = reports;
    }

    /// The broker with this id.
    pub fn broker(&self, id: i32) -> Result<&DescribeClusterBroker> {
        let found = self.cluster.brokers.iter().find(|broker| broker.broker_id == id);
        found.ok_or_else(|| {
            Error::Invalid(format!("there is no broker {id}: `millrace cluster brokers` lists them"))
        })
    }

    /// `serves`, `fenced`, `draining` or `cordoned`.
    pub fn state_of(&self, broker: &DescribeClusterBroker) -> &'static str {
        match self.reports.get(&broker.broker_id) {
            _ if broker.is_fenced => "fenced",
            Some(report) if report.is_draining => "draining",
            Some(report) if report.is_cordoned => "cordoned",
            _ => SERVES,
        }
    }

    /// Whether a broker is running and not draining.
    pub fn may_lead(&self, id: i32) -> bool {
        self.broker(id).is_ok_and(|broker| !broker.is_fenced)
            && !self.reports.get(&id).is_some_and(|it| it.is_draining)
    }

    /// Whether another in-sync replica could take over from a partition's leader.
    pub fn has_successor(&self, partition: &MetadataResponsePartition) -> bool {
        partition.isr_nodes.iter().any(|node| *node != partition.leader_id && self.may_lead(*node))
    }

    /// The voters, then the observers.
    pub fn quorum_members(&self) -> impl Iterator<Item = QuorumMember> {
        let ResponsePartitionData { current_voters, observers, leader_id, .. } = &self.quorum;
        let end = current_voters.iter().map(|voter| voter.log_end_offset).max().unwrap_or(-1);
        let members =
            current_voters.iter().map(|it| (it, "voter")).chain(observers.iter().map(|it| (it, "observer")));
        members.map(move |(member, role)| {
            let log_end = Some(member.log_end_offset).filter(|end| *end >= 0);
            QuorumMember {
                node: member.replica_id,
                role: if member.replica_id == *leader_id { "leader" } else { role },
                log_end,
                lag: log_end.filter(|_| end >= 0).map(|log_end| (end - log_end).max(0)),
                directory: member.replica_directory_id.to_string(),
            }
        })
    }

    /// The running brokers that accept new replicas.
    pub fn racks(&self) -> Racks {
        let accepting = self.cluster.brokers.iter().filter(|broker| self.state_of(broker) == SERVES);
        accepting.map(|broker| (broker.broker_id, broker.rack.clone())).collect()
    }

    /// The replicas of all partitions, of a topic's, or of one.
    ///
    /// # Errors
    /// There is no such topic or partition.
    pub fn assignment(&self, topic: Option<&str>, index: Option<i32>) -> Result<Assignment> {
        let of_topic = self.all_partitions().filter(|(name, _)| topic.is_none_or(|topic| topic == *name));
        let mut chosen: Assignment = of_topic
            .map(|(name, it)| ((name.to_owned(), it.partition_index), it.replica_nodes.clone()))
            .collect();
        let Some(topic) = topic else { return Ok(chosen) };
        let count = chosen.len();
        if count == 0 {
            return Err(Error::Invalid(format!(
                "there is no topic {topic}: `millrace topic list` lists them"
            )));
        }
        if let Some(index) = index {
            chosen.retain(|(_, other), _| *other == index);
            if chosen.is_empty() {
                let last = count - 1;
                return Err(Error::Invalid(format!(
                    "there is no partition {topic}-{index}: the topic has 0 to {last}"
                )));
            }
        }
        Ok(chosen)
    }

    /// The partitions without a leader.
    pub fn leaderless(&self) -> BTreeSet<Key> {
        let leaderless = self.all_partitions().filter(|(_, partition)| partition.leader_id < 0);
        leaderless.map(|(topic, partition)| (topic.to_owned(), partition.partition_index)).collect()
    }

    /// Whether one of these brokers leads a partition.
    pub fn is_led_by(&self, (topic, index): &Key, brokers: &[i32]) -> bool {
        self.all_partitions().any(|(name, it)| {
            name == topic && it.partition_index == *index && brokers.contains(&it.leader_id)
        })
    }

    /// The brokers whose replica of a partition is online.
    pub fn online_replicas(&self, (topic, index): &Key) -> Vec<i32> {
        let found = self.all_partitions().filter(|(name, it)| name == topic && it.partition_index == *index);
        found
            .flat_map(|(_, it)| it.replica_nodes.iter().filter(|node| !it.offline_replicas.contains(node)))
            .copied()
            .collect()
    }

    /// Those of these partitions that have a leader. The others cannot be copied, so a move of them would never finish.
    pub fn only_led(&self, mut partitions: Assignment) -> Assignment {
        let leaderless = self.leaderless();
        partitions.retain(|key, _| !leaderless.contains(key));
        partitions
    }

    /// Check that all these partitions can be moved.
    pub fn check_led(&self, partitions: &Assignment) -> Result<()> {
        if let Some((topic, index)) = self.leaderless().into_iter().find(|key| partitions.contains_key(key)) {
            return Err(Error::Invalid(format!(
                "{topic}-{index} has no leader to copy from; bring its replicas back, or give it up with `millrace cluster reset-partition`"
            )));
        }
        Ok(())
    }

    /// Whether all brokers serve, and all partitions have all their replicas.
    pub fn is_whole(&self) -> bool {
        let brokers_serve = self.cluster.brokers.iter().all(|broker| !broker.is_fenced);
        let is_led = self.quorum.leader_id >= 0;
        is_led && brokers_serve && self.all_partitions().all(|(_, partition)| !is_under_replicated(partition))
    }

    /// Every partition, with the name of its topic.
    pub fn all_partitions(&self) -> impl Iterator<Item = (&str, &MetadataResponsePartition)> {
        self.topics.iter().flat_map(|topic| {
            let name = topic.name.as_deref().unwrap_or_default();
            topic.partitions.iter().map(move |partition| (name, partition))
        })
    }
}

/// The metadata quorum, as the active controller sees it.
pub fn ask_quorum(client: &mut Client) -> Result<ResponsePartitionData> {
    let partitions = [PartitionData { partition_index: 0 }];
    let topics = [TopicData { topic_name: "__cluster_metadata", partitions: partitions[..].into() }];
    let quorum = client.call(DESCRIBE_QUORUM, &DescribeQuorumRequest { topics: topics[..].into() })?;
    check(quorum.error_code, quorum.error_message.as_deref())?;
    let quorum = only(only(quorum.topics)?.partitions)?;
    check(quorum.error_code, quorum.error_message.as_deref())?;
    Ok(quorum)
}

/// The metadata of these topics, or of all.
pub fn ask_topics(
    client: &mut Client,
    names: Option<&BTreeSet<String>>,
) -> Result<Vec<MetadataResponseTopic>> {
    Ok(ask_metadata(client, names)?.topics)
}

fn ask_metadata(client: &mut Client, names: Option<&BTreeSet<String>>) -> Result<MetadataResponse> {
    let named = names
        .into_iter()
        .flatten()
        .map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
    let named = Vec::from_iter(named);
    // A request may name only so many topics.
    let topics = names.filter(|names| names.len() <= NAMED_TOPICS_MAX).map(|_| named[..].into());
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    client.call(METADATA, &request)
}

/// Whether a partition has no leader, or a replica that is out of sync.
pub fn is_under_replicated(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id < 0 || partition.isr_nodes.len() < partition.replica_nodes.len()
}

#[cfg(test)]
mod tests {
    use net::protocol::ApiKey;
    use net::protocol::describe_quorum::{DescribeQuorumResponse, ResponseTopicData};
    use net::protocol::metadata::MetadataResponseBroker;

    use super::*;
    use crate::mock_broker::{frame, start};

    /// A broker that describes brokers 1 and 2 as running, and lists only broker 2 in Metadata: at `other`, or as itself.
    fn broker(other: Option<String>, leader_id: i32) -> String {
        start(move |request| {
            let address = other.as_ref().map_or(request.local, |it| it.parse().unwrap());
            let (host, port) = (address.ip().to_string(), address.port().into());
            match request.api {
                ApiKey::DescribeCluster => {
                    let brokers = [1, 2].map(|broker_id| DescribeClusterBroker {
                        broker_id,
                        host: host.clone(),
                        port,
                        is_fenced: broker_id == 1 && other.is_none(),
                        ..Default::default()
                    });
                    Some(frame(
                        request,
                        &DescribeClusterResponse { brokers: brokers.into(), ..Default::default() },
                    ))
                }
                ApiKey::DescribeQuorum => {
                    let partitions = vec![ResponsePartitionData { leader_id, ..Default::default() }];
                    let topics = vec![ResponseTopicData { partitions, ..Default::default() }];
                    Some(frame(request, &DescribeQuorumResponse { topics, ..Default::default() }))
                }
                ApiKey::Metadata => {
                    let brokers = vec![MetadataResponseBroker { node_id: 2, host, port, rack: None }];
                    Some(frame(request, &MetadataResponse { brokers, ..Default::default() }))
                }
                _ => None,
            }
        })
    }

    #[test]
    fn a_broker_that_lags_behind_the_controller_is_not_believed() {
        let current = broker(None, 2);
        for (leader_id, is_replaced) in [(2, true), (-1, false)] {
            let mut client = Client::connect(&broker(Some(current.clone()), leader_id)).unwrap();
            let seen = Seen::ask(&mut client).unwrap();
            assert_eq!(
                (client.address() == current, seen.cluster.brokers[0].is_fenced),
                (is_replaced, is_replaced)
            );
        }
    }
}
