//! Lets a directory of a cluster start without a damaged journal or checkpoint, as one that has gone back in time.
//!
//! A marker file says so until the broker has recorded the rollback. The damaged files are kept with the ending `.damaged`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use model::TopicPartition;
use runtime::{Disk, Effects};

use super::checkpoint::{Offsets, VIEW_FILE, copy_of};
use super::files::remove_if_there;
use super::{LogDir, checkpoint_files};
use crate::StorageError;

pub(super) const MARKER_FILE: &str = "lost-writes";

/// The broker writes this file in each directory once it has been in a cluster.
const GENERATION_FILE: &str = "generation";

/// The metadata log has no view. The quorum has its copies.
const METADATA_TOPIC: &str = "__cluster_metadata";

impl LogDir {
    /// Whether a start has given up a damaged file, so that this directory may lack what its broker has acknowledged.
    #[must_use]
    pub const fn has_lost_writes(&self) -> bool {
        self.has_lost_writes
    }

    /// Remove that mark, once the loss is on record elsewhere.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub async fn forget_lost_writes<E: Effects>(&self, effects: &E) -> Result<(), StorageError> {
        remove_if_there(effects.disk(), &self.path.join(MARKER_FILE)).await
    }
}

/// Set a journal aside that cannot be replayed, if other brokers have copies. Otherwise return `error`.
pub(crate) async fn give_up_journal<D: Disk>(
    disk: &D,
    dir: &Path,
    journal: &Path,
    error: StorageError,
) -> Result<(), StorageError> {
    let (views, _) = read_checkpoint(disk, dir, VIEW_FILE).await?;
    give_up(disk, dir, &[journal.to_owned()], Some(&views), error).await
}

/// As [`checkpoint_files::read`], but a file that is damaged with its copy counts as empty if other brokers have copies.
pub(super) async fn read_checkpoint<D: Disk>(
    disk: &D,
    dir: &Path,
    name: &str,
) -> Result<(Offsets, bool), StorageError> {
    // The disk may have misread them.
    let error = match checkpoint_files::read(disk, dir, name).await {
        Err(StorageError::Mismatch { .. }) => match checkpoint_files::read(disk, dir, name).await {
            Err(error @ StorageError::Mismatch { .. }) => error,
            read => return read,
        },
        read => return read,
    };
    // Only replicated logs have views, so losing those harms no single copy.
    let views =
        if name == VIEW_FILE { None } else { Some(checkpoint_files::read(disk, dir, VIEW_FILE).await?.0) };
    let files: Vec<_> =
        copy_of(name).iter().map(String::as_str).chain([name]).map(|it| dir.join(it)).collect();
    give_up(disk, dir, &files, views.as_ref(), error).await?;
    Ok((Offsets::new(), true))
}

/// With `views`, it refuses unless each partition has one. A partition without one may have no other replica.
async fn give_up<D: Disk>(
    disk: &D,
    dir: &Path,
    files: &[PathBuf],
    views: Option<&Offsets>,
    error: StorageError,
) -> Result<(), StorageError> {
    let failed = |action| move |error: io::Error| StorageError::io(action, dir, &error);
    let entries = disk.list_dir(dir).await.map_err(failed("list"))?;
    let logs = entries.iter().filter(|it| it.is_dir).filter_map(|it| TopicPartition::from_dir_name(&it.name));
    let mut partitions = logs.filter(|tp| &*tp.topic != METADATA_TOPIC);
    let has_copies = views.is_none_or(|views| partitions.all(|tp| views.contains_key(&tp)));
    if !has_copies || entries.iter().all(|it| it.name != GENERATION_FILE) {
        return Err(error);
    }
    tracing::error!(%error, "starting without this file; the other replicas have what it held");
    disk.write_file(&dir.join(MARKER_FILE), Vec::new()).await.map_err(failed("write"))?;
    for path in files {
        let mut kept = path.clone().into_os_string();
        kept.push(".damaged");
        match disk.rename(path, Path::new(&kept)).await {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed("rename")(error)),
            _ => {}
        }
    }
    Ok(())
}
