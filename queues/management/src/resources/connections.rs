//! Connections, channels and consumers.

use serde_json::{Value as Json, json};
use topology::Queue;

use super::cluster::node_name;
use crate::call::Call;
use crate::json::{merge, table};
use crate::reply::{self, Reply};
use crate::{ChannelInfo, ConnectionFilter, ConnectionInfo, ConsumerInfo, Error, Need, Result};

/// A connection and its broker.
type Connection = (i32, ConnectionInfo);
type Channel<'a> = (&'a Connection, &'a ChannelInfo);
type Consumer<'a> = (Channel<'a>, &'a ConsumerInfo);

fn filter_of(call: &Call<'_>) -> Result<ConnectionFilter> {
    let [name, user, vhost] =
        ["NAME", "USER", "VHOST"].map(|parameter| call.parameter(parameter).map(str::to_owned));
    if vhost.is_some() {
        call.vhost()?;
    }
    Ok(ConnectionFilter { name, user, vhost, queue: None })
}

/// Users who are not monitors see only their own connections.
fn visible(call: &Call<'_>, mut filter: ConnectionFilter) -> Result<Vec<Connection>> {
    let context = call.context();
    if !context.is_monitor && *filter.user.get_or_insert_with(|| context.user.clone()) != context.user {
        call.session.require(Need::Monitor)?;
    }
    let mut connections = call.session.connections(filter)?;
    connections.sort_by_cached_key(|(_, info)| (info.vhost.clone(), info.peer));
    Ok(connections)
}

fn channels_in(connections: &[Connection]) -> impl Iterator<Item = Channel<'_>> {
    connections
        .iter()
        .flat_map(|connection| connection.1.channels.iter().map(move |channel| (connection, channel)))
}

fn consumers_in(channel: Channel<'_>) -> impl Iterator<Item = Consumer<'_>> {
    channel.1.consumers.iter().map(move |consumer| (channel, consumer))
}

fn channel_name(((_, info), channel): &Channel<'_>) -> String {
    format!("{} ({})", info.name(), channel.number)
}

fn peer(info: &ConnectionInfo) -> Json {
    json!({"name": info.name(), "peer_host": info.peer.map(|it| it.ip()), "peer_port": info.peer.map(|it| it.port())})
}

fn render((node, info): &Connection) -> Json {
    let mut json = json!({
        "node": node_name(*node), "vhost": info.vhost, "user": info.user, "type": "network", "protocol": info.protocol,
        "host": info.local.map(|it| it.ip()), "port": info.local.map(|it| it.port()),
        "state": if info.blocked { "blocked" } else { "running" }, "connected_at": info.connected_at_ms,
        "auth_mechanism": info.mechanism, "ssl": info.tls, "client_properties": table(&info.client_properties),
        "timeout": info.heartbeat_s, "frame_max": info.frame_max, "channel_max": info.channel_max,
        "channels": info.channels.len(), "recv_oct": info.received_bytes, "send_oct": info.sent_bytes,
    });
    if let Some(name) = info.client_properties.get("connection_name") {
        json["user_provided_name"] = name.to_string().into();
    }
    merge(json, peer(info))
}

fn render_channel(row: &Channel<'_>) -> Json {
    let ((node, info), channel) = row;
    json!({
        "name": channel_name(row), "number": channel.number, "node": node_name(*node), "vhost": info.vhost,
        "user": info.user, "state": "running", "connection_details": peer(info),
        "confirm": channel.confirm, "transactional": channel.transactional, "prefetch_count": channel.prefetch,
        "consumer_count": channel.consumers.len(), "messages_unacknowledged": channel.unacked,
        "messages_unconfirmed": channel.unconfirmed, "messages_uncommitted": channel.uncommitted,
    })
}

fn render_consumer(call: &Call<'_>, (row, consumer): &Consumer<'_>) -> Json {
    let (((node, info), channel), context) = (row, call.context());
    let queue = context.table.vhost(&info.vhost).and_then(|vhost| vhost.queue(&consumer.queue));
    let timeout = queue.and_then(|queue| context.table.queue_info(queue).settings.consumer_timeout_ms);
    let details = json!({
        "name": channel_name(row), "number": channel.number, "connection_name": info.name(),
        "node": node_name(*node), "user": info.user,
    });
    json!({
        "consumer_tag": consumer.tag, "queue": {"name": consumer.queue, "vhost": info.vhost},
        "channel_details": merge(peer(info), details), "arguments": table(&consumer.arguments),
        "ack_required": consumer.ack_required, "exclusive": consumer.exclusive, "prefetch_count": consumer.prefetch,
        "consumer_timeout": timeout.unwrap_or(context.consumer_timeout_ms), "active": true, "activity_status": "up",
    })
}

pub(crate) fn totals(call: &Call<'_>) -> Result<Json> {
    let connections = visible(call, ConnectionFilter::default())?;
    let consumers = channels_in(&connections).flat_map(consumers_in).count();
    Ok(
        json!({"connections": connections.len(), "channels": channels_in(&connections).count(), "consumers": consumers}),
    )
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    call.list(visible(call, filter_of(call)?)?, |(_, info)| info.name().into(), render)
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    call.respond(render(visible(call, filter_of(call)?)?.first().ok_or_else(Error::not_found)?))
}

pub(crate) fn close(call: &Call<'_>) -> Result<Reply> {
    let reason = call.headers.get("x-reason").map(|value| String::from_utf8_lossy(value.as_bytes()));
    let reason = reason.as_deref().unwrap_or("Closed via management plugin").to_owned();
    let closed = call.session.close_connections(filter_of(call)?, reason)?;
    (closed > 0 || call.parameter("USER").is_some()).then(reply::no_content).ok_or_else(Error::not_found)
}

pub(crate) fn channels(call: &Call<'_>) -> Result<Reply> {
    let connections = visible(call, filter_of(call)?)?;
    if connections.is_empty() && call.parameter("NAME").is_some() {
        return Err(Error::not_found());
    }
    call.list(channels_in(&connections).collect(), |channel| channel_name(channel).into(), render_channel)
}

pub(crate) fn channel(call: &Call<'_>) -> Result<Reply> {
    let name = call.name("NAME");
    let (connection, _) = name.rsplit_once(" (").ok_or_else(Error::not_found)?;
    let connections =
        visible(call, ConnectionFilter { name: Some(connection.to_owned()), ..ConnectionFilter::default() })?;
    let channel = channels_in(&connections)
        .find(|channel| channel_name(channel) == *name)
        .ok_or_else(Error::not_found)?;
    let consumers: Json = consumers_in(channel).map(|consumer| render_consumer(call, &consumer)).collect();
    call.respond(merge(render_channel(&channel), json!({"consumer_details": consumers})))
}

pub(crate) fn consumers(call: &Call<'_>) -> Result<Reply> {
    let connections = call.session.connections(filter_of(call)?)?;
    let consumers = call
        .visible(channels_in(&connections).flat_map(consumers_in), |(((_, info), _), consumer)| {
            Need::Queue(info.vhost.as_str().into(), consumer.queue.as_str().into())
        })?;
    call.list(consumers, |(_, consumer)| (&consumer.tag).into(), |consumer| render_consumer(call, consumer))
}

pub(crate) fn consumers_of(call: &Call<'_>, queue: &Queue) -> Result<Vec<Json>> {
    let connections = call
        .session
        .connections(ConnectionFilter { queue: Some(queue.name.to_string()), ..filter_of(call)? })?;
    let consumers = channels_in(&connections)
        .flat_map(consumers_in)
        .filter(|(_, consumer)| *consumer.queue == *queue.name);
    Ok(consumers.map(|consumer| render_consumer(call, &consumer)).collect())
}
