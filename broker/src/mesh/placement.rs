//! Which shard owns which partition: the same on every shard, except while a partition moves. Nothing on disk depends on it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use model::{PartitionId, TopicId};
use runtime::hash::HashMap;

/// The placement of partitions on shards: evenly, but for those that somebody wants elsewhere.
#[derive(Debug, Clone)]
pub struct Placement {
    shards: usize,
    /// Empty on most brokers.
    chosen: Arc<HashMap<(TopicId, PartitionId), usize>>,
    moved: Arc<Moved>,
}

/// The partitions that have moved since the start. Each shard has its own copy, so the lock is never contended.
#[derive(Debug, Default)]
struct Moved {
    any: AtomicBool,
    owners: RwLock<HashMap<(TopicId, PartitionId), usize>>,
}

impl Placement {
    /// The placement on so many shards.
    #[must_use]
    pub fn new(shards: usize) -> Self {
        Self::with_chosen(shards, HashMap::default())
    }

    /// The same with these partitions on shards of somebody's choice.
    ///
    /// # Panics
    /// If there is no such shard.
    #[must_use]
    pub fn with_chosen(shards: usize, chosen: HashMap<(TopicId, PartitionId), usize>) -> Self {
        assert!(chosen.values().all(|shard| *shard < shards), "{chosen:?} on {shards} shards");
        Self { shards, chosen: Arc::new(chosen), moved: Arc::default() }
    }

    /// The placement of the start, for one shard. Its clones share the moves that are noted in it.
    pub(crate) fn for_shard(&self) -> Self {
        Self { moved: Arc::default(), ..self.clone() }
    }

    /// Note that a partition has moved, and forget the moves of topics that no longer exist.
    pub(crate) fn set_owner(
        &self,
        key: (TopicId, PartitionId),
        shard: usize,
        exists: impl Fn(TopicId) -> bool,
    ) {
        let mut owners = self.moved.owners.write().unwrap_or_else(PoisonError::into_inner);
        owners.retain(|(topic_id, _), _| exists(*topic_id));
        owners.insert(key, shard);
        self.moved.any.store(true, Ordering::Relaxed);
    }

    /// How many shards there are.
    #[must_use]
    pub const fn shards(&self) -> usize {
        self.shards
    }

    /// The shard that owns a partition. Unless they are placed otherwise, partitions of one topic go around all shards, and
    /// topics start at different ones.
    #[must_use]
    #[inline]
    pub fn owner(&self, topic_id: TopicId, partition: PartitionId) -> usize {
        if self.moved.any.load(Ordering::Relaxed) {
            let owners = self.moved.owners.read().unwrap_or_else(PoisonError::into_inner);
            if let Some(shard) = owners.get(&(topic_id, partition)) {
                return *shard;
            }
        }
        if let Some(shard) = self.chosen.get(&(topic_id, partition)) {
            return *shard;
        }
        let bits = u128::from_be_bytes(topic_id.0);
        let hash = (bits ^ (bits >> 64)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let hash = u64::try_from(hash & 0x7fff_ffff).expect("31 bits are left");
        let sum = hash + u64::from(partition.0.unsigned_abs());
        usize::try_from(sum % self.shards as u64).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Uuid;

    /// How many topics have their partition 0 on each shard.
    fn first_partitions(shards: usize, topics: u128) -> Vec<usize> {
        let mut counts = vec![0; shards];
        for topic in 1..=topics {
            // As good as random, and always the same.
            let bits = topic.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            let id = Uuid::from_random(bits.to_be_bytes());
            counts[Placement::new(shards).owner(id, PartitionId(0))] += 1;
        }
        counts
    }

    #[test]
    fn partitions_of_a_topic_go_around_all_shards() {
        for shards in [1, 2, 3, 7] {
            let placement = Placement::new(shards);
            let owner = |index| placement.owner(Uuid::from_random([9; 16]), PartitionId(index));
            for index in 0..20 {
                assert_eq!(owner(index + 1), (owner(index) + 1) % shards, "{shards} {index}");
            }
        }
    }

    #[test]
    fn a_chosen_partition_is_where_it_was_chosen_to_be_and_no_other_moves() {
        let topics = [5, 6].map(|byte| Uuid::from_random([byte; 16]));
        let even = Placement::new(4);
        let partition = (topics[0], PartitionId(3));
        let shard = (even.owner(partition.0, partition.1) + 2) % 4;
        let placement = Placement::with_chosen(4, HashMap::from_iter([(partition, shard)]));
        for topic in topics {
            for index in (0..9).map(PartitionId) {
                let expected = if (topic, index) == partition { shard } else { even.owner(topic, index) };
                assert_eq!(placement.owner(topic, index), expected, "{topic} {index}");
            }
        }
    }

    #[test]
    fn topics_begin_on_different_shards() {
        let counts = first_partitions(4, 200);
        assert!(counts.iter().all(|count| (30..70).contains(count)), "{counts:?}");
    }
}
