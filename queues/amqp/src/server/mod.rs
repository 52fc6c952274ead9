//! The server's side of a connection, as a state machine without I/O.
//!
//! A channel runs one method at a time. While it waits for a [`Request`], its later frames go to its backlog, and
//! deliveries, confirms and other channels continue.

mod channel;
mod closing;
mod confirms;
mod consuming;
mod definitions;
mod deliveries;
mod gets;
mod handshake;
mod host;
mod prefetch;
mod publishing;
mod receiving;
mod reservations;
#[cfg(test)]
mod tests;
mod timers;
mod traffic;
mod transaction;
mod unacked;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use queue_types::{EntryId, Settlement};

use self::channel::Channel;
pub use self::channel::ChannelStatus;
use self::closing::Closing;
use self::consuming::Consumer;
use self::deliveries::WaitingBytes;
use self::gets::Gets;
pub use self::handshake::Peer;
pub use self::host::*;
use self::timers::Heartbeats;
pub use self::traffic::Traffic;
use crate::{Exception, FRAME_MAX, Method, Output};

/// The pseudo-queue of direct reply-to.
pub const REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// Confirms are merged until the next send, or until there are this many.
const UNSENT_CONFIRMS_MAX: u64 = 4096;

/// What the server offers and allows.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Reported to clients.
    pub cluster_name: String,
    /// Whether to offer the mechanism `EXTERNAL`.
    pub has_certificate: bool,
    /// The heartbeat timeout to propose, in seconds.
    pub heartbeat_s: u16,
    /// The most channels of a connection.
    pub channel_max: u16,
    /// The largest frame.
    pub frame_max: u32,
    /// The largest body.
    pub message_bytes_max: usize,
    /// The most that the open transactions of a connection hold together.
    pub transaction_bytes_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            cluster_name: String::new(),
            has_certificate: false,
            heartbeat_s: 60,
            channel_max: 2047,
            frame_max: FRAME_MAX,
            message_bytes_max: 16 << 20,
            transaction_bytes_max: 64 << 20,
        }
    }
}

/// What the connection expects next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Header,
    Starting,
    Tuning,
    Opening,
    Running,
    Closing(Closing),
}

/// One client connection. Times are milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct Connection {
    phase: Phase,
    channels: BTreeMap<u16, Box<Channel>>,
    shared: Shared,
    /// Channels that have a backlog and no request in progress.
    runnable: BTreeSet<u16>,
    backlog_bytes: usize,
    /// The next frame of the input has to wait.
    is_stalled: bool,
    is_blocked: bool,
    /// The method of channel 0 whose request is in progress.
    pending: Option<(u16, u16)>,
    /// Channels with unsent confirms, and the number of those confirms.
    confirming: (Vec<u16>, u64),
    /// Consumers with undelivered messages, in the order of their turns.
    waiting: VecDeque<Origin>,
    is_delivery_paused: bool,
    /// The part of the output that is deliveries.
    delivery_bytes: usize,
    /// Message bytes of the latest consumer that are not reported to the host yet.
    unreported: Option<(Origin, usize)>,
    /// No-ack deliveries in the send that is in progress.
    sending: Vec<(Origin, EntryId)>,
    sending_bytes: usize,
    heartbeats: Heartbeats,
    close_by_ms: Option<u64>,
    is_releasing: bool,
    was_closed_by_client: bool,
}

/// The part of a connection that its channels use.
#[derive(Debug, Default)]
struct Shared {
    settings: Settings,
    peer: Peer,
    trusts_user_ids: bool,
    now_ms: u64,
    out: Output,
    /// No-ack deliveries in `out`.
    unsent: Vec<(Origin, EntryId)>,
    consumers: BTreeMap<Origin, Box<Consumer>>,
    consumer_bytes: usize,
    waiting_bytes: WaitingBytes,
    gets: Gets,
    /// No channel raises the prefetch of its running consumers before this.
    prefetch_check_ms: Option<u64>,
    /// No reservation or turn under a global prefetch ends before this.
    reservation_check_ms: Option<u64>,
    /// The channels that have paused consumers.
    pausing_channels: Vec<u16>,
    /// No consumer timeout passes before this.
    timeout_check_ms: Option<u64>,
    channels_opened: u64,
    publishers: usize,
    traffic: Traffic,
    requests: usize,
    content_bytes: usize,
    transaction_bytes: usize,
    /// Small messages of one receive share this allocation.
    arena: BytesMut,
    route: Route,
}

impl Shared {
    fn request(&mut self, host: &mut dyn Host, channel: u16, request: Request) {
        self.requests += 1;
        host.request(channel, request);
    }
}

impl Connection {
    /// A connection that has received nothing yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self { shared: Shared { settings, ..Shared::default() }, ..Self::default() }
    }

    /// Accept any `user_id`, because the client forwards the messages of others.
    pub const fn trust_user_ids(&mut self) {
        self.shared.trusts_user_ids = true;
    }

    /// What the handshake has established.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        &self.shared.peer
    }

    /// Whether the handshake is complete and no close has begun.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.phase == Phase::Running
    }

    /// Whether publishing is blocked.
    #[must_use]
    pub const fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// The open channels.
    pub fn channels(&self) -> impl Iterator<Item = ChannelStatus<'_>> {
        self.channels.values().filter_map(|channel| channel.status(&self.shared))
    }

    /// The number of channels and the number of consumers.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        (self.channels.len(), self.shared.consumers.len())
    }

    /// The number of open channels that have published.
    #[must_use]
    pub const fn publishers(&self) -> usize {
        self.shared.publishers
    }

    /// What the connection has done since the last call.
    #[inline]
    pub fn take_traffic(&mut self) -> Traffic {
        take(&mut self.shared.traffic)
    }

    /// The bytes of incomplete messages and open transactions. An announced size counts for nothing.
    #[must_use]
    pub const fn held_bytes(&self) -> usize {
        self.shared.content_bytes + self.shared.transaction_bytes
    }

    /// The bytes of deliveries and replies that are not written to the socket yet.
    #[must_use]
    pub fn unsent_bytes(&self) -> usize {
        self.shared.waiting_bytes.total + self.shared.out.bytes() + self.sending_bytes
    }

    /// The bytes of deliveries that are not part of a send yet, and those of direct replies that are not in the output.
    #[must_use]
    pub const fn waiting_bytes(&self) -> (usize, usize) {
        (self.shared.waiting_bytes.total + self.delivery_bytes, self.shared.waiting_bytes.replies)
    }

    /// Finish the request of a channel. Call [`Connection::receive`] afterwards, for the frames that waited.
    pub fn complete(&mut self, host: &mut dyn Host, number: u16, result: Result<Response, Exception>) {
        self.shared.requests -= 1;
        if matches!(self.phase, Phase::Closing(_)) {
            return self.complete_while_closing(host, result);
        }
        let outcome = match self.channels.get_mut(&number) {
            Some(channel) => {
                self.runnable.insert(number);
                channel.complete(&mut self.shared, host, result)
            }
            None => self.complete_handshake_step(result),
        };
        if let Err(exception) = outcome {
            self.fail(host, number, &exception);
        }
    }

    /// Confirm publishes, in any order. Each number comes once.
    pub fn confirm(&mut self, id: ChannelId, numbers: RangeInclusive<u64>, is_stored: bool) {
        let channel = self.channels.get_mut(&id.number()).filter(|channel| channel.id == id);
        let Some(confirms) = channel.and_then(|channel| channel.confirms.as_mut()) else { return };
        if !confirms.has_unsent() {
            self.confirming.0.push(id.number());
        }
        let (first, last) = numbers.into_inner();
        confirms.decide(first, last, is_stored);
        self.confirming.1 += last - first + 1;
        if self.confirming.1 >= UNSENT_CONFIRMS_MAX {
            self.flush_confirms();
        }
    }

    fn flush_confirms(&mut self) {
        self.confirming.1 = 0;
        for number in self.confirming.0.drain(..) {
            if let Some(confirms) =
                self.channels.get_mut(&number).and_then(|channel| channel.confirms.as_mut())
            {
                confirms.flush(|method| self.shared.out.method(number, &method));
            }
        }
    }

    /// Report why the broker takes no publishes, or that it does again.
    pub fn set_blocked(&mut self, reason: Option<&str>) {
        if self.is_blocked != reason.is_some() && self.is_open() && self.peer().can("connection.blocked") {
            let method =
                reason.map_or(Method::ConnectionUnblocked, |reason| Method::ConnectionBlocked { reason });
            self.shared.out.method(0, &method);
        }
        self.is_blocked = reason.is_some();
    }

    /// The bytes to send next. They join the send in progress, unless [`Connection::sent`] has been called.
    pub fn take_output(&mut self, host: &mut dyn Host) -> Vec<Bytes> {
        self.flush_confirms();
        self.resume_consumers(host);
        self.deliver_waiting(host);
        if self.shared.out.bytes() > 0 {
            self.heartbeats.sent_ms = self.shared.now_ms;
            if self.sending.is_empty() {
                self.sending = take(&mut self.shared.unsent);
            } else {
                self.sending.append(&mut self.shared.unsent);
            }
            self.delivery_bytes = 0;
            self.sending_bytes += self.shared.out.bytes();
        }
        self.shared.out.take()
    }

    /// The send has ended. If it failed, its no-ack deliveries return to their queues.
    pub fn sent(&mut self, host: &mut dyn Host, is_complete: bool) {
        self.sending_bytes = 0;
        for (origin, entry) in take(&mut self.sending) {
            host.settle(origin, entry, if is_complete { Settlement::Ack } else { Settlement::Fail });
        }
        self.continue_closing(host);
    }
}
