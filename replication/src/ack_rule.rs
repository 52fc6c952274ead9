//! Which members of the ISR an acknowledgement waits for, and so who may be elected without comparing logs.
//!
//! | rule | the leader waits for | next |
//! |---|---|---|
//! | `InSync` | all of the ISR | `Majority`, when the topic asks for it |
//! | `Majority` | enough durable copies on any replicas | `HandOver` for a planned election; `Ending` when the setting is removed |
//! | `HandOver` | those copies and the successor | the successor leads, once the leader reports that it has caught up |
//! | `Ending` | all of the ISR | `InSync`, once the leader reports that all have caught up |
//!
//! The rule is part of the controller's record, so a leader never follows its own settings alone. It is stored in
//! [`DurableSet::among`] as a reserved directory id, because the record's fields are released and cannot grow.

use model::{DirectoryId, NodeId, Uuid};

use crate::mutant::{Mutant, planted};
use crate::{Brokers, DurableSet, PartitionRecord, RecordError, ReplicaConfig, Settle};

/// What a partition's acknowledgements wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AckRule {
    /// Every member of the ISR has every acknowledged record.
    InSync,
    /// Members of the ISR may lack acknowledged records.
    Majority,
    /// The same, but the leader also waits for this successor.
    HandOver(NodeId),
    /// Members may still lack older records, but the leader waits for all of them.
    Ending,
}

/// The start of the reserved ids. One byte for the rule and four for a node follow.
const RESERVED: [u8; 11] = *b"\0\0\0\0\0\0\0\0ACK";

impl AckRule {
    fn stored(self) -> Option<DirectoryId> {
        let (kind, node) = match self {
            Self::InSync => return None,
            Self::Majority => (1, 0),
            Self::HandOver(node) => (2, node.0),
            Self::Ending => (3, 0),
        };
        let mut id = [kind; 16];
        id[..11].copy_from_slice(&RESERVED);
        id[12..].copy_from_slice(&node.to_be_bytes());
        Some(Uuid(id))
    }

    fn from_stored(id: DirectoryId) -> Option<Self> {
        Some(match *id.0.strip_prefix(&RESERVED)? {
            [1, ..] => Self::Majority,
            [2, a, b, c, d] => Self::HandOver(NodeId(i32::from_be_bytes([a, b, c, d]))),
            _ => Self::Ending,
        })
    }
}

impl DurableSet {
    /// What acknowledgements wait for.
    #[must_use]
    pub fn rule(&self) -> AckRule {
        self.among.iter().find_map(|id| AckRule::from_stored(*id)).unwrap_or(AckRule::InSync)
    }

    /// The same set under another rule.
    #[must_use]
    pub fn with_rule(&self, rule: AckRule) -> Self {
        Self { among: self.directories().chain(rule.stored()).collect(), copies: self.copies }
    }

    /// The members of `among` that are log directories.
    pub fn directories(&self) -> impl Iterator<Item = DirectoryId> {
        self.among.iter().copied().filter(|id| AckRule::from_stored(*id).is_none())
    }
}

impl PartitionRecord {
    /// Whether a member of the ISR may lack acknowledged records, so that an election has to compare logs.
    #[must_use]
    pub fn compares_logs(&self) -> bool {
        self.durable.rule() != AckRule::InSync
    }

    /// [`Self::settle`], which also completes a hand-over or the end of the majority rule.
    ///
    /// # Errors
    /// [`RecordError`] if the leader or its knowledge is outdated.
    pub fn conclude(
        &mut self,
        from: NodeId,
        settle: Settle,
        brokers: &Brokers,
        config: ReplicaConfig,
    ) -> Result<(), RecordError> {
        self.settle(from, settle)?;
        match self.durable.rule() {
            AckRule::InSync | AckRule::Majority => {}
            AckRule::Ending => self.set_rule(AckRule::InSync),
            AckRule::HandOver(to) => {
                self.cancel_hand_over(config);
                if serves(brokers, to) {
                    self.set_leader(Some(to));
                    if !serves(brokers, from) {
                        self.fence(from, brokers, config);
                    }
                }
            }
        }
        Ok(())
    }

    /// [`Self::move_leader`], unless the move would have to wait for a leader that cannot acknowledge.
    ///
    /// # Errors
    /// [`RecordError::Ineligible`].
    pub fn hand_over(
        &mut self,
        to: NodeId,
        brokers: &Brokers,
        config: ReplicaConfig,
    ) -> Result<(), RecordError> {
        if self.compares_logs() && self.isr.len() < config.min_insync_replicas() {
            return Err(RecordError::Ineligible { node: to });
        }
        self.move_leader(to, brokers)
    }

    /// [`Self::fence`] for a broker that is stopping but still runs, so that it can hand over what it leads.
    pub fn leave(&mut self, node: NodeId, brokers: &Brokers, config: ReplicaConfig) {
        if self.leader != Some(node) || !self.find_successor(|it| it != node, brokers, config) {
            self.fence(node, brokers, config);
        }
    }

    /// Begin or continue a hand-over to a replica that `is_wanted`. Returns false if none is needed or possible.
    pub(crate) fn find_successor(
        &mut self,
        is_wanted: impl Fn(NodeId) -> bool,
        brokers: &Brokers,
        config: ReplicaConfig,
    ) -> bool {
        let successor = match self.durable.rule() {
            AckRule::InSync => return false,
            AckRule::HandOver(to) if is_wanted(to) && serves(brokers, to) => return true,
            _ => self.isr.iter().copied().find(|node| is_wanted(*node) && serves(brokers, *node)),
        };
        successor.is_some_and(|to| self.hand_over(to, brokers, config).is_ok())
    }

    /// Follow the topic's setting. The caller raises the partition epoch.
    pub(crate) fn configure_rule(&mut self, config: ReplicaConfig) {
        match (self.durable.rule(), config.is_by_majority() && self.replicas.len() > 1) {
            (AckRule::InSync | AckRule::Ending, true) => self.set_rule(AckRule::Majority),
            (AckRule::Majority, false) if planted(Mutant::EndsMajorityAtOnce) => {
                self.set_rule(AckRule::InSync)
            }
            (AckRule::Majority, false) => self.set_rule(AckRule::Ending),
            _ => self.check_hand_over(config),
        }
    }

    /// Cancel a hand-over that the ISR no longer allows.
    pub(crate) fn check_hand_over(&mut self, config: ReplicaConfig) {
        if let AckRule::HandOver(to) = self.durable.rule()
            && (!self.isr.contains(&to) || self.isr.len() < config.min_insync_replicas())
        {
            self.cancel_hand_over(config);
        }
    }

    pub(crate) fn cancel_hand_over(&mut self, config: ReplicaConfig) {
        if let AckRule::HandOver(_) = self.durable.rule() {
            self.set_rule(if config.is_by_majority() { AckRule::Majority } else { AckRule::Ending });
        }
    }

    pub(crate) fn set_rule(&mut self, rule: AckRule) {
        self.durable = self.durable.with_rule(rule);
    }
}

pub(crate) fn serves(brokers: &Brokers, node: NodeId) -> bool {
    brokers.get(&node).is_some_and(|broker| !broker.is_fenced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_stored_beside_the_directories_and_is_none_of_them() {
        let directories = [Uuid::ZERO, Uuid([7; 16])];
        let mut set = DurableSet { among: directories.into(), copies: 2 };
        for rule in [AckRule::Majority, AckRule::HandOver(NodeId(70_000)), AckRule::Ending, AckRule::InSync] {
            set = set.with_rule(rule);
            assert_eq!((set.rule(), set.reports_needed()), (rule, 1));
            assert!(set.directories().eq(directories));
        }
        assert_eq!(set.among.len(), 2);
        assert_eq!(
            AckRule::HandOver(NodeId(258)).stored().unwrap().0,
            *b"\0\0\0\0\0\0\0\0ACK\x02\0\0\x01\x02"
        );
    }
}
