//! The small files beside a log's segments, as recovery finds them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::rc::Rc;

use model::{Offset, TopicId, TopicPartition};
use runtime::{DirContent, DirEntry, Disk, Effects};

use crate::StorageError;
use crate::dir::checkpoint::{LEADER_EPOCH_FILE, PARTITION_METADATA_FILE};
use crate::dir::{Checkpoint, parse_topic_id};
use crate::producer::snapshot::BATCHES_ENDING;
use crate::recovery::{segment_files, snapshots};
use crate::segment::file_name;
use crate::shard::StorageShard;

/// The largest index, snapshot or epoch file that is read.
pub(crate) const SIDE_FILE_BYTES_MAX: u64 = 256 << 20;

/// Bytes of files that are read together and kept until the log is open.
const TOGETHER_BYTES_MAX: u64 = 64 << 10;

/// What a partition's directory lists, and the small files that were read along with that: with thousands of logs, one visit to
/// the disk for each file is what a start would take longest for.
pub(crate) struct SideFiles<E: Effects> {
    shard: Rc<StorageShard<E>>,
    dir: Rc<Path>,
    /// Nothing if the directory is not there.
    pub(crate) entries: Vec<DirEntry>,
    together: BTreeMap<String, Vec<u8>>,
}

impl<E: Effects> SideFiles<E> {
    /// Look at the directory of `tp`, and read what nearly every recovery reads, as long as it is small.
    pub(crate) async fn list(
        shard: &Rc<StorageShard<E>>,
        tp: &TopicPartition,
        dir: &Rc<Path>,
    ) -> Result<Self, StorageError> {
        let recovery_point = shard.dir.checkpoint(Checkpoint::RecoveryPoint, tp);
        let choose = move |entries: &[DirEntry]| {
            let mut room = TOGETHER_BYTES_MAX;
            let mut names = needed(entries, recovery_point);
            names.retain(|name| {
                let length = length_in(entries, name);
                let fits = length > 0 && length <= room;
                room -= if fits { length } else { 0 };
                fits
            });
            names
        };
        let found = match shard.effects.disk().read_dir(dir, choose, TOGETHER_BYTES_MAX).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => DirContent::default(),
            found => found.map_err(|error| StorageError::io("read", dir, &error))?,
        };
        let DirContent { entries, files } = found;
        Ok(Self { shard: Rc::clone(shard), dir: Rc::clone(dir), entries, together: files })
    }

    /// The id of the topic that the directory belongs to, as [`crate::LogDir::topic_id`].
    pub(super) fn topic_id(&self) -> Result<Option<TopicId>, StorageError> {
        if self.entries.iter().all(|entry| entry.name != PARTITION_METADATA_FILE) {
            return Ok(None);
        }
        let bytes = self.together.get(PARTITION_METADATA_FILE).map_or(&[][..], |bytes| bytes);
        parse_topic_id(self.dir.join(PARTITION_METADATA_FILE), bytes).map(Some)
    }

    /// Bytes of a file; 0 if it is not there.
    pub(super) fn length(&self, name: &str) -> u64 {
        length_in(&self.entries, name)
    }

    /// Whether a file exists and has no content.
    pub(super) fn is_empty(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name && entry.length == 0)
    }

    /// A file as a whole; `None` if it is not there, has nothing in it or is too large.
    pub(super) async fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        if self.length(name) == 0 {
            return Ok(None);
        }
        match self.together.get(name) {
            Some(bytes) => Ok(Some(bytes.clone())),
            None => self.shard.read_whole(&self.dir.join(name), SIDE_FILE_BYTES_MAX).await,
        }
    }
}

fn length_in(entries: &[DirEntry], name: &str) -> u64 {
    entries.iter().find(|entry| entry.name == name).map_or(0, |entry| entry.length)
}

/// The names of the small files that recovery nearly always reads.
fn needed(entries: &[DirEntry], recovery_point: Option<Offset>) -> Vec<String> {
    let mut names = [PARTITION_METADATA_FILE, LEADER_EPOCH_FILE].map(str::to_owned).to_vec();
    let files = segment_files(entries);
    let (Some(first), Some(last)) = (files.first(), files.last()) else { return names };
    let recovery_point = recovery_point.map_or(first.base, |point| point.max(first.base));
    if let Some(newest) = snapshots(entries).into_iter().rfind(|&offset| offset <= recovery_point) {
        names.extend(["snapshot", BATCHES_ENDING].map(|ending| file_name(newest, ending)));
    }
    names.extend(["index", "timeindex"].map(|ending| file_name(last.base, ending)));
    names
}
