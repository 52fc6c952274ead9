//! `millrace cluster status`: the cluster's figures, and its list of problems.

use std::process::ExitCode;

use client::Client;
use client::cluster::{Diagnosis, Kind, Moves, Scope, Seen, Severity};
use serde_json::{Value, json};

use super::{PartitionsArgs, balancer, tables};
use crate::cli::remote::{Remote, print_json};
use crate::logging::Escaped;

/// What the command reports.
struct Status {
    moves: Moves,
    problems: Vec<Diagnosis>,
}

impl Status {
    /// Kafka and older releases have no list of problems, so there only those in the metadata are found.
    fn ask(client: &mut Client, seen: &Seen) -> anyhow::Result<Self> {
        let moves = match seen.staleness().is_none() && !seen.is_whole() {
            true => client::cluster::moving(client).unwrap_or_default(),
            false => Moves::new(),
        };
        let reported = match client.health(&[]) {
            Err(error @ client::Error::Refused { .. }) => {
                note!("warning: the problems of single brokers are not shown: {}", Escaped(error));
                None
            }
            reported => reported?,
        };
        let problems = reported.unwrap_or_default().combined_with(seen.outline(&moves).diagnoses());
        Ok(Self { moves, problems })
    }

    /// The figures, with the problems.
    fn to_json(&self, seen: &Seen) -> Value {
        let mut json = tables::status(seen).to_json();
        json["problems"] = json!(self.problems);
        json
    }
}

/// What `status`, `brokers`, `quorum` and `partitions` print with `--json`, each with a file name.
pub(in crate::cli::remote) fn documents(
    client: &mut Client,
    seen: &Seen,
) -> anyhow::Result<[(&'static str, Value); 4]> {
    let all = PartitionsArgs { under_replicated: false, topic: None };
    Ok([
        ("health.json", Status::ask(client, seen)?.to_json(seen)),
        ("brokers.json", tables::brokers(seen).to_json()),
        ("quorum.json", tables::quorum(seen).to_json()),
        ("partitions.json", tables::partitions(seen, &all).to_json()),
    ])
}

/// Print the status, each problem with its causes and its cure, and the balancer's plan. The balancer's moves are no failure.
pub(super) fn run(remote: &Remote, client: &mut Client, seen: &Seen) -> anyhow::Result<ExitCode> {
    let status = Status::ask(client, seen)?;
    let Status { moves, problems } = &status;
    if remote.json {
        print_json(&status.to_json(seen))?;
    } else {
        remote.print(&tables::status(seen))?;
        problems.iter().for_each(print_problem);
        if !moves.is_empty() {
            note!("{} partition(s) are moving; `millrace cluster reassign` lists them", moves.len());
        }
        if seen.staleness().is_none() {
            balancer::advice(client).iter().for_each(|line| note!("{line}"));
        }
    }
    // A rolling restart that replaces a certificate or a disk must not wait for the warning about it to end.
    let is_early = |it: &Diagnosis| it.severity == Severity::Notice || it.scope() == Scope::Threshold;
    // Nor may a script wait for a third voter in a cluster of two nodes.
    let has_two_nodes = seen.cluster.brokers.len().max(seen.quorum_members().count()) <= 2;
    let is_by_design = |it: &Diagnosis| has_two_nodes && it.known_kind() == Some(Kind::NoFailureTolerance);
    let is_healthy = problems.iter().all(|it| is_early(it) || is_by_design(it));
    // Scripts wait for their own reassignments by this exit status.
    let is_settled = moves.is_empty()
        || matches!(client.balancer_status(), Ok(Some(status)) if status.running_moves >= moves.len());
    Ok(if is_healthy && is_settled { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_problem(problem: &Diagnosis) {
    note!("{}. {}", Escaped(&problem.summary), Escaped(&problem.cure));
    problem.cause_lines().iter().for_each(|line| note!("  - {}", Escaped(line)));
    if !problem.command.is_empty() {
        note!("    millrace {}", Escaped(problem.command.join(" ")));
    }
}
