//! A log that copies a partition of another cluster, and its promotion to a log of its own.
//!
//! A mirrored batch keeps everything but its leader epoch. The two clusters hand out the same producer ids, so a promoted log forgets the
//! producers before its promotion offset. Otherwise a new producer's batch could pass for a retry, and be acknowledged but not stored.

use std::rc::Rc;
use std::time::Duration;

use model::{BatchError, LeaderEpoch, Offset, RecordBatch};
use runtime::{Clock, Effects};

use crate::commit::journal;
use crate::compaction::filter::put_gap;
use crate::dir::Checkpoint;
use crate::log::Log;
use crate::log::origin::AppendOrigin;
use crate::{AppendError, StorageError};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl<E: Effects> Log<E> {
    /// Append batches at the offsets that they have, in `epoch`. Missing offsets are filled. No rule of the topic applies.
    ///
    /// # Errors
    /// [`AppendError`] for the first batch that is not stored. Those before it are.
    pub fn append_mirrored(
        self: &Rc<Self>,
        batches: &[u8],
        epoch: LeaderEpoch,
        now_unix_ms: i64,
    ) -> Result<(), AppendError> {
        for batch in model::batches(batches) {
            let batch = batch.and_then(checked).map_err(AppendError::Corrupt)?;
            let (first, last, expected) = (batch.base_offset(), batch.last_offset(), self.log_end_offset());
            if first >= expected {
                self.skip_to(first, epoch, now_unix_ms)?;
                self.store_mirrored(&batch, epoch, now_unix_ms)?;
            } else if batch.record_count() == 0 {
                self.skip_to(batch.next_offset(), epoch, now_unix_ms)?;
            } else {
                return Err(AppendError::UnexpectedOffset { first, last, expected });
            }
        }
        Ok(())
    }

    /// Fill the log with batches without records until it ends at `offset`. Each 2^31 offsets take a segment.
    ///
    /// # Errors
    /// [`AppendError`]; a part of the range may have been filled.
    pub fn skip_to(
        self: &Rc<Self>,
        offset: Offset,
        epoch: LeaderEpoch,
        now_unix_ms: i64,
    ) -> Result<(), AppendError> {
        while self.log_end_offset() < offset {
            let (from, mut gap) = (self.log_end_offset(), Vec::new());
            put_gap(from, i32::try_from(offset.0 - from.0 - 1).unwrap_or(i32::MAX), epoch, -1, &mut gap);
            self.store_mirrored(
                &RecordBatch::parse(&gap).map_err(AppendError::Corrupt)?,
                epoch,
                now_unix_ms,
            )?;
        }
        Ok(())
    }

    fn store_mirrored(
        self: &Rc<Self>,
        batch: &RecordBatch<'_>,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), AppendError> {
        self.check_writable(AppendOrigin::Client)?;
        let stored = self.store_as_is(&mut self.state.borrow_mut(), batch, epoch, &self.config(), now_ms);
        if matches!(stored, Err(AppendError::OverBudget)) {
            journal::empty(&self.shard);
        }
        stored?;
        self.note_appended(1, batch.size(), AppendOrigin::Replication);
        self.cache_only_if_consumed();
        Ok(())
    }

    /// Forget the producers of the batches before `offset`, now and in every recovery. No transaction may span that offset.
    /// Nothing may be appended there while [`Log::is_promotion_pending`].
    pub fn promote_at(self: &Rc<Self>, offset: Offset) {
        if self.shard.dir.checkpoint(Checkpoint::Promoted, &self.tp) >= Some(offset) {
            return;
        }
        self.shard.dir.set_checkpoint(Checkpoint::Promoted, &self.tp, offset);
        let end = self.log_end_offset();
        self.state.borrow_mut().producers.forget_before(offset, end);
        self.is_promotion_pending.set(true);
        let log = Rc::clone(self);
        self.shard.effects.spawn(async move {
            while !log.is_closed() && log.store_promotion().await.is_err() {
                log.shard.effects.clock().sleep(RETRY_PAUSE).await;
            }
        });
    }

    /// Whether the offset of [`Log::promote_at`] is not on stable storage yet.
    pub fn is_promotion_pending(&self) -> bool {
        self.is_promotion_pending.get()
    }

    /// Wait until it is.
    ///
    /// # Errors
    /// The checkpoint cannot be written.
    pub async fn store_promotion(&self) -> Result<(), StorageError> {
        let written = self.shard.dir.write_checkpoints(&self.shard.effects).await;
        written.inspect_err(|error| self.shard.background_error(error))?;
        self.is_promotion_pending.set(false);
        Ok(())
    }
}

fn checked(batch: RecordBatch<'_>) -> Result<RecordBatch<'_>, BatchError> {
    batch.verify_crc()?;
    let offsets = i64::from(batch.last_offset_delta()) + 1;
    let is_valid = offsets > 0
        && batch.base_offset().0.checked_add(offsets).is_some()
        && (0..=offsets).contains(&batch.record_count().into())
        && batch.compression().is_some();
    if is_valid {
        Ok(batch)
    } else {
        Err(BatchError::Inconsistent("its offsets, record count or compression are invalid"))
    }
}
