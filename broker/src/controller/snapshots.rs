//! The files of snapshots, beside the segments of the metadata log.
//!
//! Invariant: the log reaches back to the oldest snapshot that is kept, and begins where one ends that is on stable storage.
//! So a start can go on from any of them. It begins to give way only when there are [`KEPT_MIN`], in case the newest one
//! cannot be read.

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Context;
use bytes::Bytes;
use futures_util::lock::Mutex;
use model::Offset;
use runtime::{Clock, Disk, Effects};
use storage::{Log, StorageError};

use crate::metadata::{Snapshot, SnapshotId};
use crate::mutant::{Mutant, planted};

/// The snapshots of the metadata log. Lives on shard 0.
pub(super) struct Snapshots<E: Effects> {
    effects: E,
    log: Rc<Log<E>>,
    /// The oldest first.
    files: RefCell<Vec<SnapshotFile>>,
    /// One file is written at a time: this node's own snapshot and the leader's may have the same name.
    writing: Mutex<()>,
    /// A snapshot that another node needs was found damaged.
    pub(super) has_damage: Cell<bool>,
}

#[derive(Debug, Clone, Copy)]
struct SnapshotFile {
    id: SnapshotId,
    bytes: u64,
    /// How the quorum counts its last batch, where that is known.
    index: u64,
}

/// What is kept beyond the newest snapshots.
#[derive(Debug, Clone, Copy)]
pub(super) struct SnapshotRetention {
    /// `metadata.max.retention.bytes`: of the log and its snapshots; `None` is without limit.
    pub(super) bytes: Option<u64>,
    /// `metadata.max.retention.ms`; `None` keeps for ever.
    pub(super) ms: Option<u64>,
}

/// So many snapshots stay, whatever retention says.
const KEPT_MIN: usize = 2;

/// Larger than the metadata of any cluster.
const FILE_BYTES_MAX: u64 = 4 << 30;

impl SnapshotRetention {
    /// Nothing is deleted.
    pub(super) const ALL: Self = Self { bytes: None, ms: None };
}

/// The newest snapshot that can be read in the directory of a metadata log, which need not open.
pub(super) async fn newest_intact(disk: &impl Disk, dir: &Path) -> Option<(SnapshotId, Snapshot)> {
    // In order of name, and so of offset.
    let entries = disk.list_dir(dir).await.ok()?;
    for id in entries.iter().rev().filter_map(|entry| SnapshotId::of_file_name(&entry.name)) {
        let content = disk.read_file(&dir.join(id.file_name()), FILE_BYTES_MAX).await;
        if let Some(snapshot) = content.ok().and_then(|content| Snapshot::decode(&content).ok()) {
            return Some((id, snapshot));
        }
    }
    None
}

impl<E: Effects> Snapshots<E> {
    /// Those that stand in the directory of the log.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub(super) async fn open(effects: E, log: Rc<Log<E>>) -> anyhow::Result<Self> {
        let snapshots = Self {
            effects,
            log,
            files: RefCell::default(),
            writing: Mutex::default(),
            has_damage: Cell::new(false),
        };
        let dir = snapshots.dir();
        let entries = snapshots.effects.disk().list_dir(&dir).await;
        let entries = entries.with_context(|| format!("{} cannot be listed", dir.display()))?;
        let known = entries.iter().filter_map(|entry| {
            SnapshotId::of_file_name(&entry.name).map(|id| SnapshotFile { id, bytes: entry.length, index: 0 })
        });
        // In order of name, and so of offset.
        snapshots.files.replace(known.collect());
        Ok(snapshots)
    }

    /// The newest snapshot that is good and that the log goes on from; `None` if the log needs none.
    ///
    /// # Errors
    /// The log does not reach back to any, or ends before one of them.
    pub(super) async fn load_newest(&self) -> anyhow::Result<Option<(SnapshotId, Snapshot)>> {
        let (log_start, log_end) = (self.log.log_start_offset(), self.log.log_end_offset());
        let mut damaged = None;
        while let Some(file) = self.newest() {
            let path = self.path(file.id);
            if file.id.end < log_start {
                break;
            }
            let content = self.effects.disk().read_file(&path, FILE_BYTES_MAX).await;
            match content.map_err(anyhow::Error::from).and_then(|content| Snapshot::decode(&content)) {
                Ok(snapshot) if file.id.end > log_end && !self.is_of_others(&snapshot)? => {
                    anyhow::bail!(
                        "the metadata log ends at {log_end}, but {} covers later offsets: records are missing. Restore {} from a backup, or run `millrace repair`",
                        path.display(),
                        self.dir().display()
                    );
                }
                Ok(snapshot) => {
                    if let Some(newest) = self.files.borrow_mut().last_mut() {
                        newest.index = snapshot.index;
                    }
                    return Ok(Some((file.id, snapshot)));
                }
                Err(error) => {
                    tracing::warn!(path = %path.display(), error = format!("{error:#}"), "a metadata snapshot is damaged; falling back to the previous one");
                    damaged.get_or_insert(path);
                    // The next one of this name takes its place.
                    self.files.borrow_mut().pop();
                }
            }
        }
        if log_start == Offset::ZERO {
            return Ok(None);
        }
        let dir = self.dir();
        let missing = damaged
            .map_or_else(|| "it is missing".to_owned(), |path| format!("{} is damaged", path.display()));
        anyhow::bail!(
            "the metadata log begins at {log_start} and needs a snapshot of the earlier records, but {missing}. Restore {} from a backup, or run `millrace repair`",
            dir.display()
        )
    }

    /// Whether others have what is behind a snapshot. They send what is missing, and a snapshot of theirs is here before the log
    /// begins behind it.
    pub(super) fn is_of_others(&self, snapshot: &Snapshot) -> anyhow::Result<bool> {
        let [voters, _] = snapshot.voters.members()?;
        let me = self.log.log_dir().directory_id();
        Ok(voters.iter().any(|voter| voter.directory != me))
    }

    /// Put another member's snapshot in place of all that are here; it is on stable storage when this returns.
    ///
    /// # Errors
    /// It cannot be written.
    pub(super) async fn install(&self, id: SnapshotId, index: u64, file: Bytes) -> anyhow::Result<()> {
        let (path, bytes) = (self.path(id), u64::try_from(file.len()).unwrap_or(u64::MAX));
        let _writing = self.writing.lock().await;
        let written = self.effects.disk().write_file(&path, file.into()).await;
        written.map_err(|error| StorageError::io("write", &path, &error))?;
        let before = self.files.replace(vec![SnapshotFile { id, bytes, index }]);
        for former in before.iter().filter(|former| former.id != id) {
            self.remove(former.id).await?;
        }
        tracing::info!(end = %id.end, bytes, "installed a metadata snapshot from the leader");
        Ok(())
    }

    /// The snapshot whose last batch the quorum counts as `index`.
    ///
    /// # Errors
    /// There is none, or it cannot be read.
    pub(super) async fn read(&self, index: u64) -> anyhow::Result<(SnapshotId, Vec<u8>)> {
        let known = self.files.borrow().iter().rfind(|file| file.index == index).copied();
        let file =
            known.with_context(|| format!("the snapshot that ends at entry {index} no longer exists"))?;
        let path = self.path(file.id);
        let content = self.effects.disk().read_file(&path, FILE_BYTES_MAX).await;
        let content = content.inspect_err(|_| self.has_damage.set(true))?;
        let (decoded, content) =
            self.effects.compute(move || (Snapshot::decode(&content).map(drop), content)).await?;
        if let Err(error) = decoded {
            self.has_damage.set(true);
            keep_damaged(self.effects.disk(), &path, content).await;
            return Err(error.context(format!("{} is damaged", path.display())));
        }
        Ok((file.id, content))
    }

    /// Whether there is none, or none that is good.
    pub(super) fn is_empty(&self) -> bool {
        self.files.borrow().is_empty()
    }

    fn newest(&self) -> Option<SnapshotFile> {
        self.files.borrow().last().copied()
    }

    /// Write a snapshot; it is on stable storage when this returns. Then delete what retention does not keep, and the
    /// beginning of the log that only those needed.
    ///
    /// # Errors
    /// What is in the way. The log has all that the snapshot would have had.
    pub(super) async fn write(
        &self,
        id: SnapshotId,
        snapshot: Snapshot,
        retention: SnapshotRetention,
    ) -> anyhow::Result<()> {
        if planted(Mutant::TrimsBeforeSnapshot) {
            self.log.advance_log_start(id.end).await?;
        }
        let (now_ms, index) = (self.effects.clock().unix_ms(), snapshot.index);
        let encoded = self.effects.compute(move || snapshot.encode(id.epoch, now_ms)).await;
        let content = encoded.context("the snapshot could not be encoded")??;
        let bytes = u64::try_from(content.len()).unwrap_or(u64::MAX);
        let path = self.path(id);
        let _writing = self.writing.lock().await;
        let written = self.effects.disk().write_file(&path, content).await;
        written.map_err(|error| StorageError::io("write", &path, &error))?;
        self.files.borrow_mut().retain(|file| file.id != id);
        self.files.borrow_mut().push(SnapshotFile { id, bytes, index });
        // One for somebody who joins may overtake another.
        self.files.borrow_mut().sort_by_key(|file| file.id.end);
        tracing::info!(end = %id.end, bytes, "metadata snapshot written");
        if let Err(error) = self.retain(retention, now_ms).await {
            let error = format!("{error:#}");
            tracing::warn!(error, "cannot delete old metadata snapshots; retrying after the next snapshot");
        }
        Ok(())
    }

    /// Delete the oldest snapshots as Apache Kafka does: while all of them and the log take more than they may, or the oldest
    /// is too old.
    async fn retain(&self, retention: SnapshotRetention, now_ms: i64) -> anyhow::Result<()> {
        let files = self.files.borrow().clone();
        let mut bytes = self.log.size_bytes() + files.iter().map(|file| file.bytes).sum::<u64>();
        let mut count = 0;
        while count + KEPT_MIN < files.len() {
            let oldest = files[count];
            let is_too_much = retention.bytes.is_some_and(|bytes_max| bytes > bytes_max);
            if !is_too_much && !self.is_expired(oldest.id, retention.ms, now_ms).await {
                break;
            }
            bytes -= oldest.bytes;
            count += 1;
        }
        if files.len() >= KEPT_MIN {
            // Before any goes that the log needs to begin with.
            self.log.advance_log_start(files[count].id.end).await?;
        }
        for file in &files[..count] {
            self.remove(file.id).await?;
            self.files.borrow_mut().retain(|kept| kept.id != file.id);
        }
        Ok(())
    }

    /// Remove the `damaged` snapshots, which `written` replaces. With `None`, remove all older ones and the log up to `written`.
    pub(super) async fn discard(
        &self,
        written: SnapshotId,
        damaged: Option<&[SnapshotId]>,
    ) -> anyhow::Result<()> {
        let _writing = self.writing.lock().await;
        let known: Vec<SnapshotId> = self.files.borrow().iter().map(|file| file.id).collect();
        anyhow::ensure!(known.contains(&written), "another snapshot has replaced the new one");
        if damaged.is_none() {
            self.log.advance_log_start(written.end).await?;
        }
        for id in damaged.unwrap_or(&known).iter().filter(|id| **id != written && id.end <= written.end) {
            self.remove(*id).await?;
            self.files.borrow_mut().retain(|kept| kept.id != *id);
        }
        Ok(())
    }

    async fn remove(&self, id: SnapshotId) -> Result<(), StorageError> {
        let path = self.path(id);
        match self.effects.disk().remove_file(&path).await {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(StorageError::io("remove", &path, &error))
            }
            _ => Ok(()),
        }
    }

    /// Whether the last record that a snapshot stands for is too old. One that does not say is of no use.
    async fn is_expired(&self, id: SnapshotId, retention_ms: Option<u64>, now_ms: i64) -> bool {
        let Some(retention_ms) = retention_ms else { return false };
        let content = self.effects.disk().read_file(&self.path(id), FILE_BYTES_MAX).await;
        let last = content.ok().and_then(|content| Snapshot::last_timestamp_in(&content));
        last.is_none_or(|last| u64::try_from(now_ms.saturating_sub(last)).is_ok_and(|age| age > retention_ms))
    }

    /// The directory of the metadata log.
    pub(super) fn dir(&self) -> PathBuf {
        self.log.log_dir().path().join(self.log.topic_partition().dir_name())
    }

    fn path(&self, id: SnapshotId) -> PathBuf {
        self.dir().join(id.file_name())
    }
}

/// Keep the content of a damaged file beside it, before it is written again.
pub(super) async fn keep_damaged<D: Disk>(disk: &D, path: &Path, content: Vec<u8>) {
    let mut copy = path.as_os_str().to_owned();
    copy.push(".damaged");
    if let Err(error) = disk.write_file(Path::new(&copy), content).await {
        tracing::warn!(path = %path.display(), %error, "cannot keep a copy of the damaged file");
    }
}
