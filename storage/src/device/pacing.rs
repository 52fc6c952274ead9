//! Decides how far apart commit groups start (docs/internals/adr/0009-commit-pacing.md). Pure: time comes from the caller.
//!
//! A disk with an IOPS limit, or a machine with a CPU quota, runs at full speed until its budget is spent and then stalls until the next
//! period. Fewer and larger groups stay within the budget, which costs each append a fraction of a millisecond instead of the stall.
//!
//! | state | a window with | leads to |
//! |---|---|---|
//! | off | repeated stalls that leave a backlog, under many small writes | on trial, at the first interval |
//! | on trial | less throughput: the clients were waiting for each response | off, with a backoff |
//! | paced | a clearly different throughput | off |
//! | paced | no stall, and a write for each append | off |
//! | paced | repeated stalls, shorter than before the last step | on trial, at a longer interval |
//! | paced | stalls nearly as long as without pacing, three times in a row | off, with a backoff |
//! | paced | no repeated stalls for a while | paced at a shorter interval, and finally off |

use std::time::Duration;

use runtime::Monotonic;

use crate::mutant::{Mutant, planted};

/// The longest interval, unless a setting says otherwise.
const INTERVAL_MAX: Duration = Duration::from_millis(10);

/// The first interval is at least this long.
const INTERVAL_FIRST: Duration = Duration::from_micros(500);

/// Pacing ends when the interval has shrunk below this.
const INTERVAL_MIN: Duration = Duration::from_micros(250);

/// Decisions are made once in each window. It spans two periods of Linux's CPU quota.
const WINDOW: Duration = Duration::from_millis(200);

/// A stall takes at least this long, and [`STALL_FACTOR`] times as long as a typical write.
const STALL_MIN: Duration = Duration::from_millis(2);
const STALL_FACTOR: u32 = 8;

/// Writes that are further apart on average are a low load, which is never delayed.
const SPACING_MAX: Duration = Duration::from_micros(800);

/// Writes that are larger on average are limited by bandwidth, which pacing does not save.
const WRITE_BYTES_MAX: u64 = 32 << 10;

/// Pacing is given up after so many windows without an effect. A single long stall is counted in two.
const USELESS_WINDOWS_MAX: u32 = 3;

/// The interval shrinks after this long without repeated stalls.
const HOLD: Duration = Duration::from_secs(10);

/// The wait after an attempt that did not pay. It doubles each time, while the load stays the same.
const BACKOFF_FIRST: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(80);

/// The pacing of all commits to a device.
#[derive(Debug)]
pub(crate) struct Pacer {
    interval_max: Duration,
    pacing: Option<Pacing>,
    backoff: Option<Backoff>,
    window: Window,
    /// The window before, if it ran at the same interval.
    previous: Tally,
    /// A moving average of write times.
    typical: Duration,
    /// The end of the last stall. Whatever began before it was held up by the same stall.
    stalled_until: Monotonic,
    /// When the last write ended, and the bytes appended by then.
    last_write: (Monotonic, u64),
    recovery: Option<Recovery>,
}

/// A stall and as much time again after it. Clients that send at their own rate make up for the stall in that time. Clients that wait for
/// responses do not, and pacing would only slow them down.
#[derive(Debug, Clone, Copy)]
struct Recovery {
    start: Monotonic,
    appended_before: u64,
    end: Monotonic,
}

#[derive(Debug, Clone, Copy)]
struct Pacing {
    interval: Duration,
    /// The load and the stalls that started the pacing.
    unpaced_rate: u64,
    unpaced_stall: Duration,
    /// The stalls that caused the last step; `None` if the next step needs no proof that this one has helped.
    stall_before_step: Option<Duration>,
    /// Windows in a row in which pacing has not helped.
    useless_windows: u32,
    is_on_trial: bool,
    calm_since: Monotonic,
}

#[derive(Debug, Clone, Copy)]
struct Backoff {
    until: Monotonic,
    length: Duration,
    /// The load that it applies to.
    rate: u64,
}

#[derive(Debug, Default)]
struct Window {
    start: Monotonic,
    appended_before: u64,
    tally: Tally,
}

/// What happened in one or two windows.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    time: Duration,
    bytes: u64,
    appends: u32,
    writes: u32,
    stalls: u32,
    stalled: Duration,
    /// Of the recoveries that have ended.
    recovery_time: Duration,
    recovery_bytes: u64,
}

impl Tally {
    fn plus(self, other: Self) -> Self {
        Self {
            time: self.time + other.time,
            bytes: self.bytes + other.bytes,
            appends: self.appends.saturating_add(other.appends),
            writes: self.writes + other.writes,
            stalls: self.stalls + other.stalls,
            stalled: self.stalled + other.stalled,
            recovery_time: self.recovery_time + other.recovery_time,
            recovery_bytes: self.recovery_bytes + other.recovery_bytes,
        }
    }

    /// Appended bytes for each second.
    fn rate(self) -> u64 {
        per_second(self.bytes, self.time)
    }

    /// The same without the time of stalls, whose backlog may not have been appended yet.
    fn running_rate(self) -> u64 {
        per_second(self.bytes, self.running())
    }

    fn running(self) -> Duration {
        self.time.saturating_sub(self.stalled)
    }

    /// Whether clients with this throughput made up for the stalls. Also true if stalls follow each other too closely to tell.
    fn has_backlogs(self, rate: u64) -> bool {
        self.recovery_time.is_zero() || per_second(self.recovery_bytes, self.recovery_time) >= rate / 5 * 4
    }

    /// A stall lasts from the end of a budget to its renewal, so it gets shorter as the demand falls.
    fn mean_stall(self) -> Duration {
        self.stalled / self.stalls.max(1)
    }
}

fn per_second(bytes: u64, time: Duration) -> u64 {
    u64::try_from(u128::from(bytes) * 1_000_000 / time.as_micros().max(1)).unwrap_or(u64::MAX)
}

/// Whether a window can have the load that had this throughput.
fn is_same_load(window: Tally, rate: u64) -> bool {
    window.running_rate() >= rate / 5 * 3 && window.rate() <= (rate / 2).saturating_mul(3)
}

impl Default for Pacer {
    fn default() -> Self {
        Self {
            interval_max: INTERVAL_MAX,
            pacing: None,
            backoff: None,
            window: Window::default(),
            previous: Tally::default(),
            typical: Duration::ZERO,
            stalled_until: Monotonic::default(),
            last_write: (Monotonic::default(), 0),
            recovery: None,
        }
    }
}

impl Pacer {
    /// The least time between the starts of two groups; `None` if groups start at once.
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.pacing.map(|pacing| pacing.interval)
    }

    /// The interval to report: none after the load has ended, although only the next write decides that.
    pub(crate) fn interval_in_use(&self, now: Monotonic) -> Option<Duration> {
        self.interval().filter(|_| now.since(self.window.start) < 5 * WINDOW)
    }

    /// Limit the interval. Zero switches pacing off.
    pub(crate) fn limit(&mut self, interval_max: Duration) {
        self.interval_max = interval_max;
        self.pacing = self.pacing.filter(|pacing| pacing.interval <= interval_max);
    }

    pub(crate) const fn interval_max(&self) -> Duration {
        self.interval_max
    }

    pub(crate) const fn typical_write(&self) -> Duration {
        self.typical
    }

    /// Note appends to any logs.
    pub(crate) fn note_appends(&mut self, count: u64) {
        self.window.tally.appends =
            self.window.tally.appends.saturating_add(count.try_into().unwrap_or(u32::MAX));
    }

    /// Note a write that acknowledgements waited for. `appended` counts all bytes that were ever appended. Returns its stall, if any.
    pub(crate) fn note_write(
        &mut self,
        started: Monotonic,
        now: Monotonic,
        appended: u64,
    ) -> Option<Duration> {
        let stall = self.note_wait(started, now);
        // Limited, so that a stall does not pass for the new normal.
        let took = now.since(started).min(self.stall_min());
        self.typical = self.typical - self.typical / 32 + took / 32;
        self.window.tally.writes += 1;
        self.last_write = (now, appended);
        if let Some(recovery) = self.recovery.take_if(|recovery| recovery.end <= now) {
            self.window.tally.recovery_time += now.since(recovery.start);
            self.window.tally.recovery_bytes += appended - recovery.appended_before;
        }
        let time = now.since(self.window.start);
        if time >= WINDOW {
            let next = Window { start: now, appended_before: appended, tally: Tally::default() };
            let ended = std::mem::replace(&mut self.window, next);
            self.decide(now, Tally { time, bytes: appended - ended.appended_before, ..ended.tally });
        }
        stall
    }

    /// Note a wait that should have been short: a write, or the time by which a pause ended late.
    #[inline]
    pub(crate) fn note_wait(&mut self, from: Monotonic, now: Monotonic) -> Option<Duration> {
        let took = now.since(from.max(self.stalled_until));
        (took >= self.stall_min()).then(|| {
            self.stalled_until = now;
            let ((start, appended_before), end) = (self.last_write, now + took);
            self.recovery.get_or_insert(Recovery { start, appended_before, end }).end = end;
            let tally = &mut self.window.tally;
            tally.stalls += 1;
            tally.stalled += took;
            took
        })
    }

    fn stall_min(&self) -> Duration {
        STALL_MIN.max(self.typical * STALL_FACTOR)
    }

    fn decide(&mut self, now: Monotonic, last: Tally) {
        let (both, before) = (last.plus(self.previous), self.interval());
        self.pacing = match self.pacing {
            None => self.begin(now, last, both),
            Some(pacing) => self.adjust(now, pacing, last, both),
        };
        self.previous = last;
        if self.interval() != before {
            self.previous = Tally::default();
            tracing::debug!(interval = ?self.interval(), window = ?last, "commit pacing changed");
        }
    }

    fn begin(&mut self, now: Monotonic, last: Tally, both: Tally) -> Option<Pacing> {
        self.backoff = self.backoff.filter(|backoff| is_same_load(last, backoff.rate));
        let spacing = last.running() / last.writes;
        let is_busy = spacing <= SPACING_MAX || planted(Mutant::PacesLowLoad);
        let is_small = last.bytes / u64::from(last.writes) <= WRITE_BYTES_MAX;
        let has_backlogs = both.has_backlogs(last.rate().max(both.rate()));
        let is_throttled = both.stalls >= 2 && (has_backlogs || planted(Mutant::PacesWithoutBacklog));
        let may_try = self.backoff.is_none_or(|backoff| backoff.until <= now);
        // The spacing that the device has sustained, stalls included. The load may have begun or paused in either window.
        let sustained = (last.time / last.writes).min(both.time / both.writes);
        let interval = (sustained * 6 / 5).max(INTERVAL_FIRST).min(self.longest_interval(both));
        (is_throttled && is_busy && is_small && may_try && interval > spacing).then(|| Pacing {
            interval,
            // The last window alone may include the backlog of an earlier stall.
            unpaced_rate: last.rate().min(both.rate()),
            unpaced_stall: both.mean_stall(),
            stall_before_step: None,
            useless_windows: 0,
            is_on_trial: true,
            calm_since: now,
        })
    }

    fn adjust(&mut self, now: Monotonic, pacing: Pacing, last: Tally, both: Tally) -> Option<Pacing> {
        if !planted(Mutant::PacesAnyThroughput) {
            if pacing.is_on_trial && last.running_rate() < pacing.unpaced_rate / 20 * 17 {
                return self.give_up(now, pacing);
            }
            // An interval that merges next to nothing only limits the rate of a client that waits for each response.
            let saves_nothing = last.stalls == 0 && last.appends <= last.writes + last.writes / 32;
            if saves_nothing || !is_same_load(last, pacing.unpaced_rate) {
                return None;
            }
        }
        let pacing = Pacing { is_on_trial: false, ..pacing };
        // One more than to begin: a paced shard sees nearly every stall, because its pauses end late too.
        if both.stalls >= 3 {
            return self.step_up(now, Pacing { calm_since: now, ..pacing }, both);
        }
        let pacing = Pacing { useless_windows: 0, ..pacing };
        if now.since(pacing.calm_since) < HOLD || planted(Mutant::PacesForEver) {
            return Some(pacing);
        }
        let interval = pacing.interval * 7 / 8;
        let shorter = Pacing { interval, stall_before_step: None, calm_since: now, ..pacing };
        (interval >= INTERVAL_MIN).then_some(shorter)
    }

    /// React to stalls that go on in spite of the pacing.
    fn step_up(&mut self, now: Monotonic, pacing: Pacing, both: Tally) -> Option<Pacing> {
        let stall = both.mean_stall();
        let has_helped = pacing.stall_before_step.is_none_or(|before| stall <= before * 9 / 10);
        // A budget that lasted for a part of the time needs an interval that much longer.
        let shortfall = both.time.div_duration_f64(both.running().max(STALL_MIN));
        let interval = pacing.interval.mul_f64((shortfall * 1.2).max(1.4)).min(self.longest_interval(both));
        if has_helped && interval > pacing.interval {
            Some(Pacing { interval, stall_before_step: Some(stall), is_on_trial: true, ..pacing })
        } else if stall <= pacing.unpaced_stall * 3 / 4 || planted(Mutant::PacesInVain) {
            Some(Pacing { useless_windows: 0, ..pacing })
        } else if pacing.useless_windows + 1 < USELESS_WINDOWS_MAX {
            Some(Pacing { useless_windows: pacing.useless_windows + 1, ..pacing })
        } else {
            self.give_up(now, pacing)
        }
    }

    /// A longer interval would cost about as much as the stalls that it avoids.
    fn longest_interval(&self, tally: Tally) -> Duration {
        self.interval_max.min(tally.mean_stall() / 3)
    }

    fn give_up(&mut self, now: Monotonic, pacing: Pacing) -> Option<Pacing> {
        let length = self.backoff.map_or(BACKOFF_FIRST, |backoff| BACKOFF_MAX.min(backoff.length * 2));
        self.backoff = Some(Backoff { until: now + length, length, rate: pacing.unpaced_rate });
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds a pacer with writes of 100 µs.
    #[derive(Default)]
    struct Driver {
        pacer: Pacer,
        now: Monotonic,
        appended: u64,
    }

    impl Driver {
        /// Run for so many periods of 100 ms, in each of which 250 writes and one stall carry `bytes`.
        fn run(&mut self, periods: u32, bytes: u64, stall_ms: u64) -> Option<Duration> {
            let stall = Duration::from_millis(stall_ms);
            let spacing = Duration::from_millis(100 - stall_ms) / 250;
            for number in 0..periods * 250 {
                let extra = if number % 250 == 125 { stall } else { Duration::ZERO };
                self.appended += bytes * u64::try_from((spacing + extra).as_micros()).unwrap() / 100_000;
                self.pacer.note_appends(2);
                self.pacer.note_write(self.now, self.now + Duration::from_micros(100) + extra, self.appended);
                self.now = self.now + spacing + extra;
            }
            self.pacer.interval()
        }
    }

    fn paced() -> Driver {
        let mut driver = Driver::default();
        assert_eq!(driver.run(3, 250_000, 10).map(|it| it.as_micros() / 100), Some(5));
        assert!(driver.run(10, 250_000, 0).is_some());
        driver
    }

    #[test]
    fn pacing_ends_some_time_after_the_stalls() {
        let mut driver = paced();
        assert!(driver.run(300, 250_000, 0).is_some());
        assert_eq!(driver.run(500, 250_000, 0), None);
    }

    #[test]
    fn pacing_ends_at_once_with_another_load() {
        for bytes in [100_000, 500_000] {
            assert_eq!(paced().run(5, bytes, 0), None);
        }
    }

    #[test]
    fn a_single_stall_changes_nothing() {
        for mut driver in [Driver::default(), paced()] {
            let before = driver.run(10, 250_000, 0);
            driver.run(1, 250_000, 60);
            assert_eq!(driver.run(10, 250_000, 0), before);
        }
    }

    #[test]
    fn an_idle_shard_reports_no_interval() {
        let Driver { pacer, now, .. } = paced();
        assert!(pacer.interval_in_use(now).is_some());
        assert_eq!(pacer.interval_in_use(now + Duration::from_secs(1)), None);
    }

    #[test]
    fn large_writes_are_not_paced() {
        assert_eq!(Driver::default().run(3, 250 << 16, 10), None);
    }
}
