//! What a connection needs from the broker.
#![expect(missing_docs, reason = "each type and variant describes its fields")]

use std::sync::Arc;

use queue_types::mqtt::{Connected, MqttCommand, is_session};
use queue_types::{ConsumerId, EntryId, Message, QueueRef, Settlement, StoreId};
use smallvec::SmallVec;

use crate::{Error, Options, Reason, Version};

/// The broker, as one connection sees it. No call blocks, and calls take effect in their order.
pub trait Host {
    /// A web page has opened this connection, with these `Origin` and `Host` headers. Its CONNECT follows.
    fn note_origin(&mut self, origin: &str, host: &str);
    /// The time on the clock that `since` was taken from. It is `unix_ms` unless the wall clock has been stepped.
    fn time_for(&self, _since: i64, unix_ms: i64) -> i64 {
        unix_ms
    }
    /// A client id that is unique in the cluster, for a client that has none.
    fn assign_client_id(&mut self) -> String;
    /// Start a request, and call [`super::Connection::complete`] later. There is one at a time.
    fn request(&mut self, request: Request);
    /// Send a command to a store. A tag asks for [`super::Connection::answered`].
    fn send(&mut self, store: StoreId, command: MqttCommand, tag: Option<u64>);
    /// Whether a message can be routed and published now.
    fn may_publish(&mut self) -> bool;
    /// Whether publishes wait for a store that grants no credit, which can last longer than a client waits for a PINGRESP.
    fn is_store_blocked(&self) -> bool {
        false
    }
    /// Whether a denied publish of MQTT 3 is acknowledged and dropped. Otherwise it closes the connection.
    fn hides_denials(&self) -> bool {
        false
    }
    /// Authorize a publish. The topic has no `$delayed` prefix.
    fn authorize_publish(&mut self, topic: &str, message: &Message) -> Result<(), Error>;
    /// Route and store a message, or with a delay, put it into the home store's `DELAYED` queue. Returns whether it has
    /// a target. If so, a number asks for [`super::Connection::confirm`].
    fn publish(&mut self, message: Message, delay_ms: u64, number: Option<u64>) -> Result<bool, Error>;
    /// The options for a delivery: those of the matching subscriptions, or of the shared one. `None` if there is none.
    fn grant(&mut self, origin: Origin, topic: &[u8], publisher: u64) -> Option<Grant>;
    /// Whether the client may read a topic. It is asked for every message.
    fn may_deliver(&mut self, topic: &[u8]) -> bool;
    /// Finish a delivery, or return one of a shared subscription.
    fn settle(&mut self, origin: Origin, entry: EntryId, how: Settlement);
    /// A delivery with this many message bytes no longer waits in the connection.
    fn release_window(&mut self, origin: Origin, bytes: usize);
    /// Count or log an event.
    fn report(&mut self, event: Report<'_>);
}

/// The consumer and the queue that a delivery comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    pub consumer: ConsumerId,
    pub queue: QueueRef,
}

impl Origin {
    /// Whether it is a shared subscription, and not the session's own queue.
    #[must_use]
    pub const fn is_shared(&self) -> bool {
        !is_session(self.queue.id)
    }
}

/// The merged options and the identifiers of the subscriptions that match a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grant {
    pub qos: u8,
    pub retain_as_published: bool,
    pub ids: SmallVec<[u32; 2]>,
}

/// An operation that may have to wait.
pub enum Request {
    /// Authenticate, authorize the will, claim the session and resume its subscriptions: `Connected`.
    Connect(Box<Login>),
    /// Add or replace subscriptions with the Subscription Identifier `id`, where 0 means none: `Filters`.
    Subscribe { filters: Vec<(Arc<str>, Options)>, id: u32 },
    /// Remove subscriptions: `Filters`.
    Unsubscribe(Vec<Arc<str>>),
    /// Disconnect from the session: `Done`. It is the last request, and follows every `Connected`. Return the
    /// `unsettled` deliveries of shared subscriptions once their consumers are cancelled.
    Close { sends_will: bool, expiry_s: Option<u32>, unsettled: Vec<(Origin, EntryId)> },
}

/// A valid CONNECT.
pub struct Login {
    pub version: Version,
    pub client_id: Arc<str>,
    pub user: Option<String>,
    pub password: Option<Vec<u8>>,
    pub clean_start: bool,
    /// Already lowered to the broker's maximum.
    pub expiry_s: u32,
    /// The will, and its delay in seconds.
    pub will: Option<(Message, u32)>,
    /// For each consumer of this connection.
    pub prefetch: u16,
}

/// The result of a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Done,
    /// The session, and the number of stores.
    Connected {
        session: Box<Connected>,
        stores: u16,
    },
    /// For each filter in order, whether the subscription existed before, or why it is refused.
    Filters(Vec<Result<bool, Error>>),
}

/// An event for metrics and logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report<'a> {
    /// A PUBLISH has arrived.
    Received { qos: u8, payload_bytes: usize },
    /// A PUBLISH is in the output.
    Delivered { qos: u8, payload_bytes: usize },
    /// A message for the client is dropped, with `NOT_AUTHORIZED` or `PACKET_TOO_LARGE`.
    Dropped(Reason),
    /// A message for the client has expired while it waited in the connection.
    Expired,
    /// A PUBLISH is refused.
    Refused(&'a Error),
    /// The server closes the connection.
    Closed(&'a Error),
}
