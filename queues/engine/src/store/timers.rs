//! Delays and retry backoff.

use queue_types::Catalog;

use super::Store;
use super::context::{Context, Pressure};
use super::visit::Visit;
use crate::log::format;
use crate::state::entry::{Body, Entry, FifoId};
use crate::state::queue::Change;
use crate::state::source::is_share;
use crate::state::timers::{Timer, TimerChange, TimerKey, TimerPage, Timers};
use crate::state::tree_memory;

/// Pages are read this long before they are due, and bodies half as long.
const READ_AHEAD_MS: u64 = 200;
const READ_AHEAD_EVERY_MS: u64 = 20;
/// How many pages of one run are read ahead.
const READ_AHEAD_PAGES: usize = 32;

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
        if is_share(self.id) {
            self.offer(entry, 0);
        } else if !entry.redelivered {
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
        // Each run may have one page in memory, and has a descriptor for each of the others. This size about minimizes their sum.
        let pages = timers.chunks((timers.len() / 2).isqrt().max(2));
        let pages = pages
            .map(|page| TimerPage { offset: self.log.add_record(format::encode(page)), first: *page[0].0 });
        let change = TimerChange::Spill(pages.collect());
        self.change_timers(&change);
    }

    /// The timer that fires next. A run with an unreadable page does not hold up the others.
    fn next_timer(&self) -> Option<TimerKey> {
        let Timers { heap, runs, .. } = &self.common.timers;
        let is_unreadable = |page: &TimerPage| self.log.cache.is_unreadable(page.offset);
        let run = runs
            .iter()
            .find(|(_, run)| !run.loaded.is_empty() || !run.pages.front().is_some_and(is_unreadable));
        heap.keys().next().into_iter().chain(run.map(|(key, _)| key)).min().copied()
    }

    /// Remove the next timer, which has this key. Returns `None` while its page is read.
    fn pop_timer(&mut self, key: TimerKey) -> Option<Timer> {
        let index = self.common.timers.runs.keys().take_while(|&&earlier| earlier < key).count();
        let (timer, change) = match self.common.timers.runs.get_mut(&key) {
            Some(run) => {
                let upcoming = run.upcoming(key, &mut self.log);
                (upcoming.first()?.1, TimerChange::Advance(index, upcoming.get(1).map(|next| next.0)))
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
            let Some(key) = self.cx.next_timer().filter(|key| key.due <= self.cx.now.time) else {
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
        if let Some(next) = self.cx.next_timer().filter(|next| next.due > self.cx.now.time) {
            self.cx.wake(next.due);
        }
        if !self.cx.is_due(first.due.saturating_sub(READ_AHEAD_MS).max(self.timers_read_at)) {
            return;
        }
        self.timers_read_at = self.cx.now.time + READ_AHEAD_EVERY_MS;
        self.cx.wake(self.timers_read_at);
        self.read_ahead_for_timers();
    }

    fn read_ahead_for_timers(&mut self) {
        let after = |ms: u64| TimerKey { due: self.cx.now.time + ms, number: u64::MAX };
        let (page_horizon, horizon) = (after(READ_AHEAD_MS), after(READ_AHEAD_MS / 2));
        let Context { common, log, config, .. } = &mut self.cx;
        let limit = 2 * config.work_per_poll;
        let mut soon: Vec<_> =
            common.timers.heap.range(..horizon).take(limit).map(|(key, it)| (*key, *it)).collect();
        for (&next, run) in common.timers.runs.range_mut(..page_horizon).take(limit) {
            if soon.len() < 2 * limit {
                soon.extend(run.upcoming(next, log).iter().take_while(|(key, _)| *key < horizon));
            }
            let pages =
                run.pages.iter().skip(1).take(READ_AHEAD_PAGES).take_while(|page| page.first < page_horizon);
            log.cache.read_ahead(pages.clone().map(|page| Body::page(page.offset)));
            // At a high rate, one page covers only a few milliseconds.
            for page in pages {
                if page.first >= horizon || soon.len() >= 2 * limit {
                    break;
                }
                let Some(timers) = log.page::<(TimerKey, Timer)>(page.offset, None) else { break };
                soon.extend(timers.into_iter().take_while(|(key, _)| *key < horizon));
            }
        }
        soon.sort_unstable_by_key(|(key, _)| *key);
        let pending = soon.iter().filter(|(key, timer)| timer.has_body(*key, &self.queues));
        log.cache.read_ahead(pending.map(|(_, timer)| timer.entry.body()));
    }
}
