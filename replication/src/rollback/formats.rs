//! What a node stores about generations, and what it sends to other nodes. Both are frames of [`crate::link`], with a checksum.

use std::collections::BTreeMap;

use model::{DirectoryId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use super::generation::Generation;
use crate::quorum::Position;

/// The generations of one node's directories.
pub(super) type Generations = Vec<(DirectoryId, Generation)>;

/// A member of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    /// The directory of its metadata log.
    pub directory: DirectoryId,
    /// Its host and port.
    pub endpoint: (String, u16),
    /// Whether it is a voter.
    pub votes: bool,
}

impl Member {
    /// A voter if `votes`, else a learner.
    #[must_use]
    pub const fn new(node: NodeId, directory: DirectoryId, endpoint: (String, u16), votes: bool) -> Self {
        Self { node, directory, endpoint, votes }
    }
}

/// The members at a committed position of the metadata log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(super) struct Members {
    pub(super) at: Position,
    pub(super) list: Vec<Member>,
}

/// The content of a directory's file.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) directory: DirectoryId,
    pub(super) generation: Generation,
    /// The directory was rolled back, and its replicas have not all been dealt with.
    pub(super) is_rolled_back: bool,
    /// Empty except in the directory of the metadata log.
    pub(super) ledger: Ledger,
}

/// What a node remembers apart from its metadata log, so that it survives the loss of that log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// What other nodes have reported.
    pub(super) reported: BTreeMap<NodeId, Generations>,
    pub(super) members: Members,
    /// The metadata log was committed and durable up to here.
    pub(super) applied: Position,
    /// The term that was stored in the ballot, and the vote.
    pub(super) ballot: (u64, Option<DirectoryId>),
    /// The node may have lost entries or votes, and has not caught up yet.
    pub(super) has_lost_metadata: bool,
    /// The metadata log is being replaced.
    pub(super) is_refetching: bool,
    /// The cluster continued without metadata that this node has.
    pub(super) has_diverged: bool,
}

/// How far a node is in its check.
///
/// | from | when | to |
/// |---|---|---|
/// | `Asking` | a majority of the voters has no evidence against it | `Admitted` |
/// | `Asking`, `Admitted` | there is evidence against its metadata log | `RolledBack` |
/// | `RolledBack` | it has heard a voter of every majority that it was part of, or all voters | `Admitted` |
/// | `Admitted` | it knows a leader | `Serving` |
/// | any | the cluster has continued without metadata that this node has | `Diverged` |
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(super) enum Stage {
    Asking,
    RolledBack,
    Admitted,
    Serving,
    Diverged,
}

/// Both the request and the response of an exchange between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) node: NodeId,
    /// The directory of the sender's metadata log.
    pub(super) directory: DirectoryId,
    pub(super) stage: Stage,
    pub(super) term: u64,
    /// A candidate needs at least this log for the sender's vote.
    pub(super) position: Position,
    pub(super) members: Members,
    /// The sender's generations, as far as they are durable.
    pub(super) own: Generations,
    /// What the sender remembers of the receiver.
    pub(super) remembered: Generations,
}
