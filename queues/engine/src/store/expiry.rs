//! Removes expired entries: on time at the head of each priority, and in passes from the middle.

use std::task::{Poll, ready};

use queue_types::DeathReason;

use super::visit::Visit;
use crate::clock::NEVER;
use crate::state::entry::{Body, FifoId};
use crate::state::fifo::{ExpiryScan, PAGE_SPAN};

/// The pause after a pass over a short FIFO.
const SHORT_PAUSE_MS: u64 = 50;
/// The pause after any other pass. It grows by a millisecond for each page that the pass read in each priority.
const PAUSE_MS: u64 = 1000;

impl Visit<'_> {
    pub(super) fn expire(&mut self) {
        let limit = self.cx.work + self.cx.config.work_per_queue();
        // The outbox may be added meanwhile, but it sorts after the ready FIFOs.
        for index in 0..self.queue.fifos.partition_point(|fifo| fifo.id.is_ready()) {
            let fifo = &self.queue.fifos[index];
            if fifo.is_empty() || (fifo.scan.earliest == NEVER && fifo.scan.cursor.is_none()) {
                continue;
            }
            let id = fifo.id;
            while self.expire_next(id) == Poll::Ready(true) {
                if self.cx.work >= limit {
                    return self.continue_later();
                }
            }
        }
    }

    /// Returns whether there may be more to do now.
    fn expire_next(&mut self, id: FifoId) -> Poll<bool> {
        let head_expiry = self.queue.fifo_mut(id).head_expiry();
        if self.is_due(head_expiry) {
            let entry = ready!(self.head(id));
            if entry.expiry.get() <= self.cx.now.time {
                self.discard(entry, DeathReason::Expired);
            }
            return Poll::Ready(true);
        }
        let ExpiryScan { cursor, earliest, not_before, .. } = self.queue.fifo_mut(id).scan;
        if let Some(cursor) = cursor {
            return self.continue_pass(id, cursor).map(|()| true);
        }
        let is_due = self.is_due(earliest.max(not_before));
        if is_due {
            self.queue.fifo_mut(id).scan = ExpiryScan {
                earliest: NEVER,
                cursor: Some(0),
                cutoff: self.cx.now.time,
                ..ExpiryScan::default()
            };
        }
        Poll::Ready(is_due)
    }

    /// Check the next page, or as many entries in memory.
    fn continue_pass(&mut self, id: FifoId, cursor: u64) -> Poll<()> {
        let priorities = self.queue.fifos.len() as u64;
        let fifo = self.queue.fifo_mut(id);
        let cutoff = fifo.scan.cutoff;
        self.cx.work += 1;
        let is_past_returned = fifo.returned.range(cursor..).next().is_none();
        let index =
            Some(fifo.page_from(cursor)).filter(|&index| is_past_returned && index < fifo.pages.len());
        if let Some(index) = index {
            let page = &fifo.pages[index];
            if page.earliest() > cutoff {
                fifo.scan.earliest = fifo.scan.earliest.min(page.earliest());
                fifo.scan.cursor = Some(page.members.end());
                return Poll::Ready(());
            }
            let due = fifo.pages.range(index + 1..).take(16).filter(|page| page.earliest() <= cutoff);
            self.cx.log.cache.read_ahead(due.map(|page| Body::page(page.offset)));
        }
        let entries = ready!(fifo.entries_from(cursor, &mut self.cx.log, Some(self.id)));
        let remaining =
            entries.iter().map(|entry| entry.expiry.get()).filter(|&at| at > cutoff).min().unwrap_or(NEVER);
        fifo.scan.earliest = fifo.scan.earliest.min(remaining);
        if let Some(index) = index {
            fifo.pages[index].earliest_checked = remaining;
            fifo.scan.pages_read += 1;
        }
        // The pass ends with the tail, so it never starts in the middle of a page.
        let is_tail = is_past_returned && index.is_none();
        fifo.scan.cursor = entries.last().filter(|_| !is_tail).map(|last| last.id + 1);
        let is_short = fifo.pages.is_empty() && fifo.returned.len() < PAGE_SPAN;
        let pause = if is_short { SHORT_PAUSE_MS } else { PAUSE_MS + fifo.scan.pages_read * priorities };
        fifo.scan.not_before = self.cx.now.time + pause;
        self.cx.work += entries.len() / 4;
        for entry in entries.into_iter().filter(|entry| entry.expiry.get() <= cutoff) {
            self.discard(entry, DeathReason::Expired);
        }
        Poll::Ready(())
    }
}
