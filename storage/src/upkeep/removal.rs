//! What goes: directories of partitions, which are renamed at once, which frees the name, then unlinked in the background or kept for their owner to look at.

use std::io;
use std::path::PathBuf;

use model::{TopicId, TopicPartition};
use runtime::{Clock, Disk, Effects, IoClass};

use crate::StorageError;
use crate::dir::checkpoint::PARTITION_METADATA_FILE;
use crate::dir::files::remove_if_there;
use crate::recovery::opening::list;
use crate::shard::StorageShard;

/// The longest file name.
const NAME_MAX: usize = 255;

/// Why a partition's directory goes. It matters on a full disk, where the checkpoint files cannot be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// Its topic stays. The directory is renamed all the same. Stale checkpoints that survive a crash are dropped by
    /// [`crate::LogDir::forget_missing`]. If the replica is back by then, it counts as damaged and is copied from its leader.
    Replica,
    /// Its topic was deleted. The directory keeps its name and its identity until the checkpoints are gone, because a new topic of
    /// that name would take them for a sign of lost data.
    Topic,
}

/// Delete what is on disk of a partition whose log could not be opened. What cannot be told to be this topic's is set aside instead,
/// unless it is that of another known topic.
pub(crate) async fn delete_unopened<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    topic_id: TopicId,
    removal: Removal,
    is_known: impl Fn(TopicId) -> bool,
) -> Result<(), StorageError> {
    match shard.dir.topic_id(&shard.effects, tp).await {
        Ok(Some(found)) if found == topic_id => {
            let renamed = match rename_away(shard, tp, "delete", removal).await {
                Err(error) if removal == Removal::Topic && error.is_disk_full() => {
                    empty_and_rename(shard, tp, error).await?
                }
                renamed => renamed?,
            };
            if let Some(renamed) = renamed {
                shard.unlink_at(shard.effects.clock().now(), renamed);
            }
            Ok(())
        }
        // Another topic's, so the deletion does not mean it.
        Ok(Some(found)) if is_known(found) => Ok(()),
        Ok(_) | Err(StorageError::Mismatch { .. }) => set_aside(shard, tp, removal).await,
        Err(error) => Err(error),
    }
}

/// Remove all files of a deleted topic's partition but its identity, which takes no space, and repeat the rename that has failed with
/// `error`. No journal may have records of the partition: a replay would miss their segments.
pub(crate) async fn empty_and_rename<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    error: StorageError,
) -> Result<Option<PathBuf>, StorageError> {
    let (disk, dir) =
        (shard.effects.disk().in_class(IoClass::Deletion), shard.dir.path().join(tp.dir_name()));
    let mut files = list(shard, &dir).await?.unwrap_or_default();
    files.retain(|entry| !entry.is_dir && entry.name != PARTITION_METADATA_FILE);
    if files.is_empty() {
        return Err(error);
    }
    for file in files {
        remove_if_there(&disk, &dir.join(file.name)).await?;
    }
    rename_away(shard, tp, "delete", Removal::Topic).await
}

/// Rename the directory of a partition that belongs to no topic known, if it is there, and keep it.
pub(crate) async fn set_aside<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    removal: Removal,
) -> Result<(), StorageError> {
    if let Some(renamed) = rename_away(shard, tp, "stray", removal).await? {
        tracing::warn!(partition = %tp, renamed = %renamed.display(), "the directory belongs to no known topic and was renamed; remove it if it is not needed");
    }
    Ok(())
}

/// Rename the directory of a partition to `TOPIC-N.HEX-ENDING`; durable when this returns. Its checkpoints are gone
/// before it is, so that they never speak of a log that is not there. `None` if there is no such directory.
pub(crate) async fn rename_away<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    ending: &str,
    removal: Removal,
) -> Result<Option<PathBuf>, StorageError> {
    if let Some(error) = shard.dir_failure() {
        return Err(error);
    }
    match shard.dir.forget(&shard.effects, std::slice::from_ref(tp)).await {
        Err(error) if removal == Removal::Topic || !error.is_disk_full() => return Err(error),
        _ => {}
    }
    let mut name = tp.dir_name();
    let path = shard.dir.path().join(&name);
    let suffix = format!(".{:032x}-{ending}", shard.effects.random());
    name.truncate(NAME_MAX - suffix.len());
    let renamed = shard.dir.path().join(name + &suffix);
    match shard.effects.disk().rename(&path, &renamed).await {
        Ok(()) => Ok(Some(renamed)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::io("rename", &path, &error)),
    }
}
