//! What the process keeps for each log directory: its own helper threads, its device, and how it may be written.
//!
//! A disk that hangs blocks every thread that touches it. With separate threads, the other directories keep working.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};

use super::compute::COMPUTE;
use super::device::Device;
use super::helper::{Helper, Lane, Threads};

/// The registered directories. They live as long as the process.
static VOLUMES: RwLock<Vec<(PathBuf, &'static Volume)>> = RwLock::new(Vec::new());

/// For paths outside all registered directories.
static OTHER: Volume = Volume::new();

/// One log directory.
pub(crate) struct Volume {
    /// In the order of [`Lane`].
    helpers: [Helper; 5],
    has_direct_io: AtomicBool,
    device: OnceLock<&'static Device>,
}

impl Volume {
    const fn new() -> Self {
        let helpers = [
            Helper::new("urgent", Threads::Fixed(16)),
            Helper::new("change", Threads::Fixed(8)),
            Helper::new("bulk", Threads::Fixed(2)),
            Helper::new("read", Threads::Fixed(32)),
            Helper::new("write", Threads::Fixed(128)),
        ];
        Self { helpers, has_direct_io: AtomicBool::new(true), device: OnceLock::new() }
    }

    /// Register a directory, or update its entry. Blocks.
    pub(crate) fn register(directory: &Path, has_direct_io: bool) {
        // It may not have been created yet.
        let existing = directory.ancestors().chain([Path::new(".")]).find_map(|path| path.metadata().ok());
        let device = Device::numbered(existing.map_or(0, |metadata| metadata.dev()));
        let mut volumes = VOLUMES.write().unwrap_or_else(PoisonError::into_inner);
        let index = volumes.iter().position(|(known, _)| known == directory).unwrap_or_else(|| {
            volumes.push((directory.to_owned(), Box::leak(Box::new(Self::new()))));
            volumes.len() - 1
        });
        volumes[index].1.has_direct_io.store(has_direct_io, Ordering::Relaxed);
        volumes[index].1.device.get_or_init(|| device);
    }

    /// The innermost registered directory that `path` starts with. Does not touch the disk.
    pub(crate) fn of(path: &Path) -> &'static Self {
        let volumes = VOLUMES.read().unwrap_or_else(PoisonError::into_inner);
        let containing = volumes.iter().filter(|(directory, _)| path.starts_with(directory));
        containing
            .max_by_key(|(directory, _)| directory.as_os_str().len())
            .map_or(&OTHER, |(_, volume)| volume)
    }

    pub(crate) fn has_direct_io(&self) -> bool {
        self.has_direct_io.load(Ordering::Relaxed)
    }

    /// Its device. All paths outside the registered directories count as one.
    pub(super) fn device(&self) -> &'static Device {
        self.device.get_or_init(|| Device::numbered(0))
    }

    pub(crate) const fn helper(&self, lane: Lane) -> &Helper {
        &self.helpers[lane as usize]
    }

    /// Give each pool that this backend uses its first thread.
    pub(crate) fn reserve_threads(backend: crate::Backend) -> std::io::Result<()> {
        let volumes = VOLUMES.read().unwrap_or_else(PoisonError::into_inner);
        let last = if backend == crate::Backend::Epoll { Lane::Write } else { Lane::Bulk };
        let helpers = volumes.iter().flat_map(|&(_, volume)| &volume.helpers[..=last as usize]);
        helpers.chain([&COMPUTE, OTHER.helper(Lane::Urgent)]).try_for_each(Helper::reserve_thread)
    }

    /// Jobs that wait, in all directories.
    pub(crate) fn queued_jobs() -> usize {
        let volumes = VOLUMES.read().unwrap_or_else(PoisonError::into_inner);
        let all = volumes.iter().map(|(_, volume)| *volume).chain([&OTHER]);
        all.flat_map(|volume| &volume.helpers).map(Helper::queue_len).sum()
    }
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume").field("has_direct_io", &self.has_direct_io).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_the_innermost_directory() {
        Volume::register(Path::new("volume-test/a/"), false);
        Volume::register(Path::new("volume-test/a/metadata"), true);
        for (path, direct) in [("a", false), ("a/t-0/0.log", false), ("a/metadata/x", true), ("ab/x", true)] {
            assert_eq!(Volume::of(&Path::new("volume-test").join(path)).has_direct_io(), direct, "{path}");
        }
    }
}
