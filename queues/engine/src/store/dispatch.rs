//! How entries get to consumers, and what happens when they are settled.

use std::task::{Poll, ready};

use queue_types::mqtt::is_session;
use queue_types::{
    DeathReason, FromStore, Message, Overflow, PREFETCH_PAUSED, PipeId, QueueKind, Settlement,
};

use super::context::Pressure;
use super::visit::Visit;
use crate::clock::RETRY_MS;
use crate::state::consumers::ConsumerKey;
use crate::state::entry::{Entry, FifoId};
use crate::state::queue::{Change, Open};

/// A queue may always hold this many entries in memory because of its clients.
const HELD_MIN: usize = 64;
/// About the memory of an open entry in its B-tree.
const HELD_ENTRY_BYTES: usize = 2 * size_of::<(u64, Open)>();

impl Visit<'_> {
    /// Deliver ready entries while consumers have credit, and enforce the length limits.
    pub(super) fn dispatch(&mut self) {
        let limit = self.cx.work + self.cx.config.work_per_queue();
        if self.return_orphans().is_pending() || self.trim().is_pending() {
            return;
        }
        while self.queue.ready.count > 0
            && let Some((key, number)) = self.next_consumer()
            && let Poll::Ready(Some(entry)) = self.next_ready()
            && self.may_take(entry.id)
            && let Poll::Ready(message) = self.head_message(&entry)
        {
            self.change(&Change::Take(entry, key.0, Some(key.1)));
            self.send_delivery(&entry, message, key, number);
            if self.cx.work >= limit {
                return self.continue_later();
            }
        }
    }

    pub(super) fn next_consumer(&mut self) -> Option<(ConsumerKey, u64)> {
        let is_throttled = self.holds_its_share();
        if std::mem::replace(&mut self.queue.volatile.is_throttled, is_throttled) && !is_throttled {
            self.queue.consumers.wake_all();
        }
        if is_throttled {
            // Other queues may free memory without a word to this one.
            self.set_alarm(self.cx.now.time + RETRY_MS);
        }
        let cx = &*self.cx;
        let cap = if is_throttled || cx.pressure == Pressure::Full { 1 } else { u32::MAX };
        self.queue.consumers.next(self.queue.volatile.settings(), |(pipe, id), consumer| {
            (consumer.prefetch == 0 || consumer.unacked < consumer.prefetch)
                && consumer.prefetch != PREFETCH_PAUSED
                && consumer.unacked < cap
                && cx.common.pipes.open.get(&pipe).is_some_and(|pipe| {
                    pipe.session.is_connected && pipe.session.windows.is_open(id, cx.config.window_bytes)
                })
        })
    }

    /// Whether taking the next entry would give this queue more than its share of the store's memory.
    ///
    /// Open and returned entries cannot be paged out. A queue may hold as much memory in them as is still free, so any number of queues
    /// leave some for the others, and never block the store's publishers.
    pub(super) fn holds_its_share(&self) -> bool {
        let held = self.queue.open.len() + self.queue.fifos.iter().map(|it| it.returned.len()).sum::<usize>();
        let free_bytes = (self.cx.config.memory_bytes / 8 * 7).saturating_sub(self.cx.memory());
        held >= HELD_MIN.max(free_bytes / HELD_ENTRY_BYTES)
            && self.queue.ready_fifos().next().is_none_or(|fifo| fifo.returned.is_empty())
    }

    pub(super) fn head(&mut self, fifo: FifoId) -> Poll<Entry> {
        self.queue.fifo_mut(fifo).head(&mut self.cx.log, self.id)
    }

    /// The message of the first entry of a FIFO.
    pub(super) fn head_message(&mut self, entry: &Entry) -> Poll<Message> {
        if self.cx.log.cache.is_awaited(entry.offset, self.id) {
            return Poll::Pending;
        }
        let was_foreseen = self.cx.log.cache.is_asked(entry.offset);
        let message = self.cx.log.message(entry.body(), Some(self.id));
        self.queue
            .fifo_mut(FifoId::of(entry.id))
            .read_ahead(&mut self.cx.log, message.is_none() && !was_foreseen);
        message.map_or(Poll::Pending, Poll::Ready)
    }

    fn must_trim(&self) -> bool {
        // A quorum queue drops nothing because of returned entries or a new limit, until the next publish.
        self.exceeds_limits(0, 0)
            && self.settings().overflow == Overflow::DropHead
            && (self.queue.volatile.has_grown || self.settings().kind != QueueKind::Quorum)
    }

    fn trim(&mut self) -> Poll<()> {
        if self.must_trim() {
            ready!(self.next_ready());
        }
        self.queue.volatile.has_grown = false;
        Poll::Ready(())
    }

    /// The entry to deliver next, after dead-lettering those that have expired or are over a length limit.
    pub(super) fn next_ready(&mut self) -> Poll<Option<Entry>> {
        ready!(self.return_orphans());
        for _ in 0..=self.cx.config.work_per_queue() {
            let Some(fifo) = self.queue.ready_fifos().next().map(|fifo| fifo.id) else {
                return Poll::Ready(None);
            };
            let entry = ready!(self.head(fifo));
            if entry.expiry.get() <= self.cx.now.time {
                self.discard(entry, DeathReason::Expired);
            } else if self.must_trim() {
                self.discard(entry, DeathReason::MaxLength);
            } else {
                return Poll::Ready(Some(entry));
            }
        }
        self.continue_later();
        Poll::Pending
    }

    /// Remove a ready entry and dead-letter it.
    pub(super) fn discard(&mut self, entry: Entry, reason: DeathReason) {
        self.change(&Change::Remove(entry));
        self.dead_letter(entry, reason);
    }

    pub(super) fn count_delivery(&mut self, entry: &Entry) {
        self.queue.volatile.counters.delivered += 1;
        self.queue.volatile.counters.redelivered += u64::from(entry.redelivered);
    }

    pub(super) fn send_delivery(
        &mut self,
        entry: &Entry,
        message: Message,
        (pipe, consumer): ConsumerKey,
        number: u64,
    ) {
        self.count_delivery(entry);
        let window_bytes = self.cx.config.window_bytes;
        let session = self.cx.session(pipe);
        session.windows.fill(consumer, entry.bytes, window_bytes);
        session.send(FromStore::Deliver { consumer, number, delivery: entry.delivery(message) });
    }

    /// Return the open entries of closed pipes. Nothing is delivered until all are back, so they keep their order.
    fn return_orphans(&mut self) -> Poll<()> {
        let Some(from) = self.queue.volatile.orphans_from else { return Poll::Ready(()) };
        let mut rest = self.queue.open.range(from..).map(|(_, open)| *open);
        let slice: Vec<Open> = rest.by_ref().take(self.cx.config.work_per_queue()).collect();
        self.queue.volatile.orphans_from = rest.next().map(|open| open.entry.id);
        self.cx.work += slice.len() / 8;
        for Open { entry, pipe, .. } in slice {
            if !self.cx.common.pipes.open.contains_key(&pipe) {
                self.change(&Change::Settle { pipe, first: entry.id, last: entry.id });
                self.change(&Change::Return(self.interrupted(entry)));
            }
        }
        if self.queue.volatile.orphans_from.is_none() {
            return Poll::Ready(());
        }
        self.continue_later();
        Poll::Pending
    }

    pub(super) fn settle(&mut self, pipe: PipeId, first: u64, last: u64, how: Settlement) {
        if how == Settlement::Ack {
            let before = self.queue.open.len();
            self.change(&Change::Settle { pipe, first, last });
            let count = before - self.queue.open.len();
            self.queue.volatile.counters.acked += count as u64;
            self.cx.work += count / 4;
            return;
        }
        // Its entries return when its connection ends. By now they may belong to the next one.
        if is_session(self.id) {
            return;
        }
        let held = self.queue.open.range(first..=last).filter(|(_, open)| open.pipe == pipe);
        let entries: Vec<Open> = held.map(|(_, open)| *open).collect();
        self.change(&Change::Settle { pipe, first, last });
        self.cx.work += entries.len() / 4;
        for Open { entry, consumer, number, .. } in entries {
            match how {
                Settlement::Ack => {}
                Settlement::Reject => self.dead_letter(entry, DeathReason::Rejected),
                Settlement::Unseen => {
                    // Another consumer may already have a later entry, and first deliveries keep their order.
                    // A paused consumer returns what it had only reserved, as part of its ordinary work.
                    let is_paused = number > 0
                        && self.queue.consumers.prefetch((pipe, consumer)) == Some(PREFETCH_PAUSED);
                    let may_be_late = number > 0 || self.queue.consumers.count() > 0;
                    let redelivered = entry.redelivered || (may_be_late && !is_paused);
                    self.change(&Change::Return(Entry { redelivered, ..entry }));
                }
                Settlement::Fail | Settlement::Requeue => self.requeue(entry, how == Settlement::Fail),
            }
        }
    }

    fn requeue(&mut self, mut entry: Entry, has_failed: bool) {
        entry.redelivered = true;
        entry.failures = entry.failures.saturating_add(has_failed.into());
        let settings = self.settings();
        let retry =
            settings.retry.filter(|retry| if has_failed { retry.on_failed } else { retry.on_returned });
        let delay_ms =
            retry.map_or(0, |it| it.min_ms.saturating_mul(entry.failures.max(1).into()).min(it.max_ms));
        if settings.delivery_limit.is_some_and(|limit| entry.failures > limit) {
            self.dead_letter(entry, DeathReason::DeliveryLimit);
        } else if delay_ms > 0 {
            self.delay(entry, delay_ms);
        } else {
            self.change(&Change::Return(entry));
        }
    }
}
