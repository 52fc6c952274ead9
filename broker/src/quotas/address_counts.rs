//! Open client connections by address, on all shards together. The lock is taken only when a connection opens or closes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

/// Invariant: it has entries only for addresses with open connections. Clones share the counts.
#[derive(Debug, Default, Clone)]
pub(crate) struct AddressCounts(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

/// One connection, counted until this is dropped.
#[derive(Debug)]
pub(crate) struct AddressCount {
    counts: AddressCounts,
    address: IpAddr,
}

impl AddressCounts {
    /// Count a connection, unless its address has `limit` connections already.
    pub(crate) fn try_add(&self, address: IpAddr, limit: usize) -> Option<AddressCount> {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if counts.get(&address).copied().unwrap_or(0) >= limit {
            return None;
        }
        *counts.entry(address).or_default() += 1;
        Some(AddressCount { counts: self.clone(), address })
    }
}

impl Drop for AddressCount {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock().unwrap_or_else(PoisonError::into_inner);
        match counts.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.address)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_limited_separately_and_forgotten() {
        let (counts, [one, other]) =
            (AddressCounts::default(), [1, 2].map(|last| IpAddr::from([10, 0, 0, last])));
        let open = [one, one, other].map(|address| counts.try_add(address, 2).unwrap());
        assert!(counts.try_add(one, 2).is_none() && counts.try_add(other, 2).is_some());
        drop(open);
        assert!(counts.try_add(one, 0).is_none());
        assert!(counts.0.lock().unwrap().is_empty());
    }
}
