//! Health in one sentence, from the same list of problems that `millrace cluster` prints.

use std::time::Duration;

use client::cluster::Severity::Notice;
use client::cluster::{Diagnosis, Health, Kind, Problem, counted, named_brokers};
use serde_json::{Value, json};

use crate::Call;
use crate::statistics::{NodeStatus, View};

/// The most problems that the sentence names.
const NAMED_MAX: usize = 2;
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);

/// What any client can observe.
const PUBLIC: &[Kind] =
    &[Kind::NoController, Kind::NoLeader, Kind::BrokerUnresponsive, Kind::BrokerDown, Kind::UnderReplicated];

/// What the nodes report, for a user who may describe the cluster. If that fails, their statistics stand in for it.
pub(super) fn reported(call: &Call<'_>, view: &View) -> Health {
    let ask = || Ok(call.client()?.health(&unresponsive(view))?.unwrap_or_default());
    call.cached("health", REPORT_AGE_MAX, ask).map(|health| Health::clone(&health)).unwrap_or_default()
}

/// The problems, most urgent first. `reported` is `None` for a user who may not describe the cluster.
pub(super) fn problems(view: &View, reported: Option<&Health>, now_s: i64) -> Vec<Diagnosis> {
    let mut own = view.seen.outline(&view.moves).diagnoses();
    own.extend(Diagnosis::unresponsive(unresponsive(view)));
    let Some(reported) = reported else {
        own.retain(|it| it.known_kind().is_some_and(|kind| PUBLIC.contains(&kind)));
        return Diagnosis::merged(own);
    };
    for (node, status) in view.running().filter(|(node, _)| !reported.nodes.contains(node)) {
        own.extend(kinds_in(status, now_s).into_iter().map(|kind| Diagnosis::new(kind, node)));
    }
    own.extend(outdated(view).into_iter().chain(leftover_throttle(view)).map(Diagnosis::from));
    reported.combined_with(own)
}

/// The problems of a node that runs 0.2.0, which has statistics but no list.
fn kinds_in(status: &NodeStatus, now_s: i64) -> Vec<Kind> {
    let mut kinds = Vec::from_iter(status.conditions.keys().filter_map(|code| Kind::from_code(code)));
    kinds.extend(status.disks.iter().any(|it| it.failure.is_some()).then_some(Kind::DiskFailed));
    kinds.extend(status.disks.iter().any(|it| it.is_full).then_some(Kind::DiskFull));
    kinds.extend(status.crossed_thresholds(now_s).into_iter().map(|(kind, _)| kind));
    kinds
}

/// Without a controller, a dead broker is never fenced.
fn unresponsive(view: &View) -> Vec<i32> {
    let unfenced = view.seen.cluster.brokers.iter().filter(|it| !it.is_fenced).map(|it| it.broker_id);
    unfenced.filter(|id| view.is_unresponsive(*id)).collect()
}

fn outdated(view: &View) -> Option<Problem> {
    let (id, brokers) = (*view.outdated.first()?, named_brokers(&view.outdated, "runs", "run"));
    let cure = "Sizes, rates and charts include only the upgraded brokers. Finish the upgrade.";
    Some(Problem::new("older_release", Notice, format!("{brokers} an older release"), cure).on(id))
}

fn leftover_throttle(view: &View) -> Option<Problem> {
    view.throttle.filter(|_| view.moves.is_empty() && !view.hides_topics)?;
    let cure = "The limit also slows replicas that catch up after a restart. Remove it.";
    Some(
        Problem::new("throttle", Notice, "replication is throttled although nothing is moving", cure)
            .with_command("cluster throttle --off"),
    )
}

pub(super) fn level(problems: &[Diagnosis]) -> &'static str {
    problems.iter().find(|problem| problem.severity != Notice).map_or("ok", |problem| problem.severity.name())
}

pub(super) fn sentence(view: &View, problems: &[Diagnosis]) -> String {
    let serious = Vec::from_iter(problems.iter().filter(|it| it.severity != Notice).map(|it| &*it.summary));
    let clause = match (serious.len(), view.seen.cluster.brokers.len()) {
        (0, 0 | 1) => "the broker is healthy".to_owned(),
        (0, brokers) if view.hides_topics => {
            format!("all {brokers} brokers are up, and the topics that you may see are in sync")
        }
        (0, brokers) => {
            format!("the cluster is healthy: all {brokers} brokers are up, and every partition is in sync")
        }
        (..=NAMED_MAX, _) => serious.join(", and "),
        (count, _) => {
            let more = counted(count - NAMED_MAX, "more problem needs", "more problems need");
            format!("{}, and {more} attention", serious[..NAMED_MAX].join(", "))
        }
    };
    capitalized(&clause) + "."
}

fn capitalized(clause: &str) -> String {
    clause.chars().take(1).flat_map(char::to_uppercase).chain(clause.chars().skip(1)).collect()
}

pub(super) fn to_json(call: &Call<'_>, problem: &Diagnosis) -> Value {
    let mut parts = problem.command.splitn(2, |word| word == "--");
    let command = parts.next().filter(|words| !words.is_empty()).map(|words| call.command(&words.join(" ")));
    json!({
        "kind": problem.kind,
        "severity": problem.severity.name(),
        "summary": capitalized(&problem.summary),
        "cure": problem.cure,
        "command": command.map(|command| parts.flatten().fold(command, |command, name| command.arg(name))),
        "broker": problem.nodes.first(),
        "causes": problem.cause_lines(),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use net::protocol::describe_cluster::DescribeClusterBroker;

    use super::*;
    use crate::statistics::Disk;
    use crate::{Error, Result};

    fn view(statuses: [Result<NodeStatus>; 3]) -> View {
        let mut view = View { statuses: Arc::new((1..).zip(statuses).collect()), ..View::default() };
        view.seen
            .cluster
            .brokers
            .extend((1..=3).map(|broker_id| DescribeClusterBroker { broker_id, ..Default::default() }));
        view
    }

    #[test]
    fn dead_brokers_are_named_when_no_controller_can_fence_them() {
        let dead = || Err(Error::unavailable("connection refused"));
        let mut view = view([Ok(NodeStatus::default()), dead(), dead()]);
        view.seen.quorum.leader_id = -1;
        let found = problems(&view, Some(&Health::default()), 0);
        assert_eq!(
            sentence(&view, &found),
            "The cluster has no active controller, and brokers 2 and 3 do not respond."
        );
        assert_eq!(level(&found), "critical");
    }

    #[test]
    fn only_an_operator_sees_what_nodes_report() {
        let disk = |is_full| vec![Disk { total_bytes: 100, available_bytes: 9, is_full, ..Disk::default() }];
        let view = view([
            Ok(NodeStatus { disks: disk(false), ..NodeStatus::default() }),
            Ok(NodeStatus { disks: disk(true), certificate_expiry: Some(100), ..NodeStatus::default() }),
            Ok(NodeStatus { conditions: [("disk_stalled".to_owned(), 1)].into(), ..NodeStatus::default() }),
        ]);
        let found = problems(&view, Some(&Health::default()), 0);
        assert_eq!(
            sentence(&view, &found),
            "Broker 2 has a full disk, broker 3 has a stalled disk, and 2 more problems need attention."
        );
        assert_eq!([&found[2].kind, &found[3].kind], ["certificate_expiring", "disk_nearly_full"]);
        assert_eq!(problems(&view, Some(&Health::default()), 101)[2].kind, "certificate_expired");
        assert_eq!(problems(&view, None, 0), []);
    }

    #[test]
    fn the_list_of_a_node_replaces_what_its_statistics_suggest() {
        let read_damage = || {
            Ok(NodeStatus { conditions: [("corrupt_reads".to_owned(), 1)].into(), ..NodeStatus::default() })
        };
        let (view, mut reported) = (view(std::array::from_fn(|_| read_damage())), Health::default());
        (reported.nodes, reported.problems) = (vec![1, 2], vec![Diagnosis::new(Kind::RolledBack, 2)]);
        assert_eq!(
            sentence(&view, &problems(&view, Some(&reported), 0)),
            "Broker 2 has data that went back in time, and broker 3 has read damaged records."
        );
    }

    #[test]
    fn a_notice_leaves_the_cluster_healthy() {
        let view = View { throttle: Some(1), ..view(std::array::from_fn(|_| Ok(NodeStatus::default()))) };
        let found = problems(&view, Some(&Health::default()), 0);
        assert_eq!((&*found[0].kind, level(&found)), ("throttle", "ok"));
    }
}
