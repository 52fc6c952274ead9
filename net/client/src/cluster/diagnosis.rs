//! The list of problems, in the form that brokers send and that the command line, the console and the admin port show.

use net::protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::health::named_nodes;
use super::{Kind, Problem, Scope, Severity, named_brokers};
use crate::{Client, Error, Result};

/// The type of the resource whose description is a cluster's [`Health`], or a part of a node's support data.
pub const HEALTH_RESOURCE_TYPE: i8 = 114;

/// A dedicated controller has no topics to purge or move.
const CONTROLLER_DISK_CURE: &str = "Add space, or remove other files from the disk. A controller that cannot write its metadata log does not count toward the quorum.";

/// One subject that has a problem, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cause {
    /// The node that has it, unless the whole cluster does.
    pub node: Option<i32>,
    /// A partition, a topic or a directory. Empty for the node itself.
    pub subject: String,
    /// The topic that a user must be allowed to describe to see this.
    pub topic: Option<String>,
    /// What has happened, as a clause without a full stop. It may be empty.
    pub cause: String,
}

/// Everything that is known about one kind of problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The code of a [`Kind`], or of a kind in a newer release.
    pub kind: String,
    /// How urgent it is.
    pub severity: Severity,
    /// What is wrong, as a clause without a full stop.
    pub summary: String,
    /// The effect and what to do, in full sentences.
    pub cure: String,
    /// The arguments of a `millrace` command that helps; empty if there is none.
    pub command: Vec<String>,
    /// The nodes that have it.
    pub nodes: Vec<i32>,
    /// Those of them that are dedicated controllers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub controllers: Vec<i32>,
    /// The number of subjects that have it.
    pub count: u64,
    /// The first [`Self::CAUSES_MAX`] of them.
    pub causes: Vec<Cause>,
}

impl Diagnosis {
    /// The most causes that are listed.
    pub const CAUSES_MAX: usize = 10;

    /// A problem that `node` reports.
    #[must_use]
    pub fn new(kind: Kind, node: i32) -> Self {
        let is_of_cluster = matches!(kind.scope(), Scope::Metadata | Scope::Cluster);
        let nodes = if is_of_cluster { Vec::new() } else { vec![node] };
        let problem = Problem::new(kind.code(), kind.severity(), summary(kind, &nodes, &[]), kind.cure());
        Self { nodes, ..problem.into() }
    }

    /// Brokers that are not fenced and do not respond, if there are any.
    #[must_use]
    pub fn unresponsive(nodes: Vec<i32>) -> Option<Self> {
        let found = Self::new(Kind::BrokerUnresponsive, *nodes.first()?).with_count(nodes.len() as u64);
        Some(Self { summary: named_brokers(&nodes, "does not respond", "do not respond"), nodes, ..found })
    }

    /// The same problem, if `node` is a dedicated controller that reports it as its own.
    #[must_use]
    pub fn of_controller(mut self, node: i32) -> Self {
        let is_own = self.nodes == [node] && !matches!(self.scope(), Scope::Metadata | Scope::Cluster);
        let Some(kind) = self.known_kind().filter(|_| is_own) else { return self };
        self.controllers = vec![node];
        self.summary = summary(kind, &self.nodes, &self.controllers);
        self.cure = match kind {
            Kind::DiskFull | Kind::DiskNearlyFull => CONTROLLER_DISK_CURE.to_owned(),
            _ => self.cure.replace("he broker", "he controller"),
        };
        self
    }

    /// Set the number of subjects.
    #[must_use]
    pub fn with_count(self, count: u64) -> Self {
        Self { count, ..self }
    }

    /// Add a subject, which belongs to `topic` if that is given.
    #[must_use]
    pub fn with_cause(mut self, subject: &str, topic: Option<&str>, cause: &str) -> Self {
        self.add_cause(Cause {
            node: self.nodes.first().copied(),
            subject: subject.to_owned(),
            topic: topic.map(str::to_owned),
            cause: cause.to_owned(),
        });
        self
    }

    /// Its kind, unless that is of a newer release.
    #[must_use]
    pub fn known_kind(&self) -> Option<Kind> {
        Kind::from_code(&self.kind)
    }

    /// Its scope. A kind of a newer release counts as a node's.
    #[must_use]
    pub fn scope(&self) -> Scope {
        self.known_kind().map_or(Scope::Node, Kind::scope)
    }

    /// Each cause as a line for people, and a last line that counts those left out.
    #[must_use]
    pub fn cause_lines(&self) -> Vec<String> {
        let line = |it: &Cause| {
            let role = |node| if self.controllers.contains(&node) { "controller" } else { "broker" };
            let node = it.node.map(|node| format!("{} {node}", role(node))).unwrap_or_default();
            Vec::from_iter([&*node, &it.subject, &it.cause].into_iter().filter(|it| !it.is_empty()))
                .join(": ")
        };
        let mut lines = Vec::from_iter(self.causes.iter().map(line));
        let more = self.count.saturating_sub(lines.len() as u64);
        if more > 0 && lines.len() == Self::CAUSES_MAX {
            lines.push(format!("and {more} more"));
        }
        lines
    }

    /// One entry for each kind, most urgent first. The advice of each takes the others into account.
    #[must_use]
    pub fn merged(all: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged = Vec::<Self>::new();
        for next in all {
            match merged.iter_mut().find(|it| it.kind == next.kind) {
                Some(first) => first.merge(next),
                None => merged.push(next),
            }
        }
        merged.sort_by_key(|it| (it.severity, it.known_kind().is_none(), it.known_kind()));
        advise_on_full_disks(&mut merged);
        advise_on_stalled_disks(&mut merged);
        advise_on_restore(&mut merged);
        merged
    }

    fn merge(&mut self, other: Self) {
        let known = self.nodes.len();
        // The advice for brokers is the fuller one.
        if self.controllers.len() == known && known > 0 && other.controllers.len() < other.nodes.len() {
            self.cure = other.cure;
        }
        for (all, more) in [(&mut self.nodes, other.nodes), (&mut self.controllers, other.controllers)] {
            all.extend(more);
            all.sort_unstable();
            all.dedup();
        }
        // Two reports about the same nodes may count the same subjects.
        let is_new = self.nodes.len() > known;
        self.count =
            if is_new { self.count.saturating_add(other.count) } else { self.count.max(other.count) };
        other.causes.into_iter().for_each(|cause| self.add_cause(cause));
        if let Some(kind) = self.known_kind().filter(|_| is_new)
            && !matches!(kind.scope(), Scope::Metadata | Scope::Cluster)
        {
            self.summary = summary(kind, &self.nodes, &self.controllers);
        }
    }

    fn add_cause(&mut self, cause: Cause) {
        let is_known = self.causes.iter().any(|it| it.node == cause.node && it.subject == cause.subject);
        if !is_known && self.causes.len() < Self::CAUSES_MAX {
            self.causes.push(cause);
            self.count = self.count.max(self.causes.len() as u64);
        }
    }
}

/// A broker that reports a full disk is running, so neither starting it nor waiting for its replicas helps.
fn advise_on_full_disks(problems: &mut [Diagnosis]) {
    let Some(found) = find(problems, Kind::DiskFull) else { return };
    let full = Vec::from_iter(found.nodes.iter().copied().filter(|it| !found.controllers.contains(it)));
    for problem in problems {
        match (problem.known_kind(), problem.nodes.first().copied()) {
            (Some(Kind::BrokerDown), Some(id)) if full.contains(&id) => {
                blame_disk(problem, id, "full", "Free some space, and it returns by itself.");
            }
            (Some(Kind::OfflineReplicas), Some(id)) if full.contains(&id) => {
                problem.cure = format!(
                    "Free some space on broker {id} first, which may be enough. {}",
                    Kind::OfflineReplicas.cure()
                );
            }
            (Some(Kind::UnderReplicated), _) if !full.is_empty() => {
                problem.cure = format!(
                    "Replicas cannot catch up on a full disk, and {} one. Free some space, and bring back any missing broker or disk. Do not stop another broker until then.",
                    named_brokers(&full, "has", "have")
                );
            }
            _ => {}
        }
    }
}

/// A node that reports a stalled disk is running too, and returns by itself.
fn advise_on_stalled_disks(problems: &mut [Diagnosis]) {
    let Some(stalled) = find(problems, Kind::DiskStalled).map(|it| it.nodes.clone()) else { return };
    for problem in problems {
        match (problem.known_kind(), problem.nodes.first().copied()) {
            (Some(Kind::BrokerDown), Some(id)) if stalled.contains(&id) => {
                blame_disk(problem, id, "stalled", "It returns when the disk responds.");
            }
            (Some(Kind::NoController | Kind::QuorumStalled | Kind::VoterDown), _) => {
                let advice = "A voter with a stalled disk counts as down, so check the stalled disks first.";
                if !problem.cure.starts_with(advice) {
                    problem.cure = format!("{advice} {}", problem.cure);
                }
            }
            _ => {}
        }
    }
}

/// Replace the advice to start a broker that is `down`, because it runs with a disk in this `state`.
fn blame_disk(down: &mut Diagnosis, id: i32, state: &str, cure: &str) {
    down.cure = format!("Broker {id} is running, but its disk is {state}. {cure}");
    down.command.clear();
    if down.count == 1 {
        down.summary = format!("broker {id} is fenced with a {state} disk");
    }
}

fn find(problems: &[Diagnosis], kind: Kind) -> Option<&Diagnosis> {
    problems.iter().find(|it| it.known_kind() == Some(kind))
}

/// Restored voters wait for each other, so they elect no controller if the copy of one is missing.
fn advise_on_restore(problems: &mut [Diagnosis]) {
    if problems.iter().any(|it| it.known_kind() == Some(Kind::NoController))
        && let Some(restored) = problems.iter_mut().find(|it| it.known_kind() == Some(Kind::RolledBack))
    {
        restored.cure = format!(
            "{} Start every voter. If you restored the whole cluster and the copy of a voter is missing, stop the other voters, remove the file `generation` from all their directories, and start them. This loses what only the missing copy had.",
            Kind::RolledBack.cure()
        );
    }
}

fn summary(kind: Kind, nodes: &[i32], controllers: &[i32]) -> String {
    let role = match controllers.len() {
        _ if nodes.is_empty() => return format!("the cluster has {}", kind.what()),
        0 => "broker",
        count if count == nodes.len() => "controller",
        _ => "node",
    };
    format!("{} {}", named_nodes(role, nodes, "has", "have"), kind.what())
}

impl From<Problem> for Diagnosis {
    fn from(Problem { kind, severity, summary, cure, command, broker }: Problem) -> Self {
        let (kind, nodes) = (kind.to_owned(), Vec::from_iter(broker));
        Self {
            kind,
            severity,
            summary,
            cure,
            command,
            nodes,
            controllers: Vec::new(),
            count: 1,
            causes: Vec::new(),
        }
    }
}

/// The problems of a whole cluster, as one broker has collected them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// Most urgent first.
    pub problems: Vec<Diagnosis>,
    /// The nodes that have reported theirs. The others are down, or run a release without this list.
    pub nodes: Vec<i32>,
}

impl Health {
    /// Add the problems that the client has found. For a kind in the metadata, the client's entry wins, because it agrees with the figures
    /// that the client shows. A serious one that only the broker reports is kept: the client's metadata may be older, or lack hidden topics.
    #[must_use]
    pub fn combined_with(&self, own: Vec<Diagnosis>) -> Vec<Diagnosis> {
        let is_missed =
            |it: &Diagnosis| it.severity != Severity::Notice && own.iter().all(|known| known.kind != it.kind);
        let reported = self.problems.iter().filter(|it| it.scope() != Scope::Metadata || is_missed(it));
        let reported = Vec::from_iter(reported.cloned());
        Diagnosis::merged(own.into_iter().chain(reported))
    }
}

impl Client {
    /// The problems of all nodes except `skipped`. `None` if the broker is Kafka or runs a release without this list.
    ///
    /// # Errors
    /// The broker refuses. This needs the Describe permission on the cluster.
    pub fn health(&mut self, skipped: &[i32]) -> Result<Option<Health>> {
        let skipped = Vec::from_iter(skipped.iter().map(i32::to_string)).join(",");
        let Some(json) = self.health_document(&format!("problems/{skipped}"))? else { return Ok(None) };
        let unreadable = |error| Error::Protocol(format!("the list of problems cannot be read: {error}"));
        serde_json::from_str(&json).map(Some).map_err(unreadable)
    }

    /// A node's `settings`, `metrics` or `log`, without secrets. `None` as for [`Self::health`].
    ///
    /// # Errors
    /// The broker refuses, or cannot get it from the node. This needs the Alter permission on the cluster.
    pub fn support_data(&mut self, node: i32, part: &str) -> Result<Option<String>> {
        self.health_document(&format!("{part}/{node}"))
    }

    fn health_document(&mut self, name: &str) -> Result<Option<String>> {
        self.document(HEALTH_RESOURCE_TYPE, name)
    }

    /// The document of a resource whose name and description are JSON. `None` if the broker does not know the resource type.
    pub(crate) fn json_document<T: serde::de::DeserializeOwned>(
        &mut self,
        resource_type: i8,
        name: &impl Serialize,
    ) -> Result<Option<T>> {
        let malformed = |error: serde_json::Error| Error::Protocol(format!("malformed document: {error}"));
        let document = self.document(resource_type, &serde_json::to_string(name).map_err(malformed)?)?;
        document.map(|json| serde_json::from_str(&json).map_err(malformed)).transpose()
    }

    /// A document arrives in pieces, whose names give their order.
    fn document(&mut self, resource_type: i8, name: &str) -> Result<Option<String>> {
        match self.describe_configs(resource_type, name) {
            Err(error) if error.is(ErrorCode::InvalidRequest) => Ok(None),
            pieces => Ok(Some(pieces?.into_iter().filter_map(|piece| piece.value).collect())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Outline, PartitionOutline};

    #[test]
    fn reports_of_one_kind_become_one_entry() {
        let full = |node, path| Diagnosis::new(Kind::DiskFull, node).with_cause(path, None, "");
        let missing =
            |node| Diagnosis::new(Kind::TargetMissing, node).with_cause("t", Some("t"), "no target");
        let merged = Diagnosis::merged([missing(1), full(2, "/a"), full(2, "/a"), full(1, "/a"), missing(2)]);
        let [full, missing] = &merged[..] else { panic!("{merged:?}") };
        assert_eq!((&*full.summary, full.count), ("brokers 1 and 2 have a full disk", 2));
        assert_eq!(full.cause_lines(), ["broker 2: /a", "broker 1: /a"]);
        assert_eq!((missing.count, missing.cause_lines()), (1, vec!["t: no target".to_owned()]));
    }

    #[test]
    fn a_full_disk_is_named_as_the_cause_of_its_effects() {
        let combined = |full| {
            let mut outline = Outline::new(3, vec![3], Vec::new());
            outline.has_controller = true;
            outline.add("t", 0, PartitionOutline::CatchingUp, [1, 2, 3].into_iter());
            let health = Health { problems: vec![Diagnosis::new(Kind::DiskFull, full)], nodes: vec![full] };
            health.combined_with(outline.diagnoses())
        };
        let problems = combined(3);
        let [_, down, behind] = &problems[..] else { panic!("{problems:?}") };
        assert_eq!((&*down.summary, down.command.len()), ("broker 3 is fenced with a full disk", 0));
        assert!(behind.cure.contains("a full disk, and broker 3 has one"), "{}", behind.cure);
        assert_eq!(combined(2)[1].summary, "broker 3 is down");
    }

    #[test]
    fn offline_replicas_on_a_full_disk_need_space_first() {
        let cure = |full| {
            let problems = [Diagnosis::new(Kind::DiskFull, full), Diagnosis::new(Kind::OfflineReplicas, 1)];
            Diagnosis::merged(problems).swap_remove(1).cure
        };
        assert!(cure(1).starts_with("Free some space on broker 1 first"), "{}", cure(1));
        assert_eq!(cure(2), Kind::OfflineReplicas.cure());
    }

    #[test]
    fn a_dedicated_controller_is_not_called_a_broker() {
        let full = |node| Diagnosis::new(Kind::DiskFull, node).with_cause("/d", None, "");
        let behind = Problem::new("under_replicated", Severity::Warning, "behind", "Wait.");
        let alone = Diagnosis::merged([full(11).of_controller(11), behind.into()]);
        assert_eq!(
            (&*alone[0].summary, &*alone[0].cure),
            ("controller 11 has a full disk", CONTROLLER_DISK_CURE)
        );
        assert_eq!(alone[1].cure, "Wait.");
        let both = &Diagnosis::merged([full(11).of_controller(11), full(1)])[0];
        assert_eq!((&*both.summary, &*both.cure), ("nodes 1 and 11 have a full disk", Kind::DiskFull.cure()));
        assert_eq!(both.cause_lines(), ["controller 11: /d", "broker 1: /d"]);
        let down = Outline::new(3, vec![11], Vec::new()).diagnoses();
        assert!(down.iter().all(|it| it.clone().of_controller(11) == *it));
    }

    #[test]
    fn a_stalled_disk_is_named_as_the_cause_of_its_effects() {
        let health = Health { problems: vec![Diagnosis::new(Kind::DiskStalled, 3)], nodes: vec![3] };
        let problems =
            Diagnosis::merged(health.combined_with(Outline::new(3, vec![3], Vec::new()).diagnoses()));
        let of = |kind| problems.iter().find(|it| it.known_kind() == Some(kind)).unwrap();
        let down = of(Kind::BrokerDown);
        assert_eq!((&*down.summary, down.command.len()), ("broker 3 is fenced with a stalled disk", 0));
        assert_eq!(of(Kind::NoController).cure.matches("check the stalled disks first").count(), 1);
    }

    #[test]
    fn a_single_broker_is_not_told_to_wait_for_others() {
        let mut outline = Outline::new(1, Vec::new(), Vec::new());
        outline.has_controller = true;
        outline.add("t", 0, PartitionOutline::LacksReplica, std::iter::once(1));
        let problems = outline.diagnoses();
        assert!(problems[0].cure.contains("`millrace repair`"), "{problems:?}");
    }

    #[test]
    fn restored_voters_without_a_controller_are_told_how_to_continue() {
        let restored = Diagnosis::new(Kind::RolledBack, 1);
        let health = Health { problems: vec![restored], nodes: vec![1] };
        assert_eq!(health.combined_with(Vec::new())[0].cure, Kind::RolledBack.cure());
        let problems = health.combined_with(vec![Diagnosis::new(Kind::NoController, 1)]);
        assert!(problems[1].cure.contains("`generation`"), "{problems:?}");
    }

    #[test]
    fn causes_are_bounded_and_the_rest_is_counted() {
        let all = (0..50).map(|node| Diagnosis::new(Kind::RolledBack, node).with_cause("t-0", None, "old"));
        let lines = Diagnosis::merged(all)[0].cause_lines();
        assert_eq!((lines.len(), &*lines[Diagnosis::CAUSES_MAX]), (11, "and 40 more"));
    }

    #[test]
    fn a_kind_of_a_newer_release_is_kept() {
        let newer = Diagnosis::from(Problem::new("newer", Severity::Warning, "something", "Fix it."));
        let problems = vec![newer.clone()];
        let json = serde_json::to_string(&Health { problems, nodes: vec![1] }).unwrap();
        assert_eq!(serde_json::from_str::<Health>(&json).unwrap().combined_with(Vec::new()), [newer]);
    }

    #[test]
    fn a_serious_problem_that_the_client_has_missed_is_kept() {
        let down = |count| Diagnosis::new(Kind::BrokerDown, 1).with_count(count);
        let health = Health { problems: vec![down(2), Diagnosis::new(Kind::SingleCopy, 1)], nodes: vec![1] };
        assert_eq!(health.combined_with(Vec::new()), [down(2)]);
        assert_eq!(health.combined_with(vec![down(1)]), [down(1)]);
    }
}
