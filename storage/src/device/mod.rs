//! What a log directory's device can afford, for all shards together (docs/internals/adr/0029-device-model.md).
//!
//! Shards only add to atomic counters. The one that ends a window steps the pure models, unless another shard is doing so.

mod bandwidth;
mod operations;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use crossbeam::utils::CachePadded;
use runtime::Monotonic;

use self::bandwidth::Bandwidth;
use self::operations::Operations;

/// It spans three periods of Linux's I/O throttle.
const WINDOW: Duration = Duration::from_millis(300);

/// The bounds on how long a learned limit, or a failed trial, is believed. Each repetition doubles that time.
const BELIEF: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(320)];

/// A shard reports its work this often, so that shards rarely write to the same cache line.
const REPORT_PERIOD: Duration = Duration::from_millis(10);

/// What all shards did in one window.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    time: Duration,
    appended_bytes: u64,
    written_bytes: u64,
    writes: u64,
    /// The sum of their durations.
    writing: Duration,
    stalls: u64,
    stalled: Duration,
}

impl Tally {
    fn rate(self, bytes: u64) -> u64 {
        u64::try_from(u128::from(bytes) * 1_000_000 / self.time.as_micros().max(1)).unwrap_or(u64::MAX)
    }
}

/// Shared by all shards.
#[derive(Debug, Default)]
pub(crate) struct Device {
    appended_bytes: AtomicU64,
    written_bytes: AtomicU64,
    writes: AtomicU64,
    writing_ns: AtomicU64,
    stalls: AtomicU64,
    stalled_ns: AtomicU64,
    /// Shards that wait at the same time see the same stall.
    stalled_until: AtomicU64,
    window_start: AtomicU64,
    next_checkpoint: AtomicU64,
    models: Mutex<(Bandwidth, Operations)>,
    verdict: CachePadded<Verdict>,
}

#[derive(Debug, Default)]
struct Verdict {
    lacks_bandwidth: AtomicBool,
    has_spare_operations: AtomicBool,
    shards: AtomicUsize,
    entry_spacing_ns: AtomicU64,
    appended_per_s: AtomicU64,
}

impl Device {
    /// Whether each byte is to be written only once, where that takes no more than one write for each 16 KiB.
    pub(crate) fn lacks_bandwidth(&self) -> bool {
        self.verdict.lacks_bandwidth.load(Relaxed)
    }

    /// Whether each shard is to have its own journal.
    pub(crate) fn has_spare_operations(&self) -> bool {
        self.verdict.has_spare_operations.load(Relaxed)
    }

    /// How many shards have to divide the operations that commits leave: 1 if the device is idle, or has enough for all.
    pub(crate) fn sharers(&self, now: Monotonic) -> usize {
        let is_busy =
            self.appended_per_s() > 0 && now.since(Monotonic(self.window_start.load(Relaxed))) < 2 * WINDOW;
        if is_busy && !self.has_spare_operations() { self.verdict.shards.load(Relaxed).max(1) } else { 1 }
    }

    /// Reserve the start of a checkpoint within this time. The next one of any shard starts at least `spacing` later.
    pub(crate) fn reserve_checkpoint(
        &self,
        within: std::ops::Range<Monotonic>,
        spacing: Duration,
    ) -> Option<Monotonic> {
        let start = |next| Monotonic(next).max(within.start);
        let reserve = |next| (start(next) < within.end).then(|| (start(next) + spacing).0);
        self.next_checkpoint.fetch_update(Relaxed, Relaxed, reserve).ok().map(start)
    }

    /// The least time between two journal entries that a set limit allows.
    pub(crate) fn entry_spacing(&self) -> Duration {
        Duration::from_nanos(self.verdict.entry_spacing_ns.load(Relaxed))
    }

    /// The bytes a second that were appended in the last window.
    pub(crate) fn appended_per_s(&self) -> u64 {
        self.verdict.appended_per_s.load(Relaxed)
    }

    /// Use these figures for a second instead of learned ones.
    pub(crate) fn set_limits(&self, bytes: Option<u64>, operations: Option<u64>) {
        let mut models = self.models.lock().expect("a panic ends the broker");
        (models.0.set, models.1.set) = (bytes, operations);
        self.publish(&models);
    }

    pub(crate) fn set_shards(&self, shards: usize) {
        let mut models = self.models.lock().expect("a panic ends the broker");
        models.1.shards = shards as u64;
        self.verdict.shards.store(shards, Relaxed);
        self.publish(&models);
    }

    /// Note that an acknowledgement has waited unusually long.
    pub(crate) fn note_stall(&self, from: Monotonic, to: Monotonic) {
        let known_to = self.stalled_until.fetch_max(to.0, Relaxed);
        self.stalls.fetch_add(u64::from(from.0 >= known_to), Relaxed);
        self.stalled_ns.fetch_add(to.0.saturating_sub(from.0.max(known_to)), Relaxed);
    }

    fn note_work(&self, now: Monotonic, work: Tally) {
        self.appended_bytes.fetch_add(work.appended_bytes, Relaxed);
        self.written_bytes.fetch_add(work.written_bytes, Relaxed);
        self.writes.fetch_add(work.writes, Relaxed);
        self.writing_ns.fetch_add(u64::try_from(work.writing.as_nanos()).unwrap_or(0), Relaxed);
        let elapsed = || now.since(Monotonic(self.window_start.load(Relaxed)));
        if elapsed() >= WINDOW
            && let Ok(mut models) = self.models.try_lock()
            && elapsed() >= WINDOW
        {
            let tally = Tally {
                time: elapsed(),
                appended_bytes: self.appended_bytes.swap(0, Relaxed),
                written_bytes: self.written_bytes.swap(0, Relaxed),
                writes: self.writes.swap(0, Relaxed),
                writing: Duration::from_nanos(self.writing_ns.swap(0, Relaxed)),
                stalls: self.stalls.swap(0, Relaxed),
                stalled: Duration::from_nanos(self.stalled_ns.swap(0, Relaxed)),
            };
            self.window_start.store(now.0, Relaxed);
            self.verdict.appended_per_s.store(tally.rate(tally.appended_bytes), Relaxed);
            models.0.step(now, tally);
            models.1.step(now, tally);
            self.publish(&models);
        }
    }

    fn publish(&self, (bandwidth, operations): &(Bandwidth, Operations)) {
        if self.verdict.lacks_bandwidth.swap(bandwidth.is_short, Relaxed) != bandwidth.is_short {
            tracing::debug!(?bandwidth, "the use of the disk's bandwidth changed");
        }
        if self.verdict.has_spare_operations.swap(operations.are_spare(), Relaxed) != operations.are_spare() {
            tracing::debug!(?operations, "the sharing of the journal changed");
        }
        self.verdict.entry_spacing_ns.store(operations.entry_spacing_ns(), Relaxed);
    }
}

/// A shard's work that its [`Device`] does not have yet.
#[derive(Debug, Default)]
pub(crate) struct Unreported {
    at: Monotonic,
    appended_before: u64,
    work: Tally,
}

impl Unreported {
    /// Note a write. `appended` counts all bytes that were ever appended on the shard.
    pub(crate) fn note_write(
        &mut self,
        to: &Device,
        now: Monotonic,
        (bytes, took): (u64, Duration),
        appended: u64,
    ) {
        self.work.written_bytes += bytes;
        self.work.writes += 1;
        self.work.writing += took;
        if now.since(self.at) >= REPORT_PERIOD {
            to.note_work(now, Tally { appended_bytes: appended - self.appended_before, ..self.work });
            *self = Self { at: now, appended_before: appended, work: Tally::default() };
        }
    }

    pub(crate) const fn note_zeros(&mut self, bytes: u64) {
        self.work.written_bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_that_several_shards_see_counts_once() {
        let device = Device::default();
        for (from, to) in [(10, 50), (20, 51), (30, 45), (60, 70)] {
            device.note_stall(Monotonic(from), Monotonic(to));
        }
        assert_eq!((device.stalls.load(Relaxed), device.stalled_ns.load(Relaxed)), (2, 51));
    }
}
