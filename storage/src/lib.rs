//! The log: segments in Kafka's names and bytes, appended by direct I/O, made durable by one commit
//! loop per shard, recovered after kill and power loss, trimmed by retention.
//!
//! Storage knows no clients and computes no high watermark. All state lives on one shard, apart from
//! [`LogDir`], which all shards share and which is never touched on the data path beyond one flag.
#![forbid(unsafe_code)]

mod at_once;
mod commit;
mod compaction;
mod config;
mod device;
mod dir;
pub mod dump_log;
mod error;
mod log;
mod manager;
mod managers;
mod mutant;
mod producer;
mod records;
mod recovery;
mod repair;
pub mod salvage;
mod segment;
mod shard;
mod stats;
mod upkeep;

pub use compaction::filter::fill_gaps;
pub use compaction::live::LiveRecords;
pub use config::{
    CleanerOptions, CommitMode, CompactionConfig, LOCK_PATIENCE, LogConfig, LogDirOptions, LogManagerOptions,
    RecordRules, SealedRead,
};
pub use dir::LogDir;
pub use error::{AppendError, ReadError, StorageError, TruncateError};
pub use log::consumer_read::ConsumerRead;
pub use log::events::{LogEvent, LogSubscriber};
pub use log::origin::AppendOrigin;
pub use log::pin::LogPin;
pub use log::producers::ActiveProducer;
pub use log::read_memory::{ForReplica, ReadMemory, Unmetered};
pub use log::timestamps::first_in as first_at_timestamp;
pub use log::{AppendInfo, Log, TimestampOffset};
pub use manager::{AppendLine, AppendTurn, LogManager};
pub use managers::LogManagers;
#[cfg(any(test, feature = "mutants"))]
pub use mutant::{Mutant, plant};
pub use producer::budget::PRODUCER_BYTES;
pub use records::compress::Packing;
pub use records::decompress::{each_record, unpacked_records};
pub use records::{BrokenRule, ClientBatch, RecordChecker};
pub use recovery::log_dirs::{DirIdentity, LogDirPlaces, LogDirs, UnopenedDir};
pub use recovery::name_locks::NameLock;
pub use repair::{Copied, RepairError, Replicas, Verified};
pub use segment::log_read::{LogRead, MemoryPart, ReadLimits, ReadPart};
pub use shard::cache::CacheUsage;
pub use stats::{Histogram, LogDirStats, StorageStats};
pub use upkeep::offload::SegmentSummary;
pub use upkeep::truncate::CutCommitted;

pub use log::compacted::TombstoneHold;
pub use segment::txn_index::AbortedTxn;
