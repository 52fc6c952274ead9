//! Builds a new leader's table from the log and from the exclusive queues and unlogged subscriptions that the brokers report.
//!
//! A change is answered only after its owner's broker has applied it, so the reports have every answered change. A report can
//! conflict with the log or another report only through a deletion that its broker has missed. The newer entry wins.

use std::ops::Bound::{Excluded, Unbounded};

use queue_types::{GatewayId, QueueId, QueueRef, StoreId, TableVersion};
use serde::{Deserialize, Serialize};

use super::Term;
use crate::mqtt::SubscriptionKey;
use crate::mutant::{Mutant, planted};
use crate::record::Slice;
use crate::{Binding, Destination, Name, OwnedRoute, Owner, Queue, Record, RouteId, RoutingTable};

/// Each leader epoch has this many bits of versions.
const EPOCH_SHIFT: u32 = 40;

/// The connection in a cursor that stands for a subscription. Such a cursor has the filter as its binding key.
const SUBSCRIBER: u64 = u64::MAX;

/// The last record of a report: a queue, one of its bindings, or a subscription.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cursor((Owner, QueueId), Option<Binding>);

impl Cursor {
    fn at(key: &SubscriptionKey) -> Option<Self> {
        let owner = Owner { gateway: key.gateway()?, connection: SUBSCRIBER };
        let binding =
            Binding { key: key.filter.clone(), ..Binding::before(&Destination::Queue(Name::default())) };
        Some(Self((owner, key.subscriber.id), Some(binding)))
    }

    fn subscription(&self) -> Option<SubscriptionKey> {
        let Self((Owner { gateway, connection: SUBSCRIBER }, id), Some(binding)) = self else { return None };
        let subscriber = QueueRef { store: StoreId::Local(*gateway), id: *id };
        Some(SubscriptionKey { subscriber, filter: binding.key.clone() })
    }
}

/// Some of a broker's exclusive queues, each followed by its bindings. Its unlogged subscriptions come last.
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
        let first =
            SubscriptionKey::of_gateway(GatewayId { node, incarnation: 0, shard: 0 }, Name::default());
        let next = match after.and_then(Cursor::subscription) {
            Some(key) => fill_subscriptions(&mut slice, table, node, key),
            None => fill(&mut slice, table, node, after)
                .or_else(|| fill_subscriptions(&mut slice, table, node, first)),
        };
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
            Record::Subscription(_) => true,
            other => OwnedRoute::of(other).is_some_and(|route| {
                let owner = table.vhost(&route.vhost).and_then(|host| host.connection_of(&route.id));
                owner.is_some_and(|owner| owner.gateway.node == self.node)
            }),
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
            let owned = table.vhost(&queue.vhost)?.owned_route(&RouteId::DeadLetters(queue.name.clone()));
            owned.into_iter().for_each(|route| slice.push(route.record()));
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
            route.owned.iter().for_each(|route| slice.push(route.record()));
            if slice.is_full() {
                return Some(Cursor(key, Some(route.binding.clone())));
            }
        }
    }
    None
}

fn fill_subscriptions(
    slice: &mut Slice,
    table: &RoutingTable,
    node: i32,
    after: SubscriptionKey,
) -> Option<Cursor> {
    for subscription in
        table.mqtt.after(after).take_while(|it| it.key.gateway().is_some_and(|it| it.node == node))
    {
        slice.push(Record::Subscription(subscription.clone().into()));
        if slice.is_full() {
            return Cursor::at(&subscription.key);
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
