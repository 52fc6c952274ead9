//! A replica's way from one shard to another. Its files stay where they are: one shard closes the log and the other opens it.
//!
//! The partition gets a new leader epoch in between, so replicas, consumers and share groups resume as after any leader change. A crash at
//! any point is harmless, because nothing on disk says which shard owns a log.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use model::{DirectoryId, LeaderEpoch, TopicPartition};
use replication::lane::PartitionKey;
use replication::link::Alteration;
use runtime::sync::Permit;
use runtime::{Clock, Effects};
use storage::StorageError;

use super::error::{CurrentLeader, PartitionError};
use super::replica_manager::Hosted;
use super::{Partition, ProducerStarts, ReplicaManager};
use crate::metadata::{is_internal, is_queue_topic};
use crate::mutant::{Mutant, planted};

/// How long a handover waits for the acknowledgements that producers are waiting for.
const ACKS_TIME_MAX: Duration = Duration::from_millis(250);
const ACKS_PAUSE: Duration = Duration::from_micros(200);

/// Copying this many bytes takes about as much CPU time as a small request.
const BYTES_PER_WORK: usize = 16 << 10;

/// A shard's turn to move one partition. Until it is dropped, the shard does not open or replace that log.
pub(crate) struct Claim<E: Effects> {
    replicas: Rc<ReplicaManager<E>>,
    key: PartitionKey,
    _turn: Permit,
}

/// A log that a shard has closed for another.
#[derive(Debug)]
pub(crate) struct Released {
    name: TopicPartition,
    directory: DirectoryId,
    closed_in: LeaderEpoch,
    refusals: ProducerStarts,
}

impl<E: Effects> Partition<E> {
    /// Count an append or a read, to estimate this partition's part of its shard's CPU time.
    pub(crate) fn note_work(&self, bytes: usize) {
        self.work.update(|work| work + 1 + (bytes / BYTES_PER_WORK) as u64);
    }
}

impl<E: Effects> ReplicaManager<E> {
    /// The work of each partition that has had any since the last call.
    pub(crate) async fn take_work(&self) -> Vec<(PartitionKey, u64)> {
        let mut all = Vec::new();
        self.for_each(|it| all.extend(Some((it.key(), it.work.take())).filter(|(_, work)| *work > 0))).await;
        all
    }

    /// Take this shard's turn to move a partition.
    pub(crate) fn claim(self: &Rc<Self>, key: PartitionKey) -> anyhow::Result<Claim<E>> {
        ensure!(!self.is_stopping() && !self.may_lag() && self.has_lease(), "the broker is not in service");
        ensure!(self.deferred_count() == 0, "logs are still being opened");
        let turn = self.moves.turn.try_acquire(1).context("a replica is moving to another log directory")?;
        self.moves.current.set(Some(key));
        self.moves.is_handover.set(true);
        Ok(Claim { replicas: Rc::clone(self), key, _turn: turn })
    }

    /// Checkpoint a partition that is about to move while it is still served, so that little is left to do when it is closed.
    pub(crate) async fn prepare_handover(&self, key: PartitionKey) -> anyhow::Result<()> {
        Ok(self.movable(key)?.log.checkpoint().await?)
    }

    fn movable(&self, key: PartitionKey) -> anyhow::Result<Rc<Partition<E>>> {
        let partition = self.hosted(key.topic, key.partition).context("its log is not open")?;
        ensure!(
            !is_internal(&partition.name.topic) && !is_queue_topic(&partition.name.topic, key.topic),
            "partitions of internal topics move only at a start"
        );
        let is_wanted =
            self.image().topic_by_id(key.topic).is_some_and(|it| self.is_wanted(it, key.partition));
        let is_outdated = self.is_misplaced(&partition) || self.log_changes.is_replaced(key);
        ensure!(
            is_wanted && !is_outdated && partition.is_usable(),
            "the replica is offline or being removed"
        );
        ensure!(
            !partition.is_being_cut() && !partition.log.is_being_cleaned(),
            "its log is being compacted or truncated"
        );
        ensure!(self.future_of(&partition).is_none(), "it is moving to another log directory");
        // The new epoch would fail the appends that wait at another leader, whose producers are not held back.
        ensure!(partition.leads(), "another broker leads it");
        Ok(partition)
    }

    /// The error for a partition of this broker that is between two shards or log directories, or was asked for at the one that it has left.
    pub(super) fn handed_over(&self, key: PartitionKey) -> Option<PartitionError> {
        let is_moving = self.moves.is_running(key);
        let epoch = self.image().partition(key)?.leader_epoch;
        (is_moving || !(self.owns)(key.topic, key.partition))
            .then_some(PartitionError::NotLeader(CurrentLeader { node: None, epoch }))
    }
}

impl<E: Effects> Claim<E> {
    /// Close the partition and its log. After an error it is served here as before. `ask` takes an alteration to the controller.
    pub(crate) async fn release(&self, ask: impl AsyncFn(Alteration)) -> anyhow::Result<Released> {
        let (replicas, key, clock) = (&self.replicas, self.key, self.replicas.effects.clock());
        let (name, deadline) = (replicas.movable(key)?.name.clone(), clock.now() + ACKS_TIME_MAX);
        let name_lock = replicas.logs.dirs().lock_name(&replicas.effects, &name).await;
        while replicas.movable(key)?.has_waiting_producers() && !planted(Mutant::HandsOverUnacknowledged) {
            ensure!(clock.now() < deadline, "producers are still waiting for acknowledgements");
            clock.sleep(ACKS_PAUSE).await;
        }
        let partition = replicas.movable(key)?;
        let topic = replicas.image().topic_by_id(key.topic).cloned().context("the topic was deleted")?;
        let manager = replicas.manager_of(&partition).context("its log is not open")?;
        let (directory, closed_in) = (manager.dir().directory_id(), partition.leader_epoch());
        replicas.set_hosted(key.topic, key.partition, None);
        replicas.close(&partition);
        let released = manager.release_log(&name).await;
        if released.is_ok() && replicas.image().topic_by_id(key.topic).is_none() {
            // Before a new topic can take the name. The other shard tries again.
            let _retried = manager.purge_unopened(&name, key.topic, |_| true).await;
        }
        drop(name_lock);
        if let Err(error) = released {
            replicas.put_on_record(key, directory, closed_in, &ask).await?;
            replicas.host(&topic, key.partition, Rc::clone(&partition.log));
            return Err(error.into());
        }
        replicas.offline.forget(key.topic, key.partition);
        let refusals = replicas.producer_starts.borrow_mut().split_off((key.topic, key.partition));
        Ok(Released { name, directory, closed_in, refusals })
    }

    /// Serve the partition on this shard, which must be its owner by now.
    pub(crate) async fn adopt(self, released: Released, ask: impl AsyncFn(Alteration)) -> anyhow::Result<()> {
        let (replicas, key) = (&self.replicas, self.key);
        replicas.producer_starts.borrow_mut().adopt(released.refusals);
        replicas.put_on_record(key, released.directory, released.closed_in, &ask).await?;
        match replicas.image().topic_by_id(key.topic) {
            Some(topic) => replicas.open_released(topic.clone(), key.partition).await,
            // As a stray, it is deleted only if the directory is still that topic's.
            None => {
                let stray = Hosted::Offline(released.name, StorageError::Closed);
                replicas.set_hosted(key.topic, key.partition, Some(stray));
            }
        }
        Ok(())
    }
}

impl<E: Effects> Drop for Claim<E> {
    fn drop(&mut self) {
        self.replicas.moves.current.set(None);
        self.replicas.moves.is_handover.set(false);
        if !self.replicas.is_stopping() {
            drop(self.replicas.add_log_changes(vec![(self.key.topic, self.key.partition)]));
        }
    }
}
