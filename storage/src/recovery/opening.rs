//! Opening a log: telling one that is new from one that is on disk, and from one that should be and is not.

use std::io;
use std::path::Path;
use std::rc::Rc;

use model::{Offset, TopicId, TopicPartition};
use runtime::{Clock, DirEntry, Disk, Effects, NewDir};

use crate::dir::Checkpoint;
use crate::dir::checkpoint::{PARTITION_METADATA_FILE, format_partition_metadata};
use crate::log::compacted::is_marked;
use crate::log::unsynced::{UNSYNCED_FILE, Unsynced};
use crate::log::{Log, LogState};
use crate::producer::budget::ChargedProducers;
use crate::recovery::side_files::SideFiles;
use crate::recovery::{recover, segment_files, snapshots, swap, with_ending};
use crate::segment::{LogSegment, file_name};
use crate::shard::StorageShard;
use crate::{LogConfig, StorageError};

/// The id of the metadata topic in every cluster, so its directory cannot belong to an earlier topic of that name.
pub(crate) const METADATA_TOPIC_ID: [u8; 16] = 1_u128.to_be_bytes();

/// Open the log of `tp`, creating it if it is not there.
pub(crate) async fn open<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    tp: TopicPartition,
    topic_id: TopicId,
    config: LogConfig,
) -> Result<Rc<Log<E>>, StorageError> {
    let dir: Rc<Path> = Rc::from(shard.dir.path().join(tp.dir_name()));
    let mut found = SideFiles::list(shard, &tp, &dir).await?;
    let known = match found.topic_id() {
        Err(error) if topic_id.0 == METADATA_TOPIC_ID => {
            tracing::warn!(partition = %tp, %error, "the identity of the metadata log is damaged; writing it again");
            shard
                .write_whole(&dir.join(PARTITION_METADATA_FILE), format_partition_metadata(topic_id))
                .await?;
            shard.sync_dir(&dir).await?;
            found = SideFiles::list(shard, &tp, &dir).await?;
            Some(topic_id)
        }
        known => known?,
    };
    match known {
        None => {
            check_new(shard, &tp, &dir, &found.entries)?;
            create(shard, &tp, topic_id, &dir).await?;
            // A creation takes the place of what an unfinished one has left.
            found = SideFiles::list(shard, &tp, &dir).await?;
        }
        Some(found) if found != topic_id => {
            return Err(StorageError::OtherTopic { path: dir.to_path_buf(), found, expected: topic_id });
        }
        Some(_) => {}
    }
    if swap::finish(shard, &dir, &found.entries).await? {
        found = SideFiles::list(shard, &tp, &dir).await?;
    }
    let lost_start = lost_start(shard, &tp, &found.entries);
    if shard.dir.is_released(&tp) {
        // The shard that has released the log frees these gradually. There may be gigabytes of them.
        found.entries.retain(|entry| !entry.name.ends_with(".deleted"));
    }
    remove_leftovers(shard, &dir, &mut found.entries).await?;
    let files = segment_files(&found.entries);
    let unsynced = Unsynced::new(found.entries.iter().any(|entry| entry.name == UNSYNCED_FILE));
    let compacted = is_marked(&found.entries);
    let is_new = known.is_none() && files.iter().all(|file| file.base == Offset::ZERO);
    let state = if is_new || files.is_empty() {
        fresh_state(shard, &dir, &tp, &found.entries, known.is_none())?
    } else {
        recover(shard, &tp, &dir, &config, found).await?
    };
    let log = Log::new(shard, tp, topic_id, dir, config, state, unsynced);
    let was_cleaned = log.shard.dir.checkpoint(Checkpoint::Cleaner, &log.tp).is_some();
    log.compacted.load(compacted, was_cleaned);
    log.damage.lost_start.set(lost_start);
    if log.offline().is_none() {
        // What a recovery has found it has synced.
        log.unmark_synced().await?;
    }
    Ok(log)
}

/// The recorded start of a log whose first segment file has gone without its index. Kafka and 0.2.0 rename the log to `.deleted` first.
fn lost_start<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    entries: &[DirEntry],
) -> Option<Offset> {
    let first = segment_files(entries).first()?.base;
    let start = shard.dir.checkpoint(Checkpoint::LogStart, tp).unwrap_or(Offset::ZERO);
    // The start may lie inside the missing segment.
    let orphan = with_ending(entries, "index").into_iter().rfind(|base| *base < first)?;
    if start >= first || with_ending(entries, "log.deleted").contains(&orphan) {
        return None;
    }
    tracing::error!(partition = %tp, %start, %first, "the segment file with the oldest records is missing");
    Some(start)
}

/// Refuse to create a partition that the checkpoints know: they forget a partition before its directory is renamed or a
/// new one gets its identity, so that data was lost if they speak of one that is not there. Refuse, too, to give an
/// identity to records that have lost theirs: it is there before the first of them is.
fn check_new<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    dir: &Path,
    entries: &[DirEntry],
) -> Result<(), StorageError> {
    let identity = dir.join(PARTITION_METADATA_FILE);
    let known = [Checkpoint::RecoveryPoint, Checkpoint::LogStart, Checkpoint::HighWatermark];
    let below = known.into_iter().filter_map(|which| shard.dir.checkpoint(which, tp)).max();
    match below {
        Some(below) if below > Offset::ZERO => {
            let path = if !entries.is_empty() { identity } else { dir.to_path_buf() };
            Err(StorageError::Missing { path, below })
        }
        _ if segment_files(entries).iter().any(|file| file.length > 0) => {
            let message =
                "missing, but the directory has records; restore it, or delete the topic".to_owned();
            Err(StorageError::Mismatch { path: identity, message })
        }
        _ => Ok(()),
    }
}

/// Create the partition's directory; all of it is durable when this returns.
async fn create<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    topic_id: TopicId,
    dir: &Path,
) -> Result<(), StorageError> {
    // What a log of this name had before says nothing about this one. Durable before the identity is: as soon as that
    // is there, checkpoints count.
    shard.dir.forget(&shard.effects, std::slice::from_ref(tp)).await?;
    let files = vec![
        (file_name(Offset::ZERO, "log"), Vec::new()),
        (PARTITION_METADATA_FILE.to_owned(), format_partition_metadata(topic_id)),
    ];
    let dir = NewDir { path: dir.to_path_buf(), files };
    shard.creations.create(shard.effects.disk(), shard.dir.path(), dir).await
}

/// A log without files: new, or with nothing in it that could be read.
fn fresh_state<E: Effects>(
    shard: &StorageShard<E>,
    dir: &Rc<Path>,
    tp: &TopicPartition,
    entries: &[DirEntry],
    created: bool,
) -> Result<LogState<E>, StorageError> {
    let start = shard.dir.checkpoint(Checkpoint::LogStart, tp).unwrap_or(Offset::ZERO);
    // If the checkpoints are lost too, a producer snapshot still shows how far the log went.
    let snapshot = snapshots(entries).pop().filter(|_| !created);
    let below = shard.dir.flushed_to(tp).or(snapshot).unwrap_or(start);
    if below > start {
        return Err(StorageError::Missing { path: dir.join(file_name(start, "log")), below });
    }
    let segment = Rc::new(LogSegment::new(Rc::clone(dir), start, shard.effects.clock().unix_ms()));
    segment.state.borrow_mut().created = created && start == Offset::ZERO;
    let mut state = LogState::new(segment, start, ChargedProducers::new(&shard.producers));
    state.last_append_ms = shard.now_ms();
    state.last_checkpoint_ms = shard.now_ms();
    Ok(state)
}

/// Remove what unfinished work has left in the directory.
async fn remove_leftovers<E: Effects>(
    shard: &StorageShard<E>,
    dir: &Path,
    entries: &mut Vec<DirEntry>,
) -> Result<(), StorageError> {
    let is_leftover = |entry: &mut DirEntry| {
        [".deleted", ".cleaned", ".swap", ".tmp"].iter().any(|end| entry.name.ends_with(end))
    };
    for entry in entries.extract_if(.., is_leftover) {
        shard.remove_if_there(&dir.join(&entry.name)).await?;
    }
    Ok(())
}

/// What is in a directory; `None` if it is not there.
pub(crate) async fn list<E: Effects>(
    shard: &StorageShard<E>,
    dir: &Path,
) -> Result<Option<Vec<DirEntry>>, StorageError> {
    match shard.effects.disk().list_dir(dir).await {
        Ok(entries) => Ok(Some(entries)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::io("list", dir, &error)),
    }
}
