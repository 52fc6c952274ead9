//! Routed messages that another store or a topic has not confirmed yet.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use queue_types::{Message, QueueId, StoreId};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::entry::Body;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Destination {
    Store(StoreId),
    Topic(Arc<str>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) source: QueueId,
    pub(crate) body: Body,
    pub(crate) queues: SmallVec<[QueueId; 2]>,
    pub(crate) delay_ms: u64,
    /// It is sent once the log is committed up to here.
    #[serde(skip)]
    pub(crate) logged_by: u64,
    /// Whether its topic has refused it as too large.
    #[serde(skip)]
    pub(crate) was_refused: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum TransferChange {
    Add(Destination, Transfer),
    /// This many transfers at the front are finished.
    Done(Destination, usize),
    /// The next append to a topic has this many transfers.
    Seal(Destination, usize),
    /// The producer state for a topic's next append.
    Producer(Destination, Vec<u8>),
    /// A message of this queue has entered a backlog.
    Defer(QueueId),
    /// One has left it.
    Resume(QueueId),
}

/// The leader's progress in sending to one destination.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// How many transfers at the front are in flight.
    pub(crate) sent: usize,
    pub(crate) sent_bytes: u64,
    /// When to send again.
    pub(crate) retry_at: Option<u64>,
    pub(crate) failures: u32,
    /// A topic's append starts once the log is committed up to here.
    pub(crate) logged_by: u64,
    /// The messages of that append that have been read.
    pub(crate) collected: Vec<Message>,
}

/// The transfers to one destination, in order.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outbound {
    /// The command number before that of the first transfer.
    pub(crate) done: u64,
    pub(crate) transfers: VecDeque<Transfer>,
    pub(crate) sealed: Option<usize>,
    pub(crate) producer: Vec<u8>,
    /// Whether this leader has sealed an append, and so has a producer id of its own.
    #[serde(skip)]
    pub(crate) has_own_producer: bool,
    #[serde(skip)]
    pub(crate) progress: Progress,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Transfers {
    /// How many there have been. A new `Outbound` counts from here, so no destination gets a number twice.
    pub(crate) total: u64,
    pub(crate) to: BTreeMap<Destination, Outbound>,
    /// The transfers of each queue that has any, including the messages in its backlogs.
    pub(crate) by_source: BTreeMap<QueueId, u64>,
}

fn count_for(counts: &mut BTreeMap<QueueId, u64>, source: QueueId, change: i64) -> Option<()> {
    let count = counts.entry(source).or_default();
    *count = count.checked_add_signed(change)?;
    if *count == 0 {
        counts.remove(&source);
    }
    Some(())
}

impl Transfers {
    /// Returns how many bytes of the log the change may have made dead.
    pub(crate) fn apply(&mut self, change: &TransferChange) -> Option<u64> {
        match change {
            TransferChange::Add(to, transfer) => {
                let new = || Outbound { done: self.total, ..Outbound::default() };
                self.to.entry(to.clone()).or_insert_with(new).transfers.push_back(transfer.clone());
                self.total = self.total.checked_add(1)?;
                count_for(&mut self.by_source, transfer.source, 1)?;
            }
            TransferChange::Defer(source) => count_for(&mut self.by_source, *source, 1)?,
            TransferChange::Resume(source) => count_for(&mut self.by_source, *source, -1)?,
            TransferChange::Done(to, count) => return self.finish(to, *count),
            TransferChange::Seal(to, count) => self.to.get_mut(to)?.sealed = Some(*count),
            TransferChange::Producer(to, producer) => self.to.get_mut(to)?.producer.clone_from(producer),
        }
        Some(0)
    }

    /// The highest number that a destination can have got from this log.
    pub(crate) fn last_number(&self, to: &Destination) -> u64 {
        self.to.get(to).map_or(self.total, |it| it.done.saturating_add(it.transfers.len() as u64))
    }

    /// Number the transfers to a destination from after `last`. Only a checkpoint can log this.
    pub(crate) fn continue_after(&mut self, to: &Destination, last: u64) {
        if let Some(outbound) = self.to.get_mut(to) {
            (outbound.done, outbound.progress) = (last, Progress::default());
        }
        self.total = self.total.max(last).max(self.last_number(to));
    }

    fn finish(&mut self, to: &Destination, count: usize) -> Option<u64> {
        let outbound = self.to.get_mut(to)?;
        let mut freed = 0;
        for _ in 0..count {
            let transfer = outbound.transfers.pop_front()?;
            freed += transfer.body.stored();
            count_for(&mut self.by_source, transfer.source, -1)?;
        }
        outbound.done = outbound.done.checked_add(count as u64)?;
        outbound.sealed = None;
        outbound.progress = Progress {
            sent: outbound.progress.sent.saturating_sub(count),
            sent_bytes: outbound.progress.sent_bytes.saturating_sub(freed),
            ..Progress::default()
        };
        if outbound.transfers.is_empty() {
            outbound.transfers.shrink_to_fit();
            if outbound.producer.is_empty() {
                self.to.remove(to);
            }
        }
        Some(freed)
    }

    pub(crate) fn memory(&self) -> usize {
        self.to
            .values()
            .map(|to| size_of::<Outbound>() + to.transfers.capacity() * size_of::<Transfer>())
            .sum()
    }
}
