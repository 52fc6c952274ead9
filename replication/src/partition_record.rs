//! What the controller has on record about a partition, and how it may change.
//!
//! Lives with the controller; every broker has a copy in its metadata image. The functions are pure: they decide
//! against the record, and whoever calls them writes the outcome to the metadata log before anybody hears of it.
//!
//! Beside Kafka's fields there is [`DurableSet`]: among which log directories, and how many times, every acknowledged
//! record is durable. It outlives shrinks of the ISR, so that a recovery behind a blackout knows whom to wait for.

use std::collections::{BTreeMap, BTreeSet};

use model::{BrokerEpoch, DirectoryId, LeaderEpoch, NodeId, Offset, PartitionEpoch};
use rkyv::{Archive, Deserialize, Serialize};

use crate::ack_rule::serves;
use crate::mutant::{Mutant, planted};
use crate::{AckRule, IsrProposal, Moves, RecordError, ReplicaConfig, Settle};

/// Where every acknowledged record is on stable storage: on at least `copies` of the directories `among`.
///
/// Invariant: `1 <= copies`. Any [`DurableSet::reports_needed`] of the directories include one that has a given
/// acknowledged record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DurableSet {
    /// D: the [directories](DurableSet::directories). A reserved id among them holds the [rule](DurableSet::rule).
    pub among: BTreeSet<DirectoryId>,
    /// q: on how many of them, at least.
    pub copies: usize,
}

impl DurableSet {
    /// How many of the directories have to report before the best report is known to hold all that was acknowledged.
    #[must_use]
    pub fn reports_needed(&self) -> usize {
        let early = usize::from(planted(Mutant::RecoversTooEarly));
        (self.directories().count() + 1).saturating_sub(self.copies + early).max(1)
    }
}

/// A broker, as the controller knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerState {
    /// Its incarnation.
    pub epoch: BrokerEpoch,
    /// Whether it may neither lead nor join an ISR.
    pub is_fenced: bool,
}

/// All registered brokers.
pub type Brokers = BTreeMap<NodeId, BrokerState>;

/// What a replica says behind a blackout, when it has applied the epoch in which there is no leader: from then on it
/// obeys no older leader (the first phase of Paxos).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct RecoveryReport {
    /// Who says it.
    pub node: NodeId,
    /// Where its log lies.
    pub directory: DirectoryId,
    /// The epoch that it has applied.
    pub epoch: LeaderEpoch,
    /// Its view, see [`crate::PartitionReplica::view`].
    pub view: LeaderEpoch,
    /// The end of its log on stable storage.
    pub log_end: Offset,
}

/// The controller's record of a partition.
///
/// Invariants:
/// - the ISR, the ELR and the leader are replicas; ISR and ELR have no member in common;
/// - a leader is in the ISR;
/// - whoever comes or goes is a replica; some have not come, and some do not go;
/// - both epochs only rise, the partition epoch with every change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRecord {
    /// The replicas and their log directories.
    pub replicas: BTreeMap<NodeId, DirectoryId>,
    /// The in-sync replicas.
    pub isr: BTreeSet<NodeId>,
    /// The eligible leader replicas (KIP-966): they left an ISR that could acknowledge nothing without them.
    pub elr: BTreeSet<NodeId>,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// Rises with every election.
    pub leader_epoch: LeaderEpoch,
    /// Rises with every change.
    pub partition_epoch: PartitionEpoch,
    /// Where everything acknowledged is durable.
    pub durable: DurableSet,
    /// Which of the replicas come or go.
    pub moves: Moves,
    /// The last epoch that an unclean election began: what was acknowledged before it may be gone. 0 if there was none.
    pub unclean_epoch: LeaderEpoch,
}

impl PartitionRecord {
    /// The record of a new partition, led by `leader`, in which all replicas are in sync: they are all empty.
    #[must_use]
    pub fn new(replicas: BTreeMap<NodeId, DirectoryId>, leader: NodeId, config: ReplicaConfig) -> Self {
        let durable =
            DurableSet { among: replicas.values().copied().collect(), copies: config.copies(replicas.len()) };
        let mut record = Self {
            isr: replicas.keys().copied().collect(),
            elr: BTreeSet::new(),
            leader: Some(leader),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            durable,
            moves: Moves::default(),
            unclean_epoch: LeaderEpoch(0),
            replicas,
        };
        record.configure_rule(config);
        record
    }

    /// What a replica has before the first image: no replicas, and epochs below all others.
    pub(crate) fn unknown() -> Self {
        Self {
            replicas: BTreeMap::new(),
            isr: BTreeSet::new(),
            elr: BTreeSet::new(),
            leader: None,
            leader_epoch: LeaderEpoch::NONE,
            partition_epoch: PartitionEpoch(-1),
            durable: DurableSet { among: BTreeSet::new(), copies: 1 },
            moves: Moves::default(),
            unclean_epoch: LeaderEpoch(0),
        }
    }

    /// Whether the record of durable copies says no more and no less than the present ISR does.
    #[must_use]
    pub fn is_settled(&self, config: ReplicaConfig) -> bool {
        let members = || self.isr.iter().filter_map(|node| self.replicas.get(node));
        let among = &self.durable.among;
        // Asked for every append: without a set of its own.
        self.durable.copies == config.copies(self.isr.len())
            && members().all(|directory| among.contains(directory))
            && self.durable.directories().all(|directory| members().any(|member| *member == directory))
            && matches!(self.durable.rule(), AckRule::InSync | AckRule::Majority)
    }

    /// Take a leader's proposal for the ISR (AlterPartition, KIP-497 and KIP-903). Proposing the present ISR is allowed:
    /// the new partition epoch voids whatever the leader has asked for before.
    ///
    /// # Errors
    /// [`RecordError`] if the leader or its knowledge is outdated, or a member is not eligible.
    pub fn alter_isr(
        &mut self,
        from: NodeId,
        proposal: &IsrProposal,
        brokers: &Brokers,
        config: ReplicaConfig,
    ) -> Result<(), RecordError> {
        self.check_leader(from, proposal.leader_epoch, proposal.partition_epoch)?;
        if !proposal.isr.contains_key(&from) {
            return Err(RecordError::LeaderNotInIsr { node: from });
        }
        for (&node, &said) in &proposal.isr {
            let is_eligible = self.replicas.contains_key(&node)
                && brokers.get(&node).is_some_and(|broker| {
                    let is_same = said.is_none_or(|said| said == broker.epoch);
                    !broker.is_fenced && (is_same || planted(Mutant::IgnoresBrokerEpoch))
                })
                && (said.is_some() || self.isr.contains(&node));
            if !is_eligible {
                return Err(RecordError::Ineligible { node });
            }
        }
        self.set_isr(proposal.isr.keys().copied().collect(), config);
        Ok(())
    }

    /// Forget former in-sync replicas: the leader has seen everything acknowledged so far durable `copies` times
    /// inside the ISR.
    ///
    /// # Errors
    /// [`RecordError`] if the leader or its knowledge is outdated.
    pub fn settle(&mut self, from: NodeId, settle: Settle) -> Result<(), RecordError> {
        if !planted(Mutant::SettlesAnyRecord) {
            self.check_leader(from, settle.leader_epoch, settle.partition_epoch)?;
        }
        self.set_durable(self.directories(&self.isr), settle.copies);
        self.changed();
        Ok(())
    }

    /// Take a damaged replica off the record of durable copies, so that its log may be deleted. Normally the leader's next
    /// [`Self::settle`] does that, but there is none while the ISR is too small, and the ISR may be waiting for this very replica.
    ///
    /// The other directories have all that was acknowledged at least once less, so a recovery needs as many reports as before. The last
    /// copy on record is never given up.
    pub fn discard(&mut self, node: NodeId, config: ReplicaConfig) {
        let Some(directory) = self.replicas.get(&node) else { return };
        let may_lead = self.isr.contains(&node) || self.elr.contains(&node);
        let is_stuck = self.leader.is_some() && self.isr.len() < config.min_insync_replicas();
        if is_stuck && !may_lead && self.durable.copies > 1 && self.durable.among.remove(directory) {
            self.durable.copies -= 1;
            self.changed();
        }
    }

    /// Take over changed settings. Fewer copies are on record before the leader hears of it; more, when it has
    /// seen to them.
    pub fn configure(&mut self, config: ReplicaConfig) {
        self.record_isr(&self.isr.clone(), config);
        if planted(Mutant::RaisesCopiesAtOnce) {
            self.durable.copies = config.copies(self.isr.len());
        }
        if self.isr.len() >= config.min_insync_replicas() {
            // From here on the ISR acknowledges without them.
            self.elr.clear();
        }
        self.configure_rule(config);
        self.changed();
    }

    /// Take in a new incarnation of a broker, whose log lies in `directory`. One that did not stop cleanly has
    /// lost what was only in memory, so it leaves ISR and ELR; in any case what it led gets a new epoch, since its
    /// log may be shorter than it was in the old one.
    pub fn register(
        &mut self,
        node: NodeId,
        directory: DirectoryId,
        is_clean: bool,
        brokers: &Brokers,
        config: ReplicaConfig,
    ) {
        let Some(before) = self.replicas.get(&node).copied() else { return };
        if planted(Mutant::IgnoresDirectory) {
            if self.durable.among.remove(&before) {
                self.durable.among.insert(directory);
            }
            self.replicas.insert(node, directory);
        } else if before != directory {
            // One directory is too few for an acknowledgement: there has been none, and nobody need wait for what was in it.
            if self.durable.copies > 1 && self.durable.directories().eq([before]) && !before.is_zero() {
                self.set_durable(BTreeSet::from([directory]), self.durable.copies);
            }
            self.replicas.insert(node, directory);
            self.changed();
        }
        let was_leader = self.leader == Some(node);
        let keeps_memory = (is_clean && before == directory)
            || planted(Mutant::KeepsUnclean)
            || (planted(Mutant::NoBump) && was_leader);
        if !keeps_memory {
            self.remove_from_isr(node, config);
            if !planted(Mutant::KeepsUncleanElr) && self.elr.remove(&node) {
                self.changed();
            }
        }
        if was_leader && !planted(Mutant::NoBump) {
            self.elect(brokers, config);
        }
    }

    /// Stop counting a replica as a durable copy, because its directory went back in time. The caller then registers it as unclean.
    /// `is_rolled_back` tells the directories that are known to have gone back.
    ///
    /// The directory stays on record, since it may still be the best copy. But a recovery has to hear all directories on record, or
    /// all replicas if none of those directories is intact.
    pub fn roll_back(&mut self, node: NodeId, is_rolled_back: &dyn Fn(DirectoryId) -> bool) {
        let is_counted = self.replicas.get(&node).is_some_and(|it| self.durable.among.contains(it));
        if !is_counted || planted(Mutant::CountsRolledBack) {
            return;
        }
        let mut durable = DurableSet { copies: 1, ..self.durable.clone() };
        if durable.directories().all(is_rolled_back) && !planted(Mutant::AsksOnlyRolledBack) {
            durable.among.extend(self.replicas.values());
        }
        if durable != self.durable {
            self.durable = durable;
            self.changed();
        }
    }

    /// Elect the best of the followers that have committed records which the leader lacks. A follower reports in an epoch with a leader
    /// only for that reason, and only while the leader has acknowledged nothing in their place.
    ///
    /// Returns whether the leader was replaced.
    pub fn take_over(&mut self, claims: &[RecoveryReport], config: ReplicaConfig) -> bool {
        let mut claims = self.current(claims);
        claims.retain(|_, claim| self.leader.is_some_and(|leader| leader != claim.node));
        if !self.elect_best(&claims, BTreeSet::new(), config) {
            return false;
        }
        self.set_durable(self.directories(&self.isr), 1);
        true
    }

    /// Take a broker that is not heard of, or wants to stop, out of the ISR, and elect another leader where it led.
    pub fn fence(&mut self, node: NodeId, brokers: &Brokers, config: ReplicaConfig) {
        self.remove_from_isr(node, config);
        if self.leader == Some(node) {
            self.elect(brokers, config);
        }
    }

    /// Do without a replica whose log cannot be used, while its broker runs on. It is not eligible either: nobody knows what it
    /// still has. The epoch rises, so that nothing counts any more that it has told its leader.
    pub fn withdraw(&mut self, node: NodeId, brokers: &Brokers, config: ReplicaConfig) {
        self.remove_from_isr(node, config);
        self.elr.remove(&node);
        if self.leader.is_none_or(|leader| leader == node) {
            self.elect(brokers, config);
        } else {
            self.set_leader(self.leader);
        }
    }

    /// Have a whole and durable copy of a replica, in another directory of its broker, count in its place. As behind a restart, what the
    /// replica had in memory is gone, so that there is a new epoch.
    pub fn move_replica(&mut self, node: NodeId, to: DirectoryId) {
        let Some(directory) = self.replicas.get_mut(&node) else { return };
        if self.durable.among.remove(&std::mem::replace(directory, to)) {
            self.durable.among.insert(to);
        }
        self.set_leader(self.leader);
    }

    /// Elect a leader if there is none and a broker that has just come (back) may lead.
    pub fn unfence(&mut self, brokers: &Brokers, config: ReplicaConfig) {
        if self.leader.is_none() && self.electable(brokers).is_some() {
            self.elect(brokers, config);
        }
    }

    /// Move the leadership to another member of the ISR. If that may lack records, this only begins an [`AckRule::HandOver`].
    ///
    /// # Errors
    /// [`RecordError::Ineligible`].
    pub fn move_leader(&mut self, to: NodeId, brokers: &Brokers) -> Result<(), RecordError> {
        if self.leader.is_none() || !self.isr.contains(&to) || !serves(brokers, to) {
            return Err(RecordError::Ineligible { node: to });
        }
        if !self.compares_logs() || self.leader == Some(to) || planted(Mutant::MovesAtOnce) {
            self.set_leader(Some(to));
        } else if self.durable.rule() != AckRule::HandOver(to) {
            self.set_rule(AckRule::HandOver(to));
            self.changed();
        }
        Ok(())
    }

    /// Elect the best of those that report, behind a blackout in which no member of ISR or ELR was left, if
    /// enough have reported to be sure that one of them has everything that was acknowledged. The best is the one
    /// with the highest view, then the longest log.
    ///
    /// Returns whether there is a leader now.
    pub fn recover(&mut self, reports: &[RecoveryReport], config: ReplicaConfig) -> bool {
        if self.leader.is_some() {
            return false;
        }
        let mut valid = self.current(reports);
        valid.retain(|directory, _| self.durable.among.contains(directory));
        // Where membership promises no records, the others can stay, and acknowledgements go on at once.
        let others = if self.compares_logs() { self.isr.clone() } else { BTreeSet::new() };
        valid.len() >= self.durable.reports_needed() && self.elect_best(&valid, others, config)
    }

    /// Elect the best of those that report, however few they are: what only the others have is lost, also if it was acknowledged
    /// (`unclean.leader.election.enable`). Kafka takes the first replica that is alive.
    ///
    /// Returns whether there is a leader now.
    pub fn elect_unclean(&mut self, reports: &[RecoveryReport], config: ReplicaConfig) -> bool {
        if self.leader.is_some() || !self.elect_best(&self.current(reports), BTreeSet::new(), config) {
            return false;
        }
        self.set_durable(self.directories(&self.isr), 1);
        self.unclean_epoch = self.leader_epoch;
        true
    }

    /// Whether a report is of a replica as it is on record, and of this epoch.
    #[must_use]
    pub fn is_current(&self, report: &RecoveryReport) -> bool {
        (report.epoch == self.leader_epoch || planted(Mutant::ReportsWithoutPromise))
            && self.replicas.get(&report.node) == Some(&report.directory)
    }

    fn current(&self, reports: &[RecoveryReport]) -> BTreeMap<DirectoryId, RecoveryReport> {
        let current = reports.iter().filter(|report| self.is_current(report));
        current.map(|report| (report.directory, *report)).collect()
    }

    fn elect_best(
        &mut self,
        reports: &BTreeMap<DirectoryId, RecoveryReport>,
        mut isr: BTreeSet<NodeId>,
        config: ReplicaConfig,
    ) -> bool {
        // Of equal logs, one in the ISR wins: a leader that has withdrawn for a full disk must not be elected again.
        let rank = |it: &&RecoveryReport| (it.view, it.log_end, isr.contains(&it.node));
        let Some(best) = reports.values().max_by_key(rank) else { return false };
        isr.insert(best.node);
        self.set_isr(isr, config);
        self.cancel_hand_over(config);
        if !self.compares_logs() {
            self.elr.clear();
        }
        self.set_leader(Some(best.node));
        true
    }

    /// Check the invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check_invariants(&self) {
        let is_replica = |node: &NodeId| self.replicas.contains_key(node);
        assert!(
            self.isr.iter().chain(&self.elr).all(is_replica),
            "in sync without being a replica: {self:?}"
        );
        assert!(self.isr.is_disjoint(&self.elr), "in both ISR and ELR: {self:?}");
        assert!(
            self.leader.is_none_or(|leader| self.isr.contains(&leader)),
            "a leader out of sync: {self:?}"
        );
        assert!(self.durable.copies >= 1, "no copy asked for: {self:?}");
        let Moves { adding, removing } = &self.moves;
        assert!(adding.iter().chain(removing).all(is_replica), "moves without being a replica: {self:?}");
        assert!(self.factor() > 0, "nobody stays: {self:?}");
    }

    fn check_leader(
        &self,
        from: NodeId,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
    ) -> Result<(), RecordError> {
        if self.leader != Some(from) || self.leader_epoch != leader_epoch {
            return Err(RecordError::FencedLeader {
                node: from,
                given: leader_epoch,
                current: self.leader_epoch,
            });
        }
        if self.partition_epoch != partition_epoch {
            let (given, current) = (partition_epoch, self.partition_epoch);
            return Err(RecordError::WrongPartitionEpoch { given, current });
        }
        Ok(())
    }

    /// Elect from the ISR, or from the ELR if the ISR is empty; otherwise there is no leader until one of them is
    /// back, or enough others have reported. The epoch rises in any case.
    pub(crate) fn elect(&mut self, brokers: &Brokers, config: ReplicaConfig) {
        self.cancel_hand_over(config);
        let elected = self.electable(brokers);
        if let Some(node) = elected
            && !self.isr.contains(&node)
        {
            let mut others = self.elr.clone();
            others.remove(&node);
            self.elr.remove(&node);
            self.set_isr(BTreeSet::from([node]), config);
            if self.isr.len() < config.min_insync_replicas() {
                self.elr = others;
            }
        }
        self.set_leader(elected);
    }

    fn electable(&self, brokers: &Brokers) -> Option<NodeId> {
        if self.compares_logs() && !planted(Mutant::ElectsWithoutComparing) {
            return None;
        }
        let pool = if self.isr.is_empty() { &self.elr } else { &self.isr };
        pool.iter().copied().find(|node| serves(brokers, *node))
    }

    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
        self.leader_epoch = LeaderEpoch(self.leader_epoch.0 + 1);
        self.changed();
    }

    fn remove_from_isr(&mut self, node: NodeId, config: ReplicaConfig) {
        if self.isr.contains(&node) {
            let mut isr = self.isr.clone();
            isr.remove(&node);
            self.set_isr(isr, config);
        }
    }

    pub(crate) fn set_isr(&mut self, isr: BTreeSet<NodeId>, config: ReplicaConfig) {
        if isr.len() >= config.min_insync_replicas() {
            self.elr.clear();
        } else {
            self.elr.extend(&self.isr);
            self.elr.retain(|node| !isr.contains(node));
        }
        self.record_isr(&isr, config);
        self.isr = isr;
        self.check_hand_over(config);
        self.changed();
    }

    fn set_durable(&mut self, among: BTreeSet<DirectoryId>, copies: usize) {
        self.durable = DurableSet { among, copies }.with_rule(self.durable.rule());
    }

    /// Put on record that what is acknowledged from now on may be durable in `isr` alone. An ISR without members
    /// acknowledges nothing.
    fn record_isr(&mut self, isr: &BTreeSet<NodeId>, config: ReplicaConfig) {
        if isr.is_empty() {
            return;
        }
        let members = self.directories(isr);
        let copies = config.copies(isr.len());
        if planted(Mutant::NoRecord) {
            self.set_durable(members, copies);
            return;
        }
        if planted(Mutant::NoUnion) {
            // Follows growth only while settled.
            let was_settled = self.durable.among == self.directories(&self.isr);
            if was_settled && !members.is_subset(&self.durable.among) {
                self.durable.among = members;
            }
        } else {
            self.durable.among.extend(members);
        }
        if !planted(Mutant::ForgetsFewerCopies) {
            self.durable.copies = self.durable.copies.min(copies);
        }
    }

    pub(crate) fn directories(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<DirectoryId> {
        nodes.iter().filter_map(|node| self.replicas.get(node).copied()).collect()
    }

    pub(crate) fn changed(&mut self) {
        self.partition_epoch = PartitionEpoch(self.partition_epoch.0 + 1);
    }
}
