//! Deleting old segments, whole ones, by time, by size and below the log's start. Renamed at once,
//! unlinked later and slowly, off the shard.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::{Clock, Disk, Effects, IoClass};

use crate::log::Log;
use crate::recovery::ENDINGS;
use crate::segment::LogSegment;
use crate::shard::StorageShard;
use crate::upkeep::log_start::{StagedStart, publish};
use crate::upkeep::{every_pass, space, visit};
use crate::{LogConfig, SealedRead, StorageError};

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

/// What becomes of the records of removed segments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removed {
    /// Readers lose them, so the new log start must be durable first.
    Gone,
    /// Readers find them in the bucket, so it does not matter if a crash brings the segments back.
    Offloaded,
}

/// Check all logs of the shard every now and then until it closes.
pub(crate) async fn run<E: Effects>(shard: Rc<StorageShard<E>>) {
    every_pass(shard, |options| options.retention_check_ms, apply_to_all).await;
}

/// Check logs that are due before their turn, until the shard closes.
pub(crate) async fn run_due<E: Effects>(shard: Rc<StorageShard<E>>) {
    while !shard.closing.get() {
        shard.retention_due.wait().await;
        let due = shard.retention_due.take(&shard.logs.borrow());
        apply_to_all(&shard, &due).await;
    }
}

/// Apply retention to logs of the shard. Their new starts share one checkpoint, because each checkpoint lists every partition.
async fn apply_to_all<E: Effects>(shard: &StorageShard<E>, logs: &[Rc<Log<E>>]) {
    let mut starts = Vec::new();
    visit(logs, async |log| {
        // `apply` meets the same error and reports it.
        if !shard.closing.get()
            && let Ok(start) = log.stage_retention().await
        {
            starts.extend(start);
        }
    })
    .await;
    if let Err(error) = publish(shard, &starts).await {
        tracing::warn!(%error, "retention failed");
        return;
    }
    visit(logs, async |log| {
        if !shard.closing.get() {
            apply(log).await;
        }
    })
    .await;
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
        self.apply_limits(None, Removed::Gone).await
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
        self.apply_limits(Some((needed, config)), Removed::Gone).await
    }

    pub(super) async fn apply_limits(
        self: &Rc<Self>,
        limits: Option<(Offset, &LogConfig)>,
        records: Removed,
    ) -> Result<(), StorageError> {
        self.delete_old_segments(limits, records).await?;
        if !space::is_short(&self.shard) {
            return Ok(());
        }
        let own = self.config();
        let (needed, config) = limits.unwrap_or((Offset(i64::MAX), &own));
        Box::pin(self.trim(needed, config)).await
    }

    async fn stage_retention(self: &Rc<Self>) -> Result<Option<StagedStart<E>>, StorageError> {
        let _turn = self.retention.acquire(1).await;
        if self.is_retention_paused() {
            return Ok(None);
        }
        Ok(self.stage_start(self.removable(None).await?))
    }

    async fn delete_old_segments(
        self: &Rc<Self>,
        limits: Option<(Offset, &LogConfig)>,
        records: Removed,
    ) -> Result<(), StorageError> {
        // What is counted must not change meanwhile.
        let _turn = self.retention.acquire(1).await;
        if self.is_retention_paused() {
            return Ok(());
        }
        let mut count = self.removable(limits).await?;
        if records == Removed::Gone {
            publish(&self.shard, self.stage_start(count).as_slice()).await?;
            // A pin may have kept the start back, or the active segment may have grown during the checkpoint.
            count = count.min(self.below_start());
        }
        if self.offline().is_some() || count == 0 && self.state.borrow().deleted.is_empty() {
            return Ok(());
        }
        self.delete_first(count).await
    }

    fn is_retention_paused(&self) -> bool {
        let waits = self.compacted.is_being_cleaned.get() && self.shard.disk_full.get().is_none();
        waits || self.offline().is_some()
    }

    /// How many of the first segments are past the limits or below the log start.
    async fn removable(&self, limits: Option<(Offset, &LogConfig)>) -> Result<usize, StorageError> {
        let own = self.config();
        let (needed, config) = limits.unwrap_or((Offset(i64::MAX), &own));
        let old = self.expired(config).await?;
        let state = self.state.borrow();
        let passed = self.below_start().min(state.segments.len() - 1);
        let over = state.segments.iter().take(old.max(self.oversized(config)));
        Ok(over.take_while(|segment| segment.next_offset() <= needed).count().max(passed))
    }

    /// How many of the first segments end at or below the log start.
    fn below_start(&self) -> usize {
        let state = self.state.borrow();
        state.segments.iter().take_while(|segment| segment.next_offset() <= state.log_start).count()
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
}
