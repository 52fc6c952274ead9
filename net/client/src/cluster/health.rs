//! The problems that a cluster's metadata shows to a client. Pure.

use std::fmt;

use net::protocol::metadata::MetadataResponsePartition;
use serde::{Deserialize, Serialize};

use super::{Moves, Outline, PartitionOutline, Seen, is_under_replicated};

/// The most brokers that one sentence names.
const NAMED_MAX: usize = 5;

/// How urgent a problem is, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Some requests fail.
    Critical,
    /// Clients are served, but that is at risk.
    Warning,
    /// The cluster is healthy all the same.
    Notice,
}

impl Severity {
    /// The name in JSON and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Notice => "notice",
        }
    }
}

/// Something that an operator should fix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// A stable name, such as `broker_down`.
    pub kind: &'static str,
    /// How urgent it is.
    pub severity: Severity,
    /// What is wrong, as a clause without a full stop.
    pub summary: String,
    /// The effect and what to do, in full sentences.
    pub cure: String,
    /// The arguments of a `millrace` command that helps; empty if there is none.
    pub command: Vec<String>,
    /// The first broker that has the problem.
    pub broker: Option<i32>,
}

impl Problem {
    /// A problem without a command or a broker.
    pub fn new(
        kind: &'static str,
        severity: Severity,
        summary: impl Into<String>,
        cure: impl Into<String>,
    ) -> Self {
        Self { kind, severity, summary: summary.into(), cure: cure.into(), command: Vec::new(), broker: None }
    }

    /// Add a command, whose arguments contain no spaces.
    pub fn with_command(self, arguments: &str) -> Self {
        Self { command: arguments.split(' ').map(str::to_owned).collect(), ..self }
    }

    /// Add the broker.
    pub fn on(self, broker: i32) -> Self {
        Self { broker: Some(broker), ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}. {}", self.summary, self.cure)?;
        if !self.command.is_empty() {
            write!(formatter, "\n    millrace {}", self.command.join(" "))?;
        }
        Ok(())
    }
}

/// A number with the singular or the plural: "1 partition has", "2 partitions have".
pub fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// Brokers with the singular or the plural of a verb: "broker 1 is", "brokers 1 and 2 are".
pub fn named_brokers(ids: &[i32], one: &str, several: &str) -> String {
    named_nodes("broker", ids, one, several)
}

/// The same for nodes in any role.
pub(super) fn named_nodes(role: &str, ids: &[i32], one: &str, several: &str) -> String {
    match ids {
        [id] => format!("{role} {id} {one}"),
        [others @ .., last] if ids.len() <= NAMED_MAX => {
            format!(
                "{role}s {} and {last} {several}",
                Vec::from_iter(others.iter().map(i32::to_string)).join(", ")
            )
        }
        _ => format!("{} {role}s {several}", ids.len()),
    }
}

/// Whether a partition has no leader, or a replica that is out of sync and not just being added.
pub fn is_degraded(topic: &str, partition: &MetadataResponsePartition, moves: &Moves) -> bool {
    let is_added = |node| {
        moves
            .get(&(topic.to_owned(), partition.partition_index))
            .is_some_and(|it| it.adding_replicas.contains(node))
    };
    let is_missing = |node| !partition.isr_nodes.contains(node) && !is_added(node);
    is_under_replicated(partition)
        && (partition.leader_id < 0 || partition.replica_nodes.iter().any(is_missing))
}

impl Seen {
    /// Why the metadata cannot be trusted, if so.
    pub fn staleness(&self) -> Option<&'static str> {
        (self.quorum.leader_id < 0).then_some(
            "the cluster has no active controller, so these figures may be out of date; start the missing voters, which `millrace cluster quorum` lists",
        )
    }

    /// The problems, most urgent first.
    pub fn problems(&self, moves: &Moves) -> Vec<Problem> {
        self.outline(moves).problems().into_iter().map(|(problem, _)| problem).collect()
    }

    /// The facts from which those follow.
    pub fn outline(&self, moves: &Moves) -> Outline {
        let in_state = |state: &str| {
            let brokers = self.cluster.brokers.iter().filter(|it| self.state_of(it) == state);
            Vec::from_iter(brokers.map(|it| it.broker_id))
        };
        let mut outline = Outline::new(self.cluster.brokers.len(), in_state("fenced"), in_state("draining"));
        outline.has_controller = self.staleness().is_none();
        outline.voters = self.quorum.current_voters.len();
        // A dedicated controller that is down does not show among the brokers, but the leader reports no log end for it.
        if self.quorum_members().any(|it| it.role == "leader" && it.log_end.is_some()) {
            let silent = self.quorum_members().filter(|it| it.role == "voter" && it.log_end.is_none());
            outline.silent_controllers =
                silent.map(|it| it.node).filter(|id| self.broker(*id).is_err()).collect();
        }
        for (topic, partition) in self.all_partitions() {
            let state = match partition.leader_id {
                ..0 => PartitionOutline::Leaderless,
                _ if !is_degraded(topic, partition, moves) => PartitionOutline::InSync,
                _ if partition.offline_replicas.is_empty() => PartitionOutline::CatchingUp,
                _ => PartitionOutline::LacksReplica,
            };
            outline.add(topic, partition.partition_index, state, partition.replica_nodes.iter().copied());
        }
        outline
    }
}

#[cfg(test)]
mod tests {
    use net::protocol::describe_cluster::DescribeClusterBroker;
    use net::protocol::list_partition_reassignments::OngoingPartitionReassignment;
    use net::protocol::metadata::MetadataResponseTopic;

    use super::super::Report;
    use super::*;

    /// Three brokers, and one partition that broker 1 leads.
    fn seen(replicas: &[i32], in_sync: &[i32]) -> Seen {
        let partition = MetadataResponsePartition {
            leader_id: 1,
            replica_nodes: replicas.to_vec(),
            isr_nodes: in_sync.to_vec(),
            ..Default::default()
        };
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![partition],
            ..Default::default()
        };
        let mut seen = Seen { topics: vec![topic].into(), ..Seen::default() };
        seen.cluster
            .brokers
            .extend((1..=3).map(|broker_id| DescribeClusterBroker { broker_id, ..Default::default() }));
        seen
    }

    fn summaries(seen: &Seen) -> Vec<String> {
        seen.problems(&Moves::new()).into_iter().map(|problem| problem.summary).collect()
    }

    #[test]
    fn causes_come_before_their_effects() {
        assert!(summaries(&seen(&[1, 2, 3], &[1, 2, 3])).is_empty());
        let mut seen = seen(&[1, 2, 3], &[1]);
        seen.cluster.brokers[1..].iter_mut().for_each(|broker| broker.is_fenced = true);
        seen.quorum.leader_id = -1;
        assert_eq!(
            summaries(&seen),
            [
                "the cluster has no active controller",
                "brokers 2 and 3 are down",
                "1 partition is under-replicated"
            ]
        );
    }

    #[test]
    fn a_quorum_that_tolerates_no_failure_is_reported() {
        for (voters, expected) in [
            (1, Some(("single_voter", Severity::Notice))),
            (2, Some(("no_failure_tolerance", Severity::Warning))),
            (3, None),
        ] {
            let mut seen = seen(&[1, 2, 3], &[1, 2, 3]);
            seen.quorum.current_voters.resize_with(voters, Default::default);
            seen.quorum.current_voters.iter_mut().zip(1..).for_each(|(voter, id)| voter.replica_id = id);
            let found = seen.problems(&Moves::new());
            assert_eq!(found.first().map(|it| (it.kind, it.severity)), expected, "{voters} voters");
        }
        let mut alone = Outline::new(1, vec![], vec![]);
        (alone.has_controller, alone.voters) = (true, 1);
        alone.add("t", 0, PartitionOutline::InSync, [1].into_iter());
        assert_eq!(alone.diagnoses(), []);
    }

    #[test]
    fn a_replica_that_is_being_added_is_no_problem() {
        let adding = OngoingPartitionReassignment { adding_replicas: vec![3], ..Default::default() };
        let moves = Moves::from([(("t".to_owned(), 0), adding)]);
        assert_eq!(seen(&[1, 2, 3], &[1, 2]).problems(&moves), []);
        assert_eq!(seen(&[1, 2, 3], &[1]).problems(&moves)[0].kind, "under_replicated");
    }

    #[test]
    fn a_broker_reports_the_single_copy_that_it_cannot_open() {
        let mut seen = seen(&[1], &[1]);
        assert!(seen.problems(&Moves::new())[0].to_string().ends_with("millrace topic alter t --replicas 3"));
        seen.cluster.brokers[2].is_fenced = true;
        let [first, _] = &seen.respondents()[..] else { panic!("two brokers run") };
        assert_eq!(Vec::from_iter(&first.sole_topics), ["t"]);
        seen.take_reports(
            [(1, Report { offline: [("t".to_owned(), 0)].into(), ..Report::default() })].into(),
        );
        assert_eq!(summaries(&seen), ["1 partition has no leader", "broker 3 is down"]);
    }
}
