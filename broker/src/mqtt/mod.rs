//! The MQTT front end. The protocol is the state machine of the crate `mqtt`. This module connects it to a socket, the
//! gateway and the broker's users, with one task for each connection.
//!
//! Most connections are idle, so what only a busy one needs is either on the heap for that time, or shared by the shard.

mod driver;
mod handle;
mod host;
mod login;
mod origin;
mod pacing;
mod session;
mod sys;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use ::mqtt::{Error, Reason};
use ::topology::ErrorKind;
use queue_types::Target;
use runtime::Effects;

use self::driver::Driver;
use self::handle::Handle;
use self::pacing::ClosePacer;
use crate::listeners::connections::{Connections, OpenConnection};
use crate::listeners::protocol::{Admitted, Protocol};
use crate::listeners::session::Session;
use crate::metrics::MqttCounters;
use crate::queues::access::Denied;
use crate::queues::connection::{self, Unsent};
use crate::queues::gateway::QueueError;
use crate::queues::topology::{self, View};
use crate::shard::services::ShardServices;
use crate::transport::Transport;

/// The virtual host of all MQTT clients.
const VHOST: &str = "/";
/// The local addresses whose [`Shared`] a shard can find again.
const ADDRESSES_MAX: usize = 16;

/// MQTT 3.1, 3.1.1 and 5, directly or in WebSocket frames.
pub(crate) struct Mqtt;

impl Protocol for Mqtt {
    const ACCEPTS_PER_TURN: usize = 32;

    fn open<E: Effects, T: Transport<E>>(
        shard: &Rc<ShardServices<E>>,
        connections: &Rc<Connections>,
        admitted: Admitted<'_, T>,
    ) -> (Rc<dyn OpenConnection>, impl Future<Output = ()> + use<E, T>) {
        let Admitted { transport, session, slot, received } = admitted;
        let handle = Rc::new(Handle::new(shard, connections, &session));
        let driver = Driver::new(&handle, received);
        (handle, connection::serve(Box::new((driver, transport, slot))))
    }
}

/// What the connections of a shard to one local address share.
struct Shared {
    connections: Rc<Connections>,
    listener: Arc<str>,
    local: SocketAddr,
    counters: Rc<MqttCounters>,
    unsent: Rc<Unsent>,
    view: Rc<View>,
    closes: Rc<RefCell<ClosePacer>>,
    last_user_name: Cell<Arc<str>>,
    /// Scratch space for the connection whose turn it is.
    targets: Cell<Vec<Target>>,
}

impl Shared {
    fn of<E: Effects>(
        shard: &ShardServices<E>,
        connections: &Rc<Connections>,
        session: &Session,
    ) -> Rc<Self> {
        let recent = shard.extension(RefCell::<Vec<Weak<Self>>>::default);
        let mut recent = recent.borrow_mut();
        if let Some(known) = recent.iter().filter_map(Weak::upgrade).find(|it| it.local == session.local_addr)
        {
            return known;
        }
        let new = Rc::new(Self {
            connections: Rc::clone(connections),
            listener: Arc::clone(&session.listener),
            local: session.local_addr,
            counters: shard.extension(MqttCounters::default),
            unsent: shard.extension(Unsent::default),
            view: topology::view(shard),
            closes: shard.extension(RefCell::default),
            last_user_name: Cell::default(),
            targets: Cell::default(),
        });
        recent.insert(0, Rc::downgrade(&new));
        recent.truncate(ADDRESSES_MAX);
        new
    }

    /// Many devices log in as one user, so their sessions share one copy of the name.
    fn user_name(&self, name: &str) -> Arc<str> {
        let last = self.last_user_name.take();
        let name = if *last == *name { last } else { name.into() };
        self.last_user_name.set(Arc::clone(&name));
        name
    }
}

impl From<Denied> for Error {
    fn from(Denied(text): Denied) -> Self {
        Reason::NOT_AUTHORIZED.because(text)
    }
}

impl From<QueueError> for Error {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::Topology(error) => refused(error),
            error => Reason::SERVER_UNAVAILABLE.because(format!("{error}; reconnect")),
        }
    }
}

fn refused(error: ::topology::Error) -> Error {
    let reason = match error.kind {
        ErrorKind::ResourceError => Reason::QUOTA_EXCEEDED,
        ErrorKind::Unavailable => Reason::SERVER_UNAVAILABLE,
        _ => Reason::IMPLEMENTATION_SPECIFIC,
    };
    reason.because(error.text)
}
