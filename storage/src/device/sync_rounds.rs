//! Has the shards sync their segments at the same moments. Time comes from the caller.
//!
//! Making new blocks durable commits the file system's journal, which takes several operations. Files that were all written before the
//! first of them is synced share one commit. While rounds are far apart, a log writes shortly before its round, so that the round also
//! covers what was appended during the wait.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use runtime::Monotonic;

/// The operations of a round: for each file its data, inode and block bitmap, and those of the commit.
const FILE_OPERATIONS: u32 = 3;
const COMMIT_OPERATIONS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct SyncRounds {
    /// The time of the latest round, and its files.
    at: AtomicU64,
    files: AtomicU32,
    /// The longest recent write, in nanoseconds from its planned start. It shrinks with each round.
    write_ns: AtomicU64,
}

/// A file's place in a coming round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reservation {
    pub(crate) write_at: Monotonic,
    pub(crate) sync_at: Monotonic,
}

impl SyncRounds {
    /// The earliest time for the round after the latest. It follows by `operation` for each of that one's operations.
    fn due_after(&self, last: Monotonic, operation: Duration) -> Monotonic {
        last + operation * (self.files.load(Relaxed) * FILE_OPERATIONS + COMMIT_OPERATIONS)
    }

    /// Join the next round before writing, if it is further away than a write and `margin` take.
    pub(super) fn reserve(
        &self,
        now: Monotonic,
        operation: Duration,
        [margin, wait_max]: [Duration; 2],
    ) -> Option<Reservation> {
        let last = Monotonic(self.at.load(Relaxed));
        let due = if now < last { last } else { self.due_after(last, operation).min(now + wait_max) };
        let lead = Duration::from_nanos(self.write_ns.load(Relaxed)) + margin;
        (now + lead < due).then(|| {
            let sync_at = self.join(now, operation, [Duration::ZERO, wait_max]);
            Reservation { write_at: now + sync_at.since(now).saturating_sub(lead), sync_at }
        })
    }

    pub(super) fn note_write(&self, started: Monotonic, ended: Monotonic) {
        self.write_ns.fetch_max(ended.0.saturating_sub(started.0), Relaxed);
    }

    /// When to sync a file.
    pub(super) fn join(
        &self,
        now: Monotonic,
        operation: Duration,
        [wait_min, wait_max]: [Duration; 2],
    ) -> Monotonic {
        let last = Monotonic(self.at.load(Relaxed));
        if now >= last {
            let next = self.due_after(last, operation).max(now + wait_min).min(now + wait_max);
            if self.at.compare_exchange(last.0, next.0, Relaxed, Relaxed).is_ok() {
                self.files.store(0, Relaxed);
                self.write_ns.store(self.write_ns.load(Relaxed) / 8 * 7, Relaxed);
            }
        }
        self.files.fetch_add(1, Relaxed);
        Monotonic(self.at.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_share_a_round_and_its_size_delays_the_next_up_to_the_limit() {
        let (rounds, millis) = (SyncRounds::default(), Duration::from_millis);
        let join = |at_ms, wait_max| {
            rounds.join(Monotonic(0) + millis(at_ms), millis(1), [1, wait_max].map(millis)).as_millis()
        };
        assert_eq!([join(100, 50), join(100, 50)], [101, 101]);
        assert_eq!([join(102, 50), join(110, 50)], [111, 111]);
        assert_eq!([join(112, 3), join(500, 50)], [115, 501]);
    }

    #[test]
    fn a_write_waits_only_while_it_can_still_end_before_its_round() {
        let (rounds, millis) = (SyncRounds::default(), Duration::from_millis);
        let at = |ms| Monotonic(0) + millis(ms);
        let reserve = |at_ms, wait_max| {
            let reserved = rounds.reserve(at(at_ms), millis(2), [1, wait_max].map(millis))?;
            Some([reserved.write_at, reserved.sync_at].map(Monotonic::as_millis))
        };
        assert_eq!(reserve(100, 50), None, "the device is idle");
        assert_eq!(rounds.join(at(100), millis(2), [1, 50].map(millis)), at(101));
        rounds.note_write(at(97), at(100));
        assert_eq!(reserve(102, 50), Some([111, 115]));
        assert_eq!([reserve(110, 50), reserve(112, 50)], [Some([111, 115]), None]);
        assert_eq!(reserve(116, 10), Some([122, 126]), "the limit covers both waits");
        rounds.note_write(at(96), at(126));
        assert_eq!(reserve(127, 50), None, "writes take longer than a round");
    }
}
