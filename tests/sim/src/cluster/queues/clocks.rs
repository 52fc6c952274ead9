//! The steps of the brokers' wall clocks, and when they excuse an early delivery. The clocks of clients are always right.
//!
//! A broker remembers its own steps until it restarts. So it overestimates the age of a timestamp only if that comes from a slower clock
//! that the broker has not had since its start.

use std::collections::{BTreeMap, BTreeSet};

use model::NodeId;

/// A clock is named by its error in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// The clocks that each broker has had since its start. The last one is current.
    remembered: BTreeMap<NodeId, Vec<i64>>,
    /// The results of all steps.
    stepped_to: BTreeSet<i64>,
    /// A store may have counted a step as downtime.
    pub(super) are_timers_shifted: bool,
    /// A store has loaded after a step, and may have missed some of its downtime.
    pub(super) may_timers_lag: bool,
    /// A broker may have counted a step toward the age of a Kafka record.
    pub(super) are_records_shifted: bool,
}

impl Clocks {
    pub(crate) fn step(&mut self, node: NodeId, by_ms: i64) {
        let clocks = self.remembered.entry(node).or_default();
        let error_ms = clocks.last().unwrap_or(&0) + by_ms;
        clocks.push(error_ms);
        self.stepped_to.insert(error_ms);
        self.are_records_shifted |= self.overestimates(node, 0);
    }

    pub(crate) fn broker_started(&mut self, node: NodeId) {
        let clocks = self.remembered.entry(node).or_default();
        *clocks = vec![*clocks.last().unwrap_or(&0)];
        self.are_records_shifted |= self.overestimates(node, 0);
    }

    pub(super) fn store_loaded(&mut self, node: NodeId) {
        self.may_timers_lag = self.has_stepped();
        self.are_timers_shifted |= self.stepped_to.iter().chain([&0]).any(|it| self.overestimates(node, *it));
    }

    pub(super) fn has_stepped(&self) -> bool {
        !self.stepped_to.is_empty()
    }

    pub(super) fn was_any_behind(&self) -> bool {
        self.stepped_to.first().is_some_and(|error_ms| *error_ms < 0)
    }

    fn overestimates(&self, node: NodeId, clock: i64) -> bool {
        let own = &self.remembered[&node];
        !own.contains(&clock) && own.iter().any(|it| *it > clock)
    }
}
