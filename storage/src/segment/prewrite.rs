//! When to write zeros ahead of a log's end.
//!
//! Overwriting is faster than extending and takes half the CPU (docs/internals/adr/0002-prewrite.md), but every prewritten byte is
//! written twice. So logs are prewritten as long as the device's latency counts; when the load makes groups large, the
//! device's bandwidth counts and they are extended. A log that uses the journal takes the same steps, but only reserves the blocks.

/// The first prewrite of a segment; a partition with a few records costs no more disk than this.
const STEP_MIN: u64 = 64 << 10;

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

/// How many bytes to prewrite now, if any: `writes` so far, `average` bytes per write, the `last` prewrite, bytes
/// `left` of it, and how long it has lasted. Steps follow the rate at which the log grows.
pub(crate) fn prewrite_step(writes: u64, average: u64, last: u64, left: u64, lasted_ms: u64) -> Option<u64> {
    if writes < WRITES_MIN || average >= WRITE_BYTES_MAX || left > last / 2 {
        return None;
    }
    let step = match lasted_ms {
        ..LASTS_MS => last * 2,
        LASTS_MS..=LONG_MS => last,
        _ => last / 2,
    };
    let at_any_rate = (last * 2).min(STEP_AT_ANY_RATE);
    Some(step.max(at_any_rate).clamp(STEP_MIN, STEP_MAX))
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
            let step = prewrite_step(writes, average, last, left, lasted_ms);
            assert_eq!(step, expect, "{writes} {average} {last} {left} {lasted_ms}");
        }
    }
}
