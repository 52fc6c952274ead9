//! The invariants, judged by the simulated cluster's true state and not by the balancer's view of it.

use std::collections::BTreeSet;

use model::NodeId;

use super::world::{MINUTE, World, at};
use crate::{Action, Goal, Mode, Move};

impl World {
    pub(super) fn check(&self, action: &Action) {
        let (Action::Start(change) | Action::Cancel(change) | Action::Forget(change)) = action;
        let is_own =
            self.logs[at(change.key.partition.0)].transfer.as_ref().is_some_and(|it| !it.is_operators);
        match action {
            Action::Start(_) => self.check_start(change),
            Action::Cancel(_) => assert!(is_own, "cancels an operator's reassignment"),
            Action::Forget(_) => assert!(!is_own, "forgets a move in progress"),
        }
    }

    fn check_start(&self, change: &Move) {
        let (index, settings) = (at(change.key.partition.0), &self.settings);
        let (partition, log) = (&self.cluster.partitions[index], &self.logs[index]);
        assert!(settings.mode == Mode::Auto || self.has_applied, "moves without permission");
        assert!(!partition.is_moving && partition.replicas == change.from, "overrides a reassignment");
        assert!(self.cluster.moves.len() < settings.moves_max || self.loss > 0.0, "too many moves");
        assert_eq!(
            BTreeSet::from_iter(&change.to).len(),
            change.from.len(),
            "changes the replication factor"
        );
        assert!(self.racks_of(&change.to) >= self.racks_of(&change.from), "uses fewer racks");

        let target = at(change.added().unwrap_or(change.to[0]).0);
        let (broker, host) = (&self.cluster.brokers[target], &self.hosts[target]);
        assert!(broker.is_up && !broker.is_draining && !broker.is_cordoned, "loads an unavailable broker");
        assert!(host.mute_since.is_none_or(|since| self.now - since < MINUTE), "loads a silent broker");
        assert!(change.added().is_none() || host.used + log.size <= 0.85 * host.capacity, "fills a disk");

        if change.goal == Goal::Replace {
            let gone = at(change.from.iter().find(|it| !change.to.contains(it)).unwrap().0);
            let down_ms = self.hosts[gone].down_since.map(|since| self.now - since);
            assert!(down_ms >= settings.replace_after_ms, "replaces too early");
            assert!(!self.cluster.brokers[gone].is_draining, "replaces a broker in maintenance");
        } else {
            assert!(partition.out_of_sync.is_empty(), "moves an under-replicated partition");
            assert!(&*partition.topic != "excluded", "moves an excluded topic");
            assert!(!partition.has_coordinator || change.goal == Goal::Rack, "moves a coordinator");
            let moved_at = log.moved_at.filter(|it| *it > self.term_began);
            assert!(moved_at.is_none_or(|it| self.now - it >= settings.cooldown_ms), "moves again too soon");
        }
    }

    /// The racks of these replicas, without racks that have no running broker left.
    pub(super) fn racks_of(&self, replicas: &[NodeId]) -> usize {
        let brokers = &self.cluster.brokers;
        let racks = BTreeSet::from_iter(replicas.iter().map(|it| &brokers[at(it.0)].rack));
        racks.into_iter().filter(|rack| brokers.iter().any(|it| it.is_up && it.rack == **rack)).count()
    }

    pub(super) fn replicas_on(&self, broker: usize) -> usize {
        self.cluster.partitions.iter().flat_map(|it| &it.replicas).filter(|it| at(it.0) == broker).count()
    }

    /// The traffic of the busiest broker, as a multiple of the mean.
    pub(super) fn busiest(&self) -> f64 {
        let mut traffic = vec![0.0; self.hosts.len()];
        for (partition, log) in self.cluster.partitions.iter().zip(&self.logs) {
            partition.replicas.iter().for_each(|it| traffic[at(it.0)] += log.written);
            partition.leader.iter().for_each(|it| {
                traffic[at(it.0)] += log.written * (partition.replicas.len() as f64 - 1.0 + log.fan_out)
            });
        }
        let running = self.cluster.brokers.iter().filter(|it| it.is_up).count();
        traffic.iter().copied().fold(0.0, f64::max) * running as f64 / traffic.iter().sum::<f64>()
    }

    pub(super) fn check_balanced(&self) {
        assert!(self.busiest() <= 1.15, "unbalanced: {:.3}; {}", self.busiest(), self.status.summary);
    }

    pub(super) fn check_note(&self, expected: &str) {
        assert!(
            self.status.notes.iter().any(|it| it.contains(expected)),
            "no {expected:?} in {:?}",
            self.status.notes
        );
    }

    pub(super) fn check_p99(&self) {
        let share = self.slow_requests / self.requests;
        assert!(share <= 0.01, "slow clients: {share:.4} of the requests took over 1.5 times the calm p99");
    }

    pub(super) fn check_nothing_moves(&self) {
        let is_moving =
            self.cluster.partitions.iter().any(|it| it.is_moving) || !self.cluster.moves.is_empty();
        assert!(!is_moving, "a move is stuck: {:?}", self.status.moving.first());
        assert!(self.status.brokers.iter().all(|it| it.throttle_bytes_per_s.is_none()), "a throttle is left");
    }

    /// Without the help of the cooldown, and across a controller failover, noise alone must start no move.
    pub(super) fn check_stays_still(&mut self) {
        let before = self.started;
        self.settings.cooldown_ms = 0;
        self.run(10 * MINUTE);
        self.fail_over();
        self.run(10 * MINUTE);
        assert_eq!(self.started, before, "keeps moving");
        self.check_nothing_moves();
    }
}
