//! A whole node on one thread, for the simulator: the same start as that of a process, without locks on its directories.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use client::cluster::Severity;
use runtime::Effects;

use crate::config::{BrokerConfig, QueueProtocol};
use crate::node::shard::Shard;
use crate::node::start::{StartOptions, bring_up, shard_ports, start_first, start_other};
use crate::shard::services::ShardServices;

/// Start a node with a shard on each of `effects`, at `ip`; yield the first shard and the addresses that it listens on. `descriptors` and
/// `join` are as in [`StartOptions`]. Another shard that cannot start says so through `fail`: the others may wait for it for ever.
/// The node serves AMQP and MQTT only if their listeners are set, and has no management API.
///
/// # Errors
/// Why the first shard does not start.
///
/// # Panics
/// If there is no shard.
pub async fn start<E: Effects>(
    effects: Vec<E>,
    config: BrokerConfig,
    ip: IpAddr,
    descriptors: usize,
    join: Vec<(String, u16)>,
    fail: impl Fn(anyhow::Error) + Clone + 'static,
) -> anyhow::Result<(Rc<Shard<E>>, Vec<SocketAddr>)> {
    let config = if join.is_empty() { config } else { config.ignoring_quorum()? };
    let listen = config.opened_listeners().map(|listener| SocketAddr::new(ip, listener.port)).collect();
    let options = StartOptions {
        config: Arc::new(config),
        listen,
        lock: false,
        descriptors,
        read_cache_bytes: READ_CACHE_BYTES as u64,
        loggers: Arc::default(),
        join,
    };
    let shards = effects.len();
    // One node of a cluster has queues that are often full.
    let capacity = if options.config.node_id() == 2 { 1 } else { MESH_CAPACITY };
    let mut ends = effects.into_iter().zip(shard_ports(shards, capacity));
    let (effects, ports) = ends.next().expect("a node has a shard");
    for (index, (effects, ports)) in ends.enumerate() {
        let (options, fail) = (options.clone(), fail.clone());
        effects.clone().spawn(async move {
            match start_other(index + 1, effects, &options, ports).await {
                Ok(Some(shard)) => shard.connections.ended.notified().await,
                // The first one says why.
                Ok(None) => {}
                Err(error) => fail(error),
            }
        });
    }
    let shard = start_first(effects, &options, ports, shards).await?;
    let bound = bring_up(&shard, &options).await?;
    crate::backup::until_restored(&shard.services, || {}).await?;
    for queues in options.config.queue_listeners() {
        if queues.kind.protocol != QueueProtocol::Management && !queues.is_optional {
            super::queues::listen(&shard, queues.kind, SocketAddr::new(ip, queues.listener.port)).await?;
        }
    }
    Ok((shard, bound))
}

/// Have the nodes that start on this thread use these buckets in place of those that their settings name.
pub fn use_buckets(buckets: Option<(crate::tiers::Buckets, tiering::Layout)>) {
    crate::tiers::SIMULATED.set(buckets);
}

/// Start the task that finds problems which show only over time, unless it runs already. A process starts it by itself.
pub fn watch_health<E: Effects>(shard: &Rc<ShardServices<E>>) {
    struct Watched;
    shard.extension(|| {
        shard.effects.spawn(super::stats_publisher::watch_health(Rc::clone(shard), None));
        Watched
    });
}

/// What `millrace cluster` would report through this broker: the code and a description of each problem that is more than a notice.
pub async fn problems<E: Effects>(shard: &Rc<ShardServices<E>>) -> Vec<(String, String)> {
    let problems = crate::diagnosis::of_cluster(shard, &[]).await.problems.into_iter();
    let serious = problems.filter(|problem| problem.severity != Severity::Notice);
    serious.map(|it| (it.kind.clone(), format!("{} {:?}", it.summary, it.cause_lines()))).collect()
}

/// Whether this node believes that its metadata log or a directory went back in time. Only shard 0 knows.
#[must_use]
pub fn suspects_rollback<E: Effects>(shard: &ShardServices<E>) -> bool {
    let generations = shard.controller.as_ref().and_then(|controller| controller.generations());
    generations.is_some_and(|it| {
        let check = it.check();
        check.has_lost_metadata() || check.rolled_back().next().is_some()
    })
}

/// Memory of each shard that keeps what was read from disk.
pub const READ_CACHE_BYTES: usize = 1 << 20;

/// Jobs for clients that a shard may have on their way to another.
const MESH_CAPACITY: usize = 64;
