//! The real file system. Every call runs on a helper thread.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Error, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::device::Turn;
use super::dir_sync::sync_dir;
use super::fd::check;
use super::file::{UringFile, context};
use super::helper::Lane;
use super::mounts::may_have_mounts;
use super::volume::Volume;
use crate::effects::{DirContent, DirEntry, Disk, DiskSpace, NewDir, OpenOptions, if_there};
use crate::io_schedule::{IoClass, PIECE_BYTES};

/// Entries of a directory up to which what is below it is synced file by file.
const SYNCED_ONE_BY_ONE_MAX: usize = 64;

/// With more files than this in its subdirectories, a directory is synced with its file system too.
const FILES_SYNCED_ONE_BY_ONE_MAX: usize = 512;

/// The file system as a shard sees it.
#[derive(Debug, Clone)]
pub struct UringDisk {
    class: Option<IoClass>,
}

impl UringDisk {
    pub(super) const fn new() -> Self {
        Self { class: None }
    }

    /// Wait for the turn of a change below `path` that counts as so many bytes, if there is a class.
    async fn turn(&self, path: &Path, bytes: u64) -> Option<Turn<'static>> {
        let class = self.class?;
        Volume::of(path).device().turn(&context().ok()?.reactor, class, bytes, false).await
    }
}

/// Add what was tried, and with which path, to an error.
fn explain(what: &str, path: &Path) -> impl FnOnce(Error) -> Error {
    let context = format!("cannot {what} {}", path.display());
    move |error| Error::new(kind_of(&error), PathError { context, error })
}

/// The kind of an error, with one for a lack of descriptors, for which `std` has none that can be named.
fn kind_of(error: &Error) -> ErrorKind {
    match error.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => ErrorKind::ResourceBusy,
        _ => error.kind(),
    }
}

/// An error of the file system with its path; the cause stays reachable.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {error}")]
struct PathError {
    context: String,
    #[source]
    error: Error,
}

async fn on_helper<T: Send + 'static>(
    lane: Lane,
    what: &'static str,
    path: &Path,
    job: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (helper, path) = (Volume::of(path).helper(lane), path.to_owned());
    helper.run(move || job(&path).map_err(explain(what, &path))).await
}

/// As [`on_helper`] for a job that changes nothing, and need not run once its caller has given up.
async fn read_on_helper<T: Send + 'static>(
    what: &'static str,
    path: &Path,
    job: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (helper, path) = (Volume::of(path).helper(Lane::Urgent), path.to_owned());
    helper.run_cancellable(move || job(&path).map_err(explain(what, &path))).await
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn open(path: &Path, options: OpenOptions) -> io::Result<UringFile> {
    if options.direct && !Volume::of(path).has_direct_io() {
        return Err(Error::new(ErrorKind::Unsupported, "direct I/O is not available in this directory"));
    }
    let direct = if options.direct { libc::O_DIRECT } else { 0 };
    let open = |flags| {
        fs::OpenOptions::new()
            .read(true)
            .write(options.write || options.create)
            .create(options.create)
            .truncate(false)
            .custom_flags(direct | flags)
            .open(path)
    };
    // To note when a file was read is to change it: a read would wait for the journal of the file system.
    let file = match open(libc::O_NOATIME) {
        // That is for the file's owner.
        Err(error) if error.raw_os_error() == Some(libc::EPERM) => open(0)?,
        opened => opened?,
    };
    Ok(UringFile::new(file, path, options.direct))
}

fn create_dir_all(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let above = parent(path);
    if above != path {
        create_dir_all(above)?;
    }
    create_dir(path)?;
    sync_dir(above)
}

fn create_dir(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists || !path.is_dir() => Err(error),
        _ => Ok(()),
    }
}

fn list_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let looked_at = entry.file_type().and_then(|kind| match () {
            // A data directory may have very many, whose length nobody asks for.
            () if kind.is_dir() => Ok((true, 0)),
            // It may lead nowhere.
            () if kind.is_symlink() => {
                Ok(fs::metadata(entry.path()).map_or((false, 0), |found| (found.is_dir(), found.len())))
            }
            () => Ok((false, entry.metadata()?.len())),
        });
        let (is_dir, length) = match looked_at {
            Ok(found) => found,
            // It was removed since the directory was read.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let name = entry.file_name().to_string_lossy().into_owned();
        entries.push(DirEntry { name, is_dir, length });
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

fn read_dir(
    path: &Path,
    choose: impl FnOnce(&[DirEntry]) -> Vec<String>,
    size_max: u64,
) -> io::Result<DirContent> {
    let entries = list_dir(path)?;
    let mut files = BTreeMap::new();
    for name in choose(&entries) {
        let content = if_there(read_file(&path.join(&name), size_max))?;
        files.extend(content.map(|content| (name, content)));
    }
    Ok(DirContent { entries, files })
}

fn read_file(path: &Path, size_max: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    fs::File::open(path)?.take(size_max.saturating_add(1)).read_to_end(&mut content)?;
    if content.len() as u64 > size_max {
        return Err(Error::new(ErrorKind::InvalidData, format!("larger than {size_max} bytes")));
    }
    Ok(content)
}

fn write_within(path: &Path, position: u64, content: &[u8]) -> io::Result<bool> {
    let file = fs::OpenOptions::new().write(true).open(path)?;
    if file.metadata()?.len() < position {
        return Ok(false);
    }
    file.write_all_at(content, position)?;
    Ok(true)
}

fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut name = path.file_name().ok_or(ErrorKind::InvalidInput)?.to_owned();
    name.push(".tmp");
    let temporary = path.with_file_name(name);
    let replace = || {
        let mut file = fs::File::create(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    // A full disk has no room for what is left of it.
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    sync_dir(parent(path))
}

/// One commit of the file system instead of one for each file, if there are many. That writes what others have on the file system,
/// too, which may be more than a few files are worth.
fn sync_below(path: &Path) -> io::Result<()> {
    let are_few = fs::read_dir(path)?.nth(SYNCED_ONE_BY_ONE_MAX).is_none() && has_few_files(path)?;
    if are_few && sync_each_below(path)? {
        return Ok(());
    }
    let synced = sync_file_systems(path);
    // An error may be of somebody else's file; those of ours are told again here.
    if synced.is_err() && sync_each_below(path)? { Ok(()) } else { synced }
}

/// Whether the directories in `path` hold few files. A few partitions may have thousands of segments.
fn has_few_files(path: &Path) -> io::Result<bool> {
    let files = fs::read_dir(path)?.flatten().filter_map(|entry| fs::read_dir(entry.path()).ok()).flatten();
    Ok(files.take(FILES_SYNCED_ONE_BY_ONE_MAX + 1).count() <= FILES_SYNCED_ONE_BY_ONE_MAX)
}

/// Say whether that was all: a disk's `lost+found` is for root, and a damaged file is for whoever needs it.
///
/// # Errors
/// One was opened and could not be synced.
fn sync_each_below(path: &Path) -> io::Result<bool> {
    let Ok(entries) = fs::read_dir(path) else { return Ok(false) };
    let mut all = true;
    for entry in entries {
        let Ok((path, kind)) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?))) else {
            all = false;
            continue;
        };
        if kind.is_dir() {
            all &= sync_each_below(&path)?;
        } else if kind.is_file() {
            match fs::File::open(&path) {
                Ok(file) => file.sync_all()?,
                Err(_) => all = false,
            }
        } else {
            // What a link leads to is synced with its file system.
            all = false;
        }
    }
    sync_dir(path)?;
    Ok(all)
}

/// Sync the file system of a directory, and those of the directories in it: one may be mounted there, or stand behind a link.
fn sync_file_systems(path: &Path) -> io::Result<()> {
    file_systems(path)?.values().try_for_each(|dir| sync_file_system(dir))
}

/// A directory of each, by device.
fn file_systems(path: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut found = BTreeMap::from([(fs::metadata(path)?.dev(), path.to_owned())]);
    let may_have_mounts = may_have_mounts(path);
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !may_have_mounts && entry.file_type().is_ok_and(|kind| !kind.is_symlink()) {
            continue;
        }
        let below = entry.path();
        // One that cannot be opened has nothing of ours.
        if let Ok(kind) = fs::metadata(&below)
            && kind.is_dir()
            && !found.contains_key(&kind.dev())
            && fs::File::open(&below).is_ok()
        {
            found.insert(kind.dev(), below);
        }
    }
    Ok(found)
}

fn sync_file_system(path: &Path) -> io::Result<()> {
    let dir = fs::File::open(path)?;
    // SAFETY: the descriptor is open; no memory is passed.
    check(unsafe { libc::syncfs(dir.as_raw_fd()) })?;
    // One that finds nothing to write may leave the device's cache alone, and so does XFS when a directory is synced, but not when
    // a file is.
    let is_file = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_file());
    let mut files = fs::read_dir(path)?.flatten().filter(is_file);
    files.find_map(|entry| fs::File::open(entry.path()).ok()).unwrap_or(dir).sync_all()
}

/// One commit of the file system, or a few, instead of several for each directory: what is to be done is done for all
/// before the first sync, which then mostly does it for the others too.
fn create_dirs(above: &Path, dirs: &[NewDir]) -> io::Result<()> {
    for dir in dirs {
        create_dir(&dir.path)?;
    }
    sync_dir(above)?;
    let mut written = Vec::new();
    for dir in dirs {
        for (name, content) in &dir.files {
            let path = dir.path.join(name);
            if content.is_empty() {
                fs::OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
                continue;
            }
            let temporary = dir.path.join(format!("{name}.tmp"));
            let mut file = fs::File::create(&temporary)?;
            file.write_all(content)?;
            start_writing(&file);
            written.push((file, temporary, path));
        }
    }
    for (file, ..) in &written {
        file.sync_all()?;
    }
    for (_, temporary, path) in &written {
        fs::rename(temporary, path)?;
    }
    dirs.iter().try_for_each(|dir| sync_dir(&dir.path))
}

/// Have the kernel begin to write a file, so that a later sync has less to do and share its commit.
fn start_writing(file: &fs::File) {
    // SAFETY: the descriptor is open; no memory is passed. An error comes back from the sync.
    let _hint = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(parent(to))?;
    if parent(from) == parent(to) { Ok(()) } else { sync_dir(parent(from)) }
}

/// Room on the file system that holds `path`.
pub(crate) fn space(path: &Path) -> io::Result<DiskSpace> {
    use std::ffi::CString;
    use std::os::unix::ffi::OsStrExt;
    let name = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: zeros are a valid statvfs, which is plain numbers.
    let mut stat: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the name ends with a zero byte, and `stat` is valid for a write.
    check(unsafe { libc::statvfs(name.as_ptr(), &raw mut stat) })?;
    Ok(DiskSpace { total: stat.f_blocks * stat.f_frsize, available: stat.f_bavail * stat.f_frsize })
}

impl Disk for UringDisk {
    type File = UringFile;

    fn in_class(&self, class: IoClass) -> Self {
        Self { class: Some(class) }
    }

    fn has_recent_commits(&self, path: &Path) -> bool {
        Volume::of(path).device().has_recent_commits()
    }

    fn background_bytes(&self, path: &Path) -> u64 {
        Volume::of(path).device().background_bytes.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn limit_background(&self, path: &Path, bytes_per_s: Option<u64>) {
        Volume::of(path).device().limit_background(bytes_per_s);
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> io::Result<UringFile> {
        let job = move |path: &Path| open(path, options);
        if options.create {
            on_helper(Lane::Urgent, "open", path, job).await
        } else {
            read_on_helper("open", path, job).await
        }
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        on_helper(Lane::Change, "create directory", path, create_dir_all).await
    }

    async fn create_dir(&self, path: &Path) -> io::Result<()> {
        on_helper(Lane::Change, "create directory", path, create_dir).await
    }

    async fn create_dirs(&self, parent: &Path, dirs: Vec<NewDir>) -> io::Result<()> {
        on_helper(Lane::Change, "create partitions in", parent, move |parent| create_dirs(parent, &dirs))
            .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let to = to.to_owned();
        on_helper(Lane::Change, "rename", from, move |from| rename(from, &to)).await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let _turn = self.turn(path, PIECE_BYTES).await;
        on_helper(Lane::Bulk, "remove", path, |path| fs::remove_file(path)).await
    }

    async fn shrink_file(&self, path: &Path, bytes: u64) -> io::Result<bool> {
        let _turn = self.turn(path, PIECE_BYTES).await;
        on_helper(Lane::Bulk, "shrink", path, move |path| {
            let file = fs::OpenOptions::new().write(true).open(path)?;
            let length = file.metadata()?.len();
            if length <= bytes {
                return Ok(false);
            }
            file.set_len(length - bytes)?;
            Ok(true)
        })
        .await
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let _turn = self.turn(path, PIECE_BYTES).await;
        on_helper(Lane::Bulk, "remove directory", path, |path| fs::remove_dir_all(path)).await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        on_helper(Lane::Urgent, "sync directory", path, sync_dir).await
    }

    async fn sync_below(&self, path: &Path) -> io::Result<()> {
        on_helper(Lane::Change, "sync the contents of", path, sync_below).await
    }

    async fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        read_on_helper("list directory", path, list_dir).await
    }

    async fn read_file(&self, path: &Path, size_max: u64) -> io::Result<Vec<u8>> {
        read_on_helper("read", path, move |path| read_file(path, size_max)).await
    }

    async fn read_dir(
        &self,
        path: &Path,
        choose: impl FnOnce(&[DirEntry]) -> Vec<String> + Send + 'static,
        size_max: u64,
    ) -> io::Result<DirContent> {
        read_on_helper("read directory", path, move |path| read_dir(path, choose, size_max)).await
    }

    async fn write_within(&self, path: &Path, position: u64, content: Vec<u8>) -> io::Result<bool> {
        on_helper(Lane::Urgent, "write", path, move |path| write_within(path, position, &content)).await
    }

    async fn write_file(&self, path: &Path, content: Vec<u8>) -> io::Result<()> {
        let _turn = self.turn(path, content.len() as u64).await;
        on_helper(Lane::Change, "write", path, move |path| write_file(path, &content)).await
    }

    async fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        read_on_helper("find the free space of", path, space).await
    }

    fn display(&self, path: &Path) -> PathBuf {
        std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_says_what_links_lead_to() {
        let root = std::env::temp_dir().join(format!("millrace-links-{}", std::process::id()));
        fs::create_dir_all(root.join("dir")).unwrap();
        fs::write(root.join("file"), b"four").unwrap();
        for to in ["dir", "file", "nowhere"] {
            std::os::unix::fs::symlink(root.join(to), root.join(format!("to-{to}"))).unwrap();
        }
        let found = list_dir(&root).unwrap();
        fs::remove_dir_all(&root).unwrap();
        let found = |name: &str| found.iter().find(|entry| entry.name == name).unwrap().clone();
        assert!(found("to-dir").is_dir, "a partition may stand behind a link");
        assert_eq!((found("to-file").is_dir, found("to-file").length), (false, 4));
        assert_eq!((found("to-nowhere").is_dir, found("to-nowhere").length), (false, 0));
    }

    #[test]
    fn what_stands_on_another_file_system_is_synced_there() {
        let root = std::env::temp_dir().join(format!("millrace-file-systems-{}", std::process::id()));
        let link = root.join("topic-1");
        fs::create_dir_all(root.join("topic-0")).unwrap();
        fs::write(root.join("file"), b"x").unwrap();
        assert_eq!(file_systems(&root).unwrap().into_values().collect::<Vec<_>>(), [&*root]);
        sync_file_systems(&root).unwrap();
        std::os::unix::fs::symlink("/proc", &link).unwrap();
        let found = file_systems(&root).unwrap();
        let reached = sync_each_below(&root).unwrap();
        fs::remove_dir_all(&root).unwrap();
        assert_eq!(found.len(), 2);
        assert!(found.into_values().any(|dir| dir == link));
        assert!(!reached, "one by one");
    }

    #[test]
    fn many_files_in_one_subdirectory_are_not_few() {
        let root = std::env::temp_dir().join(format!("millrace-few-files-{}", std::process::id()));
        fs::create_dir_all(root.join("t-0")).unwrap();
        for number in 0..FILES_SYNCED_ONE_BY_ONE_MAX {
            fs::write(root.join(format!("t-0/{number}.log")), b"").unwrap();
        }
        assert!(has_few_files(&root).unwrap());
        fs::write(root.join("t-0/last.log"), b"").unwrap();
        assert!(!has_few_files(&root).unwrap());
        fs::remove_dir_all(&root).unwrap();
    }
}
