//! What other tasks of the shard can see of a connection, and ask of it.

use std::cell::{Cell, OnceCell, RefCell};

use ::amqp::server::{ChannelStatus, Connection, Settings};
use ::amqp::{Code, Exception};
use runtime::{Effects, Monotonic};
use security::Principal;

use crate::listeners::connections::OpenConnection;
use crate::listeners::session::Session;
use crate::queues::access::User;
use crate::queues::connection::Status;
use crate::queues::registry::{self, ChannelInfo, ConnectionInfo, ConsumerInfo};
use crate::shard::services::ShardServices;
use crate::transport::IN_PROCESS;
use crate::transport::slow_arrivals::Arrival;

pub(super) struct Handle {
    pub(super) session: Session,
    /// Borrowed for the length of the connection's turn.
    pub(super) protocol: RefCell<Connection>,
    pub(super) user: OnceCell<User>,
    pub(super) vhost: OnceCell<String>,
    pub(super) status: Status,
    /// Why the connection is to be closed in its next turn.
    pub(super) close_reason: Cell<Option<Exception>>,
}

impl Handle {
    pub(super) fn new<E: Effects>(shard: &ShardServices<E>, session: Session) -> Self {
        let config = shard.config();
        let settings = Settings {
            cluster_name: shard.image().cluster_name().unwrap_or_else(|| shard.identity.cluster_id.clone()),
            has_certificate: *session.user() != Principal::ANONYMOUS,
            heartbeat_s: config.amqp_heartbeat_seconds().try_into().unwrap_or(u16::MAX),
            channel_max: config.amqp_channel_max().try_into().unwrap_or(u16::MAX),
            frame_max: config.amqp_frame_max(),
            message_bytes_max: config.amqp_message_bytes_max(),
            transaction_bytes_max: config.amqp_transaction_bytes_max(),
        };
        let mut protocol = Connection::new(settings);
        if *session.listener == *IN_PROCESS {
            protocol.trust_user_ids();
        }
        Self {
            status: Status::new(session.connection_id, shard.effects.clock()),
            session,
            protocol: RefCell::new(protocol),
            user: OnceCell::new(),
            vhost: OnceCell::new(),
            close_reason: Cell::new(None),
        }
    }

    pub(super) fn close_with(&self, exception: Exception) {
        self.close_reason.set(Some(exception));
        self.status.waker.wake();
    }
}

impl OpenConnection for Handle {
    fn listener(&self) -> &str {
        &self.session.listener
    }

    fn client(&self) -> (std::net::SocketAddr, String) {
        (self.session.peer_addr, self.session.to_string())
    }

    /// A consumer may wait for days, so heartbeats take the place of `connections.max.idle.ms`.
    fn last_active(&self) -> Monotonic {
        Monotonic(u64::MAX)
    }

    /// Even an idle client is sent `connection.close` at shutdown.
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
        registry::Client::close(self, "broker forced connection closure with reason 'shutdown'");
    }

    fn describe_client(&self) -> Option<client::connections::Connection> {
        let (protocol, session) = (self.protocol.borrow(), &self.session);
        let name =
            protocol.peer().properties.get("connection_name").and_then(|it| it.as_str()).unwrap_or_default();
        let (user, name) = (self.user.get().map_or("", User::name), &name[..name.floor_char_boundary(255)]);
        Some(client::connections::Connection::new("amqp", &session.listener, session.peer_addr, user, name))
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

impl registry::Client for Handle {
    fn describe(&self) -> ConnectionInfo {
        let protocol = self.protocol.borrow();
        let peer = protocol.peer().clone();
        ConnectionInfo {
            protocol: "AMQP 0-9-1".into(),
            peer: Some(self.session.peer_addr),
            local: Some(self.session.local_addr),
            vhost: peer.vhost,
            user: peer.user,
            mechanism: peer.mechanism.into(),
            tls: self.session.login.borrow().is_encrypted,
            blocked: protocol.is_blocked(),
            connected_at_ms: self.status.connected_at_ms,
            heartbeat_s: peer.heartbeat_s,
            frame_max: peer.frame_max,
            channel_max: peer.channel_max,
            client_properties: peer.properties,
            received_bytes: self.status.received_bytes.get(),
            sent_bytes: self.status.sent_bytes.get(),
            channels: protocol.channels().map(describe_channel).collect(),
        }
    }

    fn login(&self) -> Option<(&User, &str)> {
        Some((self.user.get()?, self.vhost.get()?))
    }

    fn close(&self, reason: &str) {
        self.close_with(Code::ConnectionForced.because(reason));
    }
}

fn describe_channel(channel: ChannelStatus<'_>) -> ChannelInfo {
    let consumers = channel.consumers.into_iter().cloned().map(|consumer| ConsumerInfo {
        tag: consumer.tag,
        queue: consumer.queue,
        ack_required: !consumer.no_ack,
        exclusive: consumer.exclusive,
        prefetch: consumer.prefetch.into(),
        arguments: consumer.arguments,
    });
    ChannelInfo {
        number: channel.number,
        confirm: channel.unconfirmed.is_some(),
        transactional: channel.uncommitted.is_some(),
        prefetch: channel.prefetch.into(),
        unacked: channel.unacked as u64,
        unconfirmed: channel.unconfirmed.unwrap_or(0),
        uncommitted: channel.uncommitted.unwrap_or(0) as u64,
        consumers: consumers.collect(),
    }
}
