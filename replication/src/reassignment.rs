//! How a partition comes to other replicas (KIP-455), without a moment in which what was acknowledged is on fewer disks than it was:
//!
//! | step | by |
//! |---|---|
//! | those that come are replicas beside those that go, copy the log and join the ISR | [`PartitionRecord::reassign`], the leader |
//! | when all of them are in, those that go leave the ISR, and lead no more | [`PartitionRecord::go_on`] |
//! | what was acknowledged is durable among the others | the leader, [`PartitionRecord::settle`] |
//! | those that go are no replicas any more, and their logs are deleted | [`PartitionRecord::go_on`] |
//!
//! Kafka deletes them at the second step, when the others have everything in memory.

use std::collections::{BTreeMap, BTreeSet};

use model::{DirectoryId, NodeId};

use crate::ack_rule::serves;
use crate::mutant::{Mutant, planted};
use crate::{AckRule, Brokers, PartitionRecord, ReplicaConfig};

/// Replicas that come and go. Who does both was to come, and is not wanted any more.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Moves {
    /// Who was no replica before the reassignment.
    pub adding: BTreeSet<NodeId>,
    /// Who is none behind it.
    pub removing: BTreeSet<NodeId>,
}

impl Moves {
    /// Whether nobody comes or goes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.adding.is_empty() && self.removing.is_empty()
    }
}

impl PartitionRecord {
    /// Have the partition on these brokers, in these directories where they are new. This replaces an earlier reassignment; to ask for
    /// [`PartitionRecord::original`] is to cancel it.
    pub fn reassign(&mut self, target: &BTreeMap<NodeId, DirectoryId>) {
        let original = self.original();
        for (node, directory) in target {
            self.replicas.entry(*node).or_insert(*directory);
        }
        let beside = |others: &BTreeMap<NodeId, DirectoryId>| {
            self.replicas.keys().copied().filter(|node| !others.contains_key(node)).collect()
        };
        self.moves = Moves { adding: beside(&original), removing: beside(target) };
        self.changed();
    }

    /// The replicas without those that a reassignment adds.
    #[must_use]
    pub fn original(&self) -> BTreeMap<NodeId, DirectoryId> {
        let is_original = |(node, _): &(&NodeId, _)| !self.moves.adding.contains(node);
        self.replicas.iter().filter(is_original).map(|(node, directory)| (*node, *directory)).collect()
    }

    /// How many replicas there are before a reassignment or behind it, whichever is less: no setting can ask for more copies.
    #[must_use]
    pub fn factor(&self) -> usize {
        self.replicas.len() - self.moves.adding.len().max(self.moves.removing.len())
    }

    /// Whether a replica goes, and the others can do without it: it is not to join the ISR again.
    #[must_use]
    pub fn has_left(&self, node: NodeId, config: ReplicaConfig) -> bool {
        self.moves.removing.contains(&node) && !self.isr.contains(&node) && self.staying(config).is_some()
    }

    /// Take a reassignment, or the departure of the leader, as far as it can go. To be called behind every other change.
    pub fn go_on(&mut self, brokers: &Brokers, config: ReplicaConfig) {
        if let Some(leader) = self.leader.filter(|it| self.compares_logs() && !serves(brokers, *it)) {
            self.leave(leader, brokers, config);
        }
        if self.moves.is_empty() || self.leader.is_none() {
            return;
        }
        let Some(staying) = self.staying(config) else { return };
        let leader_stays = self.leader.is_some_and(|leader| staying.contains(&leader));
        if !leader_stays && !staying.iter().any(|node| brokers.get(node).is_some_and(|it| !it.is_fenced)) {
            return;
        }
        if !leader_stays && self.find_successor(|node| staying.contains(&node), brokers, config) {
            return;
        }
        if staying != self.isr {
            self.set_isr(staying, config);
        }
        if !leader_stays {
            self.elect(brokers, config);
        }
        // A sole replica is never elected, so it must lead already.
        if self.leader.is_none() {
            return;
        }
        if !self.are_needed(&self.moves.removing) || planted(Mutant::DeletesUnsettled) {
            self.end_reassignment();
        }
    }

    /// The ISR without those that go, if all that come are in it. If the partition gets fewer replicas, all that stay have to be, as in
    /// Kafka (`PartitionReassignmentReplicas`); and it never falls below `min.insync.replicas` for this.
    fn staying(&self, config: ReplicaConfig) -> Option<BTreeSet<NodeId>> {
        let Moves { adding, removing } = &self.moves;
        let staying: BTreeSet<NodeId> = self.isr.difference(removing).copied().collect();
        let gets_fewer = adding.difference(removing).count() < removing.difference(adding).count();
        let mut wanted = self.replicas.keys().filter(|node| !removing.contains(node));
        let has_all = wanted.all(|node| staying.contains(node) || !(gets_fewer || adding.contains(node)));
        let enough = config.min_insync_replicas().min(self.isr.len()).max(1);
        (has_all && staying.len() >= enough).then_some(staying)
    }

    /// Whether something acknowledged may be on stable storage only with these.
    fn are_needed(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let members = self.directories(&self.isr);
        let known = self.directories(nodes);
        known.iter().any(|directory| self.durable.among.contains(directory) && !members.contains(directory))
    }

    fn end_reassignment(&mut self) {
        let Moves { removing, .. } = std::mem::take(&mut self.moves);
        if planted(Mutant::DeletesUnsettled) {
            let gone = self.directories(&removing);
            self.durable.among.retain(|directory| !gone.contains(directory));
        }
        self.replicas.retain(|node, _| !removing.contains(node));
        self.elr.retain(|node| !removing.contains(node));
        if self.replicas.len() == 1 {
            self.set_rule(AckRule::InSync);
        }
        if removing.is_empty() || planted(Mutant::KeepsEpochOfRemoved) {
            self.changed();
        } else {
            // Who comes back begins with an empty log: what it said of its old one was in another epoch.
            self.set_leader(self.leader);
        }
    }
}
