//! How a broker comes into a cluster, in two frames.

use model::{LeaderEpoch, NodeId, Offset};
use rkyv::{Archive, Deserialize, Serialize};

/// What a broker says that belongs to no cluster yet.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The id that it is to have; `None` for any.
    pub node_id: Option<NodeId>,
    /// Where others reach it.
    pub host: String,
    /// The port there.
    pub port: u16,
    /// What its clock says, in milliseconds since 1970.
    pub unix_ms: i64,
}

/// What it is told.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum JoinReply {
    /// It is in the cluster. Behind this is a snapshot of the metadata.
    Admitted {
        /// Its id.
        node_id: NodeId,
        /// Where the snapshot ends.
        end: Offset,
        /// In which epoch.
        epoch: LeaderEpoch,
    },
    /// Another broker decides.
    Elsewhere {
        /// Where it is.
        host: String,
        /// The port there.
        port: u16,
    },
    /// The broker that was asked is in no cluster either.
    New {
        /// The first one of those that it was told to ask, which begins a cluster if all are new.
        first: (String, u16),
    },
    /// Nobody decides at present; later, perhaps.
    Later,
    /// It cannot be let in.
    Refused {
        /// Why.
        reason: String,
    },
}
