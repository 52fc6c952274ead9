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

/// Where a log's copy cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// In a pack, which a new upload of the log replaces.
    Pack,
    /// In its tiered records.
    Tier,
}

/// Verify every record of a point, outside a shard. `progress` gets the size of each piece that is read, and `failed` each log that
/// cannot be restored.
pub async fn verify(
    bucket: &dyn Bucket,
    catalog: &Catalog,
    progress: impl Fn(u64),
    mut failed: impl FnMut(LogId, Part, Error),
) {
    let checks = stream::iter(&catalog.logs).map(async |(id, copy)| {
        verify_packs(bucket, copy, &progress).await.map_err(|error| (*id, Part::Pack, error))?;
        verify_tier(bucket, *id, copy, &progress).await.map_err(|error| (*id, Part::Tier, error))
    });
    let mut checks = std::pin::pin!(checks.buffer_unordered(LOGS_AT_ONCE));
    while let Some(outcome) = checks.next().await {
        outcome.unwrap_or_else(|(id, part, error)| failed(id, part, error));
    }
}

async fn verify_packs(bucket: &dyn Bucket, copy: &LogCopy, progress: &impl Fn(u64)) -> Result<()> {
    let mut frames = Frames::new(bucket, copy.pieces.iter().map(|it| it.place), RANGE_BYTES);
    while let Some(frame) = frames.next().await? {
        progress(frame.len() as u64);
    }
    Ok(())
}

async fn verify_tier(bucket: &dyn Bucket, id: LogId, copy: &LogCopy, progress: &impl Fn(u64)) -> Result<()> {
    let Some((since, pointer)) = copy.tier else { return Ok(()) };
    let directory = Generation::new(id.topic(), since).directory(id.partition());
    let check = async |_, _, objects: &[Object]| {
        for object in objects {
            let mut content = content(bucket, directory, object, pointer.start).await?;
            while let Some(bytes) = content.try_next().await? {
                progress(bytes.len() as u64);
            }
        }
        Ok(())
    };
    for_each_list(bucket, (directory, pointer), check).await
}
