//! Identifiers of queues, stores and their users.

use serde::{Deserialize, Serialize};

macro_rules! numbers {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {$(
        $(#[doc = $doc])+
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub u64);
    )+};
}

numbers! {
    /// A queue. Ids are never reused: a queue that is declared again has a new one.
    QueueId,
    /// A message in one queue.
    EntryId,
    /// A consumer, unique within its gateway.
    ConsumerId,
    /// An open pipe, unique within its store.
    PipeId,
    /// The version of a routing table. It is above the ids of all queues that were declared before it.
    TableVersion,
}

impl QueueId {
    /// Set in the id of a local queue that was created without a topology record.
    pub const UNRECORDED: u64 = 1 << 63;
    /// Set in the id of a queue that its store defines. Bits 60 and 61 are for feeds and share-partitions.
    pub const INTERNAL: u64 = 1 << 62;
}

/// One shard in one run of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GatewayId {
    /// The broker's node id.
    pub node: i32,
    /// Differs for each start of that broker.
    pub incarnation: u64,
    /// The shard's index.
    pub shard: u16,
}

/// Where the state of a queue lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StoreId {
    /// This partition of `__queues`.
    Shared(u16),
    /// The unreplicated store of a shard, for queues that end with their connection.
    Local(GatewayId),
}

/// A queue and its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueueRef {
    /// Its store.
    pub store: StoreId,
    /// Its id.
    pub id: QueueId,
}

/// The sending end of a pipe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Sender {
    /// A shard with client connections.
    Gateway(GatewayId),
    /// A store that transfers dead letters or delayed messages.
    Store(StoreId),
}
