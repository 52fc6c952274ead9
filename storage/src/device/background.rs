//! Decides how many bytes a second compaction, scrubbing and reads of old data may take beside commits. Pure.
//!
//! A rate-limited volume serves them at full speed until its budget is spent, and then stalls the commits too.
//!
//! | state | a window with | leads to |
//! |---|---|---|
//! | unlimited | saturation beside background work, for the second time in a row | held below the rate of that window |
//! | held | saturation, as in most windows since: the stalls have another cause | unlimited, with a backoff |
//! | held | the end of the holding time | rising slowly, while the work uses what it gets |
//! | rising | repeated stalls | held below the rate of that window |

use runtime::Monotonic;

use super::{BELIEF, Tally};
use crate::mutant::{Mutant, planted};

/// The share of the bandwidth that all I/O together may take. The rest absorbs bursts and the file system's own writes.
const USED_PERCENT: u64 = 75;

/// Background work gets at least one of so many parts of that, however much is committed.
const SHARES: u64 = 4;

/// A rising limit grows by one of so many parts in each window, so the stalls that end the rise are short.
const RISE_PARTS: u64 = 64;

/// The same once it has passed the bandwidth that was learned, which was therefore wrong.
const FAST_RISE_PARTS: u64 = 8;

/// Stalls below so many bytes a second have another cause than the bandwidth.
const BANDWIDTH_MIN: u64 = 32_000_000;

/// A limit is given up when its saturated windows outnumber the others by so many.
const USELESS_WINDOWS_MAX: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Background {
    /// The learned bytes a second for all I/O.
    allowed: Option<u64>,
    /// Its value before the rise.
    held: Option<u64>,
    /// Until when that is held, or no new limit is tried.
    until: Monotonic,
    useless_windows: u32,
    previous: Tally,
}

impl Background {
    /// The limit, given the device's bandwidth from the settings.
    pub(super) fn bytes_per_s(&self, set: Option<u64>) -> Option<u64> {
        let allowed = set.map(|set| set / 100 * USED_PERCENT).or(self.allowed)?;
        // A consumer or follower that is behind must be able to gain on the producers.
        let to_catch_up = self.previous.rate(self.previous.appended_bytes) / 4 * 5;
        let least = if planted(Mutant::StarvesBackground) { 0 } else { to_catch_up.max(allowed / SHARES) };
        Some(allowed.saturating_sub(self.previous.rate(self.previous.written_bytes)).max(least))
    }

    pub(super) fn step(&mut self, now: Monotonic, last: Tally) {
        let is_used =
            self.bytes_per_s(None).is_some_and(|limit| last.rate(last.background_bytes) >= limit / 4 * 3);
        let previous = std::mem::replace(&mut self.previous, last);
        let total = |it: Tally| it.rate(it.written_bytes + it.background_bytes);
        let is_suspect = |it: Tally| {
            it.is_saturated()
                && total(it) >= BANDWIDTH_MIN
                && it.background_bytes * SHARES >= it.written_bytes
        };
        let is_too_much = match self.allowed {
            None => is_suspect(last) && is_suspect(previous),
            Some(_) => is_suspect(last) || (is_used && last.stalls >= 2),
        };
        if now < self.until {
            self.useless_windows = if last.is_saturated() {
                self.useless_windows + 1
            } else {
                self.useless_windows.saturating_sub(1)
            };
            if self.useless_windows >= USELESS_WINDOWS_MAX && !planted(Mutant::LimitsBackgroundInVain) {
                self.allowed = None;
            }
        } else if is_too_much {
            let allowed = total(last).max(BANDWIDTH_MIN) / 100 * USED_PERCENT;
            // Short stalls with another cause would otherwise lower it again and again.
            let least = self.held.filter(|_| !last.is_saturated()).unwrap_or(0);
            self.held = Some(allowed.max(least));
            (self.allowed, self.until, self.useless_windows) = (self.held, now + BELIEF[0], 0);
        } else if is_used && !planted(Mutant::NeverRaisesBackground) {
            let parts =
                if self.allowed > self.held.map(|held| held / 2 * 3) { FAST_RISE_PARTS } else { RISE_PARTS };
            self.allowed = self.allowed.map(|allowed| allowed + allowed / parts);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::device::WINDOW;
    use crate::mutant::plant;

    #[derive(Default)]
    struct Volume {
        model: Background,
        now: Monotonic,
    }

    impl Volume {
        /// Run greedy background work beside commits, with rates in MB/s. `noise` is stalled time in each window that the load does not cause.
        /// Returns the rate of the work, and the stalled time in thousandths.
        fn run(&mut self, bandwidth: u64, written: u64, noise: Duration) -> (u64, u128) {
            let (mut done, mut all_stalled) = (0, Duration::ZERO);
            for _ in 0..1_000 {
                let wanted = self.model.bytes_per_s(None).map_or(2_000, |limit| limit / 1_000_000);
                let got = wanted.min(bandwidth - written);
                let stalled = noise
                    .max(WINDOW * u32::try_from(100 * (wanted - got) / (wanted + written)).unwrap() / 100);
                let (written_bytes, background_bytes) = (written * 300_000, got * 300_000);
                let stalls = if stalled.is_zero() { 0 } else { 3 };
                self.now = self.now + WINDOW;
                self.model.step(
                    self.now,
                    Tally {
                        time: WINDOW,
                        written_bytes,
                        background_bytes,
                        stalls,
                        stalled,
                        ..Tally::default()
                    },
                );
                (done, all_stalled) = (done + got, all_stalled + stalled);
            }
            (done / 1_000, all_stalled.as_millis() / WINDOW.as_millis())
        }
    }

    fn limited() -> Volume {
        let mut volume = Volume::default();
        let (rate, stalled) = volume.run(131, 10, Duration::ZERO);
        assert!(rate >= 85 && stalled <= 3, "{rate} MB/s, {stalled} thousandths");
        volume
    }

    fn keeps_a_share() -> bool {
        limited().run(131, 100, Duration::ZERO).0 >= 20 && {
            let previous = Tally { time: WINDOW, written_bytes: 1 << 30, ..Tally::default() };
            Background { previous, ..Background::default() }.bytes_per_s(Some(1_600)) == Some(300)
        }
    }

    fn ignores_other_stalls() -> bool {
        Volume::default().run(3_000, 10, WINDOW / 4).0 >= 1_900 && limited().run(131, 10, WINDOW / 50).0 >= 85
    }

    fn notices_a_faster_device() -> bool {
        limited().run(1_000, 10, Duration::ZERO).0 >= 650
    }

    #[test]
    fn work_is_limited_only_where_it_stalls_commits() {
        assert_eq!(Volume::default().run(3_000, 10, Duration::ZERO), (2_000, 0));
        assert_eq!([keeps_a_share(), ignores_other_stalls(), notices_a_faster_device()], [true; 3]);
    }

    #[test]
    fn stalls_beside_little_work_set_no_limit() {
        let mut model = Background::default();
        let window = Tally {
            time: WINDOW,
            background_bytes: 1 << 20,
            stalls: 3,
            stalled: WINDOW / 2,
            ..Tally::default()
        };
        (1..4).for_each(|number| model.step(Monotonic(0) + WINDOW * number, window));
        assert_eq!(model.bytes_per_s(None), None);
    }

    #[test]
    fn a_reader_may_be_faster_than_the_producers() {
        let previous = Tally {
            time: Duration::from_secs(1),
            appended_bytes: 400,
            written_bytes: 900,
            ..Tally::default()
        };
        assert_eq!(Background { previous, ..Background::default() }.bytes_per_s(Some(1_300)), Some(500));
    }

    #[test]
    fn every_planted_bug_is_noticed() {
        let checks: [(Mutant, fn() -> bool); 3] = [
            (Mutant::StarvesBackground, keeps_a_share),
            (Mutant::LimitsBackgroundInVain, ignores_other_stalls),
            (Mutant::NeverRaisesBackground, notices_a_faster_device),
        ];
        for (mutant, holds) in checks {
            plant(Some(mutant));
            let is_noticed = !holds();
            plant(None);
            assert!(is_noticed, "{mutant:?}");
        }
    }
}
