//! The records that build a routing table, and their form in the compacted log.

use std::sync::Arc;

use bytes::Bytes;
use queue_types::{QueueId, QueueRef, TableVersion};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::mqtt::{Subscription, SubscriptionKey};
use crate::mutant::{Mutant, planted};
use crate::names::DEFAULT_VHOST;
use crate::{Binding, ExchangeSpec, Name, PolicyKind, PolicySpec, Queue, VhostSpec};

/// The first byte of every key, value and message between brokers.
const FORMAT: u8 = 1;

/// A batch or a message between brokers is closed when it has this many records or bytes.
const SLICE_RECORDS: usize = 512;
const SLICE_BYTES: usize = 256 << 10;

/// One elementary change of a table. New variants go at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Record {
    /// The version of the table after the preceding records.
    Version(TableVersion),
    /// A virtual host.
    Vhost { vhost: Name, spec: Arc<VhostSpec> },
    /// An exchange that was added to the table of version `created`.
    Exchange {
        vhost: Name,
        name: Name,
        spec: Arc<ExchangeSpec>,
        created: TableVersion,
        delay_queue: Option<QueueRef>,
    },
    /// An auto-delete exchange has had a binding. Rewriting the exchange instead would let compaction put it after its bindings.
    Bound { vhost: Name, name: Name },
    /// A queue.
    Queue(Queue),
    /// A binding.
    Binding { vhost: Name, binding: Binding },
    /// A policy.
    Policy { vhost: Name, kind: PolicyKind, name: Name, spec: PolicySpec },
    /// The removal of the record with this key.
    Remove(Key),
    /// An MQTT subscription.
    Subscription(Arc<Subscription>),
    /// The latest epoch of a persistent MQTT session.
    Session { id: QueueId, epoch: u64 },
    /// The queue of the shared subscription `$share/GROUP/FILTER`.
    SharedQueue { name: Name, queue: QueueRef },
}

/// What a [`Record`] is about. Except for MQTT, the first field is the virtual host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants are those of Record")]
pub enum Key {
    Version,
    Vhost(Name),
    Exchange(Name, Name),
    Bound(Name, Name),
    Queue(Name, Name),
    Binding(Name, Binding),
    Policy(Name, PolicyKind, Name),
    Subscription(SubscriptionKey),
    Session(QueueId),
    SharedQueue(Name),
}

/// Bytes that this release cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A later release wrote them.
    #[error("unsupported topology format {0}")]
    Unsupported(u8),
    /// They are damaged.
    #[error("malformed topology data")]
    Malformed,
}

impl Record {
    /// Its key.
    #[must_use]
    pub fn key(&self) -> Key {
        match self {
            Self::Version(_) => Key::Version,
            Self::Vhost { vhost, .. } => Key::Vhost(vhost.clone()),
            Self::Exchange { vhost, name, .. } => Key::Exchange(vhost.clone(), name.clone()),
            Self::Bound { vhost, name } => Key::Bound(vhost.clone(), name.clone()),
            Self::Queue(queue) => Key::Queue(queue.vhost.clone(), queue.name.clone()),
            Self::Binding { vhost, binding } => Key::Binding(vhost.clone(), binding.clone()),
            Self::Policy { vhost, kind, name, .. } => Key::Policy(vhost.clone(), *kind, name.clone()),
            Self::Remove(key) => key.clone(),
            Self::Subscription(subscription) => Key::Subscription(subscription.key.clone()),
            Self::Session { id, .. } => Key::Session(*id),
            Self::SharedQueue { name, .. } => Key::SharedQueue(name.clone()),
        }
    }

    /// Its key and value in the log.
    #[must_use]
    pub fn to_log(&self) -> (Bytes, Option<Bytes>) {
        let is_tombstone = match self {
            // The default virtual host exists without a record, so its removal must outlive tombstones.
            Self::Remove(Key::Vhost(name)) if **name == *DEFAULT_VHOST => {
                planted(Mutant::ForgetsDeletedDefault)
            }
            other => matches!(other, Self::Remove(_)),
        };
        (encode(&self.key()), (!is_tombstone).then(|| encode(self)))
    }

    /// Read a record of the log.
    ///
    /// # Errors
    /// If it is damaged or of a later format.
    pub fn from_log(key: &[u8], value: Option<&[u8]>) -> Result<Self, FormatError> {
        value.map_or_else(|| decode(key).map(Self::Remove), decode)
    }
}

/// Encode a key, a record or a message between brokers.
pub fn encode(value: &impl Serialize) -> Bytes {
    let mut out = Vec::with_capacity(128);
    out.push(FORMAT);
    postcard::serialize_with_flavor(value, out).expect("all sequences have a known length").into()
}

/// The reverse of [`encode`].
///
/// # Errors
/// If the bytes are damaged or of a later format.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, FormatError> {
    match bytes {
        [FORMAT, rest @ ..] => postcard::from_bytes(rest).map_err(|_| FormatError::Malformed),
        [format, ..] => Err(FormatError::Unsupported(*format)),
        [] => Err(FormatError::Malformed),
    }
}

pub(crate) fn encoded_len(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).expect("all sequences have a known length")
}

/// As many records as a shard handles in one turn.
#[derive(Debug, Default)]
pub(crate) struct Slice {
    pub(crate) records: Vec<Record>,
    bytes: usize,
}

impl Slice {
    pub(crate) fn push(&mut self, record: Record) {
        self.bytes += encoded_len(&record);
        self.records.push(record);
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.records.len() >= SLICE_RECORDS || self.bytes >= SLICE_BYTES
    }

    /// Take the next slice of `records`.
    pub(crate) fn take(records: &mut impl Iterator<Item = Record>) -> Self {
        let mut slice = Self::default();
        while !slice.is_full()
            && let Some(record) = records.next()
        {
            slice.push(record);
        }
        slice
    }
}
