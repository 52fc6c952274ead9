//! Brokers with their cores and disks, and the metadata quorum.

use std::collections::BTreeMap;

use client::cluster::{ReplicaCounts, count_replicas};
use net::protocol::describe_cluster::DescribeClusterBroker;
use serde_json::{Value, json};

use crate::overview::load;
use crate::statistics::{Core, Disk, Figures, NodeStatus, View};
use crate::{Call, Error, Reply, Result};

struct Row<'a> {
    broker: &'a DescribeClusterBroker,
    counts: ReplicaCounts,
    figures: Figures,
}

impl<'a> Row<'a> {
    fn new(view: &View, counts: &BTreeMap<i32, ReplicaCounts>, broker: &'a DescribeClusterBroker) -> Self {
        let figures = view.status(broker.broker_id).map(NodeStatus::figures).unwrap_or_default();
        Self { broker, counts: counts.get(&broker.broker_id).copied().unwrap_or_default(), figures }
    }

    fn to_json(&self, view: &View) -> Value {
        let id = self.broker.broker_id;
        let status = view.status(id);
        json!({
            "id": id,
            "address": address(self.broker),
            "rack": self.broker.rack,
            "state": state(view, self.broker),
            "draining": view.seen.reports.get(&id).is_some_and(|it| it.is_draining),
            "controller": view.seen.quorum.leader_id == id,
            "leads": self.counts.leads,
            "replicas": self.counts.replicas,
            "in_sync": self.counts.in_sync,
            "version": status.map(|it| &it.version),
            "uptime_s": status.map(|it| it.uptime_s),
            "load": status.map(|_| load(&self.figures)),
            "core_cpu": Vec::from_iter(status.iter().flat_map(|it| &it.cores).map(|core| core.figures.cpu)),
        })
    }
}

fn address(broker: &DescribeClusterBroker) -> String {
    match broker.host.contains(':') {
        true => format!("[{}]:{}", broker.host, broker.port),
        false => format!("{}:{}", broker.host, broker.port),
    }
}

pub(super) fn state(view: &View, broker: &DescribeClusterBroker) -> &'static str {
    if !broker.is_fenced && view.is_unresponsive(broker.broker_id) {
        "unresponsive"
    } else {
        view.seen.state_of(broker)
    }
}

/// The broker that the path names.
pub(super) fn named<'a>(call: &Call<'_>, view: &'a View) -> Result<&'a DescribeClusterBroker> {
    view.seen.broker(call.parse("ID")?.unwrap_or(-1)).map_err(Error::not_found)
}

fn counts(view: &View) -> BTreeMap<i32, ReplicaCounts> {
    count_replicas(view.seen.all_partitions().map(|(_, partition)| partition))
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let (view, listing) = (super::view(call)?, call.listing()?);
    let (counts, brokers) = (counts(&view), view.seen.cluster.brokers.iter());
    let matching = brokers.filter(|it| {
        listing.matches(&format!(
            "broker {} {} {}",
            it.broker_id,
            address(it),
            it.rack.as_deref().unwrap_or("")
        ))
    });
    let mut rows = Vec::from_iter(matching.map(|broker| Row::new(&view, &counts, broker)));
    listing.sort_by(
        &mut rows,
        &[
            ("id", |a, b| a.broker.broker_id.cmp(&b.broker.broker_id)),
            ("leads", |a, b| a.counts.leads.cmp(&b.counts.leads)),
            ("replicas", |a, b| a.counts.replicas.cmp(&b.counts.replicas)),
            ("bytes_in", |a, b| a.figures.bytes_in.total_cmp(&b.figures.bytes_in)),
            ("bytes_out", |a, b| a.figures.bytes_out.total_cmp(&b.figures.bytes_out)),
            ("cpu", |a, b| a.figures.cpu.total_cmp(&b.figures.cpu)),
            ("disk_used", |a, b| a.figures.disk_used.total_cmp(&b.figures.disk_used)),
        ],
    )?;
    Reply::json(&listing.page(rows).map(|row| row.to_json(&view)))
}

pub(super) fn show(call: &Call<'_>) -> Result<Reply> {
    let view = super::view(call)?;
    let broker = named(call, &view)?;
    let (id, mut reply) = (broker.broker_id, Row::new(&view, &counts(&view), broker).to_json(&view));
    reply["cores"] = view.status(id).iter().flat_map(|it| &it.cores).enumerate().map(core).collect();
    reply["disks"] = view.status(id).iter().flat_map(|it| &it.disks).map(disk).collect();
    reply["error"] =
        json!(view.statuses.get(&id).and_then(|it| it.as_ref().err()).map(|error| &error.reason));
    reply["hides_topics"] = json!(view.hides_topics);
    reply["leaving"] = json!(view.moves.values().filter(|it| it.removing_replicas.contains(&id)).count());
    let led = view.seen.all_partitions().filter(|(_, partition)| partition.leader_id == id);
    reply["irreplaceable"] = json!(led.filter(|(_, partition)| !view.seen.has_successor(partition)).count());
    Reply::json(&reply)
}

fn core((index, core): (usize, &Core)) -> Value {
    json!({
        "core": index,
        "load": load(&core.figures),
        "logs": core.logs,
        "connections": core.connections,
        "memory_bytes": core.memory_bytes,
        "memory_budget_bytes": core.memory_budget_bytes,
    })
}

fn disk(disk: &Disk) -> Value {
    json!({
        "path": disk.path,
        "logs": disk.logs,
        "total_bytes": disk.total_bytes,
        "available_bytes": disk.available_bytes,
        "full": disk.is_full,
        "failure": disk.failure,
        "bytes_written": disk.load.bytes_written,
        "writes": disk.load.writes,
        "fsync_p99_ms": disk.load.fsync.quantile_ms(0.99),
    })
}

pub(super) fn quorum(call: &Call<'_>) -> Result<Reply> {
    let mut view = super::view(call)?;
    view.ask_dedicated_controller(call);
    let members = view.seen.quorum_members().map(|it| {
        let responds = view.statuses.contains_key(&it.node).then(|| !view.is_unresponsive(it.node));
        json!({"node": it.node, "role": it.role, "log_end": it.log_end, "lag": it.lag, "responds": responds})
    });
    let quorum = &view.seen.quorum;
    Reply::json(&json!({
        "leader": Some(quorum.leader_id).filter(|id| *id >= 0),
        "epoch": quorum.leader_epoch,
        "members": Vec::from_iter(members),
    }))
}
