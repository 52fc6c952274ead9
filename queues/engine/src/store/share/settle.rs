//! Ends or renews locks, on request or when they time out.

use std::ops::Range;

use queue_types::{DeathReason, ShareReply, Verdict};

use super::take::Place;
use crate::clock::NEVER;
use crate::mutant::{Mutant, planted};
use crate::state::entry::Entry;
use crate::state::share::{Lock, ShareChange};
use crate::store::visit::Visit;

/// The pause after a check of deadlines is a millisecond for this many runs.
const CHECKED_PER_MS: usize = 64;

impl Visit<'_> {
    pub(super) fn settle_ranges(&mut self, member: u64, ranges: &[(Range<u64>, Verdict)]) -> ShareReply {
        let (share, start) = (self.share(), self.share().start());
        let is_own = |lock: &Lock| lock.member == member || planted(Mutant::SettlesForeignLock);
        let is_held = |range: &Range<u64>| {
            let from = range.start.max(start);
            let held: u64 =
                share.locks_in(from..range.end).filter(is_own).map(|it| u64::from(it.run.payload)).sum();
            !range.is_empty() && held == range.end.saturating_sub(from)
        };
        if !ranges.is_sorted_by(|a, b| a.0.end <= b.0.start)
            || !ranges.iter().all(|(range, _)| is_held(range))
        {
            return ShareReply::Refused;
        }
        for (range, verdict) in ranges {
            self.settle_range(range.clone(), *verdict);
        }
        ShareReply::Done
    }

    pub(super) fn settle_where(&mut self, verdict: Verdict, filter: &dyn Fn(&Lock) -> bool) {
        self.cx.work += self.share().locks.len() / 16;
        let locks = self.share().locks.values().filter(|lock| filter(lock));
        for range in locks.map(|lock| lock.run.offsets()).collect::<Vec<_>>() {
            self.settle_range(range, verdict);
        }
    }

    fn settle_range(&mut self, range: Range<u64>, verdict: Verdict) {
        let (first, count) = (range.start, range.end - range.start);
        if verdict == Verdict::Accept {
            return self.change_share(ShareChange::Accept(first, count));
        }
        let locks: Vec<_> = self.share().locks_in(range).collect();
        self.change_share(ShareChange::Unlock(first, count));
        for Lock { run, member, .. } in locks {
            let uncounted = Entry { failures: run.failures.saturating_sub(1), ..run };
            match verdict {
                Verdict::Accept => {}
                Verdict::Release => self.release(run),
                Verdict::Reject => self.mark_dead(run, DeathReason::Rejected),
                Verdict::Renew => self.lock(run, member),
                Verdict::Unseen => self.offer(uncounted, 0),
                Verdict::Expire => self.mark_dead(uncounted, DeathReason::Expired),
            }
        }
    }

    fn release(&mut self, run: Entry) {
        let settings = &self.share().settings;
        if run.failures >= settings.delivery_limit {
            return self.mark_dead(run, DeathReason::DeliveryLimit);
        }
        let backoff_ms =
            settings.backoff_ms.saturating_mul(2_u64.saturating_pow(run.failures.saturating_sub(1)));
        self.offer(run, backoff_ms.min(settings.backoff_max_ms.max(settings.backoff_ms)));
    }

    /// Release the locks that have timed out, and remove the returned runs that have expired.
    pub(super) fn check_deadlines(&mut self) {
        if !self.is_due(self.share().check_at) {
            return;
        }
        let now = self.cx.now.time;
        self.settle_where(Verdict::Release, &|lock| lock.until <= now);
        let expired = self.share().returned.values().filter(|run| run.expiry.get() <= now);
        for run in expired.copied().collect::<Vec<_>>() {
            self.remove_below(u64::MAX, run, Place::Returned);
            self.mark_dead(run, DeathReason::Expired);
        }
        let share = self.share_mut();
        let deadlines = share
            .locks
            .values()
            .map(|lock| lock.until)
            .chain(share.returned.values().map(|run| run.expiry.get()));
        let pause_ms = (share.locks.len() + share.returned.len()) / CHECKED_PER_MS;
        share.check_at = deadlines.min().unwrap_or(NEVER).max(now + pause_ms as u64);
        self.set_alarm(self.share().check_at);
    }
}
