//! Tiered storage: the older part of a partition's log in a bucket. docs/internals/tiering.md has the design and the formats.
//!
//! The cluster's metadata has a [`Pointer`] for each partition. It names a manifest, which names immutable objects. A [`Leader`] uploads
//! objects and proposes the next pointer. Any replica reads through its shard's [`Remote`]. `policy`, `pointer` and `claim` decide, and are pure.
//! [`backup`] keeps recovery points of the whole cluster in the same bucket.
#![forbid(unsafe_code)]

pub mod backup;
mod blocks;
mod claim;
mod documents;
mod format;
mod garbage;
mod leader;
mod local;
mod lookup;
mod mutant;
mod names;
mod owner;
mod pointer;
mod policy;
mod reader;
mod remote;
mod revision;
mod traffic;
mod upload;
mod writer;

pub use blocks::{Batches, Read};
pub use claim::Claim;
pub use leader::{Leader, Led, SWEEP_INTERVALS, View};
pub use local::apply_local_retention;
#[cfg(any(test, feature = "mutants"))]
pub use mutant::{Mutant, plant};
pub use names::{Directory, Generation, is_tiered_key};
pub use pointer::{Change, Pointer};
pub use policy::{Limits, Policy};
pub use remote::{Layout, MEMORY_BYTES_MIN, Remote};
pub use traffic::{Flow, Traffic};

/// Why something has to be tried again.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request has failed.
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    /// The bucket has returned other bytes than were stored.
    #[error("the object {0} is damaged")]
    Damaged(String),
    /// The object has a format that this release does not know.
    #[error("the object {0} was written by a later release")]
    LaterFormat(String),
    /// The prefix is not this cluster's.
    #[error("{cause}; to use the prefix anyway, create an object {marker} below it")]
    NotOwner {
        /// What the prefix shows.
        cause: &'static str,
        /// The key that permits a takeover.
        marker: String,
    },
    /// The local log cannot be read.
    #[error(transparent)]
    Log(#[from] storage::ReadError),
    /// The controller has not confirmed a change. It may have committed it.
    #[error("the controller has not confirmed a change: {0}")]
    Controller(String),
    /// A log does not take the records of a recovery point.
    #[error("the log refuses the records: {0}")]
    Refused(String),
    /// A request has made no progress for a long time.
    #[error("the bucket does not respond")]
    Stalled,
    /// This broker no longer leads the partition, or stops.
    #[error("the work was interrupted")]
    Interrupted,
}

impl From<storage::StorageError> for Error {
    fn from(error: storage::StorageError) -> Self {
        Self::Log(storage::ReadError::Storage(error))
    }
}

type Result<T> = std::result::Result<T, Error>;
