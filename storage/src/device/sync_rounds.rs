//! Has the shards sync their segments at the same moments. Time comes from the caller.
//!
//! Making new blocks durable commits the file system's journal, which takes several operations. Files that were all written before the
//! first of them is synced share one commit.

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
}

impl SyncRounds {
    /// When to sync a file that has just been written. A round follows the one before by `operation` for each of that one's operations.
    pub(super) fn join(
        &self,
        now: Monotonic,
        operation: Duration,
        [wait_min, wait_max]: [Duration; 2],
    ) -> Monotonic {
        let last = Monotonic(self.at.load(Relaxed));
        if now >= last {
            let cost = operation * (self.files.load(Relaxed) * FILE_OPERATIONS + COMMIT_OPERATIONS);
            let next = (last + cost).max(now + wait_min).min(now + wait_max);
            if self.at.compare_exchange(last.0, next.0, Relaxed, Relaxed).is_ok() {
                self.files.store(0, Relaxed);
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
}
