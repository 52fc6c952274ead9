//! Finds the age of a timestamp although the wall clock has been stepped.
//!
//! After a step there are two clocks: the current one, and the former one as it would have continued. A timestamp may come from either,
//! and is compared with the nearest. Its own clock has already passed it, so a faster one is never nearer: the age is never too high.

/// Smaller changes are errors of measurement.
const STEP_MIN_US: u64 = 1000;
const FORMER_MAX: usize = 16;
/// How long after a step other machines may still follow the former clock.
const GRACE_MS: i64 = 24 * 60 * 60 * 1000;

#[derive(Debug, Clone, Copy)]
struct Former {
    /// How far it is ahead of the current clock.
    ahead_us: i64,
    /// It also stands for merged clocks that are up to this much faster.
    spread_us: i64,
    /// Its time when the step was noticed.
    left_at_ms: i64,
}

impl Former {
    const fn fastest_us(&self) -> i64 {
        self.ahead_us.saturating_add(self.spread_us)
    }
}

/// One moment, on the current wall clock and on the former ones.
#[derive(Debug, Clone, Default)]
pub struct WallTime {
    /// Milliseconds since 1970 on the current clock.
    pub unix_ms: i64,
    former: Vec<Former>,
}

impl WallTime {
    /// A time on a clock without steps.
    #[must_use]
    pub const fn new(unix_ms: i64) -> Self {
        Self { unix_ms, former: Vec::new() }
    }

    /// The time on the clock that a timestamp was taken from.
    #[must_use]
    #[inline]
    pub fn for_timestamp(&self, timestamp: i64) -> i64 {
        self.nearest(timestamp, GRACE_MS)
    }

    /// The same for a due time, which may have been computed long before.
    #[must_use]
    pub fn for_due_time(&self, due: i64) -> i64 {
        self.nearest(due, i64::MAX)
    }

    #[inline]
    fn nearest(&self, time: i64, grace_ms: i64) -> i64 {
        let ahead_by = |us: i64| self.unix_ms.saturating_add(us.div_euclid(1000));
        (self.former.iter().filter(|it| time.saturating_sub(it.left_at_ms) <= grace_ms))
            .map(|it| time.max(ahead_by(it.ahead_us)).min(ahead_by(it.fastest_us())))
            .fold(self.unix_ms, |a, b| std::cmp::min_by_key(a, b, |&now| (now.abs_diff(time), now)))
    }
}

/// Notices the steps of a wall clock by comparing it with the monotonic clock.
#[derive(Debug, Default)]
pub struct WallClock {
    /// Wall time minus monotonic time.
    offset_us: Option<i64>,
    former: Vec<Former>,
}

impl WallClock {
    /// Take a reading of the wall clock that lies between two of the monotonic clock. Returns the size of a new step.
    pub fn observe(&mut self, before_us: u64, wall_us: i64, after_us: u64) -> Option<i64> {
        let offset_us = wall_us.saturating_sub_unsigned(before_us);
        let step_us = offset_us.saturating_sub(*self.offset_us.get_or_insert(offset_us));
        if step_us.unsigned_abs() < STEP_MIN_US + after_us.saturating_sub(before_us) {
            return None;
        }
        self.offset_us = Some(offset_us);
        self.former.push(Former {
            ahead_us: 0,
            spread_us: 0,
            left_at_ms: wall_us.saturating_sub(step_us) / 1000,
        });
        self.former.iter_mut().for_each(|it| it.ahead_us = it.ahead_us.saturating_sub(step_us));
        if self.former.len() > FORMER_MAX {
            self.merge_closest();
        }
        Some(step_us)
    }

    fn merge_closest(&mut self) {
        let former = &mut self.former;
        former.sort_by_key(|it| it.ahead_us);
        let gap = |&at: &usize| former[at].fastest_us().abs_diff(former[at - 1].ahead_us);
        if let Some(at) = (1..former.len()).min_by_key(gap) {
            let faster = former.remove(at);
            let kept = &mut former[at - 1];
            kept.spread_us = kept.spread_us.max(faster.fastest_us().saturating_sub(kept.ahead_us));
            kept.left_at_ms = kept.left_at_ms.max(faster.left_at_ms);
        }
    }

    /// The moment at which the current clock shows `unix_ms`.
    #[must_use]
    pub fn at(&self, unix_ms: i64) -> WallTime {
        WallTime { unix_ms, former: self.former.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    /// A clock that was wrong by each of these amounts in turn.
    fn stepped(errors_ms: &[i64]) -> WallClock {
        let mut clock = WallClock::default();
        for error in errors_ms {
            clock.observe(0, (START + error) * 1000, 0);
        }
        clock
    }

    #[test]
    fn a_recent_timestamp_of_either_clock_has_its_true_age() {
        for step in [HOUR, -HOUR, 1001, -1001] {
            let now = stepped(&[0, step]).at(START + step + 500);
            assert_eq!([START, START + step].map(|it| now.for_timestamp(it) - it), [500, 500]);
        }
    }

    #[test]
    fn no_age_is_too_high_after_any_number_of_steps() {
        let errors = Vec::from_iter((0..60).map(|n| n * n * 7919 % 100_003 - 50_000));
        for count in 1..=errors.len() {
            let clock = stepped(&errors[..count]);
            assert!(clock.former.len() <= FORMER_MAX);
            for age in [0, 1, 700, 30_000, HOUR, 100 * HOUR] {
                let now = clock.at(START + errors[count - 1] + age);
                for timestamp in errors[..count].iter().map(|error| START + error) {
                    assert!(now.for_timestamp(timestamp) - timestamp <= age, "{count} steps, age {age}");
                }
            }
        }
    }

    #[test]
    fn a_step_does_not_affect_timestamps_from_a_day_later() {
        let (now, time) = (stepped(&[0, HOUR]).at(START + 30 * HOUR), START + 25 * HOUR);
        assert_eq!((now.for_timestamp(time), now.for_due_time(time)), (now.unix_ms, now.unix_ms - HOUR));
        assert_eq!([i64::MIN, i64::MAX].map(|it| now.unix_ms - now.for_timestamp(it)), [HOUR, 0]);
    }

    #[test]
    fn a_pause_between_the_readings_is_not_a_step() {
        let mut clock = stepped(&[0]);
        assert_eq!(clock.observe(10, START * 1000 + 50_000, 50_001), None);
        assert_eq!(clock.observe(60_000, START * 1000 + 62_000, 60_001), Some(2000));
    }
}
