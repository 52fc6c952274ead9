//! What a coordinator needs of the partition that holds its records.

use std::rc::Rc;

use model::{LeaderEpoch, Offset, Producer, RecordBatch, RecordBatchBuilder, TopicId, TopicPartition};
use runtime::Effects;
use storage::{AppendError, AppendOrigin, ReadError};

use super::coordinator_machine::{LogRecord, WriteError};
use crate::replicas::{Partition, Verified};

/// A partition that this shard leads.
pub trait CoordinatorLog: 'static {
    /// Its name.
    fn name(&self) -> &TopicPartition;

    /// Its topic's id.
    fn topic_id(&self) -> TopicId;

    /// The leader epoch of its last unclean election, if it has had one.
    fn unclean_epoch(&self) -> Option<LeaderEpoch> {
        None
    }

    /// The epoch in which this broker leads it now.
    fn leader_epoch(&self) -> LeaderEpoch;

    /// Call `visit` with every batch of the log, in order.
    ///
    /// # Errors
    /// If anything is damaged or missing, though `visit` may have seen what lies before.
    fn replay(&self, visit: impl FnMut(RecordBatch<'_>)) -> impl Future<Output = Result<(), ReadError>>;

    /// Append records as one batch, decided in `epoch` at the wall-clock time `now_ms`; yield the offset behind them.
    ///
    /// # Errors
    /// Nothing was appended.
    fn append(
        &self,
        records: &[LogRecord],
        transaction: Option<(Producer, Verified)>,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Offset, WriteError>;

    /// Complete when everything below `end` is below the high watermark.
    ///
    /// # Errors
    /// It will never be, or nobody here will learn of it.
    fn committed(&self, end: Offset) -> impl Future<Output = Result<(), WriteError>>;
}

impl<E: Effects> CoordinatorLog for Rc<Partition<E>> {
    fn name(&self) -> &TopicPartition {
        &self.name
    }

    fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    fn unclean_epoch(&self) -> Option<LeaderEpoch> {
        Some(self.look_at_replica(|replica| replica.record().unclean_epoch)).filter(|epoch| epoch.0 > 0)
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        Partition::leader_epoch(self)
    }

    async fn replay(&self, visit: impl FnMut(RecordBatch<'_>)) -> Result<(), ReadError> {
        // A follower can be elected while it truncates its log. The high watermark would never reach the old end.
        self.until_uncut().await;
        // What the last leader has left counts once no other can be elected without it. If this one is deposed, nobody waits for it.
        let _deposed = Partition::committed(self, self.log.log_end_offset()).await;
        let replayed = self.log.replay(self.log.log_start_offset(), visit).await;
        replayed.inspect_err(|error| self.note_failed_read(error))
    }

    fn append(
        &self,
        records: &[LogRecord],
        transaction: Option<(Producer, Verified)>,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Offset, WriteError> {
        if self.is_under_min_isr() {
            return Err(WriteError::Unavailable);
        }
        let first = match transaction {
            None => RecordBatchBuilder::new(self.log.log_end_offset()),
            Some((producer, verified)) if self.admit(producer, verified) => producer.batch(),
            // Its client asks again, and hears what the coordinator says then.
            Some(_) => return Err(WriteError::Unavailable),
        };
        let batch = records
            .iter()
            .fold(first, |batch, record| batch.record(now_ms, Some(&record.key), record.value.as_deref()));
        let appended = Partition::append(self, &batch.build(), AppendOrigin::Coordinator, epoch, now_ms);
        appended.map_err(|error| {
            tracing::warn!(partition = %self.name, %error, "coordinator failed to append to its log");
            write_error(&error)
        })
    }

    async fn committed(&self, end: Offset) -> Result<(), WriteError> {
        Partition::committed(self, end).await.map_err(|_| WriteError::NotLeader)
    }
}

fn write_error(error: &AppendError) -> WriteError {
    match error {
        AppendError::TooLarge { .. } | AppendError::LargerThanSegment { .. } => WriteError::TooLarge,
        AppendError::Storage(_) => WriteError::NotLeader,
        _ => WriteError::Unavailable,
    }
}
