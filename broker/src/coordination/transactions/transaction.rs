//! What is known of one transactional id, and its record in Kafka's bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{PartitionId, Producer, ProducerEpoch, ProducerId, TopicPartition};
use net::protocol::records::transaction_log::{PartitionsSchema, TransactionLogKey, TransactionLogValue};
use net::protocol::{DecodeError, RecordKey, RecordValue};

use crate::coordination::runner::LogRecord;
use crate::mutant::{Mutant, planted};

/// Where a transactional id stands, by Kafka's numbers.
///
/// | from | by | to |
/// |---|---|---|
/// | `Empty`, `Complete…` | InitProducerId | `Empty`, in the next epoch |
/// | `Empty`, `Complete…`, `Ongoing` | a partition that is added | `Ongoing` |
/// | `Ongoing` | EndTxn | `Prepare…` |
/// | `Empty`, `Complete…` | EndTxn that aborts, with `transaction.version` 2 | `PrepareAbort`, in the next epoch |
/// | `Ongoing` | InitProducerId, its timeout | `PrepareAbort`, in the next epoch |
/// | `CompleteAbort`, by a timeout in the last epoch | EndTxn that aborts, with `transaction.version` 2 | `CompleteAbort`, with a new producer id |
/// | `Prepare…` | all markers are committed | `Complete…` |
/// | `Empty`, `Complete…` | `transactional.id.expiration.ms` | gone |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionState {
    /// Its producer has had no transaction yet.
    Empty,
    /// One is open.
    Ongoing,
    /// It will be committed.
    PrepareCommit,
    /// It will be aborted.
    PrepareAbort,
    /// It has been committed.
    CompleteCommit,
    /// It has been aborted.
    CompleteAbort,
}

impl TransactionState {
    /// In the order of their numbers.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Whether markers are due.
    pub(super) const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether the last transaction is committed, if that is decided.
    pub(super) const fn commits(self) -> Option<bool> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(true),
            Self::PrepareAbort | Self::CompleteAbort => Some(false),
        }
    }
}

/// A transactional id (Kafka's `TransactionMetadata`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// Who has it.
    pub producer: Producer,
    /// Who has become that, and may ask again without having heard of it. Nobody, if another has taken its place.
    pub(super) former: Option<Producer>,
    /// The producer id behind this transaction, with which the epochs are used up.
    pub(super) next_id: Option<ProducerId>,
    /// How long a transaction may be open.
    pub timeout_ms: i32,
    /// Where it stands.
    pub state: TransactionState,
    /// Where the transaction may have written, until it is complete.
    pub partitions: BTreeSet<TopicPartition>,
    /// When it began, in milliseconds since 1970; -1 if there was none.
    pub started_ms: i64,
    pub(super) updated_ms: i64,
    /// Its producer has ended the last transaction with another epoch.
    pub(super) bumps: bool,
}

/// The last epoch that a producer gets: one more is needed to fence it.
pub(super) const EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);
/// What Kafka writes from `transaction.version` 1 on.
const VALUE_VERSION: i16 = 1;

impl Transaction {
    /// About what it takes in memory, without its id.
    pub(super) fn bytes(&self) -> usize {
        500 + 80 * self.partitions.len()
    }

    /// Its partitions by topic.
    #[must_use]
    pub fn topics(&self) -> Vec<(String, Vec<i32>)> {
        let all = Vec::from_iter(&self.partitions);
        all.chunk_by(|a, b| a.topic == b.topic)
            .map(|some| (some[0].topic.to_string(), some.iter().map(|it| it.partition.0).collect()))
            .collect()
    }

    /// What a record of the log says.
    pub(super) fn of(value: TransactionLogValue) -> Result<Self, DecodeError> {
        let state = usize::try_from(value.transaction_status)
            .ok()
            .and_then(|number| TransactionState::ALL.get(number));
        let state = *state.ok_or(DecodeError::UnknownRecordType(value.transaction_status.into()))?;
        let partitions = value.transaction_partitions.into_iter().flatten().flat_map(|it| {
            let topic = Arc::<str>::from(it.topic);
            it.partition_ids
                .into_iter()
                .map(move |id| TopicPartition::new(Arc::clone(&topic), PartitionId(id)))
        });
        let bumps = value.client_transaction_version >= 2;
        let former = match (value.previous_producer_id, value.producer_epoch) {
            (id @ 0.., 0) if id != value.producer_id => Some(Producer::new(id, EPOCH_MAX.0)),
            (id, epoch) if id == value.producer_id || (bumps && state.commits().is_some()) => {
                Some(Producer::new(value.producer_id, epoch.saturating_sub(1)))
            }
            _ => None,
        };
        Ok(Self {
            producer: Producer::new(value.producer_id, value.producer_epoch),
            former,
            next_id: Some(ProducerId(value.next_producer_id)).filter(|id| id.is_some()),
            timeout_ms: value.transaction_timeout_ms,
            state,
            partitions: partitions.filter(|_| !planted(Mutant::ForgetsPartitions)).collect(),
            started_ms: value.transaction_start_timestamp_ms,
            updated_ms: value.transaction_last_update_timestamp_ms,
            bumps,
        })
    }

    pub(super) fn value(&self) -> TransactionLogValue {
        let topics =
            self.topics().into_iter().map(|(topic, partition_ids)| PartitionsSchema { topic, partition_ids });
        TransactionLogValue {
            producer_id: self.producer.id.0,
            previous_producer_id: self.former.map_or(-1, |former| former.id.0),
            next_producer_id: self.next_id.map_or(-1, |id| id.0),
            producer_epoch: self.producer.epoch.0,
            transaction_timeout_ms: self.timeout_ms,
            transaction_status: self.state as i8,
            transaction_partitions: (self.state != TransactionState::Empty).then(|| topics.collect()),
            transaction_last_update_timestamp_ms: self.updated_ms,
            transaction_start_timestamp_ms: self.started_ms,
            client_transaction_version: if self.bumps { 2 } else { 0 },
            ..TransactionLogValue::default()
        }
    }
}

/// The record that says how an id is, or that it is gone; `None` if the id is too long for one.
pub(super) fn record(id: &str, transaction: Option<&Transaction>) -> Option<LogRecord> {
    let key = TransactionLogKey { transactional_id: id.to_owned() }.encode().ok()?;
    Some(LogRecord { key, value: transaction.map(|it| it.value().encode(VALUE_VERSION)).transpose().ok()? })
}
