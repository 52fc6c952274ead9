//! Partitions whose logs have yet to follow the metadata: one image after the other, in order, behind the image itself.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use model::{DirectoryId, NodeId, PartitionId, TopicId};
use replication::lane::PartitionKey;
use runtime::Effects;
use runtime::sync::oneshot;
use storage::StorageError;

use super::replica_manager::{Hosted, ReplicaManager};
use crate::metadata::TopicImage;

/// Logs opened or deleted at the same time by one shard.
pub(super) const LOG_CHANGES_MAX: usize = 32;

/// Deleted logs that the checkpoints forget in one step.
const FORGOTTEN_AT_ONCE: usize = 10_000;

/// Changes that wait for those before them; the controller bounds how many there are.
#[derive(Default)]
pub(super) struct LogChanges {
    waiting: RefCell<VecDeque<Waiting>>,
    running: Cell<bool>,
    /// Damaged or outdated logs that other replicas can do without.
    replaced: RefCell<BTreeSet<(TopicId, PartitionId)>>,
    /// Outdated logs that are kept while their partitions have no leader.
    pub(super) spared: RefCell<BTreeSet<PartitionKey>>,
    /// Damaged logs that cannot be repaired in place, each with a broker whose replica was found intact.
    pub(super) intact_sources: RefCell<BTreeMap<PartitionKey, NodeId>>,
}

/// Partitions, and who hears when their logs are in line.
type Waiting = (Vec<(TopicId, PartitionId)>, oneshot::Sender<()>);

impl LogChanges {
    fn next(&self) -> Option<Waiting> {
        self.waiting.borrow_mut().pop_front()
    }

    /// Have the next change of a partition replace its log with an empty one; return whether that is new.
    pub(super) fn mark_replaced(&self, key: PartitionKey) -> bool {
        self.replaced.borrow_mut().insert((key.topic, key.partition))
    }

    /// Whether the log of a partition awaits its replacement.
    pub(super) fn is_replaced(&self, key: PartitionKey) -> bool {
        self.replaced.borrow().contains(&(key.topic, key.partition))
    }
}

enum LogChange {
    Open {
        topic: Arc<TopicImage>,
        partition: PartitionId,
    },
    Delete {
        topic_id: TopicId,
        partition: PartitionId,
    },
    /// What the metadata names takes its place: an empty one, or one in another directory.
    Replace {
        topic: Arc<TopicImage>,
        partition: PartitionId,
    },
    /// It could not be opened, and is not to be any more.
    Forget {
        topic_id: TopicId,
        partition: PartitionId,
    },
}

impl<E: Effects> ReplicaManager<E> {
    /// Queue partitions whose logs are to be brought in line with the image of that moment or a later one. The receiver hears
    /// when that is done, or that it will not be because the broker stops.
    pub(super) fn add_log_changes(
        self: &Rc<Self>,
        partitions: Vec<(TopicId, PartitionId)>,
    ) -> oneshot::Receiver<()> {
        let changes = &self.log_changes;
        let (sender, receiver) = oneshot::channel();
        changes.waiting.borrow_mut().push_back((partitions, sender));
        if !changes.running.replace(true) {
            self.effects.spawn(Rc::clone(self).change_logs());
        }
        receiver
    }

    /// Complete when the changes of logs that are queued now have been made.
    pub(crate) async fn log_changes_done(self: &Rc<Self>) {
        let _stopping = self.add_log_changes(Vec::new()).await;
    }

    /// Have an empty log take the place of a damaged one, of which nothing acknowledged depends.
    pub(super) fn replace_log(self: &Rc<Self>, key: PartitionKey) {
        if self.log_changes.mark_replaced(key) {
            drop(self.add_log_changes(vec![(key.topic, key.partition)]));
        }
    }

    async fn change_logs(self: Rc<Self>) {
        while let Some((partitions, done)) = self.log_changes.next() {
            // The next start makes up for what is left out.
            if !self.is_stopping() {
                self.futile_move_ended().await;
                self.align(partitions).await;
                let _gone = done.send(());
            }
        }
        self.log_changes.running.set(false);
    }

    /// Open and delete logs as the image has it.
    async fn align(self: &Rc<Self>, partitions: Vec<(TopicId, PartitionId)>) {
        self.open_deferred(&partitions).await;
        let image = self.image();
        let change = |(topic_id, id): (TopicId, PartitionId)| match image.topic_by_id(topic_id) {
            Some(topic) => self.log_change(topic, id),
            None => Some(LogChange::Delete { topic_id, partition: id }),
        };
        let work: Vec<LogChange> = partitions.into_iter().filter_map(change).collect();
        self.forget_deleted(&work).await;
        stream::iter(work).for_each_concurrent(LOG_CHANGES_MAX, |change| self.change_log(change)).await;
    }

    /// What the checkpoints say of the logs of deleted topics is dropped together, some at a time. Not so of a replica that has been moved
    /// away: it may be moved back before its turn.
    async fn forget_deleted(&self, work: &[LogChange]) {
        let image = self.image();
        let deleted = work.iter().filter_map(|change| match change {
            LogChange::Delete { topic_id, partition } if image.topic_by_id(*topic_id).is_none() => {
                self.hosted(*topic_id, *partition)
            }
            _ => None,
        });
        let logs: Vec<_> = deleted.map(|partition| Rc::clone(&partition.log)).collect();
        for some in logs.chunks(FORGOTTEN_AT_ONCE) {
            // Each deletion tells what goes wrong.
            let _told = self.logs.forget_checkpoints(some).await;
        }
    }

    /// The change that is due. Only a deletion goes ahead during a move, which queues the partition again when it ends.
    fn log_change(&self, topic: &Arc<TopicImage>, id: PartitionId) -> Option<LogChange> {
        let is_moving = self.moves.is_running(PartitionKey { topic: topic.id, partition: id });
        self.needed_change(topic, id)
            .filter(|change| !is_moving || matches!(change, LogChange::Delete { .. }))
    }

    /// Whether a replacement that has waited for its turn is still due.
    fn is_due_for_replacement(&self, topic_id: TopicId, id: PartitionId) -> bool {
        let change = self.image().topic_by_id(topic_id).and_then(|topic| self.log_change(topic, id));
        matches!(change, Some(LogChange::Replace { .. }))
    }

    fn needed_change(&self, topic: &Arc<TopicImage>, id: PartitionId) -> Option<LogChange> {
        let is_wanted = self.is_wanted(topic, id);
        let open = LogChange::Open { topic: Arc::clone(topic), partition: id };
        let delete = LogChange::Delete { topic_id: topic.id, partition: id };
        match self.hosted.borrow().get(&(topic.id, id)) {
            None => is_wanted.then_some(open),
            Some(Hosted::Online(it))
                if !self.may_lag()
                    && self.is_misplaced(it)
                    && !self.counts_on(it.key(), it.log.log_dir().directory_id()) =>
            {
                Some(LogChange::Replace { topic: Arc::clone(topic), partition: id })
            }
            Some(_) if self.may_delete(topic, id) => Some(delete),
            Some(Hosted::Offline(..)) if !is_wanted => {
                Some(LogChange::Forget { topic_id: topic.id, partition: id })
            }
            Some(_) if is_wanted && self.log_changes.replaced.borrow().contains(&(topic.id, id)) => {
                Some(LogChange::Replace { topic: Arc::clone(topic), partition: id })
            }
            // Another directory has taken the place of its own.
            Some(Hosted::Offline(_, StorageError::NoDirectory { .. })) if self.has_directory(topic, id) => {
                Some(open)
            }
            // One that was only found on disk has not been tried yet.
            Some(Hosted::Offline(_, StorageError::Closed)) => Some(open),
            Some(Hosted::Offline(..)) => self.reopening.waits(topic.id, id).then_some(open),
            // Its role has changed already. The log stays until nothing acknowledged depends on it.
            Some(Hosted::Online(_)) => None,
        }
    }

    /// One of the directories that take partitions.
    #[must_use]
    pub fn working_directory(&self) -> Option<DirectoryId> {
        self.logs.dirs().working().next().map(|dir| dir.directory_id())
    }

    fn has_directory(&self, topic: &TopicImage, id: PartitionId) -> bool {
        let directory = topic.partition(id).map(|partition| partition.directory(self.node));
        self.logs.dirs().working().any(|dir| Some(dir.directory_id()) == directory)
    }

    async fn change_log(self: &Rc<Self>, change: LogChange) {
        if self.is_stopping() {
            return;
        }
        match change {
            LogChange::Open { topic, partition } => self.open_partition(&topic, partition).await,
            LogChange::Delete { topic_id, partition } => {
                // It may have been moved back while it has waited for its turn, and be counted on again.
                if self.image().topic_by_id(topic_id).is_none_or(|topic| self.may_delete(topic, partition)) {
                    let _reported = self.delete_log(topic_id, partition).await;
                }
            }
            LogChange::Replace { topic, partition } if !self.is_due_for_replacement(topic.id, partition) => {}
            LogChange::Replace { topic, partition } => {
                tracing::warn!(topic = &*topic.name, %partition, "deleting a damaged or outdated log; the replica copies the partition from its leader again");
                if self.delete_log(topic.id, partition).await {
                    self.open_partition(&topic, partition).await;
                } else {
                    // Opening the same log at once would only lead here again.
                    self.open_again(topic.id, partition);
                }
            }
            LogChange::Forget { topic_id, partition } => drop(self.forget(topic_id, partition)),
        }
    }

    fn forget(&self, topic_id: TopicId, partition: PartitionId) -> Option<Hosted<E>> {
        self.reopening.forget(topic_id, partition);
        self.log_changes.replaced.borrow_mut().remove(&(topic_id, partition));
        let key = PartitionKey { topic: topic_id, partition };
        self.log_changes.spared.borrow_mut().remove(&key);
        self.log_changes.intact_sources.borrow_mut().remove(&key);
        self.offline.forget(topic_id, partition);
        self.set_hosted(topic_id, partition, None)
    }

    /// Return whether the log is gone.
    async fn delete_log(self: &Rc<Self>, topic_id: TopicId, partition: PartitionId) -> bool {
        let is_of_deleted_topic = self.image().topic_by_id(topic_id).is_none();
        let is_retry = self.reopening.waits(topic_id, partition);
        let (name, deleted) = match self.forget(topic_id, partition) {
            Some(Hosted::Online(partition)) => {
                self.close(&partition);
                let _lock = self.logs.dirs().lock_name(&self.effects, &partition.name).await;
                let deleted = if is_of_deleted_topic {
                    self.logs.purge_log(&partition.log).await
                } else {
                    self.logs.delete_log(&partition.log).await
                };
                (partition.name.clone(), deleted)
            }
            Some(Hosted::Offline(name, cause)) => {
                // A stray had this topic's id when it was found. Another id there is that of a topic which this shard has yet to learn of.
                let is_stray = matches!(cause, StorageError::Closed);
                // A start goes through all that was decided once more: the topic may come later.
                let is_known = |id| is_stray || self.may_lag() || self.image().topic_by_id(id).is_some();
                let lock = self.logs.dirs().lock_name(&self.effects, &name).await;
                let deleted = if is_of_deleted_topic {
                    self.logs.purge_unopened(&name, topic_id, is_known).await
                } else {
                    self.logs.delete_unopened(&name, topic_id, is_known).await
                };
                drop(lock);
                (name, deleted)
            }
            None => return true,
        };
        match &deleted {
            Ok(()) => {}
            Err(error) if is_of_deleted_topic && error.is_disk_full() => {
                if !is_retry {
                    tracing::info!(partition = %name, %error, "the directory of a deleted partition is removed once the disk has free space");
                }
                self.set_hosted(topic_id, partition, Some(Hosted::Offline(name, StorageError::Closed)));
                self.open_again(topic_id, partition);
            }
            Err(error) => tracing::error!(partition = %name, %error, "could not delete the log"),
        }
        deleted.is_ok()
    }
}
