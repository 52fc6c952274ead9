//! The logs of one shard in one directory: opening, deleting, admission of memory, background work.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::{LeaderEpoch, Offset, TopicId, TopicPartition};
use runtime::buffer::PAGE_SIZE;
use runtime::sync::{Permit, Semaphore};
use runtime::{Clock, Effects, Monotonic, yield_now};

use crate::commit::{commit_loop, journal};
use crate::dir::Checkpoint;
use crate::recovery::opening;
use crate::segment::tail::to_u64;
use crate::shard::StorageShard;
use crate::upkeep::closing::{self, Closing};
use crate::upkeep::removal::{self, Removal};
use crate::upkeep::{clean, maintenance, producer_expiry, retention, space, unused_reads};
use crate::{Log, LogConfig, LogDir, LogManagerOptions, StorageError, StorageStats};

/// How often a log that finds no descriptors is opened again before that is told, and the pause before each.
const OPEN_TRIES: u32 = 10;
const OPEN_PAUSE: Duration = Duration::from_millis(50);

/// What an append may take beside its batch: the page that its log ends in, and the rest of the batch's last page.
const BATCH_ROOM_BYTES: usize = 2 * PAGE_SIZE;

/// Room that batches are given together: as much as a full request of a usual client takes.
const ADMITTED_BYTES_MAX: usize = 4 << 20;

/// Logs whose size is asked between two yields.
const SIZED_AT_ONCE: usize = 256;

/// The logs of one shard in one directory. Lives on every shard.
pub struct LogManager<E: Effects> {
    pub(crate) shard: Rc<StorageShard<E>>,
    /// Whoever holds it is the next to be admitted.
    admission: Semaphore,
    /// Whoever holds it is the one of the long line that asks for admission.
    long_line: Semaphore,
}

/// Logs and their shard hold each other.
impl<E: Effects> Drop for LogManager<E> {
    fn drop(&mut self) {
        self.shard.forget_logs();
        self.shard.journal.forget_members();
    }
}

impl<E: Effects> LogManager<E> {
    /// Start the shard's commit loop, retention, checkpoints and the watch over free space.
    ///
    /// # Errors
    /// [`StorageError`] if the directory cannot be looked at.
    pub async fn open(
        effects: E,
        dir: Arc<LogDir>,
        options: LogManagerOptions,
    ) -> Result<Rc<Self>, StorageError> {
        hold_locks(&effects, std::slice::from_ref(&dir))?;
        Self::start(effects, dir, options).await
    }

    /// As [`LogManager::open`], once the shard holds the directory's lock.
    pub(crate) async fn start(
        effects: E,
        dir: Arc<LogDir>,
        options: LogManagerOptions,
    ) -> Result<Rc<Self>, StorageError> {
        let shard = Rc::new(StorageShard::new(effects, dir, options));
        space::check(&shard).await?;
        for path in shard.dir.take_leftovers() {
            shard.unlink_at(shard.effects.clock().now(), path);
        }
        shard.spawn(commit_loop::run(Rc::clone(&shard)));
        shard.spawn(maintenance::run(Rc::clone(&shard)));
        shard.spawn(retention::unlink(Rc::clone(&shard)));
        shard.spawn(retention::run_due(Rc::clone(&shard)));
        shard.spawn(space::watch_spent(Rc::clone(&shard)));
        shard.effects.spawn(retention::run(Rc::clone(&shard)));
        shard.effects.spawn(clean::run(Rc::clone(&shard)));
        shard.effects.spawn(producer_expiry::run(Rc::clone(&shard)));
        shard.effects.spawn(unused_reads::run(Rc::clone(&shard)));
        shard.effects.spawn(space::watch(Rc::clone(&shard)));
        Ok(Rc::new(Self { shard, admission: Semaphore::new(1), long_line: Semaphore::new(1) }))
    }

    /// Open a log, creating or recovering it. A damaged log is opened all the same, to be read as far as it is
    /// good: see [`Log::offline`].
    ///
    /// # Errors
    /// [`StorageError::OtherTopic`] if the directory is that of another topic, see [`LogManager::set_aside`]; any other
    /// [`StorageError`].
    pub async fn open_log(
        self: &Rc<Self>,
        tp: TopicPartition,
        topic_id: TopicId,
        config: LogConfig,
    ) -> Result<Rc<Log<E>>, StorageError> {
        if let Some(log) = self.log(&tp) {
            return Ok(log);
        }
        let mut tries = 0;
        let log = loop {
            match opening::open(&self.shard, tp.clone(), topic_id, config.clone()).await {
                // Others close their files soon.
                Err(error) if error.is_busy() && tries < OPEN_TRIES => {
                    tries += 1;
                    tracing::debug!(partition = %tp, %error, "waiting for free file descriptors");
                    let clock = self.shard.effects.clock();
                    clock.sleep_until(clock.now() + OPEN_PAUSE).await;
                }
                opened => break opened?,
            }
        };
        // A log that the close has missed has no checkpoint, so the stop must not count as clean.
        if log.offline().is_none() && !self.shard.is_stopping.get() {
            self.shard.dir.note_recovered(&tp);
        }
        self.shard.logs.borrow_mut().insert(tp, Rc::clone(&log));
        self.shard.sizes.note_change(&log);
        if log.gains_from_checkpoint() {
            log.mark_busy();
        }
        Ok(log)
    }

    /// Delete a log: gone for good when this returns, unlinked later.
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn delete_log(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        self.remove_log(tp, false, Removal::Replica).await
    }

    /// As [`LogManager::delete_log`], for a topic that was deleted.
    pub(crate) async fn purge_log(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        self.remove_log(tp, false, Removal::Topic).await
    }

    /// Close a log if it is open, and rename its directory to `-stray`, where it stays until an operator removes it.
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn keep_aside(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        // A release writes out what only the journal has. It fails for a damaged log, which takes no writes.
        if self.release_log(tp).await.is_err() && self.log(tp).is_some() {
            return self.remove_log(tp, true, Removal::Replica).await;
        }
        removal::rename_away(&self.shard, tp, "stray", Removal::Replica).await.map(drop)
    }

    async fn remove_log(
        &self,
        tp: &TopicPartition,
        keeps_files: bool,
        removal: Removal,
    ) -> Result<(), StorageError> {
        let Some(log) = self.log(tp) else { return Ok(()) };
        log.leave_shard();
        let _permit = log.maintenance.acquire(1).await;
        if self.shard.stalled.borrow_mut().extract_if(.., |stalled| Rc::ptr_eq(stalled, &log)).count() > 0 {
            log.commit.resume();
        }
        // What is under way finds its files by name.
        log.until_idle().await;
        self.shard.journal.release(&log);
        log.free_segments();
        let ending = if keeps_files { "stray" } else { "delete" };
        let renamed = match removal::rename_away(&self.shard, tp, ending, removal).await {
            Err(error) if removal == Removal::Topic && error.is_disk_full() => {
                journal::end_log(&self.shard, &log, Offset::ZERO).await?;
                removal::empty_and_rename(&self.shard, tp, error).await?
            }
            renamed => renamed?,
        };
        if let Some(renamed) = renamed.filter(|_| !keeps_files) {
            let delay = Duration::from_millis(log.config().file_delete_delay_ms);
            self.shard.unlink_at(self.shard.effects.clock().now() + delay, renamed);
        }
        journal::end_log(&self.shard, &log, Offset::ZERO).await
    }

    /// Close a log as a clean stop would, so that another shard can open it. Nothing may be appended to it meanwhile.
    ///
    /// # Errors
    /// [`StorageError`] if it is offline, being compacted, or cannot be written. It is then still open here.
    pub async fn release_log(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        self.log(tp).ok_or(StorageError::Closed)?.release().await
    }

    /// Delete what is on disk of a partition whose log could not be opened. What cannot be told to be this topic's is
    /// set aside instead, unless it is that of another known topic.
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn delete_unopened(
        &self,
        tp: &TopicPartition,
        topic_id: TopicId,
        is_known: impl Fn(TopicId) -> bool,
    ) -> Result<(), StorageError> {
        removal::delete_unopened(&self.shard, tp, topic_id, Removal::Replica, is_known).await
    }

    /// As [`LogManager::delete_unopened`], for a topic that was deleted.
    ///
    /// # Errors
    /// [`StorageError`]. If it is that of a full disk, the records are gone but the directory is not. Call this again later.
    pub async fn purge_unopened(
        &self,
        tp: &TopicPartition,
        topic_id: TopicId,
        is_known: impl Fn(TopicId) -> bool,
    ) -> Result<(), StorageError> {
        removal::delete_unopened(&self.shard, tp, topic_id, Removal::Topic, is_known).await
    }

    /// Rename the directory of a partition that belongs to no topic known, if it is there, and keep it.
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn set_aside(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        removal::set_aside(&self.shard, tp, Removal::Topic).await
    }

    /// Fail the directory if it takes no writes any more.
    pub(crate) async fn check_writable(&self) {
        if let Err(error) = self.shard.dir.write_again(&self.shard.effects).await {
            self.shard.background_error(&error);
        }
    }

    /// Raise the views of replicas, those of all these logs in one write: durable when this returns.
    ///
    /// # Errors
    /// [`StorageError`]: the same may succeed later if [`StorageError::may_pass`], else the directory has failed.
    pub async fn write_views(
        &self,
        views: impl IntoIterator<Item = (&Log<E>, LeaderEpoch)>,
    ) -> Result<(), StorageError> {
        let dir = &self.shard.dir;
        for (log, view) in views {
            // What is known of a log that was deleted has been forgotten.
            if !log.is_closed() {
                dir.raise_checkpoint(Checkpoint::View, log.topic_partition(), Offset(i64::from(view.0)));
            }
        }
        let written = dir.write_checkpoints(&self.shard.effects).await;
        written.inspect_err(|error| self.shard.background_error(error))
    }

    /// The least time between two commit groups. Zero unless the disk or the machine is being throttled.
    pub fn commit_interval(&self) -> Duration {
        let now = self.shard.effects.clock().now();
        self.shard.dir.device.commit_interval_in_use(now).max(journal::interval_in_use(&self.shard, now))
    }

    /// Limit [`LogManager::commit_interval`]. Zero switches the pacing and merging of commits off.
    pub fn limit_commit_interval(&self, interval_max: Duration) {
        self.shard.dir.device.limit_delay(interval_max);
    }

    /// Keep up to `bytes_max` of appended data in the part of the read cache that reads do not use.
    pub fn cache_appends(&self, bytes_max: u64) {
        self.shard.cached_appends_max.set(bytes_max);
        self.shard.share_cache();
    }

    /// The size and the contents of the cache.
    pub fn cache_usage(&self) -> crate::CacheUsage {
        self.shard.cache_usage()
    }

    /// Change the size of the cache, and the budget of the buffer pool with it. Returns the new size, which is larger than `bytes` if
    /// chunks that are not durable yet are in the way.
    pub async fn resize_cache(&self, bytes: u64) -> u64 {
        self.shard.resize_cache(bytes).await
    }

    /// State what the directory's device can write in a second, instead of having it learned.
    pub fn set_device_limits(&self, bytes: Option<u64>, operations: Option<u64>) {
        self.shard.dir.device.set_limits(bytes, operations);
    }

    /// Write to one journal with the directory's other shards, unless the device has operations to spare. Each of the `shards` calls this
    /// before its first append. With many active logs, they change to a larger journal of at most `large_bytes_max`.
    pub fn share_journal(&self, shards: usize, large_bytes_max: u64) {
        self.shard.dir.device.set_shards(shards);
        journal::share(&self.shard, shards, large_bytes_max);
    }

    /// An open log.
    pub fn log(&self, tp: &TopicPartition) -> Option<Rc<Log<E>>> {
        self.shard.logs.borrow().get(tp).cloned()
    }

    /// All open logs, in order of name.
    pub fn logs(&self) -> Vec<Rc<Log<E>>> {
        self.shard.logs.borrow().values().cloned().collect()
    }

    /// The data directory.
    pub fn dir(&self) -> &Arc<LogDir> {
        &self.shard.dir
    }

    /// Wait until a batch of `bytes` may be appended, as [`AppendTurn::admitted`]; an append right behind it keeps the
    /// order in which the waits began.
    pub async fn admitted(&self, bytes: usize) {
        self.append_turn(AppendLine::Short).await.admitted([bytes]).await;
    }

    /// The line in which batches of these sizes wait for their turn to be appended.
    pub fn append_line(&self, batches: impl ExactSizeIterator<Item = usize>) -> AppendLine {
        let count = batches.len();
        if count == 1 || admitted_together(&self.shard, batches).0 == count {
            AppendLine::Short
        } else {
            AppendLine::Long
        }
    }

    /// Wait for the right to append, in order of arrival. Those of the long line have it one after the other, and whoever is
    /// in the short one goes on between their pieces.
    pub async fn append_turn(&self, line: AppendLine) -> AppendTurn<E> {
        let first_of_long = match line {
            AppendLine::Short => None,
            AppendLine::Long => Some(self.long_line.acquire(1).await),
        };
        AppendTurn {
            shard: Rc::clone(&self.shard),
            admission: self.admission.clone(),
            admitted: None,
            _first_of_long: first_of_long,
        }
    }

    /// Run a retention pass over all logs now.
    ///
    /// # Errors
    /// [`StorageError`] of the first log that failed.
    pub async fn apply_retention(&self) -> Result<(), StorageError> {
        for log in self.logs() {
            log.apply_retention().await?;
        }
        Ok(())
    }

    /// Counters, and the size of all logs together. Only logs that have changed since the last call are looked at, with yields in between.
    pub async fn stats_with_sizes(&self) -> StorageStats {
        let sizes = &self.shard.sizes;
        for some in sizes.take_stale().chunks(SIZED_AT_ONCE) {
            sizes.recount(&self.shard.logs.borrow(), some);
            yield_now().await;
        }
        StorageStats { segments: sizes.total().segments, log_bytes: sizes.total().bytes, ..self.stats() }
    }

    /// The size of the disk and its free space above the reserve, once this shard's pending appends are written.
    pub fn spare_space(&self) -> runtime::DiskSpace {
        let stats = self.shard.stats.borrow();
        let unchecked = stats.bytes_appended.saturating_sub(self.shard.space_checked_at.get());
        let spare =
            stats.disk_available_bytes.saturating_sub(stats.disk_reserve_bytes).saturating_sub(unchecked);
        runtime::DiskSpace {
            total: stats.disk_total_bytes,
            available: self.shard.disk_full.get().map_or(spare, |_| 0),
        }
    }

    /// Whether the disk is full or nearly full once this many more bytes are appended. Nearly full means that the free space above the
    /// reserve is at most a sixteenth of the disk, and at most 256 MiB.
    pub fn is_short_after(&self, bytes: u64) -> bool {
        let spare = self.spare_space();
        space::is_little(spare.available.saturating_sub(bytes), spare.total)
    }

    /// Count bytes that were written to the disk outside the logs, so that its free space is checked in time.
    pub fn note_space_used(&self, bytes: u64) {
        self.shard.spend_space(bytes);
    }

    /// Counters, without the sizes of logs.
    pub fn stats(&self) -> StorageStats {
        let mut stats = *self.shard.stats.borrow();
        stats.logs = to_u64(self.shard.logs.borrow().len());
        stats.chunk_bytes = to_u64(self.shard.chunks.bytes());
        stats.producers = to_u64(self.shard.producers.used());
        stats.read_cache_bytes = self.shard.read_cache.bytes();
        stats.disk_full = self.shard.disk_full.get().is_some();
        stats.failed = self.shard.dir.is_failed();
        stats
    }

    /// How many logs [`LogManager::close`] would have to write a checkpoint for. Each takes several syncs.
    pub fn checkpoints_due(&self) -> usize {
        self.shard.logs.borrow().values().filter(|log| log.needs_checkpoint()).count()
    }

    /// Flush and close all logs. Afterwards [`LogDir::mark_clean`] may follow.
    ///
    /// # Errors
    /// [`StorageError`], if something could not be written; the directory is then not clean.
    pub async fn close(&self) -> Result<(), StorageError> {
        self.close_with(Closing::Checkpoint, None).await
    }

    /// As [`LogManager::close`] until `deadline`. The remaining logs get no checkpoint, as in [`LogManager::close_quickly`].
    ///
    /// # Errors
    /// As [`LogManager::close`].
    pub async fn close_by(&self, deadline: Monotonic) -> Result<(), StorageError> {
        self.close_with(Closing::Checkpoint, Some(deadline)).await
    }

    /// As [`LogManager::close`], but checkpoint only a few logs with much new data. All records are in their segments and on stable storage
    /// afterwards. The next start scans them from their recovery points.
    ///
    /// # Errors
    /// As [`LogManager::close`].
    pub async fn close_quickly(&self) -> Result<(), StorageError> {
        self.close_with(Closing::Flush, None).await
    }

    async fn close_with(&self, how: Closing, deadline: Option<Monotonic>) -> Result<(), StorageError> {
        self.shard.is_stopping.set(true);
        let mut outcome = closing::close_logs(&self.shard, how, deadline).await;
        self.shard.closing.set(true);
        self.shard.commit_wake.notify_one();
        self.shard.busy_wake.notify_one();
        self.shard.unlink_wake.notify_one();
        self.shard.retention_due.close();
        self.shard.space_spent.notify_one();
        self.shard.read_cache.wake();
        if let Some(error) = self.shard.dir_failure() {
            outcome = Err(error);
        }
        if outcome.is_ok() {
            self.shard.tasks_finished().await;
            outcome = journal::leave(&self.shard).await;
        }
        if outcome.is_ok() {
            outcome = self.shard.dir.write_checkpoints(&self.shard.effects).await;
        }
        // Logs and shard hold each other.
        self.shard.forget_logs();
        outcome
    }
}

/// Have a shard hold the locks of directories until its last write is over.
///
/// # Errors
/// [`StorageError::Io`].
pub(crate) fn hold_locks<E: Effects>(effects: &E, dirs: &[Arc<LogDir>]) -> Result<(), StorageError> {
    let locks: Vec<_> = dirs.iter().filter_map(|dir| dir.lock().cloned()).collect();
    if locks.is_empty() {
        return Ok(());
    }
    let held = effects.hold_open(&locks);
    held.map_err(|error| StorageError::io("lock", dirs[0].path(), &error))
}

/// Where batches that are sent together wait for their turn to be appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendLine {
    /// They get their memory at once.
    Short,
    /// They are so many that they get it piece by piece.
    Long,
}

/// The right to append batches that were sent together.
pub struct AppendTurn<E: Effects> {
    shard: Rc<StorageShard<E>>,
    admission: Semaphore,
    /// Kept until what was admitted is appended.
    admitted: Option<Permit>,
    _first_of_long: Option<Permit>,
}

impl<E: Effects> AppendTurn<E> {
    /// Wait until the first of batches of these sizes may be appended, as far as memory and disk space go, and drop cold cached chunks
    /// to make room; say how many. Does not wait for a disk that takes no writes: the append then says so.
    pub async fn admitted(&mut self, batches: impl IntoIterator<Item = usize>) -> usize {
        self.admitted = None;
        self.admitted = Some(self.admission.acquire(1).await);
        let shard = &self.shard;
        let (count, bytes) = admitted_together(shard, batches);
        let clock = shard.effects.clock();
        let fits = || shard.has_memory_for(bytes) && shard.has_space_for_pending();
        while !fits() && shard.disk_full.get().is_none() && !shard.dir.is_failed() && !shard.closing.get() {
            // Chunks become evictable as writes complete, which is soon.
            journal::empty(shard);
            clock.sleep_until(clock.now() + Duration::from_millis(1)).await;
        }
        shard.chunks.admitted.set(count);
        count
    }
}

/// How many of these batches are given room together, and how much.
fn admitted_together<E: Effects>(
    shard: &StorageShard<E>,
    batches: impl IntoIterator<Item = usize>,
) -> (usize, usize) {
    let most = ADMITTED_BYTES_MAX.min(shard.options().append_bytes_max / 4);
    let (mut count, mut bytes) = (0, 0);
    for batch in batches {
        let together = bytes + batch + BATCH_ROOM_BYTES;
        if count > 0 && together > most {
            break;
        }
        (count, bytes) = (count + 1, together);
    }
    (count, bytes)
}
