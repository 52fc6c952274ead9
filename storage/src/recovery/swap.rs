//! Giving a segment that was written beside others their place, in steps that a start can end. The names are Apache Kafka's:
//!
//! | name | meaning |
//! |---|---|
//! | `BASE.log.cleaned` | is being written; a start removes it |
//! | `BASE.log.swap` | whole and durable, and takes the place of all segments that begin between its first and its last offset |
//! | `*.deleted` | was replaced; a start removes it |
//!
//! The indexes are there under their `.swap` names before the segment gets its own, and get their last names before it does. So
//! as long as there is a `.log.swap` the rest can be done, or done again; and without one there is nothing to do.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use model::Offset;
use runtime::{Clock, DirEntry, Disk, Effects, Monotonic, OpenOptions};

use crate::StorageError;
use crate::recovery::{ENDINGS, with_ending};
use crate::segment::file_name;
use crate::segment::scan::Scan;
use crate::shard::StorageShard;

/// The ending of a segment that is being written.
pub(crate) const CLEANED: &str = "cleaned";
/// The ending of one that takes the place of others.
pub(crate) const SWAP: &str = "swap";

/// Put the segment at `base`, whole under its `.swap` name, in the place of those that begin at `replaced`; they are unlinked
/// at `due`.
pub(crate) async fn take_place<E: Effects>(
    shard: &StorageShard<E>,
    dir: &Path,
    base: Offset,
    replaced: &[Offset],
    due: Monotonic,
) -> Result<(), StorageError> {
    let disk = shard.effects.disk();
    for &old in replaced {
        for ending in ENDINGS {
            // The producers as of the start of the segment are the same.
            if old == base && ending != "log" {
                continue;
            }
            let path = dir.join(file_name(old, ending));
            // `BASE.log.deleted` says that retention has removed the segment, and would hide a loss of the new file.
            let suffix = if old == base { "replaced.deleted" } else { "deleted" };
            let renamed = dir.join(file_name(old, &format!("{ending}.{suffix}")));
            if rename_if_there(disk, &path, &renamed).await? {
                shard.unlink_at(due, renamed);
            }
        }
    }
    for ending in ["index", "timeindex", "txnindex", "log"] {
        let path = dir.join(file_name(base, &format!("{ending}.{SWAP}")));
        rename_if_there(disk, &path, &dir.join(file_name(base, ending))).await?;
    }
    Ok(())
}

/// End what a broker had begun that was killed; say whether there was something.
///
/// # Errors
/// [`StorageError::Corrupt`] if the new segment is damaged: then nothing is changed.
pub(super) async fn finish<E: Effects>(
    shard: &StorageShard<E>,
    dir: &Path,
    entries: &[DirEntry],
) -> Result<bool, StorageError> {
    let unfinished = with_ending(entries, &format!("log.{CLEANED}")).into_iter().next();
    let swaps = with_ending(entries, &format!("log.{SWAP}"));
    // One that belongs to others which are not whole does not count: Kafka may write several together.
    let whole: Vec<Offset> =
        swaps.into_iter().filter(|&base| unfinished.is_none_or(|unfinished| base < unfinished)).collect();
    for &base in &whole {
        let path = dir.join(file_name(base, &format!("log.{SWAP}")));
        let end = end_of(shard, &path, base, entries).await?;
        // Of some only the smaller files may be left.
        let known: BTreeSet<Offset> =
            ENDINGS.iter().flat_map(|ending| with_ending(entries, ending)).chain([base]).collect();
        let is_replaced = |old: &Offset| *old == base || (base..end).contains(old);
        let replaced: Vec<Offset> = known.into_iter().filter(is_replaced).collect();
        tracing::info!(path = %path.display(), %end, "finishing an interrupted compaction: this segment replaces its source segments");
        take_place(shard, dir, base, &replaced, shard.effects.clock().now()).await?;
    }
    Ok(!whole.is_empty())
}

/// The offset behind the last batch of a segment that is whole.
async fn end_of<E: Effects>(
    shard: &StorageShard<E>,
    path: &Path,
    base: Offset,
    entries: &[DirEntry],
) -> Result<Offset, StorageError> {
    let file = shard.open_direct(path, OpenOptions::default()).await?;
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    let length =
        entries.iter().find(|entry| Some(&entry.name) == name.as_ref()).map_or(0, |entry| entry.length);
    let mut end = base;
    let scan = Scan::patient(&shard.effects, &file, path, length);
    let scanned = scan.batches(0, base, |batch| end = batch.next_offset()).await?;
    match scanned.problem {
        None => Ok(end),
        Some(message) => {
            let path = PathBuf::from(path);
            Err(StorageError::Corrupt { path, position: scanned.position, offset: end, message })
        }
    }
}

async fn rename_if_there(disk: &impl Disk, from: &Path, to: &Path) -> Result<bool, StorageError> {
    match disk.rename(from, to).await {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(StorageError::io("rename", from, &error)),
    }
}
