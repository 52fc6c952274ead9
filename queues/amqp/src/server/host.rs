//! What a connection needs from the broker.
#![expect(missing_docs, reason = "fields are named after the arguments of AMQP methods")]

use std::collections::BTreeSet;

use queue_types::{
    ConsumerId, Delivery, EntryId, Envelope, Message, QueueRef, Settlement, StoreId, Table, TableVersion,
    TableView, Target,
};

use crate::Exception;

/// Beyond this many stores, a closing channel does not wait for its publishes to exclusive queues.
const STORES_MAX: usize = 256;

/// The broker, as one connection sees it. No call blocks, and calls take effect in their order.
pub trait Host {
    /// Whether a message can be routed and published now.
    fn may_publish(&mut self) -> bool;
    /// Authorize a publish and fill in its route, which is empty.
    ///
    /// # Errors
    /// The exchange is missing or refuses the message.
    fn route(
        &mut self,
        envelope: &Envelope<'_>,
        headers: Option<TableView<'_>>,
        route: &mut Route,
    ) -> Result<(), Exception>;
    /// Store a message. A channel and sequence number ask for [`super::Connection::confirm`].
    /// Returns [`Host::credit_wait`] if this message has to wait for credit.
    fn publish(&mut self, route: &Route, message: Message, confirm: Option<(ChannelId, u64)>) -> Option<u64>;
    /// A number that stays the same for as long as any publishes wait for credit, and is not used again.
    fn credit_wait(&self) -> Option<u64>;
    /// Finish or return a delivery. Each delivery is settled exactly once, here or in a commit.
    fn settle(&mut self, origin: Origin, entry: EntryId, how: Settlement);
    /// Deliveries with this many message bytes no longer wait in the connection.
    fn release_window(&mut self, origin: Origin, bytes: usize);
    /// Change a consumer's prefetch, where 0 means no limit.
    fn set_prefetch(&mut self, origin: Origin, prefetch: u16);
    /// Have a consumer's queue send it nothing until the next [`Host::set_prefetch`]. Returns false if that is not possible.
    fn pause(&mut self, _origin: Origin) -> bool {
        false
    }
    /// Start to cancel a consumer. [`Request::AwaitCancels`] follows.
    fn cancel(&mut self, origin: Origin);
    /// Start a request, and call [`super::Connection::complete`] later. A channel has one at a time.
    fn request(&mut self, channel: u16, request: Request);
    /// Start to check whether a channel may open, and call [`super::Connection::complete`] later. Returns false if it needs no check.
    fn check_new_channel(&mut self, _channel: u16) -> bool {
        false
    }
    /// A unique tag for a consumer that has none.
    fn consumer_tag(&mut self) -> String;
    /// Report that the server closes a channel, or the connection if `channel` is 0.
    fn report(&mut self, channel: u16, exception: &Exception);
}

/// A channel number in the low 16 bits, and a count that tells its uses apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChannelId(pub u64);

impl ChannelId {
    pub(super) const fn number(self) -> u16 {
        (self.0 & 0xFFFF) as u16
    }
}

/// Where a message goes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Route {
    pub table: TableVersion,
    pub targets: Vec<Target>,
}

/// Where a channel has published or consumed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Destinations {
    pub stores: BTreeSet<StoreId>,
    pub has_topics: bool,
}

impl Destinations {
    pub(super) fn add_route(&mut self, route: &Route) {
        for target in &route.targets {
            match target {
                // A client can make up any number of reply addresses, each with a store of its own.
                Target::Queue(QueueRef { store: StoreId::Local(_), .. })
                    if self.stores.len() >= STORES_MAX => {}
                Target::Queue(queue) | Target::Delayed(queue, _) => _ = self.stores.insert(queue.store),
                Target::Subscribers(_) => {}
                Target::Topic(_) => self.has_topics = true,
            }
        }
    }

    pub(super) fn add_origin(&mut self, origin: Origin) {
        if let Origin::Consumer(_, queue) | Origin::Get(queue) = origin {
            self.stores.insert(queue.store);
        }
    }
}

/// Where a delivery comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    Consumer(ConsumerId, QueueRef),
    Get(QueueRef),
    /// A stream consumer, numbered by the host.
    Stream(u64),
    /// A direct reply-to consumer, numbered by the host.
    Replies(u64),
}

/// An origin, and the rules of its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source {
    pub origin: Origin,
    /// Redeliveries get the header `x-delivery-count`.
    pub counts_deliveries: bool,
    /// `basic.nack` requeues without counting a failed delivery.
    pub has_free_nack: bool,
    /// How long a delivery may stay unacknowledged.
    pub timeout_ms: Option<u64>,
}

impl From<Origin> for Source {
    fn from(origin: Origin) -> Self {
        Self { origin, counts_deliveries: false, has_free_nack: false, timeout_ms: None }
    }
}

/// An operation that may have to wait. Its response is `Done` unless another is named.
pub enum Request {
    /// `LoggedIn`. Without a user name and password, the client's certificate identifies it.
    Login {
        mechanism: &'static str,
        credentials: Option<(String, Vec<u8>)>,
    },
    UpdateSecret(Vec<u8>),
    OpenVhost(String),
    Topology(Definition),
    /// `Consuming`, before any delivery to that consumer.
    Consume(Subscription),
    /// `Got`, or `Done` if the queue is empty.
    Get {
        queue: String,
    },
    Commit {
        publishes: Vec<(Route, Message)>,
        settlements: Vec<(Origin, EntryId, Settlement)>,
    },
    /// Wait until the consumers that were just cancelled have got their last delivery.
    AwaitCancels,
    /// Give other connections a turn.
    Yield,
    /// Wait until the earlier publishes and settlements of a channel are committed.
    Flush {
        used: Destinations,
        awaits_credit: bool,
    },
    /// Delete the connection's exclusive queues, without waiting for its other queues.
    DeleteExclusiveQueues,
    /// Wait until all publishes and settlements are committed. This is the last request.
    Release,
}

/// A method of the classes `exchange` and `queue`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Definition {
    FindExchange {
        name: String,
    },
    DeclareExchange {
        name: String,
        kind: String,
        durable: bool,
        auto_delete: bool,
        internal: bool,
        arguments: Table,
    },
    DeleteExchange {
        name: String,
        if_unused: bool,
    },
    /// `Queue`.
    FindQueue {
        name: String,
    },
    /// `Queue`. The server chooses a name if it is empty.
    DeclareQueue {
        name: String,
        durable: bool,
        exclusive: bool,
        auto_delete: bool,
        arguments: Table,
    },
    /// `Deleted`.
    DeleteQueue {
        name: String,
        if_unused: bool,
        if_empty: bool,
    },
    /// `Purged`.
    Purge {
        name: String,
    },
    Bind(Binding),
    Unbind(Binding),
}

/// A binding from an exchange to a queue or to another exchange.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    pub source: String,
    pub destination: String,
    pub to_queue: bool,
    pub key: String,
    pub arguments: Table,
}

/// What a consumer has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    pub queue: String,
    pub tag: String,
    pub no_ack: bool,
    pub exclusive: bool,
    /// The lower of its own limit and its channel's, where 0 means no limit.
    pub prefetch: u16,
    pub arguments: Table,
}

/// The result of a [`Request`].
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    Done,
    LoggedIn {
        user: String,
    },
    Queue {
        name: String,
        messages: u64,
        consumers: u32,
    },
    Deleted {
        messages: u64,
    },
    Purged {
        messages: u64,
    },
    /// A direct reply-to consumer has an address.
    Consuming {
        source: Source,
        address: Option<String>,
    },
    Got {
        source: Source,
        delivery: Delivery,
        messages: u64,
    },
}
