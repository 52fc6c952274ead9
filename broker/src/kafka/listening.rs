//! Kafka's protocol on a listener.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use runtime::Effects;

use crate::kafka::connection::Connection;
use crate::listeners::connections::{Connections, OpenConnection};
use crate::listeners::listener::listen_for;
use crate::listeners::protocol::{Admitted, Protocol};
use crate::listeners::slots::Kind;
use crate::shard::services::ShardServices;
use crate::transport::Transport;

/// Kafka's protocol, and the connections of other brokers, which begin like it.
pub(super) struct Kafka;

impl Protocol for Kafka {
    fn open<E: Effects, T: Transport<E>>(
        shard: &Rc<ShardServices<E>>,
        connections: &Rc<Connections>,
        Admitted { transport, session, slot, received }: Admitted<'_, T>,
    ) -> (Rc<dyn OpenConnection>, impl Future<Output = ()> + use<E, T>) {
        let connection = Connection::new(Rc::clone(shard), Rc::clone(connections), transport, session, slot);
        connection.preload(received);
        (Rc::clone(&connection) as Rc<dyn OpenConnection>, async move {
            Rc::clone(&connection).serve().await;
            connection.release_slot();
        })
    }
}

/// Open this shard's socket of the Kafka listener `name`.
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
    listen_for::<Kafka, E>(shard, connections, name, address, v6_only)
}

impl Connections {
    /// Serve a Kafka connection that a listener has accepted between two addresses, ours first.
    pub fn add<E: Effects, T: Transport<E>>(
        self: &Rc<Self>,
        shard: &Rc<ShardServices<E>>,
        transport: T,
        listener: &Arc<str>,
        addresses: [SocketAddr; 2],
    ) {
        let slot = self.slots.take(Kind::Client);
        self.add_admitted::<Kafka, E, T>(
            shard,
            (transport, Default::default()),
            listener,
            addresses,
            slot,
            &[],
        );
    }
}
