//! The graph of exchanges and queues, and the way of a message through it.

use std::collections::BTreeSet;
use std::sync::Arc;

use management::Need;
use management::embedded::{properties_key, table_from_json, table_to_json};
use queue_types::{TableView, Target};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use topology::{Binding, Destination, Hop, Name, Queue, RoutingTable, Vhost};

use super::View;
use super::exchanges::{api_name, real_name};
use crate::{Call, Error, Reply, Result};

/// A trace lists this many steps and queues.
const LISTED_MAX: usize = 100;

/// A way from one exchange or queue to another.
struct Edge<'a> {
    kind: &'static str,
    from: Destination,
    to: Destination,
    binding: Option<&'a Binding>,
}

impl<'a> Edge<'a> {
    fn of(hop: Hop<'a>) -> Self {
        let exchange = |name: &Name| Destination::Exchange(name.clone());
        match hop {
            Hop::Binding(it) => Self {
                kind: "binding",
                from: exchange(&it.source),
                to: it.destination.clone(),
                binding: Some(it),
            },
            Hop::Alternate(from, to) => {
                Self { kind: "alternate", from: exchange(&from.name), to: exchange(&to.name), binding: None }
            }
        }
    }

    fn to_json(&self, vhost: &Vhost) -> Json {
        let node = |node: &Destination| match node {
            Destination::Queue(name) => {
                json!({"kind": "queue", "name": name, "exists": vhost.queue(name).is_some()})
            }
            Destination::Exchange(name) => {
                let kind = vhost.exchange(name).map(|it| &it.spec.kind);
                json!({"kind": "exchange", "name": api_name(name), "exists": kind.is_some(), "type": kind})
            }
        };
        json!({
            "kind": self.kind, "source": node(&self.from), "destination": node(&self.to), "id": self.binding.map(properties_key),
            "routing_key": self.binding.map(|it| &it.key), "arguments": self.binding.map(|it| table_to_json(&it.arguments)),
        })
    }
}

fn need(vhost: &Vhost, node: &Destination) -> Need {
    match node {
        Destination::Queue(name) => Need::Queue(vhost.name.clone(), name.clone()),
        Destination::Exchange(name) => Need::Exchange(vhost.name.clone(), name.clone()),
    }
}

pub(super) fn queue_at<'a>(table: &'a RoutingTable, target: &Target) -> Option<&'a Arc<Queue>> {
    match target {
        Target::Queue(queue) | Target::Delayed(queue, _) => table.queue_by_id(queue.id),
        Target::Topic(topic) => table.stream_of(topic),
        Target::Subscribers(_) => None,
    }
}

/// Where a queue sends its dead letters, or an exchange its unroutable messages.
fn fallback<'a>(table: &RoutingTable, vhost: &'a Vhost, node: Destination) -> Option<Edge<'a>> {
    let Destination::Queue(name) = &node else {
        let exchange = vhost.exchange(node.name())?;
        return Some(Edge::of(Hop::Alternate(exchange, vhost.alternate_of(exchange)?)));
    };
    let route = table.queue_info(vhost.queue(name)?).settings.dead_letter.clone()?;
    let to = match route.routing_key {
        Some(key) if route.exchange.is_empty() => Destination::Queue(key),
        _ => Destination::Exchange(route.exchange),
    };
    Some(Edge { kind: "dead-letter", from: node, to, binding: None })
}

pub(super) fn bindings(call: &Call<'_>) -> Result<Reply> {
    let (view, listing) = (View::of(call)?, call.listing()?);
    let vhost = view.vhost()?;
    let all = view.survey(&format!("bindings {}", vhost.name), vhost.binding_count(), || {
        let inbound = view.visible(vhost.bindings().cloned(), |it| need(vhost, &it.destination))?;
        view.visible(inbound, |it| need(vhost, &Destination::Exchange(it.source.clone())))
    })?;
    let exchange = call.optional("exchange").map(real_name);
    let queue = call.optional("queue").map(|name| Destination::Queue(name.into()));
    let focus = queue.or(exchange.map(|name| Destination::Exchange(name.into())));
    let mut rows = Vec::from_iter(all.iter().filter(|it| {
        (focus.as_ref().is_none_or(|node| *node == it.destination) || exchange == Some(&it.source))
            && [&it.source, it.destination.name(), &it.key].into_iter().any(|text| listing.matches(text))
    }));
    listing.sort_by(
        &mut rows,
        &[
            ("source", |a, b| a.source.cmp(&b.source)),
            ("destination", |a, b| a.destination.name().cmp(b.destination.name())),
            ("routing_key", |a, b| a.key.cmp(&b.key)),
        ],
    )?;
    let page = listing.page(rows).map(|binding| Edge::of(Hop::Binding(binding)));
    let nodes =
        BTreeSet::from_iter(page.items.iter().flat_map(|edge| [&edge.from, &edge.to]).cloned().chain(focus));
    let fallbacks = view
        .visible(nodes, |node| need(vhost, node))?
        .into_iter()
        .filter_map(|node| fallback(view.table(), vhost, node));
    let mut json = json!(page.map(|edge| edge.to_json(vhost)));
    json["fallbacks"] = view
        .visible(fallbacks, |edge| need(vhost, &edge.to))?
        .iter()
        .map(|edge| edge.to_json(vhost))
        .collect();
    Reply::json(&json)
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Probe {
    routing_key: String,
    headers: Map<String, Json>,
}

pub(super) fn trace(call: &Call<'_>) -> Result<Reply> {
    let (view, probe, exchange) = (View::of(call)?, call.json::<Probe>()?, real_name(call.text("name")?));
    let (vhost, mut encoded) = (view.vhost()?, Vec::new());
    view.require_sight(Need::Exchange(vhost.name.clone(), exchange.into()))?;
    if probe.routing_key.len() > u8::MAX.into() {
        return Err(Error::bad_request("a routing key has at most 255 bytes"));
    }
    table_from_json(&probe.headers.into())?.encode(&mut encoded);
    let headers = TableView::read(&mut &encoded[..]).map_err(Error::bad_request)?;
    let (hops, targets) = view
        .table()
        .trace(&vhost.name, exchange, &probe.routing_key, headers)
        .map_err(management::Error::from)?;

    let queues = targets.iter().filter_map(|target| Some(&queue_at(view.table(), target)?.name));
    let mut queues = view.visible(queues, |&name| Need::Queue(vhost.name.clone(), name.clone()))?;
    queues.sort_unstable();
    let edges = view.visible(hops.into_iter().map(Edge::of), |edge| need(vhost, &edge.to))?;
    let edges = view.visible(edges, |edge| need(vhost, &edge.from))?;
    let is_mqtt = |target: &Target| match target {
        Target::Queue(_) => !exchange.is_empty() && queue_at(view.table(), target).is_none(),
        other => matches!(other, Target::Subscribers(_)),
    };
    Reply::json(&json!({
        "routed": !targets.is_empty(), "mqtt": targets.iter().any(is_mqtt),
        "queue_count": queues.len(), "queues": queues[..queues.len().min(LISTED_MAX)],
        "steps": Json::from_iter(edges.iter().take(LISTED_MAX).map(|edge| edge.to_json(vhost))),
    }))
}
