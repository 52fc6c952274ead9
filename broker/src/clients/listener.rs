//! Listeners: every shard has a socket for each, and the kernel deals the connections out.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use runtime::sync::Semaphore;
use runtime::{Clock, Effects, ListenOptions, Listener, Net, Stream};

use crate::api::services::ShardServices;
use crate::api::throttle::{pace_connection, refuse_connection};
use crate::clients::connections::Connections;
use crate::transport::Plain;

/// Open this shard's socket of the listener `name`.
///
/// # Errors
/// The address cannot be listened on.
pub fn listen<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    connections: &Rc<Connections>,
    name: Arc<str>,
    address: SocketAddr,
    v6_only: bool,
) -> Result<SocketAddr, String> {
    let backlog = i32::try_from(shard.config().socket_backlog()).unwrap_or(i32::MAX);
    let options = ListenOptions { reuse_port: true, backlog, v6_only };
    let socket = shard.effects.net().listen(address, options).map_err(|error| error.to_string())?;
    let bound = socket.local_addr();
    shard.effects.spawn(accept(Rc::clone(shard), Rc::clone(connections), socket, name));
    Ok(bound)
}

async fn accept<E: Effects>(
    shard: Rc<ShardServices<E>>,
    connections: Rc<Connections>,
    socket: <E::Net as Net>::Listener,
    name: Arc<str>,
) {
    let held = Semaphore::new(HELD_MAX);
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
            Ok(stream) => {
                pace_connection(&shard).await;
                if shard.stopping() {
                    continue;
                }
                if connections.is_full(&shard) {
                    shard.stats.refused_connection();
                } else if let Some(time) = refuse_connection(&shard, stream.peer_addr().ip()) {
                    shard.stats.refused_connection();
                    hold(&shard, &held, stream, time);
                } else {
                    let addresses = [stream.local_addr(), stream.peer_addr()];
                    connections.add(&shard, Plain::new(shard.effects.clone(), stream), &name, addresses);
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

/// Close a connection after a while, so that its client does not come back at once. Those beyond `held` are closed now.
fn hold<E: Effects>(
    shard: &ShardServices<E>,
    held: &Semaphore,
    stream: <E::Net as Net>::Stream,
    time: Duration,
) {
    if let Some(place) = held.try_acquire(1) {
        let clock = shard.effects.clock().clone();
        shard.effects.spawn(async move {
            clock.sleep(time).await;
            drop((stream, place));
        });
    }
}

/// Refused connections that each listener of a shard holds.
const HELD_MAX: usize = 100;

/// The pause after the system refused to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
