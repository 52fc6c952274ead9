//! Connections for queues between brokers. They are opened and authorized as connections for requests, and then begin with [`PREFACE`].

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join3;
use model::NodeId;
use replication::link::{LinkError, Purpose};
use runtime::{Clock, Effects};

use super::hub::{Hub, Origin, Outbox, Path, Traffic};
use super::packet::{PREFACE, Packet, decode, encode};
use super::routing::{find_shard, hub};
use crate::peers::{Dialer, FRAME_BYTES_MAX, PeerConnection, PeerError};
use crate::shard::services::ShardServices;
use crate::transport::Transport;

const HEARTBEAT: Duration = Duration::from_secs(1);
/// A connection ends after this many heartbeat intervals without input. That leaves time to resume before a store closes the pipes.
const SILENT_INTERVALS_MAX: u32 = 3;

/// A connection's entry in the hub, which is removed however its task ends.
struct Registered {
    hub: Rc<Hub>,
    id: u64,
    node: NodeId,
    outbox: Rc<Outbox<Packet>>,
}

/// The path to a broker. A new connection is dialed in the background, and packets wait for it.
pub(super) fn path_to<E: Effects>(shard: &Rc<ShardServices<E>>, node: NodeId, traffic: Traffic) -> Path {
    if node == shard.identity.node_id {
        return Path::Local;
    }
    let start = || {
        let (shard, entry) = (Rc::clone(shard), Registered::new(hub(shard), node));
        let id = entry.id;
        shard.effects.clone().spawn(async move {
            if let Err(reason) = Box::pin(dial(&shard, &entry)).await {
                tracing::debug!(broker = %node, %reason, "a connection for queues ended");
            }
        });
        id
    };
    Path::Peer(*hub(shard).dialed.borrow_mut().entry((node, traffic)).or_insert_with(start))
}

/// Serve a connection on which another broker has sent the preface, until it ends.
pub(crate) async fn serve_peer<E: Effects, T: Transport<E>>(
    shard: &Rc<ShardServices<E>>,
    connection: &PeerConnection<E, T>,
) -> Result<(), PeerError> {
    Registered::new(hub(shard), connection.peer().node_id).run(shard, connection).await
}

async fn dial<E: Effects>(shard: &Rc<ShardServices<E>>, entry: &Registered) -> Result<(), PeerError> {
    let endpoint = shard.image().broker(entry.node).and_then(|broker| broker.endpoints.first().cloned());
    let endpoint = endpoint.ok_or_else(|| io::Error::other("the broker is not registered"))?;
    let dialer = Dialer::new(&shard.config());
    dialer.learn(&endpoint.listener, &endpoint.host, endpoint.port);
    let address = (endpoint.host.as_str(), endpoint.port);
    let connection =
        dialer.dial(&shard.effects, &shard.identity, Purpose::Requests, address, Some(entry.node)).await?;
    connection.send(vec![Bytes::from_static(PREFACE)]).await?;
    let ended = entry.run(shard, &connection).await;
    connection.end();
    ended
}

impl Registered {
    fn new(hub: Rc<Hub>, node: NodeId) -> Self {
        let (id, outbox) = hub.add_connection();
        Self { hub, id, node, outbox }
    }

    async fn run<E: Effects, T: Transport<E>>(
        &self,
        shard: &ShardServices<E>,
        connection: &PeerConnection<E, T>,
    ) -> Result<(), PeerError> {
        try_join3(self.send(connection), self.receive(shard, connection), self.watch(shard, connection))
            .await
            .map(drop)
    }

    async fn send<E: Effects, T: Transport<E>>(
        &self,
        connection: &PeerConnection<E, T>,
    ) -> Result<(), PeerError> {
        let mut packets = VecDeque::new();
        loop {
            if packets.is_empty() {
                packets = self.outbox.take().await.into();
            } else {
                runtime::yield_now().await;
            }
            let frame = encode(&mut packets);
            if frame.iter().map(Bytes::len).sum::<usize>() > FRAME_BYTES_MAX {
                return Err(io::Error::other("a frame is too large to send").into());
            }
            connection.send(frame).await?;
        }
    }

    async fn receive<E: Effects, T: Transport<E>>(
        &self,
        shard: &ShardServices<E>,
        connection: &PeerConnection<E, T>,
    ) -> Result<(), PeerError> {
        let origin = Origin { node: self.node, shard: shard.index, path: Path::Peer(self.id) };
        loop {
            for packet in decode(connection.recv().await?).map_err(LinkError::from)? {
                match packet {
                    Packet::Request(to, request) => self.hub.forward(origin, find_shard(shard, to), request),
                    Packet::Response(id, response) => self.hub.deliver(origin.path, id, response),
                }
            }
        }
    }

    /// Send heartbeats, and fail when the other broker's stop. Intervals are counted, so a pause of this process is not held against it.
    async fn watch<E: Effects, T: Transport<E>>(
        &self,
        shard: &ShardServices<E>,
        connection: &PeerConnection<E, T>,
    ) -> Result<(), PeerError> {
        let mut silent = 0;
        while silent < SILENT_INTERVALS_MAX {
            let receives = connection.receives();
            shard.effects.clock().sleep(HEARTBEAT).await;
            self.outbox.wake();
            silent = if connection.receives() == receives { silent + 1 } else { 0 };
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "the other broker sends no heartbeats").into())
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.hub.remove_connection(self.id, self.node);
    }
}
