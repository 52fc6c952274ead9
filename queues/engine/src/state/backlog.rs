//! A backlog: a hidden queue with the routed messages of one queue that wait to become transfers to one destination.

use queue_types::QueueId;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::transfers::Destination;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BacklogKey {
    pub(crate) source: QueueId,
    pub(crate) to: Destination,
}

/// What a destination does with a message. That of a topic is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) queues: SmallVec<[QueueId; 2]>,
    pub(crate) delay_ms: u64,
}

/// Each entry of its outbox refers to a message, or to a page with the address of the messages after it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Backlog {
    pub(crate) key: BacklogKey,
    /// The address of the messages at the head.
    pub(crate) first: Address,
    /// The last address that this leader has added.
    #[serde(skip)]
    pub(crate) last: Option<Address>,
}

impl Backlog {
    pub(super) fn new(key: BacklogKey) -> Self {
        Self { key, first: Address::default(), last: None }
    }

    pub(super) fn memory(&self) -> usize {
        self.last.iter().chain([&self.first]).map(|it| size_of_val(&it.queues[..])).sum()
    }
}
