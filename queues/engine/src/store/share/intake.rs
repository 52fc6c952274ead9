//! How runs become available: from a feed, a timer, a release or a redrive.

use queue_types::{DeathReason, ShareFeed, ShareReply};

use crate::clock::NEVER;
use crate::mutant::{Mutant, planted};
use crate::state::entry::{Entry, Expiry, FifoId};
use crate::state::offsets::joined;
use crate::state::queue::Change;
use crate::state::share::ShareChange;
use crate::store::context::Pressure;
use crate::store::sources::OFFSETS_MAX;
use crate::store::visit::Visit;

/// Further returned runs go to the end of their FIFO, where they can be paged.
const RETURNED_MAX: usize = 4096;
/// The limit on returned runs, and on locked runs, while memory is short.
pub(super) const RUNS_UNDER_PRESSURE: usize = 64;

pub(super) fn is_in_order(feed: &ShareFeed) -> bool {
    let end = feed
        .runs
        .iter()
        .try_fold(feed.from, |end, run| run.first.checked_add(run.count.into()).filter(|_| run.first >= end));
    end.is_some_and(|end| end <= feed.to)
}

impl Visit<'_> {
    pub(super) fn feed_runs(&mut self, feed: &ShareFeed) -> ShareReply {
        let follows = feed.from == self.share().cursor || planted(Mutant::FeedsWithoutFrom);
        if !follows || !is_in_order(feed) || (self.cx.blocked.is_some() && self.queue.ready.count > 0) {
            return ShareReply::Refused;
        }
        self.add_runs(feed);
        ShareReply::Done
    }

    pub(super) fn add_runs(&mut self, feed: &ShareFeed) {
        if feed.from == feed.to {
            return;
        }
        self.change_share(ShareChange::Fed(
            feed.to,
            joined(feed.runs.iter().map(|run| (run.first, run.count))),
        ));
        for run in &feed.runs {
            let due = self.cx.now.time.saturating_add(run.delay_ms);
            let entry = Entry {
                offset: run.first,
                payload: run.count,
                bytes: run.bytes,
                expiry: Expiry::new(due.saturating_add(run.ttl_ms.unwrap_or(NEVER))),
                failures: run.deliveries,
                priority: run.priority,
                ..Entry::default()
            };
            self.offer(entry, run.delay_ms);
        }
    }

    /// Make a run available after a delay, as far as it is still in the log.
    pub(in crate::store) fn offer(&mut self, run: Entry, delay_ms: u64) {
        let Some(run) = self.still_in_log(&run) else { return };
        let returned_max = if self.cx.pressure == Pressure::Low { RETURNED_MAX } else { RUNS_UNDER_PRESSURE };
        if run.expiry.get() <= self.cx.now.time {
            self.mark_dead(run, DeathReason::Expired);
        } else if delay_ms > 0 {
            self.delay(run, delay_ms);
        } else if run.redelivered && self.share().returned.len() < returned_max {
            self.change_share(ShareChange::Return(run));
        } else {
            self.push(FifoId(run.priority.into()), run);
        }
    }

    pub(super) fn still_in_log(&self, run: &Entry) -> Option<Entry> {
        run.part(self.share().log_start..u64::MAX)
    }

    pub(super) fn move_log_start(&mut self, log_start: u64) {
        if log_start > self.share().log_start {
            self.change_share(ShareChange::Trim(log_start));
            if self.share().unfinished.count() == 0 && self.queue.ready.count + self.queue.delayed.count > 0 {
                self.change(&Change::Purge(self.cx.common.timers.next_number));
            }
        }
    }

    /// Returns how many of the offsets were finished and are available again.
    pub(super) fn offer_again(&mut self, offsets: &[u64]) -> u64 {
        let share = self.share();
        let is_finished = |offset: &u64| {
            (share.log_start..share.cursor).contains(offset) && !share.unfinished.contains(*offset)
        };
        let mut offsets: Vec<_> = offsets.iter().copied().take(OFFSETS_MAX).filter(is_finished).collect();
        offsets.sort_unstable();
        offsets.dedup();
        self.change_share(ShareChange::Fed(share.cursor, joined(offsets.iter().map(|&offset| (offset, 1)))));
        for &offset in &offsets {
            self.offer(Entry { offset, payload: 1, ..Entry::default() }, 0);
        }
        offsets.len() as u64
    }
}
