//! Connections between two brokers: who is at the other end, and what their frames look like.
//!
//! Frames are cut like Kafka's, so a listener for clients takes brokers, too. Each side first sends a hello, and the one that has
//! dialled says what it wants:
//!
//! | bytes | field of a hello |
//! |---|---|
//! | 4 | `MRL1`; no request of Kafka's begins like that |
//! | 2 × 2 | the oldest and the newest version that the sender speaks |
//! | 1 | the [`Purpose`] |
//! | 4 | its node id |
//! | 16 | its directory id |
//! | rest | its cluster's id |
//!
//! | bytes | field of any other frame |
//! |---|---|
//! | 4 | CRC-32C of the next two |
//! | 4 | length of the header |
//! | as many | the header: what is said |
//! | rest | what it is about, with checksums of its own: record batches |
//!
//! Both go on in the newest version that they share. Numbers are big-endian. An error ends the connection, and nothing else.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use model::{DirectoryId, NodeId, Uuid};
use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Error;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Serialize};

use crate::MalformedFrame;
pub use crate::joining::{JoinReply, JoinRequest};
pub use crate::record_requests::{
    RECORDS_API_KEY, RECORDS_API_VERSION, RecordsOperation, RecordsReply, RecordsRequest,
};
pub use crate::requests::{Alteration, LeaderReply, LeaderRequest, Registration, ShareState, ShareWrite};

const MAGIC: &[u8; 4] = b"MRL1";
/// The versions of frames that this broker speaks; docs/internals/replication.md says when they rise.
pub(crate) const VERSION_MIN: u16 = 2;
pub(crate) const VERSION_MAX: u16 = 2;
/// What a hello has between the magic and the cluster's id.
const FIXED_BYTES: usize = 25;
/// The checksum and the length.
const PREFIX_BYTES: usize = 8;

/// Who a broker is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Its cluster.
    pub cluster_id: String,
    /// Its id there.
    pub node_id: NodeId,
    /// The directory with its metadata log.
    pub directory: DirectoryId,
}

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Messages of the metadata quorum, from the one that has dialled.
    Quorum,
    /// Records, to the one that has dialled.
    Lane,
    /// To be let in: a [`JoinRequest`], and its [`JoinReply`].
    Join,
    /// Requests for the active controller: each [`LeaderRequest`] has a [`LeaderReply`].
    Requests,
}

/// Why a connection ends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    /// What no broker sends.
    #[error(transparent)]
    Malformed(#[from] MalformedFrame),
    /// It belongs elsewhere.
    #[error("node {node_id} belongs to cluster {theirs}, but this node belongs to cluster {ours}")]
    OtherCluster {
        /// Who it is.
        node_id: NodeId,
        /// Its cluster.
        theirs: String,
        /// This node's.
        ours: String,
    },
    /// Two nodes have one id, or a node has dialled itself.
    #[error("the peer also has node.id {0}; each node needs a unique node.id")]
    SameNode(NodeId),
    /// Another node answers at the address.
    #[error("expected node {expected} at this address, but found node {found}")]
    OtherNode {
        /// Who was dialled.
        expected: NodeId,
        /// Who is there.
        found: NodeId,
    },
    /// One of the two is too old.
    #[error("node {node_id} supports protocol versions {theirs:?}, but this node supports {ours:?}")]
    Versions {
        /// Who it is.
        node_id: NodeId,
        /// Its oldest and its newest.
        theirs: (u16, u16),
        /// This node's.
        ours: (u16, u16),
    },
}

impl Purpose {
    const ALL: [Self; 4] = [Self::Quorum, Self::Lane, Self::Join, Self::Requests];
}

impl Identity {
    /// A broker that belongs to no cluster yet.
    #[must_use]
    pub const fn new_in(directory: DirectoryId) -> Self {
        Self { cluster_id: String::new(), node_id: NodeId(-1), directory }
    }

    /// What this broker says first, as the content of a frame.
    #[must_use]
    pub fn hello(&self, purpose: Purpose) -> Bytes {
        self.hello_in(purpose, (VERSION_MIN, VERSION_MAX))
    }

    pub(crate) fn hello_in(&self, purpose: Purpose, versions: (u16, u16)) -> Bytes {
        let mut hello = BytesMut::new();
        hello.put_slice(MAGIC);
        hello.put_u16(versions.0);
        hello.put_u16(versions.1);
        hello.put_u8(purpose as u8);
        hello.put_i32(self.node_id.0);
        hello.put_slice(&self.directory.0);
        hello.put_slice(self.cluster_id.as_bytes());
        hello.freeze()
    }

    /// Look at a hello; yield who has sent it, and what for. `expected` is who was dialled, if that is known.
    ///
    /// # Errors
    /// [`LinkError`]: it is not one of this cluster, or not the right one.
    pub fn greeted(&self, expected: Option<NodeId>, mut hello: Bytes) -> Result<(Self, Purpose), LinkError> {
        if !is_hello(&hello) || hello.len() < MAGIC.len() + FIXED_BYTES {
            return Err(MalformedFrame("no hello").into());
        }
        hello.advance(MAGIC.len());
        let theirs = (hello.get_u16(), hello.get_u16());
        let purpose = Purpose::ALL.get(usize::from(hello.get_u8())).copied();
        let node_id = NodeId(hello.get_i32());
        let directory = Uuid(hello.get_u128().to_be_bytes());
        let cluster_id =
            String::from_utf8(hello.into()).map_err(|_| MalformedFrame("the cluster id is not UTF-8"))?;
        // Who belongs to none can be in any.
        let is_new = purpose == Some(Purpose::Join) && (cluster_id.is_empty() || self.cluster_id.is_empty());
        if cluster_id != self.cluster_id && !is_new {
            let ours = self.cluster_id.clone();
            return Err(LinkError::OtherCluster { node_id, theirs: cluster_id, ours });
        }
        // Who is in no cluster has no id yet.
        if (node_id == self.node_id && node_id.0 >= 0) || directory == self.directory {
            return Err(LinkError::SameNode(node_id));
        }
        if let Some(expected) = expected.filter(|expected| *expected != node_id) {
            return Err(LinkError::OtherNode { expected, found: node_id });
        }
        if theirs.0 > VERSION_MAX || theirs.1 < VERSION_MIN {
            return Err(LinkError::Versions { node_id, theirs, ours: (VERSION_MIN, VERSION_MAX) });
        }
        let purpose = purpose.ok_or(MalformedFrame("unknown connection type"))?;
        Ok((Self { cluster_id, node_id, directory }, purpose))
    }
}

/// Whether the first frame of a connection is a broker's, and no request of a client.
#[must_use]
pub fn is_hello(frame: &[u8]) -> bool {
    frame.starts_with(MAGIC)
}

/// Begin a frame with a header that is archived by rkyv.
///
/// # Panics
/// If the header has 4 GiB.
#[must_use]
pub fn encode<T>(header: &T) -> Bytes
where
    T: for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, Error>>,
{
    seal(&rkyv::to_bytes::<Error>(header).expect("plain numbers, texts and lists of them"))
}

/// Read such a frame: the header, and what is behind it as a view.
///
/// # Errors
/// [`MalformedFrame`] for anything that [`encode`] does not write.
pub fn decode<T: Archive>(frame: Bytes) -> Result<(T, Bytes), MalformedFrame>
where
    T::Archived: for<'a> CheckBytes<HighValidator<'a, Error>> + Deserialize<T, HighDeserializer<Error>>,
{
    let (header, body) = open(frame)?;
    let header = rkyv::from_bytes::<T, Error>(&header).map_err(|_| MalformedFrame("unknown header"))?;
    Ok((header, body))
}

/// Begin a frame with its header; what that is about goes behind it, without a copy.
///
/// # Panics
/// If the header has 4 GiB.
#[must_use]
pub fn seal(header: &[u8]) -> Bytes {
    let length = u32::try_from(header.len()).expect("a header of some MiB at most").to_be_bytes();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + header.len());
    frame.put_u32(crc32c::crc32c_append(crc32c::crc32c(&length), header));
    frame.put_slice(&length);
    frame.put_slice(header);
    frame.freeze()
}

/// Open a frame: its header, and what is behind that.
///
/// # Errors
/// [`MalformedFrame`] for anything that [`seal`] does not begin.
pub fn open(mut frame: Bytes) -> Result<(Bytes, Bytes), MalformedFrame> {
    if frame.len() < PREFIX_BYTES {
        return Err(MalformedFrame("cut off"));
    }
    let (sum, length) = (frame.get_u32(), frame.get_u32());
    let header = usize::try_from(length).ok().filter(|length| *length <= frame.len());
    let header = frame.split_to(header.ok_or(MalformedFrame("cut off"))?);
    if crc32c::crc32c_append(crc32c::crc32c(&length.to_be_bytes()), &header) != sum {
        return Err(MalformedFrame("checksum mismatch"));
    }
    Ok((header, frame))
}
