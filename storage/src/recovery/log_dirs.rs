//! The log directories of a broker: all of one node of one cluster, each opened by itself and with a failure of its own.
//!
//! | what is found | verdict |
//! |---|---|
//! | one directory in the settings | as [`LogDir::open`] has it, and nothing else |
//! | a directory without an identity | it is new: it gets the cluster of the others, and an identity of its own |
//! | another cluster's or node's, in use, or the same one twice | the start is refused |
//! | the metadata log elsewhere than the settings say, or nowhere although there are partitions | the start is refused |
//! | one that cannot be read or written, or with a damaged journal | the start goes on without it |
//! | the same, and the metadata log is in it, or it is so with all | the start is refused |

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use model::{BrokerEpoch, DirectoryId, NodeId, TopicId, TopicPartition};
use runtime::{Disk, Effects};

use super::name_locks::{NameLock, NameLocks};
use crate::dir::meta_properties::MetaProperties;
use crate::dir::{Checkpoint, ClaimedDir, meta_in, random_uuid, read_meta, write_meta};
use crate::{LogDir, LogDirOptions, StorageError};

/// Where a broker keeps its logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirPlaces {
    /// The directories of partitions (`log.dirs`); at least one.
    pub partitions: Vec<PathBuf>,
    /// The directory of the metadata log; one of those, or another.
    pub metadata: PathBuf,
    /// The metadata log.
    pub metadata_log: TopicPartition,
}

/// Whose a log directory is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirIdentity {
    /// `cluster.id`.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: NodeId,
    /// `directory.id`.
    pub directory: DirectoryId,
}

impl DirIdentity {
    /// Read whose the directory at `path` is; `None` if it is nobody's yet, or does not say.
    pub async fn read<E: Effects>(effects: &E, path: &Path) -> Option<Self> {
        let MetaProperties { cluster_id, node_id, directory_id } = meta_in(effects.disk(), path).await?;
        Some(Self { cluster_id, node_id, directory: directory_id })
    }

    /// Give a directory that is nobody's to a node, before [`LogDirs::open`].
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub async fn write<E: Effects>(&self, effects: &E, path: &Path) -> Result<(), StorageError> {
        let Self { cluster_id, node_id, directory } = self.clone();
        let created = effects.disk().create_dir_all(path).await;
        created.map_err(|error| StorageError::io("create", path, &error))?;
        write_meta(effects, path, &MetaProperties { cluster_id, node_id, directory_id: directory }).await
    }
}

/// A log directory that could not be opened at the start.
#[derive(Debug, Clone)]
pub struct UnopenedDir {
    /// Where it should be.
    pub path: PathBuf,
    /// Why.
    pub error: StorageError,
}

/// The log directories of a broker. One per process, shared by all shards.
///
/// Invariant: the one with the metadata log is open; all open ones have identities of their own.
#[derive(Debug)]
pub struct LogDirs {
    /// In the order of the settings; behind them that of the metadata log, if it has one of its own.
    open: Vec<Arc<LogDir>>,
    metadata: Arc<LogDir>,
    metadata_log: TopicPartition,
    has_own_metadata_dir: bool,
    unopened: Vec<UnopenedDir>,
    /// Partitions that must not be opened, and why. Looked at only when a log is opened.
    refused: Mutex<BTreeMap<TopicPartition, (TopicId, StorageError)>>,
    names: NameLocks,
}

impl LogDirs {
    /// Wait for the exclusive right to create, inspect or remove the directories with this partition's name.
    pub async fn lock_name<'a, E: Effects>(&'a self, effects: &E, name: &'a TopicPartition) -> NameLock<'a> {
        self.names.lock(effects.clock(), name).await
    }

    /// Open the directories, creating those that are not there.
    ///
    /// # Errors
    /// What keeps the broker from starting, see the table of this module.
    pub async fn open<E: Effects>(
        effects: &E,
        places: &LogDirPlaces,
        options: LogDirOptions,
    ) -> Result<Arc<Self>, StorageError> {
        let has_own_metadata_dir = !places.partitions.contains(&places.metadata);
        let own = has_own_metadata_dir.then_some(&places.metadata);
        let paths: Vec<&Path> = places.partitions.iter().chain(own).map(PathBuf::as_path).collect();
        let (open, unopened) = match paths[..] {
            [only] => (vec![LogDir::open(effects, only, options).await?], Vec::new()),
            _ => open_several(effects, &paths, places, options).await?,
        };
        let metadata = open.iter().find(|dir| dir.path() == places.metadata);
        let metadata = Arc::clone(metadata.expect("without it the start is refused"));
        let others = open.iter().filter(|dir| !Arc::ptr_eq(dir, &metadata)).cloned();
        // Nothing can be changed any more without the metadata, nor can the next start do without it.
        metadata.set_dependent(others.collect());
        let (metadata_log, refused) = (places.metadata_log.clone(), Mutex::default());
        Ok(Arc::new(Self {
            open,
            metadata,
            metadata_log,
            has_own_metadata_dir,
            unopened,
            refused,
            names: NameLocks::default(),
        }))
    }

    /// Apply the rules by which [`Self::open`] and [`Self::partitions`] refuse directories, without locking or changing anything.
    ///
    /// # Errors
    /// The first reason for which a start would be refused.
    pub async fn inspect<E: Effects>(
        effects: &E,
        places: &LogDirPlaces,
        node_id: NodeId,
    ) -> Result<(), StorageError> {
        let own = Some(&places.metadata).filter(|path| !places.partitions.contains(path));
        let paths: Vec<&Path> = places.partitions.iter().chain(own).map(PathBuf::as_path).collect();
        let cluster_id = check_contents(effects, &paths, places).await?;
        let (options, mut seen, mut found) =
            (LogDirOptions { node_id, cluster_id, lock: None }, Vec::new(), Vec::new());
        for path in paths {
            let Ok(entries) = effects.disk().list_dir(path).await else { continue };
            let names = entries.iter().filter(|entry| entry.is_dir);
            found.extend(
                names.filter_map(|entry| TopicPartition::from_dir_name(&entry.name)).map(|tp| (path, tp)),
            );
            match read_meta(effects, path, &options).await {
                Ok(Some((meta, _))) => {
                    check_identity((path, meta.directory_id), seen.iter().copied())?;
                    seen.push((path, meta.directory_id));
                }
                Ok(None) => {}
                Err(StorageError::Io { .. }) if path != places.metadata => {}
                Err(error) => return Err(error),
            }
        }
        check_has_metadata(&places.metadata, &places.metadata_log, found.iter().map(|(path, tp)| (*path, tp)))
    }

    /// The directories that were opened, in the order of the settings.
    #[must_use]
    pub fn all(&self) -> &[Arc<LogDir>] {
        &self.open
    }

    /// The directory of the metadata log.
    #[must_use]
    pub const fn metadata(&self) -> &Arc<LogDir> {
        &self.metadata
    }

    /// Whether a directory is there for the metadata log alone.
    #[must_use]
    pub fn is_for_metadata_only(&self, dir: &LogDir) -> bool {
        self.has_own_metadata_dir && dir.directory_id() == self.metadata.directory_id()
    }

    /// The directories that could not be opened.
    #[must_use]
    pub fn unopened(&self) -> &[UnopenedDir] {
        &self.unopened
    }

    /// The directories that take new partitions.
    pub fn working(&self) -> impl Iterator<Item = &Arc<LogDir>> {
        self.open.iter().filter(|dir| !dir.is_failed() && !self.is_for_metadata_only(dir))
    }

    /// The registration of the last life of this broker, if that has stopped with everything on stable storage, as all directories say.
    /// Any doubt counts as a no.
    #[must_use]
    pub fn clean_stop(&self) -> Option<BrokerEpoch> {
        let epoch = self.metadata.stopped_as();
        let is_whole = self.unopened.is_empty()
            && self.open.iter().all(|dir| dir.stopped_as() == epoch && !dir.is_failed());
        epoch.filter(|_| is_whole)
    }

    /// Note the registration of this life of the broker: a clean stop leaves it for the next one.
    pub fn note_registered(&self, epoch: BrokerEpoch) {
        self.open.iter().for_each(|dir| dir.note_registered(epoch));
    }

    /// Whether there are others than the one of the metadata log, or should be.
    #[must_use]
    pub fn are_several(&self) -> bool {
        self.open.len() + self.unopened.len() > 1
    }

    /// Whether nothing can be written any more, to no directory.
    #[must_use]
    pub fn are_failed(&self) -> bool {
        self.metadata.is_failed() || self.working().next().is_none()
    }

    /// How many of the open directories are on the file system of this one: they fill it together.
    pub(crate) fn sharing(&self, dir: &LogDir) -> usize {
        let device = |dir: &LogDir| {
            // Without a lock the disk is simulated, and there is one.
            dir.lock().and_then(|lock| lock.metadata().ok()).map_or(0, |metadata| metadata.dev())
        };
        let here = device(dir);
        self.open.iter().filter(|other| device(other) == here).count()
    }

    /// The partitions in each open directory, in order of name. Directories whose deletion was under way are noted, see
    /// [`LogDir::partitions`]. One that cannot be listed has failed.
    ///
    /// # Errors
    /// [`StorageError::Io`] if it is that of the metadata log; [`StorageError::Mismatch`] if there is none, but there are
    /// partitions: a new one would know nothing of them.
    pub async fn partitions<E: Effects>(
        &self,
        effects: &E,
    ) -> Result<Vec<(Arc<LogDir>, Vec<TopicPartition>)>, StorageError> {
        let mut found = Vec::with_capacity(self.open.len());
        for dir in &self.open {
            match dir.partitions(effects).await {
                Ok(partitions) => found.push((Arc::clone(dir), partitions)),
                Err(error) if Arc::ptr_eq(dir, &self.metadata) => return Err(error),
                Err(error) => dir.fail(&error),
            }
        }
        let all =
            found.iter().flat_map(|(dir, partitions)| partitions.iter().map(move |tp| (dir.path(), tp)));
        check_has_metadata(self.metadata.path(), &self.metadata_log, all)?;
        Ok(found)
    }

    /// Have a partition refused that stands in two directories: nobody can tell which one has what was acknowledged.
    pub fn refuse_doubled(&self, tp: &TopicPartition, topic_id: TopicId, [first, second]: [&LogDir; 2]) {
        let [path, other] = [first, second].map(|dir| dir.path().join(tp.dir_name()));
        let message = format!(
            "the partition is also in {}; move the outdated directory away and restart",
            other.display()
        );
        let error = StorageError::Mismatch { path, message };
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        refused.insert(tp.clone(), (topic_id, error));
    }

    /// Take note of a partition that was moved to another directory while the broker was stopped. What was known of it goes with it,
    /// apart from how far its files are durable.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub async fn note_moved<E: Effects>(
        &self,
        effects: &E,
        tp: &TopicPartition,
        from: DirectoryId,
        to: DirectoryId,
    ) -> Result<(), StorageError> {
        let dir = |id| self.open.iter().find(|dir| dir.directory_id() == id);
        let (Some(from), Some(to)) = (dir(from), dir(to)) else { return Ok(()) };
        for which in [Checkpoint::LogStart, Checkpoint::HighWatermark, Checkpoint::Cleaner, Checkpoint::View]
        {
            if let Some(offset) = from.checkpoint(which, tp) {
                to.set_checkpoint(which, tp, offset);
            }
        }
        to.write_checkpoints(effects).await?;
        from.forget(effects, std::slice::from_ref(tp)).await
    }

    /// Why the log of a partition must not be opened, if so.
    pub(crate) fn refusal(&self, tp: &TopicPartition, topic_id: TopicId) -> Option<StorageError> {
        let refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        refused.get(tp).filter(|(refused, _)| *refused == topic_id).map(|(_, error)| error.clone())
    }

    /// Why a partition whose log is in a directory that is not open cannot be served.
    pub(crate) fn missing(&self, directory: DirectoryId) -> StorageError {
        let reasons: Vec<String> = self.unopened.iter().map(|dir| dir.error.to_string()).collect();
        let message = if reasons.is_empty() {
            "is not in log.dirs; add it again, or, if its disk is lost, restart the partition empty with `millrace cluster reset-partition`".to_owned()
        } else {
            format!("could not be opened at the start: {}", reasons.join("; "))
        };
        StorageError::NoDirectory { directory, message }
    }
}

/// Open several directories: first it is found out whether they belong together, and only then is anything changed in them.
async fn open_several<E: Effects>(
    effects: &E,
    paths: &[&Path],
    places: &LogDirPlaces,
    options: LogDirOptions,
) -> Result<(Vec<Arc<LogDir>>, Vec<UnopenedDir>), StorageError> {
    let known = check_contents(effects, paths, places).await?;
    let cluster_id = options.cluster_id.or(known).unwrap_or_else(|| random_uuid(effects).to_string());
    let options = LogDirOptions { cluster_id: Some(cluster_id), ..options };
    let (mut claimed, mut open, mut unopened) = (Vec::<ClaimedDir>::new(), Vec::new(), Vec::new());
    let mut leave_out = |path: &Path, error: StorageError| {
        if path == places.metadata {
            return Err(error);
        }
        tracing::error!(path = %path.display(), %error, "a log directory cannot be used; starting without it, and its partitions are offline");
        unopened.push(UnopenedDir { path: path.to_owned(), error });
        Ok(())
    };
    for path in paths {
        if options.lock.is_some() {
            check_named_once(path, &claimed)?;
        }
        match LogDir::claim(effects, path, options.clone()).await {
            Ok(dir) => {
                let others = claimed.iter().map(|other| (other.path.as_path(), other.meta.directory_id));
                check_identity((&dir.path, dir.meta.directory_id), others)?;
                claimed.push(dir);
            }
            Err(error @ StorageError::Io { .. }) => leave_out(path, error)?,
            Err(error) => return Err(error),
        }
    }
    for dir in claimed {
        let path = dir.path.clone();
        match LogDir::open_claimed(effects, dir).await {
            Ok(dir) => open.push(dir),
            Err(error) => leave_out(&path, error)?,
        }
    }
    if open.iter().all(|dir| !places.partitions.iter().any(|path| path == dir.path())) {
        return Err(unopened.swap_remove(0).error);
    }
    Ok((open, unopened))
}

/// Check that the metadata log is where it is looked for, before a new one is begun there; yield the cluster that the
/// directories belong to, if any says so. What cannot be read is told when it is opened.
async fn check_contents<E: Effects>(
    effects: &E,
    paths: &[&Path],
    places: &LogDirPlaces,
) -> Result<Option<String>, StorageError> {
    let (mut cluster_id, mut is_there, mut unread) = (None, false, None);
    for path in paths {
        let is_metadata = *path == places.metadata;
        let entries = match effects.disk().list_dir(path).await {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => {
                unread = unread.or(Some(StorageError::io("list", path, &error)));
                continue;
            }
        };
        if let Some(MetaProperties { cluster_id: found, .. }) = meta_in(effects.disk(), path).await
            && (is_metadata || cluster_id.is_none())
        {
            cluster_id = Some(found);
        }
        if entries.iter().any(|entry| entry.is_dir && entry.name == places.metadata_log.dir_name()) {
            is_there = true;
            if !is_metadata {
                return Err(misplaced(path, places));
            }
        }
    }
    match unread {
        // It may have the metadata log.
        Some(error) if !is_there => Err(error),
        _ => Ok(cluster_id),
    }
}

fn misplaced(found: &Path, places: &LogDirPlaces) -> StorageError {
    let message = format!(
        "the metadata log is here, but the settings look for it in {}: set metadata.log.dir={}, or list that directory first in log.dirs",
        places.metadata.display(),
        found.display()
    );
    StorageError::Mismatch { path: found.join(places.metadata_log.dir_name()), message }
}

/// Refuse a path that leads to a directory which was taken already, through a link or under another name.
fn check_named_once(path: &Path, claimed: &[ClaimedDir]) -> Result<(), StorageError> {
    let place = |path: &Path| fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    let Some(here) = place(path) else { return Ok(()) };
    let Some(first) = claimed.iter().find(|dir| place(&dir.path) == Some(here)) else { return Ok(()) };
    let message = format!("this is the same directory as {}; list it only once", first.path.display());
    Err(StorageError::Mismatch { path: path.to_owned(), message })
}

/// Refuse a directory that is a copy of another one.
fn check_identity<'a>(
    (path, id): (&Path, DirectoryId),
    mut others: impl Iterator<Item = (&'a Path, DirectoryId)>,
) -> Result<(), StorageError> {
    let Some((first, _)) = others.find(|(_, other)| *other == id) else { return Ok(()) };
    let message = format!(
        "it has the directory.id of {}, so one is a copy of the other; remove the copy from log.dirs",
        first.display()
    );
    Err(StorageError::Mismatch { path: path.to_owned(), message })
}

/// Refuse partitions without a metadata log: a new one would know nothing of them.
fn check_has_metadata<'a>(
    metadata_dir: &Path,
    metadata_log: &TopicPartition,
    mut partitions: impl Iterator<Item = (&'a Path, &'a TopicPartition)> + Clone,
) -> Result<(), StorageError> {
    let has_metadata = partitions.clone().any(|(_, tp)| tp == metadata_log);
    let Some((dir, tp)) = partitions.next().filter(|_| !has_metadata) else { return Ok(()) };
    let (name, data) = (metadata_log.dir_name(), dir.join(tp.dir_name()));
    let message = format!(
        "there is no {name} here, but there are partitions ({}): without it they belong to no topic. Specify the directory that \
         has it (metadata.log.dir, or the first of log.dirs), or restore it from a copy",
        data.display()
    );
    Err(StorageError::Mismatch { path: metadata_dir.to_owned(), message })
}
