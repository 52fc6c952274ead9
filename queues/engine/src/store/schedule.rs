//! Which queues run in a poll.

use std::collections::BTreeSet;
use std::task::Poll;

use queue_types::mqtt::is_session;
use queue_types::{Catalog, QueueId, TableVersion};

use super::Store;
use super::context::Pressure;
use super::visit::Visit;
use crate::clock::RETRY_MS;
use crate::state::entry::FifoId;
use crate::state::fifo::Fifo;
use crate::state::mqtt::QUEUE_RESERVE_BYTES;
use crate::state::source::{Source, is_share};

/// A pass over all queues, so that idle ones notice a new table, a closed pipe or a shortage of memory.
#[derive(Debug, Default)]
pub(super) struct Scan {
    cursor: Option<QueueId>,
    table: TableVersion,
    rights: u64,
    /// Whether that table may have changed any queue.
    is_wanted: bool,
    pipe_epoch: u64,
    started_at: u64,
    /// The end of the log at that time. Until it moves, another pass would free little memory.
    log_end: u64,
    /// Unused queues that need state in order to expire.
    pub(super) watched: BTreeSet<QueueId>,
}

impl Store {
    fn is_scan_due(&mut self) -> bool {
        // The pause keeps frequent declares from costing time in proportion to the number of queues.
        let rested = self.scan.started_at + self.queues.len() as u64 / 16;
        let may_free = match self.cx.pressure {
            Pressure::Low => false,
            Pressure::High => self.scan.log_end != self.cx.log.end(),
            Pressure::Full => true,
        };
        self.scan.pipe_epoch != self.cx.pipe_epoch
            || (self.scan.is_wanted && self.cx.is_due(rested))
            || (may_free && self.cx.is_due(rested + RETRY_MS))
    }

    fn notice_table(&mut self, catalog: &dyn Catalog) {
        let earlier = std::mem::replace(&mut self.scan.table, self.cx.table);
        let has_same_rights = std::mem::replace(&mut self.scan.rights, self.cx.rights) == self.cx.rights;
        if earlier == self.cx.table && has_same_rights {
            return;
        }
        let removed =
            if earlier == self.cx.table { Some(Vec::new()) } else { catalog.removed_since(earlier) };
        self.scan.is_wanted |= removed.is_none();
        for id in removed.into_iter().flatten().chain(std::mem::take(&mut self.cx.unrouted)) {
            if let Some(queue) = self.queues.get_mut(&id) {
                self.cx.schedule(id, queue);
            }
        }
    }

    pub(super) fn scan_queues(&mut self, catalog: &dyn Catalog) {
        self.notice_table(catalog);
        if self.scan.cursor.is_none() && self.is_scan_due() {
            self.scan.cursor = Some(QueueId(0));
            self.scan.is_wanted = false;
            self.scan.log_end = self.cx.log.end();
            self.scan.pipe_epoch = self.cx.pipe_epoch;
            self.scan.started_at = self.cx.now.time;
            if self.cx.pressure == Pressure::Full {
                self.cx.common.timers.runs.values_mut().for_each(|run| run.loaded = Vec::new());
            }
        }
        for _ in 0..self.cx.config.work_per_queue() {
            if let Some(id) = self.scan.watched.pop_first() {
                self.use_queue(id, catalog);
            } else if let Some(cursor) = self.scan.cursor.take() {
                let Some((&id, queue)) = self.queues.range_mut(cursor..).next() else { break };
                self.scan.cursor = id.0.checked_add(1).map(QueueId);
                // A session keeps its head, and unloads the rest when it runs.
                if self.cx.pressure > Pressure::Low && !is_session(id) {
                    queue.fifos.iter_mut().for_each(Fifo::unload);
                }
                self.cx.schedule(id, queue);
            } else {
                return;
            }
        }
        self.cx.poll_again();
    }

    pub(super) fn run_queues(&mut self, catalog: &dyn Catalog) {
        let budget = self.cx.config.work_per_poll;
        for _ in 0..budget {
            let Some(&(_, id)) = self.cx.alarms.first().filter(|(at, _)| *at <= self.cx.now.time) else {
                break;
            };
            self.cx.alarms.pop_first();
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.volatile.alarm = None;
                self.cx.schedule(id, queue);
            }
        }
        let limit = self.cx.work + budget;
        while self.cx.work < limit
            && let Some(id) = self.cx.log.cache.woken.pop_front()
        {
            self.run_queue(id, catalog);
        }
        let limit = self.cx.work + budget;
        while self.cx.work < limit
            && let Some(id) = self.cx.runnable.pop_front()
        {
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.volatile.is_scheduled = false;
            }
            self.run_queue(id, catalog);
        }
        if !self.cx.runnable.is_empty() {
            self.cx.poll_again();
        } else if let Some(&(next, _)) = self.cx.alarms.first() {
            self.cx.wake(next);
        }
    }

    fn run_queue(&mut self, id: QueueId, catalog: &dyn Catalog) {
        self.cx.work += 1;
        let Some(mut visit) = self.visit(id, catalog) else { return };
        if is_share(id) {
            visit.run_share();
            visit.account_memory();
            return self.cx.end_step();
        }
        if let Some(Source::Backlog(_)) = visit.queue.source.as_deref() {
            match visit.run_backlog() {
                Poll::Ready(key) => self.end_backlog(key),
                Poll::Pending => visit.account_memory(),
            }
            return self.cx.end_step();
        }
        visit.dispatch();
        visit.expire();
        visit.drain_inbox();
        visit.retire();
        if visit.has_outgoing() {
            self.run_outbox(id, catalog);
        }
        let Some(mut visit) = self.visit(id, catalog) else { return };
        visit.account_memory();
        if visit.queue.length(FifoId::UNROUTED) > 0 {
            visit.cx.unrouted.insert(id);
        }
        if visit.queue.volatile.is_deleted && visit.queue.length(FifoId::OUTBOX) == 0 {
            self.drop_queue(id);
        }
        self.cx.end_step();
    }
}

impl Visit<'_> {
    pub(super) fn account_memory(&mut self) {
        let longest_tail = match self.cx.pressure {
            Pressure::Low => usize::MAX,
            Pressure::High => 64,
            Pressure::Full => 8,
        };
        for index in 0..self.queue.fifos.len() {
            if self.queue.fifos[index].tail.len() > longest_tail {
                self.cx.work += self.queue.fifos[index].tail.len() / 4;
                self.page_out_early(self.queue.fifos[index].id);
            }
        }
        if is_session(self.id) {
            self.account_session_pages(longest_tail);
        }
        let reserved = if is_session(self.id) { QUEUE_RESERVE_BYTES } else { 0 };
        let memory = self.queue.shrink().saturating_sub(reserved);
        if is_share(self.id) {
            self.cx.share_memory = self.cx.share_memory + memory - self.queue.volatile.memory;
        }
        self.cx.queue_memory += memory;
        self.cx.queue_memory -= std::mem::replace(&mut self.queue.volatile.memory, memory);
        self.cx.update_pressure();
    }
}
