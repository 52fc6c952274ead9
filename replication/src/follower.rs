//! What a replica does when another leads: agrees with its log, then copies.

use model::{LeaderEpoch, NodeId, Offset};

use crate::lane::LogExtent;
use crate::mutant::{Mutant, planted};
use crate::{Action, AttachAt, PartitionReplica, ReplicationError, Role};

/// Why a follower does not copy from its leader, although their logs have been compared. It ends with the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Objection {
    /// The leader lacks committed records from `agreed_end` on, so its log went back. Its high watermark decides what follows.
    LeaderLacks { agreed_end: Offset },
    /// The leader has acknowledged nothing in their place, so this replica asks to lead.
    Claims { agreed_end: Offset },
    /// The log has to make way for an empty one.
    Replace(Replacement),
}

/// Why a follower's log has to be replaced by an empty one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replacement {
    /// It may have missed tombstones or markers, and the leader has all of its committed records.
    Outdated,
    /// It has committed records in whose place the leader has acknowledged others. Its files are to be kept.
    Diverged,
}

impl PartitionReplica {
    /// Note that the log is compacted, and was rolled back or lost an unclean election. It may be the best copy, so it stays until a leader is known to have all
    /// of its committed records.
    pub const fn distrust_log(&mut self) {
        self.is_outdated = true;
    }

    /// Whether [`PartitionReplica::distrust_log`] still applies.
    #[must_use]
    pub const fn is_distrusted(&self) -> bool {
        self.is_outdated
    }

    /// Note the log that is sent to the leader for comparison. A log that this leader has already reset is empty or ends in the leader's
    /// epoch, and its high watermark comes from that leader, even if the view has not been written yet.
    pub fn offer_log(&mut self, log: &LogExtent) {
        let last_epoch = log.epochs.last().map(|(epoch, _)| *epoch);
        self.ends_in_older_epoch = log.start < log.end && last_epoch < Some(self.epoch());
    }

    /// Why the log has to be replaced now, if it has.
    #[must_use]
    pub const fn replacement(&self) -> Option<Replacement> {
        if let Some(Objection::Replace(why)) = self.objection { Some(why) } else { None }
    }

    /// Whether the leader lacks records that this replica knows to be committed.
    #[must_use]
    pub const fn disputes_leader(&self) -> bool {
        !matches!(self.objection, None | Some(Objection::Replace(Replacement::Outdated)))
    }

    /// Take the leader's word for where the logs agree. What is to be cut counts as gone at once; until the cut is
    /// durable the replica follows nobody and has no new view.
    pub(crate) fn attached(
        &mut self,
        epoch: LeaderEpoch,
        epoch_start: Offset,
        at: AttachAt,
        actions: &mut Vec<Action>,
    ) -> Result<(), ReplicationError> {
        self.want_epoch(epoch)?;
        let (Role::Reconciling { leader: Some(leader) } | Role::Follower { leader }) = self.role else {
            return Err(ReplicationError::NotFollower { node: self.node });
        };
        if let Some(to) = self.cutting {
            return Err(ReplicationError::BeingCut { to });
        }
        let at = if planted(Mutant::CutsToHighWatermark) { AttachAt::End(self.high_watermark) } else { at };
        self.objection = self.objection_to(at, epoch_start);
        if self.objection.is_some() {
            (self.role, self.epoch_start) = (Role::Reconciling { leader: Some(leader) }, None);
            return Ok(());
        }
        match at {
            AttachAt::End(end) if end >= self.log_end => self.role = Role::Follower { leader },
            AttachAt::End(end) => {
                self.cut_to(end, self.durable_end.min(end), leader);
                actions.push(Action::Truncate(end));
            }
            AttachAt::LogStart(start) => {
                // The log may reach beyond `start`, with records that the leader never had.
                if !self.may_lose_acknowledged() {
                    self.check_rises("high watermark", self.high_watermark, start)?;
                }
                self.cut_to(start, start, leader);
                // Only what was acknowledged is ever deleted.
                self.high_watermark = start;
                actions.push(Action::Reset(start));
            }
        }
        self.epoch_start = Some(epoch_start);
        Ok(())
    }

    fn objection_to(&self, at: AttachAt, epoch_start: Offset) -> Option<Objection> {
        let agreed_end = match at {
            AttachAt::End(end) => Some(end),
            AttachAt::LogStart(start) if start >= self.high_watermark && !self.ends_in_older_epoch => None,
            // The logs have no record in common, so only the start of a new leader's epoch shows what it lacked.
            AttachAt::LogStart(_) => (self.view < self.epoch()).then_some(epoch_start),
        };
        let may_truncate = self.may_lose_acknowledged() || planted(Mutant::CutsAcknowledged);
        match agreed_end.filter(|end| *end < self.high_watermark && !may_truncate) {
            Some(agreed_end) => Some(Objection::LeaderLacks { agreed_end }),
            None if planted(Mutant::KeepsOutdatedLog) => None,
            None => self.is_outdated.then_some(Objection::Replace(Replacement::Outdated)),
        }
    }

    /// Whether there was an unclean election since this log last agreed with a leader's: then it may be cut below its high watermark.
    #[must_use]
    pub fn may_lose_acknowledged(&self) -> bool {
        self.record.unclean_epoch > self.view.max(LeaderEpoch(0))
    }

    pub(crate) fn truncated(&mut self, log_end: Offset) -> Result<(), ReplicationError> {
        if self.cutting != Some(log_end) {
            return Err(ReplicationError::NotAskedToCut { log_end });
        }
        self.cutting = None;
        // Without a start the cut was for a former epoch: there is a new leader to agree with.
        if let Role::Reconciling { leader: Some(leader) } = self.role
            && self.epoch_start.is_some()
        {
            self.role = Role::Follower { leader };
        }
        Ok(())
    }

    pub(crate) fn leader_high_watermark(
        &mut self,
        epoch: LeaderEpoch,
        high_watermark: Offset,
    ) -> Result<(), ReplicationError> {
        self.want_epoch(epoch)?;
        if let Some(Objection::LeaderLacks { agreed_end } | Objection::Claims { agreed_end }) = self.objection
        {
            self.objection = Some(match high_watermark <= agreed_end {
                true => Objection::Claims { agreed_end },
                false => Objection::Replace(Replacement::Diverged),
            });
            return Ok(());
        }
        match self.role {
            // The log may still hold what the leader does not have: its end would be taken for acknowledged.
            Role::Reconciling { .. } if !planted(Mutant::BelievesUnreconciled) => {
                Err(ReplicationError::NotReconciled { node: self.node, epoch: self.epoch() })
            }
            Role::Reconciling { .. } | Role::Follower { .. } => {
                self.high_watermark = self.high_watermark.max(high_watermark.min(self.log_end));
                Ok(())
            }
            Role::Leader => Err(ReplicationError::NotFollower { node: self.node }),
        }
    }

    fn cut_to(&mut self, end: Offset, durable_end: Offset, leader: NodeId) {
        (self.log_end, self.durable_end) = (end, durable_end);
        self.high_watermark = self.high_watermark.min(end);
        self.cutting = Some(end);
        self.role = Role::Reconciling { leader: Some(leader) };
    }
}
