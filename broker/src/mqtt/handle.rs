//! The state of a connection that its requests, and other tasks of the shard, can reach.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use ::mqtt::server::{Connection, Settings};
use ::mqtt::{Error, Reason};
use queue_types::Table;
use runtime::{Clock, Effects, Monotonic};
use security::Principal;

use super::login::Mechanism;
use super::session::Consumers;
use super::{Shared, VHOST};
use crate::listeners::connections::{Connections, OpenConnection};
use crate::listeners::session::Session;
use crate::queues::access::User;
use crate::queues::connection::{Served, Status};
use crate::queues::gateway::Client;
use crate::queues::limits::Admission;
use crate::queues::registry::{self, ConnectionInfo, MqttClient};
use crate::shard::services::ShardServices;
use crate::transport::slow_arrivals::Arrival;

/// Longer client ids are truncated in the log.
const LOGGED_ID_BYTES_MAX: usize = 128;

pub(super) struct Handle<E: Effects> {
    pub(super) shard: Rc<ShardServices<E>>,
    pub(super) shared: Rc<Shared>,
    pub(super) status: Status,
    /// Borrowed for the length of the connection's turn.
    pub(super) protocol: RefCell<Connection>,
    pub(super) client: Client<E>,
    pub(super) consumers: RefCell<Consumers>,
    pub(super) peer: SocketAddr,
    pub(super) is_encrypted: bool,
    /// The subject of the client's certificate, or anonymous.
    pub(super) certified: Principal,
    /// The client is a web page that must log in with a password.
    pub(super) is_foreign_page: Cell<bool>,
    pub(super) user: OnceCell<User>,
    pub(super) admission: Cell<Option<Admission>>,
    pub(super) mechanism: Cell<Mechanism>,
    pub(super) is_blocked: Cell<bool>,
    /// The protocol takes no more input.
    pub(super) has_ended: Cell<bool>,
    /// Why the connection is to be closed, after the input that has arrived.
    pub(super) close_reason: Cell<Option<Box<Error>>>,
}

impl<E: Effects> Handle<E> {
    pub(super) fn new(
        shard: &Rc<ShardServices<E>>,
        connections: &Rc<Connections>,
        session: &Session,
    ) -> Self {
        let (config, clock) = (shard.config(), shard.effects.clock());
        let settings = Settings {
            packet_bytes_max: config.mqtt_packet_bytes_max().try_into().unwrap_or(u32::MAX),
            session_expiry_max_s: config.mqtt_session_expiry_max_s().try_into().unwrap_or(u32::MAX),
        };
        Self {
            shard: Rc::clone(shard),
            shared: Shared::of(shard, connections, session),
            status: Status::new(session.connection_id, clock),
            protocol: RefCell::new(Connection::new(settings, clock.now().as_millis())),
            client: Client::new(shard),
            consumers: RefCell::default(),
            peer: session.peer_addr,
            is_encrypted: session.login.borrow().is_encrypted,
            certified: session.user().clone(),
            is_foreign_page: Cell::new(false),
            user: OnceCell::new(),
            admission: Cell::new(None),
            mechanism: Cell::new(Mechanism::Anonymous),
            is_blocked: Cell::new(false),
            has_ended: Cell::new(false),
            close_reason: Cell::new(None),
        }
    }

    pub(super) fn user(&self) -> Result<&User, Error> {
        self.user.get().ok_or_else(|| Reason::NOT_AUTHORIZED.because("not logged in"))
    }

    /// The first reason is the one that the client gets.
    pub(super) fn close_with(&self, error: Error) {
        self.close_reason.set(self.close_reason.take().or_else(|| Some(Box::new(error))));
        self.status.waker.wake();
    }

    pub(super) fn has_close_reason(&self) -> bool {
        let reason = self.close_reason.take();
        let has_reason = reason.is_some();
        self.close_reason.set(reason);
        has_reason
    }

    pub(super) fn log(&self, event: &str, error: &Error) {
        if let Some(left_out) = self.shared.connections.closing_lines.next(self.shard.effects.clock().now()) {
            let (user, reason) = (self.user.get().map(User::name), error.to_string());
            tracing::info!(peer = %self.peer, user, client_id = self.logged_id(), reason, left_out, "{event}");
        }
    }

    /// Count and log that the broker closes the connection.
    pub(super) fn report_close(&self, error: &Error) {
        let counters = &self.shared.counters;
        let counter = match error.reason {
            Reason::SHUTTING_DOWN => return,
            Reason::SESSION_TAKEN_OVER => &counters.takeovers,
            _ => &counters.connection_errors,
        };
        counter.update(|count| count + 1);
        self.log("closing MQTT connection", error);
    }

    fn logged_id(&self) -> Option<&str> {
        self.user.get().map(User::client_id).map(|id| &id[..id.floor_char_boundary(LOGGED_ID_BYTES_MAX)])
    }
}

impl<E: Effects> Served<E> for Handle<E> {
    fn shard(&self) -> &ShardServices<E> {
        &self.shard
    }

    fn connections(&self) -> &Connections {
        &self.shared.connections
    }

    fn status(&self) -> &Status {
        &self.status
    }
}

impl<E: Effects> OpenConnection for Handle<E> {
    fn listener(&self) -> &str {
        &self.shared.listener
    }

    fn client(&self) -> (SocketAddr, String) {
        (self.peer, format!("{:?} on {}", self.logged_id().unwrap_or_default(), self.shared.listener))
    }

    /// Keep Alive takes the place of `connections.max.idle.ms`.
    fn last_active(&self) -> Monotonic {
        Monotonic(u64::MAX)
    }

    /// Even an idle client has a session to leave at shutdown.
    fn is_idle(&self, _now: Monotonic) -> bool {
        false
    }

    fn arrival(&self, now: Monotonic) -> Option<Arrival> {
        self.status.arrival(now)
    }

    fn is_blocked(&self) -> bool {
        self.status.is_blocked.get()
    }

    fn drain(&self) {
        self.close_with(Reason::SHUTTING_DOWN.because("the broker is shutting down"));
    }

    fn describe_client(&self) -> Option<client::connections::Connection> {
        let (user, id) = self.user.get().map_or(("", ""), |it| (it.name(), it.client_id()));
        let id = &id[..id.floor_char_boundary(255)];
        Some(client::connections::Connection::new("mqtt", &self.shared.listener, self.peer, user, id))
    }

    fn close_for(&self, reason: &str) {
        registry::Client::close(self, reason);
    }

    fn is_drained(&self) -> bool {
        self.status.is_drained.get()
    }

    fn abort(&self) {
        self.status.abort();
    }
}

impl<E: Effects> registry::Client for Handle<E> {
    fn describe(&self) -> ConnectionInfo {
        let (protocol, user) = (self.protocol.borrow(), self.user.get());
        let (web, client_id) =
            (if protocol.is_websocket() { "Web " } else { "" }, user.map_or("", User::client_id));
        ConnectionInfo {
            protocol: format!("{web}MQTT {}", protocol.version().name()),
            peer: Some(self.peer),
            vhost: VHOST.into(),
            user: user.map_or("", User::name).into(),
            mechanism: self.mechanism.get().name().into(),
            tls: self.is_encrypted,
            blocked: self.is_blocked.get(),
            connected_at_ms: self.status.connected_at_ms,
            heartbeat_s: protocol.keep_alive_s(),
            client_properties: Table::new().with("client_id", client_id),
            received_bytes: self.status.received_bytes.get(),
            sent_bytes: self.status.sent_bytes.get(),
            ..ConnectionInfo::default()
        }
    }

    fn describe_mqtt(&self) -> Option<MqttClient> {
        let (subscriptions, subscription_count) = self.client.subscriptions(MqttClient::SUBSCRIPTIONS_MAX)?;
        let id = self.user.get()?.client_id().into();
        Some(MqttClient { id, connection: self.describe(), subscriptions, subscription_count })
    }

    fn login(&self) -> Option<(&User, &str)> {
        Some((self.user.get()?, VHOST))
    }

    fn close(&self, reason: &str) {
        self.close_with(Reason::ADMINISTRATIVE_ACTION.because(reason.to_owned()));
    }
}
