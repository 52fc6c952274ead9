//! A file in each log directory that holds disk space, and is deleted when the disk has none left.
//!
//! The reserve limits only this broker's writes, so another program can still fill the disk. Every way to free space starts with a write:
//! a metadata record, a checkpoint or a snapshot. The ballast makes those possible.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Disk, Effects, File, OpenOptions};

use crate::config::BrokerConfig;
use crate::shard::services::ShardServices;

const FILE_NAME: &str = ".millrace_ballast";

/// The ballast is this fraction of `millrace.disk.reserve.bytes`, in whole mebibytes and up to a limit.
const RESERVE_SHARE: u64 = 8;
const BYTES_MAX: u64 = 64 << 20;

/// It is deleted when less than this is free. A smaller ballast is not worth creating.
const EXHAUSTED_BYTES: u64 = 2 << 20;

const INTERVAL: Duration = Duration::from_millis(250);

/// Delete the ballast on disks without free space. Call it before the start writes anything.
pub(super) async fn release_at_start<E: Effects>(effects: &E, config: &BrokerConfig) {
    for dir in config.log_dirs().iter().map(AsRef::as_ref).chain([config.metadata_log_dir()]) {
        if effects.disk().space(dir).await.is_ok_and(|space| space.available < EXHAUSTED_BYTES) {
            release(effects, dir).await;
        }
    }
}

/// Keep a ballast in each directory that has space for it, until the broker stops. Run on shard 0.
pub(super) async fn keep<E: Effects>(services: Rc<ShardServices<E>>) {
    // Whether each directory's ballast was last created or deleted.
    let mut is_held = BTreeMap::new();
    while !services.stopping() {
        for manager in services.logs.all() {
            let (dir, stats) = (manager.dir().path(), manager.stats());
            let bytes = (stats.disk_reserve_bytes / RESERVE_SHARE).min(BYTES_MAX) >> 20 << 20;
            let has_space = stats.disk_available_bytes > stats.disk_reserve_bytes.saturating_add(4 * bytes);
            let id = manager.dir().directory_id();
            if stats.disk_available_bytes < EXHAUSTED_BYTES {
                if is_held.insert(id, false) != Some(false) {
                    release(&services.effects, dir).await;
                }
            } else if has_space
                && bytes >= EXHAUSTED_BYTES
                && !stats.failed
                && is_held.insert(id, true) != Some(true)
                && let Err(error) = create(&services.effects, dir, bytes).await
            {
                tracing::warn!(path = %dir.display(), %error, "cannot create the ballast file");
            }
        }
        services.effects.clock().sleep(INTERVAL).await;
    }
}

async fn create<E: Effects>(effects: &E, dir: &Path, bytes: u64) -> io::Result<()> {
    let options = OpenOptions { write: true, create: true, direct: false };
    let file = effects.disk().open(&dir.join(FILE_NAME), options).await?;
    match file.length().await? {
        length if length == bytes => Ok(()),
        length if length > bytes => file.truncate(bytes).await,
        _ => file.allocate(0, bytes).await,
    }
}

async fn release<E: Effects>(effects: &E, dir: &Path) {
    match effects.disk().remove_file(&dir.join(FILE_NAME)).await {
        Ok(()) => tracing::warn!(
            path = %dir.display(),
            "the disk has no free space left; deleted the ballast file, so that topics, records and queues can still be deleted"
        ),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(path = %dir.display(), %error, "cannot delete the ballast file"),
    }
}
