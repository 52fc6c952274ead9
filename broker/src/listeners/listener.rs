//! Listeners: every shard has a socket for each, and the kernel deals the connections out.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use runtime::{Clock, Effects, ListenOptions, Listener, Monotonic, Net};

use crate::listeners::admission::Admission;
use crate::listeners::connections::Connections;
use crate::listeners::protocol::Protocol;
use crate::shard::services::ShardServices;

/// The addresses that the listeners for queues are bound to. It is an extension of shard 0.
pub(crate) struct QueueAddresses(pub(crate) Vec<(&'static crate::config::ListenerKind, SocketAddr)>);

/// When a shard opened its first listener. It is an extension.
pub(crate) struct Started(pub(crate) Monotonic);

/// Open this shard's socket of the listener `name`, which serves the protocol `P`.
///
/// # Errors
/// The address cannot be listened on.
pub(crate) fn listen_for<P: Protocol, E: Effects>(
    shard: &Rc<ShardServices<E>>,
    connections: &Rc<Connections>,
    name: Arc<str>,
    address: SocketAddr,
    v6_only: bool,
) -> Result<SocketAddr, String> {
    let backlog = i32::try_from(shard.config().backlog_of(&name)).unwrap_or(i32::MAX);
    let options = ListenOptions { reuse_port: true, backlog, v6_only };
    let socket = shard.effects.net().listen(address, options).map_err(|error| error.to_string())?;
    let bound = socket.local_addr();
    shard.extension(|| Started(shard.effects.clock().now()));
    shard.effects.spawn(accept::<P, E>(Rc::clone(shard), Rc::clone(connections), socket, name));
    Ok(bound)
}

async fn accept<P: Protocol, E: Effects>(
    shard: Rc<ShardServices<E>>,
    connections: Rc<Connections>,
    socket: <E::Net as Net>::Listener,
    name: Arc<str>,
) {
    let admission = Admission::<P, E>::new(Rc::clone(&shard), Rc::clone(&connections), name);
    while !shard.stopping() {
        let accepted = {
            let accept = std::pin::pin!(socket.accept());
            let stopping = std::pin::pin!(connections.stopping.notified());
            match select(accept, stopping).await {
                Either::Left((accepted, _)) => accepted,
                Either::Right(_) => return,
            }
        };
        match accepted {
            Ok(first) => {
                let waiting = std::iter::once(first).chain(std::iter::from_fn(|| socket.try_accept()));
                for stream in waiting.take(P::ACCEPTS_PER_TURN) {
                    admission.admit(stream).await;
                }
            }
            Err(error) => {
                shard.stats.refused_connection();
                tracing::warn!(%error, "cannot accept connections");
                let clock = shard.effects.clock();
                clock.sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The pause after the system refused to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
