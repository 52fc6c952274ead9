//! One node's check of its own directories, and its memory of the other nodes'. [`Stage`] has the table of its states.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::{DirectoryId, NodeId};

use super::formats::{Generations, Ledger, Member, Members, Stage, Status, Stored};
use super::generation::{Generation, Lineage};
use crate::MalformedFrame;
use crate::link::{decode, encode};
use crate::mutant::{Mutant, planted};
use crate::quorum::{Ballot, Floor, Position, VoterId};

/// Decides whether a node may take part in the quorum, and which of its directories were rolled back. Lives on shard 0.
///
/// Invariants:
/// - only durable generations are reported;
/// - a generation does not change before the node is admitted and knows a leader, so a restart cannot erase the evidence;
/// - the write that leaps over the evidence also records the rollback.
#[derive(Debug)]
pub struct RollbackCheck {
    node: NodeId,
    /// The directory of the metadata log.
    home: DirectoryId,
    directories: BTreeMap<DirectoryId, Directory>,
    ledger: Ledger,
    stage: Stage,
    start: Start,
    /// The metadata log at the start.
    started_at: Position,
    observed: Observed,
    /// The outcome of the exchanges before this node was serving.
    heard: BTreeMap<NodeId, Heard>,
    floor: Option<Floor>,
    /// The id of this incarnation.
    incarnation: u64,
    forked: Option<NodeId>,
}

/// The situation in which a node starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// It has been a member of a cluster.
    Member,
    /// It has just joined, so it has promised nothing.
    Joined,
    /// Its metadata knows no other node.
    Alone,
}

/// The state of a node's member of the quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observed {
    /// The current term.
    pub term: u64,
    /// The ballot on stable storage.
    pub ballot: Ballot,
    /// The log that a candidate needs for this node's vote.
    pub position: Position,
    /// The last entry that is committed and durable.
    pub applied: Position,
    /// Whether a leader is known.
    pub has_leader: bool,
    /// Whether the member is held, or below its floor.
    pub abstains: bool,
    /// Whether a leader knew of entries that this member has lost.
    pub has_lost_entries: bool,
}

/// Whether a node takes part in the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// Not yet.
    Held,
    /// Yes, with a floor if it may have lost entries or votes.
    Admitted(Option<Floor>),
    /// Never again: the cluster has continued without metadata that this node has.
    Diverged,
}

/// A write of a directory's file, to be passed to [`RollbackCheck::written`].
#[derive(Debug)]
pub struct Written {
    directory: DirectoryId,
    generation: Generation,
}

#[derive(Debug, Default)]
struct Directory {
    durable: Generation,
    next: Generation,
    is_rolled_back: bool,
    /// The highest sequence that another node remembers and this directory lacks.
    proven: Option<u64>,
    due: Due,
}

/// When a directory's file has to be written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    #[default]
    Never,
    Periodically,
    Now,
}

#[derive(Debug, Clone, Copy)]
enum Heard {
    Unreachable,
    /// It runs a release without generations.
    Unaware,
    Status {
        directory: DirectoryId,
        stage: Stage,
        term: u64,
        position: Position,
    },
}

impl RollbackCheck {
    /// Read each directory's file, which is empty if it is missing. A damaged file counts as missing, and so as a rollback.
    /// `home` is the directory of the metadata log, and `incarnation` a random number.
    #[must_use]
    pub fn new(node: NodeId, home: DirectoryId, files: Vec<(DirectoryId, Bytes)>, incarnation: u64) -> Self {
        let (mut directories, mut ledger) =
            (BTreeMap::from([(home, Directory::default())]), Ledger::default());
        for (id, file) in files {
            let directory = directories.entry(id).or_default();
            let stored = decode::<Stored>(file).ok().filter(|(stored, _)| stored.directory == id);
            let Some((stored, _)) = stored else { continue };
            (directory.durable, directory.next) = (stored.generation.clone(), stored.generation);
            directory.is_rolled_back = stored.is_rolled_back;
            if id == home {
                ledger = stored.ledger;
            }
        }
        Self {
            node,
            home,
            directories,
            stage: if ledger.has_diverged { Stage::Diverged } else { Stage::Asking },
            ledger,
            start: Start::Member,
            started_at: Position::default(),
            observed: Observed::default(),
            heard: BTreeMap::new(),
            floor: None,
            incarnation,
            forked: None,
        }
    }

    /// Begin the check with the metadata log and the ballot that were found.
    pub fn start(&mut self, start: Start, found: Observed) {
        (self.start, self.started_at, self.observed) = (start, found.position, found);
        if self.stage == Stage::Diverged {
            return;
        }
        if start != Start::Member {
            self.stage = Stage::Admitted;
            return;
        }
        let (term, vote) = self.ledger.ballot;
        let has_other_vote = vote.is_some() && vote != found.ballot.vote.map(VoterId::some_directory);
        let has_lost_ballot = found.ballot.term < term || (found.ballot.term == term && has_other_vote);
        if self.ledger.has_lost_metadata || has_lost_ballot || found.position < self.ledger.applied {
            self.note_lost_metadata();
        }
    }

    /// Note that entries of the metadata log or votes may be lost.
    pub fn note_lost_metadata(&mut self) {
        self.ledger.has_lost_metadata = true;
        if matches!(self.stage, Stage::Asking | Stage::Admitted) {
            self.stage = Stage::RolledBack;
        }
    }

    /// Note that a directory has started without a damaged file that held acknowledged writes. It counts as rolled back.
    pub fn note_lost_writes(&mut self, directory: DirectoryId) {
        self.directory(directory).is_rolled_back = true;
        if directory == self.home {
            self.note_lost_metadata();
        }
        self.schedule(directory, Due::Now);
    }

    /// Note that the replacement of a damaged metadata log begins or has ended. The caller stores that before it continues.
    pub fn set_refetching(&mut self, is_refetching: bool) {
        self.ledger.is_refetching = is_refetching;
        self.note_lost_metadata();
        self.schedule(self.home, Due::Now);
    }

    /// Whether an earlier replacement of the metadata log was interrupted.
    #[must_use]
    pub const fn is_refetching(&self) -> bool {
        self.ledger.is_refetching
    }

    /// How far this node is known to have had the committed metadata log.
    #[must_use]
    pub const fn applied(&self) -> Position {
        self.ledger.applied
    }

    /// Note that the cluster has continued without metadata that this node has.
    pub fn note_diverged(&mut self) {
        (self.stage, self.ledger.has_diverged) = (Stage::Diverged, true);
        self.schedule(self.home, Due::Now);
    }

    /// Note the members at a committed position, unless later ones are known.
    pub fn note_members(&mut self, at: Position, list: Vec<Member>) {
        if at >= self.ledger.members.at {
            if list != self.ledger.members.list && self.stage == Stage::Serving {
                self.schedule(self.home, Due::Now);
            }
            self.ledger.members = Members { at, list };
        }
    }

    /// Note the members of a stored snapshot that ends at `at`, because the file names no other node and may have been lost.
    pub fn recall_members(&mut self, at: Position, list: Vec<Member>) {
        if self.other_members().next().is_none() && list.iter().any(|member| member.node != self.node) {
            self.note_members(at, list);
            self.ledger.applied = self.ledger.applied.max(at);
        }
    }

    /// Take in the state of this node's member of the quorum.
    pub fn observe(&mut self, now: Observed) {
        let before = std::mem::replace(&mut self.observed, now);
        if now.has_lost_entries && !before.has_lost_entries {
            self.ledger.has_lost_metadata = true;
            if self.stage == Stage::Admitted {
                self.directory(self.home).is_rolled_back = true;
            }
        }
        let has_asked = self.start != Start::Alone || !self.heard.is_empty();
        if self.stage == Stage::Admitted && now.has_leader && has_asked {
            self.begin_serving();
        }
        if self.stage != Stage::Serving {
            return self.decide();
        }
        if self.ledger.has_lost_metadata && !now.abstains {
            self.ledger.has_lost_metadata = false;
            self.schedule(self.home, Due::Now);
        }
        let ballot = (now.ballot.term, now.ballot.vote.map(VoterId::some_directory));
        if now.applied > self.ledger.applied || ballot != self.ledger.ballot {
            (self.ledger.applied, self.ledger.ballot) = (self.ledger.applied.max(now.applied), ballot);
            self.advance(self.home);
            // Thousands of other nodes would all report at once.
            if self.votes() {
                self.schedule(self.home, Due::Now);
            }
        }
    }

    /// Raise the generation of a directory that has been written to.
    pub fn advance(&mut self, directory: DirectoryId) {
        if self.stage == Stage::Serving {
            self.directory(directory).next.advance();
            self.schedule(directory, Due::Periodically);
        }
    }

    /// Whether a directory's file is to be written now. Routine changes wait until `is_period_over`.
    #[must_use]
    pub fn has_write(&self, id: DirectoryId, is_period_over: bool) -> bool {
        let least = if is_period_over { Due::Periodically } else { Due::Now };
        self.directories.get(&id).is_some_and(|directory| directory.due >= least)
    }

    /// The content for a directory's file, if it has changed.
    pub fn take_write(&mut self, id: DirectoryId) -> Option<(Bytes, Written)> {
        let directory = self.directories.get_mut(&id).filter(|it| it.due > Due::Never)?;
        directory.due = Due::Never;
        let stored = Stored {
            directory: id,
            generation: directory.next.clone(),
            is_rolled_back: directory.is_rolled_back,
            ledger: if id == self.home { self.ledger.clone() } else { Ledger::default() },
        };
        Some((encode(&stored), Written { directory: id, generation: stored.generation }))
    }

    /// Note the end of a write. Returns whether there is a new generation to report.
    pub fn written(&mut self, write: Written, is_durable: bool) -> bool {
        if !is_durable {
            self.schedule(write.directory, Due::Periodically);
            return false;
        }
        let durable = &mut self.directory(write.directory).durable;
        std::mem::replace(durable, write.generation) != *durable
    }

    /// The other members of the quorum.
    pub fn other_members(&self) -> impl Iterator<Item = &Member> {
        self.ledger.members.list.iter().filter(|member| member.node != self.node)
    }

    /// The nodes to exchange generations with: all members for a voter, the voters for any other node.
    pub fn peers(&self) -> impl Iterator<Item = &Member> {
        let votes = self.votes();
        self.other_members().filter(move |member| votes || member.votes)
    }

    /// What to send to a node, as a request or as a response.
    #[must_use]
    pub fn status_for(&self, peer: NodeId) -> Bytes {
        encode(&Status {
            node: self.node,
            directory: self.home,
            stage: self.stage,
            term: self.observed.term,
            position: self.observed.position,
            members: self.ledger.members.clone(),
            own: self.directories.iter().map(|(id, it)| (*id, it.durable.clone())).collect(),
            remembered: self.ledger.reported.get(&peer).cloned().unwrap_or_default(),
        })
    }

    /// Take in another node's status, and return that node.
    ///
    /// # Errors
    /// [`MalformedFrame`] if it is none.
    pub fn hear(&mut self, status: Bytes) -> Result<NodeId, MalformedFrame> {
        let (Status { node, directory, mut stage, term, position, members, own, remembered }, _) =
            decode(status)?;
        if stage == Stage::Diverged || self.stage == Stage::Diverged {
            self.note_unreachable(node);
            return Ok(node);
        }
        let behind = self.remember(node, own);
        if matches!(self.stage, Stage::Serving | Stage::Diverged) {
            return Ok(node);
        }
        if behind.contains(&directory) && stage != Stage::Serving && stage != Stage::Admitted {
            // It finds out from this node's status.
            stage = Stage::RolledBack;
        }
        self.note_members(members.at, members.list);
        self.heard.insert(node, Heard::Status { directory, stage, term, position });
        self.judge_self(&remembered);
        self.decide();
        Ok(node)
    }

    /// Note that a node responded, but runs a release without generations.
    pub fn note_unaware(&mut self, node: NodeId) {
        self.heard.insert(node, Heard::Unaware);
        self.decide();
    }

    /// Note that an exchange has failed.
    pub fn note_unreachable(&mut self, node: NodeId) {
        self.heard.entry(node).or_insert(Heard::Unreachable);
        self.decide();
    }

    /// Whether this node takes part in the quorum.
    #[must_use]
    pub const fn admission(&self) -> Admission {
        match self.stage {
            Stage::Asking | Stage::RolledBack => Admission::Held,
            Stage::Admitted | Stage::Serving => Admission::Admitted(self.floor),
            Stage::Diverged => Admission::Diverged,
        }
    }

    /// A node that turned out to have served with a directory that went back, since this was last asked.
    pub const fn take_forked(&mut self) -> Option<NodeId> {
        self.forked.take()
    }

    /// Whether the check is over, so that the list of rolled-back directories is complete.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.stage == Stage::Serving
    }

    /// Whether this node may have lost entries or votes, and has not caught up yet.
    #[must_use]
    pub const fn has_lost_metadata(&self) -> bool {
        self.ledger.has_lost_metadata
    }

    /// The other voters that have not responded since the start.
    pub fn silent_voters(&self) -> impl Iterator<Item = NodeId> {
        self.other_voters().filter(|(_, heard)| heard.is_none()).map(|(node, _)| node)
    }

    /// The directories whose replicas must not count as copies.
    pub fn rolled_back(&self) -> impl Iterator<Item = DirectoryId> {
        self.directories.iter().filter(|(_, it)| it.is_rolled_back).map(|(id, _)| *id)
    }

    /// Note that the controller knows of the rolled-back directories, and that their outdated logs are gone.
    pub fn note_recovered(&mut self) {
        for directory in self.directories.values_mut().filter(|it| it.is_rolled_back) {
            (directory.is_rolled_back, directory.due) = (false, Due::Now);
        }
    }

    /// Whether this node remembers a later generation of the directory that `copy` has as its home.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn has_evidence_against(&self, copy: &Self) -> bool {
        let mut reported = self.ledger.reported.get(&copy.node).into_iter().flatten();
        reported
            .any(|(id, it)| *id == copy.home && copy.directories[id].durable.compare(it) != Lineage::Intact)
    }

    /// Remember a node's generations, and return those of its directories that went back.
    fn remember(&mut self, node: NodeId, generations: Generations) -> Vec<DirectoryId> {
        let (mut behind, mut due, mut has_diverged) = (Vec::new(), Due::Never, false);
        let reported = self.ledger.reported.entry(node).or_default();
        for (id, generation) in generations {
            let place = reported.iter().position(|(known, _)| *known == id).unwrap_or_else(|| {
                reported.push((id, Generation::default()));
                reported.len() - 1
            });
            let known = &mut reported[place].1;
            match generation.compare(known) {
                Lineage::Behind => behind.push(id),
                Lineage::Forked(base) if self.stage != Stage::Serving && base < self.started_at => {
                    has_diverged = true;
                }
                _ if generation == *known || generation.incarnation().is_none() => {}
                lineage @ (Lineage::Intact | Lineage::Forked(_)) => {
                    if lineage != Lineage::Intact {
                        self.forked = Some(node);
                    }
                    let is_restart = generation.incarnation() != known.incarnation();
                    due = due.max(if is_restart { Due::Now } else { Due::Periodically });
                    *known = generation;
                }
            }
        }
        self.schedule(self.home, due);
        if has_diverged {
            self.note_diverged();
        }
        behind
    }

    fn judge_self(&mut self, remembered: &Generations) {
        if planted(Mutant::IgnoresGenerations) {
            return;
        }
        for (id, reported) in remembered {
            let Some(directory) = self.directories.get_mut(id) else { continue };
            if directory.durable.compare(reported) == Lineage::Intact {
                continue;
            }
            let is_news = directory.proven.is_none();
            directory.proven = directory.proven.max(Some(reported.sequence()));
            directory.is_rolled_back = true;
            if self.start == Start::Alone {
                // It has served clients as a cluster of its own.
                self.note_diverged();
            } else if *id == self.home && is_news {
                self.note_lost_metadata();
            }
        }
    }

    fn decide(&mut self) {
        let is_undecided = matches!(self.stage, Stage::Asking | Stage::RolledBack);
        if !is_undecided || !self.peers().all(|peer| self.heard.contains_key(&peer.node)) {
            return;
        }
        let voters = self.ledger.members.list.iter().filter(|member| member.votes).count();
        let count = |is_counted: fn(Stage) -> bool| {
            let is_counted = |heard: &Heard| match heard {
                Heard::Status { stage, .. } => is_counted(*stage),
                Heard::Unaware | Heard::Unreachable => true,
            };
            self.other_voters().filter_map(|(_, heard)| heard).filter(is_counted).count()
        };
        let is_enough = if self.stage == Stage::RolledBack && self.votes() {
            // Every majority with this node has one of these too.
            count(|stage| matches!(stage, Stage::Admitted | Stage::Serving)) >= voters - voters / 2
        } else {
            (count(|stage| stage != Stage::RolledBack) + usize::from(self.votes())) * 2 > voters
        };
        if !is_enough && self.silent_voters().next().is_some() && !planted(Mutant::AsksNoVoters) {
            return;
        }
        let term = |heard: &Heard| if let Heard::Status { term, .. } = heard { *term } else { 0 };
        let floor = Floor {
            term: self.heard.values().map(term).fold(self.ledger.ballot.0, u64::max),
            position: self.newest_heard().max(self.ledger.applied),
        };
        self.floor = (self.stage == Stage::RolledBack).then_some(floor);
        self.stage = Stage::Admitted;
    }

    fn begin_serving(&mut self) {
        self.stage = Stage::Serving;
        let base = self.newest_heard().max(self.started_at);
        for directory in self.directories.values_mut() {
            if let Some(proven) = directory.proven {
                directory.next.leap(proven);
            }
            directory.next.begin(self.incarnation, base);
            directory.due = Due::Now;
        }
    }

    /// The newest metadata log of the other voters.
    fn newest_heard(&self) -> Position {
        let positions = self.other_voters().filter_map(|(_, heard)| match heard? {
            Heard::Status { position, .. } => Some(position),
            Heard::Unaware | Heard::Unreachable => None,
        });
        positions.max().unwrap_or_default()
    }

    /// Each other voter with its response. A node with another disk is not that voter.
    fn other_voters(&self) -> impl Iterator<Item = (NodeId, Option<Heard>)> {
        self.other_members().filter(|member| member.votes).map(|voter| {
            let heard = self.heard.get(&voter.node).copied().filter(|heard| match heard {
                Heard::Unreachable => false,
                Heard::Unaware => true,
                Heard::Status { directory, .. } => *directory == voter.directory,
            });
            (voter.node, heard)
        })
    }

    fn votes(&self) -> bool {
        self.ledger.members.list.iter().any(|member| member.votes && member.directory == self.home)
    }

    fn schedule(&mut self, id: DirectoryId, due: Due) {
        let directory = self.directory(id);
        directory.due = directory.due.max(due);
    }

    fn directory(&mut self, id: DirectoryId) -> &mut Directory {
        self.directories.entry(id).or_default()
    }
}
