//! Opening the logs of partitions that an image gives to this shard.

use std::rc::Rc;
use std::sync::Arc;

use model::{DirectoryId, PartitionId, TopicId, TopicPartition};
use replication::lane::PartitionKey;
use runtime::Effects;
use storage::{Log, StorageError};

use super::offline_partitions::OfflinePartition;
use super::partition::Partition;
use super::repairs::is_damage;
use super::replica_manager::{Hosted, ReplicaManager};
use super::replica_state::Transition;
use crate::config::TopicConfig;
use crate::health::Kind;
use crate::metadata::{TopicImage, is_queue_topic};

impl<E: Effects> ReplicaManager<E> {
    /// Open the log of a partition and take the role that the image has for it by then.
    pub(super) async fn open_partition(self: &Rc<Self>, topic: &Arc<TopicImage>, id: PartitionId) {
        let name = TopicPartition::new(Arc::clone(&topic.name), id);
        let newest = self.image().topic_by_id(topic.id).cloned();
        let newest = newest.as_ref().unwrap_or(topic);
        let config = self.topic_config(newest);
        let directory =
            newest.partition(id).map(|partition| partition.directory(self.node)).unwrap_or_default();
        match self.open_log(&name, topic.id, directory, &config).await {
            Ok(log) => self.host(topic, id, log),
            Err(error) => {
                self.note_unopened(&name, topic.id, &error);
                let key = PartitionKey { topic: topic.id, partition: id };
                self.tasks.restless.borrow_mut().insert(key);
                if is_damage(&error) {
                    self.tasks.damaged.note(key);
                }
                self.set_hosted(topic.id, id, Some(Hosted::Offline(name, error)));
            }
        }
    }

    pub(super) fn host(self: &Rc<Self>, opened: &Arc<TopicImage>, id: PartitionId, log: Rc<Log<E>>) {
        let newest = self.image().topic_by_id(opened.id).cloned();
        let topic = newest.as_ref().unwrap_or(opened);
        let Some(image) = topic.partition(id).or_else(|| opened.partition(id)) else { return };
        let config = self.topic_config(topic);
        log.set_config(self.log_config(&config));
        if image.replicas.len() == 1
            && let Some(lost) = log.take_lost_offsets()
        {
            let name = TopicPartition::new(Arc::clone(&topic.name), id);
            let (first, last) = (lost.start, lost.end.0 - 1);
            let cause = format_args!("the segment file with offsets {first} to {last} is missing");
            self.problems().raise(Kind::MessagesLost, &name, cause);
        }
        log.set_has_replicas(image.replicas.len() > 1);
        log.set_may_be_of_kafka(self.image().is_of_kafka() && !is_queue_topic(&topic.name, topic.id));
        let config = config.of_replicas(image.factor());
        let (effects, offline, tasks) =
            (self.effects.clone(), Arc::clone(&self.offline), Rc::clone(&self.tasks));
        let partition = Partition::host(
            effects,
            self.node,
            log,
            image.replicas.len() == 1 && !self.may_lag(),
            config,
            offline,
            tasks,
        );
        partition.apply_mirror(topic);
        partition.apply_tiering(topic);
        if image.replicas.len() > 1 && partition.log.salvaged_from().is_some() {
            partition.distrust_log();
        }
        if !self.may_lag() && !self.is_misplaced(&partition) && !self.awaits_load(&partition) {
            if self.discard_if_outdated(&partition, image) {
                drop(self.add_log_changes(vec![(topic.id, id)]));
            } else if !self.awaits_reset(&partition, image) {
                partition.begin(image.record(), config);
            }
        }
        self.reopening.forget(topic.id, id);
        self.set_hosted(topic.id, id, Some(Hosted::Online(Rc::clone(&partition))));
        self.note_role(&partition);
        self.note_availability(&partition);
        if partition.log.offline().is_some_and(|error| is_damage(&error)) {
            self.tasks.damaged.note(partition.key());
        }

        if newest.is_none() {
            // It was deleted meanwhile: its turn comes.
            self.close(&partition);
        } else if partition.leads() {
            self.tell(&partition, Transition::Elected);
        }
    }

    /// Tell of a log that could not be opened, and have it tried again if the reason may pass.
    fn note_unopened(self: &Rc<Self>, name: &TopicPartition, topic: TopicId, error: &StorageError) {
        let reason = error.to_string();
        let offline = OfflinePartition { name: name.clone(), is_readable: false, reason };
        self.offline.note_cause(topic, offline, error.may_pass());
        if self.may_lag() && matches!(error, StorageError::OtherTopic { .. }) {
            // Metadata that is still to come may delete this topic, and create the one in the directory.
            self.open_again(topic, name.partition);
        } else if !error.may_pass() {
            self.reopening.forget(topic, name.partition);
            // With its registration a broker that has another disk gets other places for what others have, too.
            let has_others = self
                .image()
                .partition(PartitionKey { topic, partition: name.partition })
                .is_some_and(|it| it.replicas.len() > 1);
            if !(self.may_lag() && has_others && matches!(error, StorageError::NoDirectory { .. })) {
                tracing::error!(partition = %name, %error, "partition is offline");
            }
        } else if self.open_again(topic, name.partition) {
            tracing::warn!(partition = %name, %error, "partition is offline; retrying until its log opens");
        }
    }

    /// Tell everyone whether an open log can be served as it should.
    pub(super) fn note_availability(&self, partition: &Partition<E>) {
        let (name, topic_id) = (partition.name.clone(), partition.topic_id);
        if partition.contradiction().is_some() {
            // Told by the partition itself.
            return;
        }
        match partition.log.offline() {
            Some(error) if is_damage(&error) => {
                let reason = error.to_string();
                self.offline.note(topic_id, OfflinePartition { name, is_readable: true, reason });
            }
            _ => self.offline.forget(topic_id, name.partition),
        }
    }

    /// Tell everyone of the partitions in log directories that have failed while others go on. When none does, that is told of
    /// the broker, not of each partition.
    pub(super) async fn note_failed_dirs(&self) {
        let dirs = self.logs.dirs();
        let failed = dirs.all().iter().filter(|dir| dir.is_failed()).count();
        if failed == self.failed_dirs.get() || dirs.are_failed() {
            return;
        }
        self.failed_dirs.set(failed);
        let note = |partition: &Partition<E>| {
            if let Some(error @ StorageError::DirectoryFailed(_)) = partition.log.offline() {
                let (name, reason) = (partition.name.clone(), error.to_string());
                let offline = OfflinePartition { name, is_readable: true, reason };
                self.offline.note(partition.topic_id, offline);
            }
        };
        self.for_each(note).await;
    }

    /// Open a log. A directory that was left by a topic that was removed makes way; what is known of no topic at all may
    /// be this one's, with a damaged identity, and is left to its owner.
    async fn open_log(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
        directory: DirectoryId,
        config: &TopicConfig,
    ) -> Result<Rc<Log<E>>, StorageError> {
        let _name = self.logs.dirs().lock_name(&self.effects, name).await;
        let open = || self.logs.open_log(name.clone(), topic_id, directory, self.log_config(config));
        match open().await {
            Err(StorageError::OtherTopic { found, .. }) if self.image().was_removed(found) => {
                let manager = self.logs.manager(directory)?;
                if manager.dir().is_emptied(&self.effects, name).await? {
                    manager.purge_unopened(name, found, |_| true).await?;
                } else {
                    // An operator may have put it back, and it may be the last copy.
                    self.logs.set_aside(name, directory).await?;
                }
                open().await
            }
            opened => opened,
        }
    }
}
