//! Copies a shard's counters to the board that the admin listener reads, once a second.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::TopicId;
use runtime::executor::ExecutorStats;
use runtime::hash::HashMap;
use runtime::{Clock, Effects, yield_now};
use storage::{LogDirStats, StorageStats};

use crate::metrics::{
    ApiStats, ErrorStats, OfflineStats, PartitionStats, Readiness, ReplicationStats, ShardStats, StatsBoard,
    StatsSource, TOPICS_MAX, TopicStats,
};
use crate::node::cluster_view::ClusterView;
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// How old published statistics may get.
const INTERVAL: Duration = Duration::from_secs(1);

/// Offline partitions that are named with their reason.
const OFFLINE_NAMED_MAX: usize = 10;

/// How often readiness follows the broker's standing in its cluster.
const READINESS_INTERVAL: Duration = Duration::from_millis(250);

/// Declare the broker ready, and withdraw that while its cluster refuses it or its disk is stalled; call on shard 0 when the logs
/// are open. What the start has found is published first, so that the first answer of `/health/ready` includes it.
///
/// A member of a cluster knows all its partitions only when it has caught up with the metadata. It becomes ready in the background,
/// after waiting for that as long as its clients do.
pub async fn announce_ready<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    board: &Arc<StatsBoard>,
    readiness: &Readiness,
) {
    let Some(controller) = shard.controller.clone() else { return };
    let is_alone = controller.is_alone();
    if is_alone {
        publish_health(shard, board).await;
        readiness.set(true);
    }
    let (services, board, readiness) = (Rc::clone(shard), Arc::clone(board), readiness.clone());
    shard.effects.spawn(async move {
        if !is_alone {
            let caught_up = |shard: Rc<ShardServices<E>>| async move {
                shard.replicas.up_to_date().await;
                shard.replicas.log_changes_done().await;
            };
            services.call_all(caught_up).await;
            publish_health(&services, &board).await;
        }
        let has_peers = controller.others().await.is_ok();
        while has_peers && !services.stopping() && !controller.is_leaving() {
            readiness.set(controller.is_available());
            services.effects.clock().sleep(READINESS_INTERVAL).await;
        }
    });
}

/// Refresh what `/health/ready` reads, ahead of the next regular publication.
async fn publish_health<E: Effects>(shard: &ShardServices<E>, board: &StatsBoard) {
    let cluster = ClusterView::default().look(shard).await;
    let (storage, log_dirs) = shard.logs.stats_with_sizes().await;
    let published = board.snapshot().swap_remove(shard.index);
    let stats = ShardStats { offline: offline(shard), cluster, storage, log_dirs, ..published };
    while !board.publish(stats.clone()) {
        yield_now().await;
    }
}

/// Publish until the broker stops.
pub async fn publish<E: Effects>(
    shard: Rc<ShardServices<E>>,
    read_cache_bytes: u64,
    board: Arc<StatsBoard>,
    executor: impl Fn() -> ExecutorStats,
) {
    let (mut traffic, mut cluster) = (TrafficTotals::default(), ClusterView::default());
    shard.effects.spawn(crate::partitions::lag::watch(Rc::clone(&shard)));
    while !shard.stopping() {
        let told = traffic.gather(&shard).await;
        let cluster = cluster.look(&shard).await;
        let storage = shard.logs.stats_with_sizes().await;
        board
            .publish(ShardStats { cluster, ..snapshot(&shard, read_cache_bytes, executor(), storage, told) });
        board.publish_commit_interval(shard.index, shard.logs.commit_interval());
        let clock = shard.effects.clock();
        clock.sleep(INTERVAL).await;
    }
}

fn snapshot<E: Effects>(
    shard: &ShardServices<E>,
    read_cache_bytes: u64,
    executor: ExecutorStats,
    (storage, log_dirs): (StorageStats, Vec<LogDirStats>),
    told: Told,
) -> ShardStats {
    let stats = &shard.stats;
    let requests =
        stats.latencies().into_iter().map(|(key, latency)| ApiStats { api: key.name(), latency }).collect();
    let errors = stats.errors().into_iter();
    let errors = errors.map(|(key, code, count)| ErrorStats { api: key.name(), error: code.name(), count });
    ShardStats {
        shard: shard.index,
        requests,
        errors: errors.collect(),
        throttle_times: stats.throttle_times().iter().map(|(quota, time)| (quota.name(), *time)).collect(),
        received_bytes: stats.received_bytes.get(),
        sent_bytes: stats.sent_bytes.get(),
        produced_bytes: stats.produced_bytes.get(),
        produced_batches: stats.produced_batches.get(),
        produced_records: stats.produced_records.get(),
        fetched_bytes: stats.fetched_bytes.get(),
        connections: stats.connections.get(),
        connections_accepted: stats.accepted.get(),
        connections_rejected: stats.rejected.get(),
        mesh_messages: shard.calls.sent(),
        memory_used_bytes: memory_used_bytes(shard) as u64,
        memory_budget_bytes: shard.config().memory_per_shard_bytes() as u64 + read_cache_bytes,
        storage,
        log_dirs,
        executor,
        topics: told.topics,
        topics_omitted: shard.image().topic_count().saturating_sub(TOPICS_MAX) as u64,
        partitions: told.partitions,
        partitions_max: shard.config().metrics_partitions_max(),
        groups: shard.coordinators.groups.count() as u64,
        groups_bytes: shard.coordinators.group_memory.used_bytes() as u64,
        metadata_bytes: shard.image().bytes() as u64,
        connections_refused: stats.refused.get(),
        offline: offline(shard),
        replication: told.replication,
        cluster: None,
        lags: stats.lags.borrow().clone(),
        clients: stats.clients.borrow_mut().current(shard.effects.clock().now()),
    }
}

/// The broker's offline partitions, which one shard tells.
fn offline<E: Effects>(shard: &ShardServices<E>) -> OfflineStats {
    if shard.index != 0 {
        return OfflineStats::default();
    }
    let offline = shard.replicas.offline();
    let some = offline.some(OFFLINE_NAMED_MAX);
    let some = some.into_iter().map(|partition| format!("{}: {}", partition.name, partition.reason));
    OfflineStats { count: offline.count() as u64, some: some.collect() }
}

/// What the shard has, with what it keeps to use it again.
fn memory_used_bytes<E: Effects>(shard: &ShardServices<E>) -> usize {
    shard.effects.buffers().mapped_bytes()
        + shard.fetch_memory.copied_bytes()
        + shard.request_memory.used_bytes()
        + shard.sessions.borrow().bytes()
}

/// What is told of topics and partitions.
struct Told {
    topics: Vec<TopicStats>,
    partitions: Vec<PartitionStats>,
    replication: ReplicationStats,
}

/// Bytes produced to and fetched from the topics of a shard since its start.
#[derive(Default)]
struct TrafficTotals {
    by_topic: HashMap<TopicId, (u64, u64)>,
}

impl TrafficTotals {
    /// Add what has passed since the last call, and forget topics that are gone. Yield what is here of the first topics by
    /// name, which are the same on all shards, and the first partitions of topics that are not internal, if any are asked for.
    /// All of it comes from one walk over the partitions, beside which others go on.
    async fn gather<E: Effects>(&mut self, shard: &ShardServices<E>) -> Told {
        let partitions_max = shard.config().metrics_partitions_max();
        let image = shard.image();
        let end = image.topics().nth(TOPICS_MAX).map(|topic| &topic.name);
        let is_told = |name: &Arc<str>| end.is_none_or(|end| name < end);
        let mut topics: BTreeMap<Arc<str>, TopicStats> = BTreeMap::new();
        let (mut partitions, mut replication) = (BTreeSet::new(), shard.replicas.stats.counted());
        let gather_one = |partition: &Partition<E>| {
            partition.add_standing(&mut replication);
            let produced = partition.produced_bytes.take();
            if produced > 0 {
                self.by_topic.entry(partition.topic_id).or_default().0 += produced;
            }
            if is_told(&partition.name.topic) {
                let topic = topics.entry(Arc::clone(&partition.name.topic)).or_default();
                topic.partitions += 1;
                topic.log_bytes += partition.log.size_bytes();
            }
            let is_internal = || image.topic_by_id(partition.topic_id).is_none_or(|topic| topic.internal);
            if partitions_max > 0 && !is_internal() {
                partitions.insert(partition_stats(shard.index, partition));
                if partitions.len() > partitions_max {
                    partitions.pop_last();
                }
            }
        };
        shard.replicas.for_each(gather_one).await;
        for (topic, fetched) in shard.stats.take_fetched() {
            self.by_topic.entry(topic).or_default().1 += fetched;
        }
        // A topic may have been created and read from beside the walk.
        let image = shard.image();
        self.by_topic.retain(|id, _| image.topic_by_id(*id).is_some());
        for (id, (produced, fetched)) in &self.by_topic {
            if let Some(topic) = image.topic_by_id(*id).filter(|topic| is_told(&topic.name)) {
                let topic = topics.entry(Arc::clone(&topic.name)).or_default();
                (topic.produced_bytes, topic.fetched_bytes) = (*produced, *fetched);
            }
        }
        let named = |(name, stats): (Arc<str>, _)| TopicStats { topic: name.to_string(), ..stats };
        let (topics, partitions) = (topics.into_iter().map(named), partitions.into_iter());
        Told { topics: topics.collect(), partitions: partitions.collect(), replication }
    }
}

fn partition_stats<E: Effects>(shard: usize, partition: &Partition<E>) -> PartitionStats {
    PartitionStats {
        topic: Arc::clone(&partition.name.topic),
        partition: partition.name.partition.0,
        shard,
        log_start: partition.log.log_start_offset().0,
        high_watermark: partition.high_watermark().0,
        log_end: partition.log.log_end_offset().0,
    }
}
