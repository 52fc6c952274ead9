//! Connects the crate `console` to shard 0, and answers the questions that consoles ask this broker.

mod backend;
mod kafka;
mod logins;
mod mirrors;
mod questions;
mod queue_history;
mod security;
mod statistics;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;

use ::console::{Console, Error, Listener, Result, Service, Settings};
use admin::Server;
use runtime::Effects;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::questions::Asker;
pub(crate) use self::questions::answer_peer;
pub(crate) use self::queue_history::record_queues;
pub(crate) use self::statistics::node_status;
use crate::config::{ListenerKind, QueueProtocol};
use crate::management;
use crate::shard::services::ShardServices;

type Shard<E> = Rc<ShardServices<E>>;

/// A management listener that is bound, but not served yet.
pub(crate) struct Socket {
    pub(crate) kind: &'static ListenerKind,
    pub(crate) listener: TcpListener,
    pub(crate) connections_max: usize,
}

/// Serve the console and the management API until the result is dropped. `addresses` are the listeners for queues.
pub(crate) async fn start<E: Effects>(
    shard: &Shard<E>,
    sockets: Vec<Socket>,
    addresses: &[(&'static ListenerKind, SocketAddr)],
    version: &'static str,
) -> io::Result<Vec<Server>> {
    let (config, tasks) = (shard.config(), management::start(shard));
    let settings = Settings { version, ..settings(shard, addresses) };
    let serve = move || {
        let backend = backend::Broker { tasks: tasks.clone(), config: Arc::clone(&config) };
        let console = Console::start(Box::new(backend), settings)?;
        let servers = sockets.into_iter().map(|Socket { kind, listener: socket, connections_max }| {
            let address = socket.local_addr()?;
            let requires_login = !(config.is_console_open() && address.ip().is_loopback());
            let listener = Listener { name: kind.name, has_tls: kind.has_tls, requires_login };
            let management = management::Listener::new(&tasks, &config, kind.name).into_api(address);
            let service = Service::new(Arc::clone(&console), listener, Box::new(management));
            Server::with_proxied_api(socket, Arc::new(service), connections_max, config.proxies_of(kind.name))
        });
        servers.collect::<io::Result<Vec<_>>>().map(|servers| (servers, console.logins()))
    };
    // A thread inherits the CPU affinity and the scheduling policy of its creator. Those of a worker keep the server's
    // threads from being pinned to this shard's core, and from preempting any shard.
    let (servers, logins) = shard.effects.compute(serve).await??;
    shard.extension(|| logins);
    Ok(servers)
}

fn settings<E: Effects>(shard: &Shard<E>, addresses: &[(&'static ListenerKind, SocketAddr)]) -> Settings {
    let (config, image, node) = (shard.config(), shard.image(), shard.identity.node_id);
    // The console can start before this broker's first registration is in its image.
    let configured = config.listeners().iter().map(|it| config.advertised_for(&it.name).unwrap_or(it));
    let endpoints: Vec<(&str, u16)> = image.broker(node).map_or_else(
        || configured.map(|it| (it.host.as_str(), it.port)).collect(),
        |broker| broker.endpoints.iter().map(|it| (it.host.as_str(), it.port)).collect(),
    );
    // The first of several listeners is the one between brokers.
    let for_clients = endpoints.get(1).or(endpoints.first());
    let host = match for_clients.map(|&(host, _)| host) {
        None | Some("" | "0.0.0.0" | "::") => Ipv4Addr::LOCALHOST.to_string(),
        Some(host) if host.contains(':') => format!("[{host}]"),
        Some(host) => host.to_owned(),
    };
    let url = |protocol| {
        let (kind, address) = addresses.iter().find(|(kind, _)| kind.protocol == protocol)?;
        Some(if address.ip().is_unspecified() {
            kind.url(format!("{host}:{}", address.port()))
        } else {
            kind.url(address)
        })
    };
    let bound_hosts = config.queue_listeners().into_iter().map(|it| it.listener.host);
    Settings {
        node: node.0,
        cluster: shard.identity.cluster_id.clone(),
        bootstrap: for_clients.map_or_else(|| host.clone(), |(_, port)| format!("{host}:{port}")),
        amqp: url(QueueProtocol::Amqp),
        mqtt: url(QueueProtocol::Mqtt),
        own_hosts: endpoints.iter().map(|&(host, _)| host.to_owned()).chain(bound_hosts).collect(),
        ..config.console()
    }
}

fn decode<T: DeserializeOwned>(question: &[u8]) -> Result<T> {
    serde_json::from_slice(question).map_err(|error| Error::bad_request(format!("invalid question: {error}")))
}

fn encode(answer: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(answer).map_err(Error::internal)
}

/// Do work on a worker thread that would stall the shard.
async fn off_shard<E: Effects, T: Send + 'static>(
    shard: &Shard<E>,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    shard.effects.compute(work).await.map_err(Error::unavailable)?
}
