//! The connection that a lane runs over, and how it ends.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use model::{BrokerEpoch, NodeId};
use replication::MalformedFrame;
use replication::lane::LaneError;
use runtime::{Clock, Effects};

use crate::peers::{PeerConnection, PeerError};
use crate::transport::Transport;

/// Connects the shards of this broker to those that lead.
pub trait Dial<E: Effects>: 'static {
    /// What the connections are.
    type Transport: Transport<E>;

    /// Connect to the broker `leader`, for a lane ([`replication::link::Purpose::Lane`]).
    fn dial(
        &self,
        leader: NodeId,
    ) -> impl Future<Output = Result<PeerConnection<E, Self::Transport>, PeerError>>;

    /// The incarnation as which this broker is registered.
    fn broker_epoch(&self) -> BrokerEpoch;
}

/// How often a follower asks whether its leader is there. It is answered.
pub(super) const PING_INTERVAL: Duration = Duration::from_millis(500);

/// How long the other side may say nothing. A connection whose other end is gone may never tell that.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Receive the next frame, unless not a byte comes for too long.
pub(super) async fn receive<E: Effects, T: Transport<E>>(
    effects: &E,
    connection: &PeerConnection<E, T>,
) -> Result<Bytes, LaneEnd> {
    let (clock, mut receiving) = (effects.clock(), pin!(connection.recv()));
    loop {
        let before = connection.receives();
        match clock.finish_by(clock.now() + SILENCE_MAX, receiving.as_mut()).await {
            Some(frame) => return Ok(frame?),
            None if connection.receives() == before => return Err(LaneEnd::Silent),
            None => {}
        }
    }
}

/// Why a lane has ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LaneEnd {
    /// Nobody wants it any more.
    #[error("the connection is no longer needed")]
    Done,
    /// The metadata has another epoch or directory for the follower, at least so far.
    #[error("the follower is not registered with this broker epoch and directory")]
    NotOnRecord,
    /// Nothing is heard of the other side.
    #[error("the other broker stopped responding")]
    Silent,
    /// There is no connection, or there is none any more.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// What no broker of ours sends.
    #[error(transparent)]
    Malformed(#[from] MalformedFrame),
    /// What no follower says.
    #[error(transparent)]
    Lane(#[from] LaneError),
    /// Records that do not fit the log that they are for.
    #[error("{0}")]
    Records(String),
}

impl From<io::Error> for LaneEnd {
    fn from(error: io::Error) -> Self {
        Self::Peer(error.into())
    }
}
