//! The rules by which a cluster's metadata shows problems. A client applies them to Kafka's responses, and a broker to its own image. Pure.

use super::{Diagnosis, Kind, Problem, counted, named_brokers};

/// The state of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PartitionOutline {
    /// All replicas are in sync, except those that a move is adding.
    InSync,
    /// A replica is out of sync, and all are online.
    CatchingUp,
    /// A replica is offline.
    LacksReplica,
    /// No running broker leads it.
    Leaderless,
}

/// What the rules need to know of a cluster. Its size does not depend on the number of partitions.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Outline {
    /// Whether there is an active controller.
    pub has_controller: bool,
    /// The number of voters.
    pub voters: usize,
    /// The dedicated controllers that do not follow the active one.
    pub silent_controllers: Vec<i32>,
    brokers: usize,
    down: Vec<i32>,
    draining: Vec<i32>,
    leaderless: usize,
    /// Its name and its replicas.
    first_leaderless: Option<(String, Vec<i32>)>,
    under_replicated: usize,
    has_offline_replicas: bool,
    single_copies: usize,
    first_single_topic: Option<String>,
}

/// A problem, and the number of things that have it.
type Found = Option<(Problem, usize)>;

impl Outline {
    /// So many brokers, of which some are down and some are draining, without partitions.
    #[must_use]
    pub fn new(brokers: usize, down: Vec<i32>, draining: Vec<i32>) -> Self {
        Self { brokers, down, draining, ..Self::default() }
    }

    /// Count a partition.
    pub fn add(
        &mut self,
        topic: &str,
        index: i32,
        state: PartitionOutline,
        replicas: impl ExactSizeIterator<Item = i32>,
    ) {
        if state == PartitionOutline::Leaderless {
            self.leaderless += 1;
            self.first_leaderless.get_or_insert_with(|| (format!("{topic}-{index}"), replicas.collect()));
            return;
        }
        self.under_replicated += usize::from(state != PartitionOutline::InSync);
        self.has_offline_replicas |= state == PartitionOutline::LacksReplica;
        if replicas.len() == 1 {
            self.single_copies += 1;
            self.first_single_topic.get_or_insert_with(|| topic.to_owned());
        }
    }

    /// The number of partitions without a leader.
    #[must_use]
    pub const fn leaderless(&self) -> usize {
        self.leaderless
    }

    /// The problems, most urgent first.
    #[must_use]
    pub fn diagnoses(&self) -> Vec<Diagnosis> {
        let counted = |(problem, count): (Problem, usize)| Diagnosis::from(problem).with_count(count as u64);
        self.problems().into_iter().map(counted).collect()
    }

    pub(super) fn problems(&self) -> Vec<(Problem, usize)> {
        let found = [
            self.no_controller(),
            self.no_leader(),
            self.brokers_down(),
            self.voters_down(),
            self.too_few_voters(2, Kind::NoFailureTolerance),
            self.under_replicated(),
            self.draining(),
            self.too_few_voters(1, Kind::SingleVoter).filter(|_| self.brokers > 1),
            self.single_copies(),
        ];
        found.into_iter().flatten().collect()
    }

    fn no_controller(&self) -> Found {
        if self.has_controller {
            return None;
        }
        let (kind, voters) = (Kind::NoController, self.voters);
        let cure = format!("{} Of {voters}, {} must run and reach each other.", kind.cure(), voters / 2 + 1);
        Some((problem(kind, "the cluster has no active controller", cure).with_command("cluster quorum"), 1))
    }

    fn no_leader(&self) -> Found {
        let (name, replicas) = self.first_leaderless.as_ref()?;
        let summary = counted(self.leaderless, "partition has no leader", "partitions have no leader");
        let cure = format!(
            "{name} has no leader, so clients cannot use it; {} its replicas. {}",
            named_brokers(replicas, "holds", "hold"),
            if self.has_controller {
                Kind::NoLeader.cure()
            } else {
                "Bring back the active controller first: no leader can be elected without one."
            }
        );
        Some((problem(Kind::NoLeader, summary, cure).with_command(LIST_PARTITIONS), self.leaderless))
    }

    fn brokers_down(&self) -> Found {
        let (id, kind) = (*self.down.first()?, Kind::BrokerDown);
        let cure = kind.cure().replacen("the broker", &format!("broker {id}"), 1);
        let problem = problem(kind, named_brokers(&self.down, "is down", "are down"), cure);
        Some((problem.with_command(&format!("cluster decommission {id}")).on(id), self.down.len()))
    }

    fn voters_down(&self) -> Found {
        let (id, kind) = (self.silent_controllers.first()?, Kind::VoterDown);
        let problem = problem(kind, format!("controller {id} is down or behind"), kind.cure());
        Some((problem.with_command("cluster quorum"), self.silent_controllers.len()))
    }

    fn too_few_voters(&self, voters: usize, kind: Kind) -> Found {
        let problem = || problem(kind, format!("the cluster has {}", kind.what()), kind.cure());
        (self.voters == voters).then(|| (problem().with_command("cluster quorum"), 1))
    }

    fn under_replicated(&self) -> Found {
        let count = Some(self.under_replicated).filter(|count| *count > 0)?;
        let cure = match self.has_offline_replicas {
            true if self.brokers == 1 => {
                "The only copy is damaged or on a failed disk. Stop the broker, and then repair the disk, restore a backup or run `millrace repair`."
            }
            true => Kind::UnderReplicated.cure(),
            false => {
                "Replicas are catching up, so do not stop a broker yet. If this lasts, check the disks and the network of their brokers."
            }
        };
        let summary = counted(count, "partition is under-replicated", "partitions are under-replicated");
        Some((problem(Kind::UnderReplicated, summary, cure).with_command(LIST_PARTITIONS), count))
    }

    fn draining(&self) -> Found {
        let (id, kind) = (*self.draining.first()?, Kind::Draining);
        let problem =
            problem(kind, named_brokers(&self.draining, "is draining", "are draining"), kind.cure());
        Some((problem.with_command(&format!("cluster undrain {id}")).on(id), self.draining.len()))
    }

    fn single_copies(&self) -> Found {
        let copies = Some(self.brokers.min(3)).filter(|copies| *copies > 1)?;
        let (topic, count) = (self.first_single_topic.as_ref()?, self.single_copies);
        let summary = counted(count, "partition has a single copy", "partitions have a single copy");
        let command = match topic.starts_with('-') {
            true => format!("topic alter --replicas {copies} -- {topic}"),
            false => format!("topic alter {topic} --replicas {copies}"),
        };
        Some((problem(Kind::SingleCopy, summary, Kind::SingleCopy.cure()).with_command(&command), count))
    }
}

fn problem(kind: Kind, summary: impl Into<String>, cure: impl Into<String>) -> Problem {
    Problem::new(kind.code(), kind.severity(), summary, cure)
}

const LIST_PARTITIONS: &str = "cluster partitions --under-replicated";
