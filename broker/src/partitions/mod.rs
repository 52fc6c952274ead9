//! Appends to partitions and reads of them, for every protocol front end. No wire type is known here.

pub(crate) mod append;
pub(crate) mod append_sequence;
mod appender;
pub(crate) mod brokers;
pub(crate) mod errors;
pub(crate) mod features;
pub(crate) mod groups;
pub(crate) mod internal_topics;
pub mod lag;
pub(crate) mod leader_calls;
pub(crate) mod owners;
pub(crate) mod read;
mod reader;
pub(crate) mod repair;
pub mod response_records;
pub(crate) mod scrub;
pub(crate) mod topic_creation;
pub(crate) mod transactions;

pub use appender::{AppendFailure, Appender, append};
pub use reader::{ReadFrom, ReadRecords, read};
