//! The size of a shard's cache, which repeated reads and recent appends share.

use runtime::{Effects, yield_now};

use super::StorageShard;
use crate::segment::tail::to_u64;

/// A cache shrinks by so many bytes before other tasks get a turn.
const STEP_BYTES: u64 = 2 << 20;

/// One shard's cache for one log directory, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheUsage {
    /// The most that it may hold.
    pub size: u64,
    /// What it holds of batches that were read from files.
    pub reads: u64,
    /// What it holds of recent appends.
    pub appends: u64,
    /// All that has been appended since the start, cached or not.
    pub appended: u64,
}

impl<E: Effects> StorageShard<E> {
    pub(crate) fn cache_usage(&self) -> CacheUsage {
        CacheUsage {
            size: self.read_cache.bytes_max(),
            reads: self.read_cache.bytes(),
            appends: to_u64(self.chunks.bytes_in_cache()),
            appended: self.stats.borrow().bytes_appended,
        }
    }

    /// Lend the append chunks what the read cache does not use, or take it back.
    pub(crate) fn share_cache(&self) {
        let spare = self.read_cache.bytes_max().saturating_sub(self.read_cache.bytes());
        self.chunks.borrow_from_cache(usize::try_from(spare.min(self.cached_appends_max.get())).unwrap_or(0));
    }

    pub(crate) async fn resize_cache(&self, wanted: u64) -> u64 {
        loop {
            // Appends that were not durable at the last attempt may be by now.
            self.chunks.make_room(0);
            let CacheUsage { size, reads, appends, .. } = self.cache_usage();
            if wanted == size || (wanted < size && reads + appends > size) {
                return size;
            }
            let (next, pool) = (wanted.max(size.saturating_sub(STEP_BYTES)), self.effects.buffers());
            self.read_cache.resize(next);
            self.share_cache();
            self.fresh.shrink_to(self.chunks.room());
            let budget = to_u64(pool.budget_bytes()).saturating_add(next).saturating_sub(size);
            pool.set_budget_bytes(usize::try_from(budget).unwrap_or(usize::MAX));
            yield_now().await;
        }
    }
}
