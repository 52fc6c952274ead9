//! Explains what a plan leaves unsolved. Notes name no topics, because they are not filtered by ACLs.

use crate::Mode;
use crate::describe::{Situation, counted, duration};
use crate::layout::{Band, Layout, Measure, Placed, Standing};
use crate::machine::Hold;

const NOTES_MAX: usize = 10;

pub(crate) fn notes(situation: &Situation<'_>) -> Vec<String> {
    if matches!(situation.hold, Some(Hold::Off | Hold::OldBrokers | Hold::Outage(_))) {
        return Vec::new();
    }
    let mut notes = unsolved(situation);
    notes.extend(countdowns(situation));
    if situation.hold.is_none() && !situation.is_moving {
        notes.extend(remaining_imbalance(situation).or_else(|| unused_broker(situation)));
    }
    notes.truncate(NOTES_MAX);
    notes
}

/// Gone brokers and full disks for which there is no move.
pub(crate) fn unsolved(
    Situation { layout, after, plan, hold, is_moving, .. }: &Situation<'_>,
) -> Vec<String> {
    if hold.is_some() || *is_moving || !plan.is_empty() {
        return Vec::new();
    }
    let gone = layout.holders(&[Standing::Gone]).into_iter().map(|at| {
        let (id, replicas) = (layout.id(at), counted(layout.nodes[at].partitions.len(), "replica"));
        format!("Broker {id} is gone, and {replicas} cannot be replaced. Each needs a leader, and another broker with free space in a suitable rack.")
    });
    let full = (0..after.len())
        .filter(|at| after[*at].standing.serves() && Measure::Disk.level(&after[*at]) > layout.disk_limit());
    let full = full.map(|at| format!("Broker {} is over the disk limit, and none of its replicas can move. Add space or shorten retention.", layout.id(at)));
    gone.chain(full).take(NOTES_MAX).collect()
}

/// When the brokers that are down will be replaced.
fn countdowns(Situation { layout, loads, .. }: &Situation<'_>) -> Vec<String> {
    let verb = if layout.settings.mode == Mode::Auto { "starts" } else { "is suggested" };
    let notes = layout.holders(&[Standing::Down]).into_iter().filter_map(|at| {
        let id = layout.id(at);
        let down_ms = layout.now - loads.brokers[&id].down_since?;
        let left = duration(layout.settings.replace_after_ms?.saturating_sub(down_ms));
        Some(format!("If broker {id} stays down, the replacement of its replicas {verb} in {left} (millrace.balancer.replace.after.ms)."))
    });
    notes.take(NOTES_MAX).collect()
}

/// Why a broker is still outside the band after the plan.
fn remaining_imbalance(&Situation { layout, after, outlier, .. }: &Situation<'_>) -> Option<String> {
    let (measure, _) = outlier?;
    let (band, level) = (measure.band(layout)?, |at: &usize| measure.level(&after[*at]));
    let serving = (0..after.len()).filter(|at| after[*at].standing.serves());
    let highest = serving.clone().max_by(|a, b| level(a).total_cmp(&level(b)))?;
    let is_uneven = level(&highest) > band.top()
        || serving.filter(|at| after[*at].takes_load).any(|at| level(&at) < band.bottom());
    is_uneven.then(|| obstacle(layout, highest, measure, band))
}

/// The main reason for which a broker cannot give up more load.
fn obstacle(layout: &Layout<'_>, at: usize, measure: Measure, band: Band) -> String {
    let (node, id, settings) = (&layout.nodes[at], layout.id(at), layout.settings);
    let weight = |placed: &Placed<'_>, at: usize| match measure {
        Measure::Traffic => placed.traffic_on(at),
        Measure::Disk => placed.load.size as f64 / layout.nodes[at].capacity,
    };
    let hosted = || node.partitions.iter().map(|it| &layout.placed[*it]);
    let matters = |applies: &dyn Fn(&Placed<'_>) -> bool| {
        hosted().filter(|it| applies(it)).map(|it| weight(it, at)).sum::<f64>() > measure.level(node) / 3.0
    };
    let held_ms = |placed: &Placed<'_>| placed.load.held_ms(layout.now, settings);
    let is_bound_to_rack = |placed: &Placed<'_>| {
        let is_used = |rack: usize| placed.replicas.iter().any(|it| layout.nodes[*it].rack == rack);
        let mut lighter = layout.nodes.iter().filter(|it| it.takes_load && measure.level(it) < band.mean);
        lighter.all(|it| it.rack != node.rack && is_used(it.rack))
    };
    if layout.placed.iter().any(|it| it.leader.is_some_and(|leader| weight(it, leader) > band.top())) {
        "A single partition has more load than a broker's share. Spread its records over more partitions."
            .to_owned()
    } else if matters(&|it| {
        it.partition.has_coordinator || settings.excluded_topics.contains(&*it.partition.topic)
    }) {
        format!(
            "Much of the load of broker {id} is in internal topics, in topics with millrace.leader.rack or in millrace.balancer.excluded.topics, which do not move."
        )
    } else if matters(&|it| !it.partition.out_of_sync.is_empty()) {
        format!("Partitions on broker {id} stay in place until all their replicas are in sync.")
    } else if matters(&|it| held_ms(it) > 0) {
        let left = duration(hosted().map(held_ms).max().unwrap_or(0));
        format!(
            "Partitions on broker {id} have moved recently, and stay in place for up to {left} (millrace.balancer.cooldown.ms)."
        )
    } else if matters(&is_bound_to_rack) {
        format!(
            "The replicas on broker {id} must stay in its rack. Give all racks the same number of brokers."
        )
    } else {
        format!(
            "Each further move from broker {id} would give another broker too much traffic or data. More, smaller partitions spread better."
        )
    }
}

/// A new broker in a cluster with too little load for a plan.
fn unused_broker(Situation { layout, after, .. }: &Situation<'_>) -> Option<String> {
    let at = after.iter().position(|it| it.takes_load && it.partitions.is_empty())?;
    let is_idle = [Measure::Traffic, Measure::Disk].iter().all(|it| it.band(layout).is_none());
    (is_idle && after.iter().any(|it| it.partitions.len() > 1)).then(|| {
        format!(
            "Broker {} has no replicas. `millrace cluster reassign --balance` evens out the replica counts.",
            layout.id(at)
        )
    })
}
