//! The broker's lease: the time until which the controller will not fence it, renewed by every answered heartbeat.
//!
//! Without a lease another broker may already lead any partition that has other replicas. This broker then gives no answer about
//! such a partition that a client would act on: it returns the retriable error that makes the client look for the leader.
//! A partition with a single replica cannot have another leader and needs no lease. The lease of a single node never ends.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use model::{LeaderEpoch, PartitionId, TopicId};
use runtime::{Clock, Effects, Monotonic};

use super::{CurrentLeader, Partition, PartitionError, ReplicaManager};
use crate::mutant::{Mutant, planted};

/// How long after the end of the lease a request for metadata waits for its renewal. Covers a slow controller election.
const RENEWAL_WAIT: Duration = Duration::from_secs(1);

/// How long a leader waits for the metadata of a newer epoch that a client has named.
const NEWER_EPOCH_WAIT: Duration = Duration::from_secs(10);

/// How long the outcome of that wait applies.
const NEWER_EPOCH_MEMORY: Duration = Duration::from_secs(60);

impl<E: Effects> ReplicaManager<E> {
    /// Whether the lease is valid.
    pub(crate) fn has_lease(&self) -> bool {
        planted(Mutant::AnswersWithoutLease) || self.effects.clock().now() < self.leads_until.get()
    }

    /// Whether other brokers have taken over, and this one cannot learn which because it cannot write its metadata log.
    pub(crate) fn is_metadata_frozen(&self) -> bool {
        self.is_metadata_frozen.get() && !self.has_lease()
    }

    /// Record whether this broker has stepped down because it cannot write its metadata log.
    pub(crate) fn set_metadata_frozen(&self, is_frozen: bool) {
        self.is_metadata_frozen.set(is_frozen);
    }

    /// Whether the lease has ended and the partition has replicas on other brokers.
    pub(crate) fn lacks_lease_for(&self, topic_id: TopicId, id: PartitionId) -> bool {
        !self.has_lease() && self.hosted(topic_id, id).is_some_and(|partition| partition.has_other_replicas())
    }

    /// As [`ReplicaManager::led`], for an answer that a client will trust.
    ///
    /// # Errors
    /// Also [`PartitionError::NotLeader`], naming no leader, if another broker may lead by now.
    pub(crate) fn led_with_lease(
        &self,
        topic_id: TopicId,
        id: PartitionId,
        known: LeaderEpoch,
    ) -> Result<Rc<Partition<E>>, PartitionError> {
        self.check_lease(topic_id, id)?;
        self.led(topic_id, id, known)
    }

    /// Check that what this broker knows of a partition is still current.
    ///
    /// # Errors
    /// [`PartitionError::NotLeader`], naming no leader, if another broker may lead by now.
    pub(crate) fn check_lease(&self, topic_id: TopicId, id: PartitionId) -> Result<(), PartitionError> {
        if self.lacks_lease_for(topic_id, id) {
            return Err(PartitionError::NotLeader(CurrentLeader { node: None, epoch: LeaderEpoch::NONE }));
        }
        Ok(())
    }

    /// Wait for the renewal of a lease that has just ended, at most until [`RENEWAL_WAIT`] after its end.
    pub(crate) async fn await_lease(&self) {
        if self.has_lease() {
            return;
        }
        let renewed = pin!(async {
            while !self.has_lease() {
                self.lease_renewed.notified().await;
            }
        });
        self.effects.clock().finish_by(self.leads_until.get() + RENEWAL_WAIT, renewed).await;
    }

    /// Wake the fetches that wait for replicated partitions: the lease has ended or is back, so their answer changes.
    pub(super) fn wake_replicated_fetches(&self) {
        let replicated = self.replicated.borrow().clone();
        let hosted = replicated.iter().filter_map(|key| self.hosted(key.topic, key.partition));
        hosted.for_each(|partition| partition.wake_fetches());
    }
}

/// Decides what it means that a client has a record of a newer leader epoch than this replica knows.
///
/// Usually the replica's metadata lags, and the client has to retry. But the epoch may also be from a deleted topic of the same
/// name, or from another cluster, and then a retry never succeeds. If the replica's epoch stays the same for [`NEWER_EPOCH_WAIT`],
/// the client gets the answer that makes it reset its position.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct NewerEpoch {
    /// The replica's epoch when a newer one was first named, and that time.
    first_named: Option<(LeaderEpoch, Monotonic)>,
}

impl NewerEpoch {
    /// Note that a newer epoch than `own` is named; return whether the client has to retry.
    pub(super) fn is_awaited(&mut self, own: LeaderEpoch, now: Monotonic) -> bool {
        self.first_named.take_if(|(epoch, at)| *epoch != own || now.since(*at) >= NEWER_EPOCH_MEMORY);
        let (_, at) = *self.first_named.get_or_insert((own, now));
        now.since(at) < NEWER_EPOCH_WAIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_epoch_is_awaited_for_a_limited_time() {
        let mut newer = NewerEpoch::default();
        for (own, second, is_awaited) in
            [(3, 100, true), (3, 109, true), (3, 110, false), (3, 159, false), (3, 160, true), (4, 175, true)]
        {
            let now = Monotonic(0) + Duration::from_secs(second);
            assert_eq!(newer.is_awaited(LeaderEpoch(own), now), is_awaited, "epoch {own} at {second} s");
        }
    }
}
