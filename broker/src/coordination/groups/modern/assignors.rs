//! Who is to read which partition. Members are numbers here: their places in a list.

use std::collections::{BTreeMap, BTreeSet};

use replication::lane::PartitionKey;

use crate::coordination::groups::api::Assignment;

/// A way to deal out partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Assignor {
    /// As evenly as the subscriptions allow, with few moves.
    Uniform,
    /// Each topic in runs: in topics of one size a member gets the same numbers.
    Range,
    /// As `Uniform`; members that get nothing then share partitions with others.
    Simple,
}

/// A topic that somebody wants.
#[derive(Debug)]
pub(super) struct Wanted {
    /// Not empty.
    pub(super) partitions: Vec<PartitionKey>,
    /// Not empty, ascending.
    pub(super) members: Vec<usize>,
}

/// Passes over all partitions after which unequal subscriptions are taken for balanced.
const PASSES_MAX: usize = 16;

impl Assignor {
    /// Kafka's name.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
            Self::Simple => "simple",
        }
    }

    /// The new targets of members that have had these.
    pub(super) fn assign(self, topics: &[Wanted], before: &[&Assignment]) -> Vec<Assignment> {
        let owners =
            if self == Self::Range { topics.iter().map(in_runs).collect() } else { balanced(topics, before) };
        let mut targets = vec![Assignment::new(); before.len()];
        for (key, owner) in
            topics.iter().zip(owners).flat_map(|(topic, owners)| topic.partitions.iter().zip(owners))
        {
            targets[owner].insert(*key);
        }
        if self == Self::Simple {
            let is_idle: Vec<bool> = targets.iter().map(Assignment::is_empty).collect();
            for topic in topics {
                for (member, key) in topic
                    .members
                    .iter()
                    .filter(|member| is_idle[**member])
                    .zip(topic.partitions.iter().cycle())
                {
                    targets[*member].insert(*key);
                }
            }
        }
        targets
    }
}

/// The owner of each partition.
fn in_runs(Wanted { partitions, members }: &Wanted) -> Vec<usize> {
    let (each, rest) = (partitions.len() / members.len(), partitions.len() % members.len());
    members
        .iter()
        .enumerate()
        .flat_map(|(place, member)| std::iter::repeat_n(*member, each + usize::from(place < rest)))
        .collect()
}

/// For each topic the owner of each partition.
fn balanced(topics: &[Wanted], before: &[&Assignment]) -> Vec<Vec<usize>> {
    let had: BTreeMap<_, _> = before
        .iter()
        .enumerate()
        .flat_map(|(member, keys)| keys.iter().map(move |key| (key, member)))
        .collect();
    let kept = |topic: &Wanted| {
        topic
            .partitions
            .iter()
            .map(|key| had.get(key).copied().filter(|member| topic.members.binary_search(member).is_ok()))
            .collect()
    };
    let mut owners: Vec<Vec<Option<usize>>> = topics.iter().map(kept).collect();
    let mut loads = vec![0; before.len()];
    owners.iter().flatten().flatten().for_each(|owner| loads[*owner] += 1);
    let even = owners.iter().map(Vec::len).sum::<usize>() / before.len().max(1);
    // First what nobody has, then from those who have most: so nothing moves that need not.
    for spared in [usize::MAX, even + 1, even].into_iter().chain([0; PASSES_MAX]) {
        let moves: usize = topics
            .iter()
            .zip(&mut owners)
            .map(|(topic, owners)| level(topic, owners, &mut loads, spared))
            .sum();
        if moves == 0 && spared == 0 {
            break;
        }
    }
    owners.into_iter().map(|owners| owners.into_iter().flatten().collect()).collect()
}

/// Give partitions of a topic to who has least, from nobody and from members that have more than `spared`; count the moves.
fn level(topic: &Wanted, owners: &mut [Option<usize>], loads: &mut [usize], spared: usize) -> usize {
    let mut by_load: BTreeSet<(usize, usize)> =
        topic.members.iter().map(|member| (loads[*member], *member)).collect();
    let mut moves = 0;
    for owner in owners {
        let (least, taker) = *by_load.first().expect("somebody wants it");
        if owner.is_none_or(|owner| loads[owner] > spared.max(least + 1)) {
            let giver = owner.replace(taker).map(|giver| (giver, loads[giver] - 1));
            for (member, load) in giver.into_iter().chain([(taker, least + 1)]) {
                by_load.remove(&(std::mem::replace(&mut loads[member], load), member));
                by_load.insert((load, member));
            }
            moves += 1;
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use model::Uuid;

    use super::*;
    use crate::coordination::groups::api::keys_of;

    fn assign(assignor: Assignor, sizes: &[i32], before: &[Assignment]) -> Vec<Assignment> {
        let topics = (1..).zip(sizes).map(|(id, size)| Wanted {
            partitions: keys_of(Uuid::from_random([id; 16]), 0..*size).collect(),
            members: (0..before.len()).collect(),
        });
        assignor.assign(&topics.collect::<Vec<_>>(), &before.iter().collect::<Vec<_>>())
    }

    #[test]
    fn uniform_is_even_and_moves_only_to_who_comes_and_from_who_goes() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let (sizes, mut before) = ([(); 3].map(|()| rng.i32(1..20)), Vec::new());
            for _ in 0..20 {
                let joins = before.len() < 2 || rng.u8(..3) > 0;
                if joins {
                    before.push(Assignment::new());
                } else {
                    before.remove(rng.usize(..before.len()));
                }
                let after = assign(Assignor::Uniform, &sizes, &before);
                let loads: Vec<usize> = after.iter().map(Assignment::len).collect();
                assert_eq!(i32::try_from(loads.iter().sum::<usize>()), Ok(sizes.iter().sum()));
                assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{seed}: {loads:?}");
                for (had, has) in before.iter().zip(&after).filter(|(had, _)| !had.is_empty()) {
                    assert!(if joins { has.is_subset(had) } else { had.is_subset(has) }, "{seed}");
                }
                before = after;
            }
        }
    }

    #[test]
    fn range_keeps_numbers_together_and_simple_leaves_nobody_idle() {
        let numbers = |assignor, sizes: &[i32], members| -> Vec<Vec<i32>> {
            assign(assignor, sizes, &vec![Assignment::new(); members])
                .iter()
                .map(|keys| keys.iter().map(|key| key.partition.0).collect())
                .collect()
        };
        assert_eq!(numbers(Assignor::Range, &[3, 3], 2), [vec![0, 1, 0, 1], vec![2, 2]]);
        assert_eq!(numbers(Assignor::Simple, &[2], 5), [[0], [1], [0], [1], [0]]);
    }
}
