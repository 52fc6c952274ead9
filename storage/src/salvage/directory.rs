//! A data directory that is being repaired: its lock, its checkpoint files and journals, and the changes to it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use model::{DirectoryId, NodeId, Offset, TopicId, TopicPartition, Uuid};

use super::changes::{self, Changes};
use super::examine::{Bounds, Tail};
use super::journal::{self, Condition, Part, Parts};
use super::source::Source;
use super::{Examined, failed, list};
use crate::dir::checkpoint::{
    FLUSHED_FILE, HIGH_WATERMARK_FILE, LEADER_EPOCH_FILE, LOG_START_FILE, Offsets, PARTITION_METADATA_FILE,
    RECOVERY_POINT_FILE, SALVAGED_FILE, VIEW_FILE, copy_of, flushed_at_clean_stop, format_offsets,
    format_partition_metadata, parse_epochs, parse_offsets, parse_partition_metadata,
};
use crate::dir::meta_properties::MetaProperties;
use crate::dir::{
    CLEAN_SHUTDOWN_FILE, JOURNAL_NAME_START, LOCK_FILE, LOCK_RETRY_PAUSE, META_PROPERTIES_FILE,
    QUICK_STOP_FILE, REPAIR_PENDING,
};
use crate::log::compacted::COMPACTED_FILE;
use crate::log::unsynced::UNSYNCED_FILE;
use crate::segment::{file_name, parse_file_name};
use crate::{LOCK_PATIENCE, StorageError};

/// A larger file is damaged.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// Damage outside the partitions, with the name of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileDamage {
    /// It has been corrected without a loss.
    Corrected(String),
    /// A journal has lost entries, so any partition may lack its last records.
    JournalEntries(String),
    /// A journal continues a segment whose earlier bytes are missing.
    JournalTarget(String),
    /// The log start offsets are lost, so deleted records may come back.
    LogStarts(String),
    /// The views of the replicas are lost.
    Views(String),
}

/// A locked data directory. Nothing in it changes before [`Directory::commit`], and nothing at all in a dry run.
pub struct Directory {
    path: PathBuf,
    meta: MetaProperties,
    was_flushed: bool,
    recovery_points: Offsets,
    log_starts: Offsets,
    high_watermarks: Offsets,
    flushed: Offsets,
    salvaged: Offsets,
    has_views: bool,
    journals: Vec<String>,
    parts: Parts,
    damage: Vec<FileDamage>,
    resumed: Option<PathBuf>,
    changes: Changes,
    is_dry_run: bool,
    _lock: Option<File>,
}

impl Directory {
    /// Lock a directory, finish an interrupted repair, and read the files that all its logs share.
    ///
    /// # Errors
    /// [`StorageError::Locked`] while a broker runs; [`StorageError::Mismatch`] if it has no usable `meta.properties`.
    pub fn open(path: &Path, is_dry_run: bool) -> Result<Self, StorageError> {
        let lock = lock(path, is_dry_run)?;
        if is_dry_run && path.join(REPAIR_PENDING).exists() {
            let message = "a repair was interrupted; run it again without --dry-run".to_owned();
            return Err(StorageError::Mismatch { path: path.join(REPAIR_PENDING), message });
        }
        let (resumed, (meta, is_corrected)) =
            (changes::finish(path)?, read_meta(&path.join(META_PROPERTIES_FILE))?);
        let is_clean = path.join(CLEAN_SHUTDOWN_FILE).exists();
        let offsets = |name| {
            Ok::<_, StorageError>(
                read(&path.join(name))?.and_then(|it| parse_offsets(&it)).unwrap_or_default(),
            )
        };
        let is_journal =
            |name: &String| name.strip_prefix(JOURNAL_NAME_START).is_some_and(|it| it.parse::<u32>().is_ok());
        let (recovery_points, high_watermarks) =
            (offsets(RECOVERY_POINT_FILE)?, offsets(HIGH_WATERMARK_FILE)?);
        let flushed = if is_clean {
            flushed_at_clean_stop(&recovery_points, &high_watermarks)
        } else {
            offsets(FLUSHED_FILE)?
        };
        let mut this = Self {
            path: path.to_owned(),
            meta,
            was_flushed: is_clean || path.join(QUICK_STOP_FILE).exists(),
            recovery_points,
            log_starts: Offsets::new(),
            high_watermarks,
            flushed,
            salvaged: offsets(SALVAGED_FILE)?,
            has_views: false,
            journals: list(path)?.into_iter().filter(is_journal).collect(),
            parts: Parts::new(),
            damage: Vec::new(),
            resumed,
            changes: Changes::begin(path, is_dry_run)?,
            is_dry_run,
            _lock: lock,
        };
        if is_corrected {
            this.damage.push(FileDamage::Corrected(META_PROPERTIES_FILE.to_owned()));
            this.put(Path::new(META_PROPERTIES_FILE), &this.meta.format())?;
        }
        this.log_starts = this.read_with_copy(LOG_START_FILE, FileDamage::LogStarts)?.unwrap_or_default();
        this.has_views =
            this.read_with_copy(VIEW_FILE, FileDamage::Views)?.is_none_or(|views| !views.is_empty());
        if !is_clean {
            this.read_journals()?;
        }
        Ok(this)
    }

    /// `None` if both files are damaged. They are then removed.
    fn read_with_copy(
        &mut self,
        name: &str,
        lost: fn(String) -> FileDamage,
    ) -> Result<Option<Offsets>, StorageError> {
        let copy = copy_of(name).unwrap_or_default();
        let files = [read(&self.path.join(name))?, read(&self.path.join(&copy))?];
        let offsets = files.iter().flatten().find_map(|bytes| parse_offsets(bytes));
        // Kafka creates the file empty.
        if offsets.is_some() || (files[0].as_ref().is_none_or(Vec::is_empty) && files[1].is_none()) {
            return Ok(Some(offsets.unwrap_or_default()));
        }
        self.damage.push(lost(name.to_owned()));
        [name, &copy].into_iter().try_for_each(|name| self.remove(Path::new(name)))?;
        Ok(None)
    }

    fn read_journals(&mut self) -> Result<(), StorageError> {
        for name in &self.journals {
            let source = Source { path: self.path.join(name), parts: Vec::new() };
            let bytes =
                source.open()?.read(0, usize::try_from(FILE_BYTES_MAX).unwrap_or(usize::MAX))?.to_vec();
            match journal::read(bytes, &mut self.parts) {
                Condition::Intact => {}
                Condition::Corrected => self.damage.push(FileDamage::Corrected(name.clone())),
                Condition::LacksEntries => self.damage.push(FileDamage::JournalEntries(name.clone())),
            }
        }
        let mut outdated_logs = BTreeSet::new();
        for ((name, base), mut parts) in std::mem::take(&mut self.parts) {
            let (dir, segment) = (self.path.join(&name), Path::new(&name).join(file_name(base, "log")));
            // They may be of a deleted topic, or of a segment that retention has removed.
            let topic_id = topic_id_in(&dir).or(parts.last().map(|part| part.topic_id));
            parts.retain(|part| Some(part.topic_id) == topic_id);
            let length = fs::metadata(self.path.join(&segment)).ok().map(|it| it.len());
            // A segment gets all its journaled bytes before it is truncated or rewritten. A truncation also removes the later segments.
            let was_removed = length.is_none() && outdated_logs.contains(&name);
            if was_removed || journal::has_outdated(&self.path.join(&segment), &parts)? {
                parts.retain(|part| !part.may_be_outdated);
                outdated_logs.insert(name.clone());
            }
            let has_later = || Ok::<_, StorageError>(bases(&list(&dir)?, "log").last() > Some(&base));
            if parts.is_empty() || !dir.exists() || (length.is_none() && has_later()?) {
                continue;
            }
            if length.is_none_or(|length| length < parts[0].position) {
                self.damage.push(FileDamage::JournalTarget(segment.display().to_string()));
            }
            self.parts.insert((name, base), parts);
        }
        self.changes.is_empty &= self.damage.is_empty();
        Ok(())
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Its `node.id` and `directory.id`.
    #[must_use]
    pub const fn identity(&self) -> (NodeId, DirectoryId) {
        (self.meta.node_id, self.meta.directory_id)
    }

    /// What is wrong outside its partitions.
    #[must_use]
    pub fn damage(&self) -> &[FileDamage] {
        &self.damage
    }

    /// Where the old files of the interrupted repair are that was finished when it was opened.
    #[must_use]
    pub fn resumed(&self) -> Option<&Path> {
        self.resumed.as_deref()
    }

    /// Whether it may hold replicas of partitions that other brokers have too.
    #[must_use]
    pub const fn may_have_replicas(&self) -> bool {
        self.has_views
    }

    /// The partitions that have a directory here, or have had records according to the checkpoints.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn partitions(&self) -> Result<BTreeSet<TopicPartition>, StorageError> {
        let names = list(&self.path)?.into_iter().filter(|name| self.path.join(name).is_dir());
        let known = self.recovery_points.iter().chain(&self.log_starts).chain(&self.high_watermarks);
        let known = known.filter(|(_, offset)| **offset > Offset::ZERO).map(|(name, _)| name.clone());
        Ok(names.filter_map(|name| TopicPartition::from_dir_name(&name)).chain(known).collect())
    }

    /// The id in a partition's `partition.metadata`, if that is intact.
    #[must_use]
    pub fn topic_id(&self, name: &TopicPartition) -> Option<TopicId> {
        topic_id_in(&self.path.join(name.dir_name()))
    }

    /// Read all of a log. `may_have_gaps` says that Kafka may have compacted it.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn examine(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
        may_have_gaps: bool,
    ) -> Result<Examined, StorageError> {
        let dir = self.path.join(name.dir_name());
        let (files, of) = (list(&dir)?, |offsets: &Offsets| offsets.get(name).copied());
        let has_holes = self.damage.iter().any(|it| matches!(it, FileDamage::JournalEntries(_)));
        let tail = match (files.iter().any(|file| file == UNSYNCED_FILE), has_holes) {
            (true, _) => Tail::Unsynced,
            (false, true) => Tail::Holes,
            (false, false) => Tail::Torn,
        };
        let acknowledged = if tail == Tail::Holes || files.is_empty() {
            of(&self.high_watermarks)
        } else {
            of(&self.flushed).min(of(&self.high_watermarks))
        };
        let (mut segments, superseded) = self.segments(name, &files)?;
        // Without segments and checkpoints, a start takes the end of the log from its newest producer snapshot.
        let snapshot = bases(&files, "snapshot").pop_last().filter(|_| segments.is_empty());
        let durable = of(&self.recovery_points).or(snapshot).max(acknowledged).unwrap_or(Offset::ZERO);
        let start = of(&self.log_starts);
        let missing = match segments.first() {
            None => Some(start.unwrap_or(Offset::ZERO)),
            Some((first, _)) if self.was_flushed && start.is_some() => start.filter(|start| start < first),
            // After a crash, retention may have removed segments since the checkpoint. It leaves no index without its log.
            Some((first, _)) => {
                let deleted = bases(&files, "log.deleted");
                let orphan = bases(&files, "index").into_iter().find(|base| !deleted.contains(base));
                orphan.map(|base| base.max(start.unwrap_or(Offset::ZERO))).filter(|base| base < first)
            }
        };
        if let Some(base) = missing {
            segments.insert(0, (base, dir.join(file_name(base, "log"))));
        }
        let epochs = read(&dir.join(LEADER_EPOCH_FILE))?.and_then(|it| parse_epochs(&it)).unwrap_or_default();
        let mut log = Examined::new(name.clone(), segments[0].0.max(start.unwrap_or(Offset::ZERO)), epochs);
        for (index, (base, path)) in segments.iter().cloned().enumerate() {
            let next = segments.get(index + 1).map(|(base, _)| *base);
            let parts = self
                .parts
                .get(&(name.dir_name(), base))
                .filter(|_| path.extension().is_some_and(|it| it == "log"));
            let may_have_gaps = may_have_gaps && path.exists();
            let source = Source { path, parts: parts.cloned().unwrap_or_default() };
            if !log.add_segment(source, Bounds { base, next, durable, tail, may_have_gaps })? {
                break;
            }
        }
        log.offsets.start = log.offsets.start.min(log.offsets.end);
        log.may_be_new = !files.iter().any(|it| it == PARTITION_METADATA_FILE);
        log.identity = self.topic_id(name).is_none().then_some(topic_id);
        log.superseded = superseded;
        Ok(log)
    }

    /// The base and the file of each segment, and the files that an interrupted compaction has made unnecessary.
    #[expect(clippy::type_complexity, reason = "one caller")]
    fn segments(
        &self,
        name: &TopicPartition,
        files: &[String],
    ) -> Result<(Vec<(Offset, PathBuf)>, Vec<PathBuf>), StorageError> {
        let (dir_name, mut logs) = (name.dir_name(), bases(files, "log"));
        let path = |base, ending| self.path.join(&dir_name).join(file_name(base, ending));
        let journaled =
            self.parts.range((dir_name.clone(), Offset::ZERO)..=(dir_name.clone(), Offset(i64::MAX)));
        logs.extend(journaled.map(|((_, base), _)| *base));
        let (mut segments, mut superseded) = (Vec::new(), Vec::new());
        for base in bases(files, "log.swap") {
            superseded.push(path(base, "log.swap"));
            // The first of the old segments is renamed first. While it is there, so are the others.
            if !path(base, "log").exists() {
                let mut swap = Examined::new(name.clone(), base, Vec::new());
                let bounds =
                    Bounds { base, next: None, durable: base, tail: Tail::Holes, may_have_gaps: true };
                swap.add_segment(Source { path: path(base, "log.swap"), parts: Vec::new() }, bounds)?;
                superseded
                    .extend(logs.extract_if(base..swap.offsets.end, |_| true).map(|old| path(old, "log")));
                segments.push((base, path(base, "log.swap")));
            }
        }
        segments.extend(logs.into_iter().map(|base| (base, path(base, "log"))));
        segments.sort();
        Ok((segments, superseded))
    }

    /// Stage the new files of a log.
    ///
    /// # Errors
    /// [`StorageError::Io`], for example if the disk has no space for a copy of each damaged segment.
    pub fn replace(&mut self, log: &Examined) -> Result<(), StorageError> {
        let dir = PathBuf::from(log.name.dir_name());
        for segment in &log.segments {
            let name = |ending| dir.join(file_name(segment.base, ending));
            if segment.is_changed || log.superseded.contains(&segment.source.path) {
                self.changes.put(&name("log"), &|sink| segment.read(Offset::ZERO..Offset(i64::MAX), sink))?;
                // A start rebuilds empty indexes. Missing ones would also make it ignore the later producer snapshots.
                self.put(&name("index"), &[]).and_then(|()| self.put(&name("timeindex"), &[]))?;
                self.parts.remove(&(log.name.dir_name(), segment.base));
            }
        }
        for name in log.superseded.iter().filter_map(|path| path.file_name()) {
            self.remove(&dir.join(name))?;
        }
        if let Some(topic_id) = log.identity {
            self.put(&dir.join(PARTITION_METADATA_FILE), &format_partition_metadata(topic_id))?;
        }
        if log.lost.is_empty() { Ok(()) } else { self.put(&dir.join(COMPACTED_FILE), &[]) }
    }

    /// Record that a replica is complete only below `from`.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn mark_salvaged(&mut self, name: &TopicPartition, from: Offset) -> Result<(), StorageError> {
        self.salvaged.entry(name.clone()).and_modify(|known| *known = from.min(*known)).or_insert(from);
        let mut all = Some(self.salvaged.clone().into_iter().collect());
        self.put(Path::new(SALVAGED_FILE), &format_offsets(|_| all.take().unwrap_or_default()))
    }

    /// Stage a file, by its name below the directory.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn put(&mut self, name: &Path, content: &[u8]) -> Result<(), StorageError> {
        self.changes.put(name, &|sink| sink(content))
    }

    /// Stage the removal of a file, if it exists.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn remove(&mut self, name: &Path) -> Result<(), StorageError> {
        self.changes.remove(name)
    }

    /// Make the staged changes, after which the broker starts as after a crash. Returns the directory with `report` and the old files.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn commit(&mut self, report: &str) -> Result<Option<PathBuf>, StorageError> {
        if self.changes.is_empty || self.is_dry_run {
            return Ok(None);
        }
        // The positions in a journal do not fit rewritten segments, so the others get their records now.
        for ((name, base), parts) in &self.parts {
            let path = self.path.join(name).join(file_name(*base, "log"));
            write_parts(&path, parts).map_err(failed("write", &path))?;
        }
        let markers = [CLEAN_SHUTDOWN_FILE, QUICK_STOP_FILE].map(str::to_owned);
        self.journals.clone().iter().chain(&markers).try_for_each(|name| self.remove(Path::new(name)))?;
        self.changes.commit(report)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _removed_by_the_next_repair = self.changes.discard();
    }
}

fn write_parts(path: &Path, parts: &[Part]) -> std::io::Result<()> {
    let file = match File::options().write(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    parts.iter().try_for_each(|part| file.write_all_at(&part.bytes, part.position))?;
    file.sync_all()
}

/// A broker that has just exited may hold the lock for a moment, so wait for it as a start does.
#[expect(clippy::disallowed_methods, reason = "salvage runs on a command's own thread, not on a shard")]
fn lock(dir: &Path, is_dry_run: bool) -> Result<Option<File>, StorageError> {
    let path = dir.join(LOCK_FILE);
    let file = match File::options().read(true).write(!is_dry_run).open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed("open", &path))?,
    };
    let deadline = Instant::now() + LOCK_PATIENCE;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(fs::TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::sleep(LOCK_RETRY_PAUSE)
            }
            Err(fs::TryLockError::WouldBlock) => return Err(StorageError::Locked { path: dir.to_owned() }),
            Err(fs::TryLockError::Error(error)) => return Err(StorageError::io("lock", &path, &error)),
        }
    }
}

/// A small file, with zeros for what the disk cannot read.
fn read(path: &Path) -> Result<Option<Vec<u8>>, StorageError> {
    if !path.exists() {
        return Ok(None);
    }
    let source = Source { path: path.to_owned(), parts: Vec::new() };
    Ok(Some(source.open()?.read(0, usize::try_from(FILE_BYTES_MAX).unwrap_or(usize::MAX))?.to_vec()))
}

/// The identity of a directory, and whether one bit of it had to be corrected.
fn read_meta(path: &Path) -> Result<(MetaProperties, bool), StorageError> {
    let mismatch = |message| StorageError::Mismatch { path: path.to_owned(), message };
    let bytes =
        read(path)?.ok_or_else(|| mismatch("missing; is this a broker's data directory?".to_owned()))?;
    let parse = |bytes: &[u8]| MetaProperties::parse(bytes, || Uuid::ZERO);
    let corrected = |bit: usize| {
        let mut bytes = bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        parse(&bytes).ok().filter(|meta| meta.format() == bytes)
    };
    match parse(&bytes) {
        Ok(meta) => Ok((meta, false)),
        Err(message) => (0..8 * bytes.len().min(512))
            .find_map(corrected)
            .map(|meta| (meta, true))
            .ok_or_else(|| mismatch(message)),
    }
}

fn topic_id_in(dir: &Path) -> Option<TopicId> {
    parse_partition_metadata(&read(&dir.join(PARTITION_METADATA_FILE)).ok()??)
}

fn bases(files: &[String], ending: &str) -> BTreeSet<Offset> {
    files.iter().filter_map(|name| parse_file_name(name, ending)).collect()
}
