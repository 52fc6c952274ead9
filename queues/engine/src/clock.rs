//! Store time: milliseconds that advance with the monotonic clock and continue from leader to leader.

use serde::{Deserialize, Serialize};

use crate::Now;
use crate::mutant::{Mutant, planted};

/// A time that never comes.
pub(crate) const NEVER: u64 = u64::MAX;
/// The pause before something that failed is tried again.
pub(crate) const RETRY_MS: u64 = 1000;
/// The two clocks are read one after the other, so they may seem to drift by this much.
const JITTER_US: i64 = 5;

/// Store time and wall time at one moment.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) time: u64,
    pub(crate) wall_ms: i64,
}

impl Stamp {
    /// Whether the wall clock was stepped between the two moments.
    pub(crate) fn has_stepped_since(self, earlier: Self) -> bool {
        let passed = self.time.saturating_sub(earlier.time);
        earlier.wall_ms.saturating_add_unsigned(passed).abs_diff(self.wall_ms) > 500
    }
}

/// Its milliseconds begin when those of the wall clock do, so a change of leader loses nothing to rounding.
#[derive(Debug)]
pub(crate) struct Clock {
    started: Now,
    time_at_start: u64,
    /// How much of that millisecond had passed.
    fraction_us: u64,
}

impl Clock {
    pub(crate) fn after(logged: Stamp, now: Now) -> Self {
        let gap = now.wall_us.div_euclid(1000).saturating_sub(logged.wall_ms);
        Self {
            started: now,
            time_at_start: logged.time.saturating_add_signed(gap.max(0)).min(NEVER / 2),
            fraction_us: if gap < 0 { 0 } else { now.wall_us.rem_euclid(1000).cast_unsigned() },
        }
    }

    pub(crate) fn read(&self, now: Now) -> Stamp {
        let since_start_us = if planted(Mutant::TimersOnWallClock) {
            (now.wall_us - self.started.wall_us).max(0).cast_unsigned()
        } else {
            now.monotonic_us.saturating_sub(self.started.monotonic_us)
        };
        let passed_us = since_start_us + self.fraction_us;
        let began_us = now.wall_us.saturating_sub_unsigned(passed_us % 1000);
        // A step of the wall clock ends the alignment. Rounding up then makes a successor late, and never early.
        let wall_ms = began_us.saturating_add(999 - JITTER_US).div_euclid(1000);
        Stamp { time: self.time_at_start + passed_us / 1000, wall_ms }
    }

    pub(crate) fn monotonic_us(&self, time: u64) -> u64 {
        let passed_us = time.saturating_sub(self.time_at_start).saturating_mul(1000);
        passed_us.saturating_sub(self.fraction_us).saturating_add(self.started.monotonic_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_changes_neither_gain_nor_lose_time() {
        let mut logged = Stamp::default();
        for leader in 0..1000 {
            let at = |us: u64| Now { monotonic_us: us, wall_us: (leader * 3217 + us).cast_signed() };
            let clock = Clock::after(logged, at(0));
            logged = clock.read(at(1777));
            assert_eq!(logged.time.cast_signed(), at(1777).wall_us / 1000);
            assert_eq!(at(clock.monotonic_us(logged.time)).wall_us, logged.wall_ms * 1000);
        }
    }

    #[test]
    fn a_step_by_part_of_a_millisecond_makes_no_successor_early() {
        let clock = Clock::after(Stamp::default(), Now::default());
        for step_us in (-900..1000).step_by(100) {
            let at = |us: u64| Now { monotonic_us: us, wall_us: us.cast_signed() + step_us };
            let successor = Clock::after(clock.read(at(5300)), at(8600));
            assert!((20_000..21_000).contains(&successor.monotonic_us(20)), "{step_us}");
        }
    }
}
