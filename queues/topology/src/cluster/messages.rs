//! What brokers send each other about the topology. New variants go at the end.

use queue_types::{GatewayId, TableVersion};
use serde::{Deserialize, Serialize};

use super::{Cursor, Report};
use crate::record::Slice;
use crate::{Applied, Change, Error, Record, RoutingTable};

/// One leadership. Later terms compare as greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Term {
    /// The leader epoch of the partition.
    pub epoch: i32,
    /// Counts how often the leader has loaded the log.
    pub load: u64,
}

/// One registration of an unfenced broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// Its node id.
    pub node: i32,
    /// Its broker epoch.
    pub epoch: i64,
}

/// A call between brokers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Request {
    /// To the leader of `epoch`: make a change. `number` rises with every attempt of the gateway.
    Change { epoch: i32, gateway: GatewayId, number: u64, change: Change },
    /// To the leader of `epoch`: name the committed version, once the leader has the metadata up to `metadata_end`.
    CatchUp { epoch: i32, metadata_end: i64 },
    /// To a follower: ignore earlier leaders from now on, and report the next exclusive queues.
    Collect { term: Term, after: Option<Cursor> },
    /// To a follower: apply records.
    Push { term: Term, push: Push },
}

/// The response to a [`Request`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    /// The request cannot be served now, for this reason.
    Retry(String),
    /// The result of a change, and a version that all unfenced brokers have.
    Decided(Result<Applied, Error>, TableVersion),
    /// The committed version.
    Committed(TableVersion),
    /// Exclusive queues and their bindings.
    Collected(Report),
    /// The records are applied, on all shards.
    Accepted,
}

/// Committed records for a follower.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Push {
    /// One part of the whole table of `version`. Parts are numbered from 0.
    Snapshot { version: TableVersion, part: u64, records: Vec<Record> },
    /// The changes after version `after`, each ending with its version.
    Changes { after: TableVersion, records: Vec<Record> },
}

impl Push {
    /// The parts of a table's snapshot.
    pub fn snapshot(table: &RoutingTable) -> impl Iterator<Item = Self> {
        let (version, mut all) = (table.version(), Box::new(table.records()));
        (0..).map_while(move |part| {
            let records = Slice::take(&mut all).records;
            (!records.is_empty()).then_some(Self::Snapshot { version, part, records })
        })
    }
}
