//! **Invariant**: two members of a consumer group (KIP-848) never own the same partition while the sessions of both are running.
//!
//! Source: KIP-848: the coordinator assigns a partition only after its owner has revoked it or has been removed from the group.

use std::collections::{BTreeMap, BTreeSet};

/// What the members of one group own.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    /// By client: its partitions, and the earliest time at which its session can end.
    claims: BTreeMap<String, (BTreeSet<i32>, u64)>,
}

impl Ownership {
    /// A heartbeat was answered: the client owns exactly these partitions, and cannot be removed before `until`.
    pub(crate) fn claim(
        &mut self,
        who: &str,
        owned: &BTreeSet<i32>,
        until: u64,
        now: u64,
    ) -> Result<(), String> {
        self.release(who);
        self.claims.retain(|_, (_, until)| *until > now);
        if until <= now {
            return Ok(());
        }
        if let Some((other, (theirs, _))) =
            self.claims.iter().find(|(_, (theirs, _))| !theirs.is_disjoint(owned))
        {
            return Err(format!("{who} is assigned {owned:?} while {other} owns {theirs:?}"));
        }
        self.claims.insert(who.to_owned(), (owned.clone(), until));
        Ok(())
    }

    /// The client has given up all its partitions.
    pub(crate) fn release(&mut self, who: &str) {
        self.claims.remove(who);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_free_once_it_is_revoked_or_its_owner_has_expired() {
        let (mut group, both, second) = (Ownership::default(), BTreeSet::from([0, 1]), BTreeSet::from([1]));
        group.claim("a", &both, 100, 0).expect("the first member");
        assert!(group.claim("b", &second, 150, 50).is_err());
        assert!(group.claim("b", &second, 40, 50).is_ok(), "an answer that arrives after its session");
        group.claim("a", &BTreeSet::from([0]), 160, 60).expect("a revocation");
        assert!(group.claim("b", &second, 170, 70).is_ok());
        assert!(group.claim("b", &both, 260, 160).is_ok());
    }
}
