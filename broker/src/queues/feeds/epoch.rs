//! Keeps the leader epoch in which a feed's cursor was last known to be valid.
//!
//! The stored form of a feed has no field for it. So it is the cursor of a *companion*: a feed without records, whose partition index is the
//! complement of the real one. Every release stores that, and drops it with its topic or queue.

use model::LeaderEpoch;
use queue_types::{FeedBatch, FeedCommand, FeedKey, FeedTarget, TopicOutcome, TopicPartition};
use runtime::Effects;

use super::{FeedClient, PROBE};
use crate::queues::gateway::QueueError;

pub(super) const fn is_companion(key: FeedKey) -> bool {
    key.partition.index < 0
}

impl<E: Effects> FeedClient<E> {
    pub(super) async fn epoch(&self) -> Result<Option<LeaderEpoch>, QueueError> {
        self.epoch_after(PROBE).await
    }

    /// Replace the stored epoch if it is `from`, and return the one that is stored afterwards. A feed without one gets `to`.
    pub(super) async fn replace_epoch(
        &self,
        from: LeaderEpoch,
        to: LeaderEpoch,
    ) -> Result<Option<LeaderEpoch>, QueueError> {
        let [from, to] = [from, to].map(|epoch| u64::try_from(epoch.0).unwrap_or(0));
        let batch =
            FeedBatch { from, to, target: FeedTarget::Topic("".into()), unix_ms: 0, records: Vec::new() };
        self.epoch_after(FeedCommand::Append(batch)).await
    }

    async fn epoch_after(&self, command: FeedCommand) -> Result<Option<LeaderEpoch>, QueueError> {
        let partition = TopicPartition { index: !self.key.partition.index, ..self.key.partition };
        Ok(match self.call_for(FeedKey { partition, ..self.key }, command).await? {
            TopicOutcome::Feed(status) => status.cursor.try_into().ok().map(LeaderEpoch),
            _ => None,
        })
    }
}
