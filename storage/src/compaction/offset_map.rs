//! The newest offset of each key, by a hash of the key: 24 bytes a key, however long it is.

use std::hash::{DefaultHasher, Hasher};

use model::Offset;

/// What stands for a key. Two keys with the same one would be one key, so it has 128 bits, and depends on numbers that nobody
/// knows who writes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyHash([u64; 2]);

/// A table with open addressing that never grows: slots that are never written take no physical memory.
#[derive(Debug)]
pub(crate) struct OffsetMap {
    seed: [u64; 2],
    /// The hash, and the offset plus one; zeros are free.
    slots: Vec<[u64; 3]>,
    len: usize,
}

impl OffsetMap {
    /// One for at most `keys` keys, or as many as fit in `bytes_max`.
    pub(crate) fn new(seed: [u64; 2], keys: u64, bytes_max: usize) -> Self {
        let wanted = usize::try_from(keys).unwrap_or(usize::MAX).saturating_mul(FULL_OF).div_ceil(FULL) + 1;
        let slots = wanted.min(bytes_max / size_of::<[u64; 3]>()).max(SLOTS_MIN);
        Self { seed, slots: vec![[0; 3]; slots], len: 0 }
    }

    /// What stands for `key` in this map.
    pub(crate) fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash(self.seed.map(|seed| {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(seed);
            hasher.write(key);
            hasher.finish()
        }))
    }

    /// How many more keys there is room for.
    pub(crate) fn room(&self) -> usize {
        self.slots.len() * FULL / FULL_OF - self.len
    }

    /// Note that `key` is at `offset`, unless a newer one is known. There must be room.
    pub(crate) fn put(&mut self, key: KeyHash, offset: Offset) {
        let stored = u64::try_from(offset.0).expect("offsets of a log are not negative") + 1;
        let place = self.place(key);
        let known = self.slots[place][2];
        if known == 0 {
            self.len += 1;
            assert!(self.len < self.slots.len(), "who puts has asked for room");
        }
        self.slots[place] = [key.0[0], key.0[1], known.max(stored)];
    }

    /// The newest offset of `key`.
    pub(crate) fn get(&self, key: KeyHash) -> Option<Offset> {
        offset_in(&self.slots[self.place(key)])
    }

    /// The newest offset of every key, in no order.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = Offset> {
        self.slots.iter().filter_map(offset_in)
    }

    /// Where `key` is, or would be.
    fn place(&self, KeyHash([first, second]): KeyHash) -> usize {
        let slots = self.slots.len();
        let scaled = (u128::from(first) * u128::try_from(slots).unwrap_or(u128::MAX)) >> 64;
        let mut at = usize::try_from(scaled).unwrap_or(0);
        while self.slots[at][2] != 0 && self.slots[at][..2] != [first, second] {
            at = if at + 1 == slots { 0 } else { at + 1 };
        }
        at
    }
}

fn offset_in(slot: &[u64; 3]) -> Option<Offset> {
    i64::try_from(slot[2].checked_sub(1)?).ok().map(Offset)
}

/// So many slots of so many may be taken: with more, looking for one takes long.
const FULL: usize = 9;
const FULL_OF: usize = 10;

const SLOTS_MIN: usize = 20;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn it_has_what_a_map_has_until_it_is_full() {
        for (keys, bytes_max) in [(40, usize::MAX), (u64::MAX, 4_000), (1, 0)] {
            let mut map = OffsetMap::new([1, 2], keys, bytes_max);
            let mut expected = BTreeMap::new();
            let mut random = fastrand::Rng::with_seed(7);
            let room = map.room();
            assert!(room >= 18 && (bytes_max != usize::MAX || room >= 40), "{room}");
            while map.room() > 0 {
                let (key, offset) = (random.u32(..200).to_string(), Offset(random.i64(0..1_000_000)));
                map.put(map.hash(key.as_bytes()), offset);
                let known = expected.entry(key).or_insert(offset);
                *known = offset.max(*known);
            }
            assert_eq!(expected.len(), room);
            for key in 0..200 {
                let key = key.to_string();
                assert_eq!(map.get(map.hash(key.as_bytes())), expected.get(&key).copied(), "{key}");
            }
        }
    }
}
