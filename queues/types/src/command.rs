//! What a pipe carries to a store.
#![allow(missing_docs, reason = "each variant describes its fields")]

use serde::{Deserialize, Deserializer, Serialize};
use smallvec::SmallVec;

use crate::{ConsumerId, EntryId, Message, PipeId, QueueId, TableVersion};

/// One frame from a [`crate::Sender`]. Frames arrive in order, but a broken link loses the last ones.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ToStore {
    /// Open a gateway's pipe. A repeated `attempt` gets the same pipe, and a higher one closes the gateway's earlier pipe.
    Open { attempt: u64 },
    /// Continue on a new link, after the last delivery number that each consumer received. The store delivers nothing before this.
    /// Unanswered commands follow.
    Resume { pipe: PipeId, received: Vec<(QueueId, ConsumerId, u64)> },
    /// Commands numbered from `first`, starting at 1, which were routed with `table`. The sender has all outcomes through `seen`.
    /// A frame without commands keeps the pipe alive.
    Commands { pipe: PipeId, first: u64, seen: u64, table: TableVersion, commands: Vec<Command> },
    /// These message bytes have left the gateway, so each consumer's window grows by them. It is not logged, and `Resume` resets the windows.
    Sent { pipe: PipeId, bytes: Vec<(QueueId, ConsumerId, u64)> },
    /// Close the pipe and return its open entries.
    Close { pipe: PipeId },
}

/// A request that a store applies exactly once.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Enqueue one message in each of `queues`, due after `delay_ms`. Deleted queues are skipped. `Refused` if one is full.
    Publish { queues: SmallVec<[QueueId; 2]>, message: Message, delay_ms: u64 },
    /// Finish or return the entries `first..=last` that this pipe holds.
    Settle { queue: QueueId, first: EntryId, last: EntryId, how: Settlement },
    /// Add a consumer. A `prefetch` of 0 means no limit. Its deliveries follow the answer.
    Attach { queue: QueueId, consumer: ConsumerId, prefetch: u32, priority: i32, exclusive: bool },
    /// Change a consumer's prefetch, or pause it with [`PREFETCH_PAUSED`].
    SetPrefetch { queue: QueueId, consumer: ConsumerId, prefetch: u32 },
    /// Remove a consumer. Its entries stay open until they are settled, and all its deliveries precede the answer.
    /// `Closed` if that auto-deleted the queue.
    Detach { queue: QueueId, consumer: ConsumerId },
    /// Take one entry: `Got` or `Empty`.
    Get { queue: QueueId },
    /// Return `Counts`. With `touch`, it also restarts the queue's expiry.
    Count { queue: QueueId, touch: bool },
    /// Drop the ready and delayed messages: `Removed`.
    Purge { queue: QueueId },
    /// Close the queue for good, before its definition is removed: `Removed`, `InUse` or `NotEmpty`.
    Delete { queue: QueueId, if_unused: bool, if_empty: bool },
    /// Move up to `limit` of the dead letters that are ready now back to the queues where they died: `Removed`.
    /// The move continues after the answer. A message without such a queue goes to the end of this one.
    Redrive { queue: QueueId, limit: u64 },
    /// Apply publishes and settlements in one batch. `Refused` if any publish was.
    Transaction(#[serde(deserialize_with = "without_nesting")] Vec<Command>),
    /// A command for a share-partition or a feed: `Topic`.
    Topic(Box<crate::TopicCommand>),
    /// A request about an MQTT session or retained messages.
    Mqtt(crate::mqtt::MqttCommand),
}

/// Decode the commands of a transaction. Nested transactions would let a small frame overflow the stack.
fn without_nesting<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Command>, D::Error> {
    /// The first two variants of [`Command`].
    #[derive(Deserialize)]
    enum Part {
        Publish { queues: SmallVec<[QueueId; 2]>, message: Message, delay_ms: u64 },
        Settle { queue: QueueId, first: EntryId, last: EntryId, how: Settlement },
    }
    let command = |part| match part {
        Part::Publish { queues, message, delay_ms } => Command::Publish { queues, message, delay_ms },
        Part::Settle { queue, first, last, how } => Command::Settle { queue, first, last, how },
    };
    Ok(Vec::deserialize(input)?.into_iter().map(command).collect())
}

/// What happens to an open entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settlement {
    /// It is done.
    Ack,
    /// It is dead-lettered.
    Reject,
    /// It is redelivered, and this counts toward the delivery limit.
    Fail,
    /// It is redelivered, and this does not count.
    Requeue,
    /// No consumer saw it, so it returns as it was. It is flagged as redelivered unless it came from a get on a queue without consumers.
    Unseen,
}

/// The prefetch of a consumer that gets nothing at present. Release 0.2.0 takes it for no limit.
pub const PREFETCH_PAUSED: u32 = u32::MAX;
