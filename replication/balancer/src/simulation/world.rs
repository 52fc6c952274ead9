//! A simulated cluster: traffic, copies, elections, load reports, and the latency that clients see.

use std::sync::Arc;

use fastrand::Rng;
use model::{NodeId, PartitionId, Uuid};

use crate::{
    Action, Balancer, Broker, BrokerSample, Cluster, Key, LatencyWatch, Mode, Partition, PartitionSample,
    Report, Settings, Status, whole,
};

pub(super) const MB: f64 = 1e6;
pub(super) const MINUTE: u64 = 60_000;
/// How long a move stalls the clients of its partition.
const STALL_S: f64 = 0.2;

#[derive(Default)]
pub(super) struct Host {
    pub(super) capacity: f64,
    /// The copy rate above which its clients' latency rises.
    pub(super) spare_bytes_per_s: f64,
    pub(super) down_since: Option<u64>,
    /// Since when its reports are lost.
    pub(super) mute_since: Option<u64>,
    /// It runs, but copies nothing.
    pub(super) is_stuck: bool,
    pub(super) used: f64,
    latency: LatencyWatch,
    rate: Option<u64>,
}

#[derive(Default)]
pub(super) struct Log {
    pub(super) written: f64,
    pub(super) fan_out: f64,
    pub(super) size: f64,
    /// The part of the size that is also in the bucket.
    pub(super) tiered: f64,
    pub(super) moved_at: Option<u64>,
    pub(super) transfer: Option<Transfer>,
}

pub(super) struct Transfer {
    pub(super) from: Vec<NodeId>,
    target: NodeId,
    remaining: f64,
    pub(super) is_operators: bool,
}

/// Broker ids and partition numbers are positions in the lists.
pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) now: u64,
    pub(super) tick_ms: u64,
    pub(super) settings: Settings,
    pub(super) cluster: Cluster,
    pub(super) hosts: Vec<Host>,
    pub(super) logs: Vec<Log>,
    pub(super) balancer: Balancer,
    pub(super) status: Status,
    pub(super) term_began: u64,
    /// The share of reports and actions that is lost, and of reports that is late.
    pub(super) loss: f64,
    pub(super) has_applied: bool,
    pub(super) started: usize,
    /// Client traffic while the balancer was at work, and the part of it that took over 1.5 times the calm p99.
    pub(super) requests: f64,
    pub(super) slow_requests: f64,
    racks: usize,
    next_step: u64,
    late: Vec<(NodeId, Report)>,
}

pub(super) fn at(id: i32) -> usize {
    usize::try_from(id).unwrap()
}

pub(super) fn node(at: usize) -> NodeId {
    NodeId(at.try_into().unwrap())
}

fn default_settings() -> Settings {
    Settings {
        mode: Mode::Auto,
        window_ms: 5 * MINUTE,
        threshold_percent: 10,
        min_traffic_bytes_per_s: 100 << 10,
        min_disk_bytes: 1 << 30,
        disk_max_percent: 85,
        cooldown_ms: 30 * MINUTE,
        pace_ms: 100_000,
        moves_max: 100,
        throttle_min_bytes_per_s: 2 << 20,
        throttle_max_bytes_per_s: 100 << 20,
        replace_after_ms: Some(30 * MINUTE),
        replace_max_percent: 20,
        excluded_topics: ["excluded".to_owned()].into(),
        elects_preferred: true,
    }
}

impl World {
    /// Partitions have three replicas on neighboring brokers. The busiest has up to 30 times the traffic of the quietest.
    pub(super) fn new(seed: u64, brokers: usize, racks: usize, partitions: usize) -> Self {
        let mut world = Self {
            rng: Rng::with_seed(seed),
            now: 0,
            tick_ms: 2_000,
            settings: default_settings(),
            cluster: Cluster::default(),
            hosts: Vec::new(),
            logs: Vec::new(),
            balancer: Balancer::default(),
            status: Status::default(),
            term_began: 0,
            loss: 0.0,
            has_applied: false,
            started: 0,
            requests: 0.0,
            slow_requests: 0.0,
            racks,
            next_step: 0,
            late: Vec::new(),
        };
        world.add_brokers(brokers);
        for index in 0..partitions {
            let replicas = Vec::from_iter((0..3).map(|it| node((index + it) % brokers)));
            world.cluster.partitions.push(Partition {
                key: Key { topic: Uuid([1; 16]), partition: PartitionId(index.try_into().unwrap()) },
                topic: Arc::from(if index % 29 == 28 { "excluded" } else { "events" }),
                leader: Some(replicas[0]),
                replicas,
                out_of_sync: Vec::new(),
                is_moving: false,
                has_coordinator: index % 23 == 22,
            });
            let [written, fan_out, size] = [(); 3].map(|()| world.rng.f64());
            world.logs.push(Log {
                written: 0.05 * MB * 30f64.powf(written),
                fan_out: 2.0 * fan_out,
                size: 100.0 * MB * size,
                ..Log::default()
            });
        }
        world
    }

    pub(super) fn add_brokers(&mut self, count: usize) {
        for index in self.hosts.len()..self.hosts.len() + count {
            let rack = index.checked_rem(self.racks).map(|it| it.to_string());
            self.cluster.brokers.push(Broker { id: node(index), rack, is_up: true, ..Broker::default() });
            self.hosts.push(Host { capacity: 1e6 * MB, spare_bytes_per_s: 20.0 * MB, ..Host::default() });
        }
    }

    pub(super) fn set_up(&mut self, broker: usize, is_up: bool) {
        self.hosts[broker].down_since = self.hosts[broker].down_since.or(Some(self.now)).filter(|_| !is_up);
        self.cluster.brokers[broker].is_up = is_up;
        self.cluster.brokers[broker].epoch.0 += i64::from(is_up);
        (0..self.logs.len()).for_each(|partition| self.elect(partition));
    }

    /// Only the stored moves survive.
    pub(super) fn fail_over(&mut self) {
        (self.balancer, self.term_began, self.next_step) = (Balancer::default(), self.now, self.now + 4_000);
    }

    pub(super) fn reassign(&mut self, index: usize, to: Vec<NodeId>, is_operators: bool) {
        let (partition, log) = (&mut self.cluster.partitions[index], &mut self.logs[index]);
        let from = log.transfer.take().map_or_else(|| partition.replicas.clone(), |it| it.from);
        let target = to.iter().copied().find(|it| !from.contains(it));
        log.transfer =
            target.map(|target| Transfer { from, target, remaining: log.size - log.tiered, is_operators });
        if target.is_none() {
            partition.leader = Some(to[0]);
        }
        partition.replicas = to;
        self.elect(index);
    }

    fn elect(&mut self, index: usize) {
        let (partition, transfer) = (&mut self.cluster.partitions[index], &self.logs[index].transfer);
        let is_in_sync = |id: &NodeId| {
            self.cluster.brokers[at(id.0)].is_up && transfer.as_ref().is_none_or(|it| it.target != *id)
        };
        let holders = transfer.as_ref().map_or(&partition.replicas, |it| &it.from);
        let staying = partition.leader.filter(|it| !self.settings.elects_preferred && holders.contains(it));
        partition.leader = staying.into_iter().chain(holders.iter().copied()).find(is_in_sync);
        partition.out_of_sync = partition.replicas.iter().copied().filter(|it| !is_in_sync(it)).collect();
        partition.is_moving = transfer.is_some();
    }

    pub(super) fn run(&mut self, time_ms: u64) {
        let end = self.now + time_ms;
        while self.now < end {
            self.now += self.tick_ms;
            let (is_report_due, is_moving) =
                (self.now.is_multiple_of(10_000), self.status.state == crate::State::Moving);
            if is_report_due || is_moving {
                let copied = self.copy();
                self.serve_clients(&copied, is_moving);
            }
            if is_report_due {
                self.report();
            }
            if self.now >= self.next_step {
                self.step();
            }
        }
    }

    /// Returns the rate at which each broker has sent and received backlog.
    fn copy(&mut self) -> Vec<f64> {
        let (mut incoming, mut copied) = (vec![0.0; self.hosts.len()], vec![0.0; self.hosts.len()]);
        self.logs.iter().flat_map(|it| &it.transfer).for_each(|it| incoming[at(it.target.0)] += 1.0);
        for index in 0..self.logs.len() {
            let (log, leader) = (&mut self.logs[index], self.cluster.partitions[index].leader);
            let (Some(transfer), Some(leader)) = (&mut log.transfer, leader) else { continue };
            let (target, host) = (at(transfer.target.0), &self.hosts[at(transfer.target.0)]);
            let rate = match host.rate.unwrap_or(self.settings.throttle_min_bytes_per_s) {
                _ if host.is_stuck || host.down_since.is_some() => 0.0,
                _ if transfer.is_operators => log.written + 10.0 * MB,
                rate => rate as f64 / incoming[target],
            };
            transfer.remaining =
                log.size.min(transfer.remaining - (rate - log.written) * self.tick_ms as f64 / 1e3);
            [target, at(leader.0)].into_iter().for_each(|end| copied[end] += (rate - log.written).max(0.0));
            if transfer.remaining < 0.0 {
                log.transfer = None;
                self.elect(index);
            }
        }
        copied
    }

    /// Latencies are exponentially distributed, and grow with the copies beyond a broker's spare capacity.
    fn serve_clients(&mut self, copied: &[f64], is_moving: bool) {
        let slowdown = Vec::from_iter(
            self.hosts.iter().zip(copied).map(|(host, copied)| (copied / host.spare_bytes_per_s).max(1.0)),
        );
        let mut remaining = vec![Vec::new(); self.hosts.len()];
        for (partition, log) in self.cluster.partitions.iter().zip(&self.logs).take_while(|_| is_moving) {
            let Some(leader) = partition.leader.map(|it| at(it.0)) else { continue };
            let requests = log.written * self.tick_ms as f64 / 1e3;
            self.requests += requests;
            self.slow_requests += requests * 0.01f64.powf(1.5 / slowdown[leader]);
            remaining[leader].extend(log.transfer.as_ref().map(|it| (partition.key, whole(it.remaining))));
        }
        let is_copying = !self.cluster.moves.is_empty();
        for (broker, remaining) in remaining.into_iter().enumerate() {
            let p99_us = 5_000.0 * slowdown[broker] * (0.85 + 0.3 * self.rng.f64());
            let is_slow = self.hosts[broker].latency.is_slow(p99_us, is_copying);
            if is_copying {
                self.send(broker, Report::Progress { is_slow, remaining });
            }
        }
    }

    /// Each sample is off by up to 50 %.
    fn report(&mut self) {
        for (node, report) in std::mem::take(&mut self.late) {
            self.balancer.report(node, report, &self.settings, self.now);
        }
        let mut samples = vec![Vec::new(); self.hosts.len()];
        self.hosts.iter_mut().for_each(|host| host.used = 0.0);
        for (partition, log) in self.cluster.partitions.iter().zip(&self.logs) {
            for id in log.transfer.as_ref().map_or(&partition.replicas, |it| &it.from) {
                self.hosts[at(id.0)].used += log.size;
            }
            let written = 10.0 * log.written * (0.5 + self.rng.f64());
            let sample = PartitionSample {
                key: partition.key,
                written: whole(written),
                read: whole(written * log.fan_out),
                size: whole(log.size),
            };
            partition.leader.into_iter().for_each(|leader| samples[at(leader.0)].push(sample));
        }
        for (broker, samples) in samples.into_iter().enumerate() {
            let (Host { used, capacity, .. }, elapsed_ms) = (&self.hosts[broker], 10_000);
            let (used_bytes, free_bytes) = (whole(*used), whole(capacity - used));
            self.send(broker, Report::Partitions { elapsed_ms, samples });
            self.send(
                broker,
                Report::Broker(BrokerSample {
                    elapsed_ms,
                    interval_ms: elapsed_ms,
                    follower_read: 0,
                    used_bytes,
                    free_bytes,
                }),
            );
        }
        for (partition, log) in self.cluster.partitions.iter().zip(&self.logs) {
            self.balancer.report_tiered(partition.key, whole(log.tiered));
        }
    }

    fn send(&mut self, broker: usize, report: Report) {
        let (host, luck) = (&self.hosts[broker], self.rng.f64());
        if host.down_since.is_some() || host.mute_since.is_some() || luck < self.loss {
            return;
        }
        if luck < 2.0 * self.loss {
            self.late.push((node(broker), report));
        } else {
            self.balancer.report(node(broker), report, &self.settings, self.now);
        }
    }

    fn step(&mut self) {
        let output = self.balancer.step(&self.cluster, &self.settings, self.now);
        (self.status, self.next_step) = (output.status, self.now + output.pause_ms);
        for (broker, host) in self.hosts.iter_mut().enumerate().filter(|(_, it)| it.mute_since.is_none()) {
            host.rate = output.rates.get(&node(broker)).copied();
        }
        for action in output.actions {
            self.check(&action);
            if self.rng.f64() >= self.loss {
                self.commit(&action);
            }
        }
    }

    fn commit(&mut self, action: &Action) {
        let (Action::Start(change) | Action::Cancel(change) | Action::Forget(change)) = action;
        let index = at(change.key.partition.0);
        self.cluster.moves.retain(|it| it.key != change.key);
        match action {
            Action::Start(_) => {
                self.reassign(index, change.to.clone(), false);
                self.cluster.moves.extend(change.added().map(|_| change.clone()));
                self.logs[index].moved_at = Some(self.now);
                self.slow_requests += self.logs[index].written * STALL_S;
                self.started += 1;
            }
            Action::Cancel(_) => self.reassign(index, change.from.clone(), false),
            Action::Forget(_) => {}
        }
    }
}
