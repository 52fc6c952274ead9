//! Commands for share-partitions. The records stay in their topic, and a store keeps their state by runs of offsets.
#![allow(missing_docs, reason = "each type describes its fields")]

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{DeathReason, Message, TopicPartition};

/// One group's view of one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub partition: TopicPartition,
}

/// A share-partition obeys only the highest epochs that it has seen. The state epoch is compared first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShareEpochs {
    /// Grows when the group's offset is reset or deleted.
    pub state: u64,
    /// The leader epoch of the partition.
    pub leader: i32,
}

/// The group's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareSettings {
    pub lock_ms: u64,
    /// How many records may be locked at once.
    pub max_locks: u32,
    /// A record that returns after this many deliveries is dead.
    pub delivery_limit: u32,
    /// The delay before the second delivery, or 0 for none. It doubles with each further one, up to `backoff_max_ms`.
    pub backoff_ms: u64,
    pub backoff_max_ms: u64,
    /// Without it, dead records are finished at once.
    pub dead_letter_topic: Option<Arc<str>>,
}

/// Consecutive records that are treated alike: usually one batch, or several small ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareRun {
    pub first: u64,
    pub count: u32,
    /// What it counts toward [`ShareTake::max_bytes`].
    pub bytes: u32,
    pub delay_ms: u64,
    /// Counts from the end of the delay. With 0 the records have expired.
    pub ttl_ms: Option<u64>,
    pub priority: u8,
    /// Earlier deliveries of imported records.
    pub deliveries: u32,
}

/// The records in `from..to`, in ascending runs. Offsets in no run are finished. Send at most 2,048 runs at once, except in an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareFeed {
    pub from: u64,
    pub to: u64,
    pub runs: Vec<ShareRun>,
}

/// Makes a client of the sender the owner of a share-partition. If the owner or the leader epoch changes, all locks end and do not count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareOpen {
    /// The gateway's client, which gets the events.
    pub client: u64,
    pub epochs: ShareEpochs,
    pub settings: ShareSettings,
    /// Used only if the store has no state of this state epoch: `start..start` without runs, or an imported window.
    pub initial: ShareFeed,
    /// The log end offset. If a new leader's log ends before the cursor, the state starts again at its start offset, or here if that is lower.
    /// It is `u64::MAX` while damage hides the end of the log.
    pub log_end: u64,
}

/// What happens to locked records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// They are finished. Also for gaps.
    Accept,
    /// They are delivered again after the backoff, or are dead at the delivery limit. A lock timeout does the same.
    Release,
    /// They are dead.
    Reject,
    /// Their lock starts again.
    Renew,
    /// They are available at once, and the delivery does not count.
    Unseen,
    /// Their TTL passed before they were sent. They are dead, and the delivery does not count.
    Expire,
}

/// Locks available records: the highest priority first, and within it returned records first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareTake {
    pub member: u64,
    pub max_records: u32,
    /// The first run may exceed it.
    pub max_bytes: u32,
    /// The last run is taken whole, even beyond `max_records`, as far as the limit on locks allows.
    pub whole_runs: bool,
    /// A record is delivered alone in its last attempt, so that it cannot use up the last attempt of others.
    pub isolates_last_attempt: bool,
}

/// One part of a [`ShareCommand::Step`]. Each gets one [`ShareReply`], which is `Done` unless stated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ShareOp {
    /// Replace the settings.
    Configure(ShareSettings),
    /// The log starts here. Earlier records are finished, and the cursor is at least here.
    Trim(u64),
    /// `Refused` unless `from` is the cursor and the runs are in order. A blocked store also refuses while records are ready.
    Feed(ShareFeed),
    /// Settle all of the ranges or none: `Refused` unless the member holds each of their records from the start offset on.
    Settle { member: u64, ranges: Vec<(Range<u64>, Verdict)> },
    /// Settle all that a member holds.
    SettleAll { member: u64, verdict: Verdict },
    /// `Taken`. It never waits.
    Take(ShareTake),
    /// `Dead`, with up to this many of the next dead records. It changes nothing.
    ListDead(u32),
    /// The dead letters for the first of those offsets, in their order. Each is appended to the dead-letter topic once, and `None` skips
    /// a record. `Refused` at the first offset that is not the next dead one, so a repeat does no harm.
    DeadLetters(Vec<(u64, Option<Message>)>),
    /// Feed records without headers that the owner has already delivered, and lock them for their member. The owner observes the limit on
    /// locks. `Refused` only if the feed does not start at the cursor or is out of order. `LockLimit` if no locks are free afterwards.
    FeedLocked { member: u64, feed: ShareFeed },
}

/// A request about one share-partition. Each may get `Unknown`, and the first two `Fenced`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ShareCommand {
    /// Gets `Share` without replies. No other command creates state. `Unknown` if the store has no memory for it.
    Open(ShareOpen),
    /// The owner's operations, applied in order and in one commit: `Share`. After `Unknown`, the sender must open it again.
    Step(ShareEpochs, Vec<ShareOp>),
    /// Gets `Share` without replies. Any sender may ask.
    Describe,
    /// Offer the finished records among these offsets again, with no earlier deliveries: `Count`. Any sender may ask.
    Redrive(Vec<u64>),
    /// Drop the state if its state epoch is at most this one: `Count`. Any sender may ask.
    Remove(u64),
}

/// Records that were locked, or are dead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareRecords {
    pub offsets: Range<u64>,
    /// Their delivery count, which is 1 in the first delivery.
    pub deliveries: u32,
    /// Their part of the bytes that they were fed with, rounded up. It is 0 for redriven records.
    pub bytes: u32,
}

/// The result of a [`ShareOp`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareReply {
    Done,
    Refused,
    /// In ascending order, with adjacent runs merged. All have the same priority.
    Taken(Vec<ShareRecords>),
    Dead(Vec<(ShareRecords, DeathReason)>),
    /// Done, but the owner must not send another [`ShareOp::FeedLocked`] until a take gets records.
    LockLimit,
}

/// A share-partition after a command. Its lag is `unfinished` plus the records from `cursor` on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareStatus {
    pub epochs: ShareEpochs,
    /// The lowest unfinished offset, or else the cursor.
    pub start: u64,
    /// Where the next feed must start.
    pub cursor: u64,
    pub unfinished: u64,
    /// This and `delayed` may include records that the log start has just passed.
    pub ready: u64,
    pub delayed: u64,
    pub locked: u64,
    /// Dead records whose dead letter is not committed in its topic yet.
    pub dead: u64,
    pub work: ShareWork,
}

/// What the owner can do now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareWork {
    /// A take would get records.
    pub can_take: bool,
    /// [`ShareOp::ListDead`] would get records.
    pub has_dead: bool,
}

/// Sent to the owner when a flag becomes true that it last saw as false, and again after its pipe resumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareEvent {
    pub client: u64,
    pub key: ShareKey,
    pub work: ShareWork,
}
