//! What the Kafka front end keeps on each shard.

use std::cell::RefCell;

use runtime::Effects;

use crate::config::BrokerConfig;
use crate::kafka::handlers::records::fetch::elements::FetchElements;
use crate::kafka::handlers::records::fetch::session::FetchSessions;
use crate::kafka::handlers::topics::metadata_answers::MetadataAnswers;
use crate::shard::services::ShardServices;

/// The state that only Kafka's handlers use. Lives on every shard.
pub struct KafkaState {
    /// Fetch sessions of the connections accepted here.
    pub sessions: RefCell<FetchSessions>,
    /// Room for the partitions that fetches name.
    pub fetch_elements: FetchElements,
    /// Answers to Metadata requests for all topics.
    pub metadata_answers: MetadataAnswers,
}

/// The part of a shard's memory that may go to kept answers to Metadata requests.
const METADATA_ANSWERS_SHARE: usize = 64;

impl KafkaState {
    /// The state of one of `shards`; `random` seeds the ids of its fetch sessions.
    pub(crate) fn new(shards: usize, config: &BrokerConfig, random: u64) -> Self {
        let memory_bytes = config.memory_per_shard_bytes();
        Self {
            sessions: RefCell::new(FetchSessions::new(shards, config, random)),
            fetch_elements: FetchElements::new(memory_bytes),
            metadata_answers: MetadataAnswers::new(memory_bytes / METADATA_ANSWERS_SHARE),
        }
    }
}

/// The Kafka front end's state on a shard.
pub(crate) fn kafka<E: Effects>(shard: &ShardServices<E>) -> &KafkaState {
    shard.front_end()
}
