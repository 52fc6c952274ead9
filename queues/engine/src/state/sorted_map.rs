//! A map for collections that usually have one item. A B-tree would allocate space for eleven.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// Inserting and removing move up to half of the items, so they should be small. It is encoded like a `BTreeMap`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SortedMap<K, V>(VecDeque<(K, V)>);

impl<K: Ord, V> SortedMap<K, V> {
    fn find(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(key))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).ok().map(|index| &self.0[index].1)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.find(key).ok().map(|index| &mut self.0[index].1)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.0.iter_mut().map(|(key, value)| (&*key, value))
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        self.0.reserve_exact(self.0.is_empty().into());
        match self.find(&key) {
            Ok(index) => self.0[index].1 = value,
            Err(index) => self.0.insert(index, (key, value)),
        }
    }

    pub(super) fn remove(&mut self, key: &K) {
        if let Ok(index) = self.find(key) {
            self.0.remove(index);
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.0.retain(|(key, _)| keep(key));
    }

    pub(super) fn shrink(&mut self) {
        if self.0.len() <= self.0.capacity() / 4 {
            self.0.shrink_to_fit();
        }
    }

    pub(super) fn memory(&self) -> usize {
        self.0.capacity() * size_of::<(K, V)>()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::log::format::encode;

    #[test]
    fn it_is_stored_like_a_tree() {
        let (mut map, mut tree, mut rng) =
            (SortedMap::default(), BTreeMap::new(), fastrand::Rng::with_seed(1));
        for value in 0..200 {
            let (added, removed) = (rng.u64(..20), rng.u64(..20));
            map.insert(added, value);
            tree.insert(added, value);
            assert_eq!(map.get(&removed), tree.remove(&removed).as_ref());
            map.remove(&removed);
            assert_eq!(encode(&map), encode(&tree));
        }
    }
}
