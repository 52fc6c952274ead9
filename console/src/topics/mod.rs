//! The Topics screens: the list, a topic's partitions and settings, and changes to topics.

mod changes;
mod layout;
mod settings;

use net::protocol::metadata::MetadataResponsePartition;
use serde::Serialize;
use serde_json::json;

use crate::groups::{GroupLag, lag_by_topic};
use crate::statistics::{self, TopicRow};
use crate::{Call, Reply, Result, Route, links};
pub(crate) use layout::Layout;

pub(crate) const ROUTES: &[Route] = &[
    Route::get("topics", list),
    Route::post("topics", changes::create),
    Route::get("topics/TOPIC", show),
    Route::delete("topics/TOPIC", changes::delete),
    Route::get("topics/TOPIC/partitions", partitions),
    Route::post("topics/TOPIC/partitions", changes::grow),
    Route::get("topics/TOPIC/groups", groups),
    Route::get("topics/TOPIC/settings", settings::list),
    Route::post("topics/TOPIC/settings", settings::alter),
    Route::post("topics/TOPIC/purge", changes::purge),
];

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    topic: TopicRow,
    link: Option<String>,
    groups: usize,
    slowest_group: Option<GroupLag>,
}

fn list(call: &Call<'_>) -> Result<Reply> {
    let (listing, internal) = (call.listing()?, call.flag("internal"));
    let mut rows = statistics::topics(call)?;
    rows.retain(|it| (internal || !it.internal) && listing.matches(&it.name));
    listing.sort_by(
        &mut rows,
        &[
            ("name", |a, b| a.name.cmp(&b.name)),
            ("partitions", |a, b| a.partitions.cmp(&b.partitions)),
            ("replication_factor", |a, b| a.replication_factor.cmp(&b.replication_factor)),
            ("health", |a, b| (b.offline, b.under_replicated).cmp(&(a.offline, a.under_replicated))),
            ("records", |a, b| a.traffic.records.cmp(&b.traffic.records)),
            ("bytes", |a, b| a.traffic.bytes.cmp(&b.traffic.bytes)),
            ("records_in", |a, b| a.traffic.records_in.total_cmp(&b.traffic.records_in)),
            ("bytes_in", |a, b| a.traffic.bytes_in.total_cmp(&b.traffic.bytes_in)),
            ("bytes_out", |a, b| a.traffic.bytes_out.total_cmp(&b.traffic.bytes_out)),
        ],
    )?;
    let page = listing.page(rows);
    // The list is still useful while no coordinator responds.
    let lags = lag_by_topic(call, &Vec::from_iter(page.items.iter().map(|it| &*it.name))).unwrap_or_default();
    let mirrors = links::mirrors(call);
    Reply::json(&page.map(|topic| {
        let link = mirrors.get(&topic.name).map(|it| it.link.clone());
        let groups = lags.get(&topic.name).map_or(&[][..], Vec::as_slice);
        Listed { link, groups: groups.len(), slowest_group: groups.first().cloned(), topic }
    }))
}

fn show(call: &Call<'_>) -> Result<Reply> {
    let name = call.text("TOPIC")?;
    let Some(row) = statistics::topics(call)?.into_iter().find(|it| it.name == name) else {
        // The broker decides whether the user may learn that the topic does not exist.
        Layout::of(call, name)?;
        return Err(client::Error::UnknownTopic(name.to_owned()).into());
    };
    let mut topic = json!(row);
    topic["settings"] = json!(settings::main(call, name));
    topic["link"] = json!(links::mirrors(call).get(name).map(|it| &it.link));
    Reply::json(&topic)
}

fn partitions(call: &Call<'_>) -> Result<Reply> {
    let (name, listing, only_unhealthy) = (call.text("TOPIC")?, call.listing()?, call.flag("unhealthy"));
    let layout = Layout::of(call, name)?;
    let is_wanted = |it: &&MetadataResponsePartition| {
        let is_unhealthy = it.leader_id < 0 || it.isr_nodes.len() < it.replica_nodes.len();
        (is_unhealthy || !only_unhealthy) && listing.matches(&it.partition_index.to_string())
    };
    let mut rows = Vec::from_iter(layout.partitions.iter().filter(is_wanted));
    listing.sort_by(
        &mut rows,
        &[
            ("partition", |a, b| a.partition_index.cmp(&b.partition_index)),
            ("leader", |a, b| a.leader_id.cmp(&b.leader_id)),
        ],
    )?;
    let page = listing.page(rows);
    let figures =
        statistics::partitions(call, name, &Vec::from_iter(page.items.iter().map(|it| it.partition_index)))?;
    Reply::json(&page.map(|it| {
        let figures = figures.get(&it.partition_index);
        json!({
            "partition": it.partition_index,
            "leader": layout.leader(it.partition_index),
            "replicas": it.replica_nodes,
            "in_sync": it.isr_nodes,
            "start": figures.map(|it| it.start),
            "end": figures.map(|it| it.end),
            "traffic": figures.map(|it| &it.traffic),
        })
    }))
}

fn groups(call: &Call<'_>) -> Result<Reply> {
    let (name, listing) = (call.text("TOPIC")?, call.listing()?);
    Layout::of(call, name)?;
    let mut rows = lag_by_topic(call, &[name])?.remove(name).unwrap_or_default();
    rows.retain(|it| listing.matches(&it.group));
    listing
        .sort_by(&mut rows, &[("group", |a, b| a.group.cmp(&b.group)), ("lag", |a, b| a.lag.cmp(&b.lag))])?;
    Reply::json(&listing.page(rows))
}
