//! Moves a connection to another shard, for any protocol. [`super::affinity`] decides when a client's does.
//!
//! The protocol moves a connection only between requests, when all responses have been sent. The client notices nothing.

use std::rc::Rc;

use runtime::{Clock, DetachedStream, Effects, Net};

use super::connections::Connections;
use super::protocol::{Admitted, Protocol};
use super::session::{MovedSession, Session};
use super::slots::Kind;
use crate::quotas::AddressCount;
use crate::shard::services::ShardServices;
use crate::transport::{Channel, Encryption};

/// A connection on its way to another shard.
pub(crate) struct Moving {
    pub(crate) socket: DetachedStream,
    pub(crate) encryption: Option<Box<Encryption>>,
    pub(crate) session: MovedSession,
    /// What it counts as toward the connection limits.
    pub(crate) kind: Kind,
    pub(crate) address: Option<AddressCount>,
    /// Received bytes that are not yet a request.
    pub(crate) received: Vec<u8>,
}

impl Connections {
    /// The connections of a shard.
    pub(crate) fn of<E: Effects>(shard: &ShardServices<E>) -> Option<Rc<Self>> {
        shard.current.connections()?.downcast().ok()
    }

    /// The shard that a connection should move to, if any. Call this between requests.
    pub(crate) fn wanted_shard<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        session: &Session,
    ) -> Option<usize> {
        if shard.placement.shards() == 1 {
            return None;
        }
        let clock = shard.effects.clock();
        let sheds = || self.load.borrow_mut().sheds(clock.now(), shard.effects.cpu_time());
        let wanted = session.affinity.borrow_mut().wish(shard.index, clock.recently(), sheds)?;
        (shard.config().moves_connections() && session.is_movable()).then_some(wanted)
    }

    /// Ask another shard whether it takes a connection.
    pub(crate) async fn is_taken_by<E: Effects>(shard: &Rc<ShardServices<E>>, target: usize) -> bool {
        let ask = |shard: Rc<ShardServices<E>>| async move {
            Self::of(&shard).is_some_and(|there| {
                let now = shard.effects.clock().now();
                !shard.stopping() && there.load.borrow_mut().takes(now, shard.effects.cpu_time())
            })
        };
        shard.call(target, ask).await
    }

    /// Ask another shard whether it takes the connection of a broker. It keeps half of its slots, because other shards may ask at the same time.
    pub(crate) async fn takes_broker<E: Effects>(shard: &Rc<ShardServices<E>>, target: usize) -> bool {
        let ask = |shard: Rc<ShardServices<E>>| async move {
            let has_slots = |there: Rc<Self>| there.slots.is_half_free_for_brokers();
            !shard.stopping() && Self::of(&shard).is_some_and(has_slots)
        };
        shard.call(target, ask).await
    }

    /// Serve a connection that has come from another shard. Its socket is closed if this shard has ended.
    pub(crate) fn adopt<P: Protocol, E: Effects>(shard: &Rc<ShardServices<E>>, moving: Moving) {
        let Moving { socket, encryption, session, kind, address, received } = moving;
        let (Some(socket), Some(this)) = (shard.effects.net().attach(socket), Self::of(shard)) else {
            return;
        };
        let session = Session::moved_in(this.next_id(), session);
        if shard.stopping() {
            // It was not here when the others were told to end.
            session.begin_end();
        }
        let mut slot = this.slots.take(kind);
        slot.address = address;
        shard.stats.adopted();
        let transport = Channel::resume(shard.effects.clone(), socket, encryption);
        this.serve::<P, E, _>(shard, Admitted { transport, session, slot, received: &received });
    }
}
