//! Divides the broker's read cache by max-min fairness. Pure.
//!
//! The sizes never add up to more than the total. Each cache gets what it needs, or at least an equal share.

use storage::CacheUsage;

use super::CACHED_APPENDS_MAX;

/// A cache needs free space for the appends of so many intervals, at their recent peak.
const INTERVALS_AHEAD: u64 = 8;

/// The peak falls by this part in each interval. Otherwise memory would move back and forth with each burst.
const PEAK_DECAY: u64 = 64;

/// An unused cache keeps this part of an equal share.
const KEPT_PART: u64 = 8;

#[derive(Debug)]
pub(super) struct Division {
    total: u64,
    appends: Vec<Appends>,
}

#[derive(Debug)]
struct Appends {
    so_far: u64,
    peak: u64,
}

impl Division {
    /// `None` if there is nothing to divide.
    pub(super) fn new(caches: &[CacheUsage]) -> Option<Self> {
        let total = sum(caches.iter().map(|it| it.size));
        let appends = caches.iter().map(|it| Appends { so_far: it.appended, peak: 0 }).collect();
        (caches.len() > 1 && (1..u64::MAX).contains(&total)).then_some(Self { total, appends })
    }

    pub(super) fn unassigned(&self, caches: &[CacheUsage]) -> u64 {
        let assigned = sum(caches.iter().map(|it| it.size));
        debug_assert!(assigned <= self.total, "caches have {assigned} bytes of {}", self.total);
        self.total.saturating_sub(assigned)
    }

    /// The part of [`CACHED_APPENDS_MAX`] that goes with a cache of this size.
    pub(super) fn appends_max(&self, size: u64) -> u64 {
        scaled(size, CACHED_APPENDS_MAX, self.total)
    }

    /// End an interval. Returns the index and the new size of each cache that changes, with those that shrink first.
    pub(super) fn changes(&mut self, caches: &[CacheUsage]) -> Vec<(usize, u64)> {
        let (total, kept) = (self.total, self.total / caches.len() as u64 / KEPT_PART);
        let needs = Vec::from_iter(caches.iter().zip(&mut self.appends).map(|(cache, appends)| {
            let added = cache.appended - std::mem::replace(&mut appends.so_far, cache.appended);
            appends.peak = added.max(appends.peak - appends.peak.div_ceil(PEAK_DECAY));
            let for_appends = cache.appends + INTERVALS_AHEAD * appends.peak;
            // Reads have no rate, so they may double in each interval.
            (for_appends + 2 * cache.reads).max(scaled(for_appends, total, CACHED_APPENDS_MAX)).max(kept)
        }));
        let mut changes = Vec::from_iter(divide(total, &needs).enumerate());
        changes.retain(|&(index, size)| size != caches[index].size);
        changes.sort_by_key(|&(index, size)| size > caches[index].size);
        changes
    }
}

/// Cut the largest needs down to one level or, if memory is left, raise the smallest to one.
fn divide(total: u64, needs: &[u64]) -> impl Iterator<Item = u64> {
    let bound = if sum(needs.iter().copied()) > total { u64::min } else { u64::max };
    let sizes = move |level: u64| needs.iter().map(move |need| bound(*need, level));
    let bits = (0..=total.ilog2()).rev().map(|bit| 1 << bit);
    sizes(bits.fold(0, |level, bit| if sum(sizes(level | bit)) <= total { level | bit } else { level }))
}

fn sum(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add)
}

fn scaled(value: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(numerator) / u128::from(denominator)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn caches(count: usize, total_mib: u64) -> (Division, Vec<CacheUsage>) {
        let mut cache = CacheUsage::default();
        cache.size = total_mib * MIB / count as u64;
        let caches = vec![cache; count];
        (Division::new(&caches).unwrap(), caches)
    }

    /// The first caches get so many MiB of appends in each interval. Returns the MiB that they hold afterwards.
    fn append(
        (division, caches): &mut (Division, Vec<CacheUsage>),
        mib: &[u64],
        intervals: usize,
    ) -> Vec<u64> {
        for _ in 0..intervals {
            for (cache, mib) in caches.iter_mut().zip(mib) {
                cache.appended += mib * MIB;
                cache.appends =
                    (cache.appends + mib * MIB).min(cache.size).min(division.appends_max(cache.size));
            }
            for (index, size) in division.changes(caches) {
                caches[index].size = size;
                assert!(sum(caches.iter().map(|it| it.size)) <= division.total);
            }
        }
        caches[..mib.len()].iter().map(|it| it.appends / MIB).collect()
    }

    #[test]
    fn one_busy_shard_gets_most_of_the_cache_on_any_machine() {
        for (count, total) in [(2, 1_024), (64, 1_024), (192, 8_192), (192, 128 << 10)] {
            let (mut broker, most) = (caches(count, total), total.min(CACHED_APPENDS_MAX / MIB));
            assert_eq!(
                append(&mut broker, &[most / 256], 200),
                [most / 256 * 200],
                "nothing is evicted early"
            );
            let held = append(&mut broker, &[most / 256], 200)[0];
            assert!((most * 7 / 8..most).contains(&held), "{held} MiB on {count} shards");
        }
    }

    #[test]
    fn a_shard_takes_its_share_back() {
        let mut broker = caches(4, 1_024);
        assert_eq!(append(&mut broker, &[10], 200), [928]);
        assert_eq!(append(&mut broker, &[10, 1], 100), [853, 100]);
        assert_eq!(append(&mut broker, &[50, 5, 5, 5], 100), [256; 4]);
    }

    #[test]
    fn nothing_moves_while_equal_shares_are_enough() {
        let mut broker = caches(4, 1_024);
        append(&mut broker, &[2, 1], 100);
        assert!(broker.1.iter().all(|it| it.size == 256 * MIB));
    }

    #[test]
    fn repeated_reads_grow_a_cache_too() {
        let mut broker = caches(64, 1_024);
        for _ in 0..6 {
            broker.1[5].reads = broker.1[5].size;
            append(&mut broker, &[], 1);
        }
        assert_eq!(broker.1[5].size / MIB, 1_024 - 63 * 2);
    }
}
