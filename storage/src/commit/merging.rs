//! Decides whether the next journal entry waits for the clients that were just acknowledged (docs/internals/adr/0013-merged-commits.md).
//! Pure: time comes from the caller.
//!
//! Clients that send their next request when they get a response split into groups that take turns, and each group costs a write.
//! Waiting for all of them merges the groups. It is kept only while measurements show that it costs little or no throughput.
//!
//! | state | event | leads to |
//! |---|---|---|
//! | off | two windows of many small entries, after the backoff | on, with their throughput as the baseline |
//! | on | the awaited appends keep coming too late, and few are from coordinators | off, with a long backoff |
//! | on | most appends are from coordinators, and a producer or follower appends | on, but the next entry does not wait |
//! | on | the throughput since the start is too far below the baseline, or nothing is gained | off, with a backoff |
//! | on | five seconds have passed | off, to measure the baseline again |
//! | any | a pause in the load, or commit pacing | off, without a backoff |

use std::ops::RangeInclusive;
use std::time::Duration;

use runtime::Monotonic;

use crate::AppendOrigin;
use crate::mutant::{Mutant, planted};

/// An entry waits at most this long, and at most [`WAIT_WRITES`] times as long as a typical write.
const WAIT_MAX: Duration = Duration::from_millis(1);
const WAIT_WRITES: u32 = 5;

/// Throughput is compared in windows of this length, which is the period of Linux's CPU quota.
const WINDOW: Duration = Duration::from_millis(100);

/// A window that stays open for this long means that the load has paused.
const PAUSE: Duration = Duration::from_millis(300);

/// Merging is tried from this many entries a second on. A lower load is never delayed.
const ENTRY_RATE_MIN: u64 = 1_250;

/// The appends in an average entry for which merging is tried. Larger groups have little to gain.
const GROUP_SIZES: RangeInclusive<u64> = 2..=32;

/// Merging ends at once when this many more waits have timed out than succeeded.
const STRIKES_MAX: u32 = 4;

/// For this long, noise could explain a small loss of throughput.
const TRIAL: Duration = Duration::from_millis(300);

/// How long a baseline is used.
const PHASE_MAX: Duration = Duration::from_secs(5);

/// Earlier failures are forgotten once merging has paid for this long.
const PROVEN: Duration = Duration::from_secs(1);

/// The backoff starts at one window. It grows fast after a clear loss, and slowly when nothing was gained.
const BACKOFF_FAST: u32 = 4;
const BACKOFF_SLOW: u32 = 2;
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The merging of one journal's entries.
#[derive(Debug, Default)]
pub(crate) struct Merger {
    phase: Option<Phase>,
    window_start: Monotonic,
    window: Tally,
    /// The window before, if it had many small entries without merging.
    previous: Option<Tally>,
    backoff: Duration,
    retry_at: Monotonic,
    /// A moving average of write times.
    typical: Duration,
    /// Appends since the last entry was started.
    pending: u64,
    /// Some of them did not come from a coordinator.
    has_other: bool,
}

/// A stretch of time with merging.
#[derive(Debug)]
struct Phase {
    baseline: Tally,
    /// The windows that have ended, and the latest one.
    tally: Tally,
    last: Tally,
    /// Acknowledged appends whose successors have not come yet, and how long the next entry waits for them.
    awaited: u64,
    deadline: Monotonic,
    strikes: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    time: Duration,
    appends: u64,
    entries: u64,
    timeouts: u64,
    /// The appends that came from coordinators.
    coordinated: u64,
}

impl Tally {
    fn plus(self, other: Self) -> Self {
        Self {
            time: self.time + other.time,
            appends: self.appends + other.appends,
            entries: self.entries + other.entries,
            timeouts: self.timeouts + other.timeouts,
            coordinated: self.coordinated + other.coordinated,
        }
    }

    fn per_second(self, count: u64) -> u64 {
        u64::try_from(u128::from(count) * 1_000_000 / self.time.as_micros().max(1)).unwrap_or(u64::MAX)
    }

    fn has_many_small_entries(self) -> bool {
        let is_busy = self.per_second(self.entries) >= ENTRY_RATE_MIN || planted(Mutant::MergesLowLoad);
        is_busy && GROUP_SIZES.contains(&(self.appends / self.entries.max(1)))
    }
}

impl Phase {
    /// Whether most appends come from coordinators, as offset commits do.
    const fn is_coordinated(&self) -> bool {
        self.last.coordinated * 4 >= self.last.appends * 3
    }

    /// Whether the clients seem to send at their own rate. Those of coordinators are often late even if they wait for responses, because each
    /// has its own connection. Only their throughput tells.
    fn has_open_load(&self) -> bool {
        self.strikes >= STRIKES_MAX && !self.is_coordinated() && !planted(Mutant::MergesOpenLoad)
    }

    /// The factor for the backoff if merging does not pay.
    fn failure(&self) -> Option<u32> {
        let (with, without) = (self.tally, self.baseline);
        let percent =
            |it: Tally| it.per_second(it.appends) * 100 / without.per_second(without.appends).max(1);
        // Clients that send at their own rate keep their throughput too, but they miss the deadlines.
        let is_punctual = with.timeouts * 8 <= with.entries;
        let saves_writes = with.appends * without.entries * 4 >= without.appends * with.entries * 5;
        let halves_writes = with.appends * without.entries >= without.appends * with.entries * 2;
        let others = |it: Tally| it.per_second(it.appends.saturating_sub(it.coordinated));
        let spares_others = others(with) * 10 >= others(without) * 9;
        match percent(with) {
            _ if planted(Mutant::MergesAnyThroughput) => None,
            ..80 => Some(BACKOFF_FAST),
            _ if percent(self.last) < 70 => Some(BACKOFF_SLOW),
            _ if with.time < TRIAL => None,
            105.. => None,
            95.. if is_punctual && saves_writes => None,
            // What one shard saves often raises the throughput of other shards instead of its own.
            90.. if self.is_coordinated() && halves_writes && spares_others => None,
            _ => Some(BACKOFF_SLOW),
        }
    }
}

impl Merger {
    /// Whether entries are written one at a time.
    pub(crate) const fn is_on(&self) -> bool {
        self.phase.is_some()
    }

    /// Until when the next entry has to wait, if at all.
    pub(crate) fn holds_until(&self, now: Monotonic) -> Option<Monotonic> {
        let phase = self.phase.as_ref()?;
        (phase.awaited > 0 && now < phase.deadline && !self.is_urgent()).then_some(phase.deadline)
    }

    /// Whether a producer or follower would have to wait for the clients of coordinators.
    fn is_urgent(&self) -> bool {
        self.has_other
            && self.phase.as_ref().is_some_and(Phase::is_coordinated)
            && !planted(Mutant::MergesProducerWithCommits)
    }

    /// Count appends. Return whether they end the wait of the next entry.
    pub(crate) fn note_appends(&mut self, count: u64, origin: AppendOrigin) -> bool {
        self.pending += count;
        if origin == AppendOrigin::Coordinator {
            self.window.coordinated += count;
        } else {
            self.has_other |= count > 0;
        }
        let Some(phase) = self.phase.as_mut().filter(|phase| phase.awaited > 0) else { return false };
        phase.awaited = phase.awaited.saturating_sub(count);
        phase.awaited == 0 || self.is_urgent()
    }

    /// Note that an entry starts. Return its appends, for [`Merger::note_acknowledged`].
    pub(crate) fn note_started(&mut self) -> u64 {
        if let Some(phase) = &mut self.phase {
            let is_late = std::mem::take(&mut phase.awaited) > 0;
            phase.strikes = if is_late { phase.strikes + 1 } else { phase.strikes.saturating_sub(1) };
            self.window.timeouts += u64::from(is_late);
        }
        self.has_other = false;
        std::mem::take(&mut self.pending)
    }

    /// Note that an entry with `appends`, begun at `started`, has been acknowledged. The next one waits at most `limit`.
    pub(crate) fn note_acknowledged(
        &mut self,
        appends: u64,
        started: Monotonic,
        now: Monotonic,
        limit: Duration,
    ) {
        self.window.time = now.since(self.window_start);
        if limit.is_zero() || self.window.time >= PAUSE {
            *self =
                Self { window_start: now, typical: self.typical, pending: self.pending, ..Self::default() };
            return;
        }
        self.typical = (self.typical * 15 + now.since(started).min(WAIT_MAX)) / 16;
        self.window.appends += appends;
        self.window.entries += 1;
        if self.phase.as_ref().is_some_and(Phase::has_open_load) {
            self.give_up(now, BACKOFF_FAST);
        } else if self.window.time >= WINDOW {
            self.end_window(now);
        }
        if let Some(phase) = &mut self.phase {
            phase.awaited += appends;
            phase.deadline = now + (self.typical * WAIT_WRITES).min(WAIT_MAX).min(limit);
        }
    }

    fn end_window(&mut self, now: Monotonic) {
        let window = std::mem::take(&mut self.window);
        self.window_start = now;
        let Some(phase) = &mut self.phase else {
            let window = Some(window).filter(|window| window.has_many_small_entries());
            if let (Some(previous), Some(window)) = (std::mem::replace(&mut self.previous, window), window)
                && now >= self.retry_at
            {
                let baseline = previous.plus(window);
                self.previous = None;
                self.phase = Some(Phase {
                    baseline,
                    tally: Tally::default(),
                    last: window,
                    awaited: 0,
                    deadline: now,
                    strikes: 0,
                });
            }
            return;
        };
        (phase.tally, phase.last) = (phase.tally.plus(window), window);
        if let Some(factor) = phase.failure() {
            self.give_up(now, factor);
        } else if phase.tally.time >= PHASE_MAX {
            self.phase = None;
        } else if phase.tally.time >= PROVEN {
            self.backoff = Duration::ZERO;
        }
    }

    /// End the phase, and multiply the backoff by `factor`.
    fn give_up(&mut self, now: Monotonic, factor: u32) {
        self.backoff = (self.backoff.max(WINDOW) * factor).min(BACKOFF_MAX);
        if !planted(Mutant::MergesWithoutBackoff) {
            self.retry_at = now + self.backoff;
        }
        (self.phase, self.window, self.window_start) = (None, Tally::default(), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_micros(500);

    /// The share of a minute with merging, if every wait times out. Each step has twenty appends without merging, of which `others` are not from
    /// coordinators. With merging, an entry takes `steps`, and each step has the appends given by `merged`.
    fn merged_percent(others: u64, steps: u32, merged: (u64, u64)) -> u32 {
        let (mut merger, mut now, mut steps_on) = (Merger::default(), Monotonic::default(), 0);
        while now < Monotonic::default() + STEP * 120_000 {
            let (steps, (count, others)) = if merger.is_on() { (steps, merged) } else { (1, (20, others)) };
            steps_on += if merger.is_on() { steps } else { 0 };
            // Not through `note_appends`, which would end the wait before its deadline.
            merger.window.coordinated += (count - others) * u64::from(steps);
            merger.note_started();
            now = now + STEP * steps;
            merger.note_acknowledged(count * u64::from(steps), Monotonic(now.0 - 200_000), now, WAIT_MAX);
        }
        steps_on / 1_200
    }

    #[test]
    fn late_clients_are_merged_only_if_they_are_those_of_coordinators() {
        assert!(merged_percent(20, 3, (30, 30)) < 5);
        assert!(merged_percent(0, 3, (30, 0)) > 90);
    }

    #[test]
    fn coordinators_may_lose_a_tenth_of_their_throughput_for_half_the_writes() {
        assert!(merged_percent(0, 3, (19, 0)) > 90);
        assert!(merged_percent(4, 3, (19, 4)) > 90);
        assert!(merged_percent(0, 3, (17, 0)) < 10, "too slow");
        assert!(merged_percent(0, 2, (19, 0)) < 10, "too many writes");
        assert!(merged_percent(4, 3, (19, 3)) < 10, "too slow for producers");
    }
}
