//! The start of a node: opens the log directories, then the logs on all shards, then the listeners.

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context;
use model::{BrokerEpoch, TopicId, TopicPartition};
use replication::link::Identity;
use runtime::hash::HashMap;
use runtime::mesh::{MeshPort, mesh};
use runtime::{Clock, Effects, Monotonic};
use storage::{
    LOCK_PATIENCE, LogDirOptions, LogDirPlaces, LogDirs, LogManagerOptions, LogManagers, PRODUCER_BYTES,
};

use crate::config::memory_plan::BESIDE_SHARE;
use crate::config::{BrokerConfig, NodeRole, PartitionShards, millis};
use crate::controller::Controller;
use crate::kafka::listening::listen;
use crate::listeners::connections::close_idle;
use crate::logging::Loggers;
use crate::mesh::placement::Placement;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::node::cache_shares::{self, CACHED_APPENDS_MAX};
use crate::node::join::{Origin, find_origin, forget_joining, warn_of_unused_settings};
use crate::node::metadata_repair::{self, MetadataStart};
use crate::node::presence::be_present;
use crate::node::shard::{CallPorts, Shard, Shared};
use crate::node::{dedicated_controller, registration, replica_places, unknown_logs};
use crate::shard::services::ShardServices;

/// What every shard is started with.
#[derive(Clone)]
pub struct StartOptions {
    /// The broker's static settings.
    pub config: Arc<BrokerConfig>,
    /// The addresses to listen on, one for each of the configured listeners, then that of the controller listener of a combined node.
    pub listen: Vec<SocketAddr>,
    /// Whether the data directory is locked; off under simulation.
    pub lock: bool,
    /// Descriptors that the process may have: half are for connections, half for logs.
    pub descriptors: usize,
    /// Memory of each shard that keeps what fetches read from disk.
    pub read_cache_bytes: u64,
    /// The levels of the log, which clients may change.
    pub loggers: Arc<Loggers>,
    /// Brokers of the cluster that this one is to join, if it is in none yet: hosts and ports. All may be told the same: the one that is
    /// named first begins a cluster if all are new.
    pub join: Vec<(String, u16)>,
}

/// Tells every shard how the start of shard 0 went.
pub type StartSignal = Option<Shared>;

/// A shard's meshes: for the start and for everything after it.
pub struct ShardPorts<E: Effects> {
    /// From shard 0: go, or give up.
    pub start: MeshPort<StartSignal>,
    /// Calls between shards.
    pub calls: CallPorts<E>,
}

/// The meshes of a node, one end for each shard. `capacity` is how many jobs for clients one shard may have on their way to
/// another; a full ring holds back the sender.
#[must_use]
pub fn shard_ports<E: Effects>(shards: usize, capacity: usize) -> Vec<ShardPorts<E>> {
    let starts = mesh(shards, 1).into_iter();
    let calls = mesh(shards, capacity).into_iter().zip(mesh(shards, 1));
    let calls = calls.map(|(services, node)| CallPorts { services, node });
    starts.zip(calls).map(|(start, calls)| ShardPorts { start, calls }).collect()
}

/// Open the log directories and replay the metadata: the part of the start that only shard 0 does.
///
/// # Errors
/// What is wrong with them, in words for its owner.
pub async fn start_first<E: Effects>(
    effects: E,
    options: &StartOptions,
    ports: ShardPorts<E>,
    shards: usize,
) -> anyhow::Result<Rc<Shard<E>>> {
    start_first_unless(std::future::pending(), effects, options, ports, shards).await
}

/// As [`start_first`], but give up waiting to join a cluster when `stop` completes.
pub(super) async fn start_first_unless<E: Effects>(
    stop: impl Future<Output = ()>,
    effects: E,
    options: &StartOptions,
    ports: ShardPorts<E>,
    shards: usize,
) -> anyhow::Result<Rc<Shard<E>>> {
    let mut stop = pin!(stop);
    let opened = match find_origin(&effects, options, stop.as_mut()).await {
        Ok(origin) => open_first(&effects, options, origin, shards, stop).await,
        Err(error) => Err(error),
    };
    let (shared, logs, controller, emptied) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            for target in 1..shards {
                ports.start.send(target, None).await;
            }
            return Err(error);
        }
    };
    for target in 1..shards {
        ports.start.send(target, Some(shared.clone())).await;
    }
    let shard = Shard::new(0, effects, shared, options, logs, ports.calls, Some(controller));
    shard.services.replicas.finish_deletions(emptied);
    Ok(shard)
}

/// The last part lists the emptied directories of deleted topics.
type Opened<E> = (Shared, Rc<LogManagers<E>>, Rc<Controller<E>>, Vec<(TopicId, TopicPartition)>);

async fn open_first<E: Effects>(
    effects: &E,
    options: &StartOptions,
    origin: Origin,
    shards: usize,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Opened<E>> {
    let config = &options.config;
    let Origin { node_id, admitted, is_restart, new_cluster_id: cluster_id } = origin;
    let dir_options = LogDirOptions { node_id, cluster_id, lock: options.lock.then_some(LOCK_PATIENCE) };
    let places = LogDirPlaces {
        partitions: config.log_dirs().to_vec(),
        metadata: config.metadata_log_dir().to_owned(),
        metadata_log: metadata_repair::name(),
    };
    let log_dirs = LogDirs::open(effects, &places, dir_options).await?;
    // Before the first logs are opened, which then remove what is left of deleted partitions.
    let found = log_dirs.partitions(effects).await?;
    let metadata = log_dirs.metadata();
    let (cluster_id, directory) = (metadata.cluster_id().to_owned(), metadata.directory_id());
    let mut shared = Shared {
        identity: Arc::new(Identity { cluster_id, node_id, directory }),
        log_dirs: Arc::clone(&log_dirs),
        placement: Placement::new(shards),
        offline: Arc::default(),
        quota_usage: Arc::default(),
        throttles: Arc::default(),
    };
    let logs = open_logs(effects, &shared, options).await?;
    let has_joined = admitted.is_some();
    let metadata = MetadataStart { effects, config, me: &shared.identity, logs: &logs };
    let controller = Box::pin(metadata.load(admitted, stop)).await?;
    super::securing::load_dynamic_stores(effects, config, controller.newest_own_settings()).await?;
    if has_joined {
        forget_joining(effects, config.metadata_log_dir()).await;
    }
    warn_of_unused_settings(config, &shared.identity.cluster_id, is_restart && controller.is_alone());
    if config.quorum().role == NodeRole::Controller {
        dedicated_controller::check_no_replicas(&controller.image(), node_id)?;
    } else if controller.is_alone() {
        // What this node finds to be so, with nobody to ask.
        registration::serve_alone(effects, config, node_id, &log_dirs, &controller).await?;
        replica_places::settle(effects, node_id, &log_dirs, &found, &controller).await?;
    }
    let image = controller.image();
    let emptied = if controller.is_alone() {
        Box::pin(unknown_logs::sort_out(effects, node_id, &logs, &found, &image)).await
    } else {
        Vec::new()
    };
    let dynamic =
        BrokerConfig::with_dynamic(config, &image.broker_configs(None), &image.broker_configs(Some(node_id)));
    shared.placement = place_chosen(dynamic.as_ref().unwrap_or(config).partition_shards(), &image, shards);
    Ok((shared, logs, controller, emptied))
}

/// The placement with what the settings choose, as far as there are such partitions and shards: with fewer cores, or without a
/// topic, a broker starts all the same.
fn place_chosen(chosen: &PartitionShards, image: &MetadataImage, shards: usize) -> Placement {
    let mut placed = HashMap::default();
    for (partition, shard) in chosen {
        let topic = image.topic(&partition.topic).filter(|it| it.has_partition(partition.partition));
        match topic {
            Some(topic) if *shard < shards => {
                placed.insert((topic.id, partition.partition), *shard);
            }
            Some(_) => tracing::warn!(
                %partition, shard, shards, "millrace.partition.shards names a shard that does not exist"
            ),
            None => tracing::warn!(
                %partition, "millrace.partition.shards names a partition that does not exist yet"
            ),
        }
    }
    Placement::with_chosen(shards, placed)
}

/// Say how many logs a killed broker was writing to: each line of its own is for those who look for it (debug).
fn tell_of_unfinished(partitions: impl Iterator<Item = TopicPartition>) {
    let unfinished: Vec<String> = partitions.map(|tp| tp.dir_name()).collect();
    if !unfinished.is_empty() {
        tracing::info!(
            partitions = unfinished.len(),
            first = first_of(&unfinished),
            "truncated incomplete writes; none of them was acknowledged"
        );
    }
}

pub(super) fn first_of(partitions: &[String]) -> String {
    partitions[..partitions.len().min(NAMED_MAX)].join(", ")
}

async fn open_logs<E: Effects>(
    effects: &E,
    shared: &Shared,
    options: &StartOptions,
) -> anyhow::Result<Rc<LogManagers<E>>> {
    let (config, shards) = (&options.config, shared.placement.shards());
    let logs = LogManagers::open(
        effects.clone(),
        Arc::clone(&shared.log_dirs),
        log_manager_options(options, shards),
    )
    .await?;
    logs.limit_commit_interval(config.commit_interval_max());
    // Up to half of a journal's data stays in memory, and a start after a crash reads all of it.
    let mut journal_bytes_max = (config.memory_per_shard_bytes() / logs.all().len().max(1)) as u64;
    if config.is_set("millrace.journal.bytes.per.shard") {
        journal_bytes_max = journal_bytes_max.min(config.journal_bytes_per_shard());
    }
    for directory in logs.all() {
        directory.share_journal(shards, journal_bytes_max.saturating_mul(shards as u64));
        directory.set_device_limits(config.disk_bytes_per_s(), config.disk_operations_per_s());
        directory.cache_appends(CACHED_APPENDS_MAX / (shards * logs.all().len()) as u64);
    }
    Ok(logs)
}

fn log_manager_options(options: &StartOptions, shards: usize) -> LogManagerOptions {
    let config = &options.config;
    let defaults = LogManagerOptions::default();
    let files = options.descriptors / 2 / shards.max(1);
    LogManagerOptions {
        sealed_read: config.sealed_read(),
        // A sealed segment has up to two files open; the rest is for what is written beside the logs.
        active_open_max: defaults.active_open_max.min(files / 8 * 3),
        sealed_open_max: defaults.sealed_open_max.min(files / 8),
        // The rest of the budget is for what comes in and for reads of old data.
        append_bytes_max: config.memory_per_shard_bytes() / 2,
        read_cache_bytes: options.read_cache_bytes,
        retention_check_ms: millis(config.retention_check_interval()),
        checkpoint_bytes: config.checkpoint_bytes(),
        checkpoint_ms: millis(config.checkpoint_interval()),
        producer_expiry_check_ms: millis(config.producer_expiry_check_interval()),
        producers_max: config.memory_per_shard_bytes() / BESIDE_SHARE / PRODUCER_BYTES,
        unlink_pause: config.unlink_pause(),
        journal_bytes: config.journal_bytes_per_shard(),
        ..config.to_log_manager_options(shards)
    }
}

/// Wait for shard 0 and start another shard.
///
/// # Errors
/// `None` if shard 0 gave up; else what went wrong here.
pub async fn start_other<E: Effects>(
    index: usize,
    effects: E,
    options: &StartOptions,
    ports: ShardPorts<E>,
) -> anyhow::Result<Option<Rc<Shard<E>>>> {
    let (_, shared) = ports.start.recv().await;
    let Some(shared) = shared else { return Ok(None) };
    let logs = open_logs(&effects, &shared, options).await?;
    Ok(Some(Shard::new(index, effects, shared, options, logs, ports.calls, None)))
}

/// Open all partitions on all shards, then all listeners; run on shard 0.
///
/// # Errors
/// An address that cannot be listened on.
pub async fn bring_up<E: Effects>(
    shard: &Rc<Shard<E>>,
    options: &StartOptions,
) -> anyhow::Result<Vec<SocketAddr>> {
    let services = &shard.services;
    let controller = services.controller.as_ref().context("only shard 0 brings the broker up")?;
    open_replicas(shard, controller, options).await;
    if controller.is_alone() {
        Box::pin(super::kafka_shares::import(services)).await?;
    }
    let bound = open_listeners(shard, options).await?;
    if options.config.quorum().role == NodeRole::Broker {
        controller.set_broker_only();
    }
    services.effects.spawn(Rc::clone(controller).run(Rc::clone(services)));
    services.effects.spawn(Rc::clone(controller).tend_quorum(Rc::clone(services)));
    services.effects.spawn(Rc::clone(controller).tend_brokers(Rc::clone(services)));
    services.effects.spawn(Rc::clone(controller).tend_partitions(Rc::clone(services)));
    services.effects.spawn(Rc::clone(controller).observe());
    services.effects.spawn(super::rollback::run(Rc::clone(services), Rc::clone(controller)));
    crate::backup::start(services, controller, options.join.len());
    let is_broker = options.config.quorum().role != NodeRole::Controller;
    if is_broker {
        services.effects.spawn(be_present(Rc::clone(shard), bound.clone(), controller.is_alone()));
        services.effects.spawn(cache_shares::run(Rc::clone(shard)));
        services.effects.spawn(super::load_reports::report_load(Rc::clone(services), Rc::clone(controller)));
    } else {
        services.effects.spawn(dedicated_controller::run(
            Rc::clone(services),
            Rc::clone(controller),
            bound.clone(),
        ));
    }
    if is_broker && services.placement.shards() > 1 {
        services.effects.spawn(super::partition_moves::run(Rc::clone(services)));
    }
    let close_idle = |shard: Rc<Shard<E>>| async move {
        let (services, connections) = (Rc::clone(&shard.services), Rc::clone(&shard.connections));
        shard.services.effects.spawn(close_idle(services, connections));
    };
    shard.call_all(close_idle).await;
    if is_broker && controller.is_alone() {
        registration::record(services, controller);
    }
    Ok(bound)
}

/// A shard opens all its Kafka listeners in one turn. So once one of them answers a health check, none refuses connections.
async fn open_listeners<E: Effects>(
    shard: &Rc<Shard<E>>,
    options: &StartOptions,
) -> anyhow::Result<Vec<SocketAddr>> {
    // The first shard chooses a port for port 0, and the others join it.
    let mut bound = options.listen.clone();
    for target in 0..shard.services.placement.shards() {
        let (config, configured) = (Arc::clone(&options.config), options.listen.clone());
        let open = move |shard: Rc<Shard<E>>| async move {
            shard.services.effects.clock().coalesce_wakeups(config.wakeup_interval());
            let listeners = config.opened_listeners().zip(&configured).zip(bound);
            let opened = listeners.map(|((listener, wanted), address)| {
                // Else clients of an IPv4 listener on the same port could end up with this one.
                let shares = |other: &SocketAddr| other.is_ipv4() && other.port() == wanted.port();
                let v6_only = wanted.is_ipv6() && wanted.port() != 0 && configured.iter().any(shares);
                listen(&shard.services, &shard.connections, Arc::from(&*listener.name), address, v6_only)
                    .map_err(|error| anyhow::anyhow!("cannot listen on {address}: {error}"))
            });
            opened.collect::<anyhow::Result<Vec<_>>>()
        };
        bound = shard.call(target, open).await?;
    }
    Ok(bound)
}

/// Give all shards the first image. With many partitions on a single broker, their logs go on opening in the background.
async fn open_replicas<E: Effects>(shard: &Rc<Shard<E>>, controller: &Controller<E>, options: &StartOptions) {
    let services = &shard.services;
    let image = controller.image();
    let everything = Arc::new(MetadataDelta::everything(&image));
    let partitions = image.partition_count();
    if !controller.is_alone() {
        // It will register: what the image says was of its last life.
        let wait = |shard: Rc<Shard<E>>| async move {
            shard.services.replicas.await_registration(BrokerEpoch(i64::MAX));
        };
        shard.call_all(wait).await;
    }
    let began = services.effects.clock().now();
    let defers = controller.is_alone() && partitions > options.config.start_eager_partitions_max();
    services
        .call_all(move |shard| {
            if defers {
                shard.replicas.defer_next_image();
            }
            let (image, everything) = (Arc::clone(&image), Arc::clone(&everything));
            shard.apply_image(image, &everything)
        })
        .await;
    // One of several does that when it has registered.
    services.call_all(|shard| Rc::clone(&shard.replicas).tidy_moves()).await;
    let report = report_opened(Rc::clone(services), partitions, began);
    if defers {
        tracing::info!(partitions, "opening logs in the background");
        services.effects.spawn(report);
    } else {
        report.await;
    }
}

/// Log what the start has found, once all logs are open.
async fn report_opened<E: Effects>(services: Rc<ShardServices<E>>, partitions: usize, began: Monotonic) {
    services.call_all(|shard| async move { shard.replicas.all_opened().await }).await;
    let dirs = services.logs.dirs().all();
    if partitions > 0 && !services.stopping() {
        let took_ms = services.effects.clock().now().since(began).as_millis();
        let clean = dirs.iter().all(|dir| dir.was_flushed());
        tracing::info!(partitions, clean, took_ms, "logs opened");
    }
    tell_of_unfinished(dirs.iter().flat_map(|dir| dir.take_unfinished()));
}

/// Partitions that a line of the start names.
const NAMED_MAX: usize = 10;
