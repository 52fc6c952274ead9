//! A beam search for moves that even out traffic only together.
//!
//! With few busy partitions, the greedy planner can reach a placement that no single move improves. This search decides the busiest
//! partitions one after the other, and keeps the best partial plans, including some that are worse than no move.

use crate::Goal;
use crate::layout::{Band, Layout};

/// Larger clusters give the greedy planner more choice, and are not searched.
const BROKERS_MAX: usize = 16;
const PARTITIONS_MAX: usize = 32;
const BEAM_WIDTH: usize = 128;
/// What a leader change must gain, in squared deviations from the mean. A copy must gain twice as much.
const MOVE_COST: f64 = 0.002;

/// Each broker's traffic, as a multiple of the mean.
type Levels = [f64; BROKERS_MAX];

/// New replicas for a partition, the leader first. At most one of them needs a copy.
#[derive(Debug, Clone)]
pub(crate) struct Placement {
    pub(crate) partition: usize,
    pub(crate) replicas: Vec<usize>,
    pub(crate) added: Option<usize>,
    /// What it adds to the levels.
    effect: Levels,
}

#[derive(Clone)]
struct Candidate<'a> {
    levels: Levels,
    cost: f64,
    moves: Vec<&'a Placement>,
}

/// Moves after which every broker's traffic is below `ceiling`, in the order that keeps it most even meanwhile.
/// Without them, the broker `highest` has the most.
pub(crate) fn search(
    layout: &Layout<'_>,
    band: Band,
    highest: usize,
    ceiling: f64,
) -> Option<Vec<Placement>> {
    let weight = |at: &usize| layout.placed[*at].leader.map_or(0.0, |it| layout.placed[*at].traffic_on(it));
    if layout.nodes.len() > BROKERS_MAX || (0..layout.placed.len()).any(|at| weight(&at) >= ceiling) {
        return None;
    }
    let mut busiest = Vec::from_iter(
        (0..layout.placed.len())
            .filter(|at| weight(at) > band.mean / 100.0 && layout.may_move(*at, Goal::Traffic)),
    );
    busiest.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
    let choices =
        Vec::from_iter(busiest.iter().take(PARTITIONS_MAX).map(|at| placements(layout, *at, band.mean)));

    let mut levels: Levels = std::array::from_fn(|at| {
        layout.nodes.get(at).filter(|it| it.standing.serves()).map_or(1.0, |it| it.traffic / band.mean)
    });
    let mut beam = vec![Candidate { levels, cost: 0.0, moves: Vec::new() }];
    for placements in &choices {
        beam = extend(&beam, placements, layout);
    }
    let is_enough = |candidate: &Candidate<'_>| {
        let noise = candidate
            .moves
            .iter()
            .map(|it| layout.noise(it.partition, [highest, it.replicas[0]]))
            .fold(0.0, f64::max);
        candidate.levels.iter().all(|level| level * band.mean < ceiling - noise)
    };
    let mut moves = beam.into_iter().find(is_enough)?.moves;

    let mut ordered = Vec::new();
    while !moves.is_empty() {
        moves.sort_by(|a, b| a.deviation_after(&levels).total_cmp(&b.deviation_after(&levels)));
        let next = moves.remove(0);
        levels = next.applied_to(&levels);
        ordered.push(next.clone());
    }
    Some(ordered)
}

/// The best candidates after one more partition has moved or stayed, the best first.
fn extend<'a>(
    beam: &[Candidate<'a>],
    placements: &'a [Placement],
    layout: &Layout<'_>,
) -> Vec<Candidate<'a>> {
    let mut all = Vec::new();
    for candidate in beam {
        all.push((candidate.cost + deviation(&candidate.levels), candidate, None));
        let fitting = placements.iter().filter(|it| it.fits_after(&candidate.moves, layout));
        all.extend(fitting.map(|it| {
            (candidate.cost + it.cost() + it.deviation_after(&candidate.levels), candidate, Some(it))
        }));
    }
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    let best = all.into_iter().take(BEAM_WIDTH).map(|(_, before, placement)| match placement {
        Some(it) => Candidate {
            levels: it.applied_to(&before.levels),
            cost: before.cost + it.cost(),
            moves: [&before.moves[..], &[it]].concat(),
        },
        None => before.clone(),
    });
    best.collect()
}

/// The allowed moves of a partition.
fn placements(layout: &Layout<'_>, partition: usize, mean: f64) -> Vec<Placement> {
    let (placed, mut all) = (&layout.placed[partition], Vec::new());
    let targets =
        (0..layout.nodes.len()).filter(|to| layout.nodes[*to].takes_load && !placed.replicas.contains(to));
    let copies = targets.flat_map(|to| placed.replicas.iter().map(move |from| (*from, to)));
    for copy in copies.filter(|(from, to)| layout.keeps_racks(partition, *from, *to)).map(Some).chain([None])
    {
        let successor = |node: usize| copy.filter(|(from, _)| *from == node).map_or(node, |(_, to)| to);
        for leader in placed.replicas.iter().copied().map(successor) {
            // After a copy, only preferred-leader election replaces a leader that has kept its replica.
            let is_allowed = if placed.leader.map(successor) == Some(leader) {
                copy.is_some()
            } else {
                layout.nodes[leader].takes_load && (copy.is_none() || layout.settings.elects_preferred)
            };
            if is_allowed {
                let mut replicas = Vec::from_iter(placed.replicas.iter().copied().map(successor));
                replicas.sort_by_key(|it| *it != leader);
                let effect = std::array::from_fn(|node| placed.traffic_change(&replicas, node) / mean);
                all.push(Placement { partition, replicas, added: copy.map(|(_, to)| to), effect });
            }
        }
    }
    all
}

impl Placement {
    fn cost(&self) -> f64 {
        self.added.map_or(MOVE_COST, |_| 2.0 * MOVE_COST)
    }

    fn applied_to(&self, levels: &Levels) -> Levels {
        std::array::from_fn(|at| levels[at] + self.effect[at])
    }

    fn deviation_after(&self, levels: &Levels) -> f64 {
        deviation(&self.applied_to(levels))
    }

    fn fits_after(&self, earlier: &[&Self], layout: &Layout<'_>) -> bool {
        let arriving = earlier.iter().copied().chain([self]).filter(|it| it.added == self.added);
        let sizes = arriving.map(|it| layout.placed[it.partition].load.size);
        self.added.is_none_or(|to| layout.has_space(&layout.nodes[to], sizes.fold(0, u64::saturating_add)))
    }
}

fn deviation(levels: &Levels) -> f64 {
    levels.iter().map(|level| (level - 1.0).powi(2)).sum()
}
