//! Copies producer state to a replica whose log starts empty at an offset above zero.
//!
//! A replica learns of producers from the batches that it copies. Batches that were deleted before it started copying are known
//! only to the leader's producer state. Without them the replica, once it leads, would append a retried batch a second time and
//! accept a fenced producer.
//!
//! | bytes | field |
//! |---|---|
//! | 4 | length of the next field, big-endian |
//! | that many | the content of a `.snapshot` file |
//! | rest | the content of a `.batches` file |

use std::rc::Rc;

use bytes::{Buf, BufMut, Bytes};
use model::Offset;
use runtime::{Clock, Effects};

use crate::StorageError;
use crate::log::Log;
use crate::producer::snapshot::{SnapshotFiles, decode, encode};
use crate::producer::state::ProducerState;

/// Chunks of the producer table that are processed before other tasks of the shard get a turn.
const CHUNKS_AT_ONCE: usize = 16;

impl<E: Effects> Log<E> {
    /// Encode the producer state that a replica cannot learn from the batches at and after `start`; `None` if there is none.
    pub async fn export_producers(&self, start: Offset) -> Option<Bytes> {
        let (known, mut before) = (self.state.borrow().producers.freeze(), ProducerState::default());
        for (number, chunk) in known.producers.chunks().enumerate() {
            if number % CHUNKS_AT_ONCE == CHUNKS_AT_ONCE - 1 {
                runtime::yield_now().await;
            }
            for (id, entry) in chunk.iter().filter_map(|(id, entry)| Some((*id, entry.before(start)?))) {
                before.producers.get_or_insert_with(id, || entry);
            }
        }
        let SnapshotFiles { snapshot, batches } = encode(&before).await;
        let batches = batches?;
        let mut exported = Vec::with_capacity(4 + snapshot.len() + batches.len());
        exported.put_u32(u32::try_from(snapshot.len()).ok()?);
        exported.extend_from_slice(&snapshot);
        exported.extend_from_slice(&batches);
        Some(exported.into())
    }

    /// Add the producers from [`Log::export_producers`] that this log does not know; durable when this returns. Does nothing unless
    /// the log's last segment starts at `start` and is empty.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if `exported` is damaged; another [`StorageError`] if the snapshot cannot be written.
    pub async fn import_producers(
        self: &Rc<Self>,
        start: Offset,
        exported: &[u8],
    ) -> Result<(), StorageError> {
        let imported = parse(exported).ok_or_else(|| StorageError::Corrupt {
            path: self.dir.to_path_buf(),
            position: 0,
            offset: start,
            message: "the producer state received from the leader is damaged".to_owned(),
        })?;
        let _permit = self.maintenance.acquire(1).await;
        if let Some(error) = self.offline() {
            return Err(error);
        }
        let is_empty = || self.active().base == start && self.log_end_offset() == start;
        if !is_empty() {
            return Ok(());
        }
        let now_ms = self.shard.effects.clock().unix_ms();
        let expiration_ms = self.shard.options().producer_id_expiration_ms;
        let mut merged = self.state.borrow().producers.freeze();
        let known = merged.len();
        for (id, entry) in imported.producers.iter() {
            if !entry.is_expired(now_ms, expiration_ms) {
                merged.producers.get_or_insert_with(*id, || *entry);
            }
        }
        if merged.len() == known {
            return Ok(());
        }
        // Sealing the previous segment writes a snapshot with the same name, so it has to come first.
        self.seal_and_checkpoint().await?;
        // Disk before memory: after a failure the next attempt must still find these producers missing.
        self.write_snapshot(start, &merged).await?;
        if is_empty() {
            self.state.borrow_mut().producers.load(merged, now_ms, expiration_ms);
        }
        Ok(())
    }
}

fn parse(mut exported: &[u8]) -> Option<ProducerState> {
    let length = usize::try_from(exported.try_get_u32().ok()?).ok()?;
    let (snapshot, batches) = exported.split_at_checked(length)?;
    decode(snapshot, Some(batches))
}
