//! How entries get into a queue: priority, TTL, length limits and paging.

use std::task::Poll;

use queue_types::{Catalog, DeathReason, Message, Overflow, QueueId, QueueKind};

use super::Store;
use super::visit::Visit;
use crate::clock::NEVER;
use crate::log::{Log, format};
use crate::state::entry::{Body, Entry, Expiry, FifoId};
use crate::state::queue::Change;
use crate::state::source::is_share;

/// A message on its way into queues. It is written once, when the first queue takes it.
pub(super) struct Arrival<'a> {
    pub(super) message: &'a Message,
    pub(super) body: Option<Body>,
    /// A transfer has no publisher that could be refused.
    pub(super) is_transfer: bool,
}

impl Arrival<'_> {
    pub(super) fn write(&mut self, log: &mut Log) -> Body {
        *self.body.get_or_insert_with(|| log.add_body(self.message))
    }
}

impl Store {
    pub(super) fn publish(
        &mut self,
        queues: &[QueueId],
        arrival: &mut Arrival<'_>,
        delay_ms: u64,
        catalog: &dyn Catalog,
        refused: &mut Vec<QueueId>,
    ) {
        let has_acls = catalog.rights_version() != 0;
        for &id in queues {
            if has_acls && self.withholds_from_session(id, arrival.message, catalog) {
                continue;
            }
            if self.use_queue(id, catalog).is_some_and(|mut visit| !visit.publish(arrival, delay_ms)) {
                refused.push(id);
            }
        }
    }
}

impl Visit<'_> {
    /// Returns false if the queue refuses the message.
    fn publish(&mut self, arrival: &mut Arrival<'_>, delay_ms: u64) -> bool {
        if self.drops_for_backlog() {
            return true;
        }
        let (envelope, payload) = arrival.message.parts();
        let payload = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        let is_refused = !arrival.is_transfer && self.is_full(payload);
        self.queue.volatile.counters.refused += u64::from(is_refused);
        if is_refused && self.settings().overflow == Overflow::RejectPublish {
            return false;
        }
        let Body { offset, bytes } = arrival.write(&mut self.cx.log);
        let settings = self.settings();
        // A transfer may have waited out a failover, which must not extend the TTL.
        let has_aged = arrival.is_transfer && envelope.ttl_ms > Some(0) && settings.kind != QueueKind::Hidden;
        let left_ms = if has_aged { arrival.message.remaining_ttl_ms(&self.cx.wall) } else { None };
        let ttl_ms = left_ms.or(envelope.ttl_ms).unwrap_or(NEVER);
        let expiry = Expiry::new(ttl_ms.min(settings.message_ttl_ms.unwrap_or(NEVER)));
        let priority = envelope.priority.unwrap_or(settings.default_priority).min(settings.max_priority);
        let is_dead_letter = arrival.message.has_died();
        let entry = Entry { offset, bytes, payload, expiry, priority, is_dead_letter, ..Entry::default() };
        if is_refused {
            self.dead_letter(entry, DeathReason::MaxLength);
            return false;
        }
        self.queue.volatile.counters.published += 1;
        if left_ms == Some(0) {
            self.dead_letter(entry, DeathReason::Expired);
        } else if delay_ms > 0 {
            self.delay(entry, delay_ms);
        } else {
            self.admit(entry, self.cx.now.time, Some(arrival.message));
        }
        true
    }

    /// Whether the ready entries and these additional ones are over a length limit.
    pub(super) fn exceeds_limits(&self, count: u64, payload: u32) -> bool {
        let (settings, ready) = (self.settings(), self.queue.ready);
        settings.max_length.is_some_and(|max| ready.count + count > max)
            || settings.max_bytes.is_some_and(|max| ready.payload + u64::from(payload) > max)
    }

    /// Whether the queue rejects new messages and has no space for this one. Entries in the inbox get any space first.
    fn is_full(&mut self, payload: u32) -> bool {
        let lacks_space =
            |visit: &Self| visit.exceeds_limits(1, payload) || visit.queue.length(FifoId::INBOX) > 0;
        if self.settings().overflow == Overflow::DropHead || !lacks_space(self) {
            return false;
        }
        self.dispatch();
        lacks_space(self)
    }

    /// Take in an entry that was due at `since`.
    pub(super) fn admit(&mut self, entry: Entry, since: u64, message: Option<&Message>) {
        if self.settings().kind == QueueKind::Hidden {
            self.push(FifoId::OUTBOX, entry);
        } else if !self.is_full(entry.payload) {
            self.make_ready(entry, since, message);
        } else if self.settings().overflow == Overflow::RejectPublishDlx {
            self.dead_letter(entry, DeathReason::MaxLength);
        } else {
            self.push(FifoId::INBOX, entry);
        }
    }

    /// Move entries from the inbox into the space that has become free.
    pub(super) fn drain_inbox(&mut self) {
        for _ in 0..self.cx.config.work_per_queue() {
            if self.queue.length(FifoId::INBOX) == 0 {
                return;
            }
            let Poll::Ready(entry) = self.head(FifoId::INBOX) else { return };
            // An empty queue takes any entry, or one that is over the limit by itself would block the inbox for good.
            let rejects = self.settings().overflow != Overflow::DropHead && self.queue.ready.count > 0;
            if rejects && self.exceeds_limits(1, entry.payload) {
                return;
            }
            self.change(&Change::Remove(entry));
            self.make_ready(entry, self.cx.now.time, None);
            self.continue_later();
        }
    }

    fn make_ready(&mut self, mut entry: Entry, since: u64, message: Option<&Message>) {
        let (ttl, fifo) = (entry.expiry.get(), FifoId(entry.priority.into()));
        // `since` is rounded down, so the extra millisecond keeps the entry from expiring early.
        entry.expiry = Expiry::new(if ttl == 0 { since } else { ttl.saturating_add(since + 1) });
        if ttl == 0 || self.exceeds_limits(1, entry.payload) {
            self.dispatch();
        }
        // A TTL of 0 allows this delivery and no other.
        if self.queue.ready.count == 0
            && self.queue.volatile.orphans_from.is_none()
            && (ttl == 0 || entry.expiry.get() > self.cx.now.time)
            && let Some((key, number)) = self.next_consumer()
            && self.may_take(self.queue.next_id(fifo))
            && let Some(message) = message.cloned().or_else(|| self.cx.log.message(entry.body(), None))
        {
            entry.id = self.queue.next_id(fifo);
            self.change(&Change::Pass(entry, key));
            self.send_delivery(&entry, message, key, number);
        } else if ttl == 0 {
            self.dead_letter(entry, DeathReason::Expired);
        } else {
            self.push(fifo, entry);
            self.queue.volatile.has_grown = true;
        }
    }

    /// Add an entry to the end of a FIFO, with a new id.
    pub(super) fn push(&mut self, fifo: FifoId, mut entry: Entry) {
        entry.id = self.queue.next_id(fifo);
        let span = self.cx.config.page_entries as u64;
        if self.queue.fifo_mut(fifo).tail.front().is_some_and(|first| entry.id - first.id >= span) {
            self.page_out(fifo);
        }
        self.change(&Change::Enqueue(entry));
    }

    pub(super) fn page_out(&mut self, fifo: FifoId) {
        let page = format::encode(&self.queue.fifo_mut(fifo).tail);
        // Nothing counts a page when it dies, so it is counted now.
        self.cx.log.add_garbage(page.len() as u64);
        let offset = self.cx.log.add_record(page);
        self.change(&Change::Page(fifo, offset));
    }

    /// Put an entry that the queue no longer holds into the outbox, or drop it if there is no dead-letter exchange.
    pub(super) fn dead_letter(&mut self, entry: Entry, reason: DeathReason) {
        if is_share(self.id) {
            return self.mark_dead(entry, reason);
        }
        self.queue.volatile.counters.expired += u64::from(reason == DeathReason::Expired);
        if self.settings().dead_letter.is_some() {
            self.push(FifoId::OUTBOX, Entry { death: Some(reason), ..entry });
        } else {
            self.queue.volatile.counters.dropped += 1;
            self.cx.log.add_garbage(entry.body().stored());
        }
    }
}
