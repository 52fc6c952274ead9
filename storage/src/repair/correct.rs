//! The last resort when no replica has a batch intact: one flipped bit follows from the batch's checksum, and a wrong leader epoch from the
//! log's list of epochs.

use std::ops::Range;

use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::{Effects, IoClass};

use super::walk::{Walk, intact};
use crate::StorageError;
use crate::log::Log;
use crate::log::damage::{Boundary, is_damage};
use crate::records::bits::{CORRECTED_BYTES_MAX, correct_batch};
use crate::segment::tail::to_u64;

/// The leader epoch follows a batch's base offset and length.
const EPOCH_BYTES: Range<usize> = RecordBatch::LOG_OVERHEAD..RecordBatch::LOG_OVERHEAD + 4;

impl<E: Effects> Log<E> {
    /// The damaged batch at the start of `wanted`, if only its leader epoch was wrong, or with `corrects_bits` one other bit.
    pub(super) async fn corrected(
        &self,
        wanted: Range<Offset>,
        corrects_bits: bool,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        if !corrects_bits && !self.knows_all_epochs() {
            return Ok(None);
        }
        match self.correct(wanted, corrects_bits).await {
            Err(error) if is_damage(&error) => Ok(None),
            corrected => corrected,
        }
    }

    async fn correct(
        &self,
        wanted: Range<Offset>,
        corrects_bits: bool,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let Some((_, segment)) = self.state.borrow().floor(wanted.start) else { return Ok(None) };
        let mut walk = Walk::open(self, &segment, IoClass::CatchUp).await?;
        if self.offline().is_some() {
            // Recovery has stopped at the damage.
            walk.end = Boundary { position: walk.file_length(), offset: wanted.end };
        }
        walk.seek(self.position_near(&segment, wanted.start).await).await?;
        while walk.place.offset < wanted.start {
            match walk.next().await {
                Ok(Some(_)) => {}
                Ok(None) => return Ok(None),
                Err(StorageError::Corrupt { .. }) => walk.place = walk.after_damage().await?,
                Err(error) => return Err(error),
            }
        }
        let position = walk.place.position;
        let mut batch = intact(walk.batch(position).await)?.unwrap_or_default().to_vec();
        let fits = |it: RecordBatch<'_>| it.base_offset() == wanted.start && it.next_offset() <= wanted.end;
        if let Some(epoch) =
            RecordBatch::parse(&batch).ok().filter(|it| fits(*it)).and_then(|it| self.listed_epoch(&it))
        {
            batch[EPOCH_BYTES].copy_from_slice(&epoch.0.to_be_bytes());
            tracing::warn!(partition = %self.tp, offset = %wanted.start, "corrected the leader epoch of a batch from the log's list of epochs");
            return Ok(Some(batch));
        }
        let header = walk.bytes(position, to_u64(RecordBatch::HEADER_SIZE)).await?;
        let Ok(size @ ..=CORRECTED_BYTES_MAX) = RecordBatch::peek_size(&header) else { return Ok(None) };
        let mut batch = walk.bytes(position, to_u64(size)).await?.to_vec();
        if !corrects_bits || !correct_batch(&mut batch) || !RecordBatch::parse(&batch).is_ok_and(fits) {
            return Ok(None);
        }
        tracing::warn!(partition = %self.tp, offset = %wanted.start, "corrected a flipped bit from the checksum of its batch");
        Ok(Some(batch))
    }

    /// The list of an offline log ends at its damage, and Kafka's may differ from its batches.
    fn knows_all_epochs(&self) -> bool {
        self.offline().is_none() && !self.damage.may_be_of_kafka.get()
    }

    /// The right epoch of a batch that is intact, but has an epoch that the log has never reached.
    fn listed_epoch(&self, batch: &RecordBatch<'_>) -> Option<LeaderEpoch> {
        let is_wrong = self.knows_all_epochs() && self.check_epoch(batch).is_err();
        let epochs = &self.state.borrow().epochs;
        let is_impossible = batch.leader_epoch().0 < 0 || Some(batch.leader_epoch()) > epochs.latest();
        epochs.epoch_of(batch.base_offset()..batch.next_offset()).filter(|_| is_wrong && is_impossible)
    }
}
