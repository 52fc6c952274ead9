//! What a log directory's device can afford, for all shards together (docs/internals/adr/0029-device-model.md).
//!
//! Shards add to atomic counters, and read the verdict from atomics. They step the pure models only if no other shard is doing so.

mod background;
mod bandwidth;
mod operations;
mod pacing;
mod sync_rounds;

use std::mem::take;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crossbeam::utils::CachePadded;
use runtime::{Disk, Monotonic};

use self::background::Background;
use self::bandwidth::Bandwidth;
use self::operations::Operations;
use self::pacing::Pacer;
pub(crate) use self::sync_rounds::Reservation;
use self::sync_rounds::SyncRounds;
use crate::mutant::{Mutant, planted};

/// It spans three periods of Linux's I/O throttle.
const WINDOW: Duration = Duration::from_millis(300);

/// The bounds on how long a learned limit, or a failed trial, is believed. Each repetition multiplies that time.
const BELIEF: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(320)];

/// A shard reports its work this often, so that shards rarely write to the same cache line.
const REPORT_PERIOD: Duration = Duration::from_millis(10);

/// A device is saturated if it stalls at least twice in a window, for this share of the time.
const STALLED_PERCENT_MIN: u32 = 15;

/// A volume that refills its budget continuously never stalls. It is saturated if its writes take this long, with several in flight.
const QUEUED_WRITE: Duration = Duration::from_millis(8);

/// With so many of those in flight, it is short of operations.
const LONG_QUEUE: u32 = 16;

/// A device whose writes take this long is probably a network volume.
const NETWORK_WRITE: Duration = Duration::from_micros(700);

/// Writes that began together end within about this time, unless they queue.
const GATHERING: Duration = Duration::from_millis(1);

/// The share of a device's operations that rounds of syncs may take.
const ROUNDS_PERCENT: u64 = 80;

/// What all shards did in one window.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    time: Duration,
    appended_bytes: u64,
    written_bytes: u64,
    background_bytes: u64,
    writes: u64,
    /// The sum of their durations.
    writing: Duration,
    stalls: u64,
    stalled: Duration,
}

impl Tally {
    fn mean_write(self) -> Duration {
        self.writing / u32::try_from(self.writes).unwrap_or(u32::MAX).max(1)
    }

    fn has_queue(self, length: u32) -> bool {
        self.mean_write() >= QUEUED_WRITE && self.writing >= self.time * length
    }

    fn is_saturated(self) -> bool {
        self.is_stalling() || self.has_queue(2)
    }

    fn is_stalling(self) -> bool {
        let is_repeated = self.stalls >= 2 || planted(Mutant::LearnsFromOneStall);
        is_repeated && self.stalled * 100 >= self.time * STALLED_PERCENT_MIN
    }

    fn rate(self, bytes: u64) -> u64 {
        u64::try_from(u128::from(bytes) * 1_000_000 / self.time.as_micros().max(1)).unwrap_or(u64::MAX)
    }
}

/// Shared by all shards.
#[derive(Debug, Default)]
pub(crate) struct Device {
    /// Since the start.
    appended_bytes: AtomicU64,
    /// These four count what the models do not have yet.
    appends: AtomicU64,
    written_bytes: AtomicU64,
    writes: AtomicU64,
    writing_ns: AtomicU64,
    window_start: AtomicU64,
    next_checkpoint: AtomicU64,
    rounds: SyncRounds,
    models: Mutex<Models>,
    verdict: CachePadded<Verdict>,
}

#[derive(Debug, Default)]
struct Models {
    pacer: Pacer,
    bandwidth: Bandwidth,
    operations: Operations,
    background: Background,
    /// The stalls of the current window, and the byte counters at its start.
    window: Tally,
    /// The limit that the I/O scheduler was last given.
    background_limit: Option<u64>,
}

#[derive(Debug, Default)]
struct Verdict {
    lacks_bandwidth: AtomicBool,
    has_spare_operations: AtomicBool,
    is_networked: AtomicBool,
    is_saturated: AtomicBool,
    has_long_queue: AtomicBool,
    shards: AtomicUsize,
    appended_per_s: AtomicU64,
    entry_spacing: SharedDuration,
    commit_interval: SharedDuration,
    delay_max: SharedDuration,
    /// The time that a round of syncs allows for each operation.
    round_operation: SharedDuration,
}

#[derive(Debug, Default)]
struct SharedDuration(AtomicU64);

impl SharedDuration {
    fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(Relaxed))
    }

    fn set(&self, value: Duration) {
        self.0.store(u64::try_from(value.as_nanos()).unwrap_or(u64::MAX), Relaxed);
    }
}

impl Device {
    pub(crate) fn new() -> Self {
        let device = Self::default();
        device.change(|_| ());
        device
    }

    /// Whether each byte is to be written only once, where that takes no more than one write for each 16 KiB.
    pub(crate) fn lacks_bandwidth(&self) -> bool {
        self.verdict.lacks_bandwidth.load(Relaxed)
    }

    /// Whether each shard is to have its own journal.
    pub(crate) fn has_spare_operations(&self) -> bool {
        self.verdict.has_spare_operations.load(Relaxed)
    }

    /// Whether overlapping journal entries would take most of its operations.
    pub(crate) fn is_networked(&self) -> bool {
        self.verdict.is_networked.load(Relaxed)
    }

    /// Whether writes had to wait for its limits in the last window.
    pub(crate) fn is_saturated(&self) -> bool {
        self.verdict.is_saturated.load(Relaxed)
    }

    /// Whether many did so at the same time.
    pub(crate) fn has_long_queue(&self) -> bool {
        self.verdict.has_long_queue.load(Relaxed)
    }

    /// The shards that write to it.
    pub(crate) fn shards(&self) -> usize {
        self.verdict.shards.load(Relaxed).max(1)
    }

    /// Whether commits need its operations at the moment.
    pub(crate) fn is_busy(&self, now: Monotonic) -> bool {
        (self.appended_per_s() > 0 || self.is_saturated())
            && now.since(Monotonic(self.window_start.load(Relaxed))) < 2 * WINDOW
    }

    /// Reserve the start of a checkpoint within this time. The next one of any shard starts at least `spacing` later.
    pub(crate) fn reserve_checkpoint(
        &self,
        within: std::ops::Range<Monotonic>,
        spacing: Duration,
    ) -> Option<Monotonic> {
        let start = |next| Monotonic(next).max(within.start);
        let reserve = |next| (start(next) < within.end).then(|| (start(next) + spacing).0);
        self.next_checkpoint.try_update(Relaxed, Relaxed, reserve).ok().map(start)
    }

    /// The least time between two journal entries that a set limit allows.
    pub(crate) fn entry_spacing(&self) -> Duration {
        self.verdict.entry_spacing.get()
    }

    /// The least time between two groups of one shard, or two entries of a shared journal. Zero unless the device is being throttled.
    pub(crate) fn commit_interval(&self) -> Duration {
        self.verdict.commit_interval.get()
    }

    /// The same for reports: zero once the load has ended.
    pub(crate) fn commit_interval_in_use(&self, now: Monotonic) -> Duration {
        self.models().pacer.interval_in_use(now).unwrap_or_default()
    }

    /// The longest that a commit may be delayed to save operations.
    pub(crate) fn delay_max(&self) -> Duration {
        self.verdict.delay_max.get()
    }

    /// When to write and sync a segment, if the next round of syncs is too far away to write it now.
    pub(crate) fn reserve_sync_round(&self, now: Monotonic) -> Option<Reservation> {
        self.rounds.reserve(now, self.verdict.round_operation.get(), [GATHERING, self.delay_max()])
    }

    /// When to sync a segment that has just been written, so that it shares the file system's commit with others.
    pub(crate) fn join_sync_round(
        &self,
        [started, now]: [Monotonic; 2],
        reserved: Option<Reservation>,
    ) -> Monotonic {
        self.rounds.note_write(reserved.map_or(started, |it| it.write_at), now);
        // A write that has missed its round is synced at once. The round has already paid for most of that.
        if let Some(Reservation { sync_at, .. }) = reserved {
            return sync_at;
        }
        let gathering = if self.has_long_queue() { QUEUED_WRITE } else { GATHERING };
        self.rounds.join(now, self.verdict.round_operation.get(), [gathering, self.delay_max()])
    }

    /// The bytes a second that were appended in the last window.
    pub(crate) fn appended_per_s(&self) -> u64 {
        self.verdict.appended_per_s.load(Relaxed)
    }

    /// Use these figures for a second instead of learned ones.
    pub(crate) fn set_limits(&self, bytes: Option<u64>, operations: Option<u64>) {
        self.change(|models| (models.bandwidth.set, models.operations.set) = (bytes, operations));
    }

    pub(crate) fn set_shards(&self, shards: usize) {
        self.verdict.shards.store(shards, Relaxed);
        self.change(|models| models.operations.shards = shards as u64);
    }

    pub(crate) fn limit_delay(&self, delay_max: Duration) {
        self.change(|models| models.pacer.limit(delay_max));
    }

    /// Note a write that acknowledgements have waited for. It is left out if another shard is noting one.
    #[inline]
    pub(crate) fn note_commit(&self, started: Monotonic, now: Monotonic) {
        let Ok(mut models) = self.models.try_lock() else { return };
        models.pacer.note_appends(self.appends.swap(0, Relaxed));
        if let Some(stall) = models.pacer.note_write(started, now, self.appended_bytes.load(Relaxed)) {
            models.window.stalls += 1;
            models.window.stalled += stall;
        }
        if models.pacer.interval().unwrap_or_default() != self.commit_interval() {
            self.publish(&models);
        }
    }

    /// Note the end of a pause between two groups. A CPU quota makes it late.
    pub(crate) fn note_pause(&self, due: Monotonic, now: Monotonic) {
        if let Ok(mut models) = self.models.try_lock() {
            models.pacer.note_wait(due, now);
        }
    }

    /// Step the models if a window has ended. The device holds `path` on `disk`.
    pub(crate) fn step(&self, now: Monotonic, disk: &impl Disk, path: &Path) {
        let elapsed = || now.since(Monotonic(self.window_start.load(Relaxed)));
        if elapsed() >= WINDOW
            && let Ok(mut models) = self.models.try_lock()
            && elapsed() >= WINDOW
        {
            let (appended_bytes, background_bytes) =
                (self.appended_bytes.load(Relaxed), disk.background_bytes(path));
            let ended = std::mem::replace(
                &mut models.window,
                Tally { appended_bytes, background_bytes, ..Tally::default() },
            );
            let tally = Tally {
                time: elapsed(),
                appended_bytes: appended_bytes - ended.appended_bytes,
                background_bytes: background_bytes.saturating_sub(ended.background_bytes),
                written_bytes: self.written_bytes.swap(0, Relaxed),
                writes: self.writes.swap(0, Relaxed),
                writing: Duration::from_nanos(self.writing_ns.swap(0, Relaxed)),
                ..ended
            };
            self.window_start.store(now.0, Relaxed);
            self.verdict.appended_per_s.store(tally.rate(tally.appended_bytes), Relaxed);
            self.verdict.is_saturated.store(tally.is_saturated(), Relaxed);
            self.verdict.has_long_queue.store(tally.has_queue(LONG_QUEUE), Relaxed);
            models.bandwidth.step(now, tally);
            models.operations.step(now, tally);
            models.background.step(now, tally);
            let limit = models.background.bytes_per_s(models.bandwidth.set);
            if std::mem::replace(&mut models.background_limit, limit) != limit {
                disk.limit_background(path, limit);
            }
            tracing::trace!(?tally, background_limit = limit, "the disk's last window");
            self.publish(&models);
        }
    }

    fn models(&self) -> MutexGuard<'_, Models> {
        self.models.lock().expect("a panic ends the broker")
    }

    fn change(&self, change: impl FnOnce(&mut Models)) {
        let mut models = self.models();
        change(&mut models);
        self.publish(&models);
    }

    fn publish(&self, Models { pacer, bandwidth, operations, .. }: &Models) {
        let verdict = &self.verdict;
        if verdict.lacks_bandwidth.swap(bandwidth.is_short, Relaxed) != bandwidth.is_short {
            tracing::debug!(?bandwidth, "the use of the disk's bandwidth changed");
        }
        if verdict.has_spare_operations.swap(operations.are_spare(), Relaxed) != operations.are_spare() {
            tracing::debug!(?operations, "the sharing of the journal changed");
        }
        verdict.is_networked.store(pacer.typical_write() >= NETWORK_WRITE, Relaxed);
        verdict.delay_max.set(pacer.interval_max());
        verdict.commit_interval.set(pacer.interval().unwrap_or_default());
        verdict
            .entry_spacing
            .set(Duration::from_nanos(operations.entry_spacing_ns()).min(pacer.interval_max()));
        let per_s = operations.set.or(bandwidth.likely_operations()).filter(|_| bandwidth.is_short);
        let nanos = per_s.map_or(0, |per_s| 1_000_000_000 / per_s.max(1) * 100 / ROUNDS_PERCENT);
        verdict.round_operation.set(Duration::from_nanos(nanos));
    }
}

/// A shard's work that its [`Device`] does not have yet.
#[derive(Debug, Default)]
pub(crate) struct Unreported {
    at: Monotonic,
    appends: u64,
    work: Tally,
}

impl Unreported {
    pub(crate) const fn note_append(&mut self, bytes: u64) {
        self.appends += 1;
        self.work.appended_bytes += bytes;
    }

    pub(crate) fn report_appends(&mut self, to: &Device) {
        if self.appends > 0 {
            to.appends.fetch_add(take(&mut self.appends), Relaxed);
            to.appended_bytes.fetch_add(take(&mut self.work.appended_bytes), Relaxed);
        }
    }

    /// Note a write. Returns whether the shard's writes have been reported.
    pub(crate) fn note_write(&mut self, to: &Device, now: Monotonic, bytes: u64, took: Duration) -> bool {
        let work = &mut self.work;
        work.written_bytes += bytes;
        work.writes += 1;
        work.writing += took;
        let is_due = now.since(self.at) >= REPORT_PERIOD;
        if is_due {
            self.at = now;
            to.written_bytes.fetch_add(take(&mut work.written_bytes), Relaxed);
            to.writes.fetch_add(take(&mut work.writes), Relaxed);
            to.writing_ns.fetch_add(u64::try_from(take(&mut work.writing).as_nanos()).unwrap_or(0), Relaxed);
        }
        is_due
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
        let (device, at) = (Device::new(), |millis: u64| Monotonic(millis * 1_000_000));
        for (from, to) in [(10, 50), (20, 51), (30, 45), (60, 70)] {
            device.note_commit(at(from), at(to));
        }
        let Tally { stalls, stalled, .. } = device.models().window;
        assert_eq!((stalls, stalled.as_millis()), (2, 50));
    }
}
