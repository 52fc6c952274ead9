//! Queues.

use std::sync::Arc;

use queue_types::{QueueKind, Target};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use topology::{Change, Name, Naming, PolicyKind, Queue, QueueSpec, RoutingTable, Vhost};

use super::cluster::node_name;
use super::connections;
use crate::call::Call;
use crate::input::{self, Fields, Loose};
use crate::json::{merge, table};
use crate::listing::{BATCH, Columns};
use crate::rates::{self, Figures};
use crate::reply::{self, Reply};
use crate::{Consumption, Error, Need, QueueState, Removal, Result};

/// It needs a read of a message, so plain lists leave it out, as in RabbitMQ.
const HEAD_TIMESTAMP: &str = "head_message_timestamp";

#[derive(Deserialize)]
pub(crate) struct QueueInput {
    pub(crate) durable: Loose<bool>,
    auto_delete: Loose<bool>,
    exclusive: Loose<bool>,
    pub(crate) arguments: Fields,
}

impl QueueInput {
    pub(crate) fn into_change(self, vhost: Name, name: &str) -> Result<Change> {
        if name.is_empty() || self.exclusive.0 == Some(true) {
            return Err(Error::bad_request("exclusive and server-named queues need an AMQP connection"));
        }
        let spec = QueueSpec {
            durable: self.durable.0.unwrap_or(false),
            exclusive: false,
            auto_delete: self.auto_delete.0.unwrap_or(false),
            arguments: self.arguments.into_settings(),
        };
        Ok(Change::DeclareQueue {
            vhost,
            name: input::short("the queue name", name)?,
            spec,
            by: None,
            naming: Naming::Client,
        })
    }
}

/// A value of `x-queue-type`.
#[must_use]
pub const fn type_name(queue: &Queue) -> &'static str {
    match queue.kind {
        QueueKind::Quorum => "quorum",
        QueueKind::Stream => "stream",
        QueueKind::Classic | QueueKind::Hidden => "classic",
    }
}

pub(crate) fn definition(queue: &Queue) -> Json {
    json!({
        "vhost": queue.vhost, "name": queue.name, "durable": queue.spec.durable, "auto_delete": queue.spec.auto_delete,
        "arguments": merge(table(&queue.spec.arguments), json!({"x-queue-type": type_name(queue)})),
    })
}

fn settings(routing: &RoutingTable, queue: &Queue) -> Json {
    let mut json =
        merge(definition(queue), json!({"type": type_name(queue), "exclusive": queue.spec.exclusive}));
    if let Some(vhost) = routing.vhost(&queue.vhost) {
        for (field, kind) in [("policy", PolicyKind::User), ("operator_policy", PolicyKind::Operator)] {
            json[field] = json!(vhost.queue_policy(kind, queue).map(|policy| &policy.name));
        }
        json["effective_policy_definition"] = table(&vhost.effective_policy(queue));
    }
    if queue.kind == QueueKind::Quorum {
        json["delivery_limit"] =
            routing.queue_info(queue).settings.delivery_limit.map_or(json!("unlimited"), Json::from);
    }
    json
}

/// A queue whose leader did not respond has no counts, so that it is not mistaken for an empty one.
fn status(state: &QueueState, figures: Figures) -> Json {
    let names = |nodes: &[i32]| nodes.iter().copied().map(node_name).collect::<Json>();
    let place = json!({
        "node": state.leader.or(state.replicas.first().copied()).map(node_name), "leader": state.leader.map(node_name),
        "members": names(&state.replicas), "online": names(&state.in_sync),
        "state": if state.stats.is_some() { "running" } else { "down" },
    });
    let Some(stats) = state.stats else { return place };
    let counts = json!({
        "consumers": stats.consumers, "messages_delayed": stats.delayed, "messages_dlx": stats.outbox,
        "message_bytes": stats.ready_bytes + stats.unacked_bytes,
        "message_bytes_ready": stats.ready_bytes, "message_bytes_unacknowledged": stats.unacked_bytes,
    });
    merge(merge(place, counts), figures.to_json())
}

fn measure(call: &Call<'_>, queues: &[&Arc<Queue>]) -> Result<Vec<(QueueState, Figures)>> {
    let has_rates =
        |field: &str| field.ends_with("_details") || matches!(field, "message_stats" | "queue_totals");
    call.rates.measure(call.session, queues, !call.flag("disable_stats")? && Columns::of(call).any(has_rates))
}

fn render(call: &Call<'_>, queues: &[&Arc<Queue>], reads_heads: bool) -> Result<Vec<Json>> {
    let rows = queues.iter().map(|queue| settings(&call.context().table, queue));
    if call.flag("disable_stats")? && !call.flag("enable_queue_totals")? {
        return Ok(rows.collect());
    }
    let measured = rows.zip(measure(call, queues)?);
    let mut rows =
        Vec::from_iter(measured.map(|(row, (state, figures))| merge(row, status(&state, figures))));
    if call.option("lengths_age").is_some() {
        rows.iter_mut().for_each(rates::add_length_samples);
    }
    if !call.flag("disable_stats")? {
        add_consumption(call, queues, &mut rows, reads_heads)?;
    }
    Ok(rows)
}

fn add_consumption(
    call: &Call<'_>,
    queues: &[&Arc<Queue>],
    rows: &mut [Json],
    reads_heads: bool,
) -> Result<()> {
    let running = Vec::from_iter(queues.iter().zip(rows).filter_map(|(queue, row)| match queue.target {
        Target::Queue(stored) if row["state"] == "running" => Some((stored, row)),
        _ => None,
    }));
    let needs_leader = |row: &Json| row["consumers"] != 0 || (reads_heads && row["messages"] != 0);
    let asked = running.iter().filter(|(_, row)| needs_leader(row)).map(|(queue, _)| *queue).collect();
    let mut answers = call.session.consumption(asked, reads_heads)?;
    for (queue, row) in running {
        let answer = if needs_leader(row) { answers.remove(&queue) } else { Some(Consumption::default()) };
        let Some(Consumption { utilisation, head_timestamp }) = answer else { continue };
        row["consumer_utilisation"] = utilisation.into();
        row["consumer_capacity"] = utilisation.into();
        if reads_heads {
            row[HEAD_TIMESTAMP] = head_timestamp.into();
        }
    }
    Ok(())
}

pub(crate) fn visible<'a>(call: &Call<'_>, vhosts: &[&'a Vhost]) -> Result<Vec<&'a Arc<Queue>>> {
    let all = vhosts.iter().flat_map(|&vhost| vhost.queues());
    let mut queues = call.visible(all, |queue| Need::Queue(queue.vhost.clone(), queue.name.clone()))?;
    queues.sort_unstable_by_key(|&queue| (&queue.vhost, &queue.name));
    Ok(queues)
}

pub(crate) fn totals(call: &Call<'_>, queues: &[&Arc<Queue>]) -> Result<Figures> {
    let mut total = Figures::default();
    for batch in queues.chunks(BATCH) {
        measure(call, batch)?.iter().for_each(|(_, figures)| total.add(figures));
    }
    Ok(total)
}

pub(crate) fn list(call: &Call<'_>, is_detailed: bool) -> Result<Reply> {
    let is_named = |option| call.option(option).is_some_and(|it| it.contains(HEAD_TIMESTAMP));
    let reads_heads =
        is_named("columns") || is_named("sort") || (is_detailed && call.option("columns").is_none());
    call.list_in_batches(visible(call, &call.vhosts()?)?, |queue| (*queue.name).into(), &|batch| {
        render(call, batch, reads_heads)
    })
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    let queue = call.queue()?;
    let mut json = render(call, &[queue], Columns::of(call).any(|field| field == HEAD_TIMESTAMP))?.remove(0);
    // No store counts the consumers of a stream.
    let is_stream = queue.kind == QueueKind::Stream;
    let has_consumers = is_stream || json["consumers"].as_u64() > Some(0);
    let consumers = if has_consumers { connections::consumers_of(call, queue)? } else { Vec::new() };
    if is_stream {
        json["consumers"] = consumers.len().into();
    }
    call.respond(merge(json, json!({"consumer_details": consumers, "incoming": [], "deliveries": []})))
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    let input: QueueInput = input::object(call.body)?;
    call.change(input.into_change(call.vhost()?.name.clone(), &call.name("QUEUE"))?).map(reply::created)
}

fn remove(call: &Call<'_>, removal: Removal) -> Result<Reply> {
    let (wants_report, queue) = (call.flag("report")?, call.queue()?);
    // A store counts what AMQP's `queue.delete` reports, which leaves out the deliveries that it drops.
    let mut unacknowledged = 0;
    if wants_report && removal != Removal::Purge && queue.kind != QueueKind::Stream {
        let stats = call.session.queue_states(vec![queue.target.clone()])?.remove(0).stats;
        unacknowledged = stats.map_or(0, |stats| stats.unacked);
    }
    let count = call.session.remove(queue, removal)? + unacknowledged;
    if wants_report { call.respond(json!({"message_count": count})) } else { Ok(reply::no_content()) }
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    remove(call, Removal::Delete { if_unused: call.flag("if-unused")?, if_empty: call.flag("if-empty")? })
}

pub(crate) fn purge(call: &Call<'_>) -> Result<Reply> {
    remove(call, Removal::Purge)
}

pub(crate) fn redrive(call: &Call<'_>) -> Result<Reply> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Input {
        count: Loose<u64>,
    }
    let limit = input::object::<Input>(call.body)?.count.0.unwrap_or(u64::MAX);
    call.respond(json!({"message_count": call.session.remove(call.queue()?, Removal::Redrive(limit))?}))
}
