//! The log of a local store: the newest batches in memory, older ones in files that are never synced.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use queue_engine::{Batch, Live};
use runtime::{Clock, Disk, Effects, Monotonic, OpenOptions};
use storage::LogManager;

use super::READ_BYTES_MAX;
use crate::shard::services::ShardServices;

/// A file is written, read and deleted as a whole. It has about this size, unless one batch is larger.
const FILE_BYTES: usize = 1 << 20;

/// The memory of a batch besides its bytes.
const BATCH_OVERHEAD: usize = 64;

/// Batches in memory may take this fraction of the shard's memory.
const MEMORY_SHARE: usize = 16;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct ScratchLog<E: Effects> {
    effects: E,
    manager: Rc<LogManager<E>>,
    /// Named like a deleted partition, so that the next start removes it.
    directory: PathBuf,
    has_directory: Cell<bool>,
    /// The offsets of each file, ascending. All are below those in memory.
    files: RefCell<Vec<Range<u64>>>,
    batches: RefCell<VecDeque<Batch>>,
    bytes: Cell<usize>,
    pub(super) bytes_max: usize,
    pub(super) end: Cell<u64>,
    /// No file is written before this, because a write has failed.
    retry_at: Cell<Monotonic>,
}

impl<E: Effects> ScratchLog<E> {
    pub(super) fn new(shard: &ShardServices<E>) -> Option<Self> {
        let working = shard.logs.all().iter().filter(|manager| !manager.stats().failed);
        let manager = Rc::clone(working.max_by_key(|manager| manager.stats().disk_available_bytes)?);
        let name = format!("__queue_scratch-{}.{:032x}-delete", shard.index, shard.effects.random());
        Some(Self {
            effects: shard.effects.clone(),
            directory: manager.dir().path().join(name),
            manager,
            has_directory: Cell::new(false),
            files: RefCell::default(),
            batches: RefCell::default(),
            bytes: Cell::new(0),
            bytes_max: shard.config().memory_per_shard_bytes() / MEMORY_SHARE,
            end: Cell::new(0),
            retry_at: Cell::new(Monotonic(0)),
        })
    }

    /// Whether there are batches that belong in a file, but could not be written.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() > self.bytes_max
    }

    /// Take the batches, and move the oldest to files if memory is short.
    pub(super) async fn append(&self, batches: &mut Vec<Batch>) {
        for batch in batches.drain(..) {
            self.bytes.update(|bytes| bytes + memory_of(&batch));
            self.end.set(batch.end);
            self.batches.borrow_mut().push_back(batch);
        }
        let clock = self.effects.clock();
        while self.is_full() && !self.manager.is_short_after(0) && clock.now() >= self.retry_at.get() {
            if let Err(error) = Box::pin(self.write_file()).await {
                tracing::warn!(path = %self.directory.display(), %error, "cannot write the messages of exclusive queues to disk; their publishers are blocked");
                self.retry_at.set(clock.now() + RETRY_PAUSE);
            }
        }
    }

    async fn write_file(&self) -> io::Result<()> {
        let (mut content, mut count) = (Vec::new(), 0);
        let offsets = {
            let batches = self.batches.borrow();
            while let Some(batch) = batches.get(count).filter(|_| content.len() < FILE_BYTES) {
                content.extend_from_slice(&batch.bytes);
                count += 1;
            }
            batches[0].base..batches[count - 1].end
        };
        let (disk, path) = (self.effects.disk(), self.path(&offsets));
        if !self.has_directory.get() {
            disk.create_dir(&self.directory).await?;
            self.has_directory.set(true);
        }
        drop(disk.open(&path, OpenOptions { write: true, create: true, direct: false }).await?);
        self.manager.note_space_used(content.len() as u64);
        if let Err(error) = disk.write_within(&path, 0, content).await {
            let _removed_at_the_next_start = disk.remove_file(&path).await;
            return Err(error);
        }
        self.files.borrow_mut().push(offsets);
        let freed: usize = self.batches.borrow_mut().drain(..count).map(|batch| memory_of(&batch)).sum();
        self.bytes.update(|bytes| bytes - freed);
        Ok(())
    }

    fn path(&self, offsets: &Range<u64>) -> PathBuf {
        self.directory.join(format!("{:020}.scratch", offsets.start))
    }

    /// The batches that hold the first of these offsets.
    pub(super) async fn read(&self, offsets: Vec<u64>) -> anyhow::Result<Vec<Bytes>> {
        let (mut parts, mut covered, mut bytes) = (Vec::new(), 0, 0);
        for offset in offsets {
            if offset >= covered
                && bytes < READ_BYTES_MAX
                && let Some((part, end)) = self.part_at(offset).await?
            {
                (covered, bytes) = (end, bytes + part.len());
                parts.push(part);
            }
        }
        Ok(parts)
    }

    /// The batch or file that holds `offset`, and its end.
    async fn part_at(&self, offset: u64) -> anyhow::Result<Option<(Bytes, u64)>> {
        let at = self.files.borrow().partition_point(|file| file.end <= offset);
        let Some(file) = self.files.borrow().get(at).cloned() else {
            let batches = self.batches.borrow();
            let batch = batches.get(batches.partition_point(|batch| batch.end <= offset));
            return Ok(batch.map(|batch| (batch.bytes.clone(), batch.end)));
        };
        let content = self.effects.disk().read_file(&self.path(&file), u32::MAX.into()).await?;
        model::batches(&content).try_for_each(|batch| batch?.verify_crc())?;
        Ok(Some((content.into(), file.end)))
    }

    /// Drop the batches and files that have no live record.
    pub(super) fn sweep(&self, live: &Live) {
        let (start, below) = (live.start(), live.below());
        let is_dead = |it: Range<u64>| it.end <= start || (it.end <= below && live.count_in(it) == 0);
        self.batches.borrow_mut().retain(|batch| !is_dead(batch.base..batch.end));
        self.bytes.set(self.batches.borrow().iter().map(memory_of).sum());
        let dead: Vec<_> = self
            .files
            .borrow_mut()
            .extract_if(.., |it| is_dead(it.clone()))
            .map(|it| self.path(&it))
            .collect();
        if !dead.is_empty() {
            let disk = self.effects.disk().clone();
            self.effects.spawn(async move {
                for path in dead {
                    let _removed_at_the_next_start = disk.remove_file(&path).await;
                }
            });
        }
    }

    /// Delete all files.
    pub(super) async fn remove(&self) {
        if self.has_directory.get() {
            let _removed_at_the_next_start = self.effects.disk().remove_dir_all(&self.directory).await;
        }
    }
}

fn memory_of(batch: &Batch) -> usize {
    batch.bytes.len() + BATCH_OVERHEAD
}
