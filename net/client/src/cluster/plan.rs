//! Where replicas go when a broker leaves or has come: as few move as can be, and no partition is in fewer racks for it. Pure.

use std::collections::BTreeMap;

use crate::{Error, Result};

/// A partition: its topic and its index.
pub type Key = (String, i32);
/// The replicas of partitions, by topic and index.
pub type Assignment = BTreeMap<Key, Vec<i32>>;
/// The brokers that take replicas, each with its rack.
pub type Racks = BTreeMap<i32, Option<String>>;
/// The rack in which a topic wants its leaders, for the topics that have one.
pub type LeaderRacks = BTreeMap<String, String>;

/// Put each replica of the broker `leaving` on the one that has fewest, without regard to leader racks.
///
/// # Errors
/// A partition has a replica on every other broker.
pub fn drain(all: Assignment, racks: &Racks, leaving: i32) -> Result<Assignment> {
    drain_with_leader_racks(all, racks, &LeaderRacks::new(), leaving)
}

/// Put each replica of the broker `leaving` on the one that has fewest. A partition keeps a replica in its leader's rack if it can.
///
/// # Errors
/// A partition has a replica on all of them.
pub(crate) fn drain_with_leader_racks(
    mut all: Assignment,
    racks: &Racks,
    preferred: &LeaderRacks,
    leaving: i32,
) -> Result<Assignment> {
    let mut loads = loads(racks, all.values().flatten());
    for ((topic, index), replicas) in &mut all {
        let Some(place) = replicas.iter().position(|replica| *replica == leaving) else { continue };
        replicas[place] = successor(replicas, place, racks, &loads, preferred.get(topic)).ok_or_else(|| {
            format!("no broker can take over the replica of {topic}-{index}: the others have one already, or are down, draining or cordoned; add a broker, or lower the replication factor with `millrace topic alter {topic} --replicas N`")
        }).map_err(Error::Invalid)?;
        *loads.entry(replicas[place]).or_default() += 1;
    }
    Ok(all)
}

/// Move replicas from brokers that have more to those that have fewer, and spread who is first; topic by topic, since some are far larger
/// than others, and then over all.
pub fn balance(mut all: Assignment, racks: &Racks) -> Assignment {
    let mut partitions: Vec<_> = all.iter_mut().map(|((topic, _), replicas)| (topic, replicas)).collect();
    partitions.chunk_by_mut(|a, b| a.0 == b.0).for_each(|topic| even_out(topic, racks));
    even_out(&mut partitions, racks);
    all
}

/// [`resize_with_leader_racks`] for topics without a leader rack.
///
/// # Errors
/// Too few brokers take replicas.
pub fn resize(all: Assignment, racks: &Racks, factor: usize) -> Result<Assignment> {
    resize_with_leader_racks(all, racks, &LeaderRacks::new(), factor)
}

/// Give every partition `factor` replicas and spread who is first. Existing replicas stay as far as they are needed, and one in the leader's
/// rack stays last.
///
/// # Errors
/// Too few brokers take replicas.
pub fn resize_with_leader_racks(
    mut all: Assignment,
    racks: &Racks,
    preferred: &LeaderRacks,
    factor: usize,
) -> Result<Assignment> {
    let mut held = loads(racks, all.values().flatten());
    for ((topic, index), replicas) in &mut all {
        let rack = preferred.get(topic);
        while replicas.len() > factor {
            let surplus = |place: &usize| {
                let load = held.get(&replicas[*place]);
                let is_spare = !is_needed_in(rack, replicas, *place, racks, replicas[*place]);
                (
                    load.is_none(),
                    is_spare,
                    neighbours(replicas, *place, racks, replicas[*place]),
                    load.copied(),
                )
            };
            let Some(place) = (0..replicas.len()).max_by_key(surplus) else { break };
            held.entry(replicas.remove(place)).and_modify(|load| *load -= 1);
        }
        while replicas.len() < factor {
            add_replica(replicas, racks, &mut held, rack).ok_or_else(|| {
                format!(
                    "{topic}-{index} cannot have {factor} replicas: only {} running broker(s) accept new replicas",
                    racks.len()
                )
            }).map_err(Error::Invalid)?;
        }
    }
    let partitions = all.iter_mut().map(|((topic, _), replicas)| (topic, replicas));
    spread_leaders(&mut Vec::from_iter(partitions.filter(|it| !preferred.contains_key(it.0))), racks);
    Ok(all)
}

/// Other brokers for a partition whose replicas are all `lost`: as many as it had, or as there are.
pub fn replacements(all: &Assignment, racks: &Racks, lost: &[i32]) -> Vec<i32> {
    let mut racks = racks.clone();
    racks.retain(|broker, _| !lost.contains(broker));
    let (mut held, mut replicas) = (loads(&racks, all.values().flatten()), Vec::new());
    while replicas.len() < lost.len() && add_replica(&mut replicas, &racks, &mut held, None).is_some() {}
    replicas
}

/// Add the best broker that has no replica of the partition yet; `None` if there is none.
fn add_replica(
    replicas: &mut Vec<i32>,
    racks: &Racks,
    held: &mut BTreeMap<i32, usize>,
    rack: Option<&String>,
) -> Option<()> {
    const VACANT: i32 = -1;
    let broker = successor(&[replicas, &[VACANT][..]].concat(), replicas.len(), racks, held, rack)?;
    *held.entry(broker).or_default() += 1;
    replicas.push(broker);
    Some(())
}

fn even_out(partitions: &mut [(&String, &mut Vec<i32>)], racks: &Racks) {
    let mut held = loads(racks, partitions.iter().flat_map(|(_, replicas)| replicas.iter()));
    for (_, replicas) in &mut *partitions {
        let mut places: Vec<usize> = (0..replicas.len()).collect();
        places.sort_by_key(|place| std::cmp::Reverse(held.get(&replicas[*place]).copied()));
        for place in places {
            let Some(to) = successor(replicas, place, racks, &held, None) else { continue };
            let keeps_racks =
                neighbours(replicas, place, racks, to) <= neighbours(replicas, place, racks, replicas[place]);
            if keeps_racks && shift(&mut held, replicas[place], to) {
                replicas[place] = to;
            }
        }
    }
    spread_leaders(partitions, racks);
}

fn spread_leaders(partitions: &mut [(&String, &mut Vec<i32>)], racks: &Racks) {
    let mut led = loads(racks, partitions.iter().filter_map(|(_, replicas)| replicas.first()));
    for (_, replicas) in partitions {
        let least =
            (0..replicas.len()).min_by_key(|place| led.get(&replicas[*place]).copied().unwrap_or(usize::MAX));
        if let Some(place) = least.filter(|place| shift(&mut led, replicas[0], replicas[*place])) {
            replicas.swap(0, place);
        }
    }
}

/// Count one over from one broker to another, if that makes them more alike.
fn shift(loads: &mut BTreeMap<i32, usize>, from: i32, to: i32) -> bool {
    let (Some(&more), Some(&less)) = (loads.get(&from), loads.get(&to)) else { return false };
    if more > less + 1 {
        loads.extend([(from, more - 1), (to, less + 1)]);
    }
    more > less + 1
}

fn loads<'a>(racks: &Racks, replicas: impl Iterator<Item = &'a i32>) -> BTreeMap<i32, usize> {
    let mut loads: BTreeMap<i32, usize> = racks.keys().map(|broker| (*broker, 0)).collect();
    for replica in replicas {
        loads.entry(*replica).and_modify(|load| *load += 1);
    }
    loads
}

/// The best broker for the replica at `place`, of those that have none of the partition.
fn successor(
    replicas: &[i32],
    place: usize,
    racks: &Racks,
    loads: &BTreeMap<i32, usize>,
    rack: Option<&String>,
) -> Option<i32> {
    let others = racks.keys().copied().filter(|broker| !replicas.contains(broker));
    others.min_by_key(|broker| {
        let is_needed = is_needed_in(rack, replicas, place, racks, *broker);
        (!is_needed, neighbours(replicas, place, racks, *broker), loads[broker])
    })
}

/// Whether a broker at `place` would be the partition's only replica in the rack.
fn is_needed_in(rack: Option<&String>, replicas: &[i32], place: usize, racks: &Racks, broker: i32) -> bool {
    rack.is_some()
        && racks.get(&broker).and_then(Option::as_ref) == rack
        && neighbours(replicas, place, racks, broker) == 0
}

/// How many replicas but that at `place` are in a broker's rack.
fn neighbours(replicas: &[i32], place: usize, racks: &Racks, broker: i32) -> usize {
    let rack = |broker| racks.get(&broker)?.as_ref();
    let others = replicas.iter().filter(|other| **other != replicas[place]);
    others.filter(|other| rack(broker).is_some() && rack(**other) == rack(broker)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: &LeaderRacks = &BTreeMap::new();

    fn on_three() -> Assignment {
        (0..12)
            .map(|index| (("t".to_owned(), index), (0..3).map(|place| (index + place) % 3 + 1).collect()))
            .collect()
    }

    fn counts(all: &Assignment, racks: &Racks) -> Vec<usize> {
        loads(racks, all.values().flatten()).into_values().collect()
    }

    #[test]
    fn a_new_broker_gets_its_share_as_far_as_racks_allow() {
        let racks: Racks = (1..=4).map(|broker| (broker, None)).collect();
        let balanced = balance(on_three(), &racks);
        assert_eq!(counts(&balanced, &racks), [9; 4]);
        assert_eq!(balance(balanced.clone(), &racks), balanced);
        let racks: Racks = (1..).zip(["a", "b", "c", "a"].map(|rack| Some(rack.to_owned()))).collect();
        assert_eq!(counts(&balance(on_three(), &racks), &racks), [6, 12, 12, 6]);
    }

    #[test]
    fn another_replication_factor_spreads_replicas_and_leaders() {
        let racks: Racks = (1..=3).map(|broker| (broker, None)).collect();
        let on_one: Assignment = (0..12).map(|index| (("t".to_owned(), index), vec![1])).collect();
        for (before, factor, held) in [
            (on_one.clone(), 3, [12, 12, 12]),
            (on_one.clone(), 2, [12, 6, 6]),
            (on_three(), 2, [8, 8, 8]),
            (on_three(), 1, [4, 4, 4]),
        ] {
            let after = resize_with_leader_racks(before, &racks, ANY, factor).unwrap();
            assert!(after.values().all(|replicas| replicas.len() == factor), "{after:?}");
            assert_eq!(counts(&after, &racks), held, "{after:?}");
            let led = loads(&racks, after.values().map(|replicas| &replicas[0]));
            assert_eq!(Vec::from_iter(led.into_values()), [4; 3], "{after:?}");
        }
        assert_eq!(resize_with_leader_racks(on_three(), &racks, ANY, 3).unwrap(), on_three());
        assert!(resize_with_leader_racks(on_one, &racks, ANY, 4).is_err());
    }

    #[test]
    fn fewer_replicas_leave_brokers_that_are_down_and_keep_racks_apart() {
        let racks: Racks = (1..).zip(["a", "a", "b"].map(|rack| Some(rack.to_owned()))).collect();
        let one = |replicas: &[i32]| Assignment::from([(("t".to_owned(), 0), replicas.to_vec())]);
        assert_eq!(resize_with_leader_racks(one(&[9, 1, 2, 3]), &racks, ANY, 2).unwrap(), one(&[1, 3]));
        assert_eq!(resize_with_leader_racks(one(&[1]), &racks, ANY, 2).unwrap(), one(&[1, 3]));
        assert_eq!(replacements(&one(&[3, 9]), &racks, &[3, 9]), [1, 2]);
        assert_eq!(replacements(&one(&[1, 2, 3]), &racks, &[1, 2, 3]), [0; 0]);
    }

    #[test]
    fn a_broker_leaves_if_others_can_take_all() {
        let racks = |count| (1..=count).map(|broker| (broker, None)).collect();
        assert_eq!(
            counts(&drain_with_leader_racks(on_three(), &racks(5), ANY, 2).unwrap(), &racks(5)),
            [12, 0, 12, 6, 6]
        );
        assert!(drain_with_leader_racks(on_three(), &racks(3), ANY, 2).is_err());
    }

    #[test]
    fn every_partition_keeps_or_gets_a_replica_in_the_rack_of_its_leader() {
        let racks: Racks = (1..).zip(["a", "b", "c", "b"].map(|rack| Some(rack.to_owned()))).collect();
        let preferred = &LeaderRacks::from([("t".to_owned(), "b".to_owned())]);
        let on_one: Assignment = (0..12).map(|index| (("t".to_owned(), index), vec![1])).collect();
        let on_two = resize_with_leader_racks(on_three(), &racks, preferred, 2).unwrap();
        for all in [
            resize_with_leader_racks(on_three(), &racks, preferred, 1).unwrap(),
            resize_with_leader_racks(on_one, &racks, preferred, 2).unwrap(),
            drain_with_leader_racks(on_two.clone(), &racks, preferred, 2).unwrap(),
            on_two,
        ] {
            assert!(all.values().all(|it| it.contains(&2) || it.contains(&4)), "{all:?}");
        }
    }
}
