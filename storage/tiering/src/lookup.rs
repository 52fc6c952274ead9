//! Finds timestamps and leader epochs in the bucket.

use std::ops::Range;

use model::{LeaderEpoch, Offset};
use runtime::Effects;
use storage::{TimestampOffset, first_at_timestamp};

use crate::format::{Document, Index};
use crate::{Directory, Pointer, Remote, Result};

impl<E: Effects> Remote<E> {
    /// The first record among `offsets` whose timestamp is at least `timestamp`.
    ///
    /// # Errors
    /// A request has failed.
    pub async fn offset_for_timestamp(
        &self,
        directory: Directory,
        pointer: &Pointer,
        offsets: Range<Offset>,
        timestamp: i64,
    ) -> Result<Option<TimestampOffset>> {
        let _turn = self.lookups.acquire(1).await;
        let (manifest, mut from) = (self.manifest(directory, pointer).await?, offsets.start);
        while let Some(object) = self
            .find_object(directory, &manifest, from, timestamp)
            .await?
            .filter(|it| it.offsets.start < offsets.end)
        {
            let index = self.load::<Index>(directory, object.index).await?;
            for block in index.after(from).iter().filter(|it| it.max_timestamp >= timestamp) {
                let bytes = self.download_block(directory.key(object.index.name, Index::KIND), block).await?;
                let search = move || {
                    let batches = model::batches(&bytes).map_while(std::result::Result::ok);
                    let mut candidates =
                        batches.filter(|it| it.next_offset() > from && it.max_timestamp() >= timestamp);
                    candidates
                        .find_map(|it| first_at_timestamp(&bytes.slice_ref(it.bytes()), timestamp, from))
                };
                if let Some(found) = self.compute(search).await? {
                    return Ok((found.offset < offsets.end).then_some(found));
                }
            }
            from = object.offsets.end;
        }
        Ok(None)
    }

    /// The largest epoch up to `epoch` and its end, as OffsetForLeaderEpoch returns them. `epoch` must be below the pointer's last.
    ///
    /// # Errors
    /// The manifest cannot be read.
    pub async fn end_offset_for_epoch(
        &self,
        directory: Directory,
        pointer: &Pointer,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset)> {
        let _turn = self.lookups.acquire(1).await;
        let epochs = &self.manifest(directory, pointer).await?.epochs;
        let (earlier, later) = epochs.split_at(epochs.partition_point(|it| it.0 <= epoch));
        let end = later.first().map_or(pointer.end, |it| it.1);
        Ok((earlier.last().filter(|_| end > pointer.start).map_or(epoch, |it| it.0), end.max(pointer.start)))
    }
}
