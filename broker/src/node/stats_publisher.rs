//! Copies a shard's counters to the board that the admin listener reads, once a second.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::select;
use model::TopicId;
use runtime::executor::ExecutorStats;
use runtime::hash::HashMap;
use runtime::{Clock, Effects, yield_now};
use storage::{LogDirStats, StorageStats};

use crate::config::NodeRole;
use crate::diagnosis::{self, Census, MetricsSource, cluster_stats, offline};
use crate::metadata::MetadataImage;
use crate::metrics::{
    AmqpCounters, ApiStats, ErrorStats, Flow, MqttCounters, PartitionStats, Readiness, Recent,
    ReplicationStats, ShardExtras, ShardStats, StatsBoard, StatsSource, TOPICS_MAX, Tick, TopicStats,
};
use crate::node::health_watch::{self, HealthWatch};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// How old published statistics may get.
const INTERVAL: Duration = Duration::from_secs(1);

/// Free buffer memory that goes back to the kernel in each interval. A hypervisor that reclaims freed pages can stop the disk meanwhile, for
/// tens of milliseconds if a deleted topic's chunks all go at once.
const TRIMMED_BYTES: usize = 2 << 20;

/// Flows that are added up between two yields.
const FLOWS_AT_ONCE: usize = 1_000;

/// How often readiness follows the broker's standing in its cluster.
const READINESS_INTERVAL: Duration = Duration::from_millis(250);

/// Declare the broker ready, and withdraw that while its cluster refuses it or its disk is stalled; call on shard 0 when the logs
/// are open. What the start has found is published first, so that the first answer of `/health/ready` includes it.
///
/// A member of a cluster knows all its partitions only when it has caught up with the metadata. It becomes ready in the background,
/// after waiting for that as long as its clients do. So does a single broker that opens its logs in the background.
pub async fn announce_ready<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    board: &Arc<StatsBoard>,
    readiness: &Readiness,
) {
    let Some(controller) = shard.controller.clone() else { return };
    super::admin_access::start_publishing(shard, board);
    shard.extension(|| MetricsSource(Arc::clone(board), readiness.clone()));
    let is_alone = controller.is_alone();
    let deferred = shard.call_all(|shard| async move { shard.replicas.deferred_count() }).await;
    let is_ready = is_alone && deferred.iter().all(|count| *count == 0);
    if is_ready {
        publish_health(shard, board).await;
        readiness.set(true);
    }
    let (services, board, readiness) = (Rc::clone(shard), Arc::clone(board), readiness.clone());
    shard.effects.spawn(async move {
        if !is_ready {
            let caught_up = |shard: Rc<ShardServices<E>>| async move {
                shard.replicas.all_opened().await;
                shard.replicas.up_to_date().await;
                shard.replicas.log_changes_done().await;
            };
            // A dedicated controller never registers, so for it this is only a timeout.
            let all_caught_up = pin!(services.call_all(caught_up));
            if services.config().quorum().role == NodeRole::Controller {
                select(all_caught_up, pin!(until_caught_up(&services))).await;
            } else {
                all_caught_up.await;
            }
            publish_health(&services, &board).await;
            if is_alone && !services.stopping() && !controller.is_leaving() {
                readiness.set(true);
            }
        }
        let has_peers = controller.others().await.is_ok();
        while has_peers && !services.stopping() && !controller.is_leaving() {
            readiness.set(controller.is_available() && !services.replicas.is_restoring());
            services.effects.clock().sleep(READINESS_INTERVAL).await;
        }
    });
}

async fn until_caught_up<E: Effects>(shard: &ShardServices<E>) {
    while !super::admin_access::has_caught_up(shard) {
        shard.effects.clock().sleep(READINESS_INTERVAL).await;
    }
}

/// Refresh what `/health/ready` reads, ahead of the next regular publication.
async fn publish_health<E: Effects>(shard: &Rc<ShardServices<E>>, board: &StatsBoard) {
    board.publish_assessment(Box::pin(diagnosis::assess(shard, Census::Fresh)).await);
    let cluster = cluster_stats(shard).await;
    let (storage, log_dirs) = shard.logs.stats_with_sizes().await;
    let published = board.snapshot().swap_remove(shard.index);
    let stats = ShardStats { offline: offline(shard), cluster, storage, log_dirs, ..published };
    while !board.publish(stats.clone()) {
        yield_now().await;
    }
}

/// Keep the list of problems current until the broker stops; run on shard 0. Without a `board` it is only read on request.
pub(super) async fn watch_health<E: Effects>(shard: Rc<ShardServices<E>>, board: Option<Arc<StatsBoard>>) {
    let mut watch = HealthWatch::default();
    while !shard.stopping() {
        watch.review(&shard).await;
        if let Some(board) = &board {
            board.publish_assessment(diagnosis::assess(&shard, Census::Last).await);
        }
        shard.effects.clock().sleep(health_watch::INTERVAL).await;
    }
}

/// Publish until the broker stops, and trim the buffer pool on the same timer.
pub async fn publish<E: Effects>(
    shard: Rc<ShardServices<E>>,
    _initial_cache_bytes: u64,
    board: Arc<StatsBoard>,
    executor: impl Fn() -> ExecutorStats,
) {
    let mut traffic = TrafficTotals::default();
    let mut queues = super::queue_stats::QueuePublisher::default();
    shard.effects.spawn(crate::partitions::lag::watch(Rc::clone(&shard)));
    shard.effects.spawn(crate::console::record_queues(Rc::clone(&shard)));
    if shard.index == 0 {
        shard.effects.spawn(watch_health(Rc::clone(&shard), Some(Arc::clone(&board))));
    }
    let started = shard.effects.clock().now();
    while !shard.stopping() {
        let (told, flows) = traffic.gather(&shard).await;
        let cluster = cluster_stats(&shard).await;
        let storage = shard.logs.stats_with_sizes().await;
        let stats = ShardStats { cluster, ..snapshot(&shard, executor(), storage, told) };
        let extras = ShardExtras {
            commit_interval: shard.logs.commit_interval(),
            connections_moved: shard.stats.connections_moved(),
            partitions_moved: shard.stats.partitions_moved(),
            logs_deferred: shard.replicas.deferred_count() as u64,
            repair: crate::partitions::repair::stats(&shard),
            scrub: crate::partitions::scrub::stats(&shard),
            tiers: crate::tiers::stats(&shard),
            cpu_time: shard.effects.cpu_time(),
        };
        remember(&shard, &stats, shard.effects.clock().now().since(started), extras.cpu_time, flows);
        board.publish(stats);
        board.publish_extras(shard.index, extras);
        if let Some(controller) = &shard.controller {
            board.publish_balancer(controller.balancer_status());
            board.publish_links(crate::mirrors::stats(&shard));
        }
        queues.publish(&shard, &board).await;
        shard.effects.buffers().trim(TRIMMED_BYTES);
        let clock = shard.effects.clock();
        clock.sleep(INTERVAL).await;
    }
}

/// Add to the history that the console shows.
fn remember<E: Effects>(
    shard: &ShardServices<E>,
    stats: &ShardStats,
    uptime: Duration,
    cpu: Duration,
    flows: Vec<Flow>,
) {
    let (amqp, mqtt) =
        (shard.existing_extension::<AmqpCounters>(), shard.existing_extension::<MqttCounters>());
    let tick = Tick {
        uptime,
        unix_s: shard.effects.clock().unix_ms() / 1_000,
        cpu,
        disks: shard.logs.all().iter().map(|manager| manager.stats()).collect(),
        amqp: amqp.as_deref(),
        mqtt: mqtt.as_deref(),
        flows,
    };
    shard.extension(RefCell::<Recent>::default).borrow_mut().record(stats, tick);
}

fn snapshot<E: Effects>(
    shard: &ShardServices<E>,
    executor: ExecutorStats,
    (storage, log_dirs): (StorageStats, Vec<LogDirStats>),
    told: Told,
) -> ShardStats {
    let stats = &shard.stats;
    let read_cache_bytes: u64 = shard.logs.all().iter().map(|it| it.cache_usage().size).sum();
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
    /// The image whose topics `by_topic` was last compared with.
    pruned_for: Weak<MetadataImage>,
}

impl TrafficTotals {
    /// Add what has passed since the last call, and forget topics that are gone. Return what is here of the first topics by
    /// name, which are the same on all shards, and the first partitions of topics that are not internal, if any are asked for.
    async fn gather<E: Effects>(&mut self, shard: &ShardServices<E>) -> (Told, Vec<Flow>) {
        let replication = shard.replicas.take_census().await;
        diagnosis::note_census(shard, &replication);
        let image = shard.image();
        if !self.pruned_for.ptr_eq(&Arc::downgrade(&image)) {
            self.by_topic.retain(|id, _| image.topic_by_id(*id).is_some());
            self.pruned_for = Arc::downgrade(&image);
        }
        let mut flows = shard.replicas.take_produced();
        flows.extend(shard.stats.take_fetched_flows());
        for (count, flow) in (1..).zip(&flows) {
            let topic = flow.key.topic;
            if self.by_topic.contains_key(&topic) || image.topic_by_id(topic).is_some() {
                let (produced, fetched) = self.by_topic.entry(topic).or_default();
                *produced += flow.bytes_in;
                *fetched += flow.bytes_out;
            }
            if count % FLOWS_AT_ONCE == 0 {
                yield_now().await;
            }
        }
        let topics = image.topics().take(TOPICS_MAX).filter_map(|topic| {
            let (totals, traffic) = (shard.replicas.topic_totals(topic.id), self.by_topic.get(&topic.id));
            let (produced_bytes, fetched_bytes) = traffic.copied().unwrap_or_default();
            (totals.is_some() || traffic.is_some()).then(|| TopicStats {
                topic: topic.name.to_string(),
                partitions: totals.map_or(0, |it| it.partitions),
                log_bytes: totals.map_or(0, |it| it.log_bytes),
                produced_bytes,
                fetched_bytes,
            })
        });
        let partitions = image
            .topics()
            .filter(|topic| !topic.internal && shard.replicas.topic_totals(topic.id).is_some())
            .flat_map(|topic| topic.partition_ids().filter_map(|id| shard.replicas.hosted(topic.id, id)))
            .take(shard.config().metrics_partitions_max())
            .map(|partition| partition_stats(shard.index, &partition));
        (Told { topics: topics.collect(), partitions: partitions.collect(), replication }, flows)
    }
}

fn partition_stats<E: Effects>(shard: usize, partition: &Partition<E>) -> PartitionStats {
    PartitionStats {
        topic: Arc::clone(&partition.name.topic),
        partition: partition.name.partition.0,
        shard,
        log_start: partition.log_start().0,
        high_watermark: partition.high_watermark().0,
        log_end: partition.log.log_end_offset().0,
    }
}
