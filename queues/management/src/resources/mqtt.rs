//! MQTT sessions, retained messages and delayed messages. A list of the first two has one page of all stores, in the order of the names.

use std::sync::Arc;

use queue_types::mqtt::{MqttCommand, MqttOutcome, Page, SessionInfo, home_of};
use queue_types::{Message, MqttEnvelope, QueueRef};
use serde_json::{Value as Json, json};

use crate::call::Call;
use crate::reply::{self, Reply};
use crate::{Error, Result};

/// A session shows at most this many of its subscriptions.
const SUBSCRIPTIONS_MAX: usize = 100;
/// The most items in a response.
const ITEMS_MAX: usize = 2000;
/// Each store reads this many delayed messages from its log.
const DELAYED_DEFAULT: usize = 20;
const DELAYED_MAX: usize = 1000;

pub(crate) fn sessions(call: &Call<'_>) -> Result<Reply> {
    let outcomes = call.session.mqtt(MqttCommand::ListSessions { from: from(call) })?;
    let pages = outcomes
        .into_iter()
        .filter_map(|it| if let MqttOutcome::Sessions(page) = it { Some(*page) } else { None });
    let Page { items, next } = merge(pages.collect(), |it| &it.client_id);
    let items: Json = items.iter().map(|it| session(call, it)).collect();
    call.respond(json!({"items": items, "next": next.as_deref()}))
}

fn session(call: &Call<'_>, it: &SessionInfo) -> Json {
    let subscriptions = call.context().table.subscriptions_of(QueueRef { store: home_of(it.id), id: it.id });
    let subscriptions: Vec<&str> = subscriptions.take(SUBSCRIPTIONS_MAX).map(|it| &*it.key.filter).collect();
    // Only its gateway knows the queue and the subscriptions of a transient session.
    let if_persistent = |count: u64| it.is_persistent.then_some(count);
    json!({
        "client_id": *it.client_id, "user": *it.user, "broker": it.node, "persistent": it.is_persistent,
        "expires_in_ms": it.expires_in_ms, "will": it.has_will, "subscriptions": it.is_persistent.then_some(subscriptions),
        "queued": if_persistent(it.queued), "in_flight": if_persistent(it.in_flight), "dropped": if_persistent(it.dropped),
    })
}

pub(crate) fn end_session(call: &Call<'_>) -> Result<Reply> {
    let refusals = call.session.mqtt(MqttCommand::EndSession { client_id: call.name("CLIENT") })?;
    refusals.is_empty().then(reply::no_content).ok_or_else(Error::not_found)
}

pub(crate) fn retained(call: &Call<'_>) -> Result<Reply> {
    let filter = call.option("filter").unwrap_or("#").into();
    let outcomes = call.session.mqtt(MqttCommand::ListRetained { filter, from: from(call) })?;
    let pages = outcomes
        .into_iter()
        .filter_map(|it| if let MqttOutcome::Topics(page) = it { Some(*page) } else { None });
    let Page { items, next } = merge(pages.collect(), |it| &it.topic);
    let items = items.iter().map(|it| {
        json!({"topic": *it.topic, "qos": it.qos, "payload_bytes": it.payload_bytes, "expires_in_ms": it.expires_in_ms})
    });
    call.respond(json!({"items": items.collect::<Json>(), "next": next.as_deref()}))
}

pub(crate) fn delete_retained(call: &Call<'_>) -> Result<Reply> {
    let topic = call.name("TOPIC");
    if topic.len() > u16::MAX.into() || topic.contains(['+', '#']) {
        return Err(Error::bad_request("a topic has at most 65,535 bytes and no wildcards"));
    }
    let empty = Message::from_mqtt(&MqttEnvelope { topic: topic.as_bytes(), ..MqttEnvelope::default() }, &[]);
    call.session.mqtt(MqttCommand::Retain(empty))?;
    Ok(reply::no_content())
}

pub(crate) fn delayed(call: &Call<'_>) -> Result<Reply> {
    call.respond(json!(call.session.delayed_mqtt(call.count(DELAYED_DEFAULT, DELAYED_MAX)?)?))
}

pub(crate) fn cancel_delayed(call: &Call<'_>) -> Result<Reply> {
    call.respond(json!({"cancelled": call.session.cancel_delayed_mqtt()?}))
}

fn from(call: &Call<'_>) -> Arc<str> {
    call.option("from").unwrap_or_default().into()
}

/// One page from the pages of all stores. It is complete up to the point where the first of them ends.
pub fn merge<T>(pages: Vec<Page<T>>, name: fn(&T) -> &str) -> Page<T> {
    let mut next = pages.iter().filter_map(|page| page.next.clone()).min();
    let mut items: Vec<T> = pages.into_iter().flat_map(|page| page.items).collect();
    items.retain(|item| next.as_deref().is_none_or(|next| name(item) < next));
    items.sort_by(|a, b| name(a).cmp(name(b)));
    if let Some(first_left_out) = items.get(ITEMS_MAX) {
        next = Some(name(first_left_out).into());
        items.truncate(ITEMS_MAX);
    }
    Page { items, next }
}
