//! What a pipe carries from a store. Nothing is sent before the batch that caused it is committed.
#![allow(missing_docs, reason = "each variant describes its fields")]

use serde::{Deserialize, Serialize};

use crate::{ConsumerId, EntryId, Message, PipeId, QueueId};

/// One event for a [`crate::Sender`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FromStore {
    /// The answer to `Open`.
    Opened { attempt: u64, pipe: PipeId },
    /// The first response to `Resume`. What the gateway has missed follows.
    Resumed { pipe: PipeId },
    /// All commands through this number are applied. Those without an outcome succeeded.
    Answered { through: u64, outcomes: Vec<(u64, Outcome)> },
    /// A consumer's delivery with this `number`, counted from 1.
    Deliver { consumer: ConsumerId, number: u64, delivery: Delivery },
    /// The consumer's queue was deleted. Also the response to a `Resume` that names such a consumer.
    Cancelled { consumer: ConsumerId },
    /// Why the sender must number no more publishes, or `None` when it may again. Other commands are never held back.
    Blocked(Option<BlockReason>),
    /// The pipe is closed for good, and its open entries have returned.
    Closed { pipe: PipeId },
    /// A share-partition has work for its owner.
    Share(Box<crate::ShareEvent>),
}

impl FromStore {
    /// The gateway's client, if the event names it.
    #[must_use]
    pub fn client(&self) -> Option<u64> {
        match self {
            Self::Share(event) => Some(event.client),
            _ => None,
        }
    }
}

/// An entry that was taken from a queue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Delivery {
    pub entry: EntryId,
    /// Whether a consumer may have seen it before.
    pub redelivered: bool,
    /// Earlier deliveries that count toward the delivery limit.
    pub failures: u32,
    pub message: Message,
}

/// A message that stays in its queue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Peeked {
    pub delivery: Delivery,
    /// `None` for a message that is ready.
    pub due_in_ms: Option<u64>,
}

/// The result of a command, unless it is plain success.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// These queues are full and did not take the message. The others have it.
    Refused(Vec<QueueId>),
    /// The queue is closed or deleted.
    Closed,
    /// The queue has consumers, or an exclusive one.
    InUse,
    /// The queue has messages.
    NotEmpty,
    /// No message is ready.
    Empty,
    /// A message, and how many are still ready.
    Got(Box<Delivery>, u64),
    /// The queue's size.
    Counts { ready: u64, consumers: u32 },
    /// How many messages left the queue.
    Removed(u64),
    /// The result for a share-partition or a feed.
    Topic(Box<crate::TopicOutcome>),
    /// The result of an MQTT request.
    Mqtt(crate::mqtt::MqttOutcome),
}

/// Why a store takes no publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockReason {
    /// The disk is at its reserve.
    Disk,
    /// The queue state is at its memory limit.
    Memory,
    /// Too few replicas are in sync.
    Replicas,
}

/// A queue's size, and its counters since its store's leader was elected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStats {
    pub ready: u64,
    pub ready_bytes: u64,
    pub unacked: u64,
    pub unacked_bytes: u64,
    pub delayed: u64,
    /// Messages that are being moved to other queues.
    pub outbox: u64,
    pub consumers: u32,
    pub published: u64,
    pub delivered: u64,
    pub redelivered: u64,
    pub acked: u64,
    pub refused: u64,
    pub expired: u64,
    pub dead_lettered: u64,
    pub dropped: u64,
}
