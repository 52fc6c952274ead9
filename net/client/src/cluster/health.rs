//! The problems that a cluster's metadata shows, each with its cure. Pure.

use std::fmt;

use net::protocol::metadata::MetadataResponsePartition;

use super::{Moves, Seen, is_under_replicated};

/// The most brokers that one sentence names.
const NAMED_MAX: usize = 5;

/// How urgent a problem is, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Some requests fail.
    Critical,
    /// Clients are served, but that is at risk.
    Warning,
    /// The cluster is healthy all the same.
    Notice,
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
    match ids {
        [id] => format!("broker {id} {one}"),
        [others @ .., last] if ids.len() <= NAMED_MAX => {
            format!(
                "brokers {} and {last} {several}",
                Vec::from_iter(others.iter().map(i32::to_string)).join(", ")
            )
        }
        _ => format!("{} brokers {several}", ids.len()),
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
        let found = [
            self.no_controller(),
            self.offline_partitions(),
            self.brokers_down(),
            self.under_replicated(moves),
            self.draining(),
            self.single_copies(),
        ];
        found.into_iter().flatten().collect()
    }

    fn no_controller(&self) -> Option<Problem> {
        self.staleness()?;
        let voters = self.quorum.current_voters.len();
        let cure = format!(
            "Leaders, topics and settings cannot change, and these figures may be out of date. Start the missing voters: {} of {voters} must run and reach each other.",
            voters / 2 + 1
        );
        Some(
            Problem::new("no_controller", Severity::Critical, "the cluster has no active controller", cure)
                .with_command("cluster quorum"),
        )
    }

    fn offline_partitions(&self) -> Option<Problem> {
        let mut offline = self.all_partitions().filter(|(_, it)| it.leader_id < 0);
        let (topic, first) = offline.next()?;
        let summary = counted(1 + offline.count(), "partition has no leader", "partitions have no leader");
        let cure = format!(
            "{topic}-{} has no leader, so clients cannot use it; {} its replicas. Start the brokers or repair their disks. If the data is gone for good, use `millrace cluster elect --unclean` or `millrace cluster reset-partition`, which lose records.",
            first.partition_index,
            named_brokers(&first.replica_nodes, "holds", "hold")
        );
        Some(
            Problem::new("no_leader", Severity::Critical, summary, cure)
                .with_command("cluster partitions --under-replicated"),
        )
    }

    fn in_state(&self, state: &str) -> Vec<i32> {
        self.cluster.brokers.iter().filter(|it| self.state_of(it) == state).map(|it| it.broker_id).collect()
    }

    fn brokers_down(&self) -> Option<Problem> {
        let down = self.in_state("fenced");
        let id = *down.first()?;
        let cure = format!(
            "Start broker {id}, or read its log if it is running. If it is gone for good, decommission it."
        );
        let problem =
            Problem::new("broker_down", Severity::Warning, named_brokers(&down, "is down", "are down"), cure);
        Some(problem.with_command(&format!("cluster decommission {id}")).on(id))
    }

    fn under_replicated(&self, moves: &Moves) -> Option<Problem> {
        let lacking =
            self.all_partitions().filter(|(topic, it)| it.leader_id >= 0 && is_degraded(topic, it, moves));
        let lacking = Vec::from_iter(lacking.map(|(_, partition)| partition));
        let cure = match lacking.iter().any(|it| !it.offline_replicas.is_empty()) {
            true => {
                "Bring the missing brokers or disks back, and their replicas will catch up. Do not stop another broker until then."
            }
            false => {
                "Replicas are catching up, so do not stop a broker yet. If this lasts, check the disks and the network of their brokers."
            }
        };
        let summary =
            counted(lacking.len(), "partition is under-replicated", "partitions are under-replicated");
        let problem = Problem::new("under_replicated", Severity::Warning, summary, cure);
        (!lacking.is_empty()).then(|| problem.with_command("cluster partitions --under-replicated"))
    }

    fn draining(&self) -> Option<Problem> {
        let draining = self.in_state("draining");
        let id = *draining.first()?;
        let cure = "A draining broker hands over its leaderships and gets no new replicas. Undrain it when the maintenance is over.";
        let problem = Problem::new(
            "draining",
            Severity::Notice,
            named_brokers(&draining, "is draining", "are draining"),
            cure,
        );
        Some(problem.with_command(&format!("cluster undrain {id}")).on(id))
    }

    fn single_copies(&self) -> Option<Problem> {
        let copies = Some(self.cluster.brokers.len().min(3)).filter(|copies| *copies > 1)?;
        // A partition without a leader cannot be copied.
        let mut single =
            self.all_partitions().filter(|(_, it)| it.replica_nodes.len() == 1 && it.leader_id >= 0);
        let (topic, _) = single.next()?;
        let summary =
            counted(1 + single.count(), "partition has a single copy", "partitions have a single copy");
        let command = match topic.starts_with('-') {
            true => format!("topic alter --replicas {copies} -- {topic}"),
            false => format!("topic alter {topic} --replicas {copies}"),
        };
        let cure = "A partition with a single copy is lost with its disk. Add copies.";
        Some(Problem::new("single_copy", Severity::Notice, summary, cure).with_command(&command))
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
