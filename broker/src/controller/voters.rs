//! Who of the members votes: as many as `millrace.quorum.voters` asks for come to by themselves, and an operator has the last word.

use std::rc::Rc;
use std::time::Duration;

use model::{DirectoryId, NodeId};
use net::protocol::ErrorCode;
use replication::quorum::{MEMBERS_MAX, MemberChange};
use runtime::{Clock, Effects};

use super::roles::is_broker_only;
use super::{Controller, ControllerHost};
use crate::metadata::decide::{Command, Decision, Facts};
use crate::metadata::{ControllerError, MetadataImage, MetadataRecord, QuorumMember};

/// The dynamic setting of a broker that keeps it from voting, so that no later controller has it vote again (KAFKA-19850).
const VOTES: &str = "millrace.quorum.votes";
/// A voter that has not been heard for so long makes way for a learner.
const SILENT_MS_MAX: u64 = 10 * 60 * 1_000;
/// How often the members are looked at.
const LOOK: Duration = Duration::from_millis(200);
/// How long an operator waits until a broker votes no more.
const PATIENCE: Duration = Duration::from_secs(10);

impl<E: Effects> Controller<E> {
    /// Have the members and voters that there should be, one change at a time, while this node leads.
    pub async fn tend_quorum<H: ControllerHost<E>>(self: Rc<Self>, host: H) {
        while self.leading_others().await {
            let _tried_again = self.change_one(&host).await;
            host.effects().clock().sleep(LOOK).await;
        }
    }

    async fn change_one<H: ControllerHost<E>>(&self, host: &H) -> Result<(), ControllerError> {
        let _admitting = self.admitting.lock().await;
        let ([voters, learners], image) = (self.members()?, self.image());
        if self.release_observer(host).await? {
            return Ok(());
        }
        let may_vote = |member: &&QuorumMember| may_vote(&image, member.node_id);
        let is_ready = |member: &&QuorumMember| {
            !is_broker_only(&image, member.node_id)
                && self.log.has_all(member)
                && self.is_heard(host, member.node_id)
        };
        let ready: Vec<_> = learners.iter().filter(may_vote).filter(is_ready).collect();
        let is_lost = |member: &QuorumMember| {
            let heard = self.with_sessions(host, |sessions, now| sessions.last_heard(member.node_id, now));
            !ready.is_empty() && heard.is_some_and(|(silent_ms, _)| silent_ms > SILENT_MS_MAX)
        };
        if lacks_voter(voters.len(), ready.len(), host.config().wanted_voters()) {
            return self.change_member(host, MemberChange::Promote, ready[0]).await;
        }
        if let Some(voter) = voters.iter().find(|voter| !may_vote(voter) || is_lost(voter)) {
            self.check_rest_decides(host, &voters, voter)?;
            if voter.node_id == host.node_id() {
                self.log.transfer_lead(0);
                return Ok(());
            }
            return self.change_member(host, MemberChange::Demote, voter).await;
        }
        Ok(())
    }

    /// Have a member vote no more, whether its broker runs or not. A learner takes its place if there are too few then.
    ///
    /// # Errors
    /// [`ControllerError`]: there is no such voter, the others could not decide without it, or another node leads.
    pub async fn remove_voter<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        node: NodeId,
        directory: DirectoryId,
    ) -> Result<(), ControllerError> {
        self.leading().await?;
        let (member, [voters, _]) = (self.member(node, directory)?, self.members()?);
        // Who asks again behind a change of the controller finds it done.
        if !voters.contains(&member) && may_vote(&self.image(), node) {
            return Err(ControllerError::new(
                ErrorCode::VoterNotFound,
                format!("Node {node} is not a voter."),
            ));
        }
        self.check_rest_decides(host, &voters, &member)?;
        self.change(host, AllowVote(node, false), false, None).await?;
        let clock = host.effects().clock();
        let deadline = clock.now() + PATIENCE;
        while self.members()?[0].contains(&member) {
            if clock.now() >= deadline {
                return Err(ControllerError::timed_out());
            }
            clock.sleep(LOOK).await;
        }
        Ok(())
    }

    /// Have a learner vote.
    ///
    /// # Errors
    /// [`ControllerError`]: there is none with this id and directory, it votes already or lacks too much, or another node leads.
    pub async fn add_voter<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        node: NodeId,
        directory: DirectoryId,
    ) -> Result<(), ControllerError> {
        self.leading().await?;
        let _admitting = self.admitting.lock().await;
        if is_broker_only(&self.image(), node) && self.members()?[0].iter().all(|it| it.node_id != node) {
            let message = format!("Node {node} cannot vote: its process.roles does not include controller.");
            return Err(ControllerError::new(ErrorCode::InvalidRequest, message));
        }
        let member = self.member(node, directory)?;
        if self.members()?[0].contains(&member) {
            return Err(ControllerError::new(
                ErrorCode::DuplicateVoter,
                format!("Node {node} is already a voter."),
            ));
        }
        if !self.is_heard(host, node) {
            return Err(ControllerError::new(
                ErrorCode::InvalidRequest,
                format!("Node {node} is not running: start it first."),
            ));
        }
        self.change(host, AllowVote(node, true), false, None).await?;
        self.change_member(host, MemberChange::Promote, &member).await
    }

    /// Check that most of the voters run that are left without one.
    fn check_rest_decides<H: ControllerHost<E>>(
        &self,
        host: &H,
        voters: &[QuorumMember],
        without: &QuorumMember,
    ) -> Result<(), ControllerError> {
        let rest = voters.iter().filter(|voter| *voter != without);
        if rest.clone().filter(|voter| self.is_heard(host, voter.node_id)).count() * 2 > rest.count() {
            return Ok(());
        }
        let message = format!(
            "Without node {} the running voters would have no majority: add a voter, or start those that are down.",
            without.node_id
        );
        Err(ControllerError::new(ErrorCode::InvalidRequest, message))
    }

    /// Whether a broker runs, as far as this node knows if it leads.
    pub(super) fn is_heard<H: ControllerHost<E>>(&self, host: &H, node: NodeId) -> bool {
        node == host.node_id() || self.with_sessions(host, |sessions, now| sessions.is_heard(node, now))
    }

    fn member(&self, node: NodeId, directory: DirectoryId) -> Result<QuorumMember, ControllerError> {
        let is_it = |member: &QuorumMember| member.node_id == node && member.directory == directory;
        self.members()?.into_iter().flatten().find(is_it).ok_or_else(|| {
            let message = format!("Node {node} with directory {directory} is not a member of the metadata quorum. The first {MEMBERS_MAX} nodes that join the cluster become members automatically.");
            ControllerError::new(ErrorCode::VoterNotFound, message)
        })
    }
}

/// Whether one of the `ready` learners is to vote. Only on the way to an odd number: two are stopped by the loss of either.
fn lacks_voter(voters: usize, ready: usize, wanted: usize) -> bool {
    let reachable = wanted.min(voters + ready);
    voters < reachable - (1 - reachable % 2)
}

fn may_vote(image: &MetadataImage, node: NodeId) -> bool {
    image
        .broker_configs(Some(node))
        .get(VOTES)
        .is_none_or(|value| !value.trim().eq_ignore_ascii_case("false"))
}

/// Puts on record whether a broker may vote.
struct AllowVote(NodeId, bool);

impl Command for AllowVote {
    type Outcome = ();

    fn decide(self, _: &MetadataImage, _: &Facts) -> Result<Decision<()>, ControllerError> {
        let Self(node, is_allowed) = self;
        let value = (!is_allowed).then(|| "false".to_owned());
        Ok(Decision {
            records: vec![MetadataRecord::BrokerConfig { node: Some(node), key: VOTES.to_owned(), value }],
            outcome: (),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learners_vote_only_on_the_way_to_an_odd_number() {
        for (voters, ready, wanted, lacks) in [
            (1, 1, 3, false),
            (1, 2, 3, true),
            (2, 1, 3, true),
            (2, 0, 3, false),
            (3, 5, 3, false),
            (3, 1, 5, false),
            (3, 2, 5, true),
            (1, 2, 5, true),
            (1, 4, 1, false),
        ] {
            assert_eq!(lacks_voter(voters, ready, wanted), lacks, "{voters} and {ready} of {wanted}");
        }
    }
}
