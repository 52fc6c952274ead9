//! Applies the connection limits and rates to the connections of one listener on one shard.
//!
//! | listener | limits |
//! |---|---|
//! | for clients only | all; while the rate is exceeded, connections wait in the kernel's backlog |
//! | a separate one for brokers | only the descriptors |
//! | the only one, for clients and brokers | all, but a connection that would wait or be refused is read from first, and a broker is exempt |
//! | the only one, with TLS or SASL | as one for clients only |

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::pending;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, poll_immediate, select};
use runtime::sync::{Semaphore, oneshot};
use runtime::{Clock, Effects, Net, Stream};
use security::proxy::Proxies;

use crate::config::SecuredListener;
use crate::listeners::connections::Connections;
use crate::listeners::first_bytes::{self, FirstBytes};
use crate::listeners::login::Login;
use crate::listeners::protocol::Protocol;
use crate::listeners::proxy_header;
use crate::listeners::rates::{pace_connection, refuse_connection};
use crate::listeners::slots::{Kind, Slot};
use crate::shard::services::ShardServices;
use crate::transport::Channel;

type Socket<E> = <<E as Effects>::Net as Net>::Stream;

/// The admission of one listener. Lives on every shard.
pub(crate) struct Admission<P, E: Effects> {
    protocol: PhantomData<P>,
    shard: Rc<ShardServices<E>>,
    connections: Rc<Connections>,
    listener: Arc<str>,
    serves: Serves,
    secured: Option<Arc<SecuredListener>>,
    proxies: Proxies,
    /// Clients of a shared listener take turns to wait for the connection rate.
    rate_turn: Semaphore,
    /// The connections over a limit that are being identified, oldest first. Dropping a sender closes its connection.
    unidentified: RefCell<VecDeque<oneshot::Sender<()>>>,
    /// Refused connections that are kept open for a while.
    held: Semaphore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Serves {
    Clients,
    Brokers,
    Both,
}

impl<P: Protocol, E: Effects> Admission<P, E> {
    pub(crate) fn new(
        shard: Rc<ShardServices<E>>,
        connections: Rc<Connections>,
        listener: Arc<str>,
    ) -> Rc<Self> {
        let config = shard.config();
        let secured = config.security().listeners.get(&*listener).cloned();
        let serves = match config.listeners() {
            _ if config.is_controller_listener(&listener) => Serves::Brokers,
            // The hello of a broker comes only after the handshake and the login.
            [_] if secured.is_some() => Serves::Clients,
            [only] if only.name == *listener => Serves::Both,
            [first, ..] if first.name == *listener => Serves::Brokers,
            _ => Serves::Clients,
        };
        connections.overrides.refresh(&shard.effects, &config.address_limits);
        let (rate_turn, held) = (Semaphore::new(1), Semaphore::new(HELD_MAX));
        Rc::new(Self {
            protocol: PhantomData,
            proxies: config.proxies_of(&listener),
            shard,
            connections,
            listener,
            serves,
            secured,
            rate_turn,
            unidentified: RefCell::default(),
            held,
        })
    }

    /// Serve or refuse a new connection. Completes when the listener may accept the next one.
    pub(crate) async fn admit(self: &Rc<Self>, socket: Socket<E>) {
        let (shard, peer) = (&self.shard, socket.peer_addr());
        let address = peer.ip();
        match self.serves {
            _ if self.proxies.contains(address) => {
                pace_connection(shard).await;
                match self.connections.slot(shard, Kind::Client) {
                    Some(slot) => shard.effects.spawn(Rc::clone(self).admit_from_proxy(socket, slot)),
                    None => shard.stats.refused_connection(),
                }
            }
            Serves::Brokers => match self.connections.slot(shard, Kind::InterBroker) {
                Some(slot) => self.serve(socket, peer, slot, &[]),
                None => shard.stats.refused_connection(),
            },
            Serves::Clients => {
                pace_connection(shard).await;
                match self.connections.client_slot(shard, address) {
                    Some(slot) => self.serve_client(socket, peer, slot, &[]),
                    None => shard.stats.refused_connection(),
                }
            }
            Serves::Both => match self.connections.client_slot(shard, address) {
                Some(slot) => shard.effects.spawn(Rc::clone(self).admit_at_rate(socket, slot)),
                None => shard.effects.spawn(Rc::clone(self).admit_if_broker(socket, Duration::ZERO)),
            },
        }
    }

    /// Serve the client that a proxy names, within the limits for that client's address.
    async fn admit_from_proxy(self: Rc<Self>, socket: Socket<E>, slot: Slot) {
        let (shard, connections, proxy) = (&self.shard, &self.connections, socket.peer_addr());
        let reading = connections.logins(shard, &self.listener).supervise(
            shard,
            connections.next_id(),
            proxy_header::read(&socket),
        );
        let header = reading.await.map_err(str::to_owned).flatten();
        drop(slot);
        match header {
            Ok(Some(peer)) => match connections.client_slot(shard, peer.ip()) {
                Some(slot) => self.serve_client(socket, peer, slot, &[]),
                None => shard.stats.refused_connection(),
            },
            // Health checks connect and leave.
            Ok(None) => {}
            Err(reason) => {
                shard.stats.refused_connection();
                if let Some(left_out) = connections.closing_lines.next(shard.effects.clock().now()) {
                    tracing::warn!(%proxy, listener = &*self.listener, reason, left_out, "closing a connection from a proxy that sent no valid PROXY header");
                }
            }
        }
    }

    /// Apply the connection rates on a shared listener, which must go on accepting: a broker may be next in its backlog.
    async fn admit_at_rate(self: Rc<Self>, socket: Socket<E>, slot: Slot) {
        let (shard, clock, peer) = (&self.shard, self.shard.effects.clock(), socket.peer_addr());
        let first = {
            let mut paced = pin!(async {
                let turn =
                    clock.finish_by(clock.now() + RATE_WAIT_MAX, pin!(self.rate_turn.acquire(1))).await;
                if turn.is_some() {
                    pace_connection(shard).await;
                }
                turn.is_some()
            });
            if poll_immediate(paced.as_mut()).await.is_some() {
                let Some(hold) = refuse_connection(shard, peer.ip()) else {
                    return self.serve(socket, peer, slot, &[]);
                };
                drop(slot);
                return shard.effects.spawn(Rc::clone(&self).admit_if_broker(socket, hold));
            }
            // The read is never cancelled on a connection that is served afterwards, because that could lose bytes.
            match select(paced, pin!(first_bytes::read(&socket, &shard.identity))).await {
                Either::Left((true, reading)) => self.unless_idle(reading).await.flatten(),
                Either::Left((false, _)) => return shard.stats.refused_connection(),
                Either::Right((Some(first), paced)) if !first.is_broker => {
                    if !paced.await {
                        return shard.stats.refused_connection();
                    }
                    Some(first)
                }
                Either::Right((first, _)) => first,
            }
        };
        match first {
            Some(FirstBytes { bytes, is_broker: true }) => self.serve(socket, peer, slot, &bytes),
            Some(FirstBytes { bytes, is_broker: false }) => self.serve_client(socket, peer, slot, &bytes),
            None => {}
        }
    }

    /// Serve a connection that is over a limit only if it is a broker's. Otherwise close it, no sooner than `hold` from now.
    async fn admit_if_broker(self: Rc<Self>, socket: Socket<E>, hold: Duration) {
        let (shard, clock) = (&self.shard, self.shard.effects.clock());
        let (began, peer) = (clock.now(), socket.peer_addr());
        if let Some((mut slot, evicted)) = self.unidentified_slot() {
            let first = {
                let reading = pin!(first_bytes::read(&socket, &shard.identity));
                match clock.finish_by(began + HELLO_TIMEOUT, select(reading, evicted)).await {
                    Some(Either::Left((first, _))) => first,
                    Some(Either::Right(_)) | None => None,
                }
            };
            if let Some(first) = first.filter(|first| first.is_broker && slot.identify_as_broker()) {
                return self.serve(socket, peer, slot, &first.bytes);
            }
        }
        self.refuse(socket, (began + hold).since(clock.now()));
    }

    /// A slot in which to identify a connection, and the signal that it has to give the slot up. If there is no free one, the oldest
    /// is evicted: a broker sends its hello at once, so silent connections cannot keep it out.
    fn unidentified_slot(&self) -> Option<(Slot, oneshot::Receiver<()>)> {
        let mut unidentified = self.unidentified.borrow_mut();
        unidentified.retain(|eviction| !eviction.is_closed());
        let slot = match self.connections.slot(&self.shard, Kind::Unidentified) {
            Some(slot) => slot,
            // The evicted connection returns its slot in this turn of the executor.
            None => unidentified.pop_front().map(|_| self.connections.slots.take(Kind::Unidentified))?,
        };
        let (eviction, evicted) = oneshot::channel();
        unidentified.push_back(eviction);
        Some((slot, evicted))
    }

    /// The output of `work`, unless the connection is idle for too long or the broker stops.
    async fn unless_idle<T>(&self, work: impl Future<Output = T> + Unpin) -> Option<T> {
        let idle = pin!(async {
            match self.shard.config().connection_idle_max() {
                Some(idle_max) => self.shard.effects.clock().sleep(idle_max).await,
                None => pending().await,
            }
        });
        if self.shard.stopping() {
            return None;
        }
        match select(work, select(idle, pin!(self.connections.stopping.notified()))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    /// Serve a client, unless its address is over its `connection_creation_rate` quota.
    fn serve_client(&self, socket: Socket<E>, peer: SocketAddr, slot: Slot, received: &[u8]) {
        match refuse_connection(&self.shard, peer.ip()) {
            Some(hold) => self.refuse(socket, hold),
            None => self.serve(socket, peer, slot, received),
        }
    }

    fn serve(&self, socket: Socket<E>, peer: SocketAddr, slot: Slot, received: &[u8]) {
        if self.shard.stopping() {
            return;
        }
        let (shard, connections, listener) = (&self.shard, &self.connections, &self.listener);
        let addresses = [socket.local_addr(), peer];
        let Some(secured) = self.secured.clone().filter(|it| it.server.tls.is_some()) else {
            let plain = (Channel::new(shard.effects.clone(), socket), Login::default());
            return connections.add_admitted::<P, E, _>(shard, plain, listener, addresses, slot, received);
        };
        let (shard, connections, listener) = (Rc::clone(shard), Rc::clone(connections), Arc::clone(listener));
        self.shard.effects.spawn(async move {
            if let Some(tls) = &secured.server.tls
                && let Some(accepted) = connections
                    .logins(&shard, &listener)
                    .accept_tls(&shard, (&listener, tls), connections.next_id(), (socket, peer))
                    .await
                && !shard.stopping()
            {
                connections.add_admitted::<P, E, _>(&shard, accepted, &listener, addresses, slot, &[]);
            }
        });
    }

    /// Close a connection after `hold`, so that its client does not come back at once. If too many are held, close it now.
    fn refuse(&self, socket: Socket<E>, hold: Duration) {
        self.shard.stats.refused_connection();
        if !hold.is_zero()
            && let Some(place) = self.held.try_acquire(1)
        {
            let over = self.shard.effects.clock().sleep(hold);
            self.shard.effects.spawn(async move {
                over.await;
                drop((socket, place));
            });
        }
    }
}

/// Refused connections that each listener of a shard holds.
const HELD_MAX: usize = 100;

/// How long a connection over a limit has to send a broker's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a client of a shared listener waits for its turn at the connection rate before it is closed. Well below the timeouts of
/// clients, so that the rate is not spent on connections that they have given up.
const RATE_WAIT_MAX: Duration = Duration::from_secs(5);
