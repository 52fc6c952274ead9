//! Locks available records for a member.

use std::task::Poll;

use queue_types::{DeathReason, ShareFeed, ShareRecords, ShareReply, ShareTake};

use super::intake::{RUNS_UNDER_PRESSURE, is_in_order};
use crate::clock::NEVER;
use crate::state::entry::{Entry, Expiry};
use crate::state::offsets::{joined, span};
use crate::state::queue::Change;
use crate::state::share::{Lock, ShareChange};
use crate::store::context::Pressure;
use crate::store::visit::Visit;

/// Where a run is.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Fifo,
    Returned,
}

impl Visit<'_> {
    fn free_locks(&self) -> u32 {
        let share = self.share();
        if self.cx.pressure == Pressure::Full && share.locks.len() >= RUNS_UNDER_PRESSURE {
            return 0;
        }
        share.settings.max_locks.saturating_sub(share.locked_records.try_into().unwrap_or(u32::MAX))
    }

    pub(super) fn can_take(&mut self) -> bool {
        self.free_locks() > 0 && self.next_run(self.cx.work + self.cx.config.work_per_queue()).is_some()
    }

    /// The run to deliver next. `None` also while its page is read, or at the limit on work. The queue then runs again.
    fn next_run(&mut self, work_limit: usize) -> Option<(Entry, Place)> {
        while self.cx.work < work_limit {
            let fifo = self.queue.ready_fifos().next().map(|fifo| fifo.id);
            let (run, place) = match self.share().returned.values().next() {
                Some(run) if fifo.is_none_or(|fifo| fifo.0 <= run.priority.into()) => (*run, Place::Returned),
                _ => match self.head(fifo?) {
                    Poll::Ready(run) => (run, Place::Fifo),
                    Poll::Pending => return None,
                },
            };
            if run.expiry.get() <= self.cx.now.time {
                self.remove_below(u64::MAX, run, place);
                self.mark_dead(run, DeathReason::Expired);
            } else if run.offset < self.share().log_start {
                self.remove_below(self.share().log_start, run, place);
            } else {
                return Some((run, place));
            }
        }
        self.continue_later();
        None
    }

    /// Remove the records of a run up to `end`. The others keep its place.
    pub(super) fn remove_below(&mut self, end: u64, run: Entry, place: Place) {
        match place {
            Place::Fifo => self.change(&Change::Remove(run)),
            Place::Returned => self.change_share(ShareChange::Reclaim(run.priority, run.offset)),
        }
        let Some(rest) = run.part(end..u64::MAX) else { return };
        match place {
            Place::Fifo => self.change(&Change::Return(rest)),
            Place::Returned => self.change_share(ShareChange::Return(rest)),
        }
    }

    pub(super) fn lock(&mut self, run: Entry, member: u64) {
        // The time is rounded down, so the extra millisecond keeps the lock from ending early.
        let until = self.share().settings.lock_ms.saturating_add(self.cx.now.time + 1);
        self.change_share(ShareChange::Lock(Lock { run, member, until }));
    }

    pub(super) fn feed_locked(&mut self, member: u64, feed: &ShareFeed) -> ShareReply {
        if feed.from != self.share().cursor || !is_in_order(feed) {
            return ShareReply::Refused;
        }
        let runs = feed.runs.iter().filter(|run| run.count > 0);
        self.change_share(ShareChange::Fed(feed.to, joined(runs.clone().map(|run| (run.first, run.count)))));
        let delivered =
            Entry { expiry: Expiry::new(NEVER), failures: 1, redelivered: true, ..Entry::default() };
        for run in runs {
            self.lock(Entry { offset: run.first, payload: run.count, bytes: run.bytes, ..delivered }, member);
        }
        if self.free_locks() == 0 { ShareReply::LockLimit } else { ShareReply::Done }
    }

    pub(super) fn take_runs(&mut self, mut take: ShareTake) -> Vec<ShareRecords> {
        let work_limit = self.cx.work + 2 * self.cx.config.work_per_poll;
        let (mut taken, mut priority) = (Vec::new(), None);
        while let wanted @ 1.. = take.max_records.min(self.free_locks())
            && let Some((run, place)) = self.next_run(work_limit)
        {
            let deliveries = run.failures.saturating_add(1);
            let is_alone = take.isolates_last_attempt && deliveries >= self.share().settings.delivery_limit;
            let count = if take.whole_runs { self.free_locks() } else { wanted };
            let Some(part) = run.part(span(run.offset, if is_alone { 1 } else { count })) else { break };
            // A consumer sees the records of one fetch in the order of their offsets, so they must not differ in priority.
            if priority
                .replace(run.priority)
                .is_some_and(|first| first != run.priority || is_alone || part.bytes > take.max_bytes)
            {
                break;
            }
            self.remove_below(part.offsets().end, run, place);
            let part = Entry { id: 0, failures: deliveries, redelivered: true, ..part };
            self.lock(part, take.member);
            taken.push(part.records());
            take.max_records = if is_alone { 0 } else { take.max_records.saturating_sub(part.payload) };
            take.max_bytes = take.max_bytes.saturating_sub(part.bytes);
        }
        taken.sort_unstable_by_key(|records| records.offsets.start);
        taken.dedup_by(|next, last| {
            let continues = last.offsets.end == next.offsets.start
                && last.deliveries == next.deliveries
                && (last.bytes == 0) == (next.bytes == 0);
            if continues {
                (last.offsets.end, last.bytes) = (next.offsets.end, last.bytes.saturating_add(next.bytes));
            }
            continues
        });
        taken
    }
}
