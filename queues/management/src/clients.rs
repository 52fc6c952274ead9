//! Snapshots of client connections, in terms that fit any queue protocol.

use std::net::SocketAddr;

use queue_types::Table;
use serde::{Deserialize, Serialize};

/// A connection that has logged in.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectionInfo {
    /// The protocol and its version, such as `AMQP 0-9-1`.
    pub protocol: String,
    /// The client's address.
    pub peer: Option<SocketAddr>,
    /// The listener's address.
    pub local: Option<SocketAddr>,
    /// The virtual host that it opened.
    pub vhost: String,
    /// The user's name.
    pub user: String,
    /// The SASL mechanism.
    pub mechanism: String,
    /// Whether it is encrypted.
    pub tls: bool,
    /// Whether the broker is holding back its publishes.
    pub blocked: bool,
    /// Milliseconds since 1970.
    pub connected_at_ms: u64,
    /// The negotiated heartbeat timeout.
    pub heartbeat_s: u16,
    /// The negotiated frame size.
    pub frame_max: u32,
    /// The negotiated number of channels.
    pub channel_max: u16,
    /// How the client describes itself.
    pub client_properties: Table,
    /// Bytes from the client.
    pub received_bytes: u64,
    /// Bytes to the client.
    pub sent_bytes: u64,
    /// Its open channels.
    pub channels: Vec<ChannelInfo>,
}

/// An open channel.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ChannelInfo {
    /// Unique within its connection.
    pub number: u16,
    /// Whether publisher confirms are on.
    pub confirm: bool,
    /// Whether transactions are on.
    pub transactional: bool,
    /// The prefetch of new consumers.
    pub prefetch: u32,
    /// Deliveries that await an acknowledgement.
    pub unacked: u64,
    /// Publishes that await a confirm.
    pub unconfirmed: u64,
    /// Publishes in the open transaction.
    pub uncommitted: u64,
    /// Its consumers.
    pub consumers: Vec<ConsumerInfo>,
}

/// A consumer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ConsumerInfo {
    /// Unique within its channel.
    pub tag: String,
    /// The queue's name.
    pub queue: String,
    /// Whether it acknowledges deliveries.
    pub ack_required: bool,
    /// Whether it excludes other consumers.
    pub exclusive: bool,
    /// Its prefetch, or 0 for no limit.
    pub prefetch: u32,
    /// The arguments that it was created with.
    pub arguments: Table,
}

/// A connected MQTT client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MqttClient {
    /// Its client id.
    pub id: String,
    /// Its connection.
    pub connection: ConnectionInfo,
    /// The filter and the `QoS` of its first subscriptions.
    pub subscriptions: Vec<(String, u8)>,
    /// The number of all its subscriptions.
    pub subscription_count: usize,
}

impl MqttClient {
    /// The most subscriptions that are listed.
    pub const SUBSCRIPTIONS_MAX: usize = 100;
}

impl ConnectionInfo {
    /// Its name in the API, made of both addresses.
    #[must_use]
    pub fn name(&self) -> String {
        let text = |address: Option<SocketAddr>| {
            address.map_or_else(|| "unknown".to_owned(), |known| known.to_string())
        };
        format!("{} -> {}", text(self.peer), text(self.local))
    }
}
