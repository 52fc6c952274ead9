//! From whom observers have the metadata: brokers that are no members of the quorum hang below those in a tree, so that nobody sends it to
//! thousands.

use model::NodeId;

/// Observers that one broker passes the metadata on to, while nobody fails.
pub const RELAY_FAN_OUT: usize = 32;

/// Choose whom the observer `me` asks, when so many `attempts` have failed in a row. Both lists are in the order of ids; `observers`
/// names those that serve, `me` among them or not. It is always somebody nearer to the quorum, so there is no circle. `None` without members.
#[must_use]
pub fn relay_of(me: NodeId, members: &[NodeId], observers: &[NodeId], attempts: usize) -> Option<NodeId> {
    let place = observers.partition_point(|observer| *observer < me);
    // Who is down may be so with all its neighbours: those further on are asked, and not all ask the same.
    let above = (place / RELAY_FAN_OUT).checked_sub(members.len()).filter(|_| attempts == 0);
    let above = above.and_then(|above| observers[..place].get(above));
    above.or_else(|| members.get((place + attempts).checked_rem(members.len())?)).copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn thousands_hang_in_a_tree_and_try_every_member_when_it_fails() {
        let all: Vec<_> = (0..3_000).map(NodeId).collect();
        let (members, observers) = all.split_at(7);
        let mut below = BTreeMap::<NodeId, usize>::new();
        for me in observers {
            let relay = relay_of(*me, members, observers, 0).unwrap();
            assert!(relay < *me);
            *below.entry(relay).or_default() += 1;
            let mut tried: Vec<_> = (1..=7).filter_map(|n| relay_of(*me, members, observers, n)).collect();
            tried.sort();
            assert_eq!(tried, members);
        }
        assert_eq!(below.values().max(), Some(&RELAY_FAN_OUT));
        assert_eq!(relay_of(NodeId(1), &[], &[], 0), None);
    }
}
