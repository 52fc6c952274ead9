//! What coordinators, partitions and logs say to each other of transactions (KIP-98, KIP-890).

use bytes::Bytes;
use rkyv::{Archive, Deserialize, Serialize};

use crate::{Offset, ProducerEpoch, ProducerId, RecordBatch, RecordBatchBuilder, Sequence};

/// One life of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Archive, Serialize, Deserialize)]
pub struct Producer {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The one with these numbers.
    #[must_use]
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    /// Who has written a batch.
    #[must_use]
    pub fn of(batch: &RecordBatch<'_>) -> Self {
        Self { id: batch.producer_id(), epoch: batch.producer_epoch() }
    }

    /// Begin a batch of its transaction that a coordinator writes.
    #[must_use]
    pub const fn batch(self) -> RecordBatchBuilder {
        RecordBatchBuilder::new(Offset::ZERO).attributes(TRANSACTIONAL).producer(
            self.id,
            self.epoch,
            Sequence(0),
        )
    }
}

/// When a coordinator has said something of a transaction. That a partition is in one has a lower ticket than its end, and that a
/// lower one than anything of the next, whichever broker coordinates: so a partition can tell what has been overtaken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Archive, Serialize, Deserialize)]
pub struct Ticket {
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// Rises with what is committed there.
    pub number: i64,
}

impl Ticket {
    /// Below all that a coordinator gives.
    pub const MIN: Self = Self { coordinator_epoch: i32::MIN, number: i64::MIN };
}

/// The end of a transaction in one partition: a control batch (Kafka's `EndTransactionMarker`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct EndMarker {
    /// Whose.
    pub producer: Producer,
    /// Whether what it has written counts.
    pub commits: bool,
    /// Of the coordinator that has decided it; -1 if that cannot be read.
    pub coordinator_epoch: i32,
}

/// Attributes of batches.
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

impl EndMarker {
    /// The marker in a batch; `None` for any other batch, also if compaction has removed the marker from it.
    #[must_use]
    #[inline]
    pub fn of(batch: &RecordBatch<'_>) -> Option<Self> {
        let is_marker = batch.is_control() && batch.producer_id().is_some() && batch.record_count() > 0;
        is_marker.then(|| {
            // Key and value begin with a version.
            let (key, value) =
                batch.iter().next().and_then(Result::ok).map_or((None, None), |it| (it.key, it.value));
            let epoch = value.and_then(|value| value.get(2..6)?.try_into().ok());
            Self {
                producer: Producer::of(batch),
                commits: key.and_then(|key| key.get(2..4)) == Some(&[0, 1]),
                coordinator_epoch: epoch.map_or(-1, i32::from_be_bytes),
            }
        })
    }

    /// Its batch, written at this time.
    #[must_use]
    pub fn to_batch(self, timestamp: i64) -> Bytes {
        let (key, value) = (
            [0, 0, 0, u8::from(self.commits)],
            [&[0, 0][..], &self.coordinator_epoch.to_be_bytes()].concat(),
        );
        let batch = RecordBatchBuilder::new(Offset::ZERO).attributes(TRANSACTIONAL | CONTROL);
        batch
            .producer(self.producer.id, self.producer.epoch, Sequence::NONE)
            .record(timestamp, Some(&key), Some(&value))
            .build()
    }
}
