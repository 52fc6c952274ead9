//! Copies a range of a log into one object.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use model::{Offset, ProducerId};
use runtime::{Clock, Effects};
use storage::{Log, ReadLimits};

use crate::format::{Block, Document, Index, Object, Place};
use crate::mutant::{Mutant, planted};
use crate::writer::Writer;
use crate::{Directory, Error, Remote, Result};

impl<E: Effects> Remote<E> {
    /// Upload the log's batches among `offsets`, which must be stable, for the manifest with this number.
    pub(crate) async fn upload(
        &self,
        (directory, number): (Directory, u64),
        log: &Rc<Log<E>>,
        offsets: Range<Offset>,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Object> {
        let name = self.new_name(number);
        let mut writer = Writer::new(self, directory.key(name, Index::KIND));
        let mut next = offsets.start.max(log.log_start_offset());
        // If a segment is deleted meanwhile, this list is incomplete, but then the first read fails.
        let mut index = Index { blocks: Vec::new(), aborted: aborted_among(log, next..offsets.end).await? };
        let (mut start, mut position) = (offsets.start, 0);
        while start < offsets.end {
            let limits = ReadLimits { max_bytes: self.layout.block_bytes, min_one: true, up_to: offsets.end };
            let read = log.read_bytes(next, limits).await?;
            // Only compaction leaves offsets without a batch.
            if !is_wanted() || (read.is_empty() && !log.has_gaps()) {
                return Err(Error::Interrupted);
            }
            let rest = start..offsets.end;
            let (block, bytes) = self.compute(move || to_block(&read, rest, position)).await?;
            self.traffic.uploads.admit(self.effects.clock(), block.length.into()).await;
            writer.write(bytes).await?;
            (start, next, position) =
                (block.offsets.end, block.offsets.end, position + u64::from(block.length));
            index.blocks.push(block);
        }
        assert!(index.is_valid(), "the blocks of {} have a gap or an overlap", writer.key);
        let (max_timestamp, key) =
            (index.blocks.iter().map(|it| it.max_timestamp).fold(-1, i64::max), writer.key.clone());
        let encoded = self.compute(move || index.encode(&key)).await?;
        let index = Place { name, position, length: encoded.len() as u64 };
        writer.write(encoded).await?;
        writer.finish().await?;
        let newest_ms = if max_timestamp > 0 { max_timestamp } else { self.effects.clock().unix_ms() };
        Ok(Object { offsets, index, max_timestamp, newest_ms })
    }
}

async fn aborted_among<E: Effects>(
    log: &Rc<Log<E>>,
    offsets: Range<Offset>,
) -> Result<Vec<(ProducerId, Offset, Offset, Offset)>> {
    let (mut all, mut from) = (Vec::new(), offsets.start);
    while from < offsets.end {
        let (some, known_end) = log.aborted_transactions(from, from, offsets.end).await?;
        let new =
            some.into_iter().filter(|it| (from..known_end).contains(&it.first_offset.max(offsets.start)));
        all.extend(new.map(|it| (it.producer_id, it.first_offset, it.last_offset, it.last_stable_offset)));
        from = known_end;
        runtime::yield_now().await;
    }
    if planted(Mutant::OmitsLaterAborts) {
        all.retain(|(_, _, marker, _)| *marker < offsets.end);
    }
    Ok(all)
}

/// The first block of `rest`. It is a copy, so that a slow bucket holds none of the shard's buffers. Batches without records are left
/// out, because several clients mishandle them.
fn to_block(read: &[u8], rest: Range<Offset>, position: u64) -> (Block, Bytes) {
    let (mut bytes, mut offsets, mut max_timestamp) = (Vec::with_capacity(read.len()), rest, -1);
    for batch in model::batches(read).map_while(std::result::Result::ok) {
        offsets.end = batch.next_offset();
        if batch.record_count() > 0 {
            bytes.extend_from_slice(batch.bytes());
            max_timestamp = max_timestamp.max(batch.max_timestamp());
        }
    }
    let length = bytes.len().try_into().expect("a batch has less than 2 GiB");
    (Block { offsets, position, length, checksum: crc32c::crc32c(&bytes), max_timestamp }, bytes.into())
}
