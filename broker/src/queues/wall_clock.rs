//! A shard's record of the steps of its wall clock, by which it finds the age of a timestamp.

use std::cell::{Cell, RefCell};

use queue_engine::Now;
use queue_types::{WallClock, WallTime};
use runtime::{Clock, Effects};

use crate::shard::services::ShardServices;

/// A reading that takes longer was interrupted, and is repeated.
const READING_US_MAX: u64 = 100;
const READINGS_MAX: usize = 8;

#[derive(Default)]
struct Watched {
    clock: RefCell<WallClock>,
    steps: Cell<u64>,
}

/// Read both clocks, and note any step since the last call. The first call is at the shard's start.
pub(crate) fn read<E: Effects>(shard: &ShardServices<E>) -> (Now, WallTime) {
    let (clock, watched) = (shard.effects.clock(), shard.extension(Watched::default));
    let reading = || (clock.now().0 / 1_000, clock.unix_us(), clock.now().0 / 1_000);
    let (before_us, wall_us, after_us) = (std::iter::repeat_with(reading).take(READINGS_MAX))
        .find(|(before, _, after)| after.saturating_sub(*before) <= READING_US_MAX)
        .unwrap_or_else(reading);
    let mut wall = watched.clock.borrow_mut();
    if wall.observe(before_us, wall_us, after_us).is_some() {
        watched.steps.update(|count| count + 1);
    }
    (Now { monotonic_us: before_us, wall_us }, wall.at(wall_us.div_euclid(1_000)))
}

pub(crate) fn now<E: Effects>(shard: &ShardServices<E>) -> WallTime {
    read(shard).1
}

/// How many steps this shard has noticed.
pub(crate) fn steps<E: Effects>(shard: &ShardServices<E>) -> u64 {
    shard.extension(Watched::default).steps.get()
}
