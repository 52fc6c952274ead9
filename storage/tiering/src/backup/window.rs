//! Where an instant of the controller's clock falls on another broker's clock. Pure.

use std::time::Duration;

use runtime::Monotonic;
use serde::{Deserialize, Serialize};

/// Two clocks are assumed to differ in speed by at most one part in this many. NTP slews each by at most half of that.
const DRIFT_PARTS: u64 = 1_000;

/// One reading of a broker's monotonic clock, which was taken between two readings of the controller's.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    sent: Monotonic,
    theirs: Monotonic,
    received: Monotonic,
}

/// A span of one broker's monotonic clock that contains an instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    from_ns: u64,
    until_ns: u64,
}

impl Sample {
    /// The broker's clock showed `theirs` at some time between `sent` and `received`.
    pub const fn new(sent: Monotonic, theirs: Monotonic, received: Monotonic) -> Self {
        Self { sent, theirs, received }
    }

    /// A shorter one gives a narrower window.
    pub fn round_trip(&self) -> Duration {
        self.received.since(self.sent)
    }

    /// The window for an instant after the sample.
    pub const fn window(&self, instant: Monotonic) -> Window {
        let (least, most) =
            (instant.0.saturating_sub(self.received.0), instant.0.saturating_sub(self.sent.0));
        Window {
            from_ns: self.theirs.0.saturating_add(least - least.div_ceil(DRIFT_PARTS)),
            until_ns: self.theirs.0.saturating_add(most + most.div_ceil(DRIFT_PARTS)),
        }
    }
}

impl Window {
    /// For the broker whose clock defines the instant.
    pub const fn exactly(instant: Monotonic) -> Self {
        Self { from_ns: instant.0, until_ns: instant.0 }
    }

    /// A record that is appended before this time was sent before the instant.
    pub const fn from(self) -> Monotonic {
        Monotonic(self.from_ns)
    }

    /// From this time on, the instant has passed.
    pub const fn until(self) -> Monotonic {
        Monotonic(self.until_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_contains_its_instant_whatever_the_offset_the_delays_and_the_drift() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..100_000 {
            let (offset, speed) = (rng.u64(..1 << 60), rng.u64(DRIFT_PARTS - 1..=DRIFT_PARTS + 1));
            let theirs = |ours: u64| Monotonic(offset + ours * speed / DRIFT_PARTS);
            let mut time = 0;
            let [sent, read, received, instant] = [(); 4].map(|()| {
                time += DRIFT_PARTS * rng.u64(..50_000);
                time
            });
            let window =
                Sample::new(Monotonic(sent), theirs(read), Monotonic(received)).window(Monotonic(instant));
            assert!((window.from()..=window.until()).contains(&theirs(instant)));
            assert!(window.until_ns - window.from_ns <= received - sent + 2 * (instant - sent) / DRIFT_PARTS);
        }
    }
}
