//! Health in one sentence. It adds what the nodes report about themselves to the problems that `millrace cluster` finds.

use client::cluster::Severity::{Critical, Notice, Warning};
use client::cluster::{Problem, Severity, counted, named_brokers};
use serde_json::{Value, json};

use crate::Call;
use crate::statistics::{Disk, NodeStatus, View};

/// A disk is nearly full when less than one part in so many is free, unless that is still ample and more than the broker stores.
const FREE_SHARE: u64 = 10;
const AMPLE_BYTES: u64 = 5 << 30;
const CERTIFICATE_WARNING_S: i64 = 14 * 86_400;
const SLOW_PRODUCE_MS: f64 = 1_000.0;
/// The most problems that the sentence names.
const NAMED_MAX: usize = 2;

/// The kind and severity of a problem, what a broker has, and the cure. A node counts a kind in its conditions, or [`applies`] derives it.
type Rule = (&'static str, Severity, &'static str, &'static str);

#[rustfmt::skip]
const RULES: &[Rule] = &[
    ("disk_failed", Critical, "a failed log directory", "Its replicas are offline. Read the broker's log and `dmesg`, repair or replace the disk, and restart the broker."),
    ("disk_full", Critical, "a full disk", "Writes to it are refused. Add space, purge or delete a topic, lower its retention, or move partitions away. Writes resume by themselves."),
    ("disk_stalled", Critical, "a stalled disk", "Writes do not complete. Check the device and `dmesg`. The broker recovers when the disk responds."),
    ("offline_replicas", Critical, "damaged or missing partitions", "The broker's log names the files. Restore them with the broker stopped, or move the partitions to other brokers."),
    ("under_min_isr", Critical, "partitions with too few in-sync replicas", "Producers with `acks=all` are refused. Bring the missing replicas back, or lower the topic's `min.insync.replicas`."),
    ("publishers_blocked", Critical, "queues that block publishers", "A queue store lacks memory, disk space or in-sync replicas. Consume or purge the longest queues, or bring the missing brokers back."),
    ("certificate_expired", Critical, "an expired certificate", "New TLS connections fail. Replace the certificate file; the broker loads it without a restart."),
    ("certificate_expiring", Warning, "a certificate that expires within 14 days", "Replace the certificate file; the broker loads it without a restart."),
    ("disk_nearly_full", Warning, "a disk with less than 10 % free", "Add space, lower the retention of the largest topics, or move partitions away."),
    ("corrupt_reads", Warning, "read damaged records", "The broker's log names the file and position. Back up the data and replace the device."),
    ("uncleanable_logs", Warning, "partitions that cannot be compacted", "They keep growing. The broker's log names the damaged file: restore it with the broker stopped."),
    ("slow_produce", Warning, "Produce requests that take over a second", "If the fsync time is high too, send fewer and larger batches, or use a faster disk. Otherwise check the followers and the network."),
];

fn applies(kind: &str, status: &NodeStatus, now_s: i64) -> bool {
    let any_disk = |test: fn(&Disk) -> bool| status.disks.iter().any(test);
    let valid_s = status.certificate_expiry.map_or(i64::MAX, |expiry| expiry.saturating_sub(now_s));
    match kind {
        "disk_failed" => any_disk(|it| it.failure.is_some()),
        "disk_full" => any_disk(|it| it.is_full),
        "disk_nearly_full" => {
            let ample = status.figures().log_bytes.max(AMPLE_BYTES);
            status
                .disks
                .iter()
                .any(|it| !it.is_full && it.available_bytes < ample.min(it.total_bytes / FREE_SHARE))
        }
        "certificate_expired" => valid_s < 0,
        "certificate_expiring" => (0..CERTIFICATE_WARNING_S).contains(&valid_s),
        "slow_produce" => status.figures().produce.quantile_ms(0.99) > Some(SLOW_PRODUCE_MS),
        _ => status.conditions.contains_key(kind),
    }
}

/// The problems, most urgent first. Only an operator, who may describe the cluster, sees more than any client can observe.
pub(super) fn problems(view: &View, is_operator: bool, now_s: i64) -> Vec<Problem> {
    let mut problems = Vec::from_iter(unresponsive(view));
    problems.extend(view.seen.problems(&view.moves));
    if is_operator {
        problems.extend(RULES.iter().filter_map(|&(kind, severity, what, cure)| {
            let nodes = Vec::from_iter(
                view.running().filter(|(_, it)| applies(kind, it, now_s)).map(|(node, _)| node),
            );
            let first = *nodes.first()?;
            Some(
                Problem::new(
                    kind,
                    severity,
                    format!("{} {what}", named_brokers(&nodes, "has", "have")),
                    cure,
                )
                .on(first),
            )
        }));
        problems.extend(missing_voter(view));
        problems.extend(outdated(view));
        problems.extend(leftover_throttle(view));
    } else {
        problems.retain(|problem| problem.severity != Notice);
    }
    problems.sort_by_key(|problem| problem.severity);
    problems
}

/// Without a controller, a dead broker is never fenced.
fn unresponsive(view: &View) -> Option<Problem> {
    let unfenced = view.seen.cluster.brokers.iter().filter(|it| !it.is_fenced).map(|it| it.broker_id);
    let silent = Vec::from_iter(unfenced.filter(|id| view.is_unresponsive(*id)));
    let id = *silent.first()?;
    let cure = format!(
        "Check that broker {id} is running and that the other brokers can reach it. Its load is missing from these figures."
    );
    Some(
        Problem::new(
            "broker_unresponsive",
            Warning,
            named_brokers(&silent, "does not respond", "do not respond"),
            cure,
        )
        .on(id),
    )
}

/// A dedicated controller that is down does not show among the brokers, but the leader reports no log end for it.
fn missing_voter(view: &View) -> Option<Problem> {
    view.seen.quorum_members().find(|member| member.role == "leader")?.log_end?;
    let mut voters = view.seen.quorum_members().filter(|member| member.role == "voter");
    let id = voters.find(|it| view.seen.broker(it.node).is_err() && it.log_end.is_none())?.node;
    let cure = "Start it or replace it. The cluster needs a majority of its voters.";
    Some(
        Problem::new("voter_down", Warning, format!("controller {id} is down or behind"), cure)
            .with_command("cluster quorum"),
    )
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

const fn name_of(severity: Severity) -> &'static str {
    match severity {
        Critical => "critical",
        Warning => "warning",
        Notice => "notice",
    }
}

pub(super) fn level(problems: &[Problem]) -> &'static str {
    problems.iter().map(|problem| problem.severity).find(|it| *it != Notice).map_or("ok", name_of)
}

pub(super) fn sentence(view: &View, problems: &[Problem]) -> String {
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

pub(super) fn to_json(call: &Call<'_>, problem: &Problem) -> Value {
    let mut parts = problem.command.splitn(2, |word| word == "--");
    let command = parts.next().filter(|words| !words.is_empty()).map(|words| call.command(&words.join(" ")));
    json!({
        "kind": problem.kind,
        "severity": name_of(problem.severity),
        "summary": capitalized(&problem.summary),
        "cure": problem.cure,
        "command": command.map(|command| parts.flatten().fold(command, |command, name| command.arg(name))),
        "broker": problem.broker,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use net::protocol::describe_cluster::DescribeClusterBroker;

    use super::*;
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
        let found = problems(&view, true, 0);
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
        let found = problems(&view, true, 0);
        assert_eq!(
            sentence(&view, &found),
            "Broker 2 has a full disk, broker 3 has a stalled disk, and 2 more problems need attention."
        );
        assert_eq!([found[2].kind, found[3].kind], ["certificate_expiring", "disk_nearly_full"]);
        assert_eq!(problems(&view, true, 101)[2].kind, "certificate_expired");
        assert_eq!(problems(&view, false, 0), []);
    }

    #[test]
    fn a_notice_leaves_the_cluster_healthy() {
        let view = View { throttle: Some(1), ..view(std::array::from_fn(|_| Ok(NodeStatus::default()))) };
        let found = problems(&view, true, 0);
        assert_eq!((found[0].kind, level(&found)), ("throttle", "ok"));
    }
}
