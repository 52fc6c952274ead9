//! The statistics of all nodes, for every screen. Each shard records its own; the console collects and combines them.

mod collected;
mod figures;
mod questions;
mod queue_histories;
mod recorder;
mod view;

use std::collections::BTreeMap;

use ::security::acl::{Operation, ResourceType};
use client::cluster::{Key, is_degraded};
use serde::Serialize;

pub(crate) use self::collected::{Statuses, history, sample};
pub use self::figures::{Buckets, Figures, History, Lag, Merge};
pub use self::questions::{
    BrokerLayout, Core, Disk, DiskLoad, LagHistory, Layout, NodeStatus, PartitionLayout, Question, Quorum,
    REPLICAS_MAX, Replica, TopicLags, Traffic,
};
pub(crate) use self::queue_histories::QueuePoint;
pub use self::queue_histories::{QUEUE_HISTORY_SUBJECT, QueueHistories, QueueSample};
pub use self::recorder::{Reading, Recorder, WINDOW};
pub(crate) use self::view::View;
use crate::{Background, Call, Result};

/// The subject of [`Question`]s.
pub const SUBJECT: &str = "statistics";
const CLUSTER: &str = "kafka-cluster";

/// One topic with its replicas and traffic.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct TopicRow {
    pub(crate) name: String,
    pub(crate) internal: bool,
    pub(crate) partitions: u32,
    pub(crate) replication_factor: u32,
    pub(crate) under_replicated: u32,
    pub(crate) offline: u32,
    #[serde(flatten)]
    pub(crate) traffic: Traffic,
}

/// One partition, from its log start to its high watermark.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct PartitionRow {
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) traffic: Traffic,
}

/// The replicas of partitions, by broker.
pub(crate) type Replicas = BTreeMap<Key, BTreeMap<i32, Replica>>;

/// Whether the user may see the load and the state of brokers.
pub(crate) fn may_describe_cluster(call: &Call<'_>) -> bool {
    call.may(Operation::Describe, ResourceType::Cluster, CLUSTER)
}

/// Fail unless [`may_describe_cluster`].
pub(crate) fn require_describe_cluster(call: &Call<'_>) -> Result<()> {
    call.require(Operation::Describe, ResourceType::Cluster, CLUSTER)
}

/// The topics that the user may describe, sorted by name.
pub(crate) fn topics(call: &Call<'_>) -> Result<Vec<TopicRow>> {
    let (view, traffic) = (View::of(call)?, collected::traffic(call)?);
    let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let rows = view.seen.topics.iter().map(|topic| {
        let (name, partitions) = (topic.name.clone().unwrap_or_default(), &topic.partitions);
        let leaving = view.moves.get(&(name.clone(), 0)).map_or(0, |it| it.removing_replicas.len());
        TopicRow {
            internal: topic.is_internal,
            partitions: narrow(partitions.len()),
            replication_factor: narrow(
                partitions.first().map_or(0, |it| it.replica_nodes.len().saturating_sub(leaving)),
            ),
            under_replicated: narrow(
                partitions.iter().filter(|it| is_degraded(&name, it, &view.moves)).count(),
            ),
            offline: narrow(partitions.iter().filter(|it| it.leader_id < 0).count()),
            traffic: traffic.get(&name).copied().unwrap_or_default(),
            name,
        }
    });
    Ok(rows.collect())
}

/// Those of these partitions that have a running leader.
pub(crate) fn partitions(
    call: &Call<'_>,
    topic: &str,
    indexes: &[i32],
) -> Result<BTreeMap<i32, PartitionRow>> {
    call.require(Operation::Describe, ResourceType::Topic, topic)?;
    let found = replicas(call, indexes.iter().map(|index| (topic.to_owned(), *index)))?;
    Ok(found.iter().filter_map(|((_, index), replicas)| Some((*index, partition_row(replicas)?))).collect())
}

/// Combine the replicas of one partition, if its leader is among them.
pub(crate) fn partition_row(replicas: &BTreeMap<i32, Replica>) -> Option<PartitionRow> {
    let leader = replicas.values().filter(|it| it.leads).max_by_key(|it| it.high_watermark)?;
    let mut sum = Traffic::default();
    replicas.values().for_each(|replica| sum.merge(&replica.traffic));
    let traffic = Traffic { bytes: leader.traffic.bytes, records: leader.traffic.records, ..sum };
    Some(PartitionRow { start: leader.start, end: leader.high_watermark, traffic })
}

/// The running replicas of the first [`REPLICAS_MAX`] of these partitions, which the caller has authorized.
pub(crate) fn replicas(call: &Call<'_>, keys: impl Iterator<Item = Key>) -> Result<Replicas> {
    let (keys, mut found) = (Vec::from_iter(keys.take(REPLICAS_MAX)), Replicas::new());
    if !keys.is_empty() {
        for (node, replicas) in collected::ask_responsive::<Vec<Replica>>(call, &Question::Replicas(keys))? {
            for replica in replicas {
                found.entry(replica.key.clone()).or_default().insert(node, replica);
            }
        }
    }
    Ok(found)
}

/// Whether any partition is moving.
pub(crate) fn has_moves(background: &Background<'_>) -> Result<bool> {
    Ok(!collected::metadata(background)?.moves.is_empty())
}

/// The lag of each group that the user may describe, in the topics that the user may describe.
pub(crate) fn group_lags(call: &Call<'_>) -> Result<BTreeMap<String, Lag>> {
    let all = collected::lags(call)?;
    let groups = all.iter().filter(|(group, _)| call.may(Operation::Describe, ResourceType::Group, group));
    let lags = groups.filter_map(|(group, topics)| {
        let mut visible =
            topics.iter().filter(|it| call.may(Operation::Describe, ResourceType::Topic, &it.0)).peekable();
        visible.peek()?;
        Some((group.clone(), visible.map(|(_, lag)| *lag).sum()))
    });
    Ok(lags.collect())
}

/// A group's lag during the last hour, from every running broker that has coordinated it. Only totals are recorded, so this
/// is `None` if they include a topic that the user may not describe.
pub(crate) fn lag_history(call: &Call<'_>, group: &str) -> Result<Option<History<Lag>>> {
    call.require(Operation::Describe, ResourceType::Group, group)?;
    let parts = collected::ask_responsive::<Vec<LagHistory>>(call, &Question::LagHistory(group.to_owned()))?;
    let mut topics = parts.values().flatten().flat_map(|it| it.topics.keys());
    let is_visible = topics.all(|topic| call.may(Operation::Describe, ResourceType::Topic, topic));
    Ok(is_visible.then(|| History::join(parts.into_values().flatten().map(|it| it.total))))
}
