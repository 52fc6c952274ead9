//! Finds the records that a store still needs.

use std::collections::BTreeMap;

use queue_types::QueueId;

use super::Store;
use super::context::Context;
use crate::Live;
use crate::mutant::{Mutant, planted};
use crate::state::Queues;
use crate::state::entry::{Body, Entry};
use crate::state::fifo::Members;
use crate::state::pipes::Note;
use crate::state::source::is_share;
use crate::state::timers::{Timer, TimerKey, Timers};

/// About what an entry takes in a page.
pub(super) const ENTRY_BYTES: usize = 24;

fn page_of(offset: u64, entries: usize) -> Body {
    Body { offset, bytes: u32::try_from(entries * ENTRY_BYTES).unwrap_or(u32::MAX) }
}

/// Which entries of a page are needed.
#[derive(Debug, Clone, Copy)]
enum Needed {
    Entries(Members),
    TimersFrom(TimerKey),
}

/// A mark in progress.
#[derive(Debug)]
pub(super) struct Mark {
    pub(super) live: Live,
    /// The bytes that are marked only for the sake of a read or an answer. No effect will report their death.
    pub(super) borrowed_bytes: u64,
    /// Whether it has given up on an unreadable page.
    pub(super) is_partial: bool,
    bodies: Vec<Body>,
    pages: Vec<(u64, Needed)>,
    /// The first pending timer of each queue that had any. A later purge does not count, because the timer may have fired before it.
    timers_from: BTreeMap<QueueId, u64>,
    /// Only a planted bug sets this.
    lacks_timers: bool,
}

impl Store {
    /// Copy all references in one step. In slices, it would miss an entry that moves to a part that is already copied.
    pub(super) fn begin_mark(&self, below: u64) -> Mark {
        let common = &self.cx.common;
        let mut bodies: Vec<Body> = self.cx.log.cache.asked().collect();
        bodies.extend(self.peeks.iter().flat_map(|peek| &peek.entries).map(Entry::body));
        for (_, note) in common.pipes.open.values().flat_map(|pipe| &pipe.notes) {
            if let Note::Got(entry, _) = note {
                bodies.push(entry.body());
            }
        }
        let borrowed_bytes = bodies.iter().map(|body| body.stored()).sum();
        bodies
            .extend(common.transfers.to.values().flat_map(|to| &to.transfers).map(|transfer| transfer.body));
        bodies.extend(self.cx.mqtt_bodies());
        let (mut pages, mut timers_from) = (Vec::new(), BTreeMap::new());
        for (&id, queue) in &self.queues {
            if is_share(id) {
                let own = queue
                    .fifos
                    .iter()
                    .flat_map(|fifo| &fifo.pages)
                    .filter(|_| !planted(Mutant::SharePagesNotMarked));
                bodies.extend(own.map(|page| page_of(page.offset, page.members.count())));
                continue;
            }
            timers_from.extend((queue.delayed.count > 0).then_some((id, queue.timers_from)));
            bodies.extend(queue.open.values().map(|open| open.entry.body()));
            for fifo in &queue.fifos {
                bodies.extend(fifo.returned.values().chain(&fifo.tail).map(Entry::body));
                pages.extend(fifo.pages.iter().map(|page| (page.offset, Needed::Entries(page.members))));
            }
        }
        let lacks_timers = planted(Mutant::MarksInSlices);
        let mut mark = Mark {
            live: Live::new(below),
            borrowed_bytes,
            is_partial: false,
            bodies,
            pages,
            timers_from,
            lacks_timers,
        };
        if !lacks_timers && !planted(Mutant::TimersNotMarked) {
            mark.add_timers(&common.timers, &self.queues);
        }
        // Both are taken from the end, and ascending offsets are the fastest to insert.
        mark.bodies.reverse();
        mark.pages.reverse();
        mark
    }
}

impl Mark {
    fn add_timers(&mut self, timers: &Timers, queues: &Queues) {
        let pending = timers.heap.iter().filter(|(key, timer)| timer.has_body(**key, queues));
        self.bodies.extend(pending.map(|(_, timer)| timer.entry.body()));
        for (&next, run) in &timers.runs {
            self.pages.extend(run.pages.iter().map(|page| (page.offset, Needed::TimersFrom(next))));
        }
    }

    /// Do a slice of the work. Returns whether the live set is complete.
    pub(super) fn advance(&mut self, queues: &Queues, cx: &mut Context) -> bool {
        let mut work = 0;
        while work < 4 * cx.config.work_per_poll {
            if let Some(body) = self.bodies.pop() {
                self.live.insert(body);
                work += 1;
            } else if let Some(&(offset, needed)) = self.pages.last() {
                let entries = self.mark_page(offset, needed, cx);
                if entries.is_none() || self.pages.len().is_multiple_of(16) {
                    cx.log.cache.read_ahead(self.pages.iter().rev().take(64).map(|page| Body::page(page.0)));
                }
                if entries.is_none() {
                    if !cx.log.cache.is_unreadable(offset) {
                        return false;
                    }
                    self.live.keep_through(offset);
                    self.is_partial = true;
                }
                self.pages.pop();
                work += 1 + entries.unwrap_or(0);
            } else if std::mem::take(&mut self.lacks_timers) {
                self.add_timers(&cx.common.timers, queues);
            } else {
                return true;
            }
        }
        cx.poll_again();
        false
    }

    /// Returns the number of entries in the page, or `None` while it is read.
    fn mark_page(&mut self, offset: u64, needed: Needed, cx: &mut Context) -> Option<usize> {
        let count = match needed {
            Needed::Entries(members) => {
                let page: Vec<Entry> = cx.log.page(offset, None)?;
                page.iter().filter(|it| members.contains(it.id)).for_each(|it| self.live.insert(it.body()));
                page.len()
            }
            Needed::TimersFrom(next) => {
                let page: Vec<(TimerKey, Timer)> = cx.log.page(offset, None)?;
                for (key, timer) in &page {
                    if *key >= next
                        && self.timers_from.get(&timer.queue).is_some_and(|&from| key.number >= from)
                    {
                        self.live.insert(timer.entry.body());
                    }
                }
                page.len()
            }
        };
        if !planted(Mutant::PagesNotMarked) {
            self.live.insert(page_of(offset, count));
        }
        Some(count)
    }
}
