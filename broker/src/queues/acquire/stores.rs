//! Acquires records of share-partitions whose state is in a store. A visit first asks for all of them, so that they share a commit.

use std::rc::Rc;

use runtime::{Clock, Effects, Monotonic};
use storage::ReadError;

use super::{Acquisition, RETRY_PAUSE};
use crate::partitions::brokers::PATIENCE;
use crate::queues::shares::{Fed, Owner, PendingTake, Taken, Wanted};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// Records that a visit expects from one partition.
pub(super) struct Claim<E: Effects> {
    owner: Rc<Owner<E>>,
    partition: Rc<Partition<E>>,
    /// This many are reserved until they are collected.
    records: usize,
    /// `None` for a direct delivery.
    take: Option<PendingTake>,
}

impl Acquisition {
    fn wanted(&self, reserved: usize) -> Wanted {
        Wanted {
            member: self.sharer.id,
            records: self.records_left.saturating_sub(reserved),
            bytes: self.bytes_left,
            whole_batches: self.whole_batches,
        }
    }

    pub(super) async fn feed<E: Effects>(
        &mut self,
        owner: &Owner<E>,
        partition: &Partition<E>,
        now: Monotonic,
    ) -> Result<(), ReadError> {
        if owner.feed(partition, self.records_left, self.patience(now)).await? == Fed::Paused {
            self.wake_by(now + RETRY_PAUSE);
        }
        Ok(())
    }

    /// Reserve a partition's records, if it has any.
    pub(super) async fn claim<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        (owner, partition): (Rc<Owner<E>>, Rc<Partition<E>>),
        now: Monotonic,
    ) -> Option<Claim<E>> {
        match owner.direct_count(&partition, self.arrived).filter(|count| *count <= self.records_left) {
            Some(records) => {
                self.records_left -= records;
                Some(Claim { owner, partition, records, take: None })
            }
            None => self.ask_store(shard, (owner, partition), now).await,
        }
    }

    async fn ask_store<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        (owner, partition): (Rc<Owner<E>>, Rc<Partition<E>>),
        now: Monotonic,
    ) -> Option<Claim<E>> {
        let fed = self.feed(&owner, &partition, now).await;
        let Some(take) = owner.take(self.wanted(0)) else {
            // Damage is reported only after the records before it are delivered.
            fed.unwrap_or_else(|error| self.fail(shard, partition.key(), &error));
            return None;
        };
        self.records_left -= take.records;
        self.bytes_left -= take.bytes;
        Some(Claim { owner, partition, records: take.records, take: Some(take) })
    }

    /// Add the claimed records to the response. Where a direct delivery has become impossible, it asks the store instead.
    pub(super) async fn collect<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        mut claims: Vec<Claim<E>>,
        began: Monotonic,
    ) {
        while !claims.is_empty() {
            let (mut reserved, mut missed) = (claims.iter().map(|it| it.records).sum::<usize>(), Vec::new());
            self.records_left += reserved;
            self.bytes_left += claims.iter().flat_map(|it| &it.take).map(|it| it.bytes).sum::<usize>();
            for Claim { owner, partition, records, take } in std::mem::take(&mut claims) {
                reserved -= records;
                let (min_one, times) = (!self.has_records, (self.arrived, began + PATIENCE));
                let taken = match take {
                    Some(take) => Some(Box::pin(owner.collect(take, (self.bytes_left, min_one))).await),
                    None => {
                        Box::pin(owner.take_directly(self.wanted(reserved), min_one, times)).await.map(Ok)
                    }
                };
                match taken {
                    Some(Ok(taken)) => self.add(shard, &partition, taken).await,
                    Some(Err(error)) => self.fail(shard, partition.key(), &error),
                    None => missed.push((owner, partition)),
                }
            }
            for source in missed {
                if self.has_room() && shard.effects.clock().now() < began + PATIENCE {
                    claims.extend(self.ask_store(shard, source, shard.effects.clock().now()).await);
                } else {
                    self.wake_by(began);
                }
            }
        }
    }

    async fn add<E: Effects>(&mut self, shard: &ShardServices<E>, partition: &Partition<E>, taken: Taken) {
        let count: usize = taken.acquired.iter().map(|(offsets, _)| offsets.clone().count()).sum();
        if count > 0 {
            self.records_left = self.records_left.saturating_sub(count);
            return self.deliver(shard, partition.key(), taken.parts, taken.acquired);
        }
        // The store's answer has corrected the estimate, so the next visit may feed more.
        self.wake_by(shard.effects.clock().now());
        if taken.is_starved && !self.has_records {
            shard.effects.clock().sleep(RETRY_PAUSE / 10).await;
        }
    }
}
