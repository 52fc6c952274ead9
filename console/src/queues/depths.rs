//! The depths and rates of queues. With many queues, the order and the totals come from a recent pass, and only the page is measured.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use management::embedded::{BATCH, Embedded, Flow, type_name};
use management::{Need, QueueState};
use queue_types::{StoreId, Target};
use serde::Serialize;
use serde_json::{Value as Json, json};
use topology::{Queue, Vhost};

use super::{View, is_in_scope};
use crate::listing::Page;
use crate::{Call, Error, Reply, Result};

#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Load {
    ready: u64,
    unacked: u64,
    pub(super) delayed: u64,
    bytes: u64,
    consumers: u64,
    #[serde(flatten)]
    flow: Flow,
}

impl Load {
    fn of((state, flow): &(QueueState, Flow)) -> Option<Self> {
        state.stats.map(|it| Self {
            ready: it.ready,
            unacked: it.unacked,
            delayed: it.delayed,
            bytes: it.ready_bytes + it.unacked_bytes,
            consumers: it.consumers.into(),
            flow: *flow,
        })
    }

    fn plus(mut self, other: Self) -> Self {
        self.ready += other.ready;
        self.unacked += other.unacked;
        self.delayed += other.delayed;
        self.bytes += other.bytes;
        self.consumers += other.consumers;
        self.flow.publish_rate += other.flow.publish_rate;
        self.flow.deliver_rate += other.flow.deliver_rate;
        self.flow.ack_rate += other.flow.ack_rate;
        self
    }
}

#[derive(Clone)]
pub(super) struct Row {
    pub(super) queue: Arc<Queue>,
    is_down: bool,
    pub(super) load: Load,
}

impl Row {
    fn new(queue: &Arc<Queue>, load: Option<Load>) -> Self {
        Self { queue: Arc::clone(queue), is_down: load.is_none(), load: load.unwrap_or_default() }
    }

    /// A queue that is down has no counts, so that it is not mistaken for an empty one.
    pub(super) fn to_json(&self) -> Json {
        let mut json = match self.queue.target {
            _ if self.is_down => json!({}),
            Target::Topic(_) => json!({"ready": self.load.ready}),
            _ => json!(self.load),
        };
        json["name"] = json!(self.queue.name);
        json["vhost"] = json!(self.queue.vhost);
        json["type"] = json!(type_name(&self.queue));
        json["exclusive"] = json!(self.queue.spec.exclusive);
        json["down"] = json!(self.is_down);
        json
    }
}

/// All queues that a user may see, by name.
pub(super) struct Census {
    pub(super) rows: Vec<Row>,
    taken: Instant,
}

const fn store_of(queue: &Queue) -> Option<StoreId> {
    if let Target::Queue(stored) = queue.target { Some(stored.store) } else { None }
}

impl View<'_> {
    /// A store that did not respond is not asked again, or each batch would wait for it.
    fn measure(&self, queues: &[&Arc<Queue>]) -> Result<Vec<Row>> {
        let (api, mut down, mut rows) = (self.call.state::<Embedded>(), BTreeSet::new(), Vec::new());
        for batch in queues.chunks(BATCH) {
            let is_up = |queue: &&Arc<Queue>| store_of(queue).is_none_or(|store| !down.contains(&store));
            let asked = Vec::from_iter(batch.iter().copied().filter(is_up));
            let mut answers = asked.iter().zip(api.measure(&*self.session, &asked)?).peekable();
            for queue in batch {
                let load =
                    answers.next_if(|(it, _)| it.id == queue.id).and_then(|(_, answer)| Load::of(&answer));
                down.extend(store_of(queue).filter(|_| load.is_none()));
                rows.push(Row::new(queue, load));
            }
        }
        Ok(rows)
    }

    pub(super) fn queue_count(&self) -> usize {
        self.table().vhosts().map(Vhost::queue_count).sum()
    }

    pub(super) fn census(&self) -> Result<Arc<Census>> {
        self.survey("queues", self.queue_count(), || {
            let all = self.table().vhosts().flat_map(Vhost::queues);
            let mut queues =
                self.visible(all, |queue| Need::Queue(queue.vhost.clone(), queue.name.clone()))?;
            queues.sort_unstable_by_key(|&queue| (&queue.name, &queue.vhost));
            Ok(Census { rows: self.measure(&queues)?, taken: Instant::now() })
        })
    }

    /// The requested page of `rows`, with current counts.
    pub(super) fn page_of(&self, mut rows: Vec<&Row>) -> Result<Page<Row>> {
        let listing = self.call.listing()?;
        rows.retain(|row| listing.matches(&row.queue.name));
        listing.sort_by(
            &mut rows,
            &[
                ("name", |a, b| a.queue.name.cmp(&b.queue.name)),
                ("ready", |a, b| a.load.ready.cmp(&b.load.ready)),
                ("unacked", |a, b| a.load.unacked.cmp(&b.load.unacked)),
                ("delayed", |a, b| a.load.delayed.cmp(&b.load.delayed)),
                ("bytes", |a, b| a.load.bytes.cmp(&b.load.bytes)),
                ("consumers", |a, b| a.load.consumers.cmp(&b.load.consumers)),
                ("publish_rate", |a, b| a.load.flow.publish_rate.total_cmp(&b.load.flow.publish_rate)),
                ("deliver_rate", |a, b| a.load.flow.deliver_rate.total_cmp(&b.load.flow.deliver_rate)),
            ],
        )?;
        let mut page = listing.page(rows).map(Row::clone);
        if self.queue_count() > BATCH {
            let existing = page
                .items
                .iter()
                .filter_map(|Row { queue, .. }| self.table().vhost(&queue.vhost)?.queue(&queue.name));
            page.items = self.measure(&Vec::from_iter(existing))?;
        }
        Ok(page)
    }
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let view = View::of(call)?;
    let census = view.census()?;
    let rows = Vec::from_iter(census.rows.iter().filter(|row| is_in_scope(call, &row.queue.vhost)));
    let mut totals = json!(rows.iter().map(|row| row.load).fold(Load::default(), Load::plus));
    totals["queues"] = json!(rows.len());
    totals["down"] = json!(rows.iter().filter(|row| row.is_down).count());
    totals["age_ms"] = json!(census.taken.elapsed().as_millis());
    let mut json = json!(view.page_of(rows)?.map(|row| row.to_json()));
    json["totals"] = totals;
    Reply::json(&json)
}

pub(super) fn show(call: &Call<'_>) -> Result<Reply> {
    let view = View::of(call)?;
    let columns =
        "durable,auto_delete,arguments,policy,operator_policy,effective_policy_definition,delivery_limit";
    let settings =
        view.manage_named("GET", "queue", &format!("?disable_stats=true&columns={columns}"), &Json::Null)?;
    let missing = || Error::not_found("the queue has been deleted");
    let queue = view.vhost()?.queue(call.text("name")?).ok_or_else(missing)?;
    let measured = call.state::<Embedded>().measure(&*view.session, &[queue])?.pop().ok_or_else(missing)?;
    let (mut json, state) = (Row::new(queue, Load::of(&measured)).to_json(), measured.0);
    json["settings"] = settings;
    json["placement"] = json!({"leader": state.leader, "replicas": state.replicas, "in_sync": state.in_sync});
    json["topic"] =
        json!(if let Target::Topic(topic) = &queue.target { Some(&**topic) } else { queue.source_topic() });
    Reply::json(&json)
}
