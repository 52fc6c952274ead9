//! The nouns of Millrace, without any I/O: offsets, epochs, identifiers, topic partitions and the
//! header of a record batch.
//!
//! Every other crate may use this one; it uses nothing of ours. Names are Kafka's.
#![forbid(unsafe_code)]

mod aborted;
mod compression;
mod error_code;
mod ids;
mod mutants;
mod raw_record;
mod record;
mod record_batch;
mod record_batch_builder;
mod topic_partition;
mod transaction;
mod uuid;

pub use aborted::AbortedFilter;
pub use compression::Compression;
pub use error_code::{ErrorCode, UnknownErrorCode};
pub use ids::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionId, ProducerEpoch, ProducerId,
    Sequence,
};
pub use raw_record::{RawRecord, raw_records};
pub use record::{Record, RecordError, RecordHeader, RecordIter};
pub use record_batch::{BatchError, RecordBatch, TimestampType, batches, first_timestamp};
pub use record_batch_builder::RecordBatchBuilder;
pub use topic_partition::{TopicId, TopicPartition};
pub use transaction::{EndMarker, Producer, Ticket};
pub use uuid::{DirectoryId, Uuid};
