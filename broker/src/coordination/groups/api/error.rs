//! What can be wrong with a request to the group coordinator.

use crate::coordination::runner::{Refusal, WriteError};

/// Kafka's group errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupError {
    /// The group is led elsewhere.
    NotCoordinator,
    /// Try again later.
    CoordinatorNotAvailable,
    /// The log is still being replayed.
    CoordinatorLoadInProgress,
    /// An empty group id where one is needed.
    InvalidGroupId,
    /// The session timeout is outside the configured bounds.
    InvalidSessionTimeout,
    /// No room for another member.
    GroupMaxSizeReached,
    /// The member speaks none of the group's protocols.
    InconsistentGroupProtocol,
    /// No such member.
    UnknownMemberId,
    /// Join again with the member id of the reply (KIP-394).
    MemberIdRequired,
    /// Another process took over this static member (KIP-345).
    FencedInstanceId,
    /// The generation is not the current one.
    IllegalGeneration,
    /// The group rebalances: join again.
    RebalanceInProgress,
    /// The commit's metadata is longer than allowed.
    OffsetMetadataTooLarge,
    /// There is no memory for an offset in another partition.
    NoRoomForOffset,
    /// No such group.
    GroupIdNotFound,
    /// The group still has members.
    NonEmptyGroup,
    /// Members of the group consume the topic.
    GroupSubscribedToTopic,
    /// The member's epoch is over: it has to give up its partitions and join again.
    FencedMemberEpoch,
    /// The member has to ask again with the epoch that its heartbeat tells.
    StaleMemberEpoch,
    /// Another process still is this static member.
    UnreleasedInstanceId,
    /// The request's version has no member epochs.
    UnsupportedVersion,
    /// The state of a share-partition has passed to another leader, or was reset.
    FencedState,
    /// None of the above.
    UnknownServerError,
}

impl GroupError {
    /// The response to a join that would mix the two protocols before `millrace.version` allows it. No client sees it.
    pub(crate) const NEEDS_FEATURE_LEVEL: Self = Self::UnsupportedVersion;
}

impl From<Refusal> for GroupError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Loading => Self::CoordinatorLoadInProgress,
            Refusal::NotCoordinator => Self::NotCoordinator,
        }
    }
}

impl From<WriteError> for GroupError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Unavailable => Self::CoordinatorNotAvailable,
            WriteError::NotLeader | WriteError::StaleEpoch => Self::NotCoordinator,
            WriteError::TooLarge => Self::UnknownServerError,
        }
    }
}
