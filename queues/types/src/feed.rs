//! Commands for the state that a store keeps about Kafka partitions: share-partitions, and feeds of copied records.
#![allow(missing_docs, reason = "each type describes its fields")]

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Message, QueueId, QueueRef, ShareCommand, ShareKey, ShareOp, ShareReply, ShareStatus};

/// A topic id and a partition index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    pub topic: [u8; 16],
    pub index: i32,
}

/// A partition has one feed for its topic's settings, and one for each queue that reads it. The latter ends with its queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeedKey {
    pub partition: TopicPartition,
    pub queue: Option<QueueId>,
}

/// These commands need no credit and never wait for a read. Each gets a [`TopicOutcome`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TopicCommand {
    Share(ShareKey, ShareCommand),
    Feed(FeedKey, FeedCommand),
    /// Gets `Shares`: up to 256 share-partitions of this store, in the order of their keys, after this one.
    ListShares(Option<ShareKey>),
}

/// Where the copies go when they are due. They wait for a missing topic or exchange.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedTarget {
    Topic(Arc<str>),
    /// The exchange that each message names, in this virtual host.
    Exchange(Arc<str>),
    Queue(QueueRef),
}

/// The copies of the records in `from..to`. Send at most 2,048 records and about 1 MiB at once.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeedBatch {
    /// It must be the cursor, unless the feed has no state yet.
    pub from: u64,
    /// The new cursor. It may be below `from` after a log has lost records.
    pub to: u64,
    pub target: FeedTarget,
    /// The sender's time, from which the delays count. It only keeps records with equal or ascending due times in order.
    pub unix_ms: i64,
    /// Messages in the Kafka form with ascending offsets, and their delays in milliseconds.
    pub records: Vec<(Message, u64)>,
}

/// A request about the feed of one partition. All but `Append` get `Unknown` if it has no state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FeedCommand {
    /// Gets `Feed`. If the cursor is still `from`, the store is blocked or has a backlog, and the sender tries again later.
    Append(FeedBatch),
    /// Gets `Feed`, with up to `limit` waiting offsets from `from` on, and at most 10,000.
    List { from: u64, limit: u32 },
    /// Cancel the waiting records with these offsets: `Count`.
    Cancel(Vec<u64>),
    /// Cancel all waiting records and keep the cursor: `Count`.
    CancelAll,
    /// Drop the waiting records and the cursor: `Count`.
    Remove,
}

/// A feed after a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedStatus {
    pub cursor: u64,
    /// Records that can still be cancelled.
    pub waiting: u64,
    /// Those of them that are due.
    pub due: u64,
    /// Transfers that their targets have not confirmed.
    pub sending: u64,
    pub listed: Vec<Range<u64>>,
}

/// The result of a [`TopicCommand`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicOutcome {
    /// The store has no such state, or the sender has not opened it.
    Unknown,
    /// The share-partition has these higher epochs.
    Fenced(crate::ShareEpochs),
    Share(ShareStatus, Vec<ShareReply>),
    Shares(Vec<(ShareKey, ShareStatus)>),
    Feed(FeedStatus),
    /// How many records the command affected.
    Count(u64),
}

impl TopicCommand {
    /// Visit the messages that it carries.
    pub fn messages_mut(&mut self, visit: &mut dyn FnMut(&mut Message)) {
        match self {
            Self::Feed(_, FeedCommand::Append(batch)) => {
                batch.records.iter_mut().for_each(|it| visit(&mut it.0))
            }
            Self::Share(_, ShareCommand::Step(_, ops)) => {
                for op in ops {
                    if let ShareOp::DeadLetters(letters) = op {
                        letters.iter_mut().filter_map(|it| it.1.as_mut()).for_each(&mut *visit);
                    }
                }
            }
            _ => {}
        }
    }

    /// About its encoded size, without the messages.
    #[must_use]
    pub fn bytes_without_messages(&self) -> usize {
        let items_of = |op: &ShareOp| match op {
            ShareOp::Feed(feed) | ShareOp::FeedLocked { feed, .. } => feed.runs.len(),
            ShareOp::Settle { ranges, .. } => ranges.len(),
            ShareOp::DeadLetters(letters) => letters.len(),
            _ => 0,
        };
        let items = match self {
            Self::Share(_, ShareCommand::Open(open)) => open.initial.runs.len(),
            Self::Share(_, ShareCommand::Step(_, ops)) => ops.iter().map(|op| 1 + items_of(op)).sum(),
            Self::Share(_, ShareCommand::Redrive(offsets)) | Self::Feed(_, FeedCommand::Cancel(offsets)) => {
                offsets.len()
            }
            Self::Feed(_, FeedCommand::Append(batch)) => batch.records.len(),
            _ => 0,
        };
        let group = if let Self::Share(key, _) = self { key.group.len() } else { 0 };
        64 + group + 32 * items
    }
}
