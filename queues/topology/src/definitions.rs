//! What clients define. These types are stored, so their fields and variants must keep their order.

use std::sync::Arc;

use queue_types::{GatewayId, QueueId, QueueKind, Table, Target};
use serde::{Deserialize, Serialize};

/// The name of a virtual host, an exchange, a queue or a policy, or a binding key.
pub type Name = Arc<str>;

/// A client connection, as the owner of exclusive queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    /// The shard that has the connection.
    pub gateway: GatewayId,
    /// Unique within that shard.
    pub connection: u64,
}

/// The properties of a virtual host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VhostSpec {
    /// Free text.
    pub description: String,
    /// Free labels.
    pub tags: Vec<String>,
    /// The type of durable queues that are declared without `x-queue-type`.
    pub default_queue_type: Option<String>,
}

/// The properties of an exchange.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeSpec {
    /// Its type, such as `topic`.
    pub kind: String,
    /// Only compared on redeclaration: all exchanges are stored.
    pub durable: bool,
    /// Delete it with the last binding of which it is the source.
    pub auto_delete: bool,
    /// Clients cannot publish to it.
    pub internal: bool,
    /// As declared, including unknown ones.
    pub arguments: Table,
}

/// The properties of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSpec {
    /// Only compared on redeclaration: all queues are stored unless they are exclusive.
    pub durable: bool,
    /// It belongs to the declaring connection and ends with it.
    pub exclusive: bool,
    /// Delete it when its last consumer leaves.
    pub auto_delete: bool,
    /// As declared, including unknown ones.
    pub arguments: Table,
}

/// A declared queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The version of the table to which it was added.
    pub id: QueueId,
    /// Its virtual host.
    pub vhost: Name,
    /// Its name.
    pub name: Name,
    /// Its properties.
    pub spec: QueueSpec,
    /// Its type, from its arguments or the default of its virtual host.
    pub kind: QueueKind,
    /// The connection of an exclusive queue.
    pub owner: Option<Owner>,
    /// Its store, or the topic of a stream.
    pub target: Target,
}

impl QueueSpec {
    /// The Kafka topic that `x-millrace-topic` names.
    #[must_use]
    pub fn source_topic(&self) -> Option<&str> {
        self.arguments.get(crate::queue_arguments::SOURCE_TOPIC)?.as_str()
    }
}

impl Queue {
    /// The Kafka topic whose records this queue receives.
    #[must_use]
    pub fn source_topic(&self) -> Option<&str> {
        self.spec.source_topic().filter(|_| self.owner.is_none() && self.kind != QueueKind::Stream)
    }
}

/// The properties of a policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicySpec {
    /// A regular expression that is searched for in names.
    pub pattern: String,
    /// `all`, `exchanges`, `queues`, `classic_queues`, `quorum_queues` or `streams`.
    pub apply_to: String,
    /// Only the matching policy with the highest priority applies.
    pub priority: i64,
    /// Settings, named like arguments without the `x-`.
    pub definition: Table,
}

/// One policy of each kind can apply to a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PolicyKind {
    /// An ordinary policy.
    User,
    /// An operator policy, which caps limits.
    Operator,
}

/// The receiving end of a binding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Destination {
    /// A queue or a stream.
    Queue(Name),
    /// An exchange.
    Exchange(Name),
}

impl Destination {
    /// The name of the queue or exchange.
    #[must_use]
    pub const fn name(&self) -> &Name {
        let (Self::Queue(name) | Self::Exchange(name)) = self;
        name
    }
}

/// A binding. All fields together identify it. Bindings sort by destination first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Binding {
    /// Where matching messages go.
    pub destination: Destination,
    /// The exchange that they come from.
    pub source: Name,
    /// A routing key, a topic pattern or a weight, depending on the type of the source.
    pub key: Name,
    /// The headers that a headers exchange matches.
    pub arguments: Table,
}

impl Binding {
    /// A value that sorts just before the bindings to `destination`. No real binding has an empty source.
    pub(crate) fn before(destination: &Destination) -> Self {
        Self {
            destination: destination.clone(),
            source: Name::default(),
            key: Name::default(),
            arguments: Table::new(),
        }
    }
}
