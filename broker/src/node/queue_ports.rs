//! The ports of a process for AMQP, MQTT and the management API: reserved before the shards start, and served when the broker is up.

use std::net::{SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail};
use runtime::{Effects, reserve_descriptors, wait_for_port};

use crate::cli::preflight::{PORT_TIMEOUT, resolve};
use crate::config::{BrokerConfig, ListenerKind, QueueListener, QueueProtocol};
use crate::console;
use crate::listeners::listener::QueueAddresses;
use crate::node::shard::Shard;

/// Short, because a default port may belong to RabbitMQ for good, and a killed broker has already returned its Kafka port by now.
const OPTIONAL_PORT_TIMEOUT: Duration = Duration::from_millis(100);
/// MQTT clients connect in large numbers, so the kernel's table gets this size at the start. It takes 1 MiB.
const MQTT_DESCRIPTORS: usize = 1 << 17;
/// A management listener gets one connection for this many descriptors, within the bounds below. A browser opens up to six.
const DESCRIPTORS_PER_HTTP_CONNECTION: usize = 128;
const HTTP_CONNECTIONS_MIN: usize = 32;
const HTTP_CONNECTIONS_MAX: usize = 256;

/// A port that belongs to this process.
pub(super) struct Port {
    kind: &'static ListenerKind,
    address: SocketAddr,
    reservation: Reservation,
}

enum Reservation {
    Shards { _lock: Option<UnixDatagram> },
    Management { listener: TcpListener, connections_max: usize },
}

/// The ports that are served. Dropping it stops the management API.
#[derive(Default)]
pub(super) struct Served {
    pub(super) addresses: Vec<(&'static ListenerKind, SocketAddr)>,
    servers: Vec<admin::Server>,
}

/// Reserve the ports of all listeners for queues. A default port that is taken is left out, with a warning.
pub(super) fn reserve(config: &BrokerConfig, descriptors: usize) -> anyhow::Result<Vec<Port>> {
    let (mut listeners, mut ports) = (config.queue_listeners(), Vec::<Port>::new());
    listeners.sort_by_key(|it| it.is_optional);
    for listener in listeners {
        if listener.is_optional && ports.iter().any(|it| it.address.port() == listener.listener.port) {
            continue;
        }
        let ListenerKind { name, key, .. } = listener.kind;
        match reserve_one(&listener, descriptors) {
            Ok(port) => ports.push(port),
            Err(error) if listener.is_optional => {
                tracing::warn!(
                    "starting without the {name} listener: {error:#}; choose another port with --{name}-listen"
                );
            }
            Err(error) => return Err(error.context(*key)),
        }
    }
    if ports.iter().any(|it| it.kind.protocol == QueueProtocol::Mqtt) {
        reserve_descriptors(descriptors.min(MQTT_DESCRIPTORS));
    }
    Ok(ports)
}

fn reserve_one(
    QueueListener { kind, listener, is_optional }: &QueueListener,
    descriptors: usize,
) -> anyhow::Result<Port> {
    let address = resolve(listener)?;
    wait_for_port(address, if *is_optional { OPTIONAL_PORT_TIMEOUT } else { PORT_TIMEOUT })?;
    let reservation = match kind.protocol {
        QueueProtocol::Amqp | QueueProtocol::Mqtt => Reservation::Shards { _lock: lock(address)? },
        QueueProtocol::Management => Reservation::Management {
            listener: TcpListener::bind(address).with_context(|| format!("cannot listen on {address}"))?,
            connections_max: (descriptors / DESCRIPTORS_PER_HTTP_CONNECTION)
                .clamp(HTTP_CONNECTIONS_MIN, HTTP_CONNECTIONS_MAX),
        },
    };
    Ok(Port { kind, address, reservation })
}

/// Shards bind later and with SO_REUSEPORT, so two brokers that start together would both find the port free and then share it.
/// An abstract socket name has the scope of a port, and ends with its process. `None` where a sandbox forbids such sockets.
fn lock(address: SocketAddr) -> anyhow::Result<Option<UnixDatagram>> {
    if address.port() == 0 {
        return Ok(None);
    }
    match UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(format!("millrace/{address}"))?) {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            bail!("cannot listen on {address}: another broker is starting on it")
        }
        bound => Ok(bound.ok()),
    }
}

/// Serve the reserved ports. Call it on shard 0.
pub(super) async fn serve<E: Effects>(shard: &Rc<Shard<E>>, ports: &[Port]) -> anyhow::Result<Served> {
    let (mut served, mut sockets) = (Served::default(), Vec::new());
    for Port { kind, address, reservation } in ports {
        let bound = match reservation {
            Reservation::Shards { .. } => super::queues::listen(shard, kind, *address).await?,
            Reservation::Management { listener, connections_max } => {
                sockets.push(console::Socket {
                    kind,
                    listener: listener.try_clone()?,
                    connections_max: *connections_max,
                });
                listener.local_addr()?
            }
        };
        served.addresses.push((kind, bound));
    }
    shard.services.extension(|| QueueAddresses(served.addresses.clone()));
    if !sockets.is_empty() {
        let servers = console::start(&shard.services, sockets, &served.addresses, crate::cli::VERSION).await;
        served.servers = servers.context("cannot start the console and the management API")?;
    }
    Ok(served)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_broker_at_a_time_has_the_lock_of_a_port() {
        let own = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = own.local_addr().unwrap();
        let first = lock(address).unwrap();
        assert!(lock(address).unwrap_err().to_string().contains("another broker"));
        drop(first);
        assert!(lock(address).unwrap().is_some());
    }
}
