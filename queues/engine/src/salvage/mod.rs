//! Rebuilds a store whose log has lost batches, for `millrace repair`.
//!
//! It replays all that is left of the log. Each part of the state is *exact* from its last snapshot up to the next gap. After a gap, effects
//! are applied only where they cannot remove the wrong message, so a doubt leads to a second delivery and not to a loss. The result is a
//! new checkpoint that refers only to records that exist.

mod queue;
mod rebuild;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use model::RecordBatch;
use queue_types::{FeedKey, QueueId, ShareKey};
use roaring::RoaringTreemap;
use serde::de::DeserializeOwned;

use self::queue::Remains;
use crate::Batch;
use crate::log::format::{self, Header};
use crate::state::mqtt::Mqtt;
use crate::state::queue::{Change, Queue};
use crate::state::timers::TimerChange;
use crate::state::transfers::TransferChange;
use crate::state::{Common, Effect};

/// What a store has lost, or will do twice.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// Messages that a queue had, or was routing elsewhere.
    Messages {
        /// The queue.
        queue: QueueId,
        /// The client id, if it is the queue of an MQTT session.
        client: Option<Arc<str>>,
        /// How many.
        count: u64,
    },
    /// All changes that these records held. Messages that were acknowledged then are delivered again.
    Changes {
        /// The records.
        offsets: Range<u64>,
        /// How many of them may be messages that no other record mentions.
        messages_max: u64,
    },
    /// The will of this MQTT client.
    Will(Arc<str>),
    /// The retained message of this MQTT topic.
    Retained(Arc<str>),
    /// A share group gets all records from this offset on again.
    Share(ShareKey, u64),
    /// The records of a partition are copied again from this offset on.
    Feed(FeedKey, u64),
    /// This many routed messages are sent again, and may arrive twice.
    Repeats(u64),
}

/// The result of a salvage.
#[derive(Debug)]
#[non_exhaustive]
pub struct Salvaged {
    /// Append all of these or none. They take about 24 bytes for each message.
    pub batches: Vec<Batch>,
    /// What the store no longer has.
    pub losses: Vec<Loss>,
}

/// Takes all intact batches of a store, in order.
#[derive(Debug, Default)]
pub struct Salvager {
    lost: Vec<Range<u64>>,
    present: RoaringTreemap,
    /// Lost records that later effects refer to.
    mentioned: RoaringTreemap,
    /// The header and the end offset of the last batch that had effects.
    last: Option<(Header, u64)>,
    /// The number of gaps so far. A part is exact if it was saved at this number.
    gaps: u64,
    queues: BTreeMap<QueueId, Remains>,
    common: Common,
    common_saved_at: u64,
    /// The next timer number at the first gap after `common` was saved.
    exact_timers: u64,
    /// How often a body of a queue has left the timers while they were not exact.
    fired: BTreeMap<(QueueId, u64), u32>,
    running: Option<Checkpoint>,
    /// Where the last checkpoint without a gap begins.
    restored_from: u64,
}

/// A checkpoint that has had no gap so far, and what it has saved.
#[derive(Debug, Default)]
struct Checkpoint {
    begin: u64,
    queues: BTreeSet<QueueId>,
    mqtt: Mqtt,
}

impl Salvager {
    /// For a log whose records at these offsets are damaged or missing.
    #[must_use]
    pub fn new(lost: Vec<Range<u64>>) -> Self {
        Self { lost, ..Self::default() }
    }

    /// Take the next batch. One that is empty or has been swept counts as a gap.
    pub fn replay(&mut self, batch: &[u8]) {
        let Ok(batch) = format::first_batch(batch) else { return };
        self.present.extend(format::records(&batch).map_while(Result::ok).map(|record| record.0));
        let Ok((header, mut effects)) = format::control(&batch) else { return };
        let offsets = format::offsets(&batch);
        if self.last.map_or(header.anchors.replay_from, |(_, end)| end) != offsets.start {
            self.note_gap();
        }
        self.last = Some((header, offsets.end));
        while !effects.is_empty() {
            let Ok((effect, rest)) = format::take(effects) else { return self.note_gap() };
            if self.apply(effect, &batch).is_none() {
                self.note_gap();
            }
            effects = rest;
        }
    }

    fn note_gap(&mut self) {
        if self.is_common_exact() {
            self.exact_timers = self.common.timers.next_number;
        }
        self.gaps += 1;
        self.running = None;
    }

    const fn is_common_exact(&self) -> bool {
        self.common_saved_at == self.gaps
    }

    fn is_lost(&self, offset: u64) -> bool {
        self.lost.iter().any(|lost| lost.contains(&offset))
    }

    /// `None` if the effect does not fit a part that was thought to be exact.
    fn apply(&mut self, effect: Effect<'_>, batch: &RecordBatch<'_>) -> Option<()> {
        let is_exact = self.is_common_exact();
        match effect {
            Effect::Queue(id, change) => self.change_queue(id, change.into_owned(), batch),
            // The others name timers and transfers by their position.
            Effect::Timers(change) if is_exact || matches!(*change, TimerChange::Add(..)) => {
                self.common.timers.apply(&change)?;
            }
            Effect::Transfers(change) if is_exact || matches!(*change, TransferChange::Add(..)) => {
                self.common.transfers.apply(&change)?;
            }
            Effect::Pipes(change) if is_exact => self.common.pipes.apply(&change)?,
            Effect::Create(id) => self.restore_queue(id, Box::default()),
            Effect::Snapshot(id, state) => self.restore_queue(id, Queue::restore(&state).ok()?),
            Effect::Drop(id) => drop(self.queues.remove(&id)),
            Effect::Mqtt(change) => {
                self.running.iter_mut().for_each(|it| it.mqtt.apply(change.clone().into_owned()));
                self.common.mqtt.apply(change.into_owned());
            }
            Effect::Begin(common) => {
                let common = format::decode(&common).ok()?;
                self.common = Common { mqtt: std::mem::take(&mut self.common.mqtt), ..common };
                self.common_saved_at = self.gaps;
                self.fired.clear();
                self.running =
                    Some(Checkpoint { begin: format::offsets(batch).start, ..Checkpoint::default() });
            }
            Effect::End => {
                if let Some(Checkpoint { begin, queues, mqtt }) = self.running.take() {
                    self.queues.retain(|id, _| queues.contains(id));
                    (self.common.mqtt, self.restored_from) = (mqtt, begin);
                }
            }
            Effect::Timers(_) | Effect::Transfers(_) | Effect::Pipes(_) | Effect::Clock => {}
        }
        Some(())
    }

    fn restore_queue(&mut self, id: QueueId, queue: Box<Queue>) {
        let mut remains = Remains::new(id, queue, self.gaps);
        if !self.is_common_exact() && remains.shell.closed.is_none() {
            // The timers since the gap may have lower numbers here than they had in the store.
            let known = self.queues.get(&id).map_or(0, |it| it.shell.timers_from);
            remains.shell.timers_from = remains.shell.timers_from.min(self.exact_timers).max(known);
        }
        self.running.iter_mut().for_each(|it| _ = it.queues.insert(id));
        self.queues.insert(id, remains);
    }

    fn change_queue(&mut self, id: QueueId, mut change: Change, batch: &RecordBatch<'_>) {
        let is_exact = self.queues.get(&id).is_some_and(|it| it.saved_at == Some(self.gaps));
        let mut paged = Vec::new();
        match &mut change {
            Change::Due(entry) if !self.is_common_exact() => {
                *self.fired.entry((id, entry.offset)).or_default() += 1
            }
            Change::Purge(from) if !self.is_common_exact() => {
                self.common.timers.next_number = self.common.timers.next_number.max(*from);
                *from = self.common.timers.next_number;
            }
            Change::Take(entry, ..) | Change::Remove(entry) if self.is_lost(entry.offset) => {
                self.mentioned.insert(entry.offset);
            }
            // It names the entries whose own effects are lost.
            Change::Page(_, offset) if !is_exact => paged = page_in(batch, *offset).unwrap_or_default(),
            Change::ExtendPage(_, offset) => {
                let (queue, page) = (self.queues.entry(id).or_default(), page_in(batch, *offset));
                queue.replace_page(*offset, &page.unwrap_or_default());
            }
            _ => {}
        }
        let queue = self.queues.entry(id).or_default();
        paged.into_iter().for_each(|entry| queue.add(entry));
        queue.apply(id, &change, is_exact);
    }
}

fn page_in<T: DeserializeOwned>(batch: &RecordBatch<'_>, offset: u64) -> Option<Vec<T>> {
    format::decode(format::records(batch).map_while(Result::ok).find(|record| record.0 == offset)?.1).ok()
}
