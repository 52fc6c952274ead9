//! What a broker says of its cluster, and what follows from that.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use net::protocol::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use net::protocol::describe_quorum::{
    DescribeQuorumRequest, PartitionData, ReplicaState, ResponsePartitionData, TopicData,
};
use net::protocol::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use serde_json::{Value, json};

use super::PartitionsArgs;
use super::plan::{Assignment, Key, Racks};
use super::survey::{Report, Respondent, survey};
use crate::cli::remote::client::{Client, check};
use crate::cli::remote::table::Table;
use crate::metadata::CLUSTER_METADATA;

/// Kafka 4's versions of the three requests.
const DESCRIBE_CLUSTER: i16 = 2;
const DESCRIBE_QUORUM: i16 = 2;
const METADATA: i16 = 12;

/// For more topics than this, the metadata of all is requested.
const NAMED_TOPICS_MAX: usize = 1_000;

/// The state of a broker that runs and accepts new replicas.
const SERVES: &str = "serves";

/// The answers.
#[derive(Debug)]
pub(super) struct Seen {
    cluster: DescribeClusterResponse,
    quorum: ResponsePartitionData,
    topics: Vec<MetadataResponseTopic>,
    /// What the running brokers say about themselves.
    reports: BTreeMap<i32, Report>,
}

impl Seen {
    /// Ask a broker.
    ///
    /// # Errors
    /// It refuses, or says what cannot be read.
    pub(super) fn ask(client: &mut Client) -> anyhow::Result<Self> {
        let address = client.address().to_owned();
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let cluster = client.call(DESCRIBE_CLUSTER, &request);
        let cluster = cluster.with_context(|| format!("cannot list the brokers at {address}"))?;
        check(cluster.error_code, cluster.error_message.as_deref())?;
        let quorum =
            ask_quorum(client).with_context(|| format!("cannot read the metadata quorum at {address}"))?;
        let topics =
            ask_topics(client, None).with_context(|| format!("cannot list the topics at {address}"))?;
        let mut seen = Self { cluster, quorum, topics, reports: BTreeMap::new() };
        seen.take_reports(survey(&seen.respondents(), client.security()));
        Ok(seen)
    }

    fn respondents(&self) -> Vec<Respondent> {
        let mut sole_topics: BTreeMap<i32, BTreeSet<String>> = BTreeMap::new();
        for (topic, partition) in self.all_partitions().filter(|(_, it)| it.replica_nodes.len() == 1) {
            sole_topics.entry(partition.leader_id).or_default().insert(topic.to_owned());
        }
        let running = self.cluster.brokers.iter().filter(|broker| !broker.is_fenced);
        let respondent = |broker: &DescribeClusterBroker| Respondent {
            id: broker.broker_id,
            address: match broker.host.contains(':') {
                true => format!("[{}]:{}", broker.host, broker.port),
                false => format!("{}:{}", broker.host, broker.port),
            },
            sole_topics: sole_topics.remove(&broker.broker_id).unwrap_or_default(),
        };
        running.map(respondent).collect()
    }

    /// A broker knows better than the metadata whether it can serve a partition of which it holds the only replica.
    fn take_reports(&mut self, reports: BTreeMap<i32, Report>) {
        for ((name, index), offline) in reports.values().flat_map(|report| &report.offline) {
            let topic = self.topics.iter_mut().find(|topic| topic.name.as_ref() == Some(name));
            if let Some(partition) =
                topic.and_then(|topic| topic.partitions.iter_mut().find(|it| it.partition_index == *index))
            {
                partition.clone_from(offline);
            }
        }
        self.reports = reports;
    }

    /// The broker with this id.
    pub(super) fn broker(&self, id: i32) -> anyhow::Result<&DescribeClusterBroker> {
        let found = self.cluster.brokers.iter().find(|broker| broker.broker_id == id);
        found.with_context(|| format!("there is no broker {id}: `millrace cluster brokers` lists them"))
    }

    fn state_of(&self, broker: &DescribeClusterBroker) -> &'static str {
        match self.reports.get(&broker.broker_id) {
            _ if broker.is_fenced => "fenced",
            Some(report) if report.is_draining => "draining",
            Some(report) if report.is_cordoned => "cordoned",
            _ => SERVES,
        }
    }

    /// Whether a broker is running and not draining.
    pub(super) fn may_lead(&self, id: i32) -> bool {
        self.broker(id).is_ok_and(|broker| !broker.is_fenced)
            && !self.reports.get(&id).is_some_and(|it| it.is_draining)
    }

    /// The running brokers that accept new replicas.
    pub(super) fn racks(&self) -> Racks {
        let accepting = self.cluster.brokers.iter().filter(|broker| self.state_of(broker) == SERVES);
        accepting.map(|broker| (broker.broker_id, broker.rack.clone())).collect()
    }

    /// The replicas of all partitions, of a topic's, or of one.
    ///
    /// # Errors
    /// There is no such topic or partition.
    pub(super) fn assignment(&self, topic: Option<&str>, index: Option<i32>) -> anyhow::Result<Assignment> {
        let of_topic = self.all_partitions().filter(|(name, _)| topic.is_none_or(|topic| topic == *name));
        let mut chosen: Assignment = of_topic
            .map(|(name, it)| ((name.to_owned(), it.partition_index), it.replica_nodes.clone()))
            .collect();
        let Some(topic) = topic else { return Ok(chosen) };
        let count = chosen.len();
        ensure!(count > 0, "there is no topic {topic}: `millrace topic list` lists them");
        if let Some(index) = index {
            chosen.retain(|(_, other), _| *other == index);
            ensure!(
                !chosen.is_empty(),
                "there is no partition {topic}-{index}: the topic has 0 to {}",
                count - 1
            );
        }
        Ok(chosen)
    }

    /// The partitions without a leader.
    pub(super) fn leaderless(&self) -> BTreeSet<Key> {
        let leaderless = self.all_partitions().filter(|(_, partition)| partition.leader_id < 0);
        leaderless.map(|(topic, partition)| (topic.to_owned(), partition.partition_index)).collect()
    }

    /// Whether one of these brokers leads a partition.
    pub(super) fn is_led_by(&self, (topic, index): &Key, brokers: &[i32]) -> bool {
        self.all_partitions().any(|(name, it)| {
            name == topic && it.partition_index == *index && brokers.contains(&it.leader_id)
        })
    }

    /// The brokers whose replica of a partition is online.
    pub(super) fn online_replicas(&self, (topic, index): &Key) -> Vec<i32> {
        let found = self.all_partitions().filter(|(name, it)| name == topic && it.partition_index == *index);
        found
            .flat_map(|(_, it)| it.replica_nodes.iter().filter(|node| !it.offline_replicas.contains(node)))
            .copied()
            .collect()
    }

    /// Those of these partitions that have a leader. The others cannot be copied, so a move of them would never finish.
    pub(super) fn only_led(&self, mut partitions: Assignment) -> Assignment {
        let leaderless = self.leaderless();
        partitions.retain(|key, _| !leaderless.contains(key));
        partitions
    }

    /// Print a warning if a plan for these partitions leaves some out.
    pub(super) fn warn_of_leaderless(&self, partitions: &Assignment) {
        let left_out =
            Vec::from_iter(self.leaderless().into_iter().filter(|key| partitions.contains_key(key)));
        if let Some((topic, index)) = left_out.first() {
            note!(
                "warning: skipping {} partition(s) without a leader, including {topic}-{index}",
                left_out.len()
            );
        }
    }

    /// Check that all these partitions can be moved.
    pub(super) fn check_led(&self, partitions: &Assignment) -> anyhow::Result<()> {
        if let Some((topic, index)) = self.leaderless().into_iter().find(|key| partitions.contains_key(key)) {
            bail!(
                "{topic}-{index} has no leader to copy from; bring its replicas back, or give it up with `millrace cluster reset-partition`"
            );
        }
        Ok(())
    }

    /// Why the metadata cannot be trusted, if so.
    pub(super) fn staleness(&self) -> Option<&'static str> {
        (self.quorum.leader_id < 0).then_some(
            "the cluster has no active controller, so these figures may be out of date; start the missing voters, which `millrace cluster quorum` lists",
        )
    }

    /// What an operator can do about the status, a line each.
    pub(super) fn advice(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.staleness().map(str::to_owned));
        if let Some((topic, index)) = self.leaderless().first() {
            lines.push(format!(
                "{topic}-{index} has no leader; `millrace cluster partitions --under-replicated` lists all such partitions and their offline replicas"
            ));
        }
        // A partition without a leader cannot be copied.
        let single = self.all_partitions().find(|(_, it)| it.replica_nodes.len() == 1 && it.leader_id >= 0);
        if let Some((topic, _)) = single.filter(|_| self.cluster.brokers.len() > 1) {
            lines.push(format!(
                "a partition with a single copy is lost with its disk; add copies with `millrace topic alter {topic} --replicas {}`",
                self.cluster.brokers.len().min(3)
            ));
        }
        lines
    }

    /// Whether all brokers serve, and all partitions have all their replicas.
    pub(super) fn is_whole(&self) -> bool {
        let brokers_serve = self.cluster.brokers.iter().all(|broker| !broker.is_fenced);
        let is_led = self.quorum.leader_id >= 0;
        is_led && brokers_serve && self.all_partitions().all(|(_, partition)| !is_under_replicated(partition))
    }

    /// The cluster in a few lines.
    pub(super) fn status(&self) -> Table {
        let partitions = |is_it: fn(&MetadataResponsePartition) -> bool| {
            self.all_partitions().filter(|(_, partition)| is_it(partition)).count()
        };
        let fenced = self.cluster.brokers.iter().filter(|broker| broker.is_fenced);
        let row = vec![
            json!(self.cluster.cluster_id),
            known(self.quorum.leader_id),
            json!(self.cluster.brokers.len()),
            json!(fenced.map(|broker| broker.broker_id).collect::<Vec<_>>()),
            json!(self.quorum.current_voters.len()),
            json!(self.topics.len()),
            json!(partitions(|_| true)),
            json!(partitions(is_under_replicated)),
            json!(partitions(|partition| partition.leader_id < 0)),
            json!(partitions(|partition| partition.replica_nodes.len() == 1)),
            json!(Vec::from_iter(self.reports.iter().filter(|(_, it)| it.is_draining).map(|(id, _)| id))),
        ];
        Table {
            columns: &[
                "cluster",
                "controller",
                "brokers",
                "fenced_brokers",
                "voters",
                "topics",
                "partitions",
                "under_replicated",
                "without_leader",
                "single_copy",
                "draining_brokers",
            ],
            rows: vec![row],
            is_single: true,
        }
    }

    /// Each broker, and its part of the partitions.
    pub(super) fn brokers(&self) -> Table {
        let rows = self.cluster.brokers.iter().map(|broker| {
            let id = broker.broker_id;
            let count = |is_it: &dyn Fn(&MetadataResponsePartition) -> bool| {
                self.all_partitions().filter(|(_, partition)| is_it(partition)).count()
            };
            vec![
                json!(id),
                json!(format!("{}:{}", broker.host, broker.port)),
                json!(broker.rack),
                json!(self.state_of(broker)),
                json!(count(&|partition| partition.leader_id == id)),
                json!(count(&|partition| partition.replica_nodes.contains(&id))),
                json!(count(&|partition| partition.isr_nodes.contains(&id))),
            ]
        });
        let columns = &["broker", "address", "rack", "state", "leads", "replicas", "in_sync"];
        Table { columns, rows: rows.collect(), is_single: false }
    }

    /// Each member of the quorum, and how far it is.
    pub(super) fn quorum(&self) -> Table {
        let of = |role: &'static str, members: &[ReplicaState]| -> Vec<Vec<Value>> {
            let end = self.quorum.current_voters.iter().map(|voter| voter.log_end_offset).max().unwrap_or(-1);
            let row = |member: &ReplicaState| {
                let is_leader = member.replica_id == self.quorum.leader_id;
                let log_end = Some(member.log_end_offset).filter(|end| *end >= 0);
                vec![
                    json!(member.replica_id),
                    json!(if is_leader { "leader" } else { role }),
                    json!(log_end),
                    json!(log_end.map(|log_end| end - log_end)),
                    json!(member.replica_directory_id.to_string()),
                ]
            };
            members.iter().map(row).collect()
        };
        let rows = [of("voter", &self.quorum.current_voters), of("observer", &self.quorum.observers)];
        Table {
            columns: &["node", "role", "log_end", "lag", "directory"],
            rows: rows.concat(),
            is_single: false,
        }
    }

    /// The partitions that are asked for.
    pub(super) fn partitions(&self, which: &PartitionsArgs) -> Table {
        let is_asked = |(topic, partition): &(&str, &MetadataResponsePartition)| {
            which.topic.as_deref().is_none_or(|asked| asked == *topic)
                && (!which.under_replicated || is_under_replicated(partition))
        };
        let rows = self.all_partitions().filter(is_asked).map(|(topic, partition)| {
            vec![
                json!(topic),
                json!(partition.partition_index),
                known(partition.leader_id),
                json!(partition.replica_nodes),
                json!(partition.isr_nodes),
                json!(partition.offline_replicas),
            ]
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by_key(|row| (row[0].as_str().map(str::to_owned), row[1].as_i64()));
        Table {
            columns: &["topic", "partition", "leader", "replicas", "in_sync", "offline"],
            rows,
            is_single: false,
        }
    }

    /// Every partition, with the name of its topic.
    pub(super) fn all_partitions(&self) -> impl Iterator<Item = (&str, &MetadataResponsePartition)> {
        self.topics.iter().flat_map(|topic| {
            let name = topic.name.as_deref().unwrap_or_default();
            topic.partitions.iter().map(move |partition| (name, partition))
        })
    }
}

fn ask_quorum(client: &mut Client) -> anyhow::Result<ResponsePartitionData> {
    let partitions = [PartitionData { partition_index: 0 }];
    let topics = [TopicData { topic_name: CLUSTER_METADATA, partitions: partitions[..].into() }];
    let quorum = client.call(DESCRIBE_QUORUM, &DescribeQuorumRequest { topics: topics[..].into() })?;
    check(quorum.error_code, quorum.error_message.as_deref())?;
    let quorum = quorum.topics.into_iter().flat_map(|topic| topic.partitions).next();
    let quorum = quorum.context("the response is empty")?;
    check(quorum.error_code, quorum.error_message.as_deref())?;
    Ok(quorum)
}

/// The metadata of these topics, or of all.
pub(super) fn ask_topics(
    client: &mut Client,
    names: Option<&BTreeSet<String>>,
) -> anyhow::Result<Vec<MetadataResponseTopic>> {
    let named = names
        .into_iter()
        .flatten()
        .map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
    let named = Vec::from_iter(named);
    // A request may name only so many topics.
    let topics = names.filter(|names| names.len() <= NAMED_TOPICS_MAX).map(|_| named[..].into());
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    Ok(client.call(METADATA, &request)?.topics)
}

fn is_under_replicated(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id < 0 || partition.isr_nodes.len() < partition.replica_nodes.len()
}

/// A broker's id; nothing for Kafka's -1.
fn known(id: i32) -> Value {
    if id < 0 { Value::Null } else { json!(id) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two brokers, of which the second is down, and a topic with a partition on both and one on the second alone.
    fn seen() -> Seen {
        let broker = |broker_id, is_fenced| DescribeClusterBroker {
            broker_id,
            host: "h".to_owned(),
            port: 9092,
            rack: None,
            is_fenced,
        };
        let partition =
            |partition_index, leader_id, replicas: &[i32], isr: &[i32]| MetadataResponsePartition {
                partition_index,
                leader_id,
                replica_nodes: replicas.to_vec(),
                isr_nodes: isr.to_vec(),
                ..Default::default()
            };
        let voter =
            |replica_id, log_end_offset| ReplicaState { replica_id, log_end_offset, ..Default::default() };
        Seen {
            cluster: DescribeClusterResponse {
                cluster_id: "c".to_owned(),
                brokers: vec![broker(1, false), broker(2, true)],
                ..Default::default()
            },
            quorum: ResponsePartitionData {
                leader_id: 1,
                current_voters: vec![voter(1, 9), voter(2, -1)],
                observers: vec![voter(3, 7)],
                ..Default::default()
            },
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                partitions: vec![
                    partition(1, -1, &[2], &[2]),
                    partition(0, 1, &[2, 1], &[1]),
                    partition(2, 1, &[1], &[1]),
                ],
                ..Default::default()
            }],
            reports: BTreeMap::new(),
        }
    }

    #[test]
    fn a_cluster_that_lacks_something_says_what() {
        let mut seen = seen();
        assert!(!seen.is_whole());
        let status = seen.status().to_json();
        let told = ["controller", "fenced_brokers", "partitions", "under_replicated", "without_leader"];
        assert_eq!(told.map(|key| status[key].clone()), [json!(1), json!([2]), json!(3), json!(2), json!(1)]);
        let some = PartitionsArgs { under_replicated: true, topic: None };
        assert_eq!(
            seen.partitions(&some).to_string(),
            "TOPIC  PARTITION  LEADER  REPLICAS  IN SYNC  OFFLINE\n\
             t      0          1       2,1       1        -\n\
             t      1          -       2         2        -\n"
        );
        let none = PartitionsArgs { under_replicated: false, topic: Some("other".to_owned()) };
        assert_eq!(seen.partitions(&none).rows.len(), 0);
        seen.cluster.brokers.truncate(1);
        seen.topics[0].partitions.drain(..2);
        assert!(seen.is_whole());
        seen.quorum.leader_id = -1;
        assert!(!seen.is_whole());
    }

    #[test]
    fn what_brokers_say_about_themselves_reaches_status_and_plans() {
        let mut seen = seen();
        assert_eq!(seen.status().to_json()["single_copy"], json!(2));
        assert_eq!(Vec::from_iter(seen.racks().into_keys()), [1]);
        let [respondent] = &seen.respondents()[..] else { panic!("one broker runs") };
        assert_eq!(Vec::from_iter(&respondent.sole_topics), ["t"]);
        let key = ("t".to_owned(), 2);
        let offline = MetadataResponsePartition { leader_id: -1, ..seen.topics[0].partitions[2].clone() };
        let report = Report { is_draining: true, is_cordoned: false, offline: [(key, offline)].into() };
        seen.take_reports([(1, report)].into());
        let status = seen.status().to_json();
        assert_eq!((&status["without_leader"], &status["draining_brokers"]), (&json!(2), &json!([1])));
        assert!(seen.racks().is_empty() && !seen.may_lead(1));
        let all = seen.assignment(None, None).unwrap();
        assert!(seen.check_led(&all).is_err());
        assert_eq!(Vec::from_iter(seen.only_led(all).into_keys()), [("t".to_owned(), 0)]);
    }

    #[test]
    fn brokers_and_voters_are_told_with_what_they_have() {
        let brokers = seen().brokers().to_json();
        let second = json!({"broker": 2, "address": "h:9092", "rack": null, "state": "fenced", "leads": 0, "replicas": 2, "in_sync": 1});
        assert_eq!(brokers[1], second);
        let quorum = seen().quorum().to_json();
        let told = |at: usize| ["node", "role", "lag"].map(|key| quorum[at][key].clone());
        assert_eq!(told(0), [json!(1), json!("leader"), json!(0)]);
        assert_eq!(told(1), [json!(2), json!("voter"), json!(null)]);
        assert_eq!(told(2), [json!(3), json!("observer"), json!(2)]);
    }
}
