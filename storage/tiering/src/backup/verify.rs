//! Reads all that a restore would read.

use bucket::Bucket;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::catalog::{Catalog, LogCopy, LogId};
use super::frames::Frames;
use super::tiers::{content, for_each_list};
use crate::format::Object;
use crate::{Error, Generation, Result};

const LOGS_AT_ONCE: usize = 4;
const RANGE_BYTES: usize = 2 << 20;

/// Verify every record of a point, outside a shard. `progress` gets the size of each piece that is read, and `failed` each log that
/// cannot be restored.
pub async fn verify(
    bucket: &dyn Bucket,
    catalog: &Catalog,
    progress: impl Fn(u64),
    mut failed: impl FnMut(LogId, Error),
) {
    let checks = stream::iter(&catalog.logs)
        .map(async |(id, copy)| (*id, verify_log(bucket, *id, copy, &progress).await));
    let mut checks = std::pin::pin!(checks.buffer_unordered(LOGS_AT_ONCE));
    while let Some((id, outcome)) = checks.next().await {
        outcome.unwrap_or_else(|error| failed(id, error));
    }
}

async fn verify_log(bucket: &dyn Bucket, id: LogId, copy: &LogCopy, progress: &impl Fn(u64)) -> Result<()> {
    let mut frames = Frames::new(bucket, copy.pieces.iter().map(|it| it.place), RANGE_BYTES);
    while let Some(frame) = frames.next().await? {
        progress(frame.len() as u64);
    }
    let Some((since, pointer)) = copy.tier else { return Ok(()) };
    let directory = Generation::new(id.topic(), since).directory(id.partition());
    let check = async |_, _, objects: &[Object]| {
        for object in objects {
            let mut content = content(bucket, directory, object).await?;
            while let Some(bytes) = content.try_next().await? {
                progress(bytes.len() as u64);
            }
        }
        Ok(())
    };
    for_each_list(bucket, (directory, pointer), check).await
}
