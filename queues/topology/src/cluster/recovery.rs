//! Builds a new leader's table from the log and from the exclusive queues that the brokers report.
//!
//! A change is answered only after its owner's broker has applied it, so the reports have every answered change. A report can
//! conflict with the log or another report only through a deletion that its broker has missed. The newer entry wins.

use std::ops::Bound::{Excluded, Unbounded};

use queue_types::{GatewayId, QueueId, TableVersion};
use serde::{Deserialize, Serialize};

use super::Term;
use crate::mutant::{Mutant, planted};
use crate::record::Slice;
use crate::{Binding, Destination, Owner, Queue, Record, RoutingTable};

/// Each leader epoch has this many bits of versions.
const EPOCH_SHIFT: u32 = 40;

/// The last record of a report: a queue, or one of its bindings.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cursor((Owner, QueueId), Option<Binding>);

/// Some of a broker's exclusive queues, each followed by its bindings.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    node: i32,
    version: TableVersion,
    records: Vec<Record>,
    /// Where the next report starts, unless this is the last.
    pub next: Option<Cursor>,
}

impl Report {
    pub(super) fn new(table: &RoutingTable, node: i32, after: Option<&Cursor>) -> Self {
        let mut slice = Slice::default();
        let next = fill(&mut slice, table, node, after);
        Self { node, version: table.version(), records: slice.records, next }
    }

    /// Whether a reported record still fits into `table`.
    fn is_current(&self, record: &Record, table: &RoutingTable) -> bool {
        match record {
            Record::Queue(queue) => table.vhost(&queue.vhost).is_some_and(|host| {
                host.queue(&queue.name).is_none_or(|other| other.owner.is_some() && other.id < queue.id)
            }),
            Record::Binding { vhost, binding } => table.vhost(vhost).is_some_and(|host| {
                host.owner_of(binding).is_some_and(|owner| owner.gateway.node == self.node)
                    && host.exchange(&binding.source).is_some_and(|source| source.created < self.version)
            }),
            _ => false,
        }
    }
}

/// Add the records that follow `after` until the slice is full, and then return its end.
fn fill(slice: &mut Slice, table: &RoutingTable, node: i32, after: Option<&Cursor>) -> Option<Cursor> {
    let first = (Owner { gateway: GatewayId { node, incarnation: 0, shard: 0 }, connection: 0 }, QueueId(0));
    let owned = table.exclusive.range(after.map_or(first, |cursor| cursor.0)..);
    for &key in owned.take_while(|(owner, _)| owner.gateway.node == node) {
        let queue = table.queue_by_id(key.1)?;
        let resumed = after.filter(|cursor| cursor.0 == key);
        if resumed.is_none() {
            slice.push(Record::Queue(Queue::clone(queue)));
            if slice.is_full() {
                return Some(Cursor(key, None));
            }
        }
        let destination = Destination::Queue(queue.name.clone());
        let start =
            resumed.and_then(|cursor| cursor.1.clone()).unwrap_or_else(|| Binding::before(&destination));
        let routes = table.vhost(&queue.vhost)?.routes.range::<Binding, _>((Excluded(start), Unbounded));
        for route in routes.take_while(|route| route.binding.destination == destination) {
            slice.push(Record::Binding { vhost: queue.vhost.clone(), binding: route.binding.clone() });
            if slice.is_full() {
                return Some(Cursor(key, Some(route.binding.clone())));
            }
        }
    }
    None
}

/// The first table of a term, from the replayed log and the reports of all unfenced brokers, in the order in which each sent them.
///
/// Its version exceeds all that earlier epochs have used, logged or not. `used` is the last version of an earlier load in this epoch.
#[must_use]
pub fn recover(mut table: RoutingTable, reports: &[Report], term: Term, used: TableVersion) -> RoutingTable {
    for report in reports.iter().filter(|_| !planted(Mutant::ForgetsExclusiveQueues)) {
        for record in &report.records {
            if report.is_current(record, &table) {
                table.apply(record.clone());
            }
        }
    }
    let epoch = if planted(Mutant::ReusesVersions) { 0 } else { u64::try_from(term.epoch).unwrap_or(0) };
    let known = reports.iter().map(|report| report.version).fold(table.version().max(used), Ord::max);
    table.restart_at(TableVersion(known.0.max(epoch << EPOCH_SHIFT) + 1));
    table
}
