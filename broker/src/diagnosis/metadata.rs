//! The cluster according to this node's metadata image and its view of the quorum.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use client::cluster::{Diagnosis, Kind, Outline, PartitionOutline};
use model::NodeId;
use runtime::{Effects, yield_now};

use crate::config::{BrokerConfig, NodeRole, Settings, TopicConfig};
use crate::metadata::decide::is_draining;
use crate::metadata::{FEATURES, MetadataImage, PartitionImage};
use crate::metrics::ClusterStats;
use crate::shard::services::ShardServices;

/// Partitions that are visited between two yields.
const VISITED_AT_ONCE: usize = 1_000;

/// The outline of the latest image, so that the partitions are visited only after a change.
#[derive(Default)]
struct Latest(RefCell<(Weak<MetadataImage>, Outline, Option<Diagnosis>)>);

/// What the rules for a cluster need.
pub(super) async fn outline<E: Effects>(shard: &ShardServices<E>) -> Outline {
    let Some(controller) = &shard.controller else { return Outline::default() };
    let (image, here, latest) = (shard.image(), shard.identity.node_id, shard.extension(Latest::default));
    if !latest.0.borrow().0.ptr_eq(&Arc::downgrade(&image)) {
        let outline = of_image(&image, controller.is_alone().then_some(here)).await;
        let without_spare = find_without_spare(&image, &shard.config(), here).await;
        latest.0.replace((Arc::downgrade(&image), outline, without_spare));
    }
    let (mut outline, progress) = (latest.0.borrow().1.clone(), controller.current_log_progress());
    outline.has_controller = controller.leads() || controller.is_alone() || progress.leader.is_some();
    outline.voters = progress.voters.len();
    if controller.leads() {
        let silent =
            progress.voters.iter().filter(|(_, log_end)| log_end.is_none()).map(|(it, _)| it.node_id);
        let dedicated = silent.filter(|node| *node != here && image.broker(*node).is_none());
        outline.silent_controllers = dedicated.map(|node| node.0).collect();
    }
    outline
}

/// The partitions that need all their replicas, as of the last [`outline`].
pub(super) fn without_spare<E: Effects>(shard: &ShardServices<E>) -> Option<Diagnosis> {
    shard.extension(Latest::default).0.borrow().2.clone()
}

async fn find_without_spare(image: &MetadataImage, config: &BrokerConfig, here: NodeId) -> Option<Diagnosis> {
    image.brokers().nth(2)?;
    let default = TopicConfig::resolve(config, &Settings::new()).min_insync_replicas as usize;
    let (mut found, mut count, mut visited) = (Diagnosis::new(Kind::NoSpareReplica, here.0), 0, 0);
    for topic in image.topics() {
        let own = topic.configs.get("min.insync.replicas").and_then(|it| it.trim().parse().ok());
        let needed = own.unwrap_or(default);
        let is_pair_by_majority = |it: &PartitionImage| {
            it.replicas.len() == 2
                && it.durable.as_ref().is_some_and(|set| set.rule() != replication::AckRule::InSync)
        };
        let lacks_spare =
            |it: &&PartitionImage| (2..=needed).contains(&it.replicas.len()) || is_pair_by_majority(it);
        let partitions = topic.partitions.iter().filter(lacks_spare).count();
        if partitions > 0 && found.causes.len() < Diagnosis::CAUSES_MAX {
            let cause = match topic.partitions.iter().any(is_pair_by_majority) {
                true => "durability is majority-fsync, which needs both of two replicas".to_owned(),
                false => format!("min.insync.replicas is {needed}"),
            };
            found = found.with_cause(&topic.name, Some(&topic.name), &cause);
        }
        (count, visited) = (count + partitions as u64, visited + topic.partitions.len());
        if visited >= VISITED_AT_ONCE {
            visited = 0;
            yield_now().await;
        }
    }
    (count > 0).then(|| found.with_count(count))
}

/// A broker that is `alone` serves before its registration is committed.
async fn of_image(image: &MetadataImage, alone: Option<NodeId>) -> Outline {
    let is_up = |node: NodeId| Some(node) == alone || image.broker(node).is_some_and(|it| !it.is_fenced);
    let brokers = || image.brokers().map(|broker| broker.id);
    let down = brokers().filter(|node| !is_up(*node)).map(|node| node.0);
    let draining = brokers().filter(|node| is_up(*node) && is_draining(image, *node)).map(|node| node.0);
    let (mut outline, mut visited) = (Outline::new(brokers().count(), down.collect(), draining.collect()), 0);
    for topic in image.topics() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let state = state_of(partition, |node| is_up(node) && !image.is_replica_lost(partition, node));
            outline.add(&topic.name, index, state, partition.replicas.iter().map(|node| node.0));
            visited += 1;
            if visited % VISITED_AT_ONCE == 0 {
                yield_now().await;
            }
        }
    }
    outline
}

/// A leader that is down keeps its place if there is no other replica.
fn state_of(partition: &PartitionImage, is_online: impl Fn(NodeId) -> bool) -> PartitionOutline {
    let is_added = |node: &NodeId| partition.moves.as_ref().is_some_and(|it| it.adding.contains(node));
    let is_missing = |node: &NodeId| !(is_added(node) || partition.isr.contains(node) && is_online(*node));
    if !is_online(partition.leader) {
        PartitionOutline::Leaderless
    } else if !partition.replicas.iter().any(is_missing) {
        PartitionOutline::InSync
    } else if partition.replicas.iter().all(|node| is_online(*node)) {
        PartitionOutline::CatchingUp
    } else {
        PartitionOutline::LacksReplica
    }
}

/// Whether the operator keeps `millrace.version` below what this release supports.
pub(super) fn is_level_held_back<E: Effects>(shard: &ShardServices<E>) -> bool {
    let (image, version) = (shard.image(), FEATURES.iter().find(|it| it.name == "millrace.version"));
    image.is_level_held(&shard.config()) && version.is_some_and(|it| image.level_of(it) < *it.supported.end())
}

/// The cluster's figures for the metrics; `None` on shards without a controller.
pub(crate) async fn cluster_stats<E: Effects>(shard: &ShardServices<E>) -> Option<ClusterStats> {
    let controller = shard.controller.as_ref()?;
    // Only the active controller reports this figure, which takes a pass over all partitions after each change.
    let leaderless = if controller.leads() { outline(shard).await.leaderless() } else { 0 };
    let (progress, image, is_controller) =
        (controller.current_log_progress(), shard.image(), controller.leads());
    let is_broker = shard.config().quorum().role != NodeRole::Controller;
    let count = |value: i64| u64::try_from(value).unwrap_or(0);
    Some(ClusterStats {
        is_controller,
        has_controller: is_controller || controller.is_alone() || progress.leader.is_some(),
        is_fenced: is_broker
            && !controller.is_alone()
            && image.broker(shard.identity.node_id).is_none_or(|broker| broker.is_fenced),
        term: count(progress.leader_epoch.0.into()),
        committed: count(progress.high_watermark.0),
        log_end: count(progress.log_end.0),
        brokers: image.brokers().count() as u64,
        fenced_brokers: image.brokers().filter(|broker| broker.is_fenced).count() as u64,
        unserved_partitions: if is_controller { leaderless as u64 } else { 0 },
    })
}
