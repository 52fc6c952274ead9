//! A node's disk as a test sees it: what is on it, and what goes wrong with it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::disk_model::{CrashPoint, DiskModel};
use super::fault::{Fault, Latency, OpKind};
use super::rate_limit::RateLimit;
use super::state::Shared;

/// A node's disk as a test sees it: beside the node's own operations, at once, without latency.
#[derive(Clone)]
pub struct DiskView {
    shared: Shared,
    node: usize,
}

impl DiskView {
    pub(super) const fn new(shared: Shared, node: usize) -> Self {
        Self { shared, node }
    }

    /// A file's content as a reader would see it now.
    #[must_use]
    pub fn read(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        self.with(|disk| disk.file(path.as_ref()).map(|file| file.content().to_vec()))
    }

    /// A file's content as far as no power cut can take it away; its name may still go.
    #[must_use]
    pub fn read_stable(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        self.with(|disk| disk.file(path.as_ref()).map(|file| file.stable().to_vec()))
    }

    /// A file's length without the zeros at its end, which may be prewritten.
    #[must_use]
    pub fn len_without_zeros(&self, path: impl AsRef<Path>) -> Option<usize> {
        self.with(|disk| disk.file(path.as_ref()).map(|file| file.content().len_without_zeros()))
    }

    /// All files, in order of path.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        self.with(|disk| disk.files())
    }

    /// Change the byte at `offset`, durably. Whether there is such a byte.
    #[must_use]
    pub fn corrupt(&self, path: impl AsRef<Path>, offset: usize) -> bool {
        self.with(|disk| match disk.file(path.as_ref()) {
            Some(file) if offset < file.len() => {
                file.corrupt(offset);
                true
            }
            _ => false,
        })
    }

    /// Put a file there, durably, with the directories above it. Handles that are open keep the old file.
    pub fn set_content(&self, path: impl AsRef<Path>, content: Vec<u8>) {
        self.with(|disk| disk.place_file(path.as_ref(), &content));
    }

    /// The files below a directory, as a snapshot of the file system would have them.
    #[must_use]
    pub fn copy(&self, dir: impl AsRef<Path>) -> Vec<(PathBuf, Vec<u8>)> {
        let below = self.files().into_iter().filter(|path| path.starts_with(&dir));
        below.filter_map(|path| self.read(&path).map(|content| (path, content))).collect()
    }

    /// Replace everything below a directory with these files, durably. The node must be down.
    pub fn restore(&self, dir: impl AsRef<Path>, files: &[(PathBuf, Vec<u8>)]) {
        self.with(|disk| {
            disk.erase(dir.as_ref());
            files.iter().for_each(|(path, content)| disk.place_file(path, content));
        });
    }

    /// Make operations fail by a rule.
    pub fn inject(&self, fault: Fault) {
        self.with(|disk| disk.faults.push(fault));
    }

    /// Complete at most `operations` in each period. The others wait for the next period.
    pub fn limit_rate(&self, operations: u64, period: Duration) {
        let period_ns = u64::try_from(period.as_nanos()).unwrap_or(u64::MAX);
        self.with(|disk| disk.rate_limit = Some(RateLimit::new(operations, period_ns)));
    }

    /// Allow so many operations and bytes a second, from token buckets that hold those of 20 ms. A write into new blocks costs five operations.
    pub fn limit_like_volume(&self, operations: u64, bytes: u64) {
        self.with(|disk| disk.token_bucket = Some(super::token_bucket::TokenBucket::new(operations, bytes)));
    }

    /// Take all rules away, and the rate limit.
    pub fn clear_faults(&self) {
        self.with(|disk| {
            disk.faults.clear();
            (disk.rate_limit, disk.token_bucket) = (None, None);
        });
    }

    /// How many ranges of files had a bit flipped when they were sent to a client, past the eyes of the node.
    #[must_use]
    pub fn sent_wrong(&self) -> u64 {
        self.with(|disk| disk.sent_wrong)
    }

    /// Bytes that fit on the disk; `None` for as much as one likes.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.with(|disk| disk.capacity = bytes);
    }

    /// Files that are open.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.with(|disk| disk.open_files())
    }

    /// How many files can be open at a time; `None` for as many as one likes.
    pub fn set_descriptors(&self, most: Option<usize>) {
        self.with(|disk| disk.descriptors = most);
    }

    /// How long operations take.
    pub fn set_latency(&self, latency: Latency) {
        self.with(|disk| disk.latency = latency);
    }

    /// Cut the node's power in the midst of the `nth` changing operation of this kind from now on (1 is the
    /// next). The operation and all others under way are torn.
    ///
    /// # Panics
    /// If `nth` is 0.
    pub fn crash_at(&self, kind: OpKind, nth: u64) {
        self.crash_on("", kind, nth);
    }

    /// As [`DiskView::crash_at`], but counts only what changes paths that contain `path`.
    ///
    /// # Panics
    /// If `nth` is 0.
    pub fn crash_on(&self, path: &'static str, kind: OpKind, nth: u64) {
        assert!(nth > 0, "operations are counted from 1");
        self.with(|disk| disk.crash_at = Some(CrashPoint { kind, path, left: nth, sectors: None }));
    }

    /// Cut the node's power in the midst of the `nth` write from now on, of which exactly the first `sectors` sectors are
    /// durable then. Others under way are torn anywhere.
    ///
    /// # Panics
    /// If `nth` is 0.
    pub fn tear_write(&self, nth: u64, sectors: usize) {
        assert!(nth > 0, "writes are counted from 1");
        let point = CrashPoint { kind: OpKind::Write, path: "", left: nth, sectors: Some(sectors) };
        self.with(|disk| disk.crash_at = Some(point));
    }

    /// Let the disk stand still: nothing completes for so long, neither what is under way nor what comes.
    pub fn stall(&self, time: Duration) {
        let mut state = self.shared.lock();
        let time = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        state.nodes[self.node].disk.stalled_until_ns = state.now_ns.saturating_add(time);
    }

    /// How many changing operations of this kind have completed so far.
    #[must_use]
    pub fn changes(&self, kind: OpKind) -> u64 {
        self.with(|disk| match kind {
            OpKind::Write => disk.changes.writes,
            OpKind::Sync => disk.changes.syncs,
            OpKind::Read => 0,
            OpKind::Meta => disk.changes.all - disk.changes.writes - disk.changes.syncs,
            OpKind::Any => disk.changes.all,
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut DiskModel) -> T) -> T {
        act(&mut self.shared.lock().nodes[self.node].disk)
    }
}
