//! All logs of one shard, whatever directory they are in. Where a log belongs the broker's metadata says; here it is opened there or
//! not at all.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use model::{DirectoryId, TopicId, TopicPartition};
use runtime::{Effects, Monotonic};

use crate::manager::hold_locks;
use crate::recovery::log_dirs::LogDirs;
use crate::segment::tail::to_u64;
use crate::{
    AppendLine, Log, LogConfig, LogDir, LogDirStats, LogManager, LogManagerOptions, StorageError,
    StorageStats,
};

/// What a directory of partitions has of what all share; one for the metadata log alone makes do with 1.
const PARTS_OF_PARTITIONS: usize = 8;

/// The log managers of one shard, one for each log directory. Lives on every shard.
pub struct LogManagers<E: Effects> {
    dirs: Arc<LogDirs>,
    /// In the order of the directories; without those that failed when they were to be opened here.
    managers: Vec<Rc<LogManager<E>>>,
}

impl<E: Effects> LogManagers<E> {
    /// Start a manager for each open directory.
    ///
    /// # Errors
    /// [`StorageError`] if the directory of the metadata log cannot be looked at, or the only one.
    pub async fn open(
        effects: E,
        dirs: Arc<LogDirs>,
        options: LogManagerOptions,
    ) -> Result<Rc<Self>, StorageError> {
        hold_locks(&effects, dirs.all())?;
        let mut managers = Vec::with_capacity(dirs.all().len());
        for dir in dirs.all() {
            let options = options_of(&dirs, dir, options.clone());
            match LogManager::start(effects.clone(), Arc::clone(dir), options).await {
                Ok(manager) => managers.push(manager),
                Err(error) if Arc::ptr_eq(dir, dirs.metadata()) => return Err(error),
                Err(error) => dir.fail(&error),
            }
        }
        Ok(Rc::new(Self { dirs, managers }))
    }

    /// Take over what of these options may change while logs are in use: how they are compacted, how long producers are
    /// remembered, what is kept free of the disk. Everything else stays as it was at the start.
    pub fn reconfigure(&self, options: &LogManagerOptions) {
        for manager in &self.managers {
            let new = options_of(&self.dirs, manager.dir(), options.clone());
            manager.shard.change_options(|own| {
                own.cleaner = new.cleaner;
                own.producer_id_expiration_ms = new.producer_id_expiration_ms;
                own.disk_reserve_bytes = new.disk_reserve_bytes;
            });
        }
    }

    /// The longest [`LogManager::commit_interval`] of all directories.
    pub fn commit_interval(&self) -> Duration {
        self.managers.iter().map(|manager| manager.commit_interval()).max().unwrap_or_default()
    }

    /// As [`LogManager::limit_commit_interval`], for all directories.
    pub fn limit_commit_interval(&self, interval_max: Duration) {
        self.managers.iter().for_each(|manager| manager.limit_commit_interval(interval_max));
    }

    /// The broker's log directories.
    pub const fn dirs(&self) -> &Arc<LogDirs> {
        &self.dirs
    }

    /// The managers, one for each directory.
    pub fn all(&self) -> &[Rc<LogManager<E>>] {
        &self.managers
    }

    /// Which of the managers has a log.
    pub fn place_of(&self, log: &Log<E>) -> Option<usize> {
        self.managers.iter().position(|manager| Rc::ptr_eq(&manager.shard, &log.shard))
    }

    /// Open the log of a partition whose replica is in `directory`, see [`LogManager::open_log`]. None is created in another one.
    /// A partition of which no directory is known is in the only one.
    ///
    /// # Errors
    /// [`StorageError::NoDirectory`] if the directory is not open; what [`LogDirs::refuse_doubled`] was told; any other
    /// [`StorageError`].
    pub async fn open_log(
        &self,
        tp: TopicPartition,
        topic_id: TopicId,
        directory: DirectoryId,
        config: LogConfig,
    ) -> Result<Rc<Log<E>>, StorageError> {
        if let Some(error) = self.dirs.refusal(&tp, topic_id) {
            return Err(error);
        }
        let manager = self.manager(directory)?;
        let opened = manager.open_log(tp, topic_id, config).await;
        if let Err(error) = &opened
            && self.dirs.are_several()
            && error.is_of_disk()
        {
            // A directory that takes nothing has few logs and would get all new ones. Or one file cannot be read.
            manager.check_writable().await;
        }
        opened
    }

    /// The manager of a directory.
    ///
    /// # Errors
    /// [`StorageError::NoDirectory`] if it is not open, [`StorageError::DirectoryFailed`] if it has failed beside others.
    pub fn manager(&self, directory: DirectoryId) -> Result<&Rc<LogManager<E>>, StorageError> {
        if !self.dirs.are_several() && directory.is_zero() {
            return Ok(&self.managers[0]);
        }
        let found = self.managers.iter().find(|manager| manager.dir().directory_id() == directory);
        let manager = found.ok_or_else(|| self.dirs.missing(directory))?;
        match manager.shard.dir_failure() {
            Some(error) if self.dirs.are_several() => Err(error),
            _ => Ok(manager),
        }
    }

    /// Have the checkpoints forget logs that are deleted next, all at once. Each deletion sees to that itself, but would
    /// have all checkpoints written for its own sake. Another directory may have a later topic's log of the same name.
    ///
    /// # Errors
    /// [`StorageError`]: the deletions will tell.
    pub async fn forget_checkpoints(&self, logs: &[Rc<Log<E>>]) -> Result<(), StorageError> {
        let mut outcome = Ok(());
        // What was synced in a directory that has failed is not known any more, so its recovery points stay as they are.
        for manager in self.managers.iter().filter(|manager| !manager.dir().is_failed()) {
            let own = logs.iter().filter(|log| Rc::ptr_eq(&log.shard, &manager.shard));
            let names: Vec<_> = own.map(|log| log.tp.clone()).collect();
            outcome = outcome.and(manager.dir().forget(&manager.shard.effects, &names).await);
        }
        outcome
    }

    /// As [`LogManager::delete_log`].
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn delete_log(&self, log: &Log<E>) -> Result<(), StorageError> {
        match self.place_of(log) {
            Some(place) => self.managers[place].delete_log(log.topic_partition()).await,
            None => Ok(()),
        }
    }

    /// As [`LogManager::delete_unopened`], wherever there is something of the partition.
    ///
    /// # Errors
    /// The first [`StorageError`]; it is deleted elsewhere all the same.
    pub async fn delete_unopened(
        &self,
        tp: &TopicPartition,
        topic_id: TopicId,
        is_known: impl Fn(TopicId) -> bool,
    ) -> Result<(), StorageError> {
        let mut outcome = Ok(());
        for manager in &self.managers {
            outcome = outcome.and(manager.delete_unopened(tp, topic_id, &is_known).await);
        }
        outcome
    }

    /// As [`LogManager::delete_log`], for a topic that was deleted.
    ///
    /// # Errors
    /// As [`LogManager::purge_unopened`], which finishes the deletion.
    pub async fn purge_log(&self, log: &Log<E>) -> Result<(), StorageError> {
        match self.place_of(log) {
            Some(place) => self.managers[place].purge_log(log.topic_partition()).await,
            None => Ok(()),
        }
    }

    /// As [`LogManager::purge_unopened`], in all directories.
    ///
    /// # Errors
    /// The first [`StorageError`]; the other directories are still tried.
    pub async fn purge_unopened(
        &self,
        tp: &TopicPartition,
        topic_id: TopicId,
        is_known: impl Fn(TopicId) -> bool,
    ) -> Result<(), StorageError> {
        let mut outcome = Ok(());
        for manager in &self.managers {
            outcome = outcome.and(manager.purge_unopened(tp, topic_id, &is_known).await);
        }
        outcome
    }

    /// As [`LogManager::set_aside`].
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn set_aside(&self, tp: &TopicPartition, directory: DirectoryId) -> Result<(), StorageError> {
        self.manager(directory)?.set_aside(tp).await
    }

    /// As [`LogManager::keep_aside`].
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn keep_aside(&self, tp: &TopicPartition, directory: DirectoryId) -> Result<(), StorageError> {
        self.manager(directory)?.keep_aside(tp).await
    }

    /// Counters of all directories together, without the sizes of logs.
    pub fn stats(&self) -> StorageStats {
        self.sum(self.managers.iter().map(|manager| manager.stats()))
    }

    /// The same with sizes, see [`LogManager::stats_with_sizes`], and what is to be said of each directory, with those that could
    /// not be opened.
    pub async fn stats_with_sizes(&self) -> (StorageStats, Vec<LogDirStats>) {
        let (mut all, mut by_dir) = (Vec::new(), Vec::new());
        for manager in &self.managers {
            let (dir, stats) = (manager.dir(), manager.stats_with_sizes().await);
            by_dir.push(LogDirStats {
                path: dir.path().to_owned(),
                logs: stats.logs,
                available_bytes: stats.disk_available_bytes,
                total_bytes: stats.disk_total_bytes,
                is_full: stats.disk_full,
                failure: dir.failure().map(|error| error.to_string()),
            });
            all.push(stats);
        }
        by_dir.extend(self.dirs.unopened().iter().map(|dir| LogDirStats {
            path: dir.path.clone(),
            failure: Some(dir.error.to_string()),
            ..LogDirStats::default()
        }));
        (self.sum(all.into_iter()), by_dir)
    }

    fn sum(&self, mut all: impl Iterator<Item = StorageStats>) -> StorageStats {
        let mut sum = all.next().unwrap_or_default();
        all.for_each(|more| sum.add(&more));
        StorageStats { failed: self.dirs.are_failed(), ..sum }
    }

    /// As [`LogManager::append_line`]; directories of partitions have equally much room.
    pub fn append_line(&self, batches: impl ExactSizeIterator<Item = usize>) -> AppendLine {
        self.managers[0].append_line(batches)
    }

    /// Close the logs of all directories; yield those directories that may be marked as clean if all other shards say the same.
    pub async fn close(&self) -> Vec<(DirectoryId, Result<(), StorageError>)> {
        let mut outcomes = Vec::with_capacity(self.managers.len());
        for manager in &self.managers {
            outcomes.push((manager.dir().directory_id(), manager.close().await));
        }
        outcomes
    }

    /// As [`LogManagers::close`], by [`LogManager::close_by`].
    pub async fn close_by(&self, deadline: Monotonic) -> Vec<(DirectoryId, Result<(), StorageError>)> {
        let close = async |manager: &Rc<LogManager<E>>| {
            (manager.dir().directory_id(), manager.close_by(deadline).await)
        };
        join_all(self.managers.iter().map(close)).await
    }

    /// As [`LogManager::checkpoints_due`], for all directories.
    pub fn checkpoints_due(&self) -> usize {
        self.managers.iter().map(|manager| manager.checkpoints_due()).sum()
    }

    /// As [`LogManagers::close`], by [`LogManager::close_quickly`].
    pub async fn close_quickly(&self) -> Vec<(DirectoryId, Result<(), StorageError>)> {
        let close =
            async |manager: &Rc<LogManager<E>>| (manager.dir().directory_id(), manager.close_quickly().await);
        join_all(self.managers.iter().map(close)).await
    }
}

/// A directory's part of the options of a shard.
fn options_of(dirs: &LogDirs, dir: &LogDir, options: LogManagerOptions) -> LogManagerOptions {
    let parts = |dir: &LogDir| if dirs.is_for_metadata_only(dir) { 1 } else { PARTS_OF_PARTITIONS };
    let whole = dirs.all().iter().map(|dir| parts(dir)).sum();
    LogManagerOptions {
        disk_sharers: to_u64(dirs.sharing(dir)),
        pool_sharers: dirs.all().len(),
        ..options.part_of(parts(dir), whole)
    }
}
