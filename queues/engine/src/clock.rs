//! Store time: milliseconds that advance with the monotonic clock and continue from leader to leader.

use serde::{Deserialize, Serialize};

use crate::Now;
use crate::mutant::{Mutant, planted};

/// A time that never comes.
pub(crate) const NEVER: u64 = u64::MAX;
/// The pause before something that failed is tried again.
pub(crate) const RETRY_MS: u64 = 1000;
/// Both clocks are rounded to milliseconds. A new leader subtracts this, so that no timer fires early.
const ROUNDING_MS: i64 = 2;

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

#[derive(Debug)]
pub(crate) struct Clock {
    started: Now,
    time_at_start: u64,
}

impl Clock {
    pub(crate) fn after(logged: Stamp, now: Now) -> Self {
        let gap = now.wall_ms.saturating_sub(logged.wall_ms).saturating_sub(ROUNDING_MS).max(0);
        Self { started: now, time_at_start: logged.time.saturating_add_signed(gap).min(NEVER / 2) }
    }

    pub(crate) fn read(&self, now: Now) -> Stamp {
        let passed = if planted(Mutant::TimersOnWallClock) {
            (now.wall_ms - self.started.wall_ms).max(0).cast_unsigned()
        } else {
            now.monotonic_us.saturating_sub(self.started.monotonic_us) / 1000
        };
        Stamp { time: self.time_at_start + passed, wall_ms: now.wall_ms }
    }

    pub(crate) fn monotonic_us(&self, time: u64) -> u64 {
        time.saturating_sub(self.time_at_start).saturating_mul(1000).saturating_add(self.started.monotonic_us)
    }
}
