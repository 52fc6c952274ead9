//! Serves a connection whose first frame is the hello of another broker.

use std::io;
use std::pin::pin;
use std::rc::Rc;

use bytes::{BufMut, Bytes};
use futures_util::future::{Either, select};
use net::Turn;
use replication::lane::PartitionKey;
use replication::link::Purpose;
use runtime::{Effects, Monotonic};
use security::acl::{CLUSTER, Operation, ResourceType};

use super::Connection;
use crate::config::NodeRole;
use crate::kafka::listening::Kafka;
use crate::kafka::peer;
use crate::lanes::{LaneEnd, home_shard};
use crate::listeners::connections::Connections;
use crate::listeners::slots::{Kind, Slot};
use crate::peers::{PeerConnection, PeerError};
use crate::transport::Transport;

impl<E: Effects, T: Transport<E>> Connection<E, T> {
    /// Serve the broker that has sent `hello`, until either side ends the connection or it moves to another shard.
    pub(super) async fn serve_peer(&self, turn: Turn, hello: Bytes) {
        // Brokers have their own timeouts, so the idle limit does not apply.
        self.last_active.set(Monotonic(u64::MAX));
        let serving = pin!(self.greet_and_serve(hello));
        let (ended, revoked) = (pin!(self.session.end_begun()), pin!(self.revocation()));
        if let Either::Left((Err(reason), _)) = select(serving, select(ended, revoked)).await {
            self.note_closing(&reason);
        }
        self.exchange.borrow_mut().complete(turn, Vec::new());
        // What remains in the socket is part of a broker's frame, and must not be read as requests.
        self.closing.set(true);
        if !self.has_moved.get() {
            self.transport.abort();
        }
    }

    async fn greet_and_serve(&self, hello: Bytes) -> Result<(), PeerError> {
        let (shard, transport) = (&self.shard, Rc::clone(&self.transport));
        let (guard, operation, cluster) =
            (&shard.current.guard, Operation::ClusterAction, (ResourceType::Cluster, CLUSTER));
        if !self.session.may(guard, operation, cluster) {
            self.session.as_client(|client| {
                guard.note_denial(shard.effects.clock(), client, "broker hello", operation, cluster)
            });
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "only a principal with ClusterAction may act as a broker",
            )
            .into());
        }
        // A broker's connection outlasts its session, and may forward requests in any user's name.
        if self.session.login.borrow().used_token {
            let reason = "a client with a delegation token may not act as a broker";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason).into());
        }
        // A controller without a broker never registers, so it cannot tell when it has caught up.
        let may_lag = shard.replicas.may_lag() && shard.config().quorum().role != NodeRole::Controller;
        if may_lag && guard.restriction(&self.session.user()).is_some() {
            let reason =
                "until this broker has the current ACLs, only a principal in super.users may act as a broker";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason).into());
        }
        let decoder = self.exchange.borrow_mut().take_decoder();
        let (connection, purpose) = PeerConnection::identify(
            shard.effects.clone(),
            transport,
            decoder,
            &shard.identity,
            hello.clone(),
        )?;
        let is_new = !self.session.is_greeted.replace(true);
        if is_new {
            connection.send(vec![shard.identity.hello(purpose)]).await?;
        }
        if let Some(slot) = self.slot.borrow_mut().as_mut() {
            slot.identify_as_broker();
        }
        if is_new && purpose == Purpose::Lane {
            match self.move_stream(&connection, &hello).await {
                Ok(()) if self.has_moved.get() => return Ok(()),
                Ok(()) => {}
                Err(reason) => {
                    tracing::debug!(follower = %connection.peer().node_id, %reason, "a replication stream ended before its first frame");
                    return Ok(());
                }
            }
        }
        peer::serve(shard, &self.session, connection, purpose).await
    }

    /// Hand a new replication stream to the shard that owns its partitions, if that is another one. That shard reads it again from the hello on.
    async fn move_stream(&self, connection: &PeerConnection<E, T>, hello: &[u8]) -> Result<(), LaneEnd> {
        let shard = &self.shard;
        let kind = self.slot.borrow().as_ref().map(Slot::kind);
        if !matches!(kind, Some(Kind::Broker | Kind::InterBroker)) {
            return Ok(());
        }
        // Responses to requests before the hello would still be sent from this shard.
        let is_idle = self.exchange.borrow().in_flight() == 1 && self.exchange.borrow().out_bytes() == 0;
        if !is_idle || shard.placement.shards() == 1 || !shard.config().moves_connections() {
            return Ok(());
        }
        let owner = |key: PartitionKey| shard.owner(key.topic, key.partition);
        let home = home_shard(&shard.effects, connection, owner).await?;
        let Some(target) = home.filter(|home| *home != shard.index) else { return Ok(()) };
        if !Connections::takes_broker(shard, target).await {
            return Ok(());
        }
        let Some(socket) = self.transport.detach() else { return Ok(()) };
        let mut received = Vec::new();
        received.put_u32(u32::try_from(hello.len()).expect("it came in a frame"));
        received.put_slice(hello);
        received.append(&mut connection.unread());
        let moving = self.move_out(socket, target, received);
        shard.tell(target, move |shard| Connections::adopt::<Kafka, E>(shard, moving)).await;
        Ok(())
    }
}
