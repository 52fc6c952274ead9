//! What a protocol front end gives to a listener.

use std::rc::Rc;

use runtime::Effects;

use crate::listeners::connections::{Connections, OpenConnection};
use crate::listeners::session::Session;
use crate::listeners::slots::Slot;
use crate::shard::services::ShardServices;
use crate::transport::Transport;

/// A wire protocol that a listener can serve.
pub(crate) trait Protocol: 'static {
    /// How many waiting connections its listener accepts in one turn of the shard.
    const ACCEPTS_PER_TURN: usize = 1;

    /// Make the connection for a socket that was admitted, and the future that serves it until it is closed.
    fn open<E: Effects, T: Transport<E>>(
        shard: &Rc<ShardServices<E>>,
        connections: &Rc<Connections>,
        admitted: Admitted<'_, T>,
    ) -> (Rc<dyn OpenConnection>, impl Future<Output = ()> + use<Self, E, T>);
}

/// A socket that the connection limits have let in.
pub(crate) struct Admitted<'a, T> {
    pub(crate) transport: T,
    pub(crate) session: Session,
    /// What it counts as toward the limits. The protocol drops it when the connection is closed.
    pub(crate) slot: Slot,
    /// The bytes that were read while it was admitted.
    pub(crate) received: &'a [u8],
}
