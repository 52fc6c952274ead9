//! Hands a Kafka connection over to another shard, between two requests.

use std::pin::pin;
use std::time::Duration;

use runtime::{Clock, DetachedStream, Effects};

use super::Connection;
use crate::kafka::listening::Kafka;
use crate::listeners::connections::Connections;
use crate::listeners::moving::Moving;
use crate::listeners::slots::{Kind, Slot};
use crate::transport::Transport;
use crate::transport::request_memory::FREE_BYTES;

/// How long new requests wait for the earlier ones to be answered. After that the connection stays.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(20);

impl<E: Effects, T: Transport<E>> Connection<E, T> {
    /// The shard that the connection should move to now. What has been received must fit into the memory that needs no grant.
    pub(super) fn wanted_shard(&self) -> Option<usize> {
        let is_small = self.exchange.borrow().buffered_bytes() <= FREE_BYTES;
        let is_settled = self.sasl.is_none() || self.is_logged_in();
        (is_small && is_settled).then(|| self.connections.wanted_shard(&self.shard, &self.session))?
    }

    /// Move to `target`, if it agrees and all responses are sent soon. No receive may be in flight.
    pub(super) async fn try_move(&self, target: usize) {
        let (shard, clock) = (&self.shard, self.shard.effects.clock());
        let is_client = self.slot.borrow().as_ref().is_some_and(Slot::is_client);
        if !is_client || !Connections::is_taken_by(shard, target).await {
            return;
        }
        let answered = pin!(async {
            while !self.exchange.borrow().is_idle() {
                self.progress.notified().await;
            }
        });
        let is_idle = clock.finish_by(clock.now() + DRAIN_TIME_MAX, answered).await.is_some();
        // Only this shard knows that the batches after a refused one must be refused too.
        let is_quiet = shard.replicas.unrouted.borrow().is_quiet(clock.now());
        let Some(socket) =
            (is_idle && is_quiet && self.session.is_movable()).then(|| self.transport.detach()).flatten()
        else {
            return;
        };
        let received = self.exchange.borrow_mut().take_decoder().buffered().to_vec();
        let moving = self.move_out(socket, target, received);
        let id = self.session.fetch_session.get();
        let fetch_session = shard.sessions.borrow_mut().take(id);
        shard
            .tell(target, move |shard| {
                if let Some(session) = fetch_session {
                    shard.sessions.borrow_mut().adopt(id, session, shard.effects.clock().now());
                }
                Connections::adopt::<Kafka, E>(shard, moving);
            })
            .await;
    }

    /// Give up the connection, whose socket has been detached, and return what `target` needs to serve it.
    pub(super) fn move_out(&self, socket: DetachedStream, target: usize, received: Vec<u8>) -> Moving {
        self.has_moved.set(true);
        let mut slot = self.slot.borrow_mut();
        Moving {
            socket,
            encryption: self.transport.detach_encryption(),
            session: self.session.move_out(self.shard.index, target, self.shard.effects.clock().now()),
            kind: slot.as_ref().map_or(Kind::Client, Slot::kind),
            address: slot.as_mut().and_then(|slot| slot.address.take()),
            received,
        }
    }
}
