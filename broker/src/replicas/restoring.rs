//! Replicas of a restored cluster. Each loads its own log from the recovery point, and takes no role before that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use replication::lane::PartitionKey;
use runtime::Effects;

use super::{Changes, Partition, ReplicaManager};
use crate::config::BrokerConfig;
use crate::metadata::MetadataImage;
use crate::mutant::backup::{Mutant, planted};

#[derive(Default)]
pub(super) struct Restoring {
    refuses_clients: Cell<bool>,
    /// Replicas whose loads have not begun.
    pub(super) waiting: Changes,
    /// Since this start of the broker.
    loaded: RefCell<BTreeSet<PartitionKey>>,
}

impl Restoring {
    pub(super) fn follow(&self, image: &MetadataImage, config: &BrokerConfig) {
        self.refuses_clients
            .set(image.restore().map_or(config.restore_source().is_some(), |it| !it.serves_clients));
    }
}

impl<E: Effects> ReplicaManager<E> {
    /// Whether the cluster is being restored, and serves no clients yet.
    pub(crate) fn is_restoring(&self) -> bool {
        self.tasks.restoring.refuses_clients.get()
    }

    /// Whether this replica must take no role yet.
    pub(super) fn awaits_load(&self, partition: &Partition<E>) -> bool {
        let restoring = &self.tasks.restoring;
        if self.image().restore().is_some_and(|it| it.loading.contains(&self.node))
            && !restoring.loaded.borrow().contains(&partition.key())
            && !partition.is_unloaded.replace(true)
        {
            restoring.waiting.note(partition.key());
        }
        partition.is_unloaded.get()
    }

    /// The next replicas to load. There are none once the broker stops.
    pub(crate) async fn next_unloaded(&self) -> BTreeSet<PartitionKey> {
        self.tasks.restoring.waiting.next().await
    }

    /// The same, without waiting for one.
    pub(crate) fn take_unloaded(&self) -> BTreeSet<PartitionKey> {
        self.tasks.restoring.waiting.take()
    }

    /// Have `load` fill a replica's log, and then give the replica its role. `load` is repeated until it returns true.
    pub(crate) async fn load_with(
        self: &Rc<Self>,
        key: PartitionKey,
        mut load: impl AsyncFnMut(&Partition<E>) -> bool,
    ) {
        let Some(partition) = self.hosted(key.topic, key.partition).filter(|it| it.is_unloaded.get()) else {
            return;
        };
        let is_wanted = || {
            let is_hosted =
                self.hosted(key.topic, key.partition).is_some_and(|it| Rc::ptr_eq(&it, &partition));
            is_hosted && self.manager_of(&partition).is_some() && !self.is_stopping()
        };
        // The replica's state does not follow appends that it has not asked for.
        self.close(&partition);
        while is_wanted() && !load(&partition).await && !planted(Mutant::ServesUnloaded) {}
        let topic = self.image().topic_by_id(key.topic).cloned();
        if let Some(topic) = topic.filter(|_| is_wanted()) {
            self.tasks.restoring.loaded.borrow_mut().insert(key);
            self.host(&topic, key.partition, Rc::clone(&partition.log));
        }
    }

    /// Whether the restore has assigned all replicas, and those of this shard are loaded.
    pub(crate) fn has_loaded_all(&self) -> bool {
        let (image, loaded) = (self.image(), self.tasks.restoring.loaded.borrow());
        let mut own = image.partitions_on(self.node).filter(|(topic, id, _)| (self.owns)(topic.id, *id));
        !self.may_lag()
            && image.restore().is_some_and(|it| it.imported.is_none())
            && own.all(|(topic, partition, _)| loaded.contains(&PartitionKey { topic: topic.id, partition }))
    }
}
