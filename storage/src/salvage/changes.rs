//! Changes the files of a data directory all together, and keeps those that it replaces.
//!
//! | Step | After an interruption |
//! |---|---|
//! | The new files are written below `repair-staging/new`, and an empty file for each removal below `repair-staging/remove`. | Nothing has changed. |
//! | `repair-staging` is renamed to `repair-pending`. | The broker refuses to start, and the next repair continues. |
//! | Each old file moves to `repair-pending/old`, and the new one takes its place. | The same. |
//! | `repair-pending` is renamed to `damaged-0.HEX-stray`. | It is done. |

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use super::{failed, list};
use crate::StorageError;
use crate::dir::REPAIR_PENDING;

const STAGING: &str = "repair-staging";

pub(super) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), StorageError>;

pub(super) struct Changes {
    dir: PathBuf,
    is_dry_run: bool,
    pub(super) is_empty: bool,
}

impl Changes {
    /// Begin, and remove what an earlier repair has staged.
    pub(super) fn begin(dir: &Path, is_dry_run: bool) -> Result<Self, StorageError> {
        let changes = Self { dir: dir.to_owned(), is_dry_run, is_empty: true };
        changes.discard().map(|()| changes)
    }

    pub(super) fn discard(&self) -> Result<(), StorageError> {
        let staging = self.dir.join(STAGING);
        if self.is_dry_run || !staging.exists() {
            return Ok(());
        }
        fs::remove_dir_all(&staging).map_err(failed("remove", &staging))
    }

    /// Stage the file at `name`, relative to the data directory.
    pub(super) fn put(
        &mut self,
        name: &Path,
        content: &dyn Fn(Sink<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.stage(&Path::new("new").join(name), content)
    }

    /// Stage the removal of a file, if it exists.
    pub(super) fn remove(&mut self, name: &Path) -> Result<(), StorageError> {
        if self.dir.join(name).exists() {
            self.stage(&Path::new("remove").join(name), &|_| Ok(()))
        } else {
            Ok(())
        }
    }

    fn stage(
        &mut self,
        name: &Path,
        content: &dyn Fn(Sink<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.is_empty = false;
        if self.is_dry_run {
            return Ok(());
        }
        let path = self.dir.join(STAGING).join(name);
        let created = create_parent(&self.dir, &path).and_then(|()| File::create(&path));
        let mut file = BufWriter::new(created.map_err(failed("create", &path))?);
        content(&mut |bytes| file.write_all(bytes).map_err(failed("write", &path)))?;
        let written = file.flush().and_then(|()| inherit(&self.dir, &path, 0o666));
        written
            .and_then(|()| file.get_ref().sync_all())
            .and_then(|()| sync_parent(&path))
            .map_err(failed("write", &path))
    }

    /// Make the changes. Returns the directory that has the report and the old files.
    pub(super) fn commit(&mut self, report: &str) -> Result<Option<PathBuf>, StorageError> {
        if self.is_dry_run || self.is_empty {
            return Ok(None);
        }
        self.stage(Path::new("report.txt"), &|sink| sink(report.as_bytes()))?;
        let pending = self.dir.join(REPAIR_PENDING);
        rename(&self.dir.join(STAGING), &pending).map_err(failed("rename", &pending))?;
        finish(&self.dir)
    }
}

/// Make the changes that have been committed, if there are any. Returns the directory that has the old files.
pub(super) fn finish(dir: &Path) -> Result<Option<PathBuf>, StorageError> {
    let pending = dir.join(REPAIR_PENDING);
    if !pending.exists() {
        return Ok(None);
    }
    for kind in ["remove", "new"] {
        for name in files_below(&pending.join(kind), Path::new(""))? {
            let (staged, target, old) =
                (pending.join(kind).join(&name), dir.join(&name), pending.join("old").join(&name));
            if target.exists() && !old.exists() {
                create_parent(dir, &old)
                    .and_then(|()| move_file(&target, &old))
                    .map_err(failed("keep", &target))?;
            }
            if kind == "new" {
                create_parent(dir, &target)
                    .and_then(|()| move_file(&staged, &target))
                    .map_err(failed("replace", &target))?;
            }
        }
    }
    let names = (1_u64..).map(|number| dir.join(format!("damaged-0.{number:032x}-stray")));
    let kept =
        names.into_iter().find(|name| !name.exists()).expect("there are more numbers than directories");
    rename(&pending, &kept).map_err(failed("rename", &pending))?;
    for kind in ["remove", "new"] {
        let _harmless = fs::remove_dir_all(kept.join(kind));
    }
    Ok(Some(kept))
}

fn files_below(root: &Path, relative: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let mut files = Vec::new();
    for name in list(&root.join(relative))?.into_iter().map(|name| relative.join(name)) {
        if root.join(&name).is_dir() { files.extend(files_below(root, &name)?) } else { files.push(name) }
    }
    Ok(files)
}

/// A partition's directory may be a link to another file system.
fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    match rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            let (copy, owner) = (to.with_added_extension("tmp"), fs::metadata(from)?);
            fs::copy(from, &copy)?;
            let _not_permitted = chown(&copy, Some(owner.uid()), Some(owner.gid()));
            File::open(&copy)?.sync_all()?;
            rename(&copy, to)?;
            fs::remove_file(from).and_then(|()| sync_parent(from))
        }
        renamed => renamed,
    }
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).and_then(|()| sync_parent(to)).and_then(|()| sync_parent(from))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn create_parent(dir: &Path, path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.exists()) else { return Ok(()) };
    create_parent(dir, parent)?;
    fs::create_dir(parent)?;
    inherit(dir, parent, 0o777).and_then(|()| sync_parent(parent))
}

/// Give a file the owner and the permissions of the data directory, so that the broker can write what root has repaired.
fn inherit(dir: &Path, path: &Path, mask: u32) -> io::Result<()> {
    let own = fs::metadata(dir)?;
    let _not_permitted = chown(path, Some(own.uid()), Some(own.gid()));
    fs::set_permissions(path, fs::Permissions::from_mode(own.mode() & mask))
}
