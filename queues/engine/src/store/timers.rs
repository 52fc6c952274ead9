//! Delays and retry backoff.

use queue_types::Catalog;

use super::Store;
use super::context::{Context, Pressure};
use super::visit::Visit;
use crate::log::format;
use crate::state::entry::{Body, Entry, FifoId};
use crate::state::queue::Change;
use crate::state::timers::{Timer, TimerChange, TimerKey, TimerPage};
use crate::state::tree_memory;

/// Pages and bodies are read this long before they are due.
const READ_AHEAD_MS: u64 = 200;
const READ_AHEAD_EVERY_MS: u64 = 50;

impl Visit<'_> {
    pub(super) fn delay(&mut self, entry: Entry, delay_ms: u64) {
        self.change(&Change::Delay(entry));
        // The time is rounded down, so the extra millisecond keeps the timer from firing early.
        let due = delay_ms.saturating_add(self.cx.now.time + 1);
        self.cx.change_timers(&TimerChange::Add(due, Timer { queue: self.id, entry }));
        let (heap, config) = (&self.cx.common.timers.heap, &self.cx.config);
        if heap.len() >= config.heap_entries || tree_memory(heap) > config.memory_bytes / 3 {
            self.cx.spill_timers();
        }
    }

    fn fire(&mut self, due: u64, entry: Entry) {
        self.change(&Change::Due(entry));
        if !entry.redelivered {
            self.admit(entry, due, None);
        } else if self.cx.pressure == Pressure::Low {
            self.change(&Change::Return(entry));
        } else {
            // Returned entries stay in memory, and those at the end can be paged.
            self.push(FifoId::of(entry.id), entry);
        }
    }
}

impl Context {
    fn spill_timers(&mut self) {
        let timers: Vec<_> = self.common.timers.heap.iter().collect();
        // Every run may have a page in memory, so these pages are smaller than those of queues.
        let pages = timers.chunks(self.config.page_entries.div_ceil(4).max(2));
        let pages = pages
            .map(|page| TimerPage { offset: self.log.add_record(format::encode(page)), first: *page[0].0 });
        let change = TimerChange::Spill(pages.collect());
        self.change_timers(&change);
    }

    /// Remove the first timer, which has this key. Returns `None` while its page is read.
    fn pop_timer(&mut self, key: TimerKey) -> Option<Timer> {
        let (timer, change) = match self.common.timers.runs.get_mut(&key) {
            Some(run) => {
                let upcoming = run.upcoming(key, &mut self.log);
                (upcoming.first()?.1, TimerChange::Advance(upcoming.get(1).map(|next| next.0)))
            }
            None => (*self.common.timers.heap.get(&key)?, TimerChange::Pop),
        };
        self.change_timers(&change);
        Some(timer)
    }
}

impl Store {
    pub(super) fn fire_timers(&mut self, catalog: &dyn Catalog) {
        for _ in 0..self.cx.config.work_per_queue() {
            let Some(key) = self.cx.common.timers.first().filter(|key| key.due <= self.cx.now.time) else {
                return;
            };
            let Some(timer) = self.cx.pop_timer(key) else { return };
            if timer.is_pending(key, &self.queues)
                && let Some(mut visit) = self.use_queue(timer.queue, catalog)
            {
                visit.fire(key.due, timer.entry);
            }
            self.cx.end_step();
        }
        self.cx.poll_again();
    }

    /// Set the deadline for the next timer, and read what the next ones need.
    pub(super) fn watch_timers(&mut self) {
        let Some(first) = self.cx.common.timers.first() else { return };
        // A timer that is still due waits for a read, or for the poll that `fire_timers` has asked for.
        if first.due > self.cx.now.time {
            self.cx.wake(first.due);
        }
        if !self.cx.is_due(first.due.saturating_sub(READ_AHEAD_MS).max(self.timers_read_at)) {
            return;
        }
        self.timers_read_at = self.cx.now.time + READ_AHEAD_EVERY_MS;
        self.cx.wake(self.timers_read_at);
        let horizon = TimerKey { due: self.cx.now.time + READ_AHEAD_MS, number: u64::MAX };
        let Context { common, log, config, .. } = &mut self.cx;
        let limit = 2 * config.work_per_poll;
        let mut soon: Vec<_> =
            common.timers.heap.range(..horizon).take(limit).map(|(key, it)| (*key, *it)).collect();
        for (&next, run) in common.timers.runs.range_mut(..horizon).take(limit) {
            let pages = run.pages.iter().skip(1).take(16).take_while(|page| page.first < horizon);
            log.cache.read_ahead(pages.map(|page| Body::page(page.offset)));
            if soon.len() < 2 * limit {
                soon.extend(run.upcoming(next, log).iter().take_while(|(key, _)| *key < horizon));
            }
        }
        soon.sort_unstable_by_key(|(key, _)| *key);
        let pending = soon.iter().filter(|(key, timer)| timer.is_pending(*key, &self.queues));
        log.cache.read_ahead(pending.map(|(_, timer)| timer.entry.body()));
    }
}
