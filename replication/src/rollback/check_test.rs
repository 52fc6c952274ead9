//! Which nodes are admitted after which restores, with the voters that are running.

use bytes::Bytes;
use model::{DirectoryId, NodeId, Uuid};

use super::{Admission, Member, Observed, RollbackCheck, Start};
use crate::mutant::{Mutant, plant};
use crate::quorum::{Ballot, Floor, Position};

/// A node's disk: its two files, and the index at which its metadata log ends.
#[derive(Clone, Default)]
struct Disk {
    files: [Bytes; 2],
    index: u64,
}

struct Cluster {
    disks: Vec<Disk>,
    running: Vec<Option<RollbackCheck>>,
    starts: u64,
}

fn id(node: usize) -> NodeId {
    NodeId(node.try_into().unwrap())
}

/// The first one has the metadata log.
fn directories(node: usize) -> [DirectoryId; 2] {
    [1, 101].map(|base| Uuid([base + u8::try_from(node).unwrap(); 16]))
}

fn observed(index: u64, has_leader: bool) -> Observed {
    let (position, ballot) = (Position::new(1, index), Ballot { term: 1, vote: None });
    Observed { term: 1, ballot, position, applied: position, has_leader, ..Observed::default() }
}

impl Cluster {
    fn new(voters: usize) -> Self {
        let running = (0..voters).map(|_| None).collect();
        let mut cluster = Self { disks: vec![Disk::default(); voters], running, starts: 0 };
        cluster.start(&Vec::from_iter(0..voters));
        cluster.work();
        cluster
    }

    fn start(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.starts += 1;
            let Disk { files, index } = self.disks[node].clone();
            let files = directories(node).into_iter().zip(files).collect();
            let mut check = RollbackCheck::new(id(node), directories(node)[0], files, self.starts);
            let member = |node| Member::new(id(node), directories(node)[0], (String::new(), 1), true);
            check.note_members(Position::new(1, index), (0..self.disks.len()).map(member).collect());
            check.start(Start::Member, observed(index, false));
            self.running[node] = Some(check);
        }
        (0..3).for_each(|_| self.exchange());
    }

    /// Store what is due, and have each pair of nodes exchange their statuses.
    fn exchange(&mut self) {
        for node in 0..self.disks.len() {
            let Some(mut check) = self.running[node].take() else { continue };
            for (file, directory) in self.disks[node].files.iter_mut().zip(directories(node)) {
                let Some((content, write)) = check.take_write(directory) else { continue };
                *file = content;
                check.written(write, true);
            }
            for peer in (0..self.disks.len()).filter(|peer| *peer != node) {
                let Some(other) = &mut self.running[peer] else {
                    check.note_unreachable(id(peer));
                    continue;
                };
                other.hear(check.status_for(id(peer))).unwrap();
                check.hear(other.status_for(id(node))).unwrap();
            }
            self.running[node] = Some(check);
        }
    }

    /// Have the running nodes follow a leader and write to all their directories.
    fn work(&mut self) {
        let nodes = || (0..self.disks.len()).filter(|node| self.running[*node].is_some());
        let index = nodes().map(|node| self.disks[node].index).max().unwrap() + 1;
        for node in Vec::from_iter(nodes()) {
            let check = self.running[node].as_mut().unwrap();
            assert!(matches!(check.admission(), Admission::Admitted(_)), "{check:?}");
            self.disks[node].index = index;
            check.observe(observed(index, true));
            check.note_recovered();
            directories(node).into_iter().for_each(|directory| check.advance(directory));
        }
        (0..2).for_each(|_| self.exchange());
    }

    fn stop_all(&mut self) {
        self.running.iter_mut().for_each(|check| *check = None);
    }

    fn admission(&self, node: usize) -> Admission {
        self.running[node].as_ref().unwrap().admission()
    }

    fn rolled_back(&self, node: usize) -> Vec<DirectoryId> {
        self.running[node].as_ref().unwrap().rolled_back().collect()
    }

    /// A stopped cluster whose first node is restored from a snapshot.
    fn with_first_restored(voters: usize) -> Self {
        let mut cluster = Self::new(voters);
        let copy = cluster.disks[0].clone();
        cluster.work();
        cluster.stop_all();
        cluster.disks[0] = copy;
        cluster
    }
}

const INTACT: Admission = Admission::Admitted(None);

fn with_floor(index: u64) -> Admission {
    Admission::Admitted(Some(Floor { term: 1, position: Position::new(1, index) }))
}

#[test]
fn a_majority_of_intact_nodes_starts_without_the_rest() {
    let mut cluster = Cluster::new(3);
    cluster.stop_all();
    cluster.start(&[0]);
    assert_eq!(cluster.admission(0), Admission::Held);
    cluster.start(&[2]);
    assert_eq!([0, 2].map(|node| cluster.admission(node)), [INTACT; 2]);
    assert_eq!(cluster.rolled_back(0), []);
}

#[test]
fn a_restored_voter_waits_for_a_voter_of_every_majority() {
    for (voters, too_few, last) in [(3, &[0, 2][..], 1), (5, &[0, 1, 2], 3)] {
        let mut cluster = Cluster::with_first_restored(voters);
        cluster.start(too_few);
        cluster.start(&[0]);
        assert!(
            too_few.iter().all(|node| cluster.admission(*node) == Admission::Held),
            "also after a restart"
        );
        cluster.start(&[last]);
        assert_eq!([0, last].map(|node| cluster.admission(node)), [with_floor(2), INTACT]);
        assert_eq!(cluster.rolled_back(0), directories(0));

        cluster.work();
        cluster.stop_all();
        cluster.start(too_few);
        assert_eq!((cluster.admission(0), cluster.rolled_back(0)), (INTACT, vec![]));
    }
}

#[test]
fn the_planted_bugs_admit_a_restored_voter_too_early() {
    for mutant in [Mutant::IgnoresGenerations, Mutant::AsksNoVoters] {
        let mut cluster = Cluster::with_first_restored(3);
        plant(Some(mutant));
        cluster.start(&[0, 2]);
        plant(None);
        assert_ne!(cluster.admission(0), Admission::Held, "{mutant:?}");
    }
}

#[test]
fn a_restored_or_damaged_data_directory_does_not_cost_the_vote() {
    for is_damaged in [false, true] {
        let mut cluster = Cluster::new(3);
        let copy = cluster.disks[0].files[1].clone();
        cluster.work();
        cluster.stop_all();
        cluster.disks[0].files[1] = if is_damaged { cluster.disks[0].files[1].slice(1..) } else { copy };
        cluster.start(&[0, 2]);
        assert_eq!((cluster.admission(0), cluster.rolled_back(0)), (INTACT, vec![directories(0)[1]]));
    }
}

#[test]
fn a_metadata_log_that_alone_went_back_is_noticed_by_its_own_node() {
    let mut cluster = Cluster::new(3);
    cluster.work();
    cluster.stop_all();
    cluster.disks[0].index = 1;
    cluster.start(&[0, 1]);
    assert_eq!(cluster.admission(0), Admission::Held);
    cluster.start(&[2]);
    assert_eq!((cluster.admission(0), cluster.rolled_back(0)), (with_floor(2), vec![]));
}

#[test]
fn copies_taken_one_after_another_wait_for_each_other_and_follow_the_newest() {
    for [first, second, third] in [[0, 1, 2], [0, 2, 1], [1, 2, 0]] {
        let mut cluster = Cluster::new(3);
        let copy = |node| {
            cluster.work();
            Disk::clone(&cluster.disks[node])
        };
        cluster.disks = (0..3).map(copy).collect();
        cluster.stop_all();
        cluster.start(&[first, second]);
        assert_eq!([first, second].map(|node| cluster.admission(node)), [Admission::Held; 2]);
        cluster.start(&[third]);
        assert_eq!([0, 1, 2].map(|node| cluster.admission(node)), [with_floor(4), with_floor(4), INTACT]);
    }
}

#[test]
fn the_only_witness_that_returns_too_late_stays_out_if_it_has_newer_metadata() {
    for has_newer_metadata in [true, false] {
        let mut cluster = Cluster::new(3);
        cluster.running[2] = None;
        let copy = cluster.disks[0].clone();
        if has_newer_metadata {
            cluster.work();
        } else {
            cluster.running[0].as_mut().unwrap().advance(directories(0)[0]);
            (0..2).for_each(|_| cluster.exchange());
        }
        cluster.stop_all();
        cluster.disks[0] = copy;
        cluster.start(&[0, 2]);
        cluster.work();
        for _ in 0..2 {
            cluster.start(&[1]);
            assert_eq!(cluster.admission(1), if has_newer_metadata { Admission::Diverged } else { INTACT });
        }
    }
}

/// A file that a later release cannot read would count as a rollback.
#[test]
fn the_stored_format_does_not_change() {
    assert_eq!(crc32c::crc32c(&Cluster::new(3).disks[0].files[0]), 3_307_245_513);
}
