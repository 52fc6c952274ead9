//! Reads all objects of a tiered partition, to verify them or to copy them to another prefix.

use std::collections::BTreeSet;

use bucket::Bucket;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use model::Offset;
use runtime::Effects;

use crate::documents::fetch;
use crate::format::{Document, Index, Manifest, Object, Page, Place};
use crate::writer::Writer;
use crate::{Directory, Pointer, Remote, Result};

/// The blocks that are requested at a time.
const AHEAD: usize = 8;

/// A verified document, its key and its stored bytes.
async fn read<D: Document>(
    bucket: &dyn Bucket,
    directory: Directory,
    place: Place,
) -> Result<(D, String, Bytes)> {
    let key = directory.key(place.name, D::KIND);
    let bytes = fetch(bucket, &key, place).await?;
    Ok((D::decode(&bytes, &key)?, key, bytes))
}

/// Visit each page and the manifest that a pointer names, with the live objects that it lists.
pub(super) async fn for_each_list(
    bucket: &dyn Bucket,
    (directory, pointer): (Directory, Pointer),
    mut visit: impl AsyncFnMut(String, Bytes, &[Object]) -> Result<()>,
) -> Result<()> {
    let Some(place) = pointer.manifest else { return Ok(()) };
    let (manifest, key, bytes) = read::<Manifest>(bucket, directory, place).await?;
    for entry in &manifest.pages {
        let (page, key, bytes) = read::<Page>(bucket, directory, entry.place).await?;
        visit(key, bytes, page.after(manifest.start)).await?;
    }
    visit(key, bytes, manifest.recent.after(manifest.start)).await
}

/// The bytes of an object, in order. Those of records from `start` on are verified.
pub(super) async fn content(
    bucket: &dyn Bucket,
    directory: Directory,
    object: &Object,
    start: Offset,
) -> Result<impl Stream<Item = Result<Bytes>> + Unpin> {
    let (index, key, stored_index) = read::<Index>(bucket, directory, object.index).await?;
    let blocks = stream::iter(index.blocks.into_iter().filter(|it| it.length > 0)).map(move |block| {
        let (request, key) = (
            bucket.get(&key, block.position..block.position.saturating_add(block.length.into())),
            key.clone(),
        );
        async move {
            let bytes = request.await?;
            let is_deleted = block.offsets.end <= start && bytes.len() == block.length as usize;
            if is_deleted || crc32c::crc32c(&bytes) == block.checksum {
                Ok(bytes)
            } else {
                Err(block.damaged(&key))
            }
        }
    });
    Ok(blocks.buffered(AHEAD).chain(stream::iter([Ok(stored_index)])))
}

impl<E: Effects> Remote<E> {
    /// Store under this prefix all that a pointer names and that only the fallback of its bucket has.
    ///
    /// # Errors
    /// A request has failed, or an object is damaged.
    pub async fn copy_tier(&self, directory: Directory, pointer: Pointer) -> Result<()> {
        let (bucket, mut present) = (&*self.bucket, BTreeSet::new());
        let _turn = self.jobs.acquire(1).await;
        let mut listing = bucket.list(&directory.to_string());
        while let Some(keys) = listing.try_next().await? {
            present.extend(keys);
        }
        let copy = async |key: String, bytes: Bytes, objects: &[Object]| {
            for object in objects {
                let mut writer = Writer::new(self, directory.key(object.index.name, Index::KIND));
                if !present.contains(&writer.key) {
                    let mut content = content(bucket, directory, object, pointer.start).await?;
                    while let Some(bytes) = content.try_next().await? {
                        self.traffic.uploads.admit(self.effects.clock(), bytes.len() as u64).await;
                        writer.write(bytes).await?;
                    }
                    writer.finish().await?;
                }
            }
            if !present.contains(&key) {
                bucket.put(&key, vec![bytes]).await?;
            }
            Ok(())
        };
        for_each_list(bucket, (directory, pointer), copy).await
    }
}
