//! Reading the checkpoint files of a data directory. What most of them say can be found out again, at the price of a longer
//! recovery. Where a log begins cannot, nor a replica's view, so these have copies: deleted records must not come back, and
//! acknowledged ones not go.

use std::path::Path;

use runtime::Disk;

use crate::StorageError;
use crate::dir::checkpoint::{Offsets, VIEW_FILE, copy_of, parse_offsets};
use crate::dir::checkpoint_checksum::has_checksum;
use crate::dir::read_optional;

const FILE_BYTES_MAX: u64 = 256 << 20;

/// What a checkpoint file holds, and whether it has to be written anew since it is damaged.
///
/// # Errors
/// [`StorageError::Mismatch`] if it is damaged and so is its copy; [`StorageError::Io`].
pub(crate) async fn read<D: Disk>(disk: &D, dir: &Path, name: &str) -> Result<(Offsets, bool), StorageError> {
    let path = dir.join(name);
    let bytes = read_optional(disk, &path, FILE_BYTES_MAX).await?;
    if let Some(offsets) = bytes.as_deref().and_then(parse_offsets) {
        return Ok((offsets, false));
    }
    let Some(copy_name) = copy_of(name) else {
        // Kafka creates these files empty.
        if bytes.as_ref().is_some_and(|bytes| !bytes.is_empty()) {
            tracing::warn!(file = %path.display(), "damaged checkpoint ignored; recovery will take longer");
        }
        return Ok((Offsets::new(), bytes.is_some()));
    };
    let copy = read_optional(disk, &dir.join(&copy_name), FILE_BYTES_MAX).await?;
    // Behind one that Kafka has written the copy is of another time.
    let is_ours = name == VIEW_FILE || bytes.as_deref().is_none_or(has_checksum);
    match copy.as_deref().and_then(parse_offsets) {
        Some(offsets) if is_ours => {
            tracing::warn!(file = %path.display(), "damaged or missing checkpoint; using its backup copy");
            Ok((offsets, true))
        }
        _ if bytes.is_some() && is_ours => {
            let lost = if name == VIEW_FILE {
                "the leader epochs that these replicas have followed are unknown. Restore one file, or remove both, which may \
                 lose acknowledged records that no other broker has"
            } else {
                "the log start offsets are unknown. Restore one file, or remove both, which brings deleted records back"
            };
            let message = format!("damaged, and so is {copy_name}: {lost}");
            Err(StorageError::Mismatch { path, message })
        }
        _ => {
            if bytes.is_some() {
                tracing::warn!(file = %path.display(), "damaged checkpoint ignored; deleted records may reappear");
            }
            Ok((Offsets::new(), bytes.is_some()))
        }
    }
}
