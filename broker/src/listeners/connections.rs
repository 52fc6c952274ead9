//! The client connections of one shard: how many there may be, which are ended, and their end when the broker stops.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use runtime::hash::HashMap;
use runtime::sync::Notify;
use runtime::{Clock, Effects, Monotonic};

use crate::config::ListenerKind;
use crate::listeners::address_overrides::AddressOverrides;
use crate::listeners::affinity::Load;
use crate::listeners::login::{Login, PendingLogins};
use crate::listeners::protocol::{Admitted, Protocol};
use crate::listeners::session::Session;
use crate::listeners::slots::{AllSlots, Full, Kind, Limits, Slot, Slots};
use crate::logging::LineLimit;
use crate::metadata::AccessImage;
use crate::mutant::{Mutant, planted};
use crate::shard::services::ShardServices;
use crate::transport::connection_end::DISCARD_TIME_MAX;
use crate::transport::slow_arrivals::{Arrival, too_slow};
use crate::transport::{IN_PROCESS, InProcess, Transport};

/// What the connections of a shard have in common, whatever their transport. For what is seldom done.
pub(crate) trait OpenConnection {
    /// The name of its listener.
    fn listener(&self) -> &str;
    /// The client's address and description, for the log.
    fn client(&self) -> (SocketAddr, String);
    /// When it last received or sent something.
    fn last_active(&self) -> Monotonic;
    /// Whether no request is being worked on, and has not been for so long that its client has its answer.
    fn is_idle(&self, now: Monotonic) -> bool;
    /// The large request that holds memory while it arrives.
    fn arrival(&self, now: Monotonic) -> Option<Arrival>;
    /// Whether that request has arrived, and waits at a store that blocks its publishers.
    fn is_blocked(&self) -> bool {
        false
    }
    /// Take no more requests, answer those that were taken, then end the connection; what still arrives is discarded.
    fn drain(&self);
    /// Whether it sends no more.
    fn is_drained(&self) -> bool;
    /// End the connection at once.
    fn abort(&self);
    /// `None` if the other end is a broker.
    fn describe_client(&self) -> Option<client::connections::Connection>;
    /// End the connection, and give the client this reason if its protocol can.
    fn close_for(&self, _reason: &str) {
        self.abort();
    }
    /// Whether the user of a Kafka client has been deleted. `queues::connection` watches the logins of other clients.
    fn has_lost_user(&self, _access: &AccessImage) -> bool {
        false
    }
}

/// The connections of one shard.
pub struct Connections {
    /// What all shards' connections may have.
    descriptors: usize,
    next_id: Cell<u64>,
    open: RefCell<HashMap<u64, Rc<dyn OpenConnection>>>,
    /// The open connections, and those that are still being admitted.
    pub(crate) slots: Rc<Slots>,
    pub(crate) overrides: Rc<AddressOverrides>,
    pub(super) load: RefCell<Load>,
    /// Of clients, and of other nodes, which must not wait behind them.
    logins: [PendingLogins; 2],
    /// What is logged of connections that are over a limit.
    limit_lines: LineLimit,
    /// What is logged of connections that are closed.
    pub(crate) closing_lines: LineLimit,
    /// No more are accepted, since the broker stops.
    pub(crate) stopping: Notify,
    /// The listeners for queues accept no more. They stop before the others.
    refuses_queue_clients: Cell<bool>,
    /// Open connections that may still send an answer.
    answering: Cell<usize>,
    changed: Notify,
    /// The broker has been taken down; shards may end.
    pub ended: Notify,
}

impl Connections {
    /// No connections yet; they may have so many descriptors on all shards together.
    #[must_use]
    pub fn new(descriptors: usize) -> Self {
        Self::sharing(descriptors, AllSlots::default())
    }

    /// The same for one of several shards.
    pub(crate) fn sharing(descriptors: usize, all: AllSlots) -> Self {
        Self {
            descriptors,
            next_id: Cell::new(1),
            open: RefCell::default(),
            slots: Rc::new(Slots::sharing(all)),
            overrides: Rc::default(),
            load: RefCell::default(),
            logins: [(); 2].map(|()| PendingLogins::new()),
            limit_lines: LineLimit::new(1, LIMIT_LINES_PERIOD),
            closing_lines: LineLimit::new(CLOSING_LINES_MAX, CLOSING_LINES_PERIOD),
            stopping: Notify::new(),
            refuses_queue_clients: Cell::new(false),
            answering: Cell::new(0),
            changed: Notify::new(),
            ended: Notify::new(),
        }
    }

    /// Stop accepting and taking requests, on a shard that is stopping; wait a while until those that were taken are
    /// answered.
    pub(crate) async fn drain<E: Effects>(&self, shard: &ShardServices<E>) {
        self.stopping.notify_all();
        let now = shard.effects.clock().now();
        for connection in self.all() {
            if connection.is_idle(now) {
                connection.abort();
            } else {
                connection.drain();
            }
        }
        self.wait_until(shard, DRAIN, || self.answering.get() == 0).await;
        for connection in self.all() {
            if !connection.is_drained() {
                connection.abort();
            }
        }
    }

    /// As [`Self::drain`], for the listeners of queues only, and before the shard is stopping.
    pub(crate) async fn drain_queue_clients<E: Effects>(&self, shard: &ShardServices<E>) {
        self.refuses_queue_clients.set(true);
        let clients = self.queue_clients();
        clients.iter().for_each(|it| it.drain());
        let mut clients: Vec<_> = clients.into_iter().map(|it| Rc::downgrade(&it)).collect();
        self.wait_until(shard, DRAIN, || {
            while clients.pop_if(|it| it.upgrade().is_none_or(|it| it.is_drained())).is_some() {}
            clients.is_empty()
        })
        .await;
    }

    /// The AMQP and MQTT connections.
    pub(super) fn queue_clients(&self) -> Vec<Rc<dyn OpenConnection>> {
        let mut clients = self.all();
        clients.retain(|it| ListenerKind::named(it.listener()).is_some());
        clients
    }

    fn refuses(&self, listener: &str) -> bool {
        self.refuses_queue_clients.get() && ListenerKind::named(listener).is_some()
    }

    /// Wait until the clients have closed their side, those that do so soon.
    pub(crate) async fn wait_until_closed<E: Effects>(&self, shard: &ShardServices<E>) {
        self.wait_until(shard, DISCARD_TIME_MAX, || self.open.borrow().is_empty()).await;
    }

    async fn wait_until<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        time_max: Duration,
        mut is_reached: impl FnMut() -> bool,
    ) {
        let deadline = shard.effects.clock().now() + time_max;
        while !is_reached() {
            let sleep = std::pin::pin!(shard.effects.clock().sleep_until(deadline));
            let changed = std::pin::pin!(self.changed.notified());
            if let Either::Left(_) = select(sleep, changed).await {
                break;
            }
        }
    }

    fn all(&self) -> Vec<Rc<dyn OpenConnection>> {
        self.open.borrow().values().map(Rc::clone).collect()
    }

    /// All connections except the one with this id.
    pub(super) fn others(&self, id: Option<u64>) -> Vec<Rc<dyn OpenConnection>> {
        self.open.borrow().iter().filter(|it| Some(*it.0) != id).map(|it| Rc::clone(it.1)).collect()
    }

    /// The pending logins among which those of a listener count.
    pub(crate) fn logins<E: Effects>(&self, shard: &ShardServices<E>, listener: &str) -> &PendingLogins {
        &self.logins[usize::from(shard.config().is_for_nodes(listener))]
    }

    /// A connection has sent its last answer.
    pub fn note_answered(&self) {
        self.answering.set(self.answering.get() - 1);
        self.changed.notify_all();
    }

    /// Open connections of this shard.
    pub fn count(&self) -> usize {
        self.open.borrow().len()
    }

    /// End connections whose large request arrives too slowly, for the one that has been waiting for memory for `waited`.
    pub fn make_way(&self, waiting: u64, now: Monotonic, waited: Duration, wanted_bytes: usize) {
        self.close_slow(|id, _| id != waiting, now, waited, wanted_bytes);
    }

    /// The same for an AMQP or MQTT publisher, which waits behind blocked ones instead of ending them.
    pub(crate) fn make_way_for_publisher(
        &self,
        waiting: u64,
        now: Monotonic,
        waited: Duration,
        wanted_bytes: usize,
    ) {
        self.close_slow(|id, it| id != waiting && !it.is_blocked(), now, waited, wanted_bytes);
    }

    fn close_slow(
        &self,
        may_close: impl Fn(u64, &dyn OpenConnection) -> bool,
        now: Monotonic,
        waited: Duration,
        wanted_bytes: usize,
    ) {
        let open = self.open.borrow();
        let arrivals = open.iter().filter(|(id, connection)| may_close(**id, &***connection));
        let arrivals = arrivals.filter_map(|(_, connection)| connection.arrival(now)).collect();
        for id in too_slow(arrivals, waited, wanted_bytes) {
            let connection = &open[&id];
            let (peer, client) = connection.client();
            if let Some(left_out) = self.closing_lines.next(now) {
                tracing::warn!(%peer, %client, left_out, "closing connection: a large request arrives too slowly while other clients wait for memory");
            }
            connection.abort();
        }
    }

    pub(super) fn limits<E: Effects>(&self, shard: &ShardServices<E>) -> Limits {
        let (configured, shards) = (shard.config().max_connections(), shard.placement.shards());
        Limits { clients: configured, descriptors: self.descriptors, shards }
    }

    /// A slot for a connection of this kind, if the limits allow it. Logs the limit that refuses one.
    pub(crate) fn slot<E: Effects>(&self, shard: &ShardServices<E>, kind: Kind) -> Option<Slot> {
        let full = match self.slots.try_take(kind, self.limits(shard)) {
            Ok(slot) => return Some(slot),
            Err(full) => full,
        };
        if kind != Kind::Unidentified
            && let Some(left_out) = self.limit_lines.next(shard.effects.clock().now())
        {
            let open = self.count();
            match full {
                Full::Kind => tracing::warn!(
                    open,
                    left_out,
                    "max.connections is reached; closing new client connections"
                ),
                Full::Descriptors => tracing::warn!(
                    open,
                    descriptors = self.descriptors,
                    left_out,
                    "connections have used up their half of the file descriptors; closing new connections. Raise `ulimit -n`"
                ),
            }
        }
        None
    }

    /// A slot for a client from `address`, if the limits of the broker and of the address allow it.
    pub(crate) fn client_slot<E: Effects>(&self, shard: &ShardServices<E>, address: IpAddr) -> Option<Slot> {
        let (config, address) = (shard.config(), address.to_canonical());
        let mut slot = self.slot(shard, Kind::Client)?;
        self.overrides.refresh(&shard.effects, &config.address_limits);
        let limit = self.overrides.limit(&config.address_limits, address);
        slot.address = shard.quota_usage.connections.try_add(address, limit);
        if slot.address.is_some() {
            return Some(slot);
        }
        if let Some(left_out) = self.limit_lines.next(shard.effects.clock().now()) {
            tracing::warn!(%address, limit, left_out, "max.connections.per.ip is reached; closing new client connections from this address");
        }
        None
    }

    /// Serve a connection between two addresses, ours first, that has a slot and from which some bytes may have been `received`.
    pub(crate) fn add_admitted<P: Protocol, E: Effects, T: Transport<E>>(
        self: &Rc<Self>,
        shard: &Rc<ShardServices<E>>,
        (transport, login): (T, Login),
        listener: &Arc<str>,
        [local_addr, peer_addr]: [SocketAddr; 2],
        slot: Slot,
        received: &[u8],
    ) {
        if self.refuses(listener) {
            return;
        }
        let session = Session::new(self.next_id(), Arc::clone(listener), local_addr, peer_addr);
        session.login.replace(login);
        shard.stats.connected();
        self.serve::<P, E, T>(shard, Admitted { transport, session, slot, received });
    }

    /// Serve a connection of the broker to itself. No limit refuses it.
    pub(crate) fn add_in_process<P: Protocol, E: Effects>(
        self: &Rc<Self>,
        shard: &Rc<ShardServices<E>>,
        transport: InProcess,
    ) {
        // Operators tell connections apart by their addresses. These are in the range for discarding, which no client can have.
        let address = |number: u64| {
            SocketAddr::new(std::net::Ipv6Addr::from_bits(0x100 << 112 | u128::from(number)).into(), 0)
        };
        let own = u64::from(shard.identity.node_id.0.cast_unsigned()) << 16 | shard.index as u64;
        let (addresses, slot) = ([own, self.next_id.get()].map(address), self.slots.take(Kind::InterBroker));
        self.add_admitted::<P, E, _>(
            shard,
            (transport, Login::default()),
            &IN_PROCESS.into(),
            addresses,
            slot,
            &[],
        );
    }

    pub(super) fn next_id(&self) -> u64 {
        self.next_id.replace(self.next_id.get() + 1)
    }

    /// Serve a connection until it is closed or has moved.
    pub(super) fn serve<P: Protocol, E: Effects, T: Transport<E>>(
        self: &Rc<Self>,
        shard: &Rc<ShardServices<E>>,
        admitted: Admitted<'_, T>,
    ) {
        self.answering.set(self.answering.get() + 1);
        let id = admitted.session.connection_id;
        let (connection, serving) = P::open(shard, self, admitted);
        let serving = Box::pin(serving);
        self.open.borrow_mut().insert(id, connection);
        let shard = Rc::clone(shard);
        let place = Place { connections: Rc::clone(self), id };
        let effects = shard.effects.clone();
        effects.spawn(async move {
            serving.await;
            shard.replicas.fetch_waits.forget((shard.index, place.id));
            place.connections.changed.notify_all();
            drop(place);
            shard.stats.disconnected();
        });
    }
}

/// The place of a connection on the list, which it leaves when its task ends. In a simulation a task may end with its node, and the
/// two would hold each other for ever.
struct Place {
    connections: Rc<Connections>,
    id: u64,
}

impl Drop for Place {
    fn drop(&mut self) {
        if !planted(Mutant::KeepsConnection) {
            let gone = self.connections.open.borrow_mut().remove(&self.id);
            // Outside of the borrow: it may be the last to hold the connection.
            drop(gone);
        }
    }
}

/// End connections without traffic, and those that a draining broker sheds, until the broker stops.
pub async fn close_idle<E: Effects>(shard: Rc<ShardServices<E>>, connections: Rc<Connections>) {
    if shard.config().security().is_restricted() {
        shard.effects.spawn(close_revoked(Rc::clone(&shard), Rc::clone(&connections)));
    }
    while !shard.stopping() {
        let now = shard.effects.clock().now();
        if let Some(idle_max) = shard.config().connection_idle_max() {
            // Whatever it waits for: a client that is gone, or does not read, must not keep what it holds.
            let is_idle = |it: &&Rc<dyn OpenConnection>| now.since(it.last_active()) > idle_max;
            let idle: Vec<_> = connections.open.borrow().values().filter(is_idle).cloned().collect();
            idle.iter().for_each(|it| it.abort());
        }
        super::shedding::start_if_due(&shard, &connections);
        shard.effects.clock().sleep_until(now + IDLE_CHECK).await;
    }
}

/// End the connections of deleted users, until the broker stops.
async fn close_revoked<E: Effects>(shard: Rc<ShardServices<E>>, connections: Rc<Connections>) {
    let (clock, mut checked) = (shard.effects.clock(), Arc::default());
    while !shard.stopping() {
        clock.sleep(REVOCATION_CHECK).await;
        let image = shard.image();
        // Old metadata may lack a user that exists.
        if shard.replicas.may_lag() || Arc::ptr_eq(&checked, &image.access().users) {
            continue;
        }
        checked = Arc::clone(&image.access().users);
        for connection in connections.all().into_iter().filter(|it| it.has_lost_user(image.access())) {
            if let Some(left_out) = connections.closing_lines.next(clock.now()) {
                let (peer, client) = connection.client();
                tracing::info!(%peer, %client, reason = "the user was deleted", left_out, "closing connection");
            }
            connection.abort();
        }
    }
}

const REVOCATION_CHECK: Duration = Duration::from_secs(1);

/// Lines about connections that are closed.
const CLOSING_LINES_MAX: u32 = 500;
const CLOSING_LINES_PERIOD: Duration = Duration::from_secs(10);

/// The time between two lines about connections that are over a limit.
const LIMIT_LINES_PERIOD: Duration = Duration::from_secs(60);

/// How long a shutdown waits for requests that are being worked on.
const DRAIN: Duration = Duration::from_secs(2);

/// How often idle connections are looked for.
const IDLE_CHECK: Duration = Duration::from_secs(10);
