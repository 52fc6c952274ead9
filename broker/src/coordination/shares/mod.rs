//! Share-partitions (KIP-932): which records of a partition the members of a share group have, kept by its leader while a session reads there.
//! What has to outlive that is stored by the group's coordinator, or by a queue store (`queues::shares`).

mod mark;
mod window;
#[cfg(test)]
mod window_test;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use model::LeaderEpoch;
use replication::lane::PartitionKey;
use runtime::sync::Semaphore;

use super::groups::{GroupMemory, MemoryShare};
use crate::replicas::fetch_waits::FetchWaiters;

pub(crate) use mark::StoreMark;
pub(crate) use window::{
    AcknowledgeType, Acknowledgement, Acquired, Acquirer, DeliveryLimits, Lock, ShareWindow,
};

/// A share-partition without its window and the name of its group, and a session's use of it.
const USE_BYTES: usize = 600;

/// One group in one partition, in one leader epoch.
pub(crate) struct SharePartition {
    pub(crate) leader_epoch: LeaderEpoch,
    /// What the coordinator knows this copy by.
    pub(crate) holder: u64,
    /// The coordinator has something else by now.
    pub(crate) is_fenced: Cell<bool>,
    /// The last version of the window that is known to be stored.
    pub(crate) stored: Cell<u64>,
    /// Counts the calls of [`SharePartition::touch`].
    pub(crate) entries: Cell<u64>,
    /// One write at a time, which takes along all that has changed before its turn.
    pub(crate) writing: Semaphore,
    /// Bytes of the batches that were acquired last.
    pub(crate) last_bytes: Cell<usize>,
    /// Fetches that wait for others to let go of records.
    pub(crate) waiters: FetchWaiters,
    /// `None` until the coordinator has told it, and for good if the state is in a store.
    window: RefCell<Option<ShareWindow>>,
    memory: RefCell<MemoryShare>,
}

impl SharePartition {
    /// Take what the coordinator has, unless that was done meanwhile.
    pub(crate) fn load(&self, window: ShareWindow) {
        self.window.borrow_mut().get_or_insert(window);
    }

    /// Require a write to the coordinator before the next delivery. It fails if the group was reset.
    pub(crate) fn touch(&self) {
        self.entries.update(|count| count + 1);
        self.with_window(ShareWindow::touch);
    }

    /// Look at the window or change it, if it is loaded.
    pub(crate) fn with_window<T>(&self, act: impl FnOnce(&mut ShareWindow) -> T) -> Option<T> {
        self.window.borrow_mut().as_mut().map(|window| {
            let outcome = act(window);
            self.memory.borrow_mut().set(window.bytes());
            outcome
        })
    }
}

/// The share-partitions of one shard.
#[derive(Default)]
pub(crate) struct SharePartitions {
    by_name: RefCell<BTreeMap<Name, Weak<SharePartition>>>,
    by_user: RefCell<BTreeMap<(Acquirer, PartitionKey), Use>>,
}

/// A group and a partition.
pub(crate) type Name = (Arc<str>, PartitionKey);
type Use = (Rc<SharePartition>, MemoryShare);

impl SharePartitions {
    /// The share-partition that `user` has entered.
    pub(crate) fn used(&self, user: Acquirer, key: PartitionKey) -> Option<Rc<SharePartition>> {
        self.by_user.borrow().get(&(user, key)).map(|(used, _)| Rc::clone(used))
    }

    pub(crate) fn named(&self, name: &Name) -> Option<Rc<SharePartition>> {
        self.by_name.borrow().get(name)?.upgrade()
    }

    /// Have `user` keep a share-partition alive until it leaves; a new one is known as `holder`. `None` if there is no memory.
    pub(crate) fn enter(
        &self,
        user: Acquirer,
        name: Name,
        (leader_epoch, holder): (LeaderEpoch, u64),
        memory: &GroupMemory,
    ) -> Option<Rc<SharePartition>> {
        let is_current = |it: &Rc<SharePartition>| it.leader_epoch == leader_epoch && !it.is_fenced.get();
        let (key, bytes) = (name.1, USE_BYTES + name.0.len());
        let used = self.used(user, key).filter(is_current);
        if used.is_some() || !memory.has_room(0, bytes) {
            return used;
        }
        let counted = |bytes| {
            let mut share = MemoryShare::default();
            share.count_for(memory);
            share.set(bytes);
            share
        };
        let mut by_name = self.by_name.borrow_mut();
        let named = by_name.entry(name).or_default();
        let entered = named.upgrade().filter(is_current).unwrap_or_else(|| {
            Rc::new(SharePartition {
                leader_epoch,
                holder,
                is_fenced: Cell::new(false),
                stored: Cell::new(0),
                entries: Cell::new(0),
                writing: Semaphore::new(1),
                last_bytes: Cell::new(0),
                waiters: FetchWaiters::default(),
                window: RefCell::new(None),
                memory: RefCell::new(counted(0)),
            })
        });
        // The group may have been reset since the others came: a write finds that out.
        entered.touch();
        *named = Rc::downgrade(&entered);
        self.by_user.borrow_mut().insert((user, key), (Rc::clone(&entered), counted(bytes)));
        Some(entered)
    }

    /// Drop the share-partitions of a partition that has moved to another shard.
    pub(crate) fn forget(&self, key: PartitionKey) {
        self.by_user.borrow_mut().retain(|(_, used), _| *used != key);
        self.by_name.borrow_mut().retain(|(_, named), _| *named != key);
    }

    /// The last to leave a share-partition ends it.
    pub(crate) fn leave(&self, user: Acquirer, name: &Name) {
        self.by_user.borrow_mut().remove(&(user, name.1));
        self.prune(name);
    }

    /// Forget the name of a share-partition that has ended or is fenced.
    pub(crate) fn prune(&self, name: &Name) {
        let mut by_name = self.by_name.borrow_mut();
        if by_name.get(name).is_some_and(|named| named.upgrade().is_none_or(|it| it.is_fenced.get())) {
            by_name.remove(name);
        }
    }
}
