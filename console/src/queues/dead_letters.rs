//! Dead-letter queues. Nothing marks a queue as one, so they are found by following the other queues' dead-letter settings.

use std::collections::{BTreeMap, BTreeSet};

use queue_types::{QueueId, TableView};
use serde_json::json;
use topology::{Destination, Name, RoutingTable, Vhost};

use super::depths::Row;
use super::routing::queue_at;
use super::{View, is_in_scope};
use crate::{Call, Reply, Result};

/// Each dead-letter queue lists this many of its sources.
const NAMES_MAX: usize = 3;
/// The search ends after following this many bindings.
const STEPS_MAX: usize = 2_000_000;

#[derive(Default)]
struct Sources {
    count: usize,
    names: Vec<Name>,
}

/// The queues that a message with any key can reach from an exchange, and the steps that it took to find them.
fn reachable(vhost: &Vhost, first: &str) -> (BTreeSet<QueueId>, usize) {
    let (mut pending, mut seen, mut queues, mut steps) =
        (Vec::from_iter(vhost.exchange(first)), BTreeSet::new(), BTreeSet::new(), 0);
    while let Some(exchange) = pending.pop() {
        if !seen.insert(&exchange.name) {
            continue;
        }
        pending.extend(vhost.alternate_of(exchange));
        for binding in vhost.bindings_from(&exchange.name) {
            steps += 1;
            match &binding.destination {
                Destination::Queue(name) => queues.extend(vhost.queue(name).map(|queue| queue.id)),
                Destination::Exchange(name) => pending.extend(vhost.exchange(name)),
            }
        }
    }
    (queues, steps)
}

fn destinations(
    table: &RoutingTable,
    vhost: &Vhost,
    exchange: &str,
    key: Option<&str>,
) -> (BTreeSet<QueueId>, usize) {
    let ignores_key = vhost.exchange(exchange).is_some_and(|it| it.spec.kind == "headers");
    let Some(key) = key.filter(|_| !ignores_key) else { return reachable(vhost, exchange) };
    let (hops, targets) = table.trace(&vhost.name, exchange, key, TableView::default()).unwrap_or_default();
    (targets.iter().filter_map(|target| Some(queue_at(table, target)?.id)).collect(), hops.len())
}

fn sources_by_queue(table: &RoutingTable, rows: &[Row]) -> BTreeMap<QueueId, Sources> {
    let mut routes = BTreeMap::<_, Vec<&Name>>::new();
    for Row { queue, .. } in rows {
        if let Some(route) = table.queue_info(queue).settings.dead_letter.clone() {
            routes.entry((&queue.vhost, route.exchange, route.routing_key)).or_default().push(&queue.name);
        }
    }
    let (mut found, mut spent) = (BTreeMap::<_, Sources>::new(), 0);
    for ((vhost, exchange, key), names) in routes {
        let Some(vhost) = table.vhost(vhost).filter(|_| spent < STEPS_MAX) else { continue };
        let (queues, steps) = destinations(table, vhost, &exchange, key.as_deref());
        spent += steps;
        for queue in queues {
            let sources = found.entry(queue).or_default();
            sources.count += names.len();
            sources.names.extend(names.iter().copied().take(NAMES_MAX - sources.names.len()).cloned());
        }
    }
    found
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let view = View::of(call)?;
    let census = view.census()?;
    let found =
        view.survey("dead letters", view.queue_count(), || Ok(sources_by_queue(view.table(), &census.rows)))?;
    let rows = census
        .rows
        .iter()
        .filter(|row| is_in_scope(call, &row.queue.vhost) && found.contains_key(&row.queue.id));
    Reply::json(&view.page_of(rows.collect())?.map(|row| {
        let (mut json, sources) = (row.to_json(), found.get(&row.queue.id));
        json["sources"] = json!(sources.map_or(&[][..], |it| &it.names));
        json["source_count"] = json!(sources.map_or(0, |it| it.count));
        json
    }))
}
