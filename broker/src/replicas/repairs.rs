//! What a shard's replicas offer to `partitions::repair`: which are damaged, and the changes of their state that a repair needs.

use std::collections::BTreeSet;
use std::rc::Rc;

use model::{NodeId, TopicPartition};
use replication::lane::PartitionKey;
use runtime::Effects;
use storage::StorageError;

use super::partition::Partition;
use super::replica_manager::{Hosted, ReplicaManager};
use super::replica_state::Transition;

/// A replica with damage.
pub(crate) struct Damaged<E: Effects> {
    pub(crate) name: TopicPartition,
    /// `None` if its log could not be opened.
    pub(crate) partition: Option<Rc<Partition<E>>>,
    pub(crate) error: StorageError,
}

impl<E: Effects> ReplicaManager<E> {
    /// Wait for replicas in which damage has been found. There are none once the broker stops.
    pub(crate) async fn newly_damaged(&self) -> BTreeSet<PartitionKey> {
        self.tasks.damaged.next().await
    }

    /// The damage that a replica still has.
    pub(crate) fn damage_of(&self, key: PartitionKey) -> Option<Damaged<E>> {
        match self.hosted.borrow().get(&(key.topic, key.partition))? {
            Hosted::Online(partition) => {
                let failure = partition.log.offline().or_else(|| partition.failure()).filter(is_damage);
                let error = failure.or_else(|| partition.log.damage())?;
                Some(Damaged { name: partition.name.clone(), partition: Some(Rc::clone(partition)), error })
            }
            Hosted::Offline(name, error) => is_damage(error).then(|| Damaged {
                name: name.clone(),
                partition: None,
                error: error.clone(),
            }),
        }
    }

    /// Continue after a repair. A log that was offline is opened again, and a coordinator that could not load starts again.
    pub(crate) fn resume_repaired(self: &Rc<Self>, partition: &Rc<Partition<E>>) {
        let (topic, id) = (partition.topic_id, partition.name.partition);
        if self.hosted(topic, id).is_none_or(|hosted| !Rc::ptr_eq(&hosted, partition)) {
            return;
        }
        if partition.log.was_closed_by_repair() {
            self.close(partition);
            self.open_closed(partition.key(), &partition.name);
        } else if partition.is_usable() && self.offline.find(topic, id).is_some() {
            self.note_availability(partition);
            self.tell(partition, if partition.leads() { Transition::Elected } else { Transition::None });
        }
    }

    /// Open a log that could not be opened before its repair, unless its replica has changed meanwhile.
    pub(crate) fn open_corrected(self: &Rc<Self>, key: PartitionKey, name: &TopicPartition) {
        if self.damage_of(key).is_some_and(|it| it.partition.is_none()) {
            self.open_closed(key, name);
        }
    }

    fn open_closed(self: &Rc<Self>, key: PartitionKey, name: &TopicPartition) {
        self.forget_intact_source(key);
        self.set_hosted(key.topic, key.partition, Some(Hosted::Offline(name.clone(), StorageError::Closed)));
        drop(self.add_log_changes(vec![(key.topic, key.partition)]));
    }

    /// Have a damaged replica deleted and copied again, as soon as nothing depends on it and for as long as `source` leads.
    pub(crate) fn copy_again(&self, key: PartitionKey, source: NodeId, error: &StorageError) {
        if let Some(partition) = self.hosted(key.topic, key.partition).filter(|it| it.is_usable()) {
            partition.log_failed(error);
        }
        self.log_changes.intact_sources.borrow_mut().insert(key, source);
        self.tasks.restless.borrow_mut().insert(key);
    }

    /// Keep a damaged replica until the next [`Self::copy_again`].
    pub(crate) fn forget_intact_source(&self, key: PartitionKey) {
        self.log_changes.intact_sources.borrow_mut().remove(&key);
    }
}

/// Whether a log is offline because its files are damaged or missing, so that a copy from another replica would cure it.
pub(super) fn is_damage(error: &StorageError) -> bool {
    match error {
        StorageError::Corrupt { .. } | StorageError::Missing { .. } => true,
        StorageError::Mismatch { path, .. } => path.ends_with("partition.metadata"),
        // The ids of two topics are never this similar.
        StorageError::OtherTopic { found, expected, .. } => {
            found.0.iter().zip(expected.0).filter(|(found, expected)| *found != expected).count() <= 2
        }
        _ => false,
    }
}
