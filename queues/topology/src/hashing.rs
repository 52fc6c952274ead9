//! Hashes and hash maps that behave the same in every run.

use std::hash::Hash;

use foldhash::quality::FixedState;

pub(crate) type Map<K, V> = rpds::HashTrieMapSync<K, V, FixedState>;

/// Every change copies a path of nodes, so they are narrower than the library's default.
const DEGREE: u8 = 16;

pub(crate) fn new_map<K: Eq + Hash, V>() -> Map<K, V> {
    Map::new_with_hasher_and_degree_and_ptr_kind(FixedState::default(), DEGREE)
}

/// FNV-1a with a final mix. It must never change: topic names and consistent hashing depend on it.
pub(crate) fn stable_hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, step))
}

/// The finalizer of SplitMix64.
pub(crate) const fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
