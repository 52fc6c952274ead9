//! The log of a local store: the newest batches in memory, older ones in files that are never synced.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use queue_engine::{Batch, Live};
use runtime::{Clock, Effects, Monotonic};

use super::READ_BYTES_MAX;
use crate::queues::scratch::Scratch;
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
    scratch: Scratch<E>,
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
        Some(Self {
            effects: shard.effects.clone(),
            scratch: Scratch::new(shard)?,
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
        while self.is_full() && self.scratch.has_space_for(0) && clock.now() >= self.retry_at.get() {
            if let Err(error) = Box::pin(self.write_file()).await {
                tracing::warn!(path = %self.scratch.directory().display(), %error, "cannot write the messages of exclusive queues to disk; their publishers are blocked");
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
        self.scratch.write(offsets.start, content).await?;
        self.files.borrow_mut().push(offsets);
        let freed: usize = self.batches.borrow_mut().drain(..count).map(|batch| memory_of(&batch)).sum();
        self.bytes.update(|bytes| bytes - freed);
        Ok(())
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
        let content = self.scratch.read(file.start).await?;
        model::batches(&content).try_for_each(|batch| batch?.verify_crc())?;
        Ok(Some((content.into(), file.end)))
    }

    /// Drop the batches and files that have no live record.
    pub(super) fn sweep(&self, live: &Live) {
        let (start, below) = (live.start(), live.below());
        let is_dead = |it: Range<u64>| it.end <= start || (it.end <= below && live.count_in(it) == 0);
        self.batches.borrow_mut().retain(|batch| !is_dead(batch.base..batch.end));
        self.bytes.set(self.batches.borrow().iter().map(memory_of).sum());
        self.scratch
            .discard(self.files.borrow_mut().extract_if(.., |it| is_dead(it.clone())).map(|it| it.start));
    }

    /// Delete all files.
    pub(super) async fn remove(&self) {
        self.scratch.remove().await;
    }
}

fn memory_of(batch: &Batch) -> usize {
    batch.bytes.len() + BATCH_OVERHEAD
}
