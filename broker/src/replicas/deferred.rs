//! Logs that are opened after the broker has begun to listen, so that a start does not take longer with every partition.
//!
//! A background task opens them a few at a time, as ordinary log changes. A request that needs one puts it next in line and waits, so
//! clients never see the difference. Only a single broker defers: a member of a cluster must know all its logs before it registers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use model::{PartitionId, TopicId};
use runtime::Effects;
use runtime::sync::{Notify, Semaphore};

use super::log_changes::LOG_CHANGES_MAX;
use super::replica_manager::ReplicaManager;
use crate::metadata::{MetadataImage, TopicImage};
use crate::mutant::{Mutant, planted};

type Key = (TopicId, PartitionId);

/// The deferred logs of one shard.
pub(super) struct Deferred {
    /// The next image is that of the start, and its logs are to be deferred.
    is_armed: Cell<bool>,
    /// Each with its topic as of the start: a log has to be opened to be deleted.
    partitions: RefCell<BTreeMap<Key, Arc<TopicImage>>>,
    all_opened: Notify,
    /// Held while logs are being opened.
    opening: Semaphore,
    /// Appends pass this in order of arrival, as long as any of them waits for a log.
    append_order: Semaphore,
    waiting_appends: Cell<usize>,
}

impl Default for Deferred {
    fn default() -> Self {
        Self {
            is_armed: Cell::new(false),
            partitions: RefCell::default(),
            all_opened: Notify::new(),
            opening: Semaphore::new(1),
            append_order: Semaphore::new(1),
            waiting_appends: Cell::new(0),
        }
    }
}

/// Counts a waiting append until it is dropped.
struct Waiting<'a>(&'a Cell<usize>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

impl<E: Effects> ReplicaManager<E> {
    /// Defer the logs of the next image, except those of internal topics.
    pub(crate) fn defer_next_image(&self) {
        self.deferred.is_armed.set(true);
    }

    /// How many logs are still to be opened.
    pub(crate) fn deferred_count(&self) -> usize {
        self.deferred.partitions.borrow().len()
    }

    /// Take the partitions that are to be deferred out of `changed`, and begin to open them in the background.
    pub(super) fn defer(self: &Rc<Self>, image: &MetadataImage, changed: &mut Vec<Key>) {
        if !self.deferred.is_armed.replace(false) {
            return;
        }
        let mut deferred = self.deferred.partitions.borrow_mut();
        changed.retain(|&(topic_id, id)| {
            let topic = image.topic_by_id(topic_id).filter(|it| !it.internal && self.is_wanted(it, id));
            topic.inspect(|topic| drop(deferred.insert((topic_id, id), Arc::clone(topic)))).is_none()
        });
        self.effects.spawn(Rc::clone(self).open_in_background());
    }

    /// Open a log that another shard has released, ahead of the queued log changes. Requests for it wait meanwhile, and so does a stop.
    pub(super) async fn open_released(self: &Rc<Self>, topic: Arc<TopicImage>, id: PartitionId) {
        let key = (topic.id, id);
        self.deferred.partitions.borrow_mut().insert(key, topic);
        self.open_deferred(&[key]).await;
    }

    async fn open_in_background(self: Rc<Self>) {
        while self.deferred_count() > 0 && !self.is_stopping() {
            let next = self.deferred.partitions.borrow().keys().take(LOG_CHANGES_MAX).copied().collect();
            let _stopping = self.add_log_changes(next).await;
        }
        self.deferred.all_opened.notify_all();
    }

    /// Open the deferred logs among `partitions`; called in the turn of their log changes.
    pub(super) async fn open_deferred(self: &Rc<Self>, partitions: &[Key]) {
        if self.deferred_count() == 0 {
            return;
        }
        let _opening = self.deferred.opening.acquire(1).await;
        let open = async |key: &Key| {
            let topic = self.deferred.partitions.borrow().get(key).cloned();
            let Some(topic) = topic.filter(|_| !self.is_stopping()) else { return };
            if self.image().topic_by_id(key.0).is_some() || !planted(Mutant::KeepsDeferredLog) {
                self.open_partition(&topic, key.1).await;
            }
            self.deferred.partitions.borrow_mut().remove(key);
        };
        stream::iter(partitions).for_each_concurrent(LOG_CHANGES_MAX, open).await;
        if self.deferred_count() == 0 {
            self.deferred.all_opened.notify_all();
        }
    }

    /// Wait for the deferred logs that are being opened. A stop does, so that they are closed with the others.
    pub(crate) async fn deferred_opens_ended(&self) {
        drop(self.deferred.opening.acquire(1).await);
    }

    /// Complete when no log is deferred any more, or the broker stops.
    pub(crate) async fn all_opened(&self) {
        while self.deferred_count() > 0 && !self.is_stopping() {
            self.deferred.all_opened.notified().await;
        }
    }

    /// Open the deferred logs among `partitions` ahead of the others.
    pub(crate) fn opened<I: IntoIterator<Item = Key>>(
        self: &Rc<Self>,
        partitions: I,
    ) -> impl Future<Output = ()> + use<E, I> {
        let deferred = self.deferred.partitions.borrow();
        let mut wanted = Vec::new();
        if !deferred.is_empty() {
            wanted.extend(partitions.into_iter().filter(|key| deferred.contains_key(key)));
            // Opening one log twice at the same time would replace its partition.
            wanted.sort_unstable();
            wanted.dedup();
        }
        let replicas = (!wanted.is_empty()).then(|| Rc::clone(self));
        async move {
            let Some(replicas) = replicas else { return };
            if replicas.moves.is_handover.get() {
                // The only deferred log is the one that is being opened outside the queue.
                return replicas.deferred_opens_ended().await;
            }
            // A few at a time, so that other requests get their logs in between.
            for some in wanted.chunks(LOG_CHANGES_MAX) {
                let _stopping = replicas.add_log_changes(some.to_vec()).await;
            }
        }
    }

    /// As [`ReplicaManager::opened`], for appends: they complete in the order of their calls, whichever logs they wait for.
    pub(crate) async fn opened_in_order(self: &Rc<Self>, partitions: impl IntoIterator<Item = Key>) {
        let Deferred { waiting_appends, append_order, .. } = &self.deferred;
        if self.deferred_count() == 0 && waiting_appends.get() == 0 {
            return;
        }
        waiting_appends.update(|count| count + 1);
        let (_waiting, opened) = (Waiting(waiting_appends), self.opened(partitions));
        let _turn = append_order.acquire(1).await;
        opened.await;
    }
}
