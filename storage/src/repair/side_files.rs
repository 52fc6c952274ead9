//! Verifies the files beside the segments. The broker can write all of them again from its memory or from the segments.

use std::path::Path;
use std::rc::Rc;

use model::{Offset, RecordBatch, TopicId, TopicPartition};
use runtime::{Disk, Effects, File, IoClass, OpenOptions};

use super::Verified;
use super::walk::{WINDOW, Walk};
use crate::dir::checkpoint::{
    LEADER_EPOCH_FILE, PARTITION_METADATA_FILE, format_partition_metadata, parse_epochs,
    parse_partition_metadata,
};
use crate::dir::files::remove_snapshot;
use crate::log::Log;
use crate::log::damage::is_damage;
use crate::producer::snapshot::{self, BATCHES_ENDING};
use crate::recovery::opening::list;
use crate::recovery::side_files::SIDE_FILE_BYTES_MAX;
use crate::segment::offset_index::OffsetIndex;
use crate::segment::scan::Scan;
use crate::segment::tail::to_u64;
use crate::segment::time_index::TimeIndex;
use crate::segment::{LogSegment, parse_file_name, txn_index};
use crate::shard::StorageShard;
use crate::{LogManager, StorageError};

/// What a file holds in place of bytes that cannot be read. No format accepts it.
const UNREADABLE: &[u8] = b"#unreadable";

impl<E: Effects> LogManager<E> {
    /// Write the `partition.metadata` of a log that is not open again, if it differs from that of `topic_id` in one or two bytes. The file of
    /// another topic differs in its id and its checksum. Returns whether it was written.
    ///
    /// # Errors
    /// [`StorageError`] if it cannot be written.
    pub async fn correct_identity(
        &self,
        tp: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<bool, StorageError> {
        let path = self.dir().path().join(tp.dir_name()).join(PARTITION_METADATA_FILE);
        let expected = format_partition_metadata(topic_id);
        let found =
            self.shard.effects.disk().read_file(&path, to_u64(expected.len())).await.unwrap_or_default();
        let wrong_bytes = found.iter().zip(&expected).filter(|(found, expected)| found != expected).count();
        if found.len() != expected.len() || !(1..=2).contains(&wrong_bytes) {
            return Ok(false);
        }
        self.shard.write_whole(&path, expected).await?;
        tracing::warn!(path = %path.display(), "corrected a damaged file");
        Ok(true)
    }

    /// Verify the identity and the checkpoint files of the directory, and write those again that are damaged.
    ///
    /// # Errors
    /// [`StorageError`] if a file cannot be opened or written.
    pub async fn verify_directory(&self) -> Result<Verified, StorageError> {
        let (shard, mut verified) = (&self.shard, Verified::default());
        for name in crate::LogDir::own_files() {
            let path = shard.dir.path().join(&name);
            let content = read_direct(shard, &path, SIDE_FILE_BYTES_MAX).await?;
            verified.bytes += content.as_ref().map_or(0, |it| to_u64(it.len()));
            if shard.dir.rewrite_if_damaged(&shard.effects, &name, content).await? {
                verified.rewritten += report(&path);
            }
        }
        Ok(verified)
    }
}

impl<E: Effects> Log<E> {
    /// Verify the log's identity, leader epochs, producer snapshots and transaction indexes, and replace those that are damaged.
    ///
    /// # Errors
    /// [`StorageError`] if the log is offline, or a file cannot be opened or written.
    pub async fn verify_side_files(self: &Rc<Self>) -> Result<Verified, StorageError> {
        // A pass over a growing log ends in the middle of a segment. Its cursor may hold a copy of that segment's indexes.
        self.damage.cursor.set(None);
        let entries = list(&self.shard, &self.dir).await?.unwrap_or_default();
        let listed =
            entries.iter().map(|entry| entry.name.as_str()).filter(|it| *it != PARTITION_METADATA_FILE);
        let mut verified = Verified::default();
        for name in listed.chain([PARTITION_METADATA_FILE]) {
            let Some(kind) = SideFile::named(name) else { continue };
            let content = self.read_stored(name, SIDE_FILE_BYTES_MAX).await?;
            verified.bytes += content.as_ref().map_or(0, |it| to_u64(it.len()));
            let is_intact = match (kind, content) {
                (SideFile::Identity, content) => {
                    content.and_then(|it| parse_partition_metadata(&it)) == Some(self.topic_id())
                }
                // It was removed after the listing.
                (_, None) => true,
                (SideFile::Epochs, Some(content)) => content.is_empty() || parse_epochs(&content).is_some(),
                (SideFile::Producers(_), Some(content)) => snapshot::is_intact(&content),
                (SideFile::Aborted(_), Some(content)) => txn_index::parse(&content).is_some(),
            };
            if !is_intact && self.replace_side_file(kind).await? {
                verified.rewritten += report(&self.dir.join(name));
            }
        }
        Ok(verified)
    }

    /// A file of the log's directory, read from the disk in the lowest I/O class; `None` if it is not there. A file that is too large or
    /// cannot be read yields a few bytes that are valid in no format.
    ///
    /// # Errors
    /// [`StorageError`] if it cannot be opened.
    pub async fn read_stored(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, StorageError> {
        read_direct(&self.shard, &self.dir.join(name), bytes_max).await
    }

    /// Return `false` for a file that belongs to no segment.
    async fn replace_side_file(self: &Rc<Self>, kind: SideFile) -> Result<bool, StorageError> {
        let _maintenance = self.maintenance.acquire(1).await;
        if let Some(error) = self.offline() {
            return Err(error);
        }
        match kind {
            SideFile::Identity => {
                let content = format_partition_metadata(self.topic_id());
                self.shard.write_whole(&self.dir.join(PARTITION_METADATA_FILE), content).await?;
            }
            SideFile::Epochs => {
                self.state.borrow_mut().epochs_dirty = true;
                self.seal_and_checkpoint().await?;
            }
            SideFile::Producers(offset) => {
                // A newer snapshot takes its place, unless the log still ends there.
                self.seal_and_checkpoint().await?;
                let producers =
                    (offset == self.log_end_offset()).then(|| self.state.borrow().producers.freeze());
                remove_snapshot(self.shard.effects.disk(), &self.dir, offset).await?;
                if let Some(producers) = producers {
                    self.write_snapshot(offset, &producers).await?;
                }
            }
            SideFile::Aborted(base) => {
                let segment = self.state.borrow().floor(base).filter(|(_, it)| it.base == base);
                let Some((_, segment)) = segment else { return Ok(false) };
                self.aborted_in(&segment).await?;
                segment.aborted.borrow_mut().is_dirty = true;
                self.write_aborted(&segment).await?;
            }
        }
        Ok(true)
    }

    /// Compare the index files of a sealed segment with the indexes that its batches give, and replace those that differ. Return how
    /// many were damaged.
    pub(super) async fn verify_indexes(
        &self,
        segment: &Rc<LogSegment<E>>,
        indexed: &LogSegment<E>,
    ) -> Result<u64, StorageError> {
        let files = {
            let mut state = indexed.state.borrow_mut();
            state.finish_time_index();
            let indexes = state.whole_indexes();
            [("index", indexes.offsets.encode(0)), ("timeindex", indexes.times.encode(0))]
        };
        let (mut damaged, mut has_other_spacing) = (0, false);
        for (ending, content) in files {
            let path = segment.path(ending);
            let stored = read_direct(&self.shard, &path, SIDE_FILE_BYTES_MAX).await?;
            let (exists, stored) = (stored.is_some(), stored.unwrap_or_default());
            if stored == content {
                continue;
            }
            if ending == "index" && exists {
                has_other_spacing = self.is_spaced_differently(segment, &stored, &content).await?;
            }
            // A log that was idle has additional time entries. Nothing confirms them, so they go, but they are no damage.
            let mut entries = stored.chunks(TimeIndex::ENTRY_SIZE);
            let has_all = content.chunks(TimeIndex::ENTRY_SIZE).all(|entry| entries.any(|it| it == entry));
            let _retention = self.retention.acquire(1).await;
            let _maintenance = self.maintenance.acquire(1).await;
            self.check_holds(segment)?;
            self.shard.write_whole(&path, content).await?;
            segment.release();
            if !has_other_spacing && (ending == "index" || !has_all) {
                damaged += report(&path);
            }
        }
        Ok(damaged)
    }

    /// Whether an offset index differs from `expected` because it was written with another `index.interval.bytes`. Its first differing
    /// entry then leads to its batch, which a damaged entry does not.
    async fn is_spaced_differently(
        &self,
        segment: &Rc<LogSegment<E>>,
        stored: &[u8],
        expected: &[u8],
    ) -> Result<bool, StorageError> {
        const ENTRY: usize = OffsetIndex::ENTRY_SIZE;
        let parse =
            |bytes: &[u8]| OffsetIndex::parse(segment.base, bytes, segment.next_offset(), segment.size());
        if parse(stored).len() * ENTRY != stored.len() {
            return Ok(false);
        }
        let same = stored.chunks(ENTRY).zip(expected.chunks(ENTRY)).take_while(|(a, b)| a == b).count();
        let Some((last, position)) =
            parse(&stored[same * ENTRY..stored.len().min((same + 1) * ENTRY)]).last()
        else {
            return Ok(true);
        };
        let mut walk = Walk::open(self, segment, IoClass::Scrub).await?;
        match walk.bytes(position, to_u64(RecordBatch::HEADER_SIZE)).await {
            Ok(bytes) => {
                Ok(bytes.first_chunk().is_some_and(|it| RecordBatch::peek_offsets(it).1 == last.plus(1)))
            }
            Err(error) if is_damage(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum SideFile {
    Identity,
    Epochs,
    Producers(Offset),
    Aborted(Offset),
}

impl SideFile {
    fn named(name: &str) -> Option<Self> {
        match name {
            PARTITION_METADATA_FILE => Some(Self::Identity),
            LEADER_EPOCH_FILE => Some(Self::Epochs),
            _ => parse_file_name(name, "snapshot")
                .or_else(|| parse_file_name(name, BATCHES_ENDING))
                .map(Self::Producers)
                .or_else(|| parse_file_name(name, txn_index::ENDING).map(Self::Aborted)),
        }
    }
}

fn report(path: &Path) -> u64 {
    tracing::warn!(path = %path.display(), "replaced a file that was damaged or did not match its log");
    1
}

async fn read_direct<E: Effects>(
    shard: &StorageShard<E>,
    path: &Path,
    bytes_max: u64,
) -> Result<Option<Vec<u8>>, StorageError> {
    let file = match shard.open_direct(path, OpenOptions::default()).await {
        Err(error) if is_damage(&error) => return Ok(None),
        file => file?.in_class(IoClass::Scrub),
    };
    let length = file.length().await.map_err(|error| StorageError::io("stat", path, &error))?;
    if length > bytes_max {
        return Ok(Some(UNREADABLE.to_vec()));
    }
    let (scan, mut content) = (Scan::patient(&shard.effects, &file, path, length), Vec::new());
    while to_u64(content.len()) < length {
        match scan.read(to_u64(content.len()), WINDOW).await {
            Err(error) if is_damage(&error) => return Ok(Some(UNREADABLE.to_vec())),
            piece => content.extend_from_slice(&piece?),
        }
    }
    Ok(Some(content))
}
