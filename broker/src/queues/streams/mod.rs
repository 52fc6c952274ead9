//! Stream queues. Each is a Kafka topic, so no store has any state for it.

mod arguments;
mod decode;
mod offsets;
mod publisher;
mod reads;
mod records;
mod retention;
#[cfg(test)]
mod streams_test;
mod subscription;
mod topics;

pub(crate) use offsets::answer_peer;
pub(crate) use publisher::Publisher;
pub(crate) use records::push_record;
pub(crate) use retention::{apply_policies, is_owned};
pub(crate) use subscription::{Subscription, subscribe};
pub(crate) use topics::{create, delete, is_empty, message_count, partition_among};

/// The partitions of a topic whose offsets are looked up at once.
const LOOKUPS_MAX: usize = 16;
