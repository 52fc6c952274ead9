//! The AMQP consumers of all brokers.

use std::net::SocketAddr;
use std::time::Duration;

use management::{ConnectionFilter, Need};
use serde::Serialize;

use super::{View, is_in_scope};
use crate::{Call, Reply, Result};

const MAX_AGE: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Consumer {
    tag: String,
    vhost: String,
    queue: String,
    user: String,
    client: Option<String>,
    address: Option<SocketAddr>,
    broker: i32,
    channel: u16,
    prefetch: u32,
    ack_required: bool,
    exclusive: bool,
    channel_unacked: u64,
}

fn all(view: &View<'_>) -> Result<Vec<Consumer>> {
    let mut consumers = Vec::new();
    for (broker, connection) in view.session.connections(ConnectionFilter::default())? {
        let client = ["connection_name", "product"]
            .into_iter()
            .find_map(|key| connection.client_properties.get(key)?.as_str());
        // Each consumer gets a copy, and the client chooses the length.
        let client = client.map(|name| &name[..name.floor_char_boundary(u8::MAX.into())]);
        for channel in connection.channels {
            consumers.extend(channel.consumers.into_iter().map(|it| Consumer {
                tag: it.tag,
                vhost: connection.vhost.clone(),
                queue: it.queue,
                user: connection.user.clone(),
                client: client.map(Into::into),
                address: connection.peer,
                broker,
                channel: channel.number,
                prefetch: it.prefetch,
                ack_required: it.ack_required,
                exclusive: it.exclusive,
                channel_unacked: channel.unacked,
            }));
        }
    }
    view.visible(consumers, |it| Need::Queue(it.vhost.as_str().into(), it.queue.as_str().into()))
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let (listing, consumers) =
        (call.listing()?, call.cached("queue consumers", MAX_AGE, || all(&View::of(call)?))?);
    let mut rows = Vec::from_iter(consumers.iter().filter(|it| {
        is_in_scope(call, &it.vhost)
            && call.optional("queue").is_none_or(|queue| queue == it.queue)
            && [&it.tag, &it.queue, &it.user].into_iter().chain(&it.client).any(|text| listing.matches(text))
    }));
    listing.sort_by(
        &mut rows,
        &[
            ("queue", |a, b| (&a.queue, &a.tag).cmp(&(&b.queue, &b.tag))),
            ("tag", |a, b| a.tag.cmp(&b.tag)),
            ("channel_unacked", |a, b| a.channel_unacked.cmp(&b.channel_unacked)),
        ],
    )?;
    Reply::json(&listing.page(rows))
}
