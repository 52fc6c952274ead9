//! The list of partitions, and the map of topics and brokers.

use client::cluster::{count_replicas, is_degraded};
use net::protocol::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use serde_json::{Value, json};

use crate::statistics::{self, View};
use crate::{Call, Error, Reply, Result};

/// The brokers in one response of the map.
const COLUMNS_MAX: usize = 12;
/// A topic with more partitions has only counts in the map.
const DRAWN_MAX: usize = 64;

type Row<'a> = (&'a str, &'a MetadataResponsePartition);

fn key((topic, partition): &Row<'_>) -> (String, i32) {
    ((*topic).to_owned(), partition.partition_index)
}

/// What each replica of a partition is doing, in the order of preference.
fn roles(view: &View, row: &Row<'_>) -> Value {
    let (partition, moving) = (row.1, view.moves.get(&key(row)));
    let role = |node: &i32| match moving {
        _ if partition.offline_replicas.contains(node) || view.is_unresponsive(*node) => "offline",
        _ if partition.leader_id == *node => "leader",
        _ if partition.isr_nodes.contains(node) => "follower",
        Some(moving) if moving.adding_replicas.contains(node) => "adding",
        _ => "out_of_sync",
    };
    partition.replica_nodes.iter().map(|node| json!({"broker": node, "role": role(node)})).collect()
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let (view, listing) = (super::view(call)?, call.listing()?);
    let (topic, broker) = (call.optional("topic"), call.parse::<i32>("broker")?);
    let is_shown: fn(&View, &Row<'_>) -> bool = match call.optional("show").unwrap_or("all") {
        "all" => |_, _| true,
        "under_replicated" => |view, (topic, it)| is_degraded(topic, it, &view.moves),
        "no_leader" => |_, (_, it)| it.leader_id < 0,
        "not_preferred" => |_, (_, it)| it.replica_nodes.first() != Some(&it.leader_id),
        "single_copy" => |_, (_, it)| it.replica_nodes.len() == 1,
        _ => {
            return Err(Error::bad_request(
                "show must be all, under_replicated, no_leader, not_preferred or single_copy",
            ));
        }
    };
    let rows = topics(&view)
        .filter(|(name, _)| topic.is_none_or(|topic| topic == *name) && listing.matches(name))
        .flat_map(|(name, topic)| topic.partitions.iter().map(move |partition| (name, partition)))
        .filter(|row| broker.is_none_or(|id| row.1.replica_nodes.contains(&id)) && is_shown(&view, row));
    let page = listing.page(rows.collect());
    let replicas = statistics::replicas(call, page.items.iter().map(key))?;
    Reply::json(&page.map(|row| {
        let traffic = replicas.get(&key(&row)).and_then(statistics::partition_row).map(|it| it.traffic);
        json!({
            "topic": row.0,
            "partition": row.1.partition_index,
            "leader": Some(row.1.leader_id).filter(|id| *id >= 0),
            "replicas": roles(&view, &row),
            "moving": view.moves.contains_key(&key(&row)),
            "bytes": traffic.map(|it| it.bytes),
            "bytes_in": traffic.map(|it| it.bytes_in),
            "bytes_out": traffic.map(|it| it.bytes_out),
        })
    }))
}

/// The topics by name, internal ones last.
fn topics(view: &View) -> impl Iterator<Item = (&str, &MetadataResponseTopic)> {
    let some = |is_internal| view.seen.topics.iter().filter(move |topic| topic.is_internal == is_internal);
    some(false).chain(some(true)).map(|topic| (topic.name.as_deref().unwrap_or_default(), topic))
}

pub(super) fn map(call: &Call<'_>) -> Result<Reply> {
    let (view, listing) = (super::view(call)?, call.listing()?);
    let first = call.parse("first_broker")?.unwrap_or(0);
    let mut later = view.seen.cluster.brokers.iter().filter(|broker| broker.broker_id >= first);
    let columns = Vec::from_iter(later.by_ref().take(COLUMNS_MAX));
    let page = listing.page(topics(&view).filter(|(name, _)| listing.matches(name)).collect()).map(|(name, topic)| {
        let counts = count_replicas(&topic.partitions);
        let counts = columns.iter().map(|broker| {
            let count = counts.get(&broker.broker_id).copied().unwrap_or_default();
            json!({"broker": broker.broker_id, "leads": count.leads, "replicas": count.replicas, "in_sync": count.in_sync})
        });
        let drawn = topic.partitions.iter().map(|partition| roles(&view, &(name, partition)));
        json!({
            "topic": name,
            "partitions": topic.partitions.len(),
            "counts": Vec::from_iter(counts),
            "replicas": (topic.partitions.len() <= DRAWN_MAX).then(|| Vec::from_iter(drawn)),
        })
    });
    let mut reply = json!(page);
    reply["brokers"] = columns
        .iter()
        .map(|it| json!({"id": it.broker_id, "rack": it.rack, "state": super::brokers::state(&view, it)}))
        .collect();
    reply["next_broker"] = json!(later.next().map(|broker| broker.broker_id));
    Reply::json(&reply)
}
