//! Divides a shard's time between long work, which yields, and everything else (docs/internals/adr/0033-time-slices.md). Pure.

use std::time::Duration;

use crate::time::Monotonic;

/// Tasks that yield may run for at least this long in each turn. While other tasks are ready, they then pause for as long.
const SLICE_MIN: Duration = Duration::from_micros(200);

#[derive(Debug, Default)]
pub(crate) struct TimeSlices {
    left: Duration,
    paused_since: Option<Monotonic>,
}

impl TimeSlices {
    /// Begin a turn of the executor. Returns whether the paused tasks take part in it.
    pub(crate) fn begin_turn(&mut self, now: Monotonic, has_other_tasks: bool) -> bool {
        self.left = SLICE_MIN;
        let Some(since) =
            self.paused_since.take_if(|since| !has_other_tasks || now.since(*since) >= SLICE_MIN)
        else {
            return false;
        };
        // So they get at least a third of a saturated shard.
        self.left = SLICE_MIN.max(now.since(since) / 2);
        true
    }

    /// Note a poll that has yielded. Returns whether its task may continue in this turn; otherwise it is paused.
    pub(crate) fn note_yield(&mut self, started: Monotonic, now: Monotonic) -> bool {
        self.left = self.left.saturating_sub(now.since(started));
        if self.left.is_zero() {
            self.paused_since.get_or_insert(now);
        }
        !self.left.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of a second that long work gets, and its longest run in µs, if other tasks take `others_us` in each turn.
    fn share(piece_us: u64, others_us: u64) -> (u64, u64) {
        let (mut slices, mut now, mut worked, mut longest) = (TimeSlices::default(), 0, 0, 0);
        let at = |us: u64| Monotonic(us * 1_000);
        while now < 1_000_000 {
            let (mut runs, began) = (slices.begin_turn(at(now), others_us > 0) || now == 0, now);
            while runs {
                now += piece_us;
                runs = slices.note_yield(at(now - piece_us), at(now));
            }
            (worked, longest) = (worked + now - began, longest.max(now - began));
            now += others_us;
        }
        (100 * worked / now, longest)
    }

    #[test]
    fn long_work_takes_an_idle_shard_in_short_slices() {
        assert_eq!([share(1, 0), share(1_000, 0)], [(100, 200), (100, 1_000)]);
    }

    #[test]
    fn long_work_is_not_starved_on_a_saturated_shard() {
        assert_eq!([share(1, 10), share(1, 2_000)], [(50, 200), (33, 1_000)]);
    }
}
