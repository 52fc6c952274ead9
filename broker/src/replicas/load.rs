//! Measures partitions for the balancer.

use std::cell::Cell;

use balancer::{Key, Move, PartitionSample};
use model::Offset;
use runtime::Effects;

use super::{Partition, ReplicaManager};

/// A partition's traffic since its last sample.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    written: Cell<u64>,
    read: Cell<u64>,
    /// This broker led the partition at that sample.
    was_led: Cell<bool>,
}

impl Traffic {
    /// Count bytes that the leader has appended.
    pub(crate) fn note_written(&self, bytes: usize) {
        self.written.update(|it| it + bytes as u64);
    }

    /// Count bytes that were read for a client.
    pub(crate) fn note_read(&self, bytes: usize) {
        self.read.update(|it| it + bytes as u64);
    }

    /// Take back bytes that will be read again, because the fetch waits for more.
    pub(crate) fn note_unsent(&self, bytes: usize) {
        self.read.update(|it| it.saturating_sub(bytes as u64));
    }
}

/// The load of one shard since its last sample.
#[derive(Debug, Default)]
pub(crate) struct ShardLoad {
    /// The partitions that were led at both samples.
    /// Each has the local bytes that a new replica would leave in the bucket.
    pub(crate) led: Vec<(PartitionSample, u64)>,
    pub(crate) follower_read: u64,
    pub(crate) replicas: usize,
    pub(crate) bytes: u64,
}

impl<E: Effects> ReplicaManager<E> {
    /// Take a sample. Only one task may call this.
    pub(crate) async fn take_load(&self) -> ShardLoad {
        let (mut load, skips_tiered) = (ShardLoad::default(), self.config().skips_tiered_records());
        self.for_each(|partition| {
            let (traffic, leads, size) = (&partition.traffic, partition.leads(), partition.log.size_bytes());
            let (written, read) = (traffic.written.take(), traffic.read.take());
            match (traffic.was_led.replace(leads), leads) {
                (true, true) => {
                    let after = |offset| partition.log.closed_bytes_after(offset);
                    let pointer = partition.pointer().filter(|_| skips_tiered);
                    let tiered = pointer.map_or(0, |(_, it)| after(Offset::ZERO) - after(it.end));
                    load.led.push((PartitionSample { key: key_of(partition), written, read, size }, tiered));
                }
                (false, false) => load.follower_read += read,
                _ => {}
            }
            load.replicas += 1;
            load.bytes += size;
        })
        .await;
        load
    }

    /// The bytes that the new replica of a move lacks, if this shard leads the partition.
    pub(crate) fn remaining_of(&self, change: &Move) -> Option<u64> {
        let (partition, mut stats) =
            (self.hosted(change.key.topic, change.key.partition)?, Default::default());
        partition.add_standing(&mut stats);
        stats.followers.get(&change.added()?.0).map(|it| it.bytes)
    }

    /// Whether the balancer is moving the partition to this broker.
    pub(crate) fn is_added_by_balancer(&self, partition: &Partition<E>) -> bool {
        partition.look_at_replica(|it| it.record().moves.adding.contains(&self.node)) && {
            let name = Move::stored_name(key_of(partition));
            let stored = self.image().broker_config(None, &name).and_then(|it| Move::from_stored(&name, it));
            stored.is_some_and(|it| it.added() == Some(self.node))
        }
    }
}

const fn key_of<E: Effects>(partition: &Partition<E>) -> Key {
    Key { topic: partition.topic_id, partition: partition.name.partition }
}
