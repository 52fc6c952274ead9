//! Reads the batches at scattered offsets: neighbors in one read, the others concurrently.

use std::ops::Range;
use std::pin::pin;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use model::{Offset, RecordBatch};
use runtime::Effects;

use crate::log::Log;
use crate::log::read::READ_SLACK;
use crate::{ReadError, ReadLimits};

/// Reading this many unwanted bytes is cheaper than a second read.
const GAP_BYTES_MAX: u64 = 32 << 10;

/// The size of one read, unless a batch is larger. With its slack it fits a buffer of 1 MiB.
const READ_BYTES_MAX: u64 = 960 << 10;

/// A store makes several such calls at once. Small reads bypass the I/O scheduler, so commits wait behind all of them.
const READS_AT_ONCE: usize = 4;

impl<E: Effects> Log<E> {
    /// Copies of the batches that hold `offsets`, which ascend. Each part has whole batches. The result ends early after about `max_bytes`
    /// have been read, or at an error.
    ///
    /// # Errors
    /// [`ReadError`] if nothing could be read.
    pub async fn read_scattered(&self, offsets: &[Offset], max_bytes: u64) -> Result<Vec<Bytes>, ReadError> {
        let (mut groups, mut rest, mut total) = (Vec::new(), offsets, 0);
        while !rest.is_empty() && total < max_bytes {
            let (count, bytes) = self.next_group(rest).await?;
            groups.push((&rest[..count], bytes));
            (rest, total) = (&rest[count..], total + bytes);
        }
        let reads = stream::iter(groups).map(|(offsets, bytes)| self.read_group(offsets, bytes));
        let (mut reads, mut parts) = (pin!(reads.buffered(READS_AT_ONCE)), Vec::new());
        while let Some(read) = reads.next().await {
            match read {
                Ok(part) => parts.extend(Some(part).filter(|part| !part.is_empty())),
                Err(error) if parts.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(parts)
    }

    /// How many of the first offsets are read together, and the bytes that they span.
    async fn next_group(&self, offsets: &[Offset]) -> Result<(usize, u64), ReadError> {
        self.check_range(offsets[0])?;
        let Some((_, segment)) = self.state.borrow().floor(offsets[0]) else { return Ok((1, GAP_BYTES_MAX)) };
        // The read reports the error, unless the segment has only been replaced.
        let _loaded = self.load_indexes(&segment).await;
        let state = segment.state.borrow();
        let Some(indexes) = &state.indexes else { return Ok((1, GAP_BYTES_MAX)) };
        let Range { start, mut end } = indexes.offsets.around(offsets[0], state.size);
        let mut count = 1;
        for &offset in offsets[1..].iter().take_while(|offset| **offset < state.next_offset) {
            let next = indexes.offsets.around(offset, state.size);
            if next.end > end && (next.start > end + GAP_BYTES_MAX || next.end > start + READ_BYTES_MAX) {
                break;
            }
            (count, end) = (count + 1, next.end);
        }
        Ok((count, end.saturating_sub(start)))
    }

    /// The batch that holds all `offsets`, if it is large and indexed. The index has last offsets, so an ordinary read also takes the batch before.
    async fn read_indexed(&self, offsets: &[Offset]) -> Option<Bytes> {
        let (_, segment) = self.state.borrow().floor(offsets[0])?;
        let (last, bytes) =
            segment.state.borrow().indexes.as_ref()?.offsets.ceiling(offsets[0], segment.size())?;
        let max_bytes = bytes
            .checked_sub(READ_SLACK)
            .filter(|_| offsets.last() <= Some(&last) && bytes <= READ_BYTES_MAX)?;
        let limits = ReadLimits {
            max_bytes: usize::try_from(max_bytes).ok()?,
            min_one: true,
            up_to: self.log_end_offset(),
        };
        // The ordinary read reports an error that concerns these offsets.
        let read = self.read_bytes(last, limits).await.ok()?;
        let batch = RecordBatch::parse(&read).ok().filter(|batch| batch.base_offset() <= offsets[0])?;
        Some(Bytes::copy_from_slice(batch.bytes()))
    }

    /// The batches are copied, so that a caller who keeps one does not hold a buffer of the pool.
    async fn read_group(&self, mut offsets: &[Offset], bytes: u64) -> Result<Bytes, ReadError> {
        if let Some(batch) = self.read_indexed(offsets).await {
            return Ok(batch);
        }
        let max_bytes = usize::try_from(bytes.min(READ_BYTES_MAX)).unwrap_or(usize::MAX);
        let mut copy = Vec::new();
        while let Some(&from) = offsets.first() {
            let read = self
                .read_bytes(from, ReadLimits { max_bytes, min_one: true, up_to: self.log_end_offset() })
                .await?;
            let mut wanted = Vec::new();
            for batch in model::batches(&read).map_while(Result::ok) {
                let held = offsets.partition_point(|offset| *offset < batch.next_offset());
                wanted.extend((held > 0).then(|| batch.bytes()));
                offsets = &offsets[held..];
            }
            if wanted.is_empty() {
                break;
            }
            copy.reserve_exact(wanted.iter().map(|batch| batch.len()).sum());
            wanted.into_iter().for_each(|batch| copy.extend_from_slice(batch));
        }
        Ok(copy.into())
    }
}
