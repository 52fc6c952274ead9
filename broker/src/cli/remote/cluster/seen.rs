//! What a broker says of its cluster, and what follows from that.

use anyhow::Context;
use net::protocol::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use net::protocol::describe_quorum::{
    DescribeQuorumRequest, PartitionData, ReplicaState, ResponsePartitionData, TopicData,
};
use net::protocol::metadata::{MetadataRequest, MetadataResponsePartition, MetadataResponseTopic};
use serde_json::{Value, json};

use super::PartitionsArgs;
use crate::cli::remote::client::{Client, check};
use crate::cli::remote::table::Table;
use crate::metadata::CLUSTER_METADATA;

/// Kafka 4's versions of the three requests.
const DESCRIBE_CLUSTER: i16 = 2;
const DESCRIBE_QUORUM: i16 = 2;
const METADATA: i16 = 12;

/// The answers.
#[derive(Debug)]
pub(super) struct Seen {
    pub(super) cluster: DescribeClusterResponse,
    quorum: ResponsePartitionData,
    topics: Vec<MetadataResponseTopic>,
}

impl Seen {
    /// Ask a broker.
    ///
    /// # Errors
    /// It refuses, or says what cannot be read.
    pub(super) fn ask(client: &mut Client) -> anyhow::Result<Self> {
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let cluster = client.call(DESCRIBE_CLUSTER, &request)?;
        check(cluster.error_code, None)?;
        let partitions = [PartitionData { partition_index: 0 }];
        let topics = [TopicData { topic_name: CLUSTER_METADATA, partitions: partitions[..].into() }];
        let quorum = client.call(DESCRIBE_QUORUM, &DescribeQuorumRequest { topics: topics[..].into() })?;
        check(quorum.error_code, None)?;
        let quorum = quorum.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let quorum = quorum.context("it does not tell who agrees on the metadata")?;
        check(quorum.error_code, None)?;
        let request =
            MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
        let topics = client.call(METADATA, &request)?.topics;
        Ok(Self { cluster, quorum, topics })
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
                json!(if broker.is_fenced { "fenced" } else { "serves" }),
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

fn is_under_replicated(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id < 0 || partition.isr_nodes.len() < partition.replica_nodes.len()
}

/// A broker's id; nothing for Kafka's -1.
fn known(id: i32) -> Value {
    if id < 0 { Value::Null } else { json!(id) }
}

#[cfg(test)]
mod tests {
    use net::protocol::describe_cluster::DescribeClusterBroker;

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
