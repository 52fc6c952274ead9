//! The names of a file system, directory by directory.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::ops::Bound;
use std::path::{Path, PathBuf};

use super::op::InodeId;

/// What a name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    Dir,
    File(InodeId),
}

type Dir = BTreeMap<OsString, Entry>;

/// All names. There may be some below a directory that has none itself.
#[derive(Debug, Clone, Default)]
pub(super) struct Names {
    /// What stands in each directory that has something.
    dirs: BTreeMap<PathBuf, Dir>,
}

impl Names {
    pub(super) fn get(&self, path: &Path) -> Option<&Entry> {
        self.dirs.get(path.parent()?)?.get(path.file_name()?)
    }

    pub(super) fn insert(&mut self, path: &Path, entry: Entry) {
        let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { return };
        match self.dirs.get_mut(dir) {
            Some(names) => names.insert(name.to_owned(), entry),
            None => self.dirs.entry(dir.to_owned()).or_default().insert(name.to_owned(), entry),
        };
    }

    /// Remove a name; what is below it stays.
    pub(super) fn remove(&mut self, path: &Path) {
        let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { return };
        if let Some(names) = self.dirs.get_mut(dir) {
            names.remove(name);
            if names.is_empty() {
                self.dirs.remove(dir);
            }
        }
    }

    /// Remove a name and all below it.
    pub(super) fn remove_tree(&mut self, path: &Path) {
        self.remove(path);
        self.take_below(path);
    }

    /// Give a name and all below it another place, instead of what is there.
    pub(super) fn move_tree(&mut self, from: &Path, to: &Path) {
        self.remove_tree(to);
        let entry = self.get(from).copied();
        self.remove(from);
        for (dir, names) in self.take_below(from) {
            let rest = dir.strip_prefix(from).expect("it stands below");
            self.dirs.insert(if is_root(rest) { to.to_owned() } else { to.join(rest) }, names);
        }
        if let Some(entry) = entry {
            self.insert(to, entry);
        }
    }

    /// What stands in a directory.
    pub(super) fn children<'a>(
        &'a self,
        dir: &'a Path,
    ) -> impl Iterator<Item = (&'a Path, &'a OsStr, Entry)> + 'a {
        spellings(dir)
            .filter_map(|dir| self.dirs.get_key_value(dir))
            .flat_map(|(dir, names)| names.iter().map(|(name, entry)| (&**dir, &**name, *entry)))
    }

    /// Have in a directory what `other` has there; what is below a name goes with it.
    pub(super) fn copy_children(&mut self, other: &Self, dir: &Path) {
        let none = Dir::new();
        for dir in spellings(dir) {
            let (own, wanted) = (self.dirs.get(dir).unwrap_or(&none), other.dirs.get(dir).unwrap_or(&none));
            // One pass over both, because a directory can have thousands of segments and is synced for each.
            let (mut own, mut gone, mut new) = (own.iter().peekable(), Vec::new(), Vec::new());
            for (name, entry) in wanted {
                let mut old = None;
                while old.is_none()
                    && let Some((own_name, own_entry)) = own.next_if(|it| it.0 <= name)
                {
                    if own_name == name { old = Some(own_entry) } else { gone.push(dir.join(own_name)) }
                }
                new.extend((old != Some(entry)).then_some((name, entry)));
            }
            gone.extend(own.map(|(name, _)| dir.join(name)));
            gone.iter().for_each(|path| self.remove_tree(path));
            new.into_iter().for_each(|(name, entry)| self.insert(&dir.join(name), *entry));
        }
    }

    /// All names with what they stand for, by directory.
    pub(super) fn all(&self) -> impl Iterator<Item = (PathBuf, Entry)> {
        self.dirs.iter().flat_map(|(dir, names)| names.iter().map(|(name, entry)| (dir.join(name), *entry)))
    }

    /// The files, as often as they have a name.
    pub(super) fn files(&self) -> impl Iterator<Item = InodeId> {
        self.dirs.values().flat_map(BTreeMap::values).filter_map(|entry| match entry {
            Entry::File(inode) => Some(*inode),
            Entry::Dir => None,
        })
    }

    /// Take out what stands in a directory and in those below it.
    fn take_below(&mut self, path: &Path) -> Vec<(PathBuf, Dir)> {
        let from = self.dirs.range::<Path, _>((Bound::Included(path), Bound::Unbounded));
        let below: Vec<PathBuf> =
            from.map(|(dir, _)| dir).take_while(|dir| dir.starts_with(path)).cloned().collect();
        below.into_iter().filter_map(|dir| self.dirs.remove_entry(&dir)).collect()
    }
}

/// The paths that mean the same directory.
fn spellings(dir: &Path) -> impl Iterator<Item = &Path> {
    let roots = ["", "/", "."].map(Path::new);
    roots.into_iter().filter(move |_| is_root(dir)).chain((!is_root(dir)).then_some(dir))
}

/// Whether a path is the directory that always exists.
pub(super) fn is_root(path: &Path) -> bool {
    path.as_os_str().is_empty() || path == Path::new("/") || path == Path::new(".")
}
