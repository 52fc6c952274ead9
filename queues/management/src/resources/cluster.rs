//! The overview, the brokers and the feature flags.

use serde_json::{Value as Json, json};

use super::{connections, exchanges, queues};
use crate::call::Call;
use crate::json::merge;
use crate::reply::{self, Reply};
use crate::{Error, Need, NodeState, Result};

/// Tools choose their features by this version.
pub(crate) const RABBITMQ_VERSION: &str = "4.2.0";
const EXCHANGE_TYPES: [&str; 6] =
    ["direct", "fanout", "headers", "topic", "x-consistent-hash", "x-delayed-message"];
const FEATURE_FLAGS: [(&str, &str); 5] = [
    ("detailed_queues_endpoint", "Queue statistics at /api/queues/detailed"),
    ("implicit_default_bindings", "Every queue is bound to the default exchange"),
    ("quorum_queue", "Quorum queues"),
    ("stream_queue", "Stream queues"),
    ("virtual_host_metadata", "Descriptions and tags on virtual hosts"),
];
/// Features that RabbitMQ has deprecated, and whether clients can use them here.
const DEPRECATED_FEATURES: [(&str, &str, bool); 4] = [
    ("classic_queue_mirroring", "The policy keys ha-*", false),
    ("global_qos", "One prefetch limit for all consumers of a channel", true),
    ("ram_node_type", "Nodes that keep their metadata only in memory", false),
    TRANSIENT_QUEUES,
];
const TRANSIENT_QUEUES: (&str, &str, bool) =
    ("transient_nonexcl_queues", "Queues that are neither durable nor exclusive", true);

pub(crate) fn node_name(id: i32) -> String {
    format!("millrace@{id}")
}

pub(crate) fn product() -> Json {
    json!({"product_name": "Millrace", "product_version": env!("CARGO_PKG_VERSION"), "rabbitmq_version": RABBITMQ_VERSION})
}

/// Fields that typed clients such as rabbitmqadmin require, and that this API does not measure.
fn unmeasured(names: &[&str]) -> Json {
    names.iter().map(|&name| (name, 0)).collect()
}

pub(crate) fn overview(call: &Call<'_>) -> Result<Reply> {
    let (context, vhosts) = (call.context(), call.vhosts()?);
    let nodes = if context.is_monitor { call.session.nodes(false)? } else { Vec::new() };
    let sum = |field: fn(&NodeState) -> u64| nodes.iter().map(field).sum::<u64>();
    let (open, opened) = (sum(|node| node.connections), sum(|node| node.connections_opened));
    let clients = match context.is_monitor {
        true => {
            json!({"connections": open, "channels": sum(|node| node.channels), "consumers": sum(|node| node.consumers)})
        }
        false => connections::totals(call)?,
    };
    let queues = queues::visible(call, &vhosts)?;
    let figures = queues::totals(call, &queues)?;
    let objects = json!({"queues": queues.len(), "exchanges": exchanges::visible(call, &vhosts)?.len()});
    let churn = merge(
        json!({"connection_created": opened, "connection_closed": opened.saturating_sub(open)}),
        unmeasured(&[
            "channel_created",
            "channel_closed",
            "queue_declared",
            "queue_created",
            "queue_deleted",
        ]),
    );
    let (mut listeners, mut contexts) = (Vec::new(), Vec::new());
    for node in &nodes {
        let name = node_name(node.id);
        for (protocol, host, port) in &node.listeners {
            listeners.push(json!({"node": name, "protocol": protocol, "ip_address": host, "port": port}));
            if protocol.starts_with("http") {
                contexts.push(json!({"node": name, "description": "Management API", "path": "/", "port": port.to_string()}));
            }
        }
    }
    let overview = json!({
        "cluster_name": call.session.cluster_name()?, "node": node_name(context.node), "listeners": listeners, "contexts": contexts,
        "management_version": RABBITMQ_VERSION, "erlang_version": "", "erlang_full_version": "",
        "rates_mode": "basic", "disable_stats": false, "statistics_db_event_queue": 0, "default_queue_type": "classic",
        "exchange_types": EXCHANGE_TYPES.map(|name| json!({"name": name, "description": name, "enabled": true})),
        "object_totals": merge(clients, objects), "churn_rates": churn,
        "queue_totals": figures.gauges(), "message_stats": figures.counters(),
    });
    call.respond(merge(overview, product()))
}

pub(crate) fn version(call: &Call<'_>) -> Result<Reply> {
    call.respond(json!(RABBITMQ_VERSION))
}

pub(crate) fn name(call: &Call<'_>) -> Result<Reply> {
    call.respond(json!({"name": call.session.cluster_name()?}))
}

fn render_node(node: &NodeState) -> Json {
    let json = json!({
        "name": node_name(node.id), "type": "disc", "running": node.is_running, "being_drained": node.is_leaving,
        "uptime": node.uptime_ms, "processors": node.shards, "sockets_used": node.connections,
        "mem_used": node.memory_used, "mem_limit": node.memory_limit,
        "mem_alarm": node.memory_used > node.memory_limit, "disk_free_alarm": node.is_disk_full,
        "partitions": [], "applications": [], "rates_mode": "basic", "os_pid": "0",
        "enabled_plugins": ["rabbitmq_consistent_hash_exchange", "rabbitmq_delayed_message_exchange", "rabbitmq_management"],
    });
    merge(json, unmeasured(&["run_queue", "fd_total", "proc_total", "disk_free_limit"]))
}

fn render_nodes(call: &Call<'_>, nodes: &[NodeState]) -> Result<Vec<Json>> {
    let running = nodes.iter().filter(|node| node.is_running).map(|node| node.id).collect();
    let mut resources = call.session.node_resources(running)?.into_iter();
    let render = |node: &NodeState| {
        let figures = if node.is_running { resources.next() } else { None };
        merge(render_node(node), json!(figures.unwrap_or_default()))
    };
    Ok(nodes.iter().map(render).collect())
}

pub(crate) fn nodes(call: &Call<'_>) -> Result<Reply> {
    call.require_sight(Need::Monitor)?;
    call.list_in_batches(call.session.nodes(false)?, |node| node_name(node.id).into(), &|nodes| {
        render_nodes(call, nodes)
    })
}

/// The broker that the path names, or else this one.
pub(crate) fn selected_node(call: &Call<'_>, name: Option<&str>) -> Result<NodeState> {
    let mut nodes = call.session.nodes(name.is_none())?.into_iter();
    nodes.find(|node| name.is_none_or(|name| name == node_name(node.id))).ok_or_else(Error::not_found)
}

pub(crate) fn node(call: &Call<'_>) -> Result<Reply> {
    call.require_sight(Need::Monitor)?;
    call.respond(render_nodes(call, &[selected_node(call, call.parameter("NAME"))?])?.remove(0))
}

pub(crate) fn feature_flags(call: &Call<'_>) -> Result<Reply> {
    let render = |(name, description): &(&str, &str)| {
        json!({
            "name": name, "desc": description, "state": "enabled", "stability": "required",
            "provided_by": "millrace", "doc_url": "",
        })
    };
    call.list(FEATURE_FLAGS.to_vec(), |flag| flag.0.into(), render)
}

/// All known flags are always enabled.
pub(crate) fn enable_feature_flag(call: &Call<'_>) -> Result<Reply> {
    call.session.require(Need::Administrator)?;
    let is_known = FEATURE_FLAGS.iter().any(|(name, _)| call.parameter("NAME") == Some(name));
    is_known.then(reply::no_content).ok_or_else(|| Error::bad_request("unsupported"))
}

pub(crate) fn deprecated_features(call: &Call<'_>) -> Result<Reply> {
    list_deprecated(call, DEPRECATED_FEATURES.to_vec())
}

/// Only the use of transient queues is detected.
pub(crate) fn used_deprecated_features(call: &Call<'_>) -> Result<Reply> {
    let queues = queues::visible(call, &call.vhosts()?)?;
    let is_used = queues.iter().any(|queue| !queue.spec.durable && !queue.spec.exclusive);
    list_deprecated(call, if is_used { vec![TRANSIENT_QUEUES] } else { Vec::new() })
}

fn list_deprecated(call: &Call<'_>, features: Vec<(&str, &str, bool)>) -> Result<Reply> {
    let render = |&(name, description, works): &(&str, &str, bool)| {
        let (state, phase) =
            if works { ("permitted", "permitted_by_default") } else { ("denied", "removed") };
        json!({
            "name": name, "desc": description, "state": state, "deprecation_phase": phase,
            "provided_by": "millrace", "doc_url": "",
        })
    };
    call.list(features, |feature| feature.0.into(), render)
}
