//! The one place where internal errors become Kafka's error codes.

use model::{ErrorCode, PartitionId, TopicId};
use replication::lane::PartitionKey;
use runtime::Effects;
use storage::{AppendError, BrokenRule, ReadError, StorageError};

use crate::replicas::PartitionError;
use crate::shard::services::ShardServices;

/// Whether this broker has the only replica of a partition, and cannot serve it until an operator acts.
pub(crate) fn is_beyond_repair<E: Effects>(
    shard: &ShardServices<E>,
    topic: TopicId,
    partition: PartitionId,
) -> bool {
    shard.replicas.offline().lasting(topic, partition).is_some()
        && shard.image().partition(PartitionKey { topic, partition }).is_some_and(|it| it.replicas.len() == 1)
}

/// The code for a request of an admin client. Kafka's clients retry both storage errors until their time is over, so damage that
/// will stay gets the only fitting code that they do not retry.
pub(crate) fn code_for_tools<E: Effects>(
    shard: &ShardServices<E>,
    (topic, partition): (&str, i32),
    code: ErrorCode,
) -> ErrorCode {
    let is_offline = || {
        shard.image().topic(topic).is_some_and(|it| is_beyond_repair(shard, it.id, PartitionId(partition)))
    };
    match code {
        ErrorCode::CorruptMessage => ErrorCode::UnknownServerError,
        ErrorCode::KafkaStorageError if is_offline() => ErrorCode::UnknownServerError,
        code => code,
    }
}

/// The code for a batch that was not appended.
#[must_use]
pub(crate) fn append_error_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Corrupt(_) => ErrorCode::CorruptMessage,
        AppendError::UnsupportedMagic(_)
        | AppendError::InvalidRecord { .. }
        | AppendError::RecordsRefused(_) => ErrorCode::InvalidRecord,
        AppendError::UnsupportedCompression(_) => ErrorCode::UnsupportedCompressionType,
        AppendError::TooLarge { .. } => ErrorCode::MessageTooLarge,
        AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::InTransaction { .. } => ErrorCode::InvalidTxnState,
        AppendError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        AppendError::DiskFull { .. } | AppendError::OverBudget | AppendError::Storage(_) => {
            ErrorCode::KafkaStorageError
        }
        _ => ErrorCode::UnknownServerError,
    }
}

/// The code for a batch with records that break these rules: Kafka minds the timestamps first. There are none where
/// headers are believed, which tell of nothing but timestamps.
#[must_use]
pub(crate) fn broken_rules_code(mut rules: impl ExactSizeIterator<Item = BrokenRule>) -> ErrorCode {
    if rules.len() > 0 && rules.all(|rule| matches!(rule, BrokenRule::NoKey | BrokenRule::Size { .. })) {
        ErrorCode::InvalidRecord
    } else {
        ErrorCode::InvalidTimestamp
    }
}

/// The code for a partition that does not do what is asked of it.
#[must_use]
pub(crate) const fn partition_error_code(error: &PartitionError) -> ErrorCode {
    match error {
        PartitionError::Unknown => ErrorCode::UnknownTopicOrPartition,
        PartitionError::NotLeader(_) => ErrorCode::NotLeaderOrFollower,
        PartitionError::FencedEpoch(_) => ErrorCode::FencedLeaderEpoch,
        PartitionError::UnknownEpoch(_) => ErrorCode::UnknownLeaderEpoch,
        PartitionError::Storage(_) | PartitionError::Contradiction(_) => ErrorCode::KafkaStorageError,
        PartitionError::NotEnoughReplicas => ErrorCode::NotEnoughReplicasAfterAppend,
        PartitionError::TimedOut => ErrorCode::RequestTimedOut,
    }
}

/// The code for a read that returned nothing.
#[must_use]
pub(crate) fn read_error_code(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Corrupt(_) => ErrorCode::CorruptMessage,
        // Every client retries this one without telling the application.
        ReadError::Storage(StorageError::Repairing(_) | StorageError::Remote(_)) => {
            ErrorCode::NotLeaderOrFollower
        }
        ReadError::Storage(StorageError::OverBudget) => ErrorCode::RequestTimedOut,
        ReadError::Storage(_) => ErrorCode::KafkaStorageError,
        _ => ErrorCode::UnknownServerError,
    }
}
