//! Steps a broker's shards through an hour of traffic, and checks that each planted bug is noticed.

use model::{PartitionId, Uuid};

use super::*;
use crate::mutant::plant;

const SHARDS: usize = 4;
const PERIODS: u32 = 720;

#[derive(Clone, Copy)]
struct Traffic {
    /// The first shard of each partition, and the CPU it needs, in percent.
    partitions: &'static [(usize, u64)],
    /// They need that in one period out of so many, and a tenth of it otherwise.
    busy_every: u32,
    /// CPU that follows partition 0 from shard to shard, but is not seen as its work.
    hidden: u64,
    /// Work that each partition's shard has for a partition that cannot move.
    fixed_work: u64,
}

const STEADY: Traffic = Traffic { partitions: &[], busy_every: 1, hidden: 0, fixed_work: 0 };

#[derive(Debug)]
struct Outcome {
    moves: u32,
    /// The load of the busiest shard at the end.
    highest: u64,
}

fn run(seed: u64, traffic: Traffic) -> Outcome {
    let key = |index: usize| PartitionKey {
        topic: Uuid::from_random([1; 16]),
        partition: PartitionId(index.try_into().unwrap()),
    };
    let (mut rng, mut balancer) = (fastrand::Rng::with_seed(seed), Balancer::default());
    let mut owners: Vec<_> = traffic.partitions.iter().map(|(shard, _)| *shard).collect();
    let (fixed, mut outcome) = (key(owners.len()), Outcome { moves: 0, highest: 0 });
    for period in 1..=PERIODS {
        let mut loads = vec![ShardLoad { cpu_percent: 0, work: vec![(fixed, traffic.fixed_work)] }; SHARDS];
        loads[owners[0]].cpu_percent = traffic.hidden;
        for (index, (owner, (_, need))) in owners.iter().zip(traffic.partitions).enumerate() {
            let need = if period % traffic.busy_every == 0 { *need } else { need / 10 } + rng.u64(0..2);
            loads[*owner].cpu_percent = (loads[*owner].cpu_percent + need).min(100);
            loads[*owner].work.push((key(index), need));
        }
        outcome.highest = loads.iter().map(|load| load.cpu_percent).max().unwrap();
        if let Some((moved, to)) =
            balancer.step(&loads, Monotonic::default() + PERIOD * period, |it| it != fixed)
        {
            owners[usize::try_from(moved.partition.0).unwrap()] = to;
            outcome.moves += 1;
        }
    }
    outcome
}

/// Some traffic, and what must come of it.
type Case = (Traffic, fn(&Outcome) -> bool);

const SPREADS: Case =
    (Traffic { partitions: &[(0, 45); 4], ..STEADY }, |it| it.moves == 3 && it.highest < 50);
const LEAVES_A_LIGHT_LOAD: Case = (Traffic { partitions: &[(0, 30); 2], ..STEADY }, |it| it.moves == 0);
const IGNORES_BURSTS: Case =
    (Traffic { partitions: &[(0, 45); 2], busy_every: 3, ..STEADY }, |it| it.moves == 0);
const LEAVES_A_SINGLE_PARTITION: Case = (Traffic { partitions: &[(0, 95)], ..STEADY }, |it| it.moves == 0);
const LEAVES_A_FULL_BROKER: Case =
    (Traffic { partitions: &[(0, 45), (0, 45), (1, 70), (2, 70), (3, 70)], ..STEADY }, |it| it.moves == 0);
/// Every move looks worthwhile, and overloads the next shard.
const SETTLES: Case =
    (Traffic { partitions: &[(0, 40)], hidden: 50, fixed_work: 40, ..STEADY }, |it| it.moves < 8);

#[test]
fn partitions_move_when_that_relieves_a_shard() {
    let cases = [
        SPREADS,
        LEAVES_A_LIGHT_LOAD,
        IGNORES_BURSTS,
        LEAVES_A_SINGLE_PARTITION,
        LEAVES_A_FULL_BROKER,
        SETTLES,
    ];
    for (index, (traffic, holds)) in cases.into_iter().enumerate() {
        for seed in 0..5 {
            let outcome = run(seed, traffic);
            assert!(holds(&outcome), "case {index}, seed {seed}: {outcome:?}");
        }
    }
}

#[test]
fn every_planted_bug_is_noticed() {
    for (bug, (traffic, holds)) in [
        (Mutant::BalancesBursts, IGNORES_BURSTS),
        (Mutant::BalancesBlindly, LEAVES_A_SINGLE_PARTITION),
        (Mutant::BalancesWithoutStay, SETTLES),
    ] {
        plant(Some(bug));
        assert!(!holds(&run(0, traffic)), "{bug:?} went unnoticed");
    }
}
