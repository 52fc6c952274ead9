//! Whether the disk is slow now, as its last operations have shown.

use std::cell::Cell;
use std::time::Duration;

use super::clock;
use crate::time::Monotonic;

/// A disk whose operations take longer on average is slow.
const SLOW: Duration = Duration::from_millis(10);

/// How long that counts.
const MEMORY: Duration = Duration::from_secs(1);

/// The part of the average that is the last operation's.
const WEIGHT: u128 = 16;

/// What a single operation counts at most, in times of [`SLOW`]: it may have waited for a processor rather than for the disk.
const ONE_MAX: u32 = 8;

/// What one shard has seen of the disk.
#[derive(Debug, Default)]
pub(super) struct Pace {
    average_nanos: Cell<u128>,
    /// When the last slow operation ended that was counted.
    held_up_until: Cell<Monotonic>,
    slow_until: Cell<Monotonic>,
}

impl Pace {
    /// Note that an operation that began at `started` has ended.
    pub(super) fn note(&self, started: Monotonic, now: Monotonic) {
        let took = now.since(started);
        if took > SLOW {
            // What holds up many operations together is one stall.
            if started < self.held_up_until.get() {
                return;
            }
            self.held_up_until.set(now);
        }
        let before = self.average_nanos.get();
        let average = before - before / WEIGHT + took.min(SLOW * ONE_MAX).as_nanos() / WEIGHT;
        self.average_nanos.set(average);
        if average > SLOW.as_nanos() {
            self.slow_until.set(now + MEMORY);
        }
    }

    pub(super) fn is_slow(&self) -> bool {
        let until = self.slow_until.get();
        until > Monotonic::default() && clock::now() < until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Behind operations that took so many milliseconds, one after the other.
    fn pace(operations: impl IntoIterator<Item = u64>) -> Pace {
        let (pace, mut now) = (Pace::default(), clock::now());
        for millis in operations {
            let started = now;
            now = now + Duration::from_millis(millis);
            pace.note(started, now);
        }
        pace
    }

    #[test]
    fn a_disk_is_slow_for_a_while_when_its_operations_are() {
        assert!(!pace([9; 1000]).is_slow());
        let slow = pace([20; 12]);
        assert!(slow.is_slow());
        slow.slow_until.set(clock::now());
        assert!(!slow.is_slow());
    }

    #[test]
    fn one_slow_operation_among_many_is_no_slow_disk_and_a_stall_of_several_is() {
        let mostly_quick = (0..10_000).map(|number| if number % 500 == 0 { 60_000 } else { 0 });
        assert!(!pace(mostly_quick).is_slow());
        assert!(pace([0, 0, 5000, 5000, 5000]).is_slow());
    }

    #[test]
    fn a_stall_counts_once_however_many_operations_it_holds_up() {
        let (pace, started) = (Pace::default(), clock::now());
        for _ in 0..100 {
            pace.note(started, started + Duration::from_millis(40));
        }
        assert!(!pace.is_slow());
    }
}
