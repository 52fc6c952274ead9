//! Explains a step to operators. Only moves name topics, so the rest needs no filtering by ACLs.

use std::collections::BTreeMap;

use model::NodeId;

use crate::layout::{Layout, Measure, Node, Standing};
use crate::loads::Loads;
use crate::machine::{Hold, NOISE_ALLOWANCE_MAX};
use crate::notes::{notes, unsolved};
use crate::planner::{Planned, Reason};
use crate::running::Running;
use crate::{BrokerStatus, Goal, LISTED_MAX, Move, MoveStatus, State, Status, whole};

pub(crate) struct Situation<'a> {
    pub(crate) layout: &'a Layout<'a>,
    pub(crate) loads: &'a Loads,
    /// The brokers after the plan.
    pub(crate) after: &'a [Node],
    pub(crate) plan: &'a [Planned],
    pub(crate) running: &'a Running,
    pub(crate) rates: &'a BTreeMap<NodeId, u64>,
    pub(crate) hold: Option<Hold>,
    pub(crate) is_moving: bool,
    /// The moves that end with this step.
    pub(crate) finishing: usize,
    /// A broker that has been outside a band for long enough.
    pub(crate) outlier: Option<(Measure, NodeId)>,
    /// Some broker is outside a band.
    pub(crate) is_uneven: bool,
}

pub(crate) fn describe(situation: &Situation<'_>) -> Status {
    let Situation { layout, loads, after, plan, running, rates, .. } = *situation;
    let traffic = present_traffic(situation);
    let brokers =
        layout.cluster.brokers.iter().zip(loads.brokers.values()).enumerate().map(|(at, (broker, load))| {
            BrokerStatus {
                id: broker.id.0,
                rack: broker.rack.clone(),
                state: name_of(after[at].standing).to_owned(),
                traffic_bytes_per_s: whole(traffic[at]),
                planned_traffic_bytes_per_s: whole(after[at].traffic),
                disk_bytes: load.sample.used_bytes,
                planned_disk_bytes: whole(after[at].bytes),
                disk_capacity_bytes: load.sample.used_bytes.saturating_add(load.sample.free_bytes),
                throttle_bytes_per_s: rates.get(&broker.id).copied(),
            }
        });
    let size = |change: &Move| change.added().map_or(0, |_| loads.partitions[&change.key].copy_size());
    let show = |change: &Move, remaining: u64, reason: String| {
        Some(MoveStatus {
            topic: layout.cluster.partitions[layout.cluster.partition_index(change.key)?].topic.to_string(),
            partition: change.key.partition.0,
            from: change.from.iter().map(|it| it.0).collect(),
            to: change.to.iter().map(|it| it.0).collect(),
            bytes: size(change),
            copied_bytes: size(change).saturating_sub(remaining),
            goal: change.goal,
            reason,
        })
    };
    let copies = running.copies.values().take(LISTED_MAX);
    let imbalance_percent = imbalance(layout, |at| traffic[at]);
    let (state, summary) = summary(situation, imbalance_percent);
    Status {
        mode: layout.settings.mode,
        state,
        summary,
        notes: notes(situation),
        imbalance_percent,
        planned_imbalance_percent: imbalance(layout, |at| after[at].traffic),
        brokers: brokers.collect(),
        planned_moves: plan.len(),
        planned_bytes: plan.iter().map(|it| size(&it.change)).fold(0, u64::saturating_add),
        plan: plan
            .iter()
            .take(LISTED_MAX)
            .filter_map(|it| show(&it.change, u64::MAX, explain(it.subject, it.reason)))
            .collect(),
        running_moves: running.copies.len(),
        moving: copies
            .filter_map(|it| show(&it.change, it.remaining, purpose(it.change.goal).to_owned()))
            .collect(),
        ..Status::default()
    }
}

/// The traffic of each broker with today's leaders, before the moves in progress.
fn present_traffic(Situation { layout, loads, running, .. }: &Situation<'_>) -> Vec<f64> {
    let mut traffic = Vec::from_iter(loads.brokers.values().map(|it| it.follower_read.long));
    for placed in &layout.placed {
        let (partition, load) = (placed.partition, placed.load);
        let replicas = running.copies.get(&partition.key).map_or(&partition.replicas, |it| &it.change.from);
        for at in replicas
            .iter()
            .filter_map(|id| layout.cluster.broker_index(*id))
            .filter(|at| layout.cluster.brokers[*at].is_up)
        {
            traffic[at] +=
                placed.traffic(partition.leader == Some(layout.id(at)), load.written.long, load.read.long);
        }
    }
    traffic
}

fn imbalance(layout: &Layout<'_>, traffic: impl Fn(usize) -> f64) -> f64 {
    let all =
        Vec::from_iter((0..layout.nodes.len()).filter(|at| layout.nodes[*at].standing.serves()).map(traffic));
    let (mean, most) =
        (all.iter().sum::<f64>() / all.len().max(1) as f64, all.iter().copied().fold(0.0, f64::max));
    if mean < 1.0 { 0.0 } else { whole((most / mean - 1.0) * 1_000.0) as f64 / 10.0 }
}

fn summary(situation: &Situation<'_>, imbalance_percent: f64) -> (State, String) {
    let Situation { layout, plan, running, hold, .. } = *situation;
    if situation.is_moving {
        return (
            State::Moving,
            format!(
                "Balancing: {} in progress, {} planned.",
                counted(running.copies.len() + situation.finishing, "move"),
                plan.len()
            ),
        );
    }
    if let Some(first) = plan.first() {
        return (
            State::Planned,
            format!(
                "{} suggested, because {}.",
                counted(plan.len(), "move"),
                explain(first.subject, first.reason)
            ),
        );
    }
    if let Some(hold) = hold {
        return explain_hold(hold, layout);
    }
    if let Some((measure, id)) = situation.outlier
        && let (Some(at), Some(band)) = (layout.cluster.broker_index(id), measure.band(layout))
    {
        let problem = explain(id, Reason::Uneven(measure, measure.level(&layout.nodes[at]) / band.mean));
        return (State::Waiting, format!("No move helps, although {problem}."));
    }
    let band = Measure::Traffic.band(layout);
    // Leaders that are away from their first replicas call for no move, but the cluster is not balanced meanwhile.
    let looks_uneven =
        band.is_some_and(|it| imbalance_percent > 100.0 * it.width * (1.0 + NOISE_ALLOWANCE_MAX));
    let (state, text) = match band {
        _ if !unsolved(situation).is_empty() => {
            (State::Waiting, "The cluster has a problem that no move solves.")
        }
        _ if situation.is_uneven || looks_uneven => {
            let time = duration(layout.settings.short_window_ms());
            return (State::Measuring, format!("Load is uneven. A plan follows if that lasts for {time}."));
        }
        None => (State::Balanced, "There is too little traffic to balance."),
        Some(_) => (State::Balanced, "The cluster is balanced."),
    };
    (state, text.to_owned())
}

fn explain_hold(hold: Hold, layout: &Layout<'_>) -> (State, String) {
    let text = match hold {
        Hold::Off => return (State::Off, "The balancer is off.".to_owned()),
        Hold::WarmingUp => return (State::Measuring, "Measuring the load of the brokers.".to_owned()),
        Hold::OldBrokers => "Balancing starts when all brokers have been upgraded.".to_owned(),
        Hold::Outage(down) => format!(
            "{down} brokers are down, so nothing is moved or replaced. Start them, or raise millrace.balancer.replace.max.percent."
        ),
        Hold::Absent(at) => format!(
            "Balancing is paused while broker {} is {}.",
            layout.id(at),
            name_of(layout.nodes[at].standing)
        ),
        Hold::Reassignments(count) => {
            format!("Balancing is paused during {}.", counted(count, "other reassignment"))
        }
    };
    (State::Waiting, text)
}

fn explain(broker: NodeId, reason: Reason) -> String {
    match reason {
        Reason::Gone => format!("broker {broker} is gone"),
        Reason::SharesRack => format!("the replica on broker {broker} shares its rack with another"),
        Reason::DiskFull(used) => format!("the disks of broker {broker} are {:.0} % full", used * 100.0),
        Reason::Uneven(measure, ratio) => {
            let what = if measure == Measure::Traffic { "traffic" } else { "disk use" };
            let side = if ratio > 1.0 { "more" } else { "less" };
            format!("broker {broker} has {:.0} % {side} {what} than the mean", (ratio - 1.0).abs() * 100.0)
        }
    }
}

const fn purpose(goal: Goal) -> &'static str {
    match goal {
        Goal::Replace => "replaces a broker that is gone",
        Goal::Rack => "spreads the replicas over racks",
        Goal::Disk => "evens out disk use",
        Goal::Traffic => "evens out traffic",
    }
}

const fn name_of(standing: Standing) -> &'static str {
    match standing {
        Standing::Active => "active",
        Standing::Cordoned => "cordoned",
        Standing::Draining => "draining",
        Standing::Down => "down",
        Standing::Gone => "gone",
        Standing::Unmeasured => "unmeasured",
    }
}

/// Rounded up to seconds or minutes.
pub(crate) fn duration(ms: u64) -> String {
    if ms < 120_000 {
        format!("{} s", ms.div_ceil(1_000))
    } else {
        format!("{} minutes", ms.div_ceil(60_000))
    }
}

pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
