//! One simulated file system: names and files, each once as the process sees them and once as a power cut
//! leaves them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::fault::{Fault, FaultKind, Latency, OpKind};
use super::inode::{Inode, SECTOR_SIZE, Survivors};
use super::names::{Entry, Names, is_root};
use super::op::{Answer, InodeId, Op, Pending};
use super::rate_limit::RateLimit;
use crate::buffer::PAGE_SIZE;
use crate::effects::{DirEntry, DiskSpace, OpenOptions, WriteMode};

/// A disk; survives its node.
#[derive(Default)]
pub(super) struct DiskModel {
    inodes: BTreeMap<InodeId, Inode>,
    inode_next: InodeId,
    /// Names as the process sees them.
    names: Names,
    /// Names that a power cut cannot take away.
    stable: Names,
    pub(super) faults: Vec<Fault>,
    pub(super) latency: Latency,
    /// Bytes that fit; unlimited if `None`.
    pub(super) capacity: Option<u64>,
    /// How many files can be open; unlimited if `None`.
    pub(super) descriptors: Option<usize>,
    /// Held by every open file.
    pub(super) opened: Arc<()>,
    /// Changing operations so far: of kind Write, Sync, and in all.
    pub(super) changes: Changes,
    pub(super) crash_at: Option<CrashPoint>,
    /// Ranges of files that had a bit flipped when they were sent.
    pub(super) sent_wrong: u64,
    /// Nothing completes before this moment.
    pub(super) stalled_until_ns: u64,
    pub(super) rate_limit: Option<RateLimit>,
    pub(super) token_bucket: Option<super::token_bucket::TokenBucket>,
}

/// Where the power will go off.
#[derive(Debug, Clone, Copy)]
pub(super) struct CrashPoint {
    pub(super) kind: OpKind,
    /// Only on paths that contain this text; empty for all.
    pub(super) path: &'static str,
    /// Such operations until then, that one included.
    pub(super) left: u64,
    /// Sectors that this operation, a write, leaves durable, from its start; none: any part of it.
    pub(super) sectors: Option<usize>,
}

/// How many operations have changed a disk.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Changes {
    pub(super) writes: u64,
    pub(super) syncs: u64,
    pub(super) all: u64,
}

impl DiskModel {
    pub(super) fn open_files(&self) -> usize {
        Arc::strong_count(&self.opened) - 1
    }

    /// Count a changing operation that is about to complete; true if the power goes off instead.
    pub(super) fn count_change(&mut self, kind: OpKind, path: &Path) -> bool {
        self.changes.all += 1;
        self.changes.writes += u64::from(kind == OpKind::Write);
        self.changes.syncs += u64::from(kind == OpKind::Sync);
        match &mut self.crash_at {
            Some(CrashPoint { kind: wanted, path: on, left, .. })
                if wanted.matches(kind) && path.to_string_lossy().contains(*on) =>
            {
                *left = left.saturating_sub(1);
                *left == 0
            }
            _ => false,
        }
    }

    /// The operation in whose midst the power goes off, unless it is settled what it leaves.
    pub(super) fn tear(&mut self, pending: Pending) -> Option<Pending> {
        let Some(sectors) = self.crash_at.and_then(|point| point.sectors) else { return Some(pending) };
        if let Op::Write { inode, content, offset, .. } = pending.op {
            let bytes = content.into_bytes();
            let kept = &bytes[..bytes.len().min(sectors * SECTOR_SIZE)];
            if !kept.is_empty() {
                let _ = self.write(inode, offset, kept, WriteMode::Durable);
            }
        }
        None
    }

    /// The fault that hits an operation, if one does.
    pub(super) fn fault(&mut self, kind: OpKind, path: &Path, rng: &mut fastrand::Rng) -> Option<FaultKind> {
        if self.faults.is_empty() {
            return None;
        }
        let path = path.to_string_lossy();
        let hit = self.faults.iter_mut().find_map(|fault| fault.hits(kind, &path, rng).then_some(fault.kind));
        self.faults.retain(|fault| fault.count > 0);
        hit
    }

    /// Do what an operation asks for.
    pub(super) fn complete(
        &mut self,
        pending: Pending,
        fault: Option<FaultKind>,
        rng: &mut fastrand::Rng,
    ) -> Answer {
        let Pending { path, op, .. } = pending;
        match fault {
            Some(FaultKind::Eio) => {
                self.fail(&op, rng);
                return op.refuse(io::Error::from_raw_os_error(libc::EIO));
            }
            Some(FaultKind::NoSpace) => return op.refuse(no_space()),
            Some(FaultKind::Lie) => return self.pretend(&path, op),
            Some(FaultKind::BitFlip | FaultKind::Slow(_)) | None => {}
        }
        let flip = fault == Some(FaultKind::BitFlip);
        self.sent_wrong += u64::from(flip && matches!(op, Op::ReadRange { .. }));
        let written = match &op {
            Op::Write { inode, offset, .. } => Some((*inode, *offset, length_of_write(&op))),
            _ => None,
        };
        let mut answer = self.perform(&path, op);
        if flip {
            self.flip(&mut answer, written, rng);
        }
        answer
    }

    fn perform(&mut self, path: &Path, op: Op) -> Answer {
        match op {
            Op::Open { options } => Answer::Inode(self.open(path, options)),
            Op::CreateDirAll => Answer::Done(self.create_dir_all(path)),
            Op::CreateDir => Answer::Done(self.create_dir(path)),
            Op::Rename { to } => Answer::Done(self.rename(path, &to)),
            Op::RemoveFile => Answer::Done(self.remove_file(path)),
            Op::RemoveDirAll => Answer::Done(self.remove_dir_all(path)),
            Op::SyncDir => Answer::Done(self.sync_dir(path)),
            Op::ListDir => Answer::Entries(self.list_dir(path)),
            Op::ReadFile { size_max } => Answer::Content(self.read_file(path, size_max)),
            Op::Create => Answer::Inode(self.create(path)),
            Op::Move { to } => Answer::Done(self.rename_unsynced(path, &to)),
            Op::Space => Answer::Space(Ok(self.space())),
            Op::Read { inode, mut buffer, offset, length } => {
                let count = self.read_into(inode, offset, &mut buffer.as_mut()[..length]);
                Answer::Read(Ok(count), buffer)
            }
            Op::ReadRange { inode, offset, length } => {
                let mut content = vec![0; length];
                let count = self.read_into(inode, offset, &mut content);
                content.truncate(count);
                Answer::Content(Ok(content))
            }
            Op::Write { inode, content, offset, mode } => {
                let bytes = content.into_bytes();
                Answer::Done(self.write(inode, offset, &bytes, mode))
            }
            Op::Sync { inode } => {
                self.inode(inode).sync();
                Answer::Done(Ok(()))
            }
            Op::Prewrite { inode, from, to, only_reserves } => {
                let mode = if only_reserves { WriteMode::Buffered } else { WriteMode::Durable };
                Answer::Done(self.write_zeros(inode, from..to, mode))
            }
            Op::Truncate { inode, length } => {
                self.inode(inode).truncate(to_usize(length));
                Answer::Done(Ok(()))
            }
            Op::Length { inode } => Answer::Length(Ok(self.inode(inode).len() as u64)),
        }
    }

    /// Do an operation without making anything durable.
    fn pretend(&mut self, path: &Path, op: Op) -> Answer {
        match op {
            Op::Write { inode, content, offset, .. } => {
                let bytes = content.into_bytes();
                Answer::Done(self.write(inode, offset, &bytes, WriteMode::Buffered))
            }
            Op::Rename { to } => Answer::Done(self.rename_unsynced(path, &to)),
            Op::Sync { .. } | Op::SyncDir => Answer::Done(Ok(())),
            op => self.perform(path, op),
        }
    }

    /// What an operation that fails with EIO leaves behind.
    fn fail(&mut self, op: &Op, rng: &mut fastrand::Rng) {
        match op {
            Op::Write { inode, offset, content: super::op::WriteContent::Early(bytes), .. } => {
                let sectors = rng.usize(0..=bytes.len() / SECTOR_SIZE);
                let _ = self.write(*inode, *offset, &bytes[..sectors * SECTOR_SIZE], WriteMode::Buffered);
            }
            Op::Sync { inode } => self.inode(*inode).sync_failed(),
            _ => {}
        }
    }

    fn flip(&mut self, answer: &mut Answer, written: Option<(InodeId, u64, usize)>, rng: &mut fastrand::Rng) {
        let bit = 1 << rng.u8(0..8);
        match answer {
            Answer::Read(Ok(count), buffer) if *count > 0 => buffer.as_mut()[rng.usize(0..*count)] ^= bit,
            Answer::Content(Ok(content)) if !content.is_empty() => {
                let at = rng.usize(0..content.len());
                content[at] ^= bit;
            }
            Answer::Done(Ok(())) => {
                if let Some((inode, offset, length)) = written
                    && length > 0
                {
                    let at = to_usize(offset) + rng.usize(0..length);
                    self.inode(inode).corrupt(at);
                }
            }
            _ => {}
        }
    }

    /// The power goes off with `flying` operations under way. What is not durable survives in any subset.
    pub(super) fn power_cut(&mut self, mut flying: Vec<Pending>, rng: &mut fastrand::Rng) {
        rng.shuffle(&mut flying);
        for pending in flying {
            if rng.u8(0..4) > 0 {
                self.interrupt(pending);
            }
        }
        let stable = std::mem::take(&mut self.stable);
        let names = std::mem::take(&mut self.names);
        // A directory stands before what is in it.
        let paths: BTreeSet<PathBuf> = stable.all().chain(names.all()).map(|(path, _)| path).collect();
        let mut kept = Names::default();
        for path in &paths {
            let (old, new) = (stable.get(path), names.get(path));
            let entry = if old == new || rng.bool() { new } else { old };
            let parent_is_there = parent_of(path).is_none_or(|dir| kept.get(dir) == Some(&Entry::Dir));
            if let Some(entry) = entry
                && parent_is_there
            {
                kept.insert(path, *entry);
            }
        }
        let survivors = Survivors::draw(rng);
        for inode in self.inodes.values_mut() {
            inode.power_cut(survivors, rng);
        }
        self.stable.clone_from(&kept);
        self.names = kept;
        self.forget_unnamed();
    }

    /// The process ends with `flying` operations under way: the kernel has done them, or a part, or not.
    pub(super) fn process_killed(&mut self, mut flying: Vec<Pending>, rng: &mut fastrand::Rng) {
        rng.shuffle(&mut flying);
        for pending in flying {
            match (rng.u8(0..3), pending) {
                (0, _) => {}
                (1, Pending { op: Op::Write { inode, content, offset, .. }, .. }) => {
                    let bytes = content.into_bytes();
                    let end = rng.usize(0..=bytes.len() / SECTOR_SIZE) * SECTOR_SIZE;
                    let _ = self.write(inode, offset, &bytes[..end], WriteMode::Buffered);
                }
                (_, pending) => {
                    let path = pending.path;
                    drop(self.perform(&path, pending.op));
                }
            }
        }
    }

    /// Leave of an operation what a power cut in its midst may leave, not yet durable.
    fn interrupt(&mut self, pending: Pending) {
        let Pending { path, op, .. } = pending;
        match op {
            Op::Write { inode, content, offset, .. } => {
                let _ = self.write(inode, offset, &content.into_bytes(), WriteMode::Buffered);
            }
            Op::Prewrite { inode, from, to, .. } => {
                let _ = self.write_zeros(inode, from..to, WriteMode::Buffered);
            }
            // Nothing of it may have reached the disk, or all.
            op => drop(self.perform(&path, op)),
        }
    }

    fn open(&mut self, path: &Path, options: OpenOptions) -> io::Result<InodeId> {
        let inode = match self.names.get(path) {
            Some(Entry::File(inode)) => *inode,
            Some(Entry::Dir) => return Err(io::Error::from(io::ErrorKind::IsADirectory)),
            None if options.create => {
                self.want_dir_above(path)?;
                self.add_file(path, Inode::default())
            }
            None => return Err(not_found(path)),
        };
        self.inode(inode).is_direct |= options.direct && options.write;
        Ok(inode)
    }

    fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        let ancestors: Vec<&Path> = path.ancestors().filter(|dir| !is_root(dir)).collect();
        for dir in ancestors.into_iter().rev() {
            match self.names.get(dir) {
                Some(Entry::File(_)) => return Err(io::Error::from(io::ErrorKind::NotADirectory)),
                Some(Entry::Dir) => {}
                None => self.names.insert(dir, Entry::Dir),
            }
            self.stable.insert(dir, Entry::Dir);
        }
        Ok(())
    }

    fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        self.want_dir_above(path)?;
        match self.names.get(path) {
            Some(Entry::File(_)) => Err(io::Error::from(io::ErrorKind::AlreadyExists)),
            Some(Entry::Dir) => Ok(()),
            None => {
                self.names.insert(path, Entry::Dir);
                Ok(())
            }
        }
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let is_dir = self.names.get(from) == Some(&Entry::Dir);
        self.rename_unsynced(from, to)?;
        if is_dir && from != to {
            self.stable.move_tree(from, to);
        }
        for path in [from, to] {
            self.sync_dir(path.parent().unwrap_or(Path::new("")))?;
        }
        Ok(())
    }

    fn rename_unsynced(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let source = *self.names.get(from).ok_or_else(|| not_found(from))?;
        self.want_dir_above(to)?;
        match (source, self.names.get(to)) {
            (Entry::File(_), Some(Entry::Dir)) => return Err(io::Error::from(io::ErrorKind::IsADirectory)),
            (Entry::Dir, Some(Entry::File(_))) => {
                return Err(io::Error::from(io::ErrorKind::NotADirectory));
            }
            (Entry::Dir, Some(Entry::Dir)) if self.names.children(to).next().is_some() => {
                return Err(io::Error::from(io::ErrorKind::DirectoryNotEmpty));
            }
            _ => {}
        }
        if from != to {
            self.names.move_tree(from, to);
        }
        Ok(())
    }

    fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        match self.names.get(path) {
            Some(Entry::File(_)) => {
                self.names.remove(path);
                Ok(())
            }
            Some(Entry::Dir) => Err(io::Error::from(io::ErrorKind::IsADirectory)),
            None => Err(not_found(path)),
        }
    }

    fn remove_dir_all(&mut self, path: &Path) -> io::Result<()> {
        match self.names.get(path) {
            Some(Entry::Dir) => {
                self.names.remove_tree(path);
                Ok(())
            }
            Some(Entry::File(_)) => Err(io::Error::from(io::ErrorKind::NotADirectory)),
            None => Err(not_found(path)),
        }
    }

    fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        if !is_root(path) && self.names.get(path) != Some(&Entry::Dir) {
            return Err(not_found(path));
        }
        self.stable.copy_children(&self.names, path);
        Ok(())
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        match self.names.get(path) {
            Some(Entry::File(_)) => return Err(io::Error::from(io::ErrorKind::NotADirectory)),
            None if !is_root(path) => return Err(not_found(path)),
            _ => {}
        }
        let entries = self.names.children(path).map(|(_, name, entry)| DirEntry {
            name: name.to_string_lossy().into_owned(),
            is_dir: entry == Entry::Dir,
            length: match entry {
                Entry::File(inode) => self.inodes[&inode].len() as u64,
                Entry::Dir => 0,
            },
        });
        let mut entries: Vec<DirEntry> = entries.collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn read_file(&self, path: &Path, size_max: u64) -> io::Result<Vec<u8>> {
        match self.names.get(path) {
            Some(Entry::File(inode)) => {
                let content = self.inodes[inode].content();
                if content.len() as u64 > size_max {
                    let text = format!("{} is larger than {size_max} bytes", path.display());
                    return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                }
                Ok(content.to_vec())
            }
            Some(Entry::Dir) => Err(io::Error::from(io::ErrorKind::IsADirectory)),
            None => Err(not_found(path)),
        }
    }

    fn create(&mut self, path: &Path) -> io::Result<InodeId> {
        self.want_dir_above(path)?;
        if self.names.get(path) == Some(&Entry::Dir) {
            return Err(io::Error::from(io::ErrorKind::IsADirectory));
        }
        Ok(self.add_file(path, Inode::default()))
    }

    pub(super) fn space(&self) -> DiskSpace {
        let sizes = self.names.files().map(|inode| self.inodes[&inode].len().next_multiple_of(PAGE_SIZE));
        let used: u64 = sizes.map(|size| size as u64).sum();
        let total = self.capacity.unwrap_or(1 << 50);
        DiskSpace { total, available: total.saturating_sub(used) }
    }

    fn read_into(&mut self, inode: InodeId, offset: u64, target: &mut [u8]) -> usize {
        self.inode(inode).content().read(to_usize(offset), target)
    }

    fn write(&mut self, inode: InodeId, offset: u64, bytes: &[u8], mode: WriteMode) -> io::Result<()> {
        self.want_room(inode, offset + bytes.len() as u64)?;
        self.inode(inode).write(to_usize(offset), bytes, mode);
        Ok(())
    }

    fn write_zeros(&mut self, inode: InodeId, range: Range<u64>, mode: WriteMode) -> io::Result<()> {
        self.want_room(inode, range.end)?;
        self.inode(inode).write_zeros(to_usize(range.start)..to_usize(range.end), mode);
        Ok(())
    }

    /// Refuse to let a file grow to `end` if the disk is full. As on ext4 and XFS, it owns the rest of its last page already.
    fn want_room(&mut self, inode: InodeId, end: u64) -> io::Result<()> {
        let growth = end.saturating_sub(self.inode(inode).len().next_multiple_of(PAGE_SIZE) as u64);
        if self.capacity.is_some() && growth > self.space().available { Err(no_space()) } else { Ok(()) }
    }

    fn inode(&mut self, inode: InodeId) -> &mut Inode {
        self.inodes.get_mut(&inode).expect("inodes go only when no process has them open")
    }

    fn add_file(&mut self, path: &Path, content: Inode) -> InodeId {
        let inode = self.inode_next;
        self.inode_next += 1;
        self.inodes.insert(inode, content);
        self.names.insert(path, Entry::File(inode));
        inode
    }

    fn want_dir_above(&self, path: &Path) -> io::Result<()> {
        match parent_of(path) {
            Some(dir) if self.names.get(dir) != Some(&Entry::Dir) => Err(not_found(dir)),
            _ => Ok(()),
        }
    }

    /// Free files that no name leads to; only when no process has them open.
    pub(super) fn forget_unnamed(&mut self) {
        let named: BTreeSet<InodeId> = self.names.files().chain(self.stable.files()).collect();
        self.inodes.retain(|inode, _| named.contains(inode));
    }

    /// The file at `path`, for tests that look or meddle.
    pub(super) fn file(&mut self, path: &Path) -> Option<&mut Inode> {
        match self.names.get(path) {
            Some(Entry::File(inode)) => self.inodes.get_mut(inode),
            _ => None,
        }
    }

    /// Put a file there, durably, with the directories above it.
    pub(super) fn place_file(&mut self, path: &Path, content: &[u8]) {
        if let Some(dir) = parent_of(path) {
            self.create_dir_all(dir).expect("the test names a directory");
        }
        let inode = self.add_file(path, Inode::settled(content));
        self.stable.insert(path, Entry::File(inode));
    }

    pub(super) fn erase(&mut self, dir: &Path) {
        self.names.remove_tree(dir);
        self.stable.remove_tree(dir);
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let all = self.names.all().filter(|(_, entry)| *entry != Entry::Dir);
        all.map(|(path, _)| path).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

fn length_of_write(op: &Op) -> usize {
    match op {
        Op::Write { content, .. } => content.len(),
        _ => 0,
    }
}

/// The directory that a path stands in, unless that is the root, which always exists.
fn parent_of(path: &Path) -> Option<&Path> {
    path.parent().filter(|dir| !is_root(dir))
}

fn not_found(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{}: not found", path.display()))
}

fn no_space() -> io::Error {
    io::Error::from_raw_os_error(libc::ENOSPC)
}

fn to_usize(value: u64) -> usize {
    usize::try_from(value).expect("simulated files fit into memory")
}
