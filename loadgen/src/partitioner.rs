//! Which partition a record goes to, as Kafka's producer decides it: by the hash of its key, or one partition until a
//! batch is full. Pure.

use anyhow::{Result, bail};
use murmur2::{KAFKA_SEED, murmur2};

use crate::batch::{KEY_LEN, Keys, put_key};

/// Draws keys and chooses partitions for one connection, which reaches the partitions of one leader.
#[derive(Debug)]
pub(crate) struct Partitioner {
    keys: Keys,
    by_key: bool,
    /// Of each partition of the topic, its place among those of this connection.
    places: Vec<Option<usize>>,
    reachable: usize,
    next_key: u64,
    sticky: Sticky,
    rng: fastrand::Rng,
}

/// The partition that records without a decisive key go to for now.
#[derive(Debug, Default)]
struct Sticky {
    place: usize,
    records: usize,
}

impl Partitioner {
    /// For a topic of `partition_count`, of which this connection writes to `partitions`.
    pub(crate) fn new(
        keys: Keys,
        ignore_keys: bool,
        partitions: &[u32],
        partition_count: usize,
        seed: u64,
    ) -> Result<Self> {
        let mut places = vec![None; partition_count];
        for (place, &partition) in partitions.iter().enumerate() {
            places[usize::try_from(partition)?] = Some(place);
        }
        let by_key = keys != Keys::None && !ignore_keys;
        let reachable = partitions.len();
        let mut rng = fastrand::Rng::with_seed(seed);
        let sticky = Sticky { place: rng.usize(..reachable), records: 0 };
        // Connections begin at different keys, or all would write to the same partition at the same time.
        let next_key = match keys {
            Keys::Cycle(many) | Keys::Random(many) => rng.u64(..many.max(1)),
            Keys::None | Keys::Sequential => 0,
        };
        Ok(Self { keys, by_key, places, reachable, next_key, sticky, rng })
    }

    /// The next record's key and the place of its partition. `has_open_batch` tells whether a batch of that place waits
    /// for more records, `batch_records` how many one holds.
    pub(crate) fn next(
        &mut self,
        batch_records: usize,
        has_open_batch: impl Fn(usize) -> bool,
    ) -> Result<(u64, usize)> {
        if !self.by_key {
            return Ok((self.draw_key(), self.stick(batch_records, has_open_batch)));
        }
        // Keys of other leaders' partitions are for the connections to these.
        for _ in 0..DRAWS_MAX {
            let key = self.draw_key();
            let mut text = [0; KEY_LEN];
            put_key(&mut text, key);
            if let Some(place) = self.places[partition_of(&text, self.places.len())] {
                return Ok((key, place));
            }
        }
        bail!("one of the brokers leads no partition that a key maps to: use more keys")
    }

    fn draw_key(&mut self) -> u64 {
        match self.keys {
            Keys::None => 0,
            Keys::Random(many) => self.rng.u64(..many.max(1)),
            Keys::Sequential => self.next_in_turn(u64::MAX),
            Keys::Cycle(many) => self.next_in_turn(many.max(1)),
        }
    }

    fn next_in_turn(&mut self, many: u64) -> u64 {
        let key = self.next_key;
        self.next_key = (key + 1) % many;
        key
    }

    /// Kafka moves on when a batch's worth was given, but not while a batch is half full, unless that was two's worth.
    fn stick(&mut self, batch_records: usize, has_open_batch: impl Fn(usize) -> bool) -> usize {
        let Sticky { place, records } = self.sticky;
        if records >= 2 * batch_records || (records >= batch_records && !has_open_batch(place)) {
            self.sticky = Sticky { place: self.rng.usize(..self.reachable), records: 0 };
        }
        self.sticky.records += 1;
        self.sticky.place
    }
}

/// Kafka's choice for a record with a key.
fn partition_of(key: &[u8], partitions: usize) -> usize {
    usize::try_from(murmur2(key, KAFKA_SEED) & 0x7fff_ffff).expect("31 bits fit") % partitions
}

/// A leader with one of many thousand partitions is still found.
const DRAWS_MAX: usize = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// The values of Apache Kafka's own test of its hash.
    #[test]
    fn keys_are_hashed_as_kafka_does() {
        for (key, expect) in [
            ("21", -973_932_308i32),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes(), KAFKA_SEED).cast_signed(), expect, "{key}");
        }
    }

    /// Two connections, to the leaders of the even and of the odd partitions: a key goes to one partition only.
    #[test]
    fn a_key_has_one_partition_however_many_leaders_there_are() {
        let leaders = [vec![0, 2, 4], vec![1, 3, 5]];
        let mut seen = std::collections::HashMap::new();
        for (seed, partitions) in leaders.iter().enumerate() {
            let mut partitioner =
                Partitioner::new(Keys::Random(50), false, partitions, 6, seed as u64).unwrap();
            for _ in 0..1_000 {
                let (key, place) = partitioner.next(10, |_| false).unwrap();
                assert_eq!(*seen.entry(key).or_insert(partitions[place]), partitions[place]);
            }
        }
        assert!((40..=50).contains(&seen.len()));
        let mut lonely = Partitioner::new(Keys::Cycle(1), false, &[0], 1_000, 1).unwrap();
        assert!(lonely.next(10, |_| false).is_err(), "the one key belongs to another leader");
    }

    #[test]
    fn a_sticky_producer_stays_until_a_batch_is_full() {
        let partitions: Vec<u32> = (0..1_000).collect();
        let runs = |open: bool| {
            let mut partitioner = Partitioner::new(Keys::Random(9), true, &partitions, 1_000, 3).unwrap();
            let places: Vec<usize> = (0..60).map(|_| partitioner.next(10, |_| open).unwrap().1).collect();
            places.chunk_by(|a, b| a == b).map(<[usize]>::len).collect::<Vec<_>>()
        };
        assert_eq!(runs(false), [10; 6]);
        assert_eq!(runs(true), [20; 3]);
    }
}
