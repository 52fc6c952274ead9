//! What the leader expects of a share-partition once its unanswered operations are applied. Pure.
//!
//! It only saves round trips. The store decides, so a wrong estimate costs an empty take or a refused feed. Direct delivery
//! also relies on the cursor, which is exact while no feed is unanswered.

use std::collections::VecDeque;

use queue_types::{ShareOp, ShareReply, ShareStatus, ShareWork};

#[derive(Debug, Clone, Copy)]
enum Sent {
    /// With the number of records that are ready at once.
    Feed(u64),
    FeedLocked(u64),
    Take(u64),
    Settle,
    Other,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// As of the last answer.
    pub(super) status: ShareStatus,
    /// Where the next feed starts.
    pub(super) cursor: u64,
    /// The highest log start offset that was sent.
    pub(super) trimmed: u64,
    pub(super) feeds_in_flight: usize,
    pub(super) max_locks: u64,
    sent: VecDeque<Sent>,
    feeding: u64,
    taking: u64,
    locking: u64,
    settling: usize,
    /// The store had no free locks after a direct delivery, and no take has got records since.
    is_at_lock_limit: bool,
    /// Records have become ready since the last answer.
    has_uncounted: bool,
    /// Bytes and records fed since none was ready.
    sample: (u64, u64),
}

impl Ledger {
    pub(super) fn new(status: ShareStatus, max_locks: u32) -> Self {
        Self { status, cursor: status.cursor, max_locks: max_locks.into(), ..Self::default() }
    }

    pub(super) fn send(&mut self, op: &ShareOp) {
        let sent = match op {
            ShareOp::Feed(feed) => {
                let due = feed.runs.iter().filter(|run| run.delay_ms == 0 && run.ttl_ms != Some(0));
                let (bytes, count) =
                    due.fold((0, 0), |sum, run| (sum.0 + u64::from(run.bytes), sum.1 + u64::from(run.count)));
                let before = if self.ready() == 0 && count > 0 { (0, 0) } else { self.sample };
                (self.sample, self.cursor) = ((before.0 + bytes, before.1 + count), feed.to);
                self.feeding += count;
                self.feeds_in_flight += 1;
                Sent::Feed(count)
            }
            ShareOp::FeedLocked { feed, .. } => {
                let count = feed.runs.iter().map(|run| u64::from(run.count)).sum();
                self.sample = (feed.runs.iter().map(|run| u64::from(run.bytes)).sum(), count);
                self.cursor = feed.to;
                self.locking += count;
                Sent::FeedLocked(count)
            }
            ShareOp::Take(take) => {
                self.has_uncounted = false;
                self.taking += u64::from(take.max_records);
                Sent::Take(take.max_records.into())
            }
            ShareOp::Settle { .. } | ShareOp::SettleAll { .. } => {
                self.settling += 1;
                Sent::Settle
            }
            ShareOp::Trim(start) => {
                (self.trimmed, self.cursor) = (*start, self.cursor.max(*start));
                Sent::Other
            }
            ShareOp::Configure(settings) => {
                self.max_locks = settings.max_locks.into();
                Sent::Other
            }
            ShareOp::ListDead(_) | ShareOp::DeadLetters(_) => Sent::Other,
        };
        self.sent.push_back(sent);
    }

    /// Take the answer to the oldest operation. Returns whether that was a feed which the store refused.
    pub(super) fn answer(&mut self, status: ShareStatus, reply: &ShareReply) -> bool {
        (self.status, self.has_uncounted) = (status, false);
        match self.sent.pop_front() {
            Some(Sent::Feed(count)) => {
                self.feeding -= count;
                self.feeds_in_flight -= 1;
                if self.feeds_in_flight == 0 {
                    self.cursor = status.cursor.max(self.trimmed);
                }
                return *reply == ShareReply::Refused;
            }
            Some(Sent::FeedLocked(count)) => {
                self.locking -= count;
                self.is_at_lock_limit |= *reply == ShareReply::LockLimit;
            }
            Some(Sent::Take(count)) => {
                self.taking -= count;
                self.is_at_lock_limit &= !matches!(reply, ShareReply::Taken(taken) if !taken.is_empty());
            }
            Some(Sent::Settle) => self.settling -= 1,
            Some(Sent::Other) | None => {}
        }
        false
    }

    pub(super) const fn notice(&mut self, work: ShareWork) {
        (self.status.work, self.has_uncounted) = (work, work.can_take);
    }

    const fn has_free_locks(&self) -> bool {
        self.status.work.can_take || self.status.locked < self.max_locks
    }

    /// Whether the store has nothing to deliver, and takes the locks of a direct delivery.
    pub(super) const fn is_drained(&self) -> bool {
        self.feeds_in_flight == 0
            && self.taking == 0
            && self.status.ready == 0
            && !self.status.work.can_take
            && !self.is_at_lock_limit
    }

    /// At least this many locks are free, if no take is unanswered.
    pub(super) const fn free_locks(&self) -> u64 {
        self.max_locks.saturating_sub(self.status.locked + self.locking)
    }

    /// How many records are ready and not asked for.
    pub(super) const fn ready(&self) -> u64 {
        // The store's count may include deleted records.
        let counted = if self.status.work.can_take || !self.has_free_locks() { self.status.ready } else { 0 };
        (counted + self.feeding).saturating_sub(self.taking)
    }

    /// How many of the wanted records a take should ask for.
    pub(super) fn takeable(&self, wanted: u64) -> u64 {
        if self.has_uncounted || (self.status.work.can_take && self.taking == 0 && self.ready() == 0) {
            wanted
        } else if self.has_free_locks() || self.settling > 0 {
            self.ready().min(wanted)
        } else {
            0
        }
    }

    /// About the size of this many records, unless none was fed yet.
    pub(super) fn bytes_of(&self, records: u64) -> Option<usize> {
        let bytes = (u128::from(records) * u128::from(self.sample.0)).checked_div(self.sample.1.into())?;
        Some(bytes.try_into().unwrap_or(usize::MAX))
    }
}
