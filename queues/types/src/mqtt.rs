//! What gateways ask of stores for MQTT: sessions, wills, `QoS` 2 and retained messages. See `docs/internals/mqtt.md`.
#![allow(missing_docs, reason = "each type and variant describes its fields")]

use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Command, ConsumerId, EntryId, Message, Outcome, QueueId, StoreId};

/// The most deliveries from its queue that a session has in flight. It may track as many retained messages.
pub const IN_FLIGHT_MAX: u16 = 1024;
/// How many packet ids, from 1 on, belong to the entries of a session's queue.
pub const QUEUE_PACKET_IDS: u16 = 1 << 15;
/// The packet ids that a gateway assigns, to retained messages and to those of shared subscriptions.
pub const GATEWAY_PACKET_IDS: RangeInclusive<u16> = QUEUE_PACKET_IDS + 1..=u16::MAX;

/// The top four bits of all ids in this module. A session's id continues with its home store and a number.
const PREFIX: u64 = QueueId::INTERNAL;
const NUMBER_BITS: u32 = 44;
/// Lower numbers are reserved for the queues below.
const FIRST_NUMBER: u64 = 16;
/// Set in the id of a tracked entry, which is that of priority 1.
const TRACKED: u64 = 1 << 48;

/// The hidden queue of each store that routes `QoS` 2 messages.
pub const RECEIVED: QueueId = QueueId(PREFIX + 1);
/// The hidden queue of each store that retains and routes wills.
pub const WILLS: QueueId = QueueId(PREFIX + 2);
/// The hidden queue of each store that retains and routes delayed messages when they are due.
pub const DELAYED: QueueId = QueueId(PREFIX + 3);

/// Whether this is a session or one of the hidden queues. The topology defines neither.
#[must_use]
#[inline]
pub const fn is_mqtt(id: QueueId) -> bool {
    id.0 >> 60 == PREFIX >> 60
}

/// Whether this is a session. Its queue has the same id.
#[must_use]
#[inline]
pub const fn is_session(id: QueueId) -> bool {
    is_mqtt(id) && id.0 >= PREFIX + FIRST_NUMBER
}

/// The id of the session that began with this epoch. Ids are unique in the cluster, and ordered by home store.
#[must_use]
pub const fn session_id(home: u16, epoch: u64) -> QueueId {
    QueueId(PREFIX | (home as u64) << NUMBER_BITS | (FIRST_NUMBER + epoch))
}

/// The home store of a session.
#[must_use]
pub const fn home_of(session: QueueId) -> StoreId {
    StoreId::Shared((session.0 >> NUMBER_BITS & 0xffff) as u16)
}

/// The store for a client id, or for the retained message of a topic. This hash is part of the stored format.
#[must_use]
pub fn store_of(name: &[u8], stores: u16) -> StoreId {
    let step = |hash: u64, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = name.iter().fold(0xcbf2_9ce4_8422_2325, step).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    StoreId::Shared((hash >> 48) as u16 % stores.max(1))
}

/// The packet id of an entry in a session's queue. No two entries in flight have the same.
#[must_use]
#[inline]
pub const fn packet_id(entry: EntryId) -> u16 {
    let low = (entry.0 & 0xffff) as u16;
    if entry.0 & TRACKED == 0 { low % QUEUE_PACKET_IDS + 1 } else { low }
}

/// The entry that [`MqttCommand::Track`] creates.
#[must_use]
pub const fn tracked_entry(packet_id: u16) -> EntryId {
    EntryId(TRACKED | packet_id as u64)
}

/// One connection's claim to a session. The store refuses it once the connection has ended or was taken over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub session: QueueId,
    /// Higher for each later connection.
    pub epoch: u64,
}

/// An MQTT request. One with an outdated claim changes nothing and gets `Stale`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MqttCommand {
    /// Begin or resume a session: `Connected`, `Retry`, `OtherUser` or `Full`. The consumer is cancelled at a takeover.
    Connect(Box<Connect>),
    /// End the connection and remove its consumer. `expiry_s` replaces the Session Expiry Interval.
    Disconnect { claim: Claim, consumer: ConsumerId, sends_will: bool, expiry_s: Option<u32> },
    /// Record the packet id of an inbound `QoS` 2 message and route the message, unless the id is already recorded: success or `Full`.
    /// The store retains only a delayed message.
    Receive { claim: Claim, packet_id: u16, message: Message, delay_ms: u64 },
    /// Forget an inbound packet id, after PUBREL.
    Release { claim: Claim, packet_id: u16 },
    /// Record how far an outbound entry has come.
    Advance { claim: Claim, entry: EntryId, stage: Stage },
    /// Keep a retained message that the gateway sends itself as the open entry [`tracked_entry`]: success or `Full`.
    Track(Box<Track>),
    /// Replace the retained message of its topic, or remove it if the payload is empty: success or `Full`. It is not routed.
    Retain(Message),
    /// Read the retained messages that match a filter, starting at the topic `from`: `Retained`.
    ReadRetained { filter: Arc<str>, from: Arc<str> },
    /// The same without reading the messages: `Topics`.
    ListRetained { filter: Arc<str>, from: Arc<str> },
    /// Describe the sessions, starting at the client id `from`: `Sessions`.
    ListSessions { from: Arc<str> },
    /// End a session and its connection for an operator: success, or `Stale` if there is none.
    EndSession { client_id: Arc<str> },
}

/// A client's CONNECT.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Connect {
    pub client_id: Arc<str>,
    /// The authenticated principal.
    pub user: Arc<str>,
    pub clean_start: bool,
    /// The Session Expiry Interval, where `u32::MAX` means never.
    pub expiry_s: u32,
    /// The will, and its delay in seconds.
    pub will: Option<(Message, u32)>,
    /// Gets the deliveries of a persistent session, after the answer.
    pub consumer: ConsumerId,
    /// The most unsettled deliveries, up to [`IN_FLIGHT_MAX`].
    pub prefetch: u16,
    /// The count for [`store_of`].
    pub stores: u16,
}

/// A retained message on its way to a new subscription.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Track {
    pub claim: Claim,
    /// One of [`GATEWAY_PACKET_IDS`].
    pub packet_id: u16,
    pub stage: Stage,
    pub message: Message,
}

/// How far an outbound message has come. A session's queue keeps it in place of [`crate::Delivery::failures`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The session's subscriptions decide its `QoS`.
    Queued,
    /// It was sent at `QoS` 1.
    AwaitsPuback,
    /// It was sent at `QoS` 2.
    AwaitsPubrec,
    /// The client has it, so only PUBREL may be sent again.
    AwaitsPubcomp,
}

impl Stage {
    /// The stage of a delivery from a session's queue.
    #[must_use]
    pub const fn of(failures: u32) -> Self {
        match failures {
            0 => Self::Queued,
            1 => Self::AwaitsPuback,
            2 => Self::AwaitsPubrec,
            _ => Self::AwaitsPubcomp,
        }
    }
}

/// The result of an [`MqttCommand`], unless it is plain success.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MqttOutcome {
    Connected(Box<Connected>),
    /// The client's previous connection is closing, or its will is on its way. Send `Connect` again after a few milliseconds.
    Retry,
    /// The session belongs to another user.
    OtherUser,
    /// A memory limit is reached.
    Full,
    /// The session has ended or has a newer connection.
    Stale,
    Retained(Box<Page<Message>>),
    Topics(Box<Page<RetainedInfo>>),
    Sessions(Box<Page<SessionInfo>>),
}

/// The session that a connection got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connected {
    pub claim: Claim,
    pub consumer: ConsumerId,
    /// Whether it was resumed.
    pub is_present: bool,
    /// Whether its queue is in the home store. Otherwise it is in the gateway's local store.
    pub is_persistent: bool,
    /// The inbound packet ids that await PUBREL.
    pub received: Vec<u16>,
    /// The gateway packet ids that are in use. Their messages are delivered again.
    pub tracked: Vec<u16>,
}

/// Part of a listing. It may be empty although more follows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The `from` of the next request, unless the listing is complete.
    pub next: Option<Arc<str>>,
}

/// A retained message, for operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedInfo {
    pub topic: Arc<str>,
    pub qos: u8,
    pub payload_bytes: u32,
    pub expires_in_ms: Option<u64>,
}

/// A session, for operators. The message counts are those of a persistent session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionInfo {
    pub id: QueueId,
    pub client_id: Arc<str>,
    pub user: Arc<str>,
    /// The broker that has its connection.
    pub node: Option<i32>,
    pub is_persistent: bool,
    pub expires_in_ms: Option<u64>,
    pub has_will: bool,
    pub queued: u64,
    pub in_flight: u64,
    /// Messages that expired or were over the backlog limit, since the store's leader was elected.
    pub dropped: u64,
}

impl MqttCommand {
    /// The message that needs a pipe's credit. A will or a removal needs none, so that clients can drain a blocked store.
    #[must_use]
    pub fn published(&self) -> Option<&Message> {
        match self {
            Self::Receive { message, .. } => Some(message),
            Self::Retain(message) if !message.parts().1.is_empty() => Some(message),
            _ => None,
        }
    }

    /// Whether it may pass the publishes of its client that wait for credit.
    #[must_use]
    pub const fn may_overtake(&self) -> bool {
        matches!(self, Self::Release { .. } | Self::Advance { .. } | Self::Track(_))
    }

    /// Visit its message, if it has one.
    pub fn messages_mut(&mut self, visit: &mut dyn FnMut(&mut Message)) {
        match self {
            Self::Connect(connect) => connect.will.iter_mut().for_each(|(message, _)| visit(message)),
            Self::Receive { message, .. } | Self::Retain(message) => visit(message),
            Self::Track(track) => visit(&mut track.message),
            _ => {}
        }
    }
}

impl MqttOutcome {
    /// Visit its messages.
    pub fn messages_mut(&mut self, visit: &mut dyn FnMut(&mut Message)) {
        if let Self::Retained(page) = self {
            page.items.iter_mut().for_each(visit);
        }
    }
}

impl From<MqttCommand> for Command {
    fn from(command: MqttCommand) -> Self {
        Self::Mqtt(command)
    }
}

impl From<MqttOutcome> for Outcome {
    fn from(outcome: MqttOutcome) -> Self {
        Self::Mqtt(outcome)
    }
}
