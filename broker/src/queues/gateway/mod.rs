//! A shard's access to all queues of the cluster, for any protocol. See `docs/internals/gateways.md`.

use std::sync::Arc;

use ::topology::{Error, ErrorKind};
use futures_util::future::LocalBoxFuture;
use queue_types::{BlockReason, ConsumerId, Delivery, FromStore, Message, Outcome, QueueRef, StoreId};
use runtime::sync::oneshot::Canceled;

mod announcements;
mod claims;
mod client;
mod consuming;
mod driver;
mod filters;
mod inbox;
mod live;
mod outlets;
mod publishing;
mod queues;
mod replies;
mod session;
mod state;
mod stores;
#[cfg(test)]
mod tests;

pub(crate) use client::Client;
pub(crate) use driver::stop;
pub(crate) use filters::Subscribed;
pub(crate) use live::{live_dropped, receive_live, send_live};
pub(crate) use publishing::{FlushScope, Transaction};
pub(crate) use queues::Declared;
pub(crate) use replies::{ReplyAddress, receive_reply, serve};
pub(crate) use stores::{ensure_stores, local_store, store_for};

/// The result of a command that has already been queued.
pub(crate) type Answer<T> = LocalBoxFuture<'static, Result<T, QueueError>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Consumer {
    pub(crate) id: ConsumerId,
    pub(crate) queue: QueueRef,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ConsumeOptions {
    /// The limit on unsettled deliveries, or 0 for none.
    pub(crate) prefetch: u32,
    pub(crate) priority: i32,
    pub(crate) exclusive: bool,
}

/// The publisher's name for a message that it wants confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Confirm {
    pub(crate) channel: u64,
    pub(crate) number: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) ready: u64,
    pub(crate) consumers: u32,
}

/// What arrives in a client's inbox.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Event {
    /// The publishes `first..=last` are in all their targets, or else may be missing from some. Ranges come in any order.
    Confirmed { channel: u64, first: u64, last: u64, is_stored: bool },
    /// A message that the client must settle.
    Deliver { consumer: Consumer, delivery: Delivery },
    /// The consumer's queue was deleted.
    Cancelled { consumer: Consumer },
    /// A message for the [`ReplyAddress`] with this id. It needs no settlement.
    Reply { address: u64, message: Message },
    /// The outcome of a command from [`Client::send`]. No outcome means success.
    Answered { tag: u64, outcome: Option<Outcome> },
    /// An event that names this client. It is in order with the answers of its store.
    Store { store: StoreId, event: Box<FromStore> },
    /// A watched store has a new link, so events that it does not log may have been lost.
    Resumed { store: StoreId },
    /// A store takes no publishes of this client, or all do again.
    Blocked(Option<BlockReason>),
    /// [`Client::may_publish`] has become true.
    Writable,
    /// The client's consumers, deliveries, commands or exclusive queues are gone, so its connection must close.
    Lost,
}

/// Why a command failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum QueueError {
    #[error("the queue does not exist")]
    NotFound,
    #[error("the queue is in use")]
    InUse,
    #[error("the queue is not empty")]
    NotEmpty,
    #[error("a queue refused a message")]
    Refused,
    #[error("this broker lost contact with the leader of a queue")]
    Lost,
    /// As `Lost`, but reconnecting does not help until an operator has acted.
    #[error("{0}")]
    Outage(Arc<str>),
    #[error("{0}")]
    Topology(Error),
}

impl QueueError {
    /// The error in RabbitMQ's words.
    pub(crate) fn for_queue(self, vhost: &str, name: &str) -> Error {
        let failed = |what| {
            Error::new(ErrorKind::PreconditionFailed, format!("queue '{name}' in vhost '{vhost}' {what}"))
        };
        match self {
            Self::NotFound => Error::no_queue(vhost, name),
            Self::InUse => failed("in use"),
            Self::NotEmpty => failed("not empty"),
            Self::Refused => failed("refused a message"),
            Self::Lost | Self::Outage(_) => Error::new(ErrorKind::Unavailable, self.to_string()),
            Self::Topology(error) => error,
        }
    }

    /// The error for an outcome other than the expected one.
    fn of(outcome: Option<Outcome>) -> Self {
        match outcome {
            Some(Outcome::Closed) => Self::NotFound,
            Some(Outcome::InUse) => Self::InUse,
            Some(Outcome::NotEmpty) => Self::NotEmpty,
            Some(Outcome::Refused(_)) => Self::Refused,
            _ => Self::Lost,
        }
    }
}

impl From<Error> for QueueError {
    fn from(error: Error) -> Self {
        Self::Topology(error)
    }
}

impl From<Canceled> for QueueError {
    fn from(_: Canceled) -> Self {
        Self::Lost
    }
}
