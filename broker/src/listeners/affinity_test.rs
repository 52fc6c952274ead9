//! Steps connections and shards through minutes of traffic, and checks that each planted bug is noticed.

use super::*;
use crate::mutant::plant;

const SHARDS: usize = 4;
const STEP: Duration = Duration::from_millis(10);
const STEPS: u32 = 12_000;

/// Connections that each make one request in every step.
#[derive(Clone, Copy)]
struct Traffic {
    connections: usize,
    /// The share of the requests for shard 0, in percent; the others are spread evenly.
    percent: u32,
    /// CPU time of a request at its connection's shard, and at its partition's.
    here_us: u32,
    there_us: u32,
    /// From half-time on, `here_us` is this many times as much.
    growth: u32,
}

const LIGHT: Traffic = Traffic { connections: 40, percent: 100, here_us: 20, there_us: 20, growth: 1 };

#[derive(Debug)]
struct Outcome {
    at_shard_0: usize,
    moves: usize,
    /// Steps in which a shard had more work than time.
    overloaded: u32,
}

fn run(seed: u64, traffic: Traffic) -> Outcome {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut connections: Vec<_> =
        (0..traffic.connections).map(|index| (index % SHARDS, Affinity::default())).collect();
    let (mut loads, mut cpu) = (<[Load; SHARDS]>::default(), [Duration::ZERO; SHARDS]);
    let (mut moves, mut overloaded) = (0, 0);
    for step in 1..=STEPS {
        let (now, mut work) = (Monotonic::default() + STEP * step, [Duration::ZERO; SHARDS]);
        let here_us = traffic.here_us * if step > STEPS / 2 { traffic.growth } else { 1 };
        // They begin at different times.
        for (here, affinity) in connections.iter_mut().take(step as usize / 2) {
            let owner = if rng.u32(..100) < traffic.percent { 0 } else { rng.usize(..SHARDS) };
            work[*here] += Duration::from_micros(here_us.into());
            work[owner] += Duration::from_micros(traffic.there_us.into());
            affinity.visit(owner);
            let wish = affinity.wish(*here, now, || loads[*here].sheds(now, cpu[*here]));
            if let Some(to) = wish.filter(|to| loads[*to].takes(now, cpu[*to])) {
                affinity.note_move(*here, to, now);
                (*here, moves) = (to, moves + 1);
            }
        }
        overloaded += u32::from(work.iter().any(|work| *work > STEP));
        cpu.iter_mut().zip(work).for_each(|(cpu, work)| *cpu += work.min(STEP));
    }
    Outcome { at_shard_0: connections.iter().filter(|(here, _)| *here == 0).count(), moves, overloaded }
}

/// Some traffic, and what must come of it.
type Case = (Traffic, fn(&Outcome) -> bool);

const GATHERS: Case = (LIGHT, |it| (it.at_shard_0, it.moves) == (40, 30));
const STAYS_IF_SPREAD: Case = (Traffic { percent: 0, ..LIGHT }, |it| it.moves == 0);
const NEVER_OVERLOADS: Case = (Traffic { here_us: 300, ..LIGHT }, |it| it.overloaded == 0 && it.moves < 10);
const RECOVERS: Case = (Traffic { growth: 15, ..LIGHT }, |it| it.overloaded < 300 && it.at_shard_0 < 40);
/// Shard 0 is half idle without the second connection, and saturated with it.
const SETTLES: Case = (Traffic { connections: 2, here_us: 4_600, ..LIGHT }, |it| it.moves < 12);

#[test]
fn connections_gather_at_their_shard_unless_that_overloads_it() {
    for (index, (traffic, holds)) in
        [GATHERS, STAYS_IF_SPREAD, NEVER_OVERLOADS, RECOVERS, SETTLES].into_iter().enumerate()
    {
        let outcome = run(index as u64, traffic);
        assert!(holds(&outcome), "case {index}: {outcome:?}");
    }
}

#[test]
fn every_planted_bug_is_noticed() {
    for (bug, (traffic, holds)) in [
        (Mutant::MovesWithoutMajority, STAYS_IF_SPREAD),
        (Mutant::MovesToBusyShard, NEVER_OVERLOADS),
        (Mutant::ShedsNoConnection, RECOVERS),
        (Mutant::MovesWithoutPause, SETTLES),
    ] {
        plant(Some(bug));
        assert!(!holds(&run(0, traffic)), "{bug:?} went unnoticed");
    }
}
