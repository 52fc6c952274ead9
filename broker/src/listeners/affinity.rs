//! Decides when a connection moves to another shard. Pure: visits, CPU time and the clock go in, moves come out.
//!
//! A request for a partition of another shard costs two messages between cores. A connection avoids them by moving to the shard that gets most
//! of its requests. But it brings its own work along, such as receiving and validating. So a shard takes connections only while it is half idle,
//! a few at a time, and sends them back when it is saturated.

use std::time::Duration;

use runtime::Monotonic;

use crate::mutant::{Mutant, planted};

/// A connection is judged by its visits in at least this time...
const WINDOW: Duration = Duration::from_secs(1);

/// ... and at least this many of them.
const VISITS_MIN: u32 = 32;

/// The share of the visits, in percent, that a shard must have.
const MAJORITY_PERCENT: u64 = 75;

/// The pause after a move doubles from [`WINDOW`] up to this.
const PAUSE_MAX: Duration = Duration::from_secs(256);

/// The CPU use, in percent, up to which a shard takes connections...
const TAKES_PERCENT: u128 = 50;

/// ... and from which it sends them back.
const SHEDS_PERCENT: u128 = 90;

/// A shard measures its CPU use over at least this time. A measurement over more than the longer one says too little about the present.
const LOAD_PERIOD: Duration = Duration::from_millis(100);
const LOAD_PERIOD_MAX: Duration = Duration::from_secs(4);

/// The most connections that come to a shard or leave it between two measurements.
const MOVES_MAX: u32 = 2;

/// Where the requests of one connection go. It moves with the connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct Affinity {
    /// The shard that accepted the connection, while it is at another.
    home: Option<usize>,
    /// By shard, in this window.
    visits: Vec<u32>,
    total: u32,
    window_end: Monotonic,
    stays_until: Monotonic,
    pause: Duration,
}

impl Affinity {
    /// Note that a request has something for `shard`.
    pub(crate) fn visit(&mut self, shard: usize) {
        if self.visits.len() <= shard {
            self.visits.resize(shard + 1, 0);
        }
        self.visits[shard] = self.visits[shard].saturating_add(1);
        self.total = self.total.saturating_add(1);
    }

    /// The shard that the connection should move to from `here`, if any. `sheds` says whether this shard wants to lose a connection.
    pub(crate) fn wish(
        &mut self,
        here: usize,
        now: Monotonic,
        sheds: impl FnOnce() -> bool,
    ) -> Option<usize> {
        if self.total < VISITS_MIN || now < self.window_end {
            return None;
        }
        let is_first = self.window_end == Monotonic::default();
        let (busiest, visits) = self.visits.iter().copied().enumerate().max_by_key(|(_, visits)| *visits)?;
        let has_majority = u64::from(visits) * 100 >= u64::from(self.total) * MAJORITY_PERCENT
            || planted(Mutant::MovesWithoutMajority);
        self.visits.fill(0);
        (self.total, self.window_end) = (0, now + WINDOW);
        // The first visits may have come within a moment, as in a short-lived connection.
        if is_first {
            return None;
        }
        if self.home.is_some() && sheds() {
            return self.home;
        }
        (has_majority && busiest != here && now >= self.stays_until).then_some(busiest)
    }

    /// Note that the connection moves.
    pub(crate) fn note_move(&mut self, from: usize, to: usize, now: Monotonic) {
        self.home = Some(self.home.unwrap_or(from)).filter(|home| *home != to);
        if !planted(Mutant::MovesWithoutPause) {
            self.pause = (self.pause * 2).clamp(WINDOW, PAUSE_MAX);
        }
        self.stays_until = now + self.pause;
    }
}

/// How busy one shard is.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// The time of the last measurement, and the CPU time until then.
    measured: (Monotonic, Duration),
    percent: Option<u128>,
    moves: u32,
}

impl Load {
    /// Whether the shard takes one more connection, which is then counted.
    pub(crate) fn takes(&mut self, now: Monotonic, cpu_time: Duration) -> bool {
        self.allows(now, cpu_time, |percent| percent <= TAKES_PERCENT || planted(Mutant::MovesToBusyShard))
    }

    /// Whether the shard sends one more connection back, which is then counted.
    pub(crate) fn sheds(&mut self, now: Monotonic, cpu_time: Duration) -> bool {
        self.allows(now, cpu_time, |percent| percent >= SHEDS_PERCENT && !planted(Mutant::ShedsNoConnection))
    }

    fn allows(&mut self, now: Monotonic, cpu_time: Duration, rule: impl FnOnce(u128) -> bool) -> bool {
        let period = now.since(self.measured.0);
        if period >= LOAD_PERIOD {
            let percent = cpu_time.saturating_sub(self.measured.1).as_nanos() * 100 / period.as_nanos();
            // A shard that has hardly worked for a long time is idle whatever it did last.
            let is_valid = period <= LOAD_PERIOD_MAX || percent == 0;
            *self = Self { measured: (now, cpu_time), percent: is_valid.then_some(percent), moves: 0 };
        }
        let is_allowed = self.moves < MOVES_MAX && self.percent.is_some_and(rule);
        self.moves += u32::from(is_allowed);
        is_allowed
    }
}

#[cfg(test)]
#[path = "affinity_test.rs"]
mod tests;
