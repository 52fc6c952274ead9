//! A directory for files that are never synced, and that no start reads.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use runtime::{Disk, Effects, OpenOptions};
use storage::LogManager;

use crate::shard::services::ShardServices;

/// It is created with its first file, on the disk that has the most free space.
pub(super) struct Scratch<E: Effects> {
    effects: E,
    manager: Rc<LogManager<E>>,
    /// Named like a deleted partition, so that the next start removes it.
    directory: PathBuf,
    has_directory: Cell<bool>,
}

impl<E: Effects> Scratch<E> {
    /// `None` if no log directory works.
    pub(super) fn new(shard: &ShardServices<E>) -> Option<Self> {
        let working = shard.logs.all().iter().filter(|manager| !manager.stats().failed);
        let manager = Rc::clone(working.max_by_key(|manager| manager.stats().disk_available_bytes)?);
        let name = format!("__queue_scratch-{}.{:032x}-delete", shard.index, shard.effects.random());
        let directory = manager.dir().path().join(name);
        Some(Self { effects: shard.effects.clone(), manager, directory, has_directory: Cell::new(false) })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether the disk can take this much and is still not nearly full.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        !self.manager.is_short_after(bytes)
    }

    pub(super) async fn write(&self, number: u64, content: Vec<u8>) -> io::Result<()> {
        let (disk, path) = (self.effects.disk(), self.path(number));
        if !self.has_directory.get() {
            disk.create_dir(&self.directory).await?;
            self.has_directory.set(true);
        }
        drop(disk.open(&path, OpenOptions { write: true, create: true, direct: false }).await?);
        self.manager.note_space_used(content.len() as u64);
        if let Err(error) = disk.write_within(&path, 0, content).await {
            let _removed_at_the_next_start = disk.remove_file(&path).await;
            return Err(error);
        }
        Ok(())
    }

    pub(super) async fn read(&self, number: u64) -> io::Result<Vec<u8>> {
        self.effects.disk().read_file(&self.path(number), u32::MAX.into()).await
    }

    /// Delete these files in the background.
    pub(super) fn discard(&self, numbers: impl IntoIterator<Item = u64>) {
        let paths = Vec::from_iter(numbers.into_iter().map(|number| self.path(number)));
        if !paths.is_empty() {
            let disk = self.effects.disk().clone();
            self.effects.spawn(async move {
                for path in paths {
                    let _removed_at_the_next_start = disk.remove_file(&path).await;
                }
            });
        }
    }

    /// Delete all files.
    pub(super) async fn remove(&self) {
        if self.has_directory.get() {
            let _removed_at_the_next_start = self.effects.disk().remove_dir_all(&self.directory).await;
        }
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:020}.scratch"))
    }
}
