//! The APIs that create, describe and delete topics.

pub mod create_partitions;
pub mod create_topics;
pub mod delete_topics;
pub mod describe_topic_partitions;
pub mod metadata;
pub mod metadata_answers;
pub(crate) mod partition_state;
