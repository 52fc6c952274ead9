//! A log directory as a whole, shared by all shards. Off the data path, so a mutex is
//! fine here; the data path looks only at the flag that says whether the directory has failed.

pub(crate) mod checkpoint;
pub(crate) mod checkpoint_checksum;
pub(crate) mod checkpoint_files;
pub(crate) mod clean_stop;
pub(crate) mod creation;
pub(crate) mod files;
pub(crate) mod lost_writes;
pub(crate) mod meta_properties;
mod verify;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{fs, io};

use model::{BrokerEpoch, Offset, TopicId, TopicPartition, Uuid};
use runtime::sync::oneshot;
use runtime::{Clock, Disk, Effects};

use crate::dir::checkpoint::{
    CLEANER_FILE, FLUSHED_FILE, HIGH_WATERMARK_FILE, LOG_START_FILE, Offsets, PARTITION_METADATA_FILE,
    PROMOTED_FILE, RECOVERY_POINT_FILE, SALVAGED_FILE, VIEW_FILE, copy_of, flushed_at_clean_stop,
    format_offsets, parse_partition_metadata,
};
use crate::dir::files::remove_if_there;
use crate::dir::meta_properties::MetaProperties;
use crate::{LogDirOptions, StorageError};

pub(crate) const LOCK_FILE: &str = ".lock";
/// A directory that exists while `millrace repair` has made only some of its changes.
pub(crate) const REPAIR_PENDING: &str = "repair-pending";

pub(crate) const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(2);
pub(crate) const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// Takes the place of that marker after a quick stop. Kafka and older versions do not know it, and so recover the logs.
pub(crate) const QUICK_STOP_FILE: &str = ".millrace_quickstop";
pub(crate) const META_PROPERTIES_FILE: &str = "meta.properties";
/// Entries of a checkpoint that are taken at a time, while nobody else can change any.
const FORMATTED_MAX: usize = 256;
const METADATA_FILE_BYTES_MAX: u64 = 64 << 10;

/// A log directory: its lock, its identity, its checkpoint files. Shared by all shards.
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    meta: MetaProperties,
    clean: bool,
    was_quick_stop: bool,
    /// The registration of the last life, if that has stopped cleanly and says so.
    stopped_as: Option<BrokerEpoch>,
    failed: AtomicBool,
    has_lost_writes: bool,
    /// The log says that there is too little room.
    short_of_room: AtomicBool,
    /// Directories that are of no use without this one: they fail with it.
    dependent: OnceLock<Vec<Arc<LogDir>>>,
    state: Mutex<State>,
    pub(crate) device: crate::device::Device,
    /// Their type depends on the effects, which a directory does not know.
    shared_journals: Mutex<[Option<std::sync::Weak<dyn std::any::Any + Send + Sync>>; 2]>,
    pub(crate) cleanings: crate::compaction::pace::Cleanings,
    /// Held as long as the directory is in use.
    lock: Option<Arc<fs::File>>,
}

/// A directory that is locked and of this node, and whose state nobody has read yet.
pub(crate) struct ClaimedDir {
    pub(crate) path: PathBuf,
    pub(crate) meta: MetaProperties,
    /// The last broker has closed all logs.
    pub(crate) clean: bool,
    /// It has flushed all logs, but left some without a checkpoint.
    was_quick_stop: bool,
    /// The registration that it had.
    stopped_as: Option<BrokerEpoch>,
    lock: Option<Arc<fs::File>>,
}

#[derive(Debug, Default)]
struct State {
    checkpoints: [Offsets; CHECKPOINT_FILES.len()],
    /// Counts changes of the checkpoints; the last one of each; what the files hold; whether a shard writes them now.
    changes: u64,
    changed: [u64; CHECKPOINT_FILES.len()],
    written: u64,
    writing: bool,
    /// Names that the checkpoints have forgotten, but perhaps not yet their files.
    forgotten: BTreeSet<TopicPartition>,
    /// Partitions that had checkpoints but no directory at the start, and have not been opened since.
    missing: BTreeSet<TopicPartition>,
    /// Partitions that are as a former broker has left them when it was killed.
    unrecovered: BTreeSet<TopicPartition>,
    /// Those that one shard has released and the next has not opened yet.
    released: BTreeSet<TopicPartition>,
    /// Those whose logs ended in an unfinished write.
    unfinished: BTreeSet<TopicPartition>,
    /// Directories whose deletion a former broker began.
    leftovers: Vec<PathBuf>,
    failure: Option<StorageError>,
    /// Journals that shards have begun.
    journals: u32,
    /// The registration of this life.
    registered: Option<BrokerEpoch>,
    /// Some logs were closed without a checkpoint.
    is_quick_stop: bool,
}

impl State {
    /// Drop a partition's checkpoints; return whether the files may still have any.
    fn forget(&mut self, tp: &TopicPartition) -> bool {
        self.missing.remove(tp);
        self.unrecovered.remove(tp);
        self.released.remove(tp);
        for which in 0..CHECKPOINT_FILES.len() {
            if self.checkpoints[which].remove(tp).is_some() {
                self.changes += 1;
                self.changed[which] = self.changes;
                self.forgotten.insert(tp.clone());
            }
        }
        self.forgotten.contains(tp)
    }
}

/// Which checkpoint file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checkpoint {
    /// Below this, a log's data and indexes are durable.
    RecoveryPoint = 0,
    /// The start of a log, if deletions have moved it into a segment.
    LogStart = 1,
    /// The high watermark.
    HighWatermark = 2,
    /// Below this, compaction has gone over a log.
    Cleaner = 3,
    /// The view of a replica, a leader epoch. Never falls, and is on disk before anybody is told of it.
    View = 4,
    /// Below this, a log's data is durable in its segments, although it may lie above the recovery point.
    Flushed = 5,
    /// A replica that `millrace repair` has salvaged is complete only below this.
    Salvaged = 6,
    /// The batches below this were mirrored from another cluster.
    Promoted = 7,
}

/// What a shard's journal is called, before its number.
pub(crate) const JOURNAL_NAME_START: &str = "journal-";

const CHECKPOINT_FILES: [&str; 8] = [
    RECOVERY_POINT_FILE,
    LOG_START_FILE,
    HIGH_WATERMARK_FILE,
    CLEANER_FILE,
    VIEW_FILE,
    FLUSHED_FILE,
    SALVAGED_FILE,
    PROMOTED_FILE,
];

impl LogDir {
    /// Create the directory if it is not there, and lock it; nothing in it is changed apart from its identity, if it has none.
    ///
    /// # Errors
    /// As [`LogDir::open`].
    pub(crate) async fn claim<E: Effects>(
        effects: &E,
        path: &Path,
        options: LogDirOptions,
    ) -> Result<ClaimedDir, StorageError> {
        let disk = effects.disk();
        disk.create_dir_all(path).await.map_err(|error| StorageError::io("create", path, &error))?;
        let lock = match options.lock {
            Some(patience) => Some(Arc::new(take_lock(effects, path, patience).await?)),
            None => None,
        };
        let meta = open_meta(effects, path, &options).await?;
        let marker = read_optional(disk, &path.join(CLEAN_SHUTDOWN_FILE), METADATA_FILE_BYTES_MAX).await?;
        let quick = read_optional(disk, &path.join(QUICK_STOP_FILE), METADATA_FILE_BYTES_MAX).await?;
        let (clean, was_quick_stop) = (marker.is_some(), quick.is_some());
        let stopped_as = marker.or(quick).and_then(|content| clean_stop::parse(&content));
        Ok(ClaimedDir { path: path.to_owned(), meta, clean, was_quick_stop, stopped_as, lock })
    }

    /// Take the clean-shutdown marker away and read the checkpoints. Nothing of a former broker is left to be done.
    ///
    /// # Errors
    /// [`StorageError`].
    pub(crate) async fn take_up<E: Effects>(
        effects: &E,
        claimed: ClaimedDir,
    ) -> Result<Arc<Self>, StorageError> {
        let ClaimedDir { path, meta, clean, was_quick_stop, stopped_as, lock } = claimed;
        let disk = effects.disk();
        // The recovery points say more after a clean stop, and that may have been Kafka's, which truncates logs without updating this file.
        if clean && !matches!(read_optional(disk, &path.join(FLUSHED_FILE), 0).await, Ok(None)) {
            remove_if_there(disk, &path.join(FLUSHED_FILE)).await?;
            disk.sync_dir(&path).await.map_err(|error| StorageError::io("sync", &path, &error))?;
        }
        for (_, marker) in
            [(was_quick_stop, QUICK_STOP_FILE), (clean, CLEAN_SHUTDOWN_FILE)].iter().filter(|it| it.0)
        {
            remove_if_there(disk, &path.join(marker)).await?;
            disk.sync_dir(&path).await.map_err(|error| StorageError::io("sync", &path, &error))?;
        }
        let mut state = State::default();
        for (which, name) in CHECKPOINT_FILES.iter().enumerate() {
            let (offsets, damaged) = lost_writes::read_checkpoint(disk, &path, name).await?;
            state.checkpoints[which] = offsets;
            if damaged {
                state.changes += 1;
                state.changed[which] = state.changes;
            }
        }
        if clean {
            let of = |which: Checkpoint| &state.checkpoints[which as usize];
            let flushed = flushed_at_clean_stop(of(Checkpoint::RecoveryPoint), of(Checkpoint::HighWatermark));
            state.checkpoints[Checkpoint::Flushed as usize] = flushed;
        }
        let has_lost_writes = read_optional(disk, &path.join(lost_writes::MARKER_FILE), 0).await?.is_some();
        Ok(Arc::new(Self {
            device: crate::device::Device::new(),
            shared_journals: Mutex::default(),
            cleanings: Default::default(),
            has_lost_writes,
            path,
            meta,
            clean,
            was_quick_stop,
            stopped_as,
            failed: AtomicBool::new(false),
            short_of_room: AtomicBool::new(false),
            dependent: OnceLock::new(),
            state: Mutex::new(state),
            lock,
        }))
    }

    /// What keeps other processes out; a shard that writes here must hold it until its last write is over.
    pub(crate) fn lock(&self) -> Option<&Arc<fs::File>> {
        self.lock.as_ref()
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// `cluster.id`.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.meta.cluster_id
    }

    /// `directory.id`.
    #[must_use]
    pub fn directory_id(&self) -> Uuid {
        self.meta.directory_id
    }

    /// Whether the last broker stopped cleanly.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.clean
    }

    /// Whether the last broker stopped with all records on stable storage, cleanly or by [`crate::LogManager::close_quickly`].
    #[must_use]
    pub fn was_flushed(&self) -> bool {
        self.clean || self.was_quick_stop
    }

    /// Note that a log was closed without a checkpoint.
    pub(crate) fn note_quick_stop(&self) {
        self.state().is_quick_stop = true;
    }

    /// Below this, the data of a log is durable in its segments, as far as the checkpoints say.
    pub(crate) fn flushed_to(&self, tp: &TopicPartition) -> Option<Offset> {
        // Kafka and older versions do not update the flushed offset when they delete or truncate a log, but they do update the high watermark.
        let flushed =
            self.checkpoint(Checkpoint::Flushed, tp).min(self.checkpoint(Checkpoint::HighWatermark, tp));
        self.checkpoint(Checkpoint::RecoveryPoint, tp).max(flushed)
    }

    /// The registration of the last life of the broker, if that has stopped cleanly and had one.
    pub(crate) const fn stopped_as(&self) -> Option<BrokerEpoch> {
        self.stopped_as
    }

    /// Note the registration of this life, for the next one to name.
    pub(crate) fn note_registered(&self, epoch: BrokerEpoch) {
        self.state().registered = Some(epoch);
    }

    /// Whether a write or sync has failed.
    #[must_use]
    pub fn is_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Note whether there is too little room; whether that is news, which one shard tells for all.
    pub(crate) fn note_short_of_room(&self, is_short: bool) -> bool {
        self.short_of_room.swap(is_short, Ordering::Relaxed) != is_short
    }

    /// The first failure.
    #[must_use]
    pub fn failure(&self) -> Option<StorageError> {
        self.state().failure.clone()
    }

    /// The partitions on disk, in order of name. Directories whose deletion was under way are noted: the next
    /// [`crate::LogManager`] to be opened removes them.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub async fn partitions<E: Effects>(&self, effects: &E) -> Result<Vec<TopicPartition>, StorageError> {
        let entries = effects.disk().list_dir(&self.path).await;
        let entries = entries.map_err(|error| StorageError::io("list", &self.path, &error))?;
        let (leftovers, others): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .filter(|entry| entry.is_dir)
            .partition(|entry| entry.name.ends_with("-delete"));
        let partitions: Vec<TopicPartition> =
            others.iter().filter_map(|entry| TopicPartition::from_dir_name(&entry.name)).collect();
        let mut state = self.state();
        state.leftovers = leftovers.into_iter().map(|entry| self.path.join(entry.name)).collect();
        let present = BTreeSet::from_iter(&partitions);
        let named = state.checkpoints.iter().flat_map(Offsets::keys);
        state.missing = named.filter(|tp| !present.contains(tp)).cloned().collect();
        if !self.clean {
            state.unrecovered = partitions.iter().cloned().collect();
        }
        Ok(partitions)
    }

    /// The partitions that have a directory here at present.
    ///
    /// # Errors
    /// [`StorageError`].
    pub async fn stored<E: Effects>(&self, effects: &E) -> Result<Vec<TopicPartition>, StorageError> {
        let entries = effects.disk().list_dir(&self.path).await;
        let entries = entries.map_err(|error| StorageError::io("list", &self.path, &error))?;
        let directories = entries.iter().filter(|entry| entry.is_dir);
        Ok(directories.filter_map(|entry| TopicPartition::from_dir_name(&entry.name)).collect())
    }

    /// The id of the topic that a partition's directory belongs to; `None` if it does not say: then its creation was
    /// cut off, or it is not there.
    ///
    /// # Errors
    /// [`StorageError::Mismatch`] if the file is there and cannot be understood.
    pub async fn topic_id<E: Effects>(
        &self,
        effects: &E,
        tp: &TopicPartition,
    ) -> Result<Option<TopicId>, StorageError> {
        topic_id_in(effects.disk(), &self.path.join(tp.dir_name())).await
    }

    /// Whether a partition's directory holds nothing but its identity, as after a deletion on a full disk.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub async fn is_emptied<E: Effects>(
        &self,
        effects: &E,
        tp: &TopicPartition,
    ) -> Result<bool, StorageError> {
        let path = self.path.join(tp.dir_name());
        let entries = effects.disk().list_dir(&path).await;
        let entries = entries.map_err(|error| StorageError::io("list", &path, &error))?;
        Ok(entries.iter().all(|entry| entry.name == PARTITION_METADATA_FILE))
    }

    /// The path of a shard's journal, which the start has seen to that it is not there.
    pub(crate) fn new_journal_path(&self) -> PathBuf {
        let mut state = self.state();
        state.journals += 1;
        self.path.join(format!("{JOURNAL_NAME_START}{}", state.journals - 1))
    }

    /// One of the journals that the shards share. The first shard to ask makes it.
    pub(crate) fn shared_journal<T: Send + Sync + 'static>(
        &self,
        kind: usize,
        make: impl FnOnce() -> Arc<T>,
    ) -> Arc<T> {
        let known = &mut self.shared_journals.lock().expect("a panic ends the broker")[kind];
        let journal = known.as_ref().and_then(|it| it.upgrade()?.downcast().ok()).unwrap_or_else(make);
        *known = Some(Arc::<T>::downgrade(&journal));
        journal
    }

    /// Note that a partition's log is open and in order.
    pub(crate) fn note_recovered(&self, tp: &TopicPartition) {
        let mut state = self.state();
        state.missing.remove(tp);
        state.unrecovered.remove(tp);
        state.released.remove(tp);
    }

    /// Note that a shard has closed a log for another one.
    pub(crate) fn note_released(&self, tp: &TopicPartition) {
        self.state().released.insert(tp.clone());
    }

    /// Whether a log that is being opened comes from another shard.
    pub(crate) fn is_released(&self, tp: &TopicPartition) -> bool {
        self.state().released.contains(tp)
    }

    /// Note that a partition's log ended in an unfinished write, which was cut off.
    pub(crate) fn note_unfinished(&self, tp: &TopicPartition) {
        self.state().unfinished.insert(tp.clone());
    }

    /// The partitions whose logs ended in an unfinished write since this was last asked, in order of name.
    pub fn take_unfinished(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.state().unfinished)
    }

    /// Write the clean-shutdown marker. The last thing a broker does, after all shards' managers are closed. Do nothing if a log is
    /// still as a killed broker has left it: the next start would take its recovery point for its end.
    ///
    /// # Errors
    /// [`StorageError`], also if the directory has failed.
    pub async fn mark_clean<E: Effects>(self: &Arc<Self>, effects: &E) -> Result<(), StorageError> {
        if let Some(failure) = self.failure() {
            return Err(StorageError::DirectoryFailed(failure.to_string()));
        }
        self.write_checkpoints(effects).await?;
        let (unrecovered, registered, is_quick) = {
            let state = self.state();
            (state.unrecovered.len(), state.registered, state.is_quick_stop)
        };
        // Logs that have not been opened since a quick stop are still as that left them.
        let is_quick = is_quick || unrecovered > 0;
        if unrecovered > 0 && !self.was_quick_stop {
            tracing::info!(path = %self.path.display(), unrecovered, "some logs have not been recovered since the last unclean shutdown; the next start recovers them");
            return Ok(());
        }
        let marker = self.path.join(if is_quick { QUICK_STOP_FILE } else { CLEAN_SHUTDOWN_FILE });
        let written = effects.disk().write_file(&marker, clean_stop::format(registered)).await;
        written.map_err(|error| StorageError::io("write", &marker, &error))
    }

    /// Take note of a failed write or sync. The first one stays.
    pub(crate) fn fail(&self, error: &StorageError) {
        let mut state = self.state();
        let is_first = state.failure.is_none();
        if is_first {
            tracing::error!(path = %self.path.display(), %error, "the data directory has failed and accepts no more writes");
            state.failure = Some(error.clone());
        }
        self.failed.store(true, Ordering::Relaxed);
        drop(state);
        if is_first {
            self.dependent.get().into_iter().flatten().for_each(|other| other.fail(error));
        }
    }

    /// Have these directories fail with this one. Told once, before anything is written.
    pub(crate) fn set_dependent(&self, others: Vec<Arc<Self>>) {
        self.dependent.set(others).expect("it is told once");
    }

    pub(crate) fn checkpoint(&self, which: Checkpoint, tp: &TopicPartition) -> Option<Offset> {
        self.state().checkpoints[which as usize].get(tp).copied()
    }

    /// Change a checkpoint, to be written by [`LogDir::write_checkpoints`]; return the number of the change.
    pub(crate) fn set_checkpoint(&self, which: Checkpoint, tp: &TopicPartition, offset: Offset) -> u64 {
        let mut state = self.state();
        if state.checkpoints[which as usize].insert(tp.clone(), offset) != Some(offset) {
            state.changes += 1;
            state.changed[which as usize] = state.changes;
        }
        state.changes
    }

    /// As [`LogDir::set_checkpoint`], unless it is as high already.
    pub(crate) fn raise_checkpoint(&self, which: Checkpoint, tp: &TopicPartition, offset: Offset) {
        if self.checkpoint(which, tp).is_none_or(|known| known < offset) {
            self.set_checkpoint(which, tp, offset);
        }
    }

    /// Directories whose deletion was under way when [`LogDir::partitions`] looked; whoever takes them removes them.
    pub(crate) fn take_leftovers(&self) -> Vec<PathBuf> {
        std::mem::take(&mut self.state().leftovers)
    }

    /// Drop what the checkpoints say of partitions, durably: neither a log of the same name nor the next start may take it
    /// for theirs. Costs no write if they say nothing.
    pub(crate) async fn forget<E: Effects>(
        self: &Arc<Self>,
        effects: &E,
        partitions: &[TopicPartition],
    ) -> Result<(), StorageError> {
        let mut is_known = false;
        for tp in partitions {
            is_known |= self.state().forget(tp);
        }
        if !is_known {
            return Ok(());
        }
        self.write_checkpoints(effects).await?;
        let mut state = self.state();
        for tp in partitions {
            state.forgotten.remove(tp);
        }
        Ok(())
    }

    /// Drop the checkpoints of partitions that had no directory at the start, if `has_left` says that they do not belong here.
    /// Those of the others are evidence of lost data. Only the first call has an effect.
    ///
    /// # Errors
    /// [`StorageError`]. The next write of the checkpoints then drops them.
    pub async fn forget_missing<E: Effects>(
        self: &Arc<Self>,
        effects: &E,
        has_left: impl Fn(&TopicPartition) -> bool,
    ) -> Result<(), StorageError> {
        let is_known = {
            // One lock for both, so that no log of such a name is created in between.
            let mut state = self.state();
            let mut is_known = false;
            for tp in std::mem::take(&mut state.missing).into_iter().filter(has_left) {
                is_known |= state.forget(&tp);
            }
            is_known
        };
        if is_known { self.write_checkpoints(effects).await } else { Ok(()) }
    }

    /// Whether change number `change` is on disk.
    pub(crate) fn is_written(&self, change: u64) -> bool {
        self.state().written >= change
    }

    /// Write a checkpoint file although nothing in it has changed.
    pub(crate) async fn write_again<E: Effects>(self: &Arc<Self>, effects: &E) -> Result<(), StorageError> {
        {
            let mut state = self.state();
            state.changes += 1;
            state.changed[Checkpoint::HighWatermark as usize] = state.changes;
        }
        self.write_checkpoints(effects).await
    }

    /// Write the checkpoint files if they have changed. When it returns, all changes made before are durable.
    pub(crate) async fn write_checkpoints<E: Effects>(
        self: &Arc<Self>,
        effects: &E,
    ) -> Result<(), StorageError> {
        let wanted = self.state().changes;
        loop {
            let (changed, upto) = {
                let mut state = self.state();
                if state.written >= wanted {
                    return Ok(());
                }
                let written = state.written;
                let free = !std::mem::replace(&mut state.writing, true);
                (free.then(|| state.changed.map(|change| change > written)), state.changes)
            };
            let Some(changed) = changed else {
                // Another shard writes; it may have started before our change.
                let clock = effects.clock();
                clock.sleep_until(clock.now() + Duration::from_millis(1)).await;
                continue;
            };
            // In a task of its own: who asks may be dropped, and everybody else would wait for its turn to end.
            let ((sender, outcome), dir, own) = (oneshot::channel(), Arc::clone(self), effects.clone());
            effects.spawn(async move {
                let written = dir.write_files(&own, changed).await;
                let mut state = dir.state();
                state.writing = false;
                if written.is_ok() {
                    state.written = upto;
                }
                let _gone = sender.send(written);
            });
            outcome.await.unwrap_or(Err(StorageError::Closed))?;
        }
    }

    async fn write_files<E: Effects>(
        self: &Arc<Self>,
        effects: &E,
        changed: [bool; CHECKPOINT_FILES.len()],
    ) -> Result<(), StorageError> {
        for (which, _) in changed.into_iter().enumerate().filter(|(_, changed)| *changed) {
            let file = self.path.join(CHECKPOINT_FILES[which]);
            let dir = Arc::clone(self);
            // With thousands of partitions that takes longer than a shard may be held.
            let content = effects.compute(move || dir.format(which)).await;
            let content = content.map_err(|error| StorageError::io("format", &file, &error))?;
            if let Some(copy) = copy_of(CHECKPOINT_FILES[which]) {
                // The copy first: it must not be the older one when the other is damaged.
                let copy = self.path.join(copy);
                let written = effects.disk().write_file(&copy, content.clone()).await;
                written.map_err(|error| StorageError::io("write", &copy, &error))?;
            }
            let written = effects.disk().write_file(&file, content).await;
            written.map_err(|error| StorageError::io("write", &file, &error))?;
        }
        Ok(())
    }

    /// The content of a checkpoint file. What changes meanwhile may be in it or not: it counts as a later change.
    fn format(&self, which: usize) -> Vec<u8> {
        format_offsets(|last| {
            let state = self.state();
            let from = last.map_or(Bound::Unbounded, Bound::Excluded);
            let behind = state.checkpoints[which].range((from, Bound::Unbounded));
            behind.take(FORMATTED_MAX).map(|(tp, offset)| (tp.clone(), *offset)).collect()
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lock the directory against other processes until the file is closed. A killed process holds the lock until the
/// kernel is done with its writes, which is worth waiting for; a living one does not give it back.
async fn take_lock<E: Effects>(
    effects: &E,
    path: &Path,
    patience: Duration,
) -> Result<fs::File, StorageError> {
    let lock = path.join(LOCK_FILE);
    let file = fs::OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&lock)
        .map_err(|error| StorageError::io("open", &lock, &error))?;
    let clock = effects.clock();
    let deadline = clock.now() + patience;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(fs::TryLockError::WouldBlock) if clock.now() < deadline => {
                clock.sleep_until(clock.now() + LOCK_RETRY_PAUSE).await;
            }
            Err(fs::TryLockError::WouldBlock) => return Err(StorageError::Locked { path: path.to_owned() }),
            Err(fs::TryLockError::Error(error)) => return Err(StorageError::io("lock", &lock, &error)),
        }
    }
}

/// As [`LogDir::topic_id`], of a partition's directory.
pub(crate) async fn topic_id_in<D: Disk>(disk: &D, dir: &Path) -> Result<Option<TopicId>, StorageError> {
    let path = dir.join(PARTITION_METADATA_FILE);
    let Some(bytes) = read_optional(disk, &path, METADATA_FILE_BYTES_MAX).await? else {
        return Ok(None);
    };
    parse_topic_id(path, &bytes).map(Some)
}

/// The id of the topic that the file at `path` names.
///
/// # Errors
/// [`StorageError::Mismatch`] if it cannot be understood.
pub(crate) fn parse_topic_id(path: PathBuf, bytes: &[u8]) -> Result<TopicId, StorageError> {
    let mismatch = || StorageError::Mismatch { path, message: "not a partition's metadata".to_owned() };
    parse_partition_metadata(bytes).ok_or_else(mismatch)
}

async fn open_meta<E: Effects>(
    effects: &E,
    path: &Path,
    options: &LogDirOptions,
) -> Result<MetaProperties, StorageError> {
    let (meta, is_stored) = read_meta(effects, path, options).await?.unwrap_or_else(|| {
        let cluster_id = options.cluster_id.clone().unwrap_or_else(|| random_uuid(effects).to_string());
        (MetaProperties { cluster_id, node_id: options.node_id, directory_id: random_uuid(effects) }, false)
    });
    if !is_stored {
        // The metadata will say of replicas that they are here.
        write_meta(effects, path, &meta).await?;
    }
    Ok(meta)
}

/// The checked identity of a directory, and whether its file has all of it. `None` for a new directory.
pub(crate) async fn read_meta<E: Effects>(
    effects: &E,
    path: &Path,
    options: &LogDirOptions,
) -> Result<Option<(MetaProperties, bool)>, StorageError> {
    let file = path.join(META_PROPERTIES_FILE);
    if let Some(bytes) = read_optional(effects.disk(), &file, METADATA_FILE_BYTES_MAX).await? {
        let mut is_named = true;
        let draw = || {
            is_named = false;
            random_uuid(effects)
        };
        let meta = MetaProperties::parse(&bytes, draw);
        let meta = meta.and_then(|meta| meta.check(options).map(|()| meta));
        let meta = meta.map_err(|message| StorageError::Mismatch { path: file.clone(), message })?;
        return Ok(Some((meta, is_named)));
    }
    if let Some(partition) = any_partition(effects, path).await? {
        let message = format!(
            "the file is missing, but the directory has data ({partition}) that must keep its identity; restore the file \
             from a copy, or recreate it with version=1, node.id={}, the original directory.id and a cluster.id. \
             `millrace dump-log --values DIR/__cluster_metadata-0` shows the directory id under log_dirs in this broker's \
             RegisterBroker record. Copy cluster.id from the meta.properties of another directory or node of this cluster. \
             A single broker with one directory can take any new cluster.id",
            options.node_id
        );
        return Err(StorageError::Mismatch { path: file, message });
    }
    Ok(None)
}

pub(crate) async fn write_meta<E: Effects>(
    effects: &E,
    dir: &Path,
    meta: &MetaProperties,
) -> Result<(), StorageError> {
    let file = dir.join(META_PROPERTIES_FILE);
    let written = effects.disk().write_file(&file, meta.format()).await;
    written.map_err(|error| StorageError::io("write", &file, &error))
}

/// Whose a directory is, if it says so.
pub(crate) async fn meta_in<D: Disk>(disk: &D, dir: &Path) -> Option<MetaProperties> {
    let bytes = disk.read_file(&dir.join(META_PROPERTIES_FILE), METADATA_FILE_BYTES_MAX).await.ok()?;
    MetaProperties::parse(&bytes, || Uuid::ZERO).ok()
}

/// The name of one partition's directory, if there is any.
async fn any_partition<E: Effects>(effects: &E, path: &Path) -> Result<Option<String>, StorageError> {
    let entries = effects.disk().list_dir(path).await;
    let entries = entries.map_err(|error| StorageError::io("list", path, &error))?;
    let mut dirs = entries.into_iter().filter(|entry| entry.is_dir);
    Ok(dirs.find(|entry| TopicPartition::from_dir_name(&entry.name).is_some()).map(|entry| entry.name))
}

pub(crate) fn random_uuid<E: Effects>(effects: &E) -> Uuid {
    Uuid::random(|| effects.random())
}

pub(crate) async fn read_optional<D: Disk>(
    disk: &D,
    path: &Path,
    size_max: u64,
) -> Result<Option<Vec<u8>>, StorageError> {
    match disk.read_file(path, size_max).await {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::io("read", path, &error)),
    }
}
