//! What a store needs to know about the topology.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{FeedKey, Message, QueueId, QueueRef, TableVersion};

/// One version of the routing table, as a store sees it.
pub trait Catalog {
    /// Which version this is.
    fn version(&self) -> TableVersion;

    /// A recorded queue. If there is none and `id` is below the version, it has been deleted.
    fn queue(&self, id: QueueId) -> Option<QueueInfo>;

    /// Whether a recorded queue was declared as durable.
    fn is_durable(&self, _id: QueueId) -> bool {
        false
    }

    /// The queues deleted since `version`. `None` if that is not known, or if the settings of queues may have changed.
    fn removed_since(&self, _version: TableVersion) -> Option<Vec<QueueId>> {
        None
    }

    /// Append the targets of a message, each once, by the exchange and routing key in its envelope.
    /// With `due_at`, its delay in that exchange has passed, and routing continues from there.
    /// Returns false if the exchange does not exist.
    fn route(&self, vhost: &str, message: &Message, due_at: Option<&str>, targets: &mut Vec<Target>) -> bool;

    /// As [`Self::route`] for a dead letter of the queue `from`. Also returns false while its dead-letter route is paused.
    fn route_dead_letter(
        &self,
        _from: QueueId,
        vhost: &str,
        letter: &Message,
        targets: &mut Vec<Target>,
    ) -> bool {
        self.route(vhost, letter, None, targets)
    }

    /// Whether the user who made a feed has lost the rights for it, so that its records must wait.
    fn is_feed_paused(&self, _feed: &FeedKey) -> bool {
        false
    }

    /// Changes whenever a paused route may have resumed. It is 0 if routes never pause.
    fn rights_version(&self) -> u64 {
        0
    }

    /// Whether the ACLs deny a message to the MQTT client with this user and id, from whichever address it connects.
    /// A store asks only if [`Self::rights_version`] is not 0.
    fn is_denied_to(&self, _user: &str, _client_id: &str, _message: &Message) -> bool {
        false
    }

    /// The first persistent MQTT session from this id on that the table knows.
    fn next_session(&self, _from: QueueId) -> Option<QueueId> {
        None
    }

    /// The queue or stream with this name.
    fn find(&self, vhost: &str, queue: &str) -> Option<Target>;
}

/// Where routing sends a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    /// A queue.
    Queue(QueueRef),
    /// The hidden queue of a delayed exchange, and the delay in milliseconds.
    Delayed(QueueRef, u64),
    /// The Kafka topic of a stream queue.
    Topic(Arc<str>),
    /// The MQTT clients of a gateway that get the message at most once, without a queue.
    Subscribers(crate::GatewayId),
}

/// A queue's name and its effective settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueInfo {
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its name, or the name of the exchange for a hidden queue.
    pub name: Arc<str>,
    /// Arguments and policies combined. Queues with equal settings may share them.
    pub settings: Arc<QueueSettings>,
}

/// How a queue behaves.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueueSettings {
    /// Its type.
    pub kind: QueueKind,
    /// Close it when its last consumer leaves.
    pub auto_delete: bool,
    /// Close it after this long without a consumer, a get or a declare.
    pub expires_ms: Option<u64>,
    /// The longest TTL of its messages.
    pub message_ttl_ms: Option<u64>,
    /// The limit on ready messages.
    pub max_length: Option<u64>,
    /// The limit on the body bytes of ready messages.
    pub max_bytes: Option<u64>,
    /// What happens at those limits.
    pub overflow: Overflow,
    /// Where dead letters go. Without it they are dropped.
    pub dead_letter: Option<DeadLetter>,
    /// Higher priorities count as this one.
    pub max_priority: u8,
    /// The priority of a message that has none.
    pub default_priority: u8,
    /// A message that fails more deliveries than this is dead-lettered.
    pub delivery_limit: Option<u32>,
    /// Deliver to one consumer at a time.
    pub single_active_consumer: bool,
    /// How long a delivery may stay unacknowledged, if not the broker's default. The gateway enforces it.
    pub consumer_timeout_ms: Option<u64>,
    /// The backoff before a returned message is delivered again.
    pub retry: Option<Retry>,
    /// Drop new messages at the backlog limit for MQTT. It is not stored, because a closed queue takes no messages.
    #[serde(skip)]
    pub has_mqtt_backlog: bool,
}

/// The type of a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QueueKind {
    /// Follows the rules of RabbitMQ's classic queues.
    #[default]
    Classic,
    /// Follows the rules of RabbitMQ's quorum queues.
    Quorum,
    /// A Kafka topic. No store has it.
    Stream,
    /// Holds the messages of a delayed exchange, and routes each when it is due.
    Hidden,
}

/// What a full queue does with a new message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Overflow {
    /// Dead-letter the oldest message.
    #[default]
    DropHead,
    /// Refuse the new message.
    RejectPublish,
    /// Refuse the new message and dead-letter it.
    RejectPublishDlx,
}

/// Where a queue's dead letters go.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeadLetter {
    /// An exchange of the queue's virtual host.
    pub exchange: Arc<str>,
    /// Replaces the message's routing keys.
    pub routing_key: Option<Arc<str>>,
    /// Keep a dead letter that matches no binding until one does.
    pub at_least_once: bool,
}

/// The `x-delayed-retry-*` arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Retry {
    /// Delay returns that count as a failed delivery.
    pub on_failed: bool,
    /// Delay returns that do not.
    pub on_returned: bool,
    /// The delay grows by this much with each failed delivery.
    pub min_ms: u64,
    /// The longest delay.
    pub max_ms: u64,
}

/// Why a message was dead-lettered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeathReason {
    /// A consumer rejected it without requeueing.
    Rejected,
    /// Its TTL passed.
    Expired,
    /// The queue was full.
    MaxLength,
    /// It failed too many deliveries.
    DeliveryLimit,
}
