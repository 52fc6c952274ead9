//! What the two ends of a lane say to each other: frames of a [`crate::link`], whose header is a [`FollowerFrame`] or
//! [`LeaderFrame`], archived by rkyv. Behind it are record batches as they stand in the log.
//!
//! The form has no version of its own: what both ends speak is agreed on when the connection is greeted.

use model::{BrokerEpoch, LeaderEpoch, Offset, PartitionId, TopicId};
use rkyv::{Archive, Deserialize, Serialize};

use super::LogExtent;
use crate::AttachAt;

/// Names a partition by its topic's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Archive, Serialize, Deserialize)]
pub struct PartitionKey {
    /// The topic.
    pub topic: TopicId,
    /// The partition in it.
    pub partition: PartitionId,
}

/// Names one attachment of a partition to a lane; the follower gives it, and never again on the same lane. So nobody
/// takes what was said before a reconciliation for what comes after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Archive, Serialize, Deserialize)]
pub struct Handle(pub u32);

/// How far a leader's log is committed, and how far it has been deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Watermarks {
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// Its log start.
    pub log_start: Offset,
}

/// How far a follower's replica is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Acked {
    /// Which one.
    pub handle: Handle,
    /// The end of its log.
    pub log_end: Offset,
    /// How far that is on stable storage; `None` until its view of the epoch is.
    pub durable_end: Option<Offset>,
}

/// What a follower's end says first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Greeting {
    /// The incarnation as which it is registered.
    pub broker_epoch: BrokerEpoch,
    /// Bytes of record batches for which it has room at a time.
    pub room: u32,
    /// What is sent counts for `leader.replication.throttled.rate`.
    pub is_throttled: bool,
}

/// What a follower's end says from then on.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum FollowerFrame {
    /// It wants to follow.
    Attach {
        /// What the partition is called from now on.
        handle: Handle,
        /// The partition.
        key: PartitionKey,
        /// The leader epoch that it has applied.
        epoch: LeaderEpoch,
        /// What it has.
        log: LogExtent,
    },
    /// It asks whether the leader is there.
    Ping,
    /// It has got on.
    Progress {
        /// Bytes of record batches for which there is room again.
        room: u32,
        /// The replicas that have moved.
        acked: Vec<Acked>,
    },
    /// Its log begins later, on stable storage.
    Deleted {
        /// Which one.
        key: PartitionKey,
        /// Its first offset.
        log_start: Offset,
    },
    /// It follows no longer.
    Detach {
        /// What it followed.
        handle: Handle,
    },
}

/// What a leader's end says.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum LeaderFrame {
    /// The logs have been compared.
    Attached {
        /// The answered one.
        handle: Handle,
        /// Where the epoch starts.
        epoch_start: Offset,
        /// Where the follower's log has to go on.
        at: AttachAt,
        /// How far the log is committed.
        watermarks: Watermarks,
    },
    /// It is there.
    Pong,
    /// Record batches follow.
    Records(Vec<Piece>),
    /// Logs are committed further, and there is nothing else to tell of them.
    Watermarks(Vec<(Handle, Watermarks)>),
    /// This broker does not lead the partition in that epoch, or not any more.
    Refused {
        /// The answered one.
        handle: Handle,
        /// The newest epoch that this broker knows; the follower waits for the metadata to tell it the same.
        epoch: LeaderEpoch,
    },
}

/// The batches of one partition in a [`LeaderFrame::Records`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Piece {
    /// Whose they are.
    pub handle: Handle,
    /// How many bytes they take.
    pub bytes: u32,
    /// How far the log is committed.
    pub watermarks: Watermarks,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::link::{self, decode, encode};

    fn sample() -> LeaderFrame {
        let watermarks = Watermarks { high_watermark: Offset(7), log_start: Offset(3) };
        LeaderFrame::Records(vec![Piece { handle: Handle(1), bytes: 5, watermarks }; 3])
    }

    #[test]
    fn frames_round_trip() {
        let sent = [&encode(&sample())[..], b"batches"].concat();
        assert_eq!(decode(sent.into()), Ok((sample(), Bytes::from_static(b"batches"))));
    }

    proptest! {
        /// A peer with a right checksum may still say anything.
        #[test]
        fn whatever_a_header_says_is_checked(mut header: Vec<u8>, from in 0..200usize, keeps_end: bool) {
            let (known, _) = link::open(encode(&sample())).unwrap();
            if keeps_end {
                header.extend(&known[from.min(known.len())..]);
            }
            let frame = link::seal(&header);
            let _ = decode::<FollowerFrame>(frame.clone());
            let _ = decode::<LeaderFrame>(frame);
        }
    }
}
