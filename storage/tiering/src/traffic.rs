//! The bytes that all shards of a broker exchange with the bucket, and their rate limits.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use runtime::{Clock, Monotonic};

/// Shared by all shards.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Traffic {
    /// To the bucket.
    pub uploads: Flow,
    /// From the bucket.
    pub downloads: Flow,
}

/// Record batches in one direction.
#[derive(Debug, Default)]
pub struct Flow {
    bytes: AtomicU64,
    bytes_per_s: AtomicU64,
    /// When the bytes so far are paid off at the limit.
    free_at_ns: AtomicU64,
}

impl Flow {
    /// The bytes so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Set the limit.
    pub fn limit(&self, bytes_per_s: u64) {
        if self.bytes_per_s.swap(bytes_per_s, Relaxed) != bytes_per_s {
            self.free_at_ns.store(0, Relaxed);
        }
    }

    /// Wait until the limit admits so many bytes, or is changed.
    pub(crate) async fn admit(&self, clock: &impl Clock, bytes: u64) {
        const SECOND_NS: u64 = 1_000_000_000;
        let (now, rate) = (clock.now().0, self.bytes_per_s.load(Relaxed));
        let cost = bytes.saturating_mul(SECOND_NS).checked_div(rate).unwrap_or(0);
        let turn = self
            .free_at_ns
            .try_update(Relaxed, Relaxed, |at| Some(at.max(now).saturating_add(cost)))
            .unwrap_or(now);
        while clock.now().0 < turn && self.bytes_per_s.load(Relaxed) == rate {
            clock.sleep_until(Monotonic(turn.min(clock.now().0 + SECOND_NS))).await;
        }
        self.bytes.fetch_add(bytes, Relaxed);
    }
}
