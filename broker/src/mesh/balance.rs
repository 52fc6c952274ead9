//! Decides when a partition moves to another shard. Pure: CPU use, the work of partitions and the clock go in, moves come out.
//!
//! A move pauses its partition for some milliseconds and starts a leader epoch, so it is made only for a shard that stays nearly saturated, and
//! only if it clearly lowers the highest load. A partition's part of its shard's CPU time is estimated from its share of the appends and reads.

use std::collections::BTreeMap;
use std::time::Duration;

use replication::lane::PartitionKey;
use runtime::Monotonic;

use crate::mutant::{Mutant, planted};

/// How often the shards are measured.
pub(crate) const PERIOD: Duration = Duration::from_secs(5);

/// The CPU use, in percent, from which a shard is overloaded.
pub(crate) const HOT_PERCENT: u64 = 80;

/// For how many periods in a row it must be.
const HOT_PERIODS: u32 = 3;

/// By how many percentage points a move must lower the higher load of its two shards.
const GAIN_MIN: u64 = 10;

/// A partition that has moved, or failed to, stays for this long. The time doubles whenever it moves again within twice that time.
const STAY_MIN: Duration = Duration::from_secs(60);
const STAY_MAX: Duration = Duration::from_secs(3600);

/// One shard in one period.
#[derive(Debug, Clone, Default)]
pub(crate) struct ShardLoad {
    pub(crate) cpu_percent: u64,
    /// The work of its partitions. Needed only from [`HOT_PERCENT`] on.
    pub(crate) work: Vec<(PartitionKey, u64)>,
}

/// The balancer of one broker.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    /// By shard, the periods in a row in which it was overloaded.
    hot_periods: Vec<u32>,
    /// When partitions last moved, and how long they stay.
    stays: BTreeMap<PartitionKey, (Monotonic, Duration)>,
}

impl Balancer {
    /// Take in one period. Return the partition to move, if any, and its new shard.
    pub(crate) fn step(
        &mut self,
        loads: &[ShardLoad],
        now: Monotonic,
        may_move: impl Fn(PartitionKey) -> bool,
    ) -> Option<(PartitionKey, usize)> {
        self.hot_periods.resize(loads.len(), 0);
        for (periods, load) in self.hot_periods.iter_mut().zip(loads) {
            *periods = if load.cpu_percent >= HOT_PERCENT { periods.saturating_add(1) } else { 0 };
        }
        self.stays.retain(|_, (moved, stay)| now.since(*moved) < *stay * 2);
        let (coldest, cold) = loads.iter().map(|load| load.cpu_percent).enumerate().min_by_key(|it| it.1)?;
        let periods_min = if planted(Mutant::BalancesBursts) { 1 } else { HOT_PERIODS };
        let hot = loads.iter().zip(&self.hot_periods).filter(|(_, periods)| **periods >= periods_min);
        let is_free = |key| self.stays.get(&key).is_none_or(|(moved, stay)| now.since(*moved) >= *stay);
        let (key, _) = hot
            .flat_map(|(load, _)| gains(load, cold))
            .filter(|(key, gain)| *gain >= GAIN_MIN && may_move(*key) && is_free(*key))
            .max_by_key(|(key, gain)| (*gain, *key))?;
        // The loads have to be measured again.
        self.hot_periods.fill(0);
        let stay = self.stays.get(&key).map_or(STAY_MIN, |(_, stay)| (*stay * 2).min(STAY_MAX));
        self.stays
            .insert(key, (now, if planted(Mutant::BalancesWithoutStay) { Duration::ZERO } else { stay }));
        Some((key, coldest))
    }
}

/// By how much the move of each partition to a shard with the load `cold` would lower the higher of the two loads.
fn gains(hot: &ShardLoad, cold: u64) -> impl Iterator<Item = (PartitionKey, u64)> {
    let total = hot.work.iter().map(|(_, work)| work).sum::<u64>().max(1);
    hot.work.iter().map(move |(key, work)| {
        let part = hot.cpu_percent * work / total;
        let target = if planted(Mutant::BalancesBlindly) { 0 } else { cold + part };
        (*key, part.min(hot.cpu_percent.saturating_sub(target)))
    })
}

#[cfg(test)]
#[path = "balance_test.rs"]
mod tests;
