//! Appends and reads that a broker sends to the leader of a partition, for a client that is connected to it.
//!
//! They travel as the body of a [`LeaderRequest::Client`] whose API key is [`RECORDS_API_KEY`], so the version of the frames
//! does not change: a broker that does not know the key refuses the request and keeps the connection. The body is a frame of
//! [`crate::link`]: one of these headers, then the record batches.

use model::{LeaderEpoch, Offset, ProducerId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::lane::PartitionKey;
use crate::requests::LeaderRequest;

/// Kafka's API keys are not negative.
pub const RECORDS_API_KEY: i16 = -1;

/// The version of [`RecordsRequest`] and [`RecordsReply`].
pub const RECORDS_API_VERSION: i16 = 0;

/// A request to the leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct RecordsRequest {
    /// The partition.
    pub key: PartitionKey,
    /// What to do.
    pub operation: RecordsOperation,
}

/// What a leader is asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum RecordsOperation {
    /// Append the batch that follows the header, and respond when it is committed.
    Append,
    /// Read committed batches.
    Read {
        /// The leader epoch that the sender knows.
        leader_epoch: LeaderEpoch,
        /// The first offset wanted.
        from: Offset,
        /// The size of the response, unless the first batch is larger.
        max_bytes: u32,
        /// Read up to the last stable offset only, and list aborted transactions.
        committed_only: bool,
        /// How long to wait if there are no records yet.
        wait_ms: u32,
    },
}

/// The leader's response.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum RecordsReply {
    /// The batch is committed, by this request or by an earlier copy of it.
    Appended {
        /// The offset of its first record.
        base_offset: Offset,
    },
    /// The batches follow the header.
    Read {
        /// The first offset of the log.
        log_start: Offset,
        /// The high watermark, if the leader knows it.
        high_watermark: Option<Offset>,
        /// The producer and the first offset of each aborted transaction among the batches.
        aborted: Vec<(ProducerId, Offset)>,
    },
    /// The request failed.
    Failed {
        /// Kafka's error code.
        code: i16,
        /// The cause, if there is more to say.
        message: Option<String>,
    },
}

impl RecordsRequest {
    /// The request whose body this one is.
    #[must_use]
    pub const fn envelope() -> LeaderRequest {
        LeaderRequest::Client {
            api_key: RECORDS_API_KEY,
            api_version: RECORDS_API_VERSION,
            correlation_id: 0,
            client_id: None,
            is_of_broker: true,
        }
    }
}
