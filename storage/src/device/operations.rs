//! Decides whether a device has enough operations for a journal on each shard. Pure.
//!
//! | state | two windows in a row with | lead to |
//! |---|---|---|
//! | shared | more writes or bytes than a rate-limited volume allows, without a stall | spare |
//! | spare | writes that take much longer than they did while shared | shared, with a backoff |

use std::time::Duration;

use runtime::Monotonic;

use super::{BELIEF, Tally};
use crate::mutant::{Mutant, planted};

/// One journal is near its limit at either of these rates.
const FAST_WRITES_PER_S: u64 = 8_000;
const FAST_BYTES_PER_S: u64 = 400_000_000;

/// With a set limit, each shard needs this many operations a second for a journal of its own.
const OPERATIONS_PER_SHARD: u64 = 10_000;

/// Writes that take this many times as long are queueing at the device.
const SLOWDOWN_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Operations {
    /// Operations a second, from the settings.
    pub(super) set: Option<u64>,
    pub(super) shards: u64,
    /// While they are spare: the mean time of a write before.
    shared_write: Option<Duration>,
    retry_at: Monotonic,
    backoff: Duration,
    previous: Tally,
}

impl Operations {
    pub(super) fn are_spare(&self) -> bool {
        self.set.map_or(self.shared_write.is_some(), |set| set >= self.shards * OPERATIONS_PER_SHARD)
    }

    /// The least time between two entries. It leaves half of a set limit to the segments and the file system.
    pub(super) fn entry_spacing_ns(&self) -> u64 {
        self.set.filter(|_| !self.are_spare()).map_or(0, |set| 2_000_000_000 / set.max(1))
    }

    pub(super) fn step(&mut self, now: Monotonic, last: Tally) {
        let both = [std::mem::replace(&mut self.previous, last), last];
        let is_fast = |it: &Tally| {
            it.stalls == 0
                && (it.rate(it.writes) >= FAST_WRITES_PER_S || it.rate(it.written_bytes) >= FAST_BYTES_PER_S)
        };
        let may_try = now >= self.retry_at || planted(Mutant::RetriesOwnJournalsAtOnce);
        match self.shared_write {
            None if may_try && both.iter().all(is_fast) => self.shared_write = Some(last.mean_write()),
            Some(_) if planted(Mutant::KeepsOwnJournals) => {}
            Some(before) if both.iter().all(|it| it.mean_write() > before * SLOWDOWN_MAX) => {
                self.backoff = (self.backoff * 2).clamp(BELIEF[0], BELIEF[1]);
                (self.shared_write, self.retry_at) = (None, now + self.backoff);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::WINDOW;
    use crate::mutant::plant;

    /// The percentage of the time in which 64 busy shards have their own journals, on a device with this limit and latency.
    fn independent_percent(limit: u64, latency_us: u64) -> u64 {
        let (mut model, mut now, mut windows) = (Operations::default(), Monotonic::default(), 0);
        for _ in 0..2_000 {
            let in_flight: u32 = if model.are_spare() { 128 } else { 2 };
            let writes = limit.min(u64::from(in_flight) * 1_000_000 / latency_us) * 3 / 10;
            now = now + WINDOW;
            model.step(now, Tally { time: WINDOW, writes, writing: WINDOW * in_flight, ..Tally::default() });
            windows += u64::from(model.are_spare());
        }
        windows / 20
    }

    #[test]
    fn shards_are_independent_only_where_the_device_keeps_up() {
        for (limit, latency_us, percent) in
            [(3_000, 1_000, 0), (3_000, 100, 0), (16_000, 100, 0), (800_000, 100, 99)]
        {
            assert_eq!(independent_percent(limit, latency_us), percent, "{limit}/s, {latency_us} µs");
        }
    }

    #[test]
    fn a_set_limit_decides_at_once() {
        let with = |set| Operations { set: Some(set), shards: 4, ..Operations::default() };
        assert_eq!((with(4_000).are_spare(), with(4_000).entry_spacing_ns()), (false, 500_000));
        assert_eq!((with(40_000).are_spare(), with(40_000).entry_spacing_ns()), (true, 0));
    }

    #[test]
    fn every_planted_bug_is_noticed() {
        for mutant in [Mutant::KeepsOwnJournals, Mutant::RetriesOwnJournalsAtOnce] {
            plant(Some(mutant));
            let percent = independent_percent(16_000, 100);
            plant(None);
            assert!(percent > 0, "{mutant:?}");
        }
    }
}
