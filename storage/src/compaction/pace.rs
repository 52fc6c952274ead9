//! How fast a cleaning goes. Pure: time comes from the caller.
//!
//! It computes for at most half of the time. While the disk takes appends, it also reads small pieces at a moderate rate, because at
//! full speed it raises their p99 tenfold. That rate grows with the shard's appends, so the cleaner keeps up with them.

use std::sync::Arc;
use std::time::Duration;

use runtime::Monotonic;
use runtime::buffer::PAGE_SIZE;

/// Bytes read at a time, unless a single batch is larger. With the rest of a page, each fills a buffer of the pool.
const WINDOW: u64 = (1 << 20) - PAGE_SIZE as u64;
const BUSY_WINDOW: u64 = (256 << 10) - PAGE_SIZE as u64;

/// Large batches need a window this many times their size, or much of each read is wasted.
const WINDOW_PER_UNUSED: u64 = 8;

/// The disk counts as busy for this long after an append.
const BUSY_FOR: Duration = Duration::from_millis(100);

/// The read rate on a busy disk, unless a limit is configured.
const BUSY_BYTES_PER_S: u64 = 64 << 20;

/// Bytes that may be read in addition for each byte appended. At the default dirty ratio, a cleaning needs three.
const READS_PER_APPEND: u64 = 8;

/// The most that appends can add in advance.
const CREDIT_MAX: u64 = 64 << 20;

/// Limits at or above this mean unlimited.
const UNLIMITED: u64 = 1 << 40;

/// Counts the cleanings under way on all shards, which share the configured rate.
#[derive(Debug, Default)]
pub(crate) struct Cleanings(Arc<()>);

impl Cleanings {
    /// One more, until the result is dropped.
    pub(crate) fn begin(&self) -> Arc<()> {
        Arc::clone(&self.0)
    }

    pub(crate) fn count(&self) -> u64 {
        Arc::strong_count(&self.0) as u64 - 1
    }
}

/// The pace of one cleaning.
#[derive(Debug)]
pub(crate) struct Pace {
    /// When the current piece began.
    began: Monotonic,
    /// The shard's count of appended bytes by then.
    appended: u64,
    busy_until: Monotonic,
    credit: u64,
    /// The most that a read has had of an incomplete batch at its end.
    unused_max: u64,
}

impl Pace {
    /// `appended` counts all bytes that were ever appended on the shard. The disk counts as busy at first.
    pub(crate) fn new(now: Monotonic, appended: u64) -> Self {
        Self { began: now, appended, busy_until: now + BUSY_FOR, credit: 0, unused_max: 0 }
    }

    /// The size of the next piece.
    pub(crate) fn window(&self) -> u64 {
        let busy = (self.unused_max * WINDOW_PER_UNUSED).clamp(BUSY_WINDOW, WINDOW);
        if self.began < self.busy_until { busy } else { WINDOW }
    }

    /// Whether to read the next piece while this one is computed. Not under a rate limit, because the piece holds memory during the pause.
    pub(crate) fn reads_ahead(&self, limit: u64) -> bool {
        limit >= UNLIMITED && self.began >= self.busy_until
    }

    /// Note bytes at the end of a read that have to be read again.
    pub(crate) fn note_unused(&mut self, bytes: u64) {
        self.unused_max = self.unused_max.max(bytes);
    }

    /// Note a piece that has been read and computed, and return when the next may begin.
    pub(crate) fn finish_piece(
        &mut self,
        piece: Piece,
        now: Monotonic,
        appended: u64,
        limit: u64,
    ) -> Monotonic {
        let added = appended - std::mem::replace(&mut self.appended, appended);
        if added > 0 || piece.is_disk_busy {
            self.busy_until = now + BUSY_FOR;
        }
        self.credit = CREDIT_MAX.min(self.credit + added * READS_PER_APPEND);
        let covered = self.credit.min(piece.bytes);
        self.credit -= covered;
        let allowed = if limit >= UNLIMITED && now < self.busy_until {
            time_for(piece.bytes - covered, BUSY_BYTES_PER_S)
        } else {
            time_for(piece.bytes, limit)
        };
        self.began = now.max(self.began + allowed.max(2 * piece.computed));
        self.began
    }
}

/// A part of a log that was read at once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Piece {
    pub(crate) bytes: u64,
    pub(crate) computed: Duration,
    /// Other shards count too.
    pub(crate) is_disk_busy: bool,
}

fn time_for(bytes: u64, bytes_per_s: u64) -> Duration {
    let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(bytes_per_s.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// MiB read in a second, with these times in microseconds to read and to compute a MiB, beside appends of so many bytes a second.
    fn rate(read_us: u64, compute_us: u64, appended_per_s: u64, limit: u64) -> u64 {
        let (mut now, mut read) = (Monotonic(0), 0);
        let mut pace = Pace::new(now, 0);
        while now.as_millis() < 100_000 {
            let bytes = pace.window();
            let computed = Duration::from_micros(compute_us * bytes / MIB);
            now = now + Duration::from_micros(read_us * bytes / MIB) + computed;
            let appended = appended_per_s * now.as_millis() / 1000;
            now = pace.finish_piece(Piece { bytes, computed, is_disk_busy: false }, now, appended, limit);
            read += bytes;
        }
        (read + 50 * MIB) / MIB / 100
    }

    #[test]
    fn alone_it_computes_half_of_the_time_and_reads_in_the_pauses() {
        assert_eq!(rate(500, 1000, 0, u64::MAX), 500);
        assert_eq!(rate(3000, 1000, 0, u64::MAX), 250);
    }

    #[test]
    fn beside_appends_it_slows_down_but_keeps_ahead_of_them() {
        assert_eq!(rate(500, 500, MIB, u64::MAX), 64 + 8);
        assert!((400..=64 + 400).contains(&rate(500, 500, 50 * MIB, u64::MAX)));
        assert_eq!(rate(1000, 1000, 500 * MIB, u64::MAX), 500);
    }

    #[test]
    fn pieces_are_small_beside_other_shards_appends_unless_batches_are_large() {
        let (mut pace, later) = (Pace::new(Monotonic(0), 0), Monotonic(0) + 2 * BUSY_FOR);
        for (is_disk_busy, window) in [(false, WINDOW), (true, BUSY_WINDOW)] {
            pace.finish_piece(Piece { bytes: 1, computed: Duration::ZERO, is_disk_busy }, later, 0, u64::MAX);
            assert_eq!(pace.window(), window);
            assert_eq!((pace.reads_ahead(u64::MAX), pace.reads_ahead(MIB)), (!is_disk_busy, false));
        }
        pace.note_unused(60_000);
        assert_eq!(pace.window(), 480_000);
    }

    #[test]
    fn a_configured_limit_replaces_that() {
        for appended in [0, MIB, 100 * MIB] {
            assert_eq!(rate(500, 500, appended, 10 * MIB), 10);
            assert_eq!(rate(500, 500, appended, 300 * MIB), 300);
        }
    }
}
