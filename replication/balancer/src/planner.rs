//! Makes a plan by greedy search, one goal after the other. A plan moves each partition at most once.
//!
//! Under constant load, repeated planning comes to an end, because no goal undoes an earlier one: no move fills a disk or crowds a
//! rack, a traffic move narrows the gap between two brokers, and a disk move takes no broker's traffic out of the inner band.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use model::NodeId;

use crate::combination::{self, Placement};
use crate::layout::{Band, Layout, Measure, Node, Standing};
use crate::{Goal, Move};

/// The most moves in a plan.
pub(crate) const MOVES_MAX: usize = 10_000;
/// The most replicas that the search for one plan looks at.
const VISITS_MAX: usize = 2_000_000;
/// How many of the least or most loaded brokers are tried, in the cluster and in a rack.
const BROKERS_TRIED: usize = 5;
/// A search takes the best of this many useful moves, from the heaviest replicas.
const CANDIDATES: usize = 64;
/// How many replicas of a broker are tried in an exchange.
const EXCHANGES_TRIED: usize = 8;
/// A copy of this size halves the value of a move.
const COSTLY_BYTES: f64 = 1e9;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Reason {
    Gone,
    SharesRack,
    /// The share of the disk space that is used.
    DiskFull(f64),
    /// The level as a multiple of the mean.
    Uneven(Measure, f64),
}

impl Reason {
    const fn goal(self) -> Goal {
        match self {
            Self::Gone => Goal::Replace,
            Self::SharesRack => Goal::Rack,
            Self::DiskFull(_) => Goal::Disk,
            Self::Uneven(measure, _) => measure.goal(),
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Planned {
    pub(crate) change: Move,
    pub(crate) source: NodeId,
    pub(crate) target: NodeId,
    /// The broker that the reason is about.
    pub(crate) subject: NodeId,
    pub(crate) reason: Reason,
}

/// Moves a replica with its role, or only the leadership if `to` has a replica.
#[derive(Debug, Clone, Copy)]
struct Shift {
    partition: usize,
    from: usize,
    to: usize,
}

/// Brokers by level. Non-negative floats sort like their bits.
type Ranking = BTreeSet<(u64, usize)>;

pub(crate) struct Planner<'a> {
    layout: &'a Layout<'a>,
    /// The brokers after the plan.
    pub(crate) nodes: Vec<Node>,
    pub(crate) plan: Vec<Planned>,
    is_planned: Vec<bool>,
    measure: Measure,
    /// The brokers that take load, in the cluster (`None`) and in each rack.
    rankings: BTreeMap<Option<usize>, Ranking>,
    traffic_band: Option<Band>,
    visits: Cell<usize>,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(layout: &'a Layout<'a>) -> Self {
        Self {
            layout,
            nodes: layout.nodes.clone(),
            plan: Vec::new(),
            is_planned: vec![false; layout.placed.len()],
            measure: Measure::Traffic,
            rankings: BTreeMap::new(),
            traffic_band: Measure::Traffic.band(layout).map(Band::inner),
            visits: Cell::new(0),
        }
    }

    /// Replace the replicas of brokers that are gone, beginning with the partitions that have the fewest left.
    pub(crate) fn replace(&mut self) {
        let layout = self.layout;
        let gone = layout.holders(&[Standing::Gone]).into_iter();
        let mut lost = Vec::from_iter(
            gone.flat_map(|node| layout.nodes[node].partitions.iter().map(move |it| (*it, node))),
        );
        lost.sort_by_key(|(at, _)| {
            layout.placed[*at].replicas.len().saturating_sub(layout.placed[*at].partition.out_of_sync.len())
        });
        self.relocate(&lost, Reason::Gone);
    }

    /// Move replicas that share a rack to racks without one.
    pub(crate) fn spread_over_racks(&mut self) {
        let layout = self.layout;
        if layout.cluster.brokers.iter().any(|it| it.rack.is_none()) {
            return;
        }
        let racks = BTreeSet::from_iter(layout.nodes.iter().filter(|it| it.takes_load).map(|it| it.rack));
        let crowded = layout.placed.iter().enumerate().filter_map(|(at, placed)| {
            let node = placed.replicas.iter().rfind(|it| layout.rack_mates(at, **it, **it) > 0)?;
            let is_unused = |rack: &usize| placed.replicas.iter().all(|it| layout.nodes[*it].rack != *rack);
            racks.iter().any(is_unused).then_some((at, *node))
        });
        self.relocate(&Vec::from_iter(crowded), Reason::SharesRack);
    }

    fn relocate(&mut self, replicas: &[(usize, usize)], reason: Reason) {
        let layout = self.layout;
        if replicas.is_empty() {
            return;
        }
        self.rank_by(if self.traffic_band.is_some() { Measure::Traffic } else { Measure::Disk });
        let remaining =
            Vec::from_iter((0..self.nodes.len()).filter(|it| self.nodes[*it].standing != Standing::Gone));
        for &(partition, from) in replicas {
            if !self.visit(partition, reason.goal()) {
                continue;
            }
            let is_new = |to: &usize| !layout.placed[partition].replicas.contains(to);
            let mates = |to: usize| layout.rack_mates(partition, from, to);
            // Replicas share a rack only if no better rack has a broker left, even one that cannot take it at present.
            let allowed = match reason {
                Reason::Gone => (0..layout.placed[partition].replicas.len())
                    .find(|count| remaining.iter().any(|to| is_new(to) && mates(*to) <= *count))
                    .map_or(0, |least| least.max(mates(from))),
                _ => 0,
            };
            let fits = |to: &usize| {
                is_new(to)
                    && mates(*to) <= allowed
                    && layout.has_space(&self.nodes[*to], layout.placed[partition].load.size)
            };
            // Idle partitions do not change the ranking, so the number of replicas decides among the first few.
            let best = self
                .ranked(None)
                .filter(fits)
                .take(BROKERS_TRIED)
                .min_by_key(|to| (mates(*to), self.nodes[*to].partitions.len()));
            if let Some(to) = best {
                self.add(Shift { partition, from, to }, from, reason);
            }
        }
    }

    /// Move the largest replicas off disks that are over the limit, or `unfinished` on their way down to the target.
    pub(crate) fn relieve_disks(&mut self, unfinished: &BTreeSet<NodeId>) {
        let layout = self.layout;
        let used = |node: usize| Measure::Disk.level(&layout.nodes[node]);
        let is_full = |node: usize| used(node) > layout.disk_limit() || unfinished.contains(&layout.id(node));
        let full = Vec::from_iter(
            (0..self.nodes.len()).filter(|it| self.nodes[*it].standing.serves() && is_full(*it)),
        );
        if !full.is_empty() {
            self.rank_by(Measure::Disk);
        }
        for from in full {
            for partition in self.nodes[from].partitions.clone().into_iter().rev() {
                if self.level(from) > layout.disk_target()
                    && self.visit(partition, Goal::Disk)
                    && let Some(shift) = self
                        .shifts(partition, from, &self.least_loaded(from))
                        .into_iter()
                        .find(|it| self.amounts(*it).1 > 0.0)
                {
                    self.add(shift, from, Reason::DiskFull(used(from)));
                }
            }
        }
    }

    /// Bring these brokers into the inner band. They take turns, the most loaded first.
    pub(crate) fn even_out(&mut self, measure: Measure, mut brokers: Vec<usize>) {
        let Some(band) = measure.band(self.layout).filter(|_| !brokers.is_empty()).map(Band::inner) else {
            return;
        };
        self.rank_by(measure);
        // Brokers near the edge of the band come along, or noise would push them over it one by one.
        let safe = Band { width: band.width * 1.4, ..band };
        brokers.extend(self.ranked(None).filter(|it| safe.side(self.level(*it)).is_ne()));
        brokers.sort_unstable();
        brokers.dedup();
        brokers.sort_by(|a, b| self.level(*b).total_cmp(&self.level(*a)));
        let mut turns = VecDeque::from(brokers);
        while let Some(node) = turns.pop_front() {
            let shifts = if self.level(node) > band.top() {
                let single = self.best(node, &self.least_loaded(node), band, |_| true);
                single.map_or_else(|| self.exchange(node, band), |shift| vec![shift])
            } else if self.level(node) < band.bottom() {
                let mut sources = [None, Some(self.nodes[node].rack)]
                    .into_iter()
                    .flat_map(|rack| self.ranked(rack).rev().take(BROKERS_TRIED));
                Vec::from_iter(sources.find_map(|from| self.best(from, &[node], band, |it| it.to == node)))
            } else {
                continue;
            };
            turns.extend((!shifts.is_empty()).then_some(node));
            let reason = Reason::Uneven(measure, measure.level(&self.layout.nodes[node]) / band.mean);
            shifts.into_iter().for_each(|shift| self.add(shift, node, reason));
        }
    }

    /// A clearly better plan, if this one leaves a broker's traffic above the band. Its moves help only together.
    pub(crate) fn combined(&self) -> Option<Self> {
        let (layout, band) = (self.layout, Measure::Traffic.band(self.layout)?);
        let busiest = |nodes: &[Node]| {
            let serving = nodes.iter().enumerate().filter(|(_, it)| it.standing.serves());
            serving.map(|(at, it)| (at, it.traffic)).max_by(|a, b| a.1.total_cmp(&b.1))
        };
        let (highest, peak) = busiest(&self.nodes).filter(|(_, peak)| *peak > band.top())?;
        let placements = combination::search(layout, band, highest, peak - band.mean * band.inner().width)?;
        let ((subject, traffic), mut planner) = (busiest(&layout.nodes)?, Self::new(layout));
        for Placement { partition, replicas, added, .. } in placements {
            let placed = &layout.placed[partition];
            let source =
                placed.replicas.iter().copied().find(|it| !replicas.contains(it)).or(placed.leader)?;
            let [source, target, subject] =
                [source, added.unwrap_or(replicas[0]), subject].map(|it| layout.id(it));
            let to = replicas.into_iter().map(|it| layout.id(it)).collect();
            let change = Move {
                key: placed.partition.key,
                from: placed.partition.replicas.clone(),
                to,
                goal: Goal::Traffic,
            };
            let reason = Reason::Uneven(Measure::Traffic, traffic / band.mean);
            planner.adopt(partition, Planned { change, source, target, subject, reason });
        }
        Some(planner)
    }

    /// Add a move that was planned elsewhere. No goal may be planned afterwards, because the rankings are not updated.
    pub(crate) fn adopt(&mut self, partition: usize, planned: Planned) {
        let placed = &self.layout.placed[partition];
        let replicas =
            Vec::from_iter(planned.change.to.iter().filter_map(|it| self.layout.cluster.broker_index(*it)));
        for at in BTreeSet::from_iter(placed.replicas.iter().chain(&replicas)) {
            let gained = f64::from(replicas.contains(at)) - f64::from(placed.replicas.contains(at));
            let (node, bytes) = (&mut self.nodes[*at], gained * placed.load.size as f64);
            node.traffic += placed.traffic_change(&replicas, *at);
            node.bytes += bytes;
            node.peak_bytes += bytes.max(0.0);
        }
        self.plan.push(planned);
    }

    /// The most useful move from a broker to one of `targets`, or of a leadership.
    fn best(
        &self,
        from: usize,
        targets: &[usize],
        band: Band,
        accept: impl Fn(Shift) -> bool,
    ) -> Option<Shift> {
        let shifts = self.movable(from).flat_map(|partition| self.shifts(partition, from, targets));
        let useful = shifts.filter(|it| accept(*it)).filter_map(|it| Some((self.value(it, band)?, it)));
        useful.take(CANDIDATES).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, shift)| shift)
    }

    /// For a broker whose replicas are all too heavy to move: a move that makes room on another broker, then the move to that one.
    fn exchange(&mut self, node: usize, band: Band) -> Vec<Shift> {
        let (targets, ceiling) = (self.least_loaded(node), self.level(node) - margin(band));
        let heaviest =
            self.movable(node).take(EXCHANGES_TRIED).flat_map(|it| self.shifts(it, node, &targets));
        for main in Vec::from_iter(heaviest.filter(|it| self.keeps_traffic(*it))) {
            self.account(main, 1.0);
            let lowers_all = |other: Shift| {
                let (less, more) = self.level_changes(other);
                self.level(node).max(self.level(other.from) - less).max(self.level(other.to) + more)
                    < ceiling - self.noise(main)
            };
            let other = self.best(main.to, &self.least_loaded(main.to), band, lowers_all);
            self.account(main, -1.0);
            if let Some(other) = other {
                return vec![other, main];
            }
        }
        Vec::new()
    }

    /// How much a move lowers the variance of the levels, for its cost. `None` if noise could explain the gain.
    fn value(&self, shift: Shift, band: Band) -> Option<f64> {
        let (gap, (less, more)) = (self.level(shift.from) - self.level(shift.to), self.level_changes(shift));
        let replicas = self.layout.nodes[shift.from].partitions.len().max(1) as f64;
        let is_useful = gap > band.mean * band.width
            && gap - less.max(more) > margin(band) + self.noise(shift)
            && less > band.mean / replicas / 20.0
            && self.keeps_traffic(shift);
        let copied = self.layout.placed[shift.partition].load.copy_size() as f64;
        let cost = match self.measure {
            Measure::Traffic if self.copies(shift) => 2.0 * (1.0 + copied / COSTLY_BYTES),
            _ => 1.0,
        };
        is_useful.then(|| less * (gap - less.midpoint(more)) / cost)
    }

    fn noise(&self, shift: Shift) -> f64 {
        match self.measure {
            Measure::Traffic => self.layout.noise(shift.partition, [shift.from, shift.to]),
            Measure::Disk => 0.0,
        }
    }

    /// Whether a move for the disks' sake leaves traffic as even as it is.
    fn keeps_traffic(&self, shift: Shift) -> bool {
        let (traffic, _) = self.amounts(shift);
        self.traffic_band.filter(|_| self.measure == Measure::Disk && traffic >= 1.0).is_none_or(|band| {
            self.nodes[shift.to].traffic + traffic <= band.top()
                && self.nodes[shift.from].traffic - traffic >= band.bottom()
        })
    }

    /// The allowed moves of one replica.
    fn shifts(&self, partition: usize, from: usize, targets: &[usize]) -> Vec<Shift> {
        let (layout, placed) = (self.layout, &self.layout.placed[partition]);
        let followers = placed.replicas.iter().filter(|to| placed.leader == Some(from) && **to != from);
        let others = targets.iter().filter(|to| {
            !placed.replicas.contains(to)
                && layout.keeps_racks(partition, from, **to)
                && layout.has_space(&self.nodes[**to], placed.load.size)
        });
        followers
            .chain(others)
            .filter(|to| self.nodes[**to].takes_load)
            .map(|&to| Shift { partition, from, to })
            .collect()
    }

    /// A broker's partitions that may move, the heaviest first.
    fn movable(&self, node: usize) -> impl Iterator<Item = usize> {
        self.nodes[node].partitions.iter().rev().copied().filter(|it| self.visit(*it, self.measure.goal()))
    }

    fn visit(&self, partition: usize, goal: Goal) -> bool {
        self.visits.update(|visits| visits + 1);
        self.visits.get() < VISITS_MAX
            && self.plan.len() + 2 <= MOVES_MAX
            && !self.is_planned[partition]
            && self.layout.may_move(partition, goal)
    }

    fn copies(&self, shift: Shift) -> bool {
        !self.layout.placed[shift.partition].replicas.contains(&shift.to)
    }

    /// The traffic and the bytes that a move carries.
    fn amounts(&self, shift: Shift) -> (f64, f64) {
        let placed = &self.layout.placed[shift.partition];
        let traffic = placed.traffic_on(shift.from);
        if self.copies(shift) {
            (traffic, placed.load.size as f64)
        } else {
            (traffic - placed.traffic_on(shift.to), 0.0)
        }
    }

    /// By how much a move lowers the level of its source, and raises that of its target.
    fn level_changes(&self, shift: Shift) -> (f64, f64) {
        match (self.measure, self.amounts(shift)) {
            (Measure::Traffic, (traffic, _)) => (traffic, traffic),
            (Measure::Disk, (_, bytes)) => {
                (bytes / self.nodes[shift.from].capacity, bytes / self.nodes[shift.to].capacity)
            }
        }
    }

    fn level(&self, node: usize) -> f64 {
        self.measure.level(&self.nodes[node])
    }

    fn ranked(&self, rack: Option<usize>) -> impl DoubleEndedIterator<Item = usize> {
        self.rankings.get(&rack).into_iter().flatten().map(|(_, node)| *node)
    }

    /// The least loaded brokers with free disk space, in the cluster and in the rack of `node`.
    fn least_loaded(&self, node: usize) -> Vec<usize> {
        let first = |rack| {
            self.ranked(rack).filter(|it| self.layout.has_space(&self.nodes[*it], 0)).take(BROKERS_TRIED)
        };
        let anywhere = Vec::from_iter(first(None));
        anywhere
            .iter()
            .copied()
            .chain(first(Some(self.nodes[node].rack)).filter(|it| !anywhere.contains(it)))
            .collect()
    }

    fn rank_by(&mut self, measure: Measure) {
        self.measure = measure;
        self.rankings.clear();
        for node in 0..self.nodes.len() {
            self.set_ranked(node, true);
            self.nodes[node].partitions.sort_by_cached_key(|at| match measure {
                Measure::Traffic => self.layout.placed[*at].traffic_on(node).to_bits(),
                Measure::Disk => self.layout.placed[*at].load.size,
            });
        }
    }

    fn set_ranked(&mut self, node: usize, is_ranked: bool) {
        let entry = (self.level(node).abs().to_bits(), node);
        for rack in [None, Some(self.nodes[node].rack)] {
            let ranking = self.rankings.entry(rack).or_default();
            if is_ranked && self.nodes[node].takes_load {
                ranking.insert(entry);
            } else {
                ranking.remove(&entry);
            }
        }
    }

    /// Apply a move to the loads (`sign` 1), or take it back (-1).
    fn account(&mut self, shift: Shift, sign: f64) {
        let (traffic, bytes) = self.amounts(shift);
        for (node, sign) in [(shift.from, -sign), (shift.to, sign)] {
            self.set_ranked(node, false);
            self.nodes[node].traffic += sign * traffic;
            self.nodes[node].bytes += sign * bytes;
            self.set_ranked(node, true);
        }
        self.nodes[shift.to].peak_bytes += sign * bytes;
        self.is_planned[shift.partition] = sign > 0.0;
    }

    fn add(&mut self, shift: Shift, subject: usize, reason: Reason) {
        self.account(shift, 1.0);
        let (layout, placed) = (self.layout, &self.layout.placed[shift.partition]);
        let mut to = placed.replicas.clone();
        if self.copies(shift) {
            to.iter_mut().filter(|it| **it == shift.from).for_each(|it| *it = shift.to);
            self.nodes[shift.to].partitions.push(shift.partition);
        }
        // The leader comes first, so that preferred-leader election keeps it.
        let leader = if placed.leader == Some(shift.from) { Some(shift.to) } else { placed.leader };
        to.sort_by_key(|it| Some(*it) != leader);
        let to = to.into_iter().map(|it| layout.id(it)).collect();
        let change = Move {
            key: placed.partition.key,
            from: placed.partition.replicas.clone(),
            to,
            goal: reason.goal(),
        };
        let [source, target, subject] = [shift.from, shift.to, subject].map(|it| layout.id(it));
        self.plan.push(Planned { change, source, target, subject, reason });
    }
}

/// The least by which a move must leave its target below the former level of its source.
fn margin(band: Band) -> f64 {
    band.mean * band.width / 2.0
}
