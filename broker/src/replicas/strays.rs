//! Logs that are on this broker's disks and not its to have: their partitions have gone to other brokers, or were deleted, while it was
//! away. They are looked for once, when the broker knows everything that was decided before its registration: an older image may lack
//! what came to count on them later.

use std::rc::Rc;
use std::sync::Arc;

use model::{PartitionId, TopicId, TopicPartition};
use runtime::Effects;
use storage::{LogDir, LogManager, StorageError};

use super::replica_manager::{Hosted, ReplicaManager};
use crate::metadata::CLUSTER_METADATA;

impl<E: Effects> ReplicaManager<E> {
    /// Have the strays of this shard deleted, in their turn among the changes of logs.
    pub(super) async fn delete_strays(self: Rc<Self>) {
        let mut strays: Vec<(TopicId, PartitionId)> = self.hosted.borrow().keys().copied().collect();
        for manager in self.logs.all() {
            self.drop_stale_checkpoints(manager.dir()).await;
            let stored = match manager.dir().stored(&self.effects).await {
                Ok(stored) => stored,
                Err(error) => {
                    tracing::warn!(%error, "cannot list a log directory; logs of partitions that moved away stay in it");
                    continue;
                }
            };
            for tp in stored {
                self.delete_predecessor(manager, &tp).await;
                if let Some(topic_id) = self.stray_topic(manager.dir(), &tp).await {
                    let key = (topic_id, tp.partition);
                    if !self.hosted.borrow().contains_key(&key) {
                        self.set_hosted(key.0, key.1, Some(Hosted::Offline(tp, StorageError::Closed)));
                        strays.push(key);
                    }
                }
            }
        }
        strays.sort_unstable();
        let _stopping = self.add_log_changes(strays).await;
        self.tidy_moves().await;
    }

    /// Delete directories that a single broker has found at its start, with the retries of any other deletion.
    pub(crate) fn finish_deletions(self: &Rc<Self>, emptied: Vec<(TopicId, TopicPartition)>) {
        for (topic_id, tp) in emptied {
            let partition = tp.partition;
            self.set_hosted(topic_id, partition, Some(Hosted::Offline(tp, StorageError::Closed)));
            self.open_again(topic_id, partition);
        }
    }

    /// A replica that has left a full disk can leave its checkpoints behind. A new topic of that name would take them for lost data.
    async fn drop_stale_checkpoints(&self, dir: &Arc<LogDir>) {
        let has_left = |tp: &TopicPartition| {
            let image = self.image();
            let topic = image.topic(&tp.topic).filter(|topic| topic.has_partition(tp.partition));
            &*tp.topic != CLUSTER_METADATA && topic.is_none_or(|topic| self.may_delete(topic, tp.partition))
        };
        if let Err(error) = dir.forget_missing(&self.effects, has_left).await {
            tracing::warn!(%error, "cannot drop the checkpoints of partitions that have left this broker; retrying later");
        }
    }

    /// Delete the log of a removed topic whose successor of the same name is in another directory. Opening the successor does not find it.
    async fn delete_predecessor(&self, manager: &LogManager<E>, tp: &TopicPartition) {
        let (image, dir) = (self.image(), manager.dir());
        let successor = image.topic(&tp.topic).filter(|topic| !self.may_delete(topic, tp.partition));
        let partition = successor.and_then(|topic| topic.partition(tp.partition));
        if self.logs.dirs().are_several()
            && partition.is_some_and(|it| it.directory(self.node) != dir.directory_id())
            && let Ok(Some(topic_id)) = dir.topic_id(&self.effects, tp).await
            && image.was_removed(topic_id)
            && (self.owns)(topic_id, tp.partition)
            && !self.hosted.borrow().contains_key(&(topic_id, tp.partition))
            && let Err(error) = manager.purge_unopened(tp, topic_id, |_| true).await
        {
            tracing::warn!(partition = %tp, %error, "cannot delete the log of a deleted topic; retrying at the next start");
        }
    }

    /// The topic of a partition on disk, if this shard should have no log of it.
    async fn stray_topic(&self, dir: &Arc<LogDir>, tp: &TopicPartition) -> Option<TopicId> {
        let is_in_place = |topic_id| {
            self.image().topic_by_id(topic_id).is_some_and(|topic| !self.may_delete(topic, tp.partition))
        };
        // Without a look at the disk for all that is where it should be. A deleted topic of the same name may have had more partitions.
        if self
            .image()
            .topic(&tp.topic)
            .is_some_and(|it| it.has_partition(tp.partition) && is_in_place(it.id))
        {
            return None;
        }
        let topic_id = dir.topic_id(&self.effects, tp).await.ok().flatten()?;
        let image = self.image();
        let is_known = image.topic_by_id(topic_id).is_some() || image.was_removed(topic_id);
        (is_known && (self.owns)(topic_id, tp.partition) && !is_in_place(topic_id)).then_some(topic_id)
    }
}
