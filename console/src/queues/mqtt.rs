//! MQTT sessions and retained messages. There can be millions, so the lists follow a cursor through the stores' own order.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use management::MqttClient;
use management::embedded::{merge_pages, properties_to_json};
use queue_types::QueueRef;
use queue_types::mqtt::{MqttCommand, MqttOutcome, Page, SessionInfo, home_of};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use topology::{Name, RoutingTable};

use super::View;
use super::messages::BODY_BYTES_MAX;
use crate::{Call, Error, Reply, Result};

const PAGE_SIZE: usize = 50;
/// Each store does bounded work in a round. A page is short if this many rounds do not fill it.
const ROUNDS_MAX: usize = 16;

fn collect<T>(
    view: &View<'_>,
    from: &str,
    command: impl Fn(Name) -> MqttCommand,
    page_in: fn(MqttOutcome) -> Option<Page<T>>,
    name: fn(&T) -> &str,
) -> Result<Page<T>> {
    let (mut items, mut next) = (Vec::new(), Some(from.into()));
    for _ in 0..ROUNDS_MAX {
        let Some(from) = next.take_if(|_| items.len() <= PAGE_SIZE) else { break };
        let page =
            merge_pages(view.session.mqtt(command(from))?.into_iter().filter_map(page_in).collect(), name);
        items.extend(page.items);
        next = page.next;
    }
    let next = items.get(PAGE_SIZE).map(|it| name(it).into()).or(next);
    items.truncate(PAGE_SIZE);
    Ok(Page { items, next })
}

pub(super) fn clients(call: &Call<'_>) -> Result<Reply> {
    let (view, prefix) = (View::of(call)?, call.optional("q").unwrap_or_default());
    let Page { mut items, next } = collect(
        &view,
        call.optional("from").unwrap_or_default().max(prefix),
        |from| MqttCommand::ListSessions { from },
        |outcome| if let MqttOutcome::Sessions(page) = outcome { Some(*page) } else { None },
        |session| &session.client_id,
    )?;
    items.retain(|session| session.client_id.starts_with(prefix));
    let online =
        items.iter().filter(|session| session.node.is_some()).map(|session| session.client_id.to_string());
    let connected = view.session.mqtt_clients(online.collect())?;
    let rows = items.iter().map(|session| {
        client(view.table(), session, connected.iter().find(|it| *it.id == *session.client_id))
    });
    Reply::json(&json!({"items": Json::from_iter(rows), "next": next.filter(|id| id.starts_with(prefix))}))
}

/// Only its connection knows all subscriptions of a transient session.
fn client(table: &RoutingTable, session: &SessionInfo, connected: Option<&MqttClient>) -> Json {
    let stored = || table.subscriptions_of(QueueRef { store: home_of(session.id), id: session.id });
    let subscription = |filter: &str, qos: u8| json!({"filter": filter, "qos": qos});
    let subscriptions: Json = match connected {
        Some(client) => client.subscriptions.iter().map(|(filter, qos)| subscription(filter, *qos)).collect(),
        None => stored()
            .take(MqttClient::SUBSCRIPTIONS_MAX)
            .map(|it| subscription(&it.key.filter, it.options.qos))
            .collect(),
    };
    let connection = connected.map(|MqttClient { connection: it, .. }| {
        json!({
            "protocol": it.protocol, "address": it.peer, "tls": it.tls, "connected_at_ms": it.connected_at_ms,
            "keep_alive_s": it.heartbeat_s, "received_bytes": it.received_bytes, "sent_bytes": it.sent_bytes,
        })
    });
    let [queued, in_flight, dropped] = [session.queued, session.in_flight, session.dropped]
        .map(|count| session.is_persistent.then_some(count));
    json!({
        "client_id": session.client_id, "user": session.user, "broker": session.node, "connection": connection,
        "persistent": session.is_persistent, "expires_in_ms": session.expires_in_ms, "will": session.has_will,
        "queued": queued, "in_flight": in_flight, "dropped": dropped, "subscriptions": subscriptions,
        "subscription_count": connected.map_or_else(|| stored().count(), |it| it.subscription_count),
    })
}

pub(super) fn retained(call: &Call<'_>) -> Result<Reply> {
    let filter = call.optional("q").filter(|it| !it.is_empty()).unwrap_or("#");
    Reply::json(&collect(
        &View::of(call)?,
        call.optional("from").unwrap_or_default(),
        |from| MqttCommand::ListRetained { filter: filter.into(), from },
        |outcome| if let MqttOutcome::Topics(page) = outcome { Some(*page) } else { None },
        |message| &message.topic,
    )?)
}

/// A topic or a client id. It is in the body, because it can be longer than a URL may be.
fn name_in(call: &Call<'_>) -> Result<String> {
    #[derive(Deserialize)]
    struct Body {
        name: String,
    }
    let name = Some(call.json::<Body>()?.name).filter(|name| (1..=u16::MAX.into()).contains(&name.len()));
    name.ok_or_else(|| Error::bad_request("the name must have 1 to 65,535 bytes"))
}

pub(super) fn read_retained(call: &Call<'_>) -> Result<Reply> {
    let topic = Name::from(name_in(call)?);
    let message =
        match call.queues()?.mqtt(MqttCommand::ReadRetained { filter: topic.clone(), from: topic })?.pop() {
            Some(MqttOutcome::Retained(mut page)) => page.items.pop(),
            _ => None,
        };
    let message = message.ok_or_else(|| Error::not_found("the topic has no retained message"))?;
    let body = message.parts().1;
    Reply::json(&json!({
        "payload": BASE64_STANDARD.encode(&body[..body.len().min(BODY_BYTES_MAX)]), "payload_bytes": body.len(),
        "properties": properties_to_json(&message),
    }))
}

fn delete(call: &Call<'_>, subcommand: &str, collection: &str) -> Result<Reply> {
    let name = name_in(call)?;
    call.change(call.queue_command(subcommand).arg(&name), || {
        View::of(call)?.manage("DELETE", &["mqtt", collection, &name], "", &Json::Null)
    })
}

pub(super) fn delete_session(call: &Call<'_>) -> Result<Reply> {
    delete(call, "mqtt delete-session", "sessions")
}

pub(super) fn delete_retained(call: &Call<'_>) -> Result<Reply> {
    delete(call, "mqtt delete-retained", "retained")
}

pub(super) fn delayed(call: &Call<'_>) -> Result<Reply> {
    Reply::json(&View::of(call)?.manage("GET", &["mqtt", "delayed"], "", &Json::Null)?)
}

pub(super) fn cancel_delayed(call: &Call<'_>) -> Result<Reply> {
    call.change(call.queue_command("mqtt delayed").flag("--cancel-all"), || {
        View::of(call)?.manage("DELETE", &["mqtt", "delayed"], "", &Json::Null)
    })
}
