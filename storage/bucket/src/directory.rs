//! A shared directory as a bucket. These functions block.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;

/// An unfinished file that has not changed for so long belongs to no running upload.
const ABANDONED_AFTER: Duration = Duration::from_hours(12);

/// Only a request that `writes` creates the directory.
pub(crate) fn open(root: &Path, writes: bool) -> object_store::Result<Arc<dyn ObjectStore>> {
    if !writes && matches!(root.try_exists(), Ok(false)) {
        return Ok(Arc::new(InMemory::new()));
    }
    fs::create_dir_all(root).map_err(|error| object_store::Error::Generic {
        store: "directory",
        source: format!("cannot create {}: {error}", root.display()).into(),
    })?;
    Ok(Arc::new(LocalFileSystem::new_with_prefix(root)?.with_fsync(true).with_automatic_cleanup(true)))
}

/// Delete the files named `KEY#NUMBER` that a killed broker has left below `directory`. The library's listings hide them.
pub(crate) fn delete_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry.file_type().is_ok_and(|it| it.is_dir()) {
            delete_abandoned(&entry.path());
        } else if entry.file_name().as_encoded_bytes().contains(&b'#') && age() > Some(ABANDONED_AFTER) {
            let _the_next_listing_retries = fs::remove_file(entry.path());
        }
    }
}
