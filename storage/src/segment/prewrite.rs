//! When to write zeros ahead of a log's end.
//!
//! Overwriting is faster than extending and takes half the CPU (docs/internals/adr/0002-prewrite.md), but every prewritten byte is
//! written twice. So logs are prewritten as long as the device's latency counts; when the load makes groups large, the
//! device's bandwidth counts and they are extended. A log that uses the journal takes the same steps, but only reserves the blocks.

/// The first prewrite of a segment; a partition with a few records costs no more disk than this.
pub(crate) const STEP_MIN: u64 = 64 << 10;

/// Steps grow to this size however slowly the log does: smaller ones would have the file system commit more often for nothing.
const STEP_AT_ANY_RATE: u64 = 1 << 20;

/// The largest prewrite.
const STEP_MAX: u64 = 8 << 20;

/// Logs whose writes are at least this large on average are extended as they grow.
const WRITE_BYTES_MAX: u64 = 128 << 10;

/// Writes that a log must have seen: a partition that is hardly used costs neither the disk space nor the write.
const WRITES_MIN: u64 = 8;

/// How long a step should last at least: each holds up the writes beside it for as long as the device takes for it and for the
/// commit of the file system behind it, so that it should be short, and rare.
const LASTS_MS: u64 = 500;

/// A step that has lasted for longer is followed by a smaller one.
const LONG_MS: u64 = 4 * LASTS_MS;

/// Steps of zeros are this many times shorter, because their bytes reach the device at once.
const ZEROS_SHORTER: u64 = 8;

/// A log that only reserves blocks takes them for this long at once, up to [`STEP_AT_ANY_RATE`]. Until it has them it cannot use the journal,
/// and small steps of a thousand logs would take all operations of a cloud volume.
const RESERVED_SECONDS: u64 = 64;

/// The steps of all logs take at most this part of the free space together.
const SPACE_SHARES: u64 = 8;

/// The largest step while a disk has `spare` bytes above its reserve. Larger ones would fill it with blocks that hold no records.
pub(crate) fn affordable_step(spare: u64, busy_logs: usize) -> u64 {
    (spare / SPACE_SHARES / busy_logs.max(1) as u64).max(STEP_MIN)
}

/// A number below 256. The partitions of a topic grow alike, and would otherwise all reach a threshold at the same moment.
pub(crate) fn stagger(partition: i32) -> u64 {
    u64::from(partition.unsigned_abs().wrapping_mul(157) % 256)
}

/// How a log has grown.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Growth {
    pub(crate) writes: u64,
    /// Bytes for each write.
    pub(crate) average: u64,
    pub(crate) bytes_per_s: u64,
    /// The last step, the bytes that are left of it, and how long it has lasted.
    pub(crate) last: u64,
    pub(crate) left: u64,
    pub(crate) lasted_ms: u64,
}

impl Growth {
    /// How many bytes to prewrite now, if any. Steps follow the rate at which the log grows.
    pub(crate) fn next_step(self, partition: i32, writes_zeros: impl FnOnce() -> bool) -> Option<u64> {
        let Self { writes, average, bytes_per_s, last, left, lasted_ms } = self;
        // It takes its step with a half to all of the last one left.
        let share = 256 + stagger(partition);
        if average >= WRITE_BYTES_MAX || left * 512 > last * share {
            return None;
        }
        let writes_zeros = writes_zeros();
        let expected = if writes_zeros { 0 } else { bytes_per_s.saturating_mul(RESERVED_SECONDS) };
        if writes < WRITES_MIN && expected < STEP_MIN {
            return None;
        }
        let step = match lasted_ms.saturating_mul(if writes_zeros { ZEROS_SHORTER } else { 1 }) {
            ..LASTS_MS => last * 2,
            LASTS_MS..=LONG_MS => last,
            _ => last / 2,
        };
        let at_any_rate = (last * 2).max(expected).min(STEP_AT_ANY_RATE);
        Some(step.max(at_any_rate).clamp(STEP_MIN, STEP_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_follow_the_rate_of_small_writes() {
        for (writes, average, last, left, lasted_ms, expect) in [
            (8, 4096, 0, 0, 9_999, Some(STEP_MIN)),
            (7, 4096, 0, 0, 0, None),
            (8, 4096, 64 << 10, 60 << 10, 0, None),
            (8, 4096, 64 << 10, 32 << 10, LASTS_MS - 1, Some(128 << 10)),
            (8, 4096, 64 << 10, 0, LONG_MS + 1, Some(128 << 10)),
            (8, 4096, 1 << 20, 0, LONG_MS + 1, Some(1 << 20)),
            (8, 4096, 1 << 20, 0, LASTS_MS - 1, Some(2 << 20)),
            (8, 4096, 2 << 20, 0, LASTS_MS, Some(2 << 20)),
            (8, 4096, 4 << 20, 0, LONG_MS + 1, Some(2 << 20)),
            (8, 4096, STEP_MAX, 0, 0, Some(STEP_MAX)),
            (8, 128 << 10, 0, 0, 0, None),
        ] {
            let step =
                Growth { writes, average, bytes_per_s: 0, last, left, lasted_ms }.next_step(0, || false);
            assert_eq!(step, expect, "{writes} {average} {last} {left} {lasted_ms}");
        }
    }

    #[test]
    fn partitions_that_grow_alike_take_their_steps_apart() {
        let due = |percent_left: u64| {
            let growth = Growth {
                writes: 8,
                average: 4096,
                bytes_per_s: 0,
                last: 100 << 14,
                left: percent_left << 14,
                lasted_ms: LASTS_MS,
            };
            (0..100).filter(|partition| growth.next_step(*partition, || false).is_some()).count()
        };
        assert_eq!((due(100), due(50)), (0, 100));
        assert!((50..100).all(|left| due(left) - due(left + 1) <= 4));
    }
}
