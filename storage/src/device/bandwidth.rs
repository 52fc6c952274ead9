//! Decides whether a device can afford to write records twice. Pure.
//!
//! The journal and prewritten zeros save operations and latency, and both cost a second write of each byte.
//!
//! | state | a window with | leads to |
//! |---|---|---|
//! | ample | saturation under large writes, for the second time in a row | short, on trial; the rate written is the bandwidth |
//! | ample | appends that need more than the set or learned bandwidth if written twice | short |
//! | on trial | fewer appends than before: the bandwidth was not the limit | ample, with a backoff |
//! | short | appends that fit twice, or the learned figure has expired | ample |

use std::time::Duration;

use runtime::Monotonic;

use super::{BELIEF, Tally};
use crate::mutant::{Mutant, planted};

/// Smaller writes reach a device's limit on operations first.
const WRITE_BYTES_MIN: u64 = 32 << 10;

/// Appends are written once above the first share of the bandwidth, and twice again below the second.
const SHORT_PERCENT: u64 = 46;
const AMPLE_PERCENT: u64 = 43;

/// The windows after which a trial is judged. The first still has the backlog.
const TRIAL_WINDOWS: u32 = 3;

/// Cloud volumes allow about one operation for so many bytes of their bandwidth.
const BYTES_PER_OPERATION: u64 = 44_000;

/// Whether the commits themselves have used up the bandwidth.
fn is_used_up(window: Tally) -> bool {
    let is_large = window.written_bytes >= window.writes * WRITE_BYTES_MIN;
    // Any disk has a queue at its full speed. That matters only if writing less would help.
    let has_copies = window.written_bytes >= window.appended_bytes / 4 * 5;
    (window.is_stalling() || (window.is_saturated() && has_copies))
        && is_large
        && window.background_bytes <= window.written_bytes / 4
}

#[derive(Debug, Default)]
pub(super) struct Bandwidth {
    /// Bytes a second, from the settings.
    pub(super) set: Option<u64>,
    learned: Option<u64>,
    /// When that expires, or when the next trial may begin.
    until: Monotonic,
    belief: Duration,
    /// The append rate before the trial, and the windows that are left of it.
    trial: Option<(u64, u32)>,
    previous: Tally,
    pub(super) is_short: bool,
}

impl Bandwidth {
    /// The operations a second that a volume with this bandwidth probably has.
    pub(super) fn likely_operations(&self) -> Option<u64> {
        self.set.or(self.learned).map(|bandwidth| bandwidth / BYTES_PER_OPERATION)
    }

    pub(super) fn step(&mut self, now: Monotonic, last: Tally) {
        let previous = std::mem::replace(&mut self.previous, last);
        let mean = |bytes: fn(Tally) -> u64| last.rate(bytes(last)).midpoint(previous.rate(bytes(previous)));
        let (appended, written) = (mean(|it| it.appended_bytes), mean(|it| it.written_bytes));
        if now >= self.until && !planted(Mutant::BelievesBandwidthForEver) {
            self.learned = None;
        }
        if let Some((before, left)) = self.trial.take() {
            if left > 1 {
                self.trial = Some((before, left - 1));
            } else if appended < before / 10 * 9 && !planted(Mutant::KeepsFailedTrial) {
                self.learned = None;
            }
        }
        if now >= self.until && self.learned.is_none() && is_used_up(last) && is_used_up(previous) {
            let is_repeated = now.since(self.until) < BELIEF[0];
            self.belief =
                if is_repeated { self.belief * 4 } else { Duration::ZERO }.clamp(BELIEF[0], BELIEF[1]);
            (self.learned, self.until) = (Some(written), now + self.belief);
            self.trial = Some((appended, TRIAL_WINDOWS));
        }
        let percent = if self.is_short || self.trial.is_some() { AMPLE_PERCENT } else { SHORT_PERCENT };
        // A trial that has lowered the rate must not end for that reason: it would be judged by the rate without it.
        self.is_short = (self.is_short && self.trial.is_some())
            || self.set.or(self.learned).is_some_and(|bandwidth| appended > bandwidth / 100 * percent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::WINDOW;
    use crate::mutant::plant;

    /// A device and a load, in MB/s.
    #[derive(Clone, Copy)]
    struct World {
        bandwidth: u64,
        offered: u64,
        /// The most that can be appended if each byte is written once.
        once_max: u64,
        /// Stalls in each window that the load does not cause.
        hiccups: u64,
    }

    const VOLUME: World = World { bandwidth: 131, offered: 80, once_max: u64::MAX, hiccups: 0 };

    /// Step the model for so many windows, and return the percentage in which it wrote each byte once.
    fn run(model: &mut Bandwidth, now: &mut Monotonic, world: World, windows: u64) -> u64 {
        let mut short = 0;
        for _ in 0..windows {
            let (factor, offered) =
                if model.is_short { (1, world.offered.min(world.once_max)) } else { (2, world.offered) };
            let written = world.bandwidth.min(offered * factor);
            let stalls = if written < offered * factor { 3 } else { world.hiccups };
            let written_bytes = written * 300_000;
            let (time, stalled) = (WINDOW, WINDOW / 4 * u32::from(stalls > 0));
            *now = *now + WINDOW;
            model.step(
                *now,
                Tally {
                    time,
                    appended_bytes: written_bytes / factor,
                    written_bytes,
                    writes: 300,
                    stalls,
                    stalled,
                    ..Tally::default()
                },
            );
            short += u64::from(model.is_short);
        }
        short * 100 / windows
    }

    fn fresh(world: World) -> u64 {
        run(&mut Bandwidth::default(), &mut Monotonic::default(), world, 1_000)
    }

    fn ignores_single_stalls() -> bool {
        fresh(World { offered: 20, hiccups: 1, ..VOLUME }) == 0
    }

    fn gives_up_what_costs_throughput() -> bool {
        fresh(World { bandwidth: 2_000, offered: 500, once_max: 420, hiccups: 3 }) <= 2
    }

    fn notices_a_faster_device() -> bool {
        let (mut model, mut now) = Default::default();
        assert!(run(&mut model, &mut now, VOLUME, 20) > 80);
        run(&mut model, &mut now, World { bandwidth: 1_000, ..VOLUME }, 1_000) <= 2
    }

    #[test]
    fn bytes_are_written_once_only_while_twice_does_not_fit() {
        for (offered, share) in [(5, 0..=0), (50, 0..=0), (80, 97..=100), (200, 97..=100)] {
            assert!(share.contains(&fresh(World { offered, ..VOLUME })), "{offered} MB/s");
        }
        let (mut model, mut now) = Default::default();
        run(&mut model, &mut now, VOLUME, 10);
        assert!(run(&mut model, &mut now, World { offered: 20, ..VOLUME }, 10) <= 10);
        assert!(ignores_single_stalls() && gives_up_what_costs_throughput() && notices_a_faster_device());
    }

    #[test]
    fn a_set_bandwidth_needs_no_stall() {
        let (mut model, mut now) =
            (Bandwidth { set: Some(131_000_000), ..Bandwidth::default() }, Monotonic::default());
        assert!(run(&mut model, &mut now, World { offered: 62, ..VOLUME }, 100) >= 99);
    }

    #[test]
    fn every_planted_bug_is_noticed() {
        let checks: [(Mutant, fn() -> bool); 3] = [
            (Mutant::LearnsFromOneStall, ignores_single_stalls),
            (Mutant::KeepsFailedTrial, gives_up_what_costs_throughput),
            (Mutant::BelievesBandwidthForEver, notices_a_faster_device),
        ];
        for (mutant, holds) in checks {
            plant(Some(mutant));
            let is_noticed = !holds();
            plant(None);
            assert!(is_noticed, "{mutant:?}");
        }
    }
}
