//! Why a voter refuses what it is asked or told.

use super::VoterId;

/// A refusal; the voter is as it was before, except where a variant says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuorumError {
    /// Only a leader takes proposals, and only when it has applied what earlier leaders committed (`NOT_CONTROLLER`).
    #[error("this node is not the quorum leader; the leader is {leader:?}")]
    NotLeader {
        /// Whom to ask.
        leader: Option<VoterId>,
    },
    /// The entry is empty, or larger than [`super::ENTRY_BYTES_MAX`].
    #[error("invalid entry size: {bytes} bytes")]
    EntrySize {
        /// Its size.
        bytes: usize,
    },
    /// There is no room before the next checkpoint, or the leader is handing over. Later, perhaps.
    #[error("the quorum is temporarily not accepting changes")]
    Busy,
    /// The change before this one is not applied yet.
    #[error("another membership change is in progress")]
    ChangeUnderWay,
    /// The change does not fit the members: unknown, known already, too many, or the leader itself.
    #[error("{0:?} is not valid for the current quorum membership")]
    Unfit(super::MemberChange),
    /// A learner becomes a voter when it has nearly all entries.
    #[error("learner {learner} is {entries} entries behind")]
    NotCaughtUp {
        /// Who.
        learner: VoterId,
        /// How many.
        entries: u64,
    },
    /// The message is for another voter: one that had this place before its directory was replaced, say.
    #[error("the message is addressed to another voter, {to}")]
    NotForMe {
        /// For whom it is.
        to: VoterId,
    },
    /// What a peer says cannot be: it has more than its leader.
    #[error("voter {from} has entries up to {index}, its leader only up to {last}")]
    AheadOfLeader {
        /// Who says so.
        from: VoterId,
        /// What it claims.
        index: u64,
        /// Where the log ends.
        last: u64,
    },
    /// Never returned: a member that has lost entries copies them again.
    #[error("the log ends at {last}, but entries up to {committed} were acknowledged")]
    LostLog {
        /// What was acknowledged.
        committed: u64,
        /// Where the log ends.
        last: u64,
    },
    /// The leader's log differs from entries that this member knows to be committed. The member takes no part any more.
    #[error("the leader's log differs from this node's committed entry {index}")]
    Diverged {
        /// The first such entry that was seen.
        index: u64,
    },
    /// What was recovered does not fit together.
    #[error("the quorum's log is damaged: {0}")]
    Damaged(&'static str),
}
