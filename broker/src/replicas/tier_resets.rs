//! Logs that start at the end of the bucket's copy: those of new replicas, and those of leaders after an unclean election.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use model::Offset;
use replication::AttachAt;
use replication::lane::{LogExtent, PartitionKey};
use runtime::{Clock, Effects};
use storage::{CutCommitted, StorageError, TruncateError};

use super::{Partition, ReplicaManager};
use crate::metadata::PartitionImage;

const RETRY_PAUSE: Duration = Duration::from_millis(250);

impl<E: Effects> ReplicaManager<E> {
    /// Where a follower should start if it has nothing to build on and the bucket spares it a part of the leader's log.
    pub(super) fn tiered_start(
        &self,
        partition: &Partition<E>,
        leader: &LogExtent,
        follower: &LogExtent,
    ) -> Option<Offset> {
        let end = partition.pointer().filter(|_| self.config().skips_tiered_records())?.1.end;
        let starts_over =
            follower.start == follower.end || matches!(leader.attach_at(follower), AttachAt::LogStart(_));
        (starts_over && leader.start < end && end <= leader.end).then_some(end)
    }

    /// Whether this replica must take no role until its log is reset. It would give new records offsets that the bucket already has.
    pub(super) fn awaits_reset(&self, partition: &Partition<E>, image: &PartitionImage) -> bool {
        if let Some((_, pointer)) = partition.pointer()
            && image.leader == self.node
            && !(partition.leads() && partition.leader_epoch() == image.leader_epoch)
            // A damaged log may get its records back.
            && matches!(partition.log.offline(), None | Some(StorageError::Truncating))
            && pointer.supersedes(partition.look_at_replica(|it| it.log_end()), &partition.log.epochs(), image.unclean_epoch)
            && !partition.tier.is_superseded.replace(true)
        {
            self.tasks.tiers.superseded.note(partition.key());
        }
        partition.tier.is_superseded.get()
    }

    /// Reset such logs, until the broker stops.
    pub(crate) async fn reset_superseded_logs(self: Rc<Self>) {
        while !self.is_stopping() {
            join_all(
                self.tasks.tiers.superseded.next().await.into_iter().map(|key| self.reset_superseded(key)),
            )
            .await;
        }
    }

    async fn reset_superseded(self: &Rc<Self>, key: PartitionKey) {
        let Some(partition) = self.hosted(key.topic, key.partition).filter(|it| it.tier.is_superseded.get())
        else {
            return;
        };
        let is_hosted =
            || self.hosted(key.topic, key.partition).is_some_and(|it| Rc::ptr_eq(&it, &partition));
        partition.until_uncut().await;
        if !is_hosted() {
            return;
        }
        self.close(&partition);
        if let Some((_, pointer)) = partition.pointer() {
            let (log_end, start) = (partition.log.log_end_offset(), pointer.floor());
            tracing::warn!(partition = %partition.name, %log_end, %start, "the new leader lacks records that the bucket has; its log continues after them");
            while let Err(error) = partition.log.reset_to(start, CutCommitted::Allow).await {
                tracing::warn!(partition = %partition.name, %error, "cannot reset the log");
                self.effects.clock().sleep(RETRY_PAUSE).await;
                if !matches!(error, TruncateError::Storage(error) if error.may_pass()) {
                    break;
                }
            }
        }
        let topic = self.image().topic_by_id(key.topic).cloned();
        if let Some(topic) = topic.filter(|_| is_hosted() && self.manager_of(&partition).is_some()) {
            self.host(&topic, key.partition, Rc::clone(&partition.log));
        }
    }
}
