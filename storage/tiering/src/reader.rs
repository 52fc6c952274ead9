//! Reads for consumers. A read returns what is in memory, and starts the requests for the next one.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use model::Offset;
use runtime::{Clock, Effects};
use storage::{AbortedTxn, ReadLimits};

use crate::blocks::{RANGE_BLOCKS, Slot, Wanted};
use crate::format::{Block, Document, Index, Manifest};
use crate::mutant::{Mutant, planted};
use crate::{Directory, Error, Pointer, Read, Remote, Result};

/// Beyond this, a reader gets nothing until its next attempt.
const SEEKS_MAX: usize = 4_096;

/// Readers get a failure for so long before the request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

const MEMORY_PAUSE: Duration = Duration::from_millis(5);

/// Adjacent blocks of one object, which have their slots and wait for one request.
#[derive(Default)]
struct Run {
    key: String,
    blocks: Vec<Block>,
}

impl Run {
    fn bytes(&self) -> u64 {
        self.blocks.iter().map(|it| u64::from(it.length)).sum()
    }

    fn can_take(&self, key: &str, block: &Block, block_bytes: usize) -> bool {
        self.key == key
            && self
                .blocks
                .first()
                .is_some_and(|it| it.position.checked_add(self.bytes()) == Some(block.position))
            && self.blocks.len() < RANGE_BLOCKS
            && self.bytes() + u64::from(block.length) <= (RANGE_BLOCKS * block_bytes) as u64
    }
}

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
        let mut run = Run::default();
        let outcome = self.request_blocks(directory, &pointer, wanted, end, &mut run).await;
        self.request(directory, &mut run);
        if let Err(error) = outcome {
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
        run: &mut Run,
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
                    if !run.can_take(&key, &block, self.layout.block_bytes) {
                        self.request(directory, run);
                        run.key = key;
                    }
                    run.blocks.push(block.clone());
                    if wanted.is_awaited {
                        self.request(directory, run);
                    }
                    break;
                }
                self.request(directory, run);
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

    fn request(self: &Rc<Self>, directory: Directory, run: &mut Run) {
        if !run.blocks.is_empty() {
            self.effects.spawn(Rc::clone(self).fill(directory, std::mem::take(run)));
        }
    }

    async fn fill(self: Rc<Self>, directory: Directory, run: Run) {
        let clock = self.effects.clock();
        self.traffic.downloads.admit(clock, run.bytes()).await;
        let contents = self.download(&run).await.unwrap_or_else(|error| vec![Err(error); run.blocks.len()]);
        let mut failed = Vec::new();
        for (block, content) in run.blocks.iter().zip(contents) {
            failed.extend(content.as_ref().err().map(|error| (block.offsets.end, error.clone())));
            if let Some((_, slot)) = self.blocks.borrow_mut().at(directory, block.offsets.start) {
                (slot.content, slot.used_at) = (Some(content), clock.now());
            }
        }
        if let Some((_, error)) = failed.first() {
            (self.on_load)(directory, Some(error));
            clock.sleep(RETRY_PAUSE).await;
            failed.iter().for_each(|(end, _)| self.blocks.borrow_mut().remove(directory, *end));
        }
        (self.on_load)(directory, None);
    }

    pub(crate) async fn download_block(&self, key: String, block: &Block) -> Result<Bytes> {
        self.download(&Run { key, blocks: vec![block.clone()] }).await?.remove(0)
    }

    /// The verified content of each block.
    async fn download(&self, run: &Run) -> Result<Vec<Result<Bytes>>> {
        let (key, blocks, start) = (run.key.clone(), run.blocks.clone(), run.blocks[0].position);
        let mut rest = match run.bytes() {
            0 => Bytes::new(),
            length => self.bucket.get(&key, start..start.saturating_add(length)).await?,
        };
        let is_trusted = planted(Mutant::TrustsBucket);
        self.compute(move || {
            let verify = |block: &Block| {
                let bytes = rest.split_to(rest.len().min(block.length as usize));
                if crc32c::crc32c(&bytes) != block.checksum && !is_trusted {
                    return Err(block.damaged(&key));
                }
                // A copy, so that each block's memory is freed with it.
                Ok(if blocks.len() > 1 { Bytes::copy_from_slice(&bytes) } else { bytes })
            };
            blocks.iter().map(verify).collect()
        })
        .await
    }
}
