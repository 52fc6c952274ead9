//! MQTT subscriptions. They get what reaches `amq.topic` of the default virtual host.
//!
//! They are kept apart from bindings, and their queues have no names, so no AMQP or management request can refer to either.

mod deciding;
mod fan_out;
mod filter_tree;
mod index;
mod receivers;
mod switches;

use queue_types::{GatewayId, QueueId, QueueRef, StoreId};
use serde::{Deserialize, Serialize};

pub use self::fan_out::{FanOut, Grant, Subscriber};
pub(crate) use self::filter_tree::FilterTree;
pub(crate) use self::index::Index;
pub(crate) use self::receivers::Published;
use crate::Name;

/// Stands for all connected clients of a gateway. No session has this id.
const CONNECTED: QueueId = QueueId(0);

/// A change takes effect in one version if its edits, without the last, have less than this [`Edit::weight`].
pub const CHANGE_WEIGHT: usize = 64 << 10;
/// The weight of a record besides its filter.
pub const RECORD_WEIGHT: usize = 132;

/// The options of a subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The highest `QoS` of its deliveries.
    pub qos: u8,
    /// Leave out the client's own messages.
    pub no_local: bool,
    /// Keep the retain flag of messages.
    pub retain_as_published: bool,
    /// The Subscription Identifier, or 0.
    pub id: u32,
}

/// What identifies a subscription.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubscriptionKey {
    /// The queue of a session, or a gateway: see [`Self::of_gateway`].
    pub subscriber: QueueRef,
    /// A topic filter, or `$share/GROUP/FILTER`.
    pub filter: Name,
}

/// A subscription. It is stored, so its fields must keep their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// Its subscriber and filter.
    pub key: SubscriptionKey,
    /// Its options.
    pub options: Options,
    /// The [`queue_types::publisher_id`] of the session's client.
    pub publisher: u64,
}

/// One part of [`crate::Change::Subscriptions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Add or replace a subscription. A new one is skipped if the table is nearly full.
    Put(Subscription),
    /// Remove a subscription.
    Remove(SubscriptionKey),
    /// Only record the epoch of this persistent session.
    Fence(QueueId),
}

impl SubscriptionKey {
    /// The one subscription for all clients of a gateway that have this filter. It gets the messages that are published at `QoS` 0, and
    /// all others too if its own `QoS` is 0.
    #[must_use]
    pub const fn of_gateway(gateway: GatewayId, filter: Name) -> Self {
        Self { subscriber: QueueRef { store: StoreId::Local(gateway), id: CONNECTED }, filter }
    }

    /// The gateway with which it ends. Without one, it is logged.
    #[must_use]
    pub const fn gateway(&self) -> Option<GatewayId> {
        match self.subscriber.store {
            StoreId::Local(gateway) => Some(gateway),
            StoreId::Shared(_) => None,
        }
    }

    fn is_of_gateway(&self) -> bool {
        self.subscriber.id == CONNECTED && self.gateway().is_some()
    }

    /// A value that sorts just before the subscriptions of this subscriber. No filter is empty.
    pub(crate) fn before(subscriber: QueueRef) -> Self {
        Self { subscriber, filter: Name::default() }
    }
}

impl Edit {
    /// The subscription that it changes.
    #[must_use]
    pub const fn key(&self) -> Option<&SubscriptionKey> {
        match self {
            Self::Put(Subscription { key, .. }) | Self::Remove(key) => Some(key),
            Self::Fence(_) => None,
        }
    }

    /// How much of a decision it can fill: with the session's epoch, the subscription, and a shared queue.
    #[must_use]
    pub fn weight(&self) -> usize {
        let of_filter = |filter: &str| {
            (RECORD_WEIGHT + filter.len()) * (1 + usize::from(shared_filter(filter).is_some()))
        };
        self.persistent_session().map_or(0, |_| RECORD_WEIGHT)
            + self.key().map_or(0, |key| of_filter(&key.filter))
    }

    fn persistent_session(&self) -> Option<QueueId> {
        match self {
            Self::Fence(session) => Some(*session),
            _ => self.key().filter(|key| key.gateway().is_none()).map(|key| key.subscriber.id),
        }
    }
}

/// The topic filter in `$share/GROUP/FILTER`, or `None` for a subscription that is not shared.
#[must_use]
pub fn shared_filter(filter: &str) -> Option<&str> {
    Some(filter.strip_prefix("$share/")?.split_once('/')?.1)
}
