//! Creates and removes the files of journals.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runtime::{Clock, Disk, Effects, File, Monotonic, WriteMode};

use super::replay::FILE_BYTES_MAX;
use super::writer::Writer;
use crate::StorageError;
use crate::segment::{FileOf, page_up};
use crate::shard::StorageShard;

/// Bytes of zeros written at a time while the file is made.
const PREPARE_STEP: u64 = 1 << 20;

/// The same while many writes queue at the device.
const QUEUED_STEP: u64 = 32 << 20;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// The pause after each step while another journal is in use, whose entries need the bandwidth.
const STEP_PAUSE: Duration = Duration::from_millis(50);

/// A journal that takes more of the free space than one part in so many is not made...
const SPACE_SHARES: u64 = 8;

/// ... but thought of again after a while.
const PREPARE_PAUSE: Duration = Duration::from_secs(60);

/// A journal smaller than this is not worth its file.
const HALF_BYTES_MIN: u64 = 16 << 10;

/// Writes of two shards within this time count as simultaneous.
const SIMULTANEOUS: Duration = Duration::from_millis(1);

/// A journal that may not have been created yet. Shared by its shards.
pub(super) struct JournalFile<E: Effects> {
    pub(super) shards: usize,
    pub(super) bytes: u64,
    /// With less space than this, the file is not created.
    bytes_min: u64,
    pub(super) writer: OnceLock<Arc<Writer<E>>>,
    /// The earliest time for an attempt to create it; the maximum during one.
    next_attempt: AtomicU64,
    joined: AtomicUsize,
    left: AtomicUsize,
    /// The last shard that could have used it, and when.
    missed_by: AtomicUsize,
    missed_at: AtomicU64,
}

/// A durable file of zeros.
pub(super) struct Made<E: Effects> {
    pub(super) path: PathBuf,
    pub(super) file: FileOf<E>,
    pub(super) half_bytes: u64,
}

impl<E: Effects> JournalFile<E> {
    pub(super) fn new(shards: usize, bytes: u64, bytes_min: u64) -> Arc<Self> {
        Arc::new(Self {
            shards,
            bytes,
            bytes_min,
            writer: OnceLock::new(),
            next_attempt: AtomicU64::new(if bytes < bytes_min { u64::MAX } else { 0 }),
            joined: AtomicUsize::new(0),
            left: AtomicUsize::new(0),
            missed_by: AtomicUsize::new(0),
            missed_at: AtomicU64::new(0),
        })
    }

    /// Whether the file exists or is being created.
    pub(super) fn is_begun(&self) -> bool {
        self.next_attempt.load(Relaxed) == u64::MAX && self.bytes >= self.bytes_min
    }

    /// Give a shard its number.
    pub(super) fn join(&self) -> usize {
        let number = self.joined.fetch_add(1, Relaxed);
        assert!(number < self.shards, "no more shards share a journal than were announced");
        number
    }

    /// Note that a shard writes a log without this journal. Returns whether another shard has just done the same.
    pub(super) fn note_missed(&self, number: usize, now: Monotonic) -> bool {
        let before = Monotonic(self.missed_at.swap(now.0, Relaxed));
        self.missed_by.swap(number, Relaxed) != number && now.since(before) < SIMULTANEOUS
    }

    /// Create the file in the background, unless another shard does.
    pub(super) fn prepare(self: &Arc<Self>, shard: &Rc<StorageShard<E>>) {
        let now = shard.effects.clock().now();
        let begin = |from| (from <= now.0 && shard.disk_full.get().is_none()).then_some(u64::MAX);
        if self.next_attempt.try_update(Relaxed, Relaxed, begin).is_err() {
            return;
        }
        let (this, there) = (Arc::clone(self), Rc::clone(shard));
        shard.spawn(async move {
            match this.make(&there).await.inspect_err(|error| there.background_error(error)) {
                Ok(Some(made)) => {
                    this.writer.get_or_init(|| Arc::new(Writer::new(&there.effects, made, this.shards)));
                }
                Ok(None) | Err(_) => this.next_attempt.store((now + PREPARE_PAUSE).0, Relaxed),
            }
        });
    }

    /// `None` if there is too little space, or the shard is closing.
    async fn make(&self, shard: &StorageShard<E>) -> Result<Option<Made<E>>, StorageError> {
        let (disk, dir) = (shard.effects.disk(), shard.dir.path());
        let space = disk.space(dir).await.map_err(|error| StorageError::io("stat", dir, &error))?;
        let spare = space.available.saturating_sub(shard.options().disk_reserve_bytes);
        let bytes = self.bytes.min(spare / SPACE_SHARES / shard.options().disk_sharers).min(FILE_BYTES_MAX);
        let half_bytes = page_up(bytes / 2);
        if half_bytes < HALF_BYTES_MIN || bytes < self.bytes_min {
            if self.bytes_min > 0 {
                let needed = self.bytes_min.saturating_mul(SPACE_SHARES * shard.options().disk_sharers);
                tracing::warn!(path = %dir.display(), spare, needed, "too little free space for a larger journal, so writes to many partitions are slow");
            }
            return Ok(None);
        }
        let path = shard.dir.new_journal_path();
        let file = shard.open_to_write(&path).await?;
        let mut from = 0;
        while from < 2 * half_bytes {
            match extend(shard, &file, from, 2 * half_bytes).await {
                Ok(to) if !shard.closing.get() => from = to,
                written => {
                    drop(file);
                    // Zeros tell the next start nothing, should this fail as well.
                    let _ = disk.remove_file(&path).await;
                    return written
                        .map(|_| None)
                        .map_err(|error| StorageError::io("prewrite", &path, &error));
                }
            }
        }
        shard.sync_dir(dir).await?;
        Ok(Some(Made { path, file, half_bytes }))
    }

    /// Note that a shard has closed all its logs. The last one removes the file.
    pub(super) async fn leave(&self, shard: &StorageShard<E>) -> Result<(), StorageError> {
        let is_last = self.left.fetch_add(1, AcqRel) + 1 == self.shards;
        let Some(writer) = self.writer.get().filter(|_| is_last) else { return Ok(()) };
        writer.close();
        shard.remove_if_there(&writer.path).await
    }
}

/// Take one step from `from` toward the file's `length`, and return where it ends.
async fn extend<E: Effects>(
    shard: &StorageShard<E>,
    file: &FileOf<E>,
    from: u64,
    length: u64,
) -> std::io::Result<u64> {
    let (device, is_replacement) = (&shard.dir.device, shard.journal.is_ready());
    if is_replacement && device.is_saturated() {
        // There is no bandwidth for zeros. Reserved blocks only make their first use slower.
        return file.allocate(from, length).await.map(|()| length);
    }
    let mut to = length.min(from + PREPARE_STEP);
    if device.has_long_queue()
        && let Ok(mut zeros) = shard.effects.buffers().chunk(ZEROS.len())
    {
        // Each small step would wait behind all the writes that the journal is to save.
        to = length.min(from + QUEUED_STEP);
        zeros.append(&ZEROS);
        let piece = |at| zeros.pages(0..ZEROS.len().min(usize::try_from(to - at).unwrap_or(usize::MAX)));
        file.write_at((from..to).step_by(ZEROS.len()).map(piece).collect(), from, WriteMode::Durable).await?;
    } else {
        file.prewrite(from, to).await?;
    }
    shard.note_zeros(to - from);
    if is_replacement {
        shard.effects.clock().sleep(STEP_PAUSE).await;
    }
    Ok(to)
}
