//! The AMQP 0-9-1 front end. The protocol is the state machine of the crate `amqp`. This module connects it to a
//! socket, the gateway, the topology and the broker's users, with one task for each connection.

mod consumers;
mod definitions;
mod driver;
mod handle;
mod host;
mod requests;

use std::rc::Rc;

use runtime::Effects;

use self::driver::Driver;
use self::handle::Handle;
use crate::listeners::connections::{Connections, OpenConnection};
use crate::listeners::protocol::{Admitted, Protocol};
use crate::queues::connection;
use crate::shard::services::ShardServices;
use crate::transport::Transport;

/// AMQP 0-9-1, as RabbitMQ speaks it.
pub(crate) struct Amqp;

impl Protocol for Amqp {
    fn open<E: Effects, T: Transport<E>>(
        shard: &Rc<ShardServices<E>>,
        connections: &Rc<Connections>,
        admitted: Admitted<'_, T>,
    ) -> (Rc<dyn OpenConnection>, impl Future<Output = ()> + use<E, T>) {
        let Admitted { transport, session, slot, received } = admitted;
        let handle = Rc::new(Handle::new(shard, session));
        let driver = Driver::new(shard, connections, &handle, received);
        (handle, connection::serve(Box::new((driver, transport, slot))))
    }
}
