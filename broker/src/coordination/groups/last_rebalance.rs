//! When and why a group last rebalanced. Kafka's records have no field for the reason, so a load keeps only the time.

use super::api::JoinRequest;
use super::embedded::Subscription;
use super::group::ClassicGroup;
use super::group_coordinator::GroupCoordinator;
use super::step_context::StepContext;
use crate::metadata::MetadataImage;

/// A longer member id or client text is truncated.
const TEXT_BYTES_MAX: usize = 255;

/// What started a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    MemberJoined,
    MemberLeft,
    MemberRemoved,
    MemberRejoined,
    SessionTimeout,
    RebalanceTimeout,
    SubscriptionChanged,
    TopicsChanged,
    AssignmentChanged,
    GroupFull,
    WriteFailed,
    Upgraded,
    Downgraded,
    Unknown,
}

impl Cause {
    /// A stable code for programs, and words for people.
    pub(crate) const fn code_and_reason(self) -> (&'static str, &'static str) {
        match self {
            Self::MemberJoined => ("member-joined", "a member joined"),
            Self::MemberLeft => ("member-left", "a member left"),
            Self::MemberRemoved => ("member-removed", "an administrator removed a member"),
            Self::MemberRejoined => ("member-rejoined", "a member asked for a rebalance"),
            Self::SessionTimeout => ("session-timeout", "a member's session timed out"),
            Self::RebalanceTimeout => ("rebalance-timeout", "a member exceeded its rebalance timeout"),
            Self::SubscriptionChanged => ("subscription-changed", "a member changed its subscription"),
            Self::TopicsChanged => ("topics-changed", "the subscribed topics or their partitions changed"),
            Self::AssignmentChanged => ("assignment-changed", "the assignor or its input changed"),
            Self::GroupFull => ("group-full", "the group exceeded group.max.size"),
            Self::WriteFailed => ("write-failed", "the coordinator could not store the group"),
            Self::Upgraded => ("upgraded", "the group switched to the consumer protocol"),
            Self::Downgraded => ("downgraded", "the group switched to the classic protocol"),
            Self::Unknown => ("unknown", "unknown, because the coordinator has since restarted or moved"),
        }
    }
}

/// The start of a rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rebalance {
    pub(crate) cause: Cause,
    /// On the wall clock.
    pub(crate) time_ms: i64,
    pub(crate) member: Option<String>,
    /// The reason that the member's client sent (KIP-800).
    pub(crate) detail: Option<String>,
}

impl Rebalance {
    pub(super) fn new(cause: Cause, member: Option<&str>, time_ms: i64) -> Self {
        Self { cause, time_ms, member: member.map(truncated), detail: None }
    }

    pub(super) fn with_detail(self, detail: Option<&str>) -> Self {
        Self { detail: detail.filter(|text| !text.is_empty()).map(truncated), ..self }
    }

    /// What a record's timestamp says, if it has one.
    pub(super) fn loaded(time_ms: i64) -> Option<Self> {
        (time_ms > 0).then(|| Self::new(Cause::Unknown, None, time_ms))
    }

    /// For an empty group: the memory for the texts is part of the members' allowance.
    pub(super) fn without_texts(self) -> Self {
        Self { member: None, detail: None, ..self }
    }
}

fn truncated(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

impl GroupCoordinator {
    /// The last rebalance of a group of any type.
    pub(crate) fn last_rebalance(&self, id: &str) -> Option<Rebalance> {
        if let Some(group) = self.streams.get(id) {
            return group.last_rebalance();
        }
        match self.modern.get(id) {
            Some(group) => group.last_rebalance.clone(),
            None => self.groups.get(id)?.last_rebalance.clone(),
        }
    }
}

impl ClassicGroup {
    /// Record why a rebalance is about to start. One that is already running keeps its reason.
    pub(super) fn note_rebalance(
        &mut self,
        cause: Cause,
        member: Option<&str>,
        detail: Option<&str>,
        context: &StepContext,
    ) {
        if self.can_rebalance() {
            self.last_rebalance =
                Some(Rebalance::new(cause, member, context.now.wall_ms).with_detail(detail));
        }
    }

    /// Why a member's JoinGroup starts a rebalance. `None` if it continues one, as in the second round of a cooperative rebalance.
    pub(super) fn cause_of_rejoin(&self, request: &JoinRequest, image: &MetadataImage) -> Option<Cause> {
        let member = self.member(&request.member_id).filter(|_| self.can_rebalance())?;
        let decode = |protocols| Subscription::of(protocols, image).filter(|_| self.uses_consumer_protocol());
        let Some((before, after)) = decode(&member.protocols).zip(decode(&request.protocols)) else {
            return Some(Cause::MemberRejoined);
        };
        if before.topics != after.topics {
            return Some(Cause::SubscriptionChanged);
        }
        (!member.has_to_revoke(image)).then_some(Cause::MemberRejoined)
    }
}
