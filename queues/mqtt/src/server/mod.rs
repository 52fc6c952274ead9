//! The server's side of a connection, as a state machine without I/O.
//!
//! The session's durable state is in stores. The connection sends them commands, and replies to the client once they
//! have answered. A packet that cannot be processed yet stays in the caller's input.

mod closing;
mod deliveries;
mod handshake;
mod host;
mod in_flight;
mod lazy;
mod output;
mod publishing;
mod receipts;
mod receiving;
mod retained;
mod subscribing;
#[cfg(test)]
mod tests;
mod timers;

use bytes::Bytes;
use queue_types::mqtt::{Claim, MqttCommand, MqttOutcome, home_of};
use queue_types::{ConsumerId, Outcome};

use self::closing::Closing;
use self::deliveries::Waiting;
use self::handshake::Peer;
pub use self::host::*;
use self::in_flight::InFlight;
use self::lazy::Lazy;
use self::output::Output;
use self::publishing::Aliases;
use self::receipts::Receipts;
use self::retained::Retained;
use self::subscribing::Change;
use crate::websocket::WebSocket;
use crate::{Error, Reason, Version};

/// The server's Receive Maximum.
pub const RECEIVE_MAX: u16 = 1024;
/// The server's Topic Alias Maximum.
pub const TOPIC_ALIAS_MAX: u16 = 64;

/// What the server allows.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The largest packet from a client.
    pub packet_bytes_max: u32,
    /// The longest Session Expiry Interval, where `u32::MAX` means no limit.
    pub session_expiry_max_s: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self { packet_bytes_max: 1 << 20, session_expiry_max_s: 7 * 24 * 60 * 60 }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The client's protocol version is not known yet.
    #[default]
    Starting,
    /// The client is owed a CONNACK.
    Connecting,
    Running,
    Closing(Closing),
    /// Only [`Request::Close`] may still be in progress.
    Closed,
}

/// The request in progress.
#[derive(Debug)]
enum Pending {
    /// With the properties of the CONNACK.
    Connect(Vec<u8>),
    Subscribe(Box<Change>),
    Unsubscribe {
        id: u16,
        filters: usize,
    },
    Close,
}

#[derive(Debug, Default)]
struct Session {
    claim: Claim,
    consumer: ConsumerId,
    stores: u16,
    is_claimed: bool,
    is_resumed: bool,
    is_persistent: bool,
}

impl Session {
    fn send_home(&self, host: &mut dyn Host, command: MqttCommand, tag: Option<Tag>) {
        host.send(home_of(self.claim.session), command, tag.map(Tag::encode));
    }
}

/// What the answer to a command continues.
#[derive(Debug, Clone, Copy)]
enum Tag {
    /// `Retain` or `Receive` of the publish with this number.
    Publish(u64),
    /// These two have a packet id.
    Release(u16),
    Advance(u16),
    Track,
    /// The read with this number.
    Read(u64),
}

impl Tag {
    fn encode(self) -> u64 {
        match self {
            Self::Publish(number) => number << 3,
            Self::Release(id) => u64::from(id) << 3 | 1,
            Self::Advance(id) => u64::from(id) << 3 | 2,
            Self::Track => 3,
            Self::Read(number) => number << 3 | 4,
        }
    }

    const fn decode(tag: u64) -> Self {
        let (number, id) = (tag >> 3, (tag >> 3 & 0xFFFF) as u16);
        match tag & 7 {
            0 => Self::Publish(number),
            1 => Self::Release(id),
            2 => Self::Advance(id),
            3 => Self::Track,
            _ => Self::Read(number),
        }
    }
}

/// One client connection. An idle one has no buffers. Times are milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct Connection {
    phase: Phase,
    settings: Settings,
    peer: Peer,
    session: Session,
    pending: Option<Pending>,
    websocket: Option<Box<WebSocket>>,
    now_ms: u64,
    unix_ms: i64,
    /// The start of the running timeout: the accept, the latest input, or the start of the close.
    since_ms: u64,
    /// The input that the latest call left unused.
    unused_bytes: usize,
    /// The next packet of the input has to wait.
    is_stalled: bool,
    aliases: Lazy<Aliases>,
    receipts: Lazy<Receipts>,
    waiting: Lazy<Waiting>,
    in_flight: Lazy<InFlight>,
    /// The latest packet id of a message that is not in the session's queue.
    last_id: u16,
    retained: Option<Box<Retained>>,
    is_delivery_paused: bool,
    out: Output,
    sending_bytes: usize,
}

impl Connection {
    /// A connection that was accepted at `now_ms`.
    #[must_use]
    pub fn new(settings: Settings, now_ms: u64) -> Self {
        Self { settings, now_ms, since_ms: now_ms, ..Self::default() }
    }

    /// Whether the CONNECT is accepted and no close has begun.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// The client's protocol version.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.out.version
    }

    /// The client's Keep Alive.
    #[must_use]
    pub const fn keep_alive_s(&self) -> u16 {
        self.peer.keep_alive_s
    }

    /// Whether the client began with an HTTP request.
    #[must_use]
    pub const fn is_websocket(&self) -> bool {
        self.websocket.is_some()
    }

    /// The memory that the client's input holds. An announced size counts for nothing.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.receipts.bytes()
            + self.aliases.bytes
            + self.websocket.as_ref().map_or(0, |websocket| websocket.data.len())
            + self.retained.as_ref().map_or(0, |retained| retained.filter_bytes)
    }

    /// The bytes of deliveries and replies that are not written to the socket yet.
    #[must_use]
    pub fn unsent_bytes(&self) -> usize {
        let retained = self.retained.as_ref().map_or(0, |retained| retained.message_bytes);
        self.waiting.bytes + retained + self.out.bytes() + self.sending_bytes
    }

    /// The bytes of output and of deliveries from queues that are not part of a send yet.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.waiting.bytes + self.out.bytes()
    }

    /// Finish the request. Call [`Connection::receive`] afterwards, for the packets that waited.
    pub fn complete(&mut self, host: &mut dyn Host, result: Result<Response, Error>) {
        let outcome = match self.pending.take() {
            Some(Pending::Connect(properties)) => {
                result.and_then(|it| self.complete_connect(it, &properties))
            }
            Some(Pending::Subscribe(change)) if self.is_open() => {
                self.complete_subscribe(host, *change, result)
            }
            Some(Pending::Unsubscribe { id, filters }) if self.is_open() => {
                self.complete_unsubscribe(id, filters, result)
            }
            _ => Ok(()),
        };
        self.close_on_error(host, outcome);
        self.continue_closing(host);
    }

    /// A store has answered a command of [`Host::send`]. Call [`Connection::receive`] afterwards.
    pub fn answered(&mut self, host: &mut dyn Host, tag: u64, outcome: Option<Outcome>) {
        use MqttOutcome::{Full, Retained, Stale};
        match (Tag::decode(tag), outcome) {
            (_, Some(Outcome::Mqtt(Stale))) => {
                self.close(
                    host,
                    &Reason::SESSION_TAKEN_OVER.because("another connection has this client id"),
                );
            }
            (Tag::Publish(number), outcome) => self.receipts.answered(host, number, outcome.is_none()),
            _ if !self.is_open() => {}
            (Tag::Release(id), None) => self.released(id),
            (Tag::Advance(id), None) => self.send_pubrel(id),
            (Tag::Track, outcome @ (None | Some(Outcome::Mqtt(Full)))) => {
                self.tracked(host, outcome.is_none())
            }
            (Tag::Read(number), Some(Outcome::Mqtt(Retained(page)))) => self.add_page(host, number, *page),
            _ => self.close(host, &Reason::UNSPECIFIED.because("a queue store refused a request")),
        }
    }

    /// The bytes to send next. They join the send in progress, unless [`Connection::sent`] has been called.
    pub fn take_output(&mut self, host: &mut dyn Host) -> Vec<Bytes> {
        self.continue_retained(host);
        self.deliver_waiting(host);
        self.in_flight.free_if(InFlight::is_unused);
        let (has_ended, mut parts) = (self.has_ended(), self.out.take());
        if let Some(websocket) = &mut self.websocket {
            websocket.wrap(&mut parts, has_ended);
        }
        self.sending_bytes += parts.iter().map(Bytes::len).sum::<usize>();
        parts
    }

    /// The send has ended.
    pub const fn sent(&mut self) {
        self.sending_bytes = 0;
    }
}
