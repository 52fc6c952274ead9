//! The state of one queue.

use std::collections::BTreeMap;

use queue_types::mqtt::Stage;
use queue_types::{ConsumerId, PipeId, QueueInfo, QueueSettings, QueueStats, TableVersion};
use serde::{Deserialize, Serialize, Serializer};

use super::consumers::{ConsumerKey, Consumers};
use super::entry::{Entry, FifoId, Totals};
use super::fifo::Fifo;
use super::source::{Source, SourceChange};
use super::{shrink_tree, tree_memory};

/// The memory for a queue in the store's maps.
const INDEX_BYTES: usize = 64;

/// An effect on one queue. It carries whole entries, because replay reads no pages.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Add an entry to the end of the FIFO that its id names.
    Enqueue(Entry),
    /// Move a ready entry to the open ones. A get has no consumer.
    Take(Entry, PipeId, Option<ConsumerId>),
    /// `Enqueue` and `Take` in one, for an entry that a consumer was waiting for.
    Pass(Entry, ConsumerKey),
    /// Remove the open entries of a pipe in this range.
    Settle {
        pipe: PipeId,
        first: u64,
        last: u64,
    },
    /// Put a settled entry back, ahead of those that were never taken.
    Return(Entry),
    /// Remove an entry from its FIFO.
    Remove(Entry),
    /// A FIFO's tail is now the page at this offset.
    Page(FifoId, u64),
    Attach {
        key: ConsumerKey,
        prefetch: u32,
        priority: i32,
        exclusive: bool,
    },
    SetPrefetch(ConsumerKey, u32),
    Detach(ConsumerKey),
    /// A timer now holds this entry.
    Delay(Entry),
    /// Its timer has fired.
    Due(Entry),
    /// Drop the ready and unrouted entries, and cancel the timers numbered below this.
    Purge(u64),
    /// Drop everything but the outbox. Routing that needs the definition, which the topology is about to lose.
    Close(Box<QueueInfo>),
    Redrive(Option<Box<Redrive>>),
    /// The redrive has handled one more dead letter.
    Redriven,
    /// Remove all consumers of a closed pipe.
    DetachAll(PipeId),
    Source(SourceChange),
    /// An open entry of an MQTT session has reached this stage.
    Stage(u64, Stage),
    /// A FIFO's last page and its tail are now the page at this offset. Only MQTT sessions use it.
    ExtendPage(FifoId, u64),
}

/// An entry that was taken and is not settled.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) entry: Entry,
    pub(crate) pipe: PipeId,
    pub(crate) consumer: ConsumerId,
    /// The consumer's delivery number, or 0 after a get.
    pub(crate) number: u64,
}

/// A redrive in progress.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Redrive {
    /// How many dead letters it has yet to handle.
    pub(crate) left: u64,
    /// Whether it continues to the ends after the last dead letter, so that the other messages keep their order.
    pub(crate) is_whole: bool,
    /// For each priority, highest first, the id after the last entry to move.
    pub(crate) ends: Vec<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) published: u64,
    pub(crate) delivered: u64,
    pub(crate) redelivered: u64,
    pub(crate) acked: u64,
    pub(crate) refused: u64,
    pub(crate) expired: u64,
    pub(crate) dead_lettered: u64,
    pub(crate) dropped: u64,
}

/// The progress of routing the unrouted dead letters again.
#[derive(Debug, Default)]
pub(crate) struct Reroute {
    /// The table of the last pass, and its version of the rights.
    pub(crate) table: (TableVersion, u64),
    /// The running pass ends before this id.
    pub(crate) end: u64,
    pub(crate) not_before: u64,
    pub(crate) grace: Grace,
}

/// The time in which an exchange that was missing can get its bindings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Grace {
    #[default]
    NotBegun,
    Until(u64),
    Over,
}

/// What only the leader knows about a queue.
#[derive(Debug, Default)]
pub(crate) struct Volatile {
    /// Its definition. Every visit sets it first.
    pub(crate) info: Option<QueueInfo>,
    /// The table that `info` is from.
    pub(crate) table: TableVersion,
    pub(crate) is_deleted: bool,
    /// The store's `pipe_epoch` when the queue was last checked for closed pipes.
    pub(crate) pipe_epoch: u64,
    /// Open entries from this id on may belong to closed pipes.
    pub(crate) orphans_from: Option<u64>,
    pub(crate) is_scheduled: bool,
    /// Its consumers get one message at a time, because it holds its share of the memory.
    pub(crate) is_throttled: bool,
    /// Whether it has grown since it was last within its length limits.
    pub(crate) has_grown: bool,
    pub(crate) alarm: Option<u64>,
    pub(crate) last_used: u64,
    /// When to ask for the removal of this closed queue.
    pub(crate) remove_at: u64,
    pub(crate) reroute: Reroute,
    /// Its share of the store's memory total.
    pub(crate) memory: usize,
    /// Its share of the pages of all MQTT sessions.
    pub(crate) session_pages: usize,
    pub(crate) counters: Counters,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Queue {
    /// Ordered by id. An empty one is the same as none.
    #[serde(serialize_with = "without_empty")]
    pub(crate) fifos: Vec<Fifo>,
    /// How many ids were given out. A new FIFO counts from here, so no id is used twice.
    pub(crate) pushed: u64,
    pub(crate) ready: Totals,
    pub(crate) ready_dead_letters: u64,
    pub(crate) open: BTreeMap<u64, Open>,
    pub(super) unacked: Totals,
    pub(crate) delayed: Totals,
    /// Timers numbered below this are cancelled.
    pub(crate) timers_from: u64,
    pub(crate) consumers: Consumers,
    pub(crate) redrive: Option<Box<Redrive>>,
    pub(crate) closed: Option<Box<QueueInfo>>,
    /// Logged state, which [`Queue::snapshot`] saves.
    #[serde(skip)]
    pub(crate) source: Option<Box<Source>>,
    #[serde(skip)]
    pub(crate) volatile: Volatile,
}

fn without_empty<S: Serializer>(fifos: &[Fifo], serializer: S) -> Result<S::Ok, S::Error> {
    fifos.iter().filter(|fifo| !fifo.is_empty()).collect::<Vec<_>>().serialize(serializer)
}

impl Volatile {
    pub(crate) fn info(&self) -> &QueueInfo {
        self.info.as_ref().expect("a queue without a definition is not visited")
    }

    pub(crate) fn settings(&self) -> &QueueSettings {
        &self.info().settings
    }
}

impl Queue {
    /// Returns how many bytes of the log the change may have made dead.
    #[inline]
    pub(crate) fn apply(&mut self, change: &Change) -> Option<u64> {
        match change {
            Change::Enqueue(entry) => {
                self.pushed = self.pushed.checked_add(1)?;
                self.count_ready(entry).push(entry);
            }
            Change::Take(entry, pipe, consumer) => {
                self.remove(entry)?;
                self.hold(entry, *pipe, *consumer)?;
            }
            Change::Pass(entry, (pipe, consumer)) => {
                self.pushed = self.pushed.checked_add(1)?;
                self.fifo_mut(FifoId::of(entry.id)).next_id = entry.id.checked_add(1);
                self.hold(entry, *pipe, Some(*consumer))?;
            }
            Change::Settle { pipe, first, last } => {
                return (first <= last).then(|| self.settle(*pipe, *first, *last));
            }
            Change::Return(entry) => self.count_ready(entry).put_back(entry),
            Change::Remove(entry) => return self.remove(entry).map(|()| entry.body().stored()),
            Change::Page(fifo, offset) => self.fifo_mut(*fifo).page_out(*offset)?,
            Change::ExtendPage(fifo, offset) => self.fifo_mut(*fifo).extend_page(*offset)?,
            &Change::Attach { key, prefetch, priority, exclusive } => {
                self.consumers.attach(key, prefetch, priority, exclusive);
            }
            Change::SetPrefetch(key, prefetch) => self.consumers.update(*key, |it| it.prefetch = *prefetch),
            Change::Detach(key) => self.consumers.detach(*key),
            Change::DetachAll(pipe) => self.consumers.detach_all(*pipe),
            Change::Delay(entry) => self.delayed.add(entry),
            Change::Due(entry) => self.delayed.subtract(entry),
            Change::Purge(timers_from) => {
                return Some(self.clear(*timers_from, &[FifoId::OUTBOX, FifoId::INBOX]));
            }
            Change::Close(info) => {
                self.closed = Some(info.clone());
                self.consumers = Consumers::default();
                self.open.clear();
                let unacked = std::mem::take(&mut self.unacked).stored;
                return Some(self.clear(u64::MAX, &[FifoId::OUTBOX]).saturating_add(unacked));
            }
            Change::Redrive(redrive) => self.redrive.clone_from(redrive),
            Change::Source(change) => self.change_source(change)?,
            Change::Stage(id, stage) => self.open.get_mut(id)?.entry.failures = *stage as u32,
            Change::Redriven => {
                let redrive = self.redrive.as_mut()?;
                redrive.left = redrive.left.saturating_sub(1);
            }
        }
        Some(0)
    }

    /// Count an entry that is about to be added, and return its FIFO.
    fn count_ready(&mut self, entry: &Entry) -> &mut Fifo {
        let fifo = FifoId::of(entry.id);
        if fifo.is_ready() {
            self.ready.add(entry);
            self.ready_dead_letters = self.ready_dead_letters.wrapping_add(entry.is_dead_letter.into());
        }
        self.fifo_mut(fifo)
    }

    fn remove(&mut self, entry: &Entry) -> Option<()> {
        let fifo = FifoId::of(entry.id);
        if fifo.is_ready() {
            self.ready.subtract(entry);
            self.ready_dead_letters = self.ready_dead_letters.wrapping_sub(entry.is_dead_letter.into());
        }
        self.fifo_mut(fifo).remove(entry)
    }

    fn hold(&mut self, entry: &Entry, pipe: PipeId, consumer: Option<ConsumerId>) -> Option<()> {
        let number = consumer.map_or(Some(0), |consumer| self.consumers.serve((pipe, consumer)))?;
        self.unacked.add(entry);
        let open = Open { entry: *entry, pipe, consumer: consumer.unwrap_or_default(), number };
        self.open.insert(entry.id, open).is_none().then_some(())
    }

    fn settle(&mut self, pipe: PipeId, first: u64, last: u64) -> u64 {
        let mut freed = 0;
        for (_, open) in self.open.extract_if(first..=last, |_, open| open.pipe == pipe) {
            self.unacked.subtract(&open.entry);
            freed += open.entry.body().stored();
            if open.number > 0 {
                self.consumers.update((pipe, open.consumer), |it| it.unacked = it.unacked.saturating_sub(1));
            }
        }
        freed
    }

    fn clear(&mut self, timers_from: u64, keep: &[FifoId]) -> u64 {
        self.timers_from = timers_from;
        self.ready = Totals::default();
        self.ready_dead_letters = 0;
        self.redrive = None;
        let dropped = self.fifos.extract_if(.., |fifo| !keep.contains(&fifo.id));
        dropped
            .map(|fifo| fifo.totals.stored)
            .fold(std::mem::take(&mut self.delayed).stored, u64::saturating_add)
    }

    pub(crate) fn fifo(&self, id: FifoId) -> Option<&Fifo> {
        self.fifos.binary_search_by_key(&id, |fifo| fifo.id).ok().map(|index| &self.fifos[index])
    }

    pub(crate) fn fifo_mut(&mut self, id: FifoId) -> &mut Fifo {
        let index = self.fifos.binary_search_by_key(&id, |fifo| fifo.id).unwrap_or_else(|index| {
            self.fifos.reserve_exact(1);
            self.fifos.insert(index, Fifo::new(id));
            index
        });
        &mut self.fifos[index]
    }

    pub(crate) fn length(&self, id: FifoId) -> u64 {
        self.fifo(id).map_or(0, |fifo| fifo.totals.count)
    }

    /// The FIFOs that have ready entries, highest priority first.
    pub(crate) fn ready_fifos(&self) -> impl Iterator<Item = &Fifo> {
        self.fifos.iter().rev().filter(|fifo| fifo.id.is_ready() && !fifo.is_empty())
    }

    pub(crate) fn next_id(&self, id: FifoId) -> u64 {
        self.fifo(id).and_then(|fifo| fifo.next_id).unwrap_or(id.entry_id(self.pushed))
    }

    /// Free unused capacity, and return the memory that remains.
    pub(crate) fn shrink(&mut self) -> usize {
        if self.open.is_empty() {
            shrink_tree(&mut self.open);
            self.fifos.retain(|fifo| !fifo.is_empty());
            self.fifos.shrink_to_fit();
        }
        let fifos: usize = self.fifos.iter_mut().map(|fifo| size_of::<Fifo>() + fifo.shrink()).sum();
        let source = self.source.as_mut().map_or(0, |source| source.shrink());
        size_of::<Self>() + INDEX_BYTES + source + fifos + tree_memory(&self.open) + self.consumers.memory()
    }

    pub(crate) fn stats(&self) -> QueueStats {
        let Counters { published, delivered, redelivered, acked, refused, expired, dead_lettered, dropped } =
            self.volatile.counters;
        QueueStats {
            ready: self.ready.count,
            ready_bytes: self.ready.payload,
            unacked: self.unacked.count,
            unacked_bytes: self.unacked.payload,
            delayed: self.delayed.count + self.length(FifoId::INBOX),
            outbox: self.length(FifoId::OUTBOX) + self.length(FifoId::UNROUTED),
            consumers: self.consumers.count(),
            published,
            delivered,
            redelivered,
            acked,
            refused,
            expired,
            dead_lettered,
            dropped,
        }
    }
}
