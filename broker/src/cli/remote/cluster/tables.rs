//! The tables of `millrace cluster status`, `brokers`, `quorum` and `partitions`.

use client::cluster::{Assignment, Seen, count_replicas, is_under_replicated};
use net::protocol::metadata::MetadataResponsePartition;
use serde_json::{Value, json};

use super::PartitionsArgs;
use crate::cli::remote::table::Table;

/// Print a warning if a plan for these partitions leaves some out.
pub(super) fn warn_of_leaderless(seen: &Seen, partitions: &Assignment) {
    let left_out = Vec::from_iter(seen.leaderless().into_iter().filter(|key| partitions.contains_key(key)));
    if let Some((topic, index)) = left_out.first() {
        note!(
            "warning: skipping {} partition(s) without a leader, including {topic}-{index}",
            left_out.len()
        );
    }
}

/// The cluster in a few lines.
pub(super) fn status(seen: &Seen) -> Table {
    let partitions = |is_it: fn(&MetadataResponsePartition) -> bool| {
        seen.all_partitions().filter(|(_, partition)| is_it(partition)).count()
    };
    let fenced = seen.cluster.brokers.iter().filter(|broker| broker.is_fenced);
    let row = vec![
        json!(seen.cluster.cluster_id),
        known(seen.quorum.leader_id),
        json!(seen.cluster.brokers.len()),
        json!(fenced.map(|broker| broker.broker_id).collect::<Vec<_>>()),
        json!(seen.quorum.current_voters.len()),
        json!(seen.topics.len()),
        json!(partitions(|_| true)),
        json!(partitions(is_under_replicated)),
        json!(partitions(|partition| partition.leader_id < 0)),
        json!(partitions(|partition| partition.replica_nodes.len() == 1)),
        json!(Vec::from_iter(seen.reports.iter().filter(|(_, it)| it.is_draining).map(|(id, _)| id))),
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
pub(super) fn brokers(seen: &Seen) -> Table {
    let counts = count_replicas(seen.all_partitions().map(|(_, partition)| partition));
    let rows = seen.cluster.brokers.iter().map(|broker| {
        let id = broker.broker_id;
        let count = counts.get(&id).copied().unwrap_or_default();
        vec![
            json!(id),
            json!(format!("{}:{}", broker.host, broker.port)),
            json!(broker.rack),
            json!(seen.state_of(broker)),
            json!(count.leads),
            json!(count.replicas),
            json!(count.in_sync),
        ]
    });
    let columns = &["broker", "address", "rack", "state", "leads", "replicas", "in_sync"];
    Table { columns, rows: rows.collect(), is_single: false }
}

/// Each member of the quorum, and how far it is.
pub(super) fn quorum(seen: &Seen) -> Table {
    let rows = seen.quorum_members().map(|it| {
        vec![json!(it.node), json!(it.role), json!(it.log_end), json!(it.lag), json!(it.directory)]
    });
    Table::list(&["node", "role", "log_end", "lag", "directory"], rows)
}

/// The partitions that are asked for.
pub(super) fn partitions(seen: &Seen, which: &PartitionsArgs) -> Table {
    let is_asked = |(topic, partition): &(&str, &MetadataResponsePartition)| {
        which.topic.as_deref().is_none_or(|asked| asked == *topic)
            && (!which.under_replicated || is_under_replicated(partition))
    };
    let rows = seen.all_partitions().filter(is_asked).map(|(topic, partition)| {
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

/// A broker's id; nothing for Kafka's -1.
fn known(id: i32) -> Value {
    if id < 0 { Value::Null } else { json!(id) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use client::cluster::Report;
    use net::protocol::describe_cluster::{DescribeClusterBroker, DescribeClusterResponse};
    use net::protocol::describe_quorum::{ReplicaState, ResponsePartitionData};
    use net::protocol::metadata::MetadataResponseTopic;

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
            }]
            .into(),
            reports: BTreeMap::new(),
        }
    }

    #[test]
    fn a_cluster_that_lacks_something_says_what() {
        let mut seen = seen();
        assert!(!seen.is_whole());
        let status = status(&seen).to_json();
        let told = ["controller", "fenced_brokers", "partitions", "under_replicated", "without_leader"];
        assert_eq!(told.map(|key| status[key].clone()), [json!(1), json!([2]), json!(3), json!(2), json!(1)]);
        let some = PartitionsArgs { under_replicated: true, topic: None };
        assert_eq!(
            partitions(&seen, &some).to_string(),
            "TOPIC  PARTITION  LEADER  REPLICAS  IN SYNC  OFFLINE\n\
             t      0          1       2,1       1        -\n\
             t      1          -       2         2        -\n"
        );
        let none = PartitionsArgs { under_replicated: false, topic: Some("other".to_owned()) };
        assert_eq!(partitions(&seen, &none).rows.len(), 0);
        seen.cluster.brokers.truncate(1);
        Arc::make_mut(&mut seen.topics)[0].partitions.drain(..2);
        assert!(seen.is_whole());
        seen.quorum.leader_id = -1;
        assert!(!seen.is_whole());
    }

    #[test]
    fn what_brokers_say_about_themselves_reaches_status_and_plans() {
        let mut seen = seen();
        assert_eq!(status(&seen).to_json()["single_copy"], json!(2));
        assert_eq!(Vec::from_iter(seen.racks().into_keys()), [1]);
        let key = ("t".to_owned(), 2);
        let report = Report { is_draining: true, is_cordoned: false, offline: [key].into() };
        seen.take_reports([(1, report)].into());
        let status = status(&seen).to_json();
        assert_eq!((&status["without_leader"], &status["draining_brokers"]), (&json!(2), &json!([1])));
        assert!(seen.racks().is_empty() && !seen.may_lead(1));
        let all = seen.assignment(None, None).unwrap();
        assert!(seen.check_led(&all).is_err());
        assert_eq!(Vec::from_iter(seen.only_led(all).into_keys()), [("t".to_owned(), 0)]);
    }

    #[test]
    fn brokers_and_voters_are_told_with_what_they_have() {
        let brokers = brokers(&seen()).to_json();
        let second = json!({"broker": 2, "address": "h:9092", "rack": null, "state": "fenced", "leads": 0, "replicas": 2, "in_sync": 1});
        assert_eq!(brokers[1], second);
        let quorum = quorum(&seen()).to_json();
        let told = |at: usize| ["node", "role", "lag"].map(|key| quorum[at][key].clone());
        assert_eq!(told(0), [json!(1), json!("leader"), json!(0)]);
        assert_eq!(told(1), [json!(2), json!("voter"), json!(null)]);
        assert_eq!(told(2), [json!(3), json!("observer"), json!(2)]);
    }
}
