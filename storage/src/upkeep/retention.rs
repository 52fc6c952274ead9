//! Deleting old segments, whole ones, by time, by size and below the log's start. Renamed at once,
//! unlinked later and slowly, off the shard.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::{Clock, Disk, Effects, IoClass};

use crate::dir::Checkpoint;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::recovery::ENDINGS;
use crate::segment::LogSegment;
use crate::shard::StorageShard;
use crate::upkeep::{every, space};
use crate::{LogConfig, ReadError, SealedRead, StorageError};

/// Bytes that are given back to the file system at a time, in addition to what is appended meanwhile. It has to note each extent, and the
/// device may have to discard them (mount option `discard`), while durable writes wait: 1,000 writes a second beside 100 MB/s of
/// removal have a p99 of 1.5 ms with 2 MiB at a time, 0.65 ms with 512 KiB, and 0.4 ms without.
const UNLINK_BYTES: u64 = 512 << 10;

/// Bytes that are given back at a time however much was appended: a gigabyte at once stops durable writes for hundreds of milliseconds.
const UNLINK_BYTES_MAX: u64 = 16 << 20;

/// How often a longer wait looks whether it is still wanted.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// How often a pause between two removals looks whether it may end.
const PAUSE_LOOK: Duration = Duration::from_millis(5);

/// Check all logs of the shard every now and then until it closes.
pub(crate) async fn run<E: Effects>(shard: Rc<StorageShard<E>>) {
    every(shard, |options| options.retention_check_ms, apply).await;
}

/// Check logs that are due before their turn, until the shard closes.
pub(crate) async fn run_due<E: Effects>(shard: Rc<StorageShard<E>>) {
    while !shard.closing.get() {
        shard.retention_due.wait().await;
        let due = shard.retention_due.take(&shard.logs.borrow());
        for log in due {
            if shard.closing.get() {
                return;
            }
            apply(&log).await;
        }
    }
}

/// Have retention applied to a log, and log what keeps it from that.
async fn apply<E: Effects>(log: &Rc<Log<E>>) {
    if log.shard.disk_full.get().is_some() && !log.is_cut() {
        // It may still have its padding from before a quick stop.
        log.mark_busy();
    }
    if let Err(error) = log.apply_retention().await {
        tracing::warn!(partition = %log.topic_partition(), %error, "retention failed");
    }
}

/// Remove what has been renamed, one by one, with a pause between them.
pub(crate) async fn unlink<E: Effects>(shard: Rc<StorageShard<E>>) {
    let clock = shard.effects.clock().clone();
    while !shard.closing.get() {
        let next = shard.unlinks.borrow_mut().pop_front();
        let Some((due, path)) = next else {
            shard.unlink_wake.notified().await;
            continue;
        };
        let now = clock.now();
        // While room is short nothing is kept for those who may still read it by name.
        if due > now && !space::is_short(&shard) {
            // Files wait in about the order in which they are due; nothing suffers from a longer wait.
            shard.unlinks.borrow_mut().push_back((due, path));
            clock.sleep_until(now + LOOK_PAUSE.min(due - now)).await;
            continue;
        }
        if let Err(error) = remove(&shard, &path).await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove the file; the next start tries again");
        }
    }
}

/// Remove a file or directory, large files bit by bit. What is left when the shard closes, the next start removes.
async fn remove<E: Effects>(shard: &StorageShard<E>, path: &Path) -> io::Result<()> {
    let disk = shard.effects.disk().in_class(IoClass::Deletion);
    let is_dir = path.to_string_lossy().ends_with("-delete");
    let files = if is_dir {
        disk.list_dir(path).await?.iter().map(|entry| path.join(&entry.name)).collect()
    } else {
        vec![path.to_owned()]
    };
    // What sendfile has given to a socket shares its pages with the file, and cutting the file changes them.
    let bit_by_bit = shard.options().sealed_read != SealedRead::Sendfile;
    let mut appended = shard.stats.borrow().bytes_appended;
    let mut bytes = UNLINK_BYTES;
    for file in files.into_iter().filter(|_| bit_by_bit) {
        let mut is_large = false;
        // What cannot be cut can still be removed.
        while disk.shrink_file(&file, bytes).await.unwrap_or(false) {
            is_large = true;
            bytes = pause(shard, &mut appended).await;
            if shard.closing.get() {
                return Ok(());
            }
        }
        // What is left of many is much at once.
        if is_large && is_dir {
            disk.remove_file(&file).await?;
            bytes = pause(shard, &mut appended).await;
        }
    }
    if is_dir {
        disk.remove_dir_all(path).await?
    } else {
        disk.remove_file(path).await?
    }
    pause(shard, &mut appended).await;
    Ok(())
}

/// Let others have the disk, unless it is full or the shard closes. Yield how much may be removed next: also as much as was appended
/// since the pause before, so that removing does not fall behind.
async fn pause<E: Effects>(shard: &StorageShard<E>, appended: &mut u64) -> u64 {
    let clock = shard.effects.clock();
    let end = clock.now() + shard.options().unlink_pause;
    while shard.disk_full.get().is_none() && !shard.closing.get() && clock.now() < end {
        clock.sleep_until(end.min(clock.now() + PAUSE_LOOK)).await;
    }
    let before = std::mem::replace(appended, shard.stats.borrow().bytes_appended);
    UNLINK_BYTES_MAX.min(UNLINK_BYTES + *appended - before)
}

impl<E: Effects> Log<E> {
    /// Delete the segments that retention, size and the log's start allow to go. The broker need not call this:
    /// it happens every `log.retention.check.interval.ms`. Does nothing during a cleaning, unless the disk is full.
    ///
    /// # Errors
    /// [`StorageError`] if files could not be renamed.
    pub async fn apply_retention(self: &Rc<Self>) -> Result<(), StorageError> {
        self.apply_limits(None).await
    }

    /// As [`Self::apply_retention`] with the limits in `config`, but keep all records from `needed` on.
    ///
    /// # Errors
    /// [`StorageError`] if files could not be renamed.
    pub async fn apply_retention_before(
        self: &Rc<Self>,
        needed: Offset,
        config: &LogConfig,
    ) -> Result<(), StorageError> {
        self.apply_limits(Some((needed, config))).await
    }

    async fn apply_limits(self: &Rc<Self>, limits: Option<(Offset, &LogConfig)>) -> Result<(), StorageError> {
        self.delete_old_segments(limits).await?;
        if !space::is_short(&self.shard) {
            return Ok(());
        }
        let own = self.config();
        let (needed, config) = limits.unwrap_or((Offset(i64::MAX), &own));
        Box::pin(self.trim(needed, config)).await
    }

    async fn delete_old_segments(
        self: &Rc<Self>,
        limits: Option<(Offset, &LogConfig)>,
    ) -> Result<(), StorageError> {
        // What is counted must not change meanwhile.
        let _turn = self.retention.acquire(1).await;
        let waits = self.compacted.is_being_cleaned.get() && self.shard.disk_full.get().is_none();
        if waits || self.offline().is_some() {
            return Ok(());
        }
        let own = self.config();
        let (needed, config) = limits.unwrap_or((Offset(i64::MAX), &own));
        let old = self.expired(config).await?;
        let start = {
            let state = self.state.borrow();
            let below_start = |segment: &&Rc<LogSegment<E>>| segment.next_offset() <= state.log_start;
            let passed = state.segments.iter().take(state.segments.len() - 1).take_while(below_start).count();
            let over = state.segments.iter().take(old.max(self.oversized(config)));
            over.take_while(|segment| segment.next_offset() <= needed).count().max(passed)
        };
        if start == 0 && self.state.borrow().deleted.is_empty() {
            return Ok(());
        }
        self.delete_first(start).await
    }

    /// How many of the first segments are past `retention.ms`.
    async fn expired(&self, config: &LogConfig) -> Result<usize, StorageError> {
        let Some(retention_ms) = config.retention_ms.filter(|_| config.delete_retention) else {
            return Ok(0);
        };
        let now = self.shard.effects.clock().unix_ms();
        let segments: Vec<Rc<LogSegment<E>>> = self.state.borrow().segments.iter().cloned().collect();
        let mut count = 0;
        for segment in segments {
            if segment.size() == 0 || segment.next_offset() > self.high_watermark().min(self.durable_end()) {
                break;
            }
            let Some(newest) = self.newest_ms(&segment).await? else { break };
            if !u64::try_from(now.saturating_sub(newest)).is_ok_and(|age| age > retention_ms) {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// How many of the first segments the log can do without and still have `retention.bytes`.
    fn oversized(&self, config: &LogConfig) -> usize {
        let Some(retention_bytes) = config.retention_bytes.filter(|_| config.delete_retention) else {
            return 0;
        };
        let state = self.state.borrow();
        let mut surplus = self.acknowledged_bytes().saturating_sub(retention_bytes);
        let mut count = 0;
        for segment in state.segments.iter() {
            let size = segment.size();
            if size == 0
                || surplus < size
                || segment.next_offset() > state.high_watermark.min(state.durable_end)
            {
                break;
            }
            surplus -= size;
            count += 1;
        }
        count
    }

    /// The size that counts for `retention.bytes`. Bytes that are not durable yet may never be, and must not displace those that are.
    pub(super) fn acknowledged_bytes(&self) -> u64 {
        self.state.borrow().segments.iter().map(|segment| segment.state.borrow().acknowledged_size()).sum()
    }

    /// Delete the first `count` segments; if those are all, an empty one takes their place.
    pub(super) async fn delete_first(self: &Rc<Self>, count: usize) -> Result<(), StorageError> {
        if count == self.segment_count() {
            let now = self.shard.effects.clock().unix_ms();
            let mut state = self.state.borrow_mut();
            let next = self.next_segment(state.log_end, now);
            self.roll(&mut state, next);
        }
        // Not while a segment is being sealed: its files would come back.
        let _permit = self.maintenance.acquire(1).await;
        if self.offline().is_some() {
            // It was deleted meanwhile; another log may have its name by now.
            return Ok(());
        }
        self.delete_files_of_deleted().await?;
        match self.seal_and_checkpoint().await {
            // On a full disk nothing can be sealed, but what has been can go, which makes room.
            Err(error) if error.is_passing() => {}
            done => done?,
        }
        // The name of the first segment left is what tells the next start where the log goes on.
        let (count, kept) = {
            let state = self.state.borrow();
            let count = count.min(state.segments.len() - 1 - state.to_seal.len());
            (count, Rc::clone(&state.segments[count]))
        };
        if count == 0 {
            return Ok(());
        }
        crate::commit::commit_loop::create_file(self, &kept).await?;
        if !self.may_delete_before(kept.base) {
            return Ok(());
        }
        let (gone, start) = {
            let mut state = self.state.borrow_mut();
            let gone = state.segments.remove_first(count);
            let start = state.segments[0].base;
            (gone, start.max(state.log_start))
        };
        self.notify_resized();
        self.move_log_start(start);
        let (segments, bytes) = (gone.len(), gone.iter().map(|segment| segment.size()).sum::<u64>());
        tracing::info!(partition = %self.topic_partition(), segments, bytes, log_start = %start, "segments removed");
        // Whether or not their files can be renamed.
        gone.iter().for_each(|segment| self.forget_memory(segment));
        self.state.borrow_mut().deleted.extend(gone);
        self.delete_files_of_deleted().await
    }

    /// What fails stays first in line. The maintenance permit must be held.
    pub(super) async fn delete_files_of_deleted(&self) -> Result<(), StorageError> {
        loop {
            let Some(segment) = self.state.borrow().deleted.front().cloned() else { return Ok(()) };
            self.delete_files(&segment).await?;
            self.state.borrow_mut().deleted.pop_front();
            self.shard.stats.borrow_mut().segments_deleted += 1;
        }
    }

    pub(super) async fn delete_files(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        let delay = Duration::from_millis(self.config().file_delete_delay_ms);
        let due = self.shard.effects.clock().now() + delay;
        for ending in ENDINGS {
            let path = segment.path(ending);
            let renamed = segment.path(&format!("{ending}.deleted"));
            match self.shard.effects.disk().rename(&path, &renamed).await {
                Ok(()) => self.shard.unlink_at(due, renamed),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(StorageError::io("rename", &path, &error)),
            }
        }
        Ok(())
    }

    /// Drop what a segment has in memory.
    pub(crate) fn forget_memory(&self, segment: &LogSegment<E>) {
        let mut state = segment.state.borrow_mut();
        let before = state.tail.capacity();
        state.tail.clear();
        drop(state);
        self.shard.chunks.freed(before);
        self.shard.read_cache.forget(segment);
    }

    /// Delete everything below `to` (DeleteRecords); the new start is durable when this returns, and the space comes
    /// back soon.
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] above the high watermark.
    pub async fn advance_log_start(self: &Rc<Self>, to: Offset) -> Result<Offset, ReadError> {
        self.check_log_start(to)?;
        // The disks of other replicas may have made it acknowledged.
        self.durable_to(to).await.map_err(ReadError::Storage)?;
        self.check_log_start(to)?;
        if !planted(Mutant::ForgetsLogStart) {
            // On disk before anybody sees it: a power cut must not bring back what readers were told is gone.
            self.shard.dir.raise_checkpoint(Checkpoint::LogStart, &self.tp, to);
            let written = self.shard.dir.write_checkpoints(&self.shard.effects).await;
            written.map_err(|error| {
                self.shard.background_error(&error);
                ReadError::Storage(error)
            })?;
            // It may have been deleted or cut meanwhile.
            self.check_log_start(to)?;
        }
        self.move_log_start(to);
        self.shard.retention_due.add(&self.tp);
        Ok(self.log_start_offset())
    }

    /// Whether the log can start at `to`.
    fn check_log_start(&self, to: Offset) -> Result<(), ReadError> {
        if let Some(error) = self.offline() {
            return Err(ReadError::Storage(error));
        }
        let (log_start, high_watermark) = (self.log_start_offset(), self.high_watermark());
        if to > high_watermark {
            return Err(ReadError::OffsetOutOfRange { requested: to, log_start, log_end: high_watermark });
        }
        Ok(())
    }
}
