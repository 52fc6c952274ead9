//! What a broker tells of its cluster: who decides, and what nobody serves.

use std::sync::Arc;

use model::NodeId;
use runtime::{Effects, yield_now};

use crate::config::NodeRole;
use crate::metadata::MetadataImage;
use crate::metrics::ClusterStats;
use crate::shard::services::ShardServices;

/// Partitions that are looked at between two yields.
const LOOKED_AT_ONCE: usize = 1_000;

/// Looks at the cluster, now and then.
#[derive(Default)]
pub(super) struct ClusterView {
    /// The image that was looked through last, and what nobody serves in it.
    unserved: Option<(Arc<MetadataImage>, u64)>,
}

impl ClusterView {
    /// What there is to tell; nothing on shards without a controller. The active one looks through all partitions when an image
    /// is new.
    pub(super) async fn look<E: Effects>(&mut self, shard: &ShardServices<E>) -> Option<ClusterStats> {
        let controller = shard.controller.as_ref()?;
        let (progress, image) = (controller.current_log_progress(), shard.image());
        let is_controller = controller.leads();
        let here = shard.identity.node_id;
        let is_broker = shard.config().quorum().role != NodeRole::Controller;
        if !is_controller {
            self.unserved = None;
        } else if self.unserved.as_ref().is_none_or(|(seen, _)| !Arc::ptr_eq(seen, &image)) {
            self.unserved = Some((Arc::clone(&image), unserved_partitions(&image, here).await));
        }
        let count = |value: i64| u64::try_from(value).unwrap_or(0);
        Some(ClusterStats {
            is_controller,
            has_controller: is_controller || progress.leader.is_some(),
            is_fenced: is_broker
                && !controller.is_alone()
                && image.broker(here).is_none_or(|broker| broker.is_fenced),
            term: count(progress.leader_epoch.0.into()),
            committed: count(progress.high_watermark.0),
            log_end: count(progress.log_end.0),
            brokers: image.brokers().count() as u64,
            fenced_brokers: image.brokers().filter(|broker| broker.is_fenced).count() as u64,
            unserved_partitions: self.unserved.as_ref().map_or(0, |(_, count)| *count),
        })
    }
}

/// Partitions without a leader, or with one that is down: where there is no other replica, it keeps its place.
async fn unserved_partitions(image: &MetadataImage, here: NodeId) -> u64 {
    let serves = |node: NodeId| node == here || image.broker(node).is_some_and(|broker| !broker.is_fenced);
    let (mut unserved, mut looked_at) = (0, 0);
    for topic in image.topics() {
        for partition in topic.partition_ids().filter_map(|id| topic.partition(id)) {
            let leader = partition.leader;
            unserved += u64::from(!serves(leader) || image.is_replica_lost(partition, leader));
            looked_at += 1;
            if looked_at % LOOKED_AT_ONCE == 0 {
                yield_now().await;
            }
        }
    }
    unserved
}
