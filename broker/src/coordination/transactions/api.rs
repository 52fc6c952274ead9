//! What the coordinator of transactions is asked, and what it answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{EndMarker, Producer, ProducerId, Ticket, TopicPartition};

use super::{Transaction, TransactionState};
use crate::coordination::groups::GroupMemory;

/// Its settings, and where it begins.
#[derive(Debug, Clone)]
pub struct TransactionConfig {
    /// `transactional.id.expiration.ms`.
    pub expiration_ms: u64,
    /// Its epoch, and where its log ends: no former coordinator has given a later one.
    pub first_ticket: Ticket,
    /// What it shares with the groups.
    pub memory: GroupMemory,
}

/// What a producer wants of its transactional id, or a leader for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// InitProducerId: fence whoever had it.
    Init {
        /// How long its transactions may take.
        timeout_ms: i32,
        /// Who it was, if it only wants another epoch (KIP-360).
        expected: Option<Producer>,
    },
    /// AddPartitionsToTxn.
    Add {
        /// Who.
        producer: Producer,
        /// Where it wants to write.
        partitions: Vec<TopicPartition>,
        /// Only tell which of them are in its transaction.
        verify_only: bool,
    },
    /// EndTxn.
    End {
        /// Who.
        producer: Producer,
        /// Else it aborts.
        commits: bool,
        /// It goes on in another epoch: `transaction.version` 2.
        bumps: bool,
    },
}

/// A request to the coordinator.
#[derive(Debug, Clone)]
pub enum Request {
    /// Of one transactional id.
    Operate {
        /// Which.
        id: Arc<str>,
        /// What.
        operation: Operation,
        /// An unused one, for who was told [`TransactionError::NeedsProducerId`].
        spare: Option<ProducerId>,
    },
    /// DescribeTransactions.
    Describe(Arc<str>),
    /// ListTransactions.
    List(Arc<ListFilter>),
    /// Wait for transactions whose markers are to be written; each is given out once.
    NextMarkers,
    /// All markers of this ending are committed.
    Marked(Arc<str>, Ticket),
}

/// Which transactional ids are listed; all that nothing is said against.
#[derive(Debug, Default)]
pub struct ListFilter {
    /// Those in these states.
    pub states: Option<Vec<TransactionState>>,
    /// Those of these producers.
    pub producers: Option<BTreeSet<ProducerId>>,
    /// Those whose transaction began more than so many milliseconds ago (KIP-994).
    pub older_than_ms: Option<i64>,
}

/// What it answers where it does not refuse.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    /// To [`Operation::Init`] and [`Operation::End`]: who the producer is from now on.
    Producer(Producer),
    /// To [`Operation::Add`]: which of the partitions are in the transaction, and when that was so.
    Added(Vec<bool>, Ticket),
    /// To [`Request::Describe`].
    Described(Transaction),
    /// To [`Request::List`].
    Listed(Vec<(Arc<str>, ProducerId, TransactionState)>),
    /// To [`Request::NextMarkers`]; none to [`Request::Marked`].
    Markers(Vec<Ending>),
}

/// A transaction whose end is decided and committed.
#[derive(Debug, Clone, PartialEq)]
pub struct Ending {
    /// Its transactional id.
    pub id: Arc<str>,
    /// What is to stand in its partitions.
    pub marker: EndMarker,
    /// When that was decided.
    pub ticket: Ticket,
    /// Its partitions.
    pub partitions: Vec<TopicPartition>,
}

/// Why it refuses. Nothing has changed, unless it is not the coordinator any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionError {
    /// Another broker coordinates.
    NotCoordinator,
    /// Its log takes nothing at present.
    NotAvailable,
    /// It still reads its log.
    Loading,
    /// The last change of the id takes long.
    Concurrent,
    /// The id is not known, or has another producer id.
    InvalidMapping,
    /// The id has another epoch.
    Fenced,
    /// There is no such transaction, or it has ended otherwise.
    InvalidState,
    /// The id is not known.
    NotFound,
    /// There is no memory for another id or more partitions, or their record is too large.
    NoRoom,
    /// It has to be asked again with an unused producer id.
    NeedsProducerId,
}
