//! Counters of one shard's storage. Plain numbers; only `broker` renders them.

use std::path::PathBuf;
use std::time::Duration;

/// Counts per power of two: bucket `i` counts values in `2^(i-1) .. 2^i`, bucket 0 the zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Histogram {
    /// How many values fell into each bucket.
    pub buckets: [u64; 40],
    /// The sum of all values.
    pub sum: u64,
    /// How many values.
    pub count: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { buckets: [0; 40], sum: 0, count: 0 }
    }
}

impl Histogram {
    /// Add another histogram's counts.
    pub fn merge(&mut self, other: &Self) {
        for (mine, theirs) in self.buckets.iter_mut().zip(other.buckets) {
            *mine += theirs;
        }
        self.sum = self.sum.wrapping_add(other.sum);
        self.count += other.count;
    }

    /// Count one value.
    pub fn record(&mut self, value: u64) {
        let bucket = usize::try_from(u64::BITS - value.leading_zeros()).unwrap_or(0);
        self.buckets[bucket.min(self.buckets.len() - 1)] += 1;
        self.sum = self.sum.wrapping_add(value);
        self.count += 1;
    }
}

/// What one shard's storage has done and holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StorageStats {
    /// Logs open.
    pub logs: u64,
    /// Segments of all logs.
    pub segments: u64,
    /// Logical bytes of all logs.
    pub log_bytes: u64,
    /// Producers remembered by all logs.
    pub producers: u64,
    /// Batches appended.
    pub batches_appended: u64,
    /// Bytes appended.
    pub bytes_appended: u64,
    /// Bytes handed to the disk by the commit loop, padding included.
    pub bytes_written: u64,
    /// Entries written to the journal, each of which acknowledges appends to several logs.
    pub journal_entries: u64,
    /// Bytes of those, padding included.
    pub journal_bytes: u64,
    /// Zeros written ahead.
    pub bytes_prewritten: u64,
    /// Appended bytes that are not durable yet.
    pub durable_lag_bytes: u64,
    /// Writes in flight.
    pub writes_in_flight: u64,
    /// Groups committed: how many logs each had.
    pub commit_group_logs: Histogram,
    /// Bytes per write.
    pub commit_write_bytes: Histogram,
    /// Nanoseconds per write.
    pub commit_write_ns: Histogram,
    /// Bytes of append chunks held, pending and cached.
    pub chunk_bytes: u64,
    /// Segments rolled.
    pub segments_rolled: u64,
    /// Segments deleted by retention.
    pub segments_deleted: u64,
    /// Times that a log was compacted.
    pub cleanings: u64,
    /// Bytes of logs that were read for that.
    pub cleaner_read_bytes: u64,
    /// Bytes that were written again.
    pub cleaner_written_bytes: u64,
    /// Logs that could not be compacted and are left alone.
    pub logs_uncleanable: u64,
    /// Checkpoints taken.
    pub checkpoints: u64,
    /// Bytes of memory that keep what reads found in files.
    pub read_cache_bytes: u64,
    /// Reads answered from append chunks.
    pub reads_memory: u64,
    /// Reads answered with what earlier reads found in files.
    pub reads_cached: u64,
    /// Reads answered from files.
    pub reads_file: u64,
    /// Damaged batches met by reads.
    pub reads_corrupt: u64,
    /// Bytes that may still be written to the disk, as last seen.
    pub disk_available_bytes: u64,
    /// Bytes of the disk.
    pub disk_total_bytes: u64,
    /// Bytes below which appends of clients are refused.
    pub disk_reserve_bytes: u64,
    /// Whether appends are refused for lack of disk space.
    pub disk_full: bool,
    /// Whether the data directory has failed; of several, whether nothing can be written any more.
    pub failed: bool,
}

impl StorageStats {
    /// Count a write to a segment or to the journal in the histograms.
    pub(crate) fn record_write(&mut self, bytes: u64, took: Duration) {
        self.commit_write_bytes.record(bytes);
        self.commit_write_ns.record(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Add what another directory's logs have done and hold. Of the disks the one counts that has least to spare, since they may be
    /// the same.
    pub(crate) fn add(&mut self, other: &Self) {
        let Self {
            logs,
            segments,
            log_bytes,
            producers,
            batches_appended,
            bytes_appended,
            bytes_written,
            journal_entries,
            journal_bytes,
            bytes_prewritten,
            durable_lag_bytes,
            writes_in_flight,
            commit_group_logs,
            commit_write_bytes,
            commit_write_ns,
            chunk_bytes,
            segments_rolled,
            segments_deleted,
            checkpoints,
            read_cache_bytes,
            reads_memory,
            reads_cached,
            reads_file,
            reads_corrupt,
            cleanings,
            cleaner_read_bytes,
            cleaner_written_bytes,
            logs_uncleanable,
            disk_available_bytes: _,
            disk_total_bytes: _,
            disk_reserve_bytes: _,
            disk_full: _,
            failed: _,
        } = self;
        for (sum, more) in [
            (logs, other.logs),
            (segments, other.segments),
            (log_bytes, other.log_bytes),
            (producers, other.producers),
            (batches_appended, other.batches_appended),
            (bytes_appended, other.bytes_appended),
            (bytes_written, other.bytes_written),
            (journal_entries, other.journal_entries),
            (journal_bytes, other.journal_bytes),
            (bytes_prewritten, other.bytes_prewritten),
            (durable_lag_bytes, other.durable_lag_bytes),
            (writes_in_flight, other.writes_in_flight),
            (chunk_bytes, other.chunk_bytes),
            (segments_rolled, other.segments_rolled),
            (segments_deleted, other.segments_deleted),
            (checkpoints, other.checkpoints),
            (read_cache_bytes, other.read_cache_bytes),
            (reads_memory, other.reads_memory),
            (reads_cached, other.reads_cached),
            (reads_file, other.reads_file),
            (reads_corrupt, other.reads_corrupt),
            (cleanings, other.cleanings),
            (cleaner_read_bytes, other.cleaner_read_bytes),
            (cleaner_written_bytes, other.cleaner_written_bytes),
            (logs_uncleanable, other.logs_uncleanable),
        ] {
            *sum += more;
        }
        commit_group_logs.merge(&other.commit_group_logs);
        commit_write_bytes.merge(&other.commit_write_bytes);
        commit_write_ns.merge(&other.commit_write_ns);
        self.add_disk(other);
    }

    fn add_disk(&mut self, other: &Self) {
        if other.disk_available_bytes < self.disk_available_bytes {
            self.disk_available_bytes = other.disk_available_bytes;
            self.disk_total_bytes = other.disk_total_bytes;
        }
        self.disk_full |= other.disk_full;
        self.failed |= other.failed;
    }
}

/// One log directory, as a shard sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogDirStats {
    /// Where it is.
    pub path: PathBuf,
    /// Logs that are open there.
    pub logs: u64,
    /// Bytes that may still be written there, as last seen.
    pub available_bytes: u64,
    /// Bytes of its disk.
    pub total_bytes: u64,
    /// Whether appends are refused for lack of room.
    pub is_full: bool,
    /// Why it is offline, if it is: it has failed, or could not be opened.
    pub failure: Option<String>,
}
