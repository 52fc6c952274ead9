//! Locks on the names of partition directories.
//!
//! A deleted topic and a new one with the same name use the same directories, but their partitions may belong to different shards. Without
//! a lock, the shard that removes the old directory could rename the one that the other shard has just created.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use model::TopicPartition;
use runtime::Clock;

/// Conflicts are rare, so a waiting shard polls.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The names that are locked. Shared by all shards.
#[derive(Debug, Default)]
pub(super) struct NameLocks(Mutex<BTreeSet<TopicPartition>>);

/// Holds the lock on a name until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct NameLock<'a> {
    locks: &'a NameLocks,
    name: &'a TopicPartition,
}

impl NameLocks {
    pub(super) async fn lock<'a>(&'a self, clock: &impl Clock, name: &'a TopicPartition) -> NameLock<'a> {
        while !self.names().insert(name.clone()) {
            clock.sleep(RETRY_PAUSE).await;
        }
        NameLock { locks: self, name }
    }

    fn names(&self) -> MutexGuard<'_, BTreeSet<TopicPartition>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for NameLock<'_> {
    fn drop(&mut self) {
        self.locks.names().remove(self.name);
    }
}
