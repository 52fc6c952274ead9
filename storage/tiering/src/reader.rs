//! Reads for consumers. A read returns what is in memory, and starts the requests for the next one.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use model::Offset;
use runtime::{Clock, Effects};
use storage::{AbortedTxn, ReadLimits};

use crate::blocks::{Slot, Wanted};
use crate::format::{Block, Document, Index, Manifest};
use crate::mutant::{Mutant, planted};
use crate::{Directory, Error, Pointer, Read, Remote, Result};

/// Beyond this, a reader gets nothing until its next attempt.
const SEEKS_MAX: usize = 4_096;

/// Readers get a failure for so long before the request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

const MEMORY_PAUSE: Duration = Duration::from_millis(5);

impl<E: Effects> Remote<E> {
    /// Read the blocks that have `offsets`, which must lie within the pointer's.
    ///
    /// # Errors
    /// The last request for the first block has failed.
    pub fn read(
        self: &Rc<Self>,
        directory: Directory,
        pointer: &Pointer,
        offsets: Range<Offset>,
        limits: ReadLimits,
    ) -> Result<Read> {
        let end = offsets.end;
        let (read, wanted) =
            self.blocks.borrow_mut().read(directory, offsets, limits, self.effects.clock().now())?;
        let (Some(wanted), mut seeks) = (wanted, self.seeks.borrow_mut()) else { return Ok(read) };
        match seeks.get(&(directory, wanted.from)) {
            Some(Some(error)) if wanted.is_awaited => return Err(error.clone()),
            None if seeks.len() < SEEKS_MAX => {
                seeks.insert((directory, wanted.from), None);
                self.effects.spawn(Rc::clone(self).seek(directory, *pointer, wanted, end));
            }
            _ => {}
        }
        Ok(read)
    }

    /// Whether a read at this offset needs no request.
    pub fn is_loaded(&self, directory: Directory, offset: Offset) -> bool {
        self.blocks.borrow_mut().is_loaded(directory, offset)
    }

    /// Free the blocks that have not been read for a minute, and return whether any are left.
    pub fn free_unused(&self) -> bool {
        self.blocks.borrow_mut().free_unused(self.effects.clock().now())
    }

    async fn seek(self: Rc<Self>, directory: Directory, pointer: Pointer, wanted: Wanted, end: Offset) {
        if let Err(error) = self.request_blocks(directory, &pointer, wanted, end).await {
            self.seeks.borrow_mut().insert((directory, wanted.from), Some(error.clone()));
            (self.on_load)(directory, Some(&error));
            self.effects.clock().sleep(RETRY_PAUSE).await;
        }
        self.seeks.borrow_mut().remove(&(directory, wanted.from));
        // A reader may have caught up with a read-ahead that found no memory.
        (self.on_load)(directory, None);
    }

    async fn request_blocks(
        self: &Rc<Self>,
        directory: Directory,
        pointer: &Pointer,
        mut wanted: Wanted,
        end: Offset,
    ) -> Result<()> {
        let (_turn, clock) = (self.lookups.acquire(1).await, self.effects.clock());
        let manifest = self.manifest(directory, pointer).await?;
        while wanted.count > 0 && wanted.from < end {
            let (key, block, aborted) = self.find_block(directory, &manifest, wanted.from).await?;
            while self.blocks.borrow_mut().at(directory, wanted.from).is_none() {
                if self.blocks.borrow_mut().admits(wanted.is_awaited, clock.now()) {
                    let (start, bytes) = (block.offsets.start, block.length as usize);
                    let slot = Slot {
                        start,
                        bytes,
                        aborted,
                        content: None,
                        ahead: wanted.ahead,
                        used_at: clock.now(),
                        is_consumed: false,
                    };
                    self.blocks.borrow_mut().insert(directory, block.offsets.end, slot);
                    self.effects.spawn(Rc::clone(self).fill(directory, key, block.clone()));
                    break;
                }
                clock.sleep(MEMORY_PAUSE).await;
                if !wanted.is_awaited {
                    return Ok(());
                }
            }
            wanted = Wanted { from: block.offsets.end, count: wanted.count - 1, is_awaited: false, ..wanted };
        }
        Ok(())
    }

    /// The block with an offset, the key of its object, and the aborted transactions that overlap it.
    async fn find_block(
        &self,
        directory: Directory,
        manifest: &Manifest,
        offset: Offset,
    ) -> Result<(String, Block, Vec<AbortedTxn>)> {
        let damaged = || Error::Damaged(format!("with offset {offset} in {directory}"));
        let object = self.find_object(directory, manifest, offset, i64::MIN).await?.ok_or_else(damaged)?;
        let index = self.load::<Index>(directory, object.index).await?;
        let block =
            index.after(offset).first().filter(|it| it.offsets.contains(&offset)).ok_or_else(damaged)?;
        let overlapping = index
            .aborted
            .iter()
            .filter(|(_, first, marker, _)| *first < block.offsets.end && *marker >= block.offsets.start);
        let aborted = overlapping.map(|&(producer_id, first_offset, last_offset, last_stable_offset)| {
            AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset }
        });
        Ok((directory.key(object.index.name, Index::KIND), block.clone(), aborted.collect()))
    }

    async fn fill(self: Rc<Self>, directory: Directory, key: String, block: Block) {
        self.traffic.downloads.admit(self.effects.clock(), block.length.into()).await;
        let content = self.download(&key, &block).await;
        if let Some((_, slot)) = self.blocks.borrow_mut().at(directory, block.offsets.start) {
            (slot.content, slot.used_at) = (Some(content.clone()), self.effects.clock().now());
        }
        if let Err(error) = content {
            (self.on_load)(directory, Some(&error));
            self.effects.clock().sleep(RETRY_PAUSE).await;
            self.blocks.borrow_mut().remove(directory, block.offsets.end);
        }
        (self.on_load)(directory, None);
    }

    pub(crate) async fn download(&self, key: &str, block: &Block) -> Result<Bytes> {
        let Block { position, length, checksum, .. } = *block;
        if length == 0 {
            return Ok(Bytes::new());
        }
        let bytes = self.bucket.get(key, position..position.saturating_add(length.into())).await?;
        if planted(Mutant::TrustsBucket) {
            return Ok(bytes);
        }
        let verified = self.compute(move || (crc32c::crc32c(&bytes) == checksum).then_some(bytes)).await?;
        verified.ok_or_else(|| Error::Damaged(key.to_owned()))
    }
}
