//! What a store and its runner exchange.

use std::sync::Arc;

use bytes::Bytes;
use queue_types::{
    BlockReason, FromStore, GatewayId, Message, Peeked, QueueId, Sender, StoreId, TableVersion, ToStore,
};

use crate::Live;

/// A reading of both clocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// Microseconds since any origin.
    pub monotonic_us: u64,
    /// Microseconds since 1970.
    pub wall_us: i64,
}

/// A store's identity and limits. The limits may differ from leader to leader.
#[derive(Debug, Clone)]
pub struct Config {
    /// Which store this is.
    pub id: StoreId,
    /// The memory for queue state.
    pub memory_bytes: usize,
    /// The memory for records that were recently written or read.
    pub cache_bytes: usize,
    /// The least amount of log between two regular checkpoints.
    pub checkpoint_bytes: u64,
    /// How long after its last write a store looks for space to free.
    pub rest_ms: u64,
    /// How long a gateway may be silent before its pipe is closed.
    pub silence_ms: u64,
    /// The message bytes that may be on their way to one consumer. It shrinks while its gateway has a backlog.
    pub window_bytes: u64,
    /// A batch is closed after the step that takes it to this size.
    pub batch_bytes: usize,
    /// The entries in a full page, at most 512.
    pub page_entries: usize,
    /// The timers that are kept in memory before they are written as a sorted run.
    pub heap_entries: usize,
    /// About how many entries each kind of background work handles in one poll.
    pub work_per_poll: usize,
    /// The unconfirmed transfers to one destination. Further messages wait in backlogs and outboxes, which are paged.
    pub transfers_max: usize,
}

impl Config {
    /// The default limits.
    #[must_use]
    pub const fn new(id: StoreId) -> Self {
        Self {
            id,
            memory_bytes: 64 << 20,
            cache_bytes: 32 << 20,
            checkpoint_bytes: 16 << 20,
            rest_ms: 60_000,
            silence_ms: 10_000,
            window_bytes: 2 << 20,
            batch_bytes: 16 << 10,
            page_entries: 512,
            heap_entries: 32_768,
            work_per_poll: 2048,
            transfers_max: 2048,
        }
    }

    /// The share of a poll that one queue gets.
    pub(crate) const fn work_per_queue(&self) -> usize {
        self.work_per_poll.div_ceil(4)
    }
}

/// A record that is damaged, missing, or from a later release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid record in a queue store: {0}")]
pub struct BadRecord(pub &'static str);

/// What the runner has to do after a poll.
#[derive(Debug, Default)]
pub struct Output {
    /// Append these, in order.
    pub batches: Vec<Batch>,
    /// Send these, in order. Their causes are committed.
    pub events: Vec<(Sender, Vec<FromStore>)>,
    /// Send these to other stores. Lost frames are repeated.
    pub to_stores: Vec<(StoreId, ToStore)>,
    /// Read these records.
    pub reads: Vec<Read>,
    /// Append these messages to topics.
    pub to_topics: Vec<TopicAppend>,
    /// Send these to the MQTT clients of gateways, at most once. Each has the version of the table that routed it.
    pub to_subscribers: Vec<(GatewayId, (TableVersion, Message))>,
    /// Remove these closed queues from the topology.
    pub remove: Vec<QueueId>,
    /// Remove the subscriptions of these MQTT sessions from the topology. The store asks again if they remain.
    pub ended_sessions: Vec<QueueId>,
    /// The results of peeks, by token.
    pub peeked: Vec<(u64, Vec<Peeked>)>,
    /// A live set that has just been committed.
    pub live: Option<Live>,
}

/// A loss that the runner has to report: see [`crate::Store::take_notices`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// The store has acted on [`crate::Store::records_lost`].
    RecordsLost,
    /// The log has lost transfers. The remaining ones have new numbers, and may arrive twice.
    TransfersLost {
        /// The store that had applied them.
        receiver: StoreId,
    },
    /// The log has lost deliveries. The pipe that they were sent on is closed.
    DeliveriesLost {
        /// The gateway that had received them.
        gateway: GatewayId,
    },
    /// A queue is no longer in the routing table, although the store had not closed it. Its messages are dropped.
    Undefined {
        /// The queue.
        queue: QueueId,
        /// The last table in which this leader has found it, or 0.
        table: TableVersion,
        /// How many messages it had.
        messages: u64,
    },
    /// Dead letters are dropped, because their exchange is missing and the kept ones have reached their queue's length limit.
    ExcessDeadLetters {
        /// The virtual host and the name of their queue.
        queue: (Arc<str>, Arc<str>),
        /// How many messages that queue has dropped under this leader.
        dropped: u64,
    },
    /// Messages that had waited for their exchange are dropped, because it has got no matching binding in time.
    Unbound {
        /// The virtual host and the name of their queue. `None` for the records of a feed.
        queue: Option<(Arc<str>, Arc<str>)>,
        /// How many they are.
        messages: u64,
    },
}

/// A complete Kafka record batch.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The offset that its first record must get.
    pub base: u64,
    /// The offset after its last record.
    pub end: u64,
    /// Its encoded form.
    pub bytes: Bytes,
}

/// A request for the batches that hold some records.
#[derive(Debug, Clone)]
pub struct Read {
    /// Identifies the response.
    pub id: u64,
    /// Committed offsets, ascending.
    pub offsets: Vec<u64>,
}

/// Messages for a topic. Until the result is committed, each leader repeats exactly this request.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicAppend {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The runner's producer state, empty at first.
    pub producer: Vec<u8>,
    /// The messages, in order.
    pub messages: Vec<Message>,
}

/// The result of a [`TopicAppend`].
#[derive(Debug, Clone)]
pub enum TopicResult {
    /// The messages are committed, except the refused ones.
    Appended {
        /// The state for the next append.
        producer: Vec<u8>,
        /// The indexes of the messages that are too large. They are tried again under `at-least-once`, and otherwise dropped and counted.
        refused: Vec<usize>,
    },
    /// Nothing was appended. The store commits the state and repeats the request.
    Prepared {
        /// The state for that request.
        producer: Vec<u8>,
    },
    /// The store repeats the request after a second.
    Failed,
    /// The topic does not exist. Feeds and share-partitions wait for it, and other messages are dropped and counted.
    Gone,
}

/// The size of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Queues that have state.
    pub queues: u64,
    /// Open pipes.
    pub pipes: u64,
    /// The estimated memory for queue state.
    pub memory_bytes: u64,
    /// The memory for cached records.
    pub cache_bytes: u64,
    /// The bytes that this leader's last mark found to be needed.
    pub live_bytes: u64,
    /// Checkpoints that this leader has written.
    pub checkpoints: u64,
    /// Routed messages that other stores and topics have not confirmed, including those in backlogs.
    pub transfers: u64,
    /// Records of feeds that this leader has routed to a target.
    pub feed_routed: u64,
    /// Those that it has discarded when they were due: cancelled, expired or without a matching binding.
    pub feed_dropped: u64,
    /// Why publishers are blocked.
    pub blocked: Option<BlockReason>,
}
