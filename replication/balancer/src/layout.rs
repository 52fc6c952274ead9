//! The load of every broker once the moves in progress have completed, and the rules for where a replica may go.
//!
//! Brokers and partitions are named by their positions in the [`Cluster`].

use std::collections::BTreeMap;

use model::NodeId;

use crate::loads::{BrokerLoad, Loads, PartitionLoad};
use crate::mutant::{Mutant, planted};
use crate::{Broker, Cluster, Goal, Partition, Settings};

/// A broker gets no replica that would bring it closer than this to the disk limit.
const DISK_HEADROOM: f64 = 0.05;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Active,
    Cordoned,
    Draining,
    Down,
    /// Down for longer than the replacement timeout.
    Gone,
    /// Running, but without a recent load report.
    Unmeasured,
}

impl Standing {
    fn of(broker: &Broker, load: &BrokerLoad, now: u64, settings: &Settings) -> Self {
        let is_gone = |since| {
            planted(Mutant::ReplacesEarly)
                || settings.replace_after_ms.is_some_and(|after| now - since >= after)
        };
        let obeys = !planted(Mutant::IgnoresCordons);
        match load.down_since {
            _ if broker.is_draining && obeys => Self::Draining,
            Some(since) if is_gone(since) => Self::Gone,
            Some(_) => Self::Down,
            None if !load.is_fresh(now) => Self::Unmeasured,
            None if broker.is_cordoned && obeys => Self::Cordoned,
            None => Self::Active,
        }
    }

    pub(crate) const fn serves(self) -> bool {
        matches!(self, Self::Active | Self::Cordoned)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) standing: Standing,
    pub(crate) takes_load: bool,
    pub(crate) rack: usize,
    pub(crate) traffic: f64,
    /// The same by the short average.
    pub(crate) recent_traffic: f64,
    /// The same by the latest samples.
    pub(crate) latest_traffic: f64,
    pub(crate) traffic_variance: f64,
    pub(crate) bytes: f64,
    /// The most that its disks may hold meanwhile: replicas that leave are not subtracted.
    pub(crate) peak_bytes: f64,
    pub(crate) capacity: f64,
    pub(crate) partitions: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct Placed<'a> {
    pub(crate) partition: &'a Partition,
    pub(crate) load: &'a PartitionLoad,
    pub(crate) replicas: Vec<usize>,
    /// The lasting leader: a preferred leader that is away for a while still counts.
    pub(crate) leader: Option<usize>,
}

impl Placed<'_> {
    /// The traffic of its replica on a broker.
    pub(crate) fn traffic_on(&self, node: usize) -> f64 {
        self.traffic(self.leader == Some(node), self.load.written.long, self.load.read.long)
    }

    /// Every replica receives the records. The leader also sends them to the followers and consumers.
    pub(crate) fn traffic(&self, leads: bool, written: f64, read: f64) -> f64 {
        if leads { written * self.replicas.len() as f64 + read } else { written }
    }

    /// What a broker's traffic gains if the partition gets these replicas, the leader first.
    pub(crate) fn traffic_change(&self, replicas: &[usize], node: usize) -> f64 {
        let place = replicas.iter().position(|it| *it == node);
        let after =
            place.map_or(0.0, |at| self.traffic(at == 0, self.load.written.long, self.load.read.long));
        after - if self.replicas.contains(&node) { self.traffic_on(node) } else { 0.0 }
    }

    pub(crate) fn client_traffic(&self) -> f64 {
        self.load.written.long + self.load.read.long
    }
}

#[derive(Debug)]
pub(crate) struct Layout<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) settings: &'a Settings,
    pub(crate) now: u64,
    pub(crate) nodes: Vec<Node>,
    pub(crate) placed: Vec<Placed<'a>>,
}

impl<'a> Layout<'a> {
    pub(crate) fn new(cluster: &'a Cluster, loads: &'a Loads, settings: &'a Settings, now: u64) -> Self {
        let mut racks = BTreeMap::new();
        let nodes = cluster.brokers.iter().zip(loads.brokers.values()).map(|(broker, load)| {
            let (standing, next_rack) = (Standing::of(broker, load, now, settings), racks.len());
            Node {
                standing,
                takes_load: standing == Standing::Active && now >= load.avoided_until,
                rack: *racks.entry(&broker.rack).or_insert(next_rack),
                traffic: load.follower_read.long,
                recent_traffic: load.follower_read.short,
                latest_traffic: load.follower_read.latest,
                traffic_variance: load.follower_read.variance,
                bytes: 0.0,
                peak_bytes: load.sample.used_bytes as f64,
                capacity: (load.sample.used_bytes as f64 + load.sample.free_bytes as f64).max(1.0),
                partitions: Vec::new(),
            }
        });
        let mut layout = Self { cluster, settings, now, nodes: nodes.collect(), placed: Vec::new() };
        for (partition, load) in cluster.partitions.iter().zip(loads.partitions.values()) {
            layout.place(partition, load);
        }
        layout.nodes.iter_mut().for_each(|node| node.peak_bytes = node.peak_bytes.max(node.bytes));
        layout
    }

    fn place(&mut self, partition: &'a Partition, load: &'a PartitionLoad) {
        let replicas =
            Vec::from_iter(partition.replicas.iter().filter_map(|id| self.cluster.broker_index(*id)));
        let first = replicas.first().copied();
        let preferred =
            first.filter(|it| self.settings.elects_preferred && self.nodes[*it].standing != Standing::Gone);
        let actual = || replicas.iter().copied().find(|it| Some(self.id(*it)) == partition.leader);
        let placed = Placed { partition, load, leader: preferred.or_else(actual).or(first), replicas };
        for &at in &placed.replicas {
            let is_arriving = partition.is_moving && partition.out_of_sync.contains(&self.id(at));
            let node = &mut self.nodes[at];
            node.traffic += placed.traffic_on(at);
            node.recent_traffic +=
                placed.traffic(placed.leader == Some(at), load.written.short, load.read.short);
            node.latest_traffic +=
                placed.traffic(placed.leader == Some(at), load.written.latest, load.read.latest);
            node.traffic_variance += placed
                .traffic(placed.leader == Some(at), load.written.variance.sqrt(), load.read.variance.sqrt())
                .powi(2);
            node.bytes += load.size as f64;
            node.peak_bytes += if is_arriving { load.size as f64 } else { 0.0 };
            node.partitions.push(self.placed.len());
        }
        self.placed.push(placed);
    }

    pub(crate) fn id(&self, node: usize) -> NodeId {
        self.cluster.brokers[node].id
    }

    /// The mean over the active brokers.
    pub(crate) fn mean(&self, value: impl Fn(&Node) -> f64) -> f64 {
        let active = self.nodes.iter().filter(|it| it.standing == Standing::Active);
        active.clone().map(value).sum::<f64>() / active.count().max(1) as f64
    }

    /// The brokers that have replicas and one of these standings.
    pub(crate) fn holders(&self, standings: &[Standing]) -> Vec<usize> {
        let matches = |node: &Node| standings.contains(&node.standing) && !node.partitions.is_empty();
        (0..self.nodes.len()).filter(|at| matches(&self.nodes[*at])).collect()
    }

    pub(crate) fn may_move(&self, partition: usize, goal: Goal) -> bool {
        let Placed { partition, load, replicas, leader } = &self.placed[partition];
        if partition.is_moving || partition.leader.is_none() || replicas.len() != partition.replicas.len() {
            return false;
        }
        if goal == Goal::Replace {
            return load.written.observed_ms > 0;
        }
        (goal == Goal::Rack || !partition.has_coordinator || planted(Mutant::MovesCoordinators))
            && partition.out_of_sync.is_empty()
            && partition.leader == leader.map(|it| self.id(it))
            && replicas.iter().all(|it| self.nodes[*it].standing.serves())
            && load.written.observed_ms >= self.settings.short_window_ms()
            && load.held_ms(self.now, self.settings) == 0
            && !self.settings.excluded_topics.contains(&*partition.topic)
    }

    /// The gain in traffic between two brokers that a move must exceed. Where no placement is even, noise would otherwise send the
    /// same partitions back and forth after every cooldown. So a second move needs three standard errors.
    pub(crate) fn noise(&self, partition: usize, brokers: [usize; 2]) -> f64 {
        if !self.placed[partition].load.has_moved() || planted(Mutant::MovesBackByNoise) {
            return 0.0;
        }
        3.0 * brokers.iter().map(|it| self.nodes[*it].traffic_variance).sum::<f64>().sqrt()
    }

    /// How many replicas of a partition, besides the one that leaves, are in the rack of `node`.
    pub(crate) fn rack_mates(&self, partition: usize, leaving: usize, node: usize) -> usize {
        let others = self.placed[partition]
            .replicas
            .iter()
            .filter(|it| **it != leaving && !planted(Mutant::IgnoresRacks));
        others.filter(|it| self.nodes[**it].rack == self.nodes[node].rack).count()
    }

    pub(crate) fn keeps_racks(&self, partition: usize, from: usize, to: usize) -> bool {
        self.rack_mates(partition, from, to) <= self.rack_mates(partition, from, from)
    }

    pub(crate) fn disk_limit(&self) -> f64 {
        f64::from(self.settings.disk_max_percent) / 100.0
    }

    /// The share of a disk up to which it is filled, and down to which it is relieved.
    pub(crate) fn disk_target(&self) -> f64 {
        self.disk_limit() - DISK_HEADROOM
    }

    pub(crate) fn has_space(&self, node: &Node, bytes: u64) -> bool {
        node.peak_bytes + bytes as f64 <= node.capacity * self.disk_target()
            || planted(Mutant::IgnoresDiskLimit)
    }
}

/// What is evened out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    Traffic,
    Disk,
}

impl Measure {
    /// Bytes per second, or the share of the disk space that is used.
    pub(crate) fn level(self, node: &Node) -> f64 {
        match self {
            Self::Traffic => node.traffic,
            Self::Disk => node.bytes / node.capacity,
        }
    }

    pub(crate) const fn goal(self) -> Goal {
        match self {
            Self::Traffic => Goal::Traffic,
            Self::Disk => Goal::Disk,
        }
    }

    /// `None` if there is too little to balance.
    pub(crate) fn band(self, layout: &Layout<'_>) -> Option<Band> {
        let (settings, threshold) = (layout.settings, f64::from(layout.settings.threshold_percent) / 100.0);
        let (amount, least, capacity, width) = match self {
            Self::Traffic => (layout.mean(|it| it.traffic), settings.min_traffic_bytes_per_s, 1.0, threshold),
            Self::Disk => (
                layout.mean(|it| it.bytes),
                settings.min_disk_bytes,
                layout.mean(|it| it.capacity),
                2.0 * threshold,
            ),
        };
        (amount >= least.max(1) as f64).then(|| Band { mean: amount / capacity, width })
    }
}

/// The acceptable levels: up to `width` above the mean, and twice that below it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Band {
    pub(crate) mean: f64,
    pub(crate) width: f64,
}

impl Band {
    pub(crate) fn top(self) -> f64 {
        self.mean * (1.0 + self.width)
    }

    pub(crate) fn bottom(self) -> f64 {
        self.mean * (1.0 - 2.0 * self.width)
    }

    /// Above the band, in it, or below it.
    pub(crate) fn side(self, level: f64) -> std::cmp::Ordering {
        (level > self.top()).cmp(&(level < self.bottom()))
    }

    /// A broker that has left the band is brought back into this one, so that noise does not push it out again.
    pub(crate) fn inner(self) -> Self {
        Self { width: self.width / 2.0, ..self }
    }
}
