//! What one broker asks another on behalf of the API, and how it is answered.

use std::collections::BTreeSet;
use std::time::Duration;

use ::management::{ConnectionFilter, MqttClient, NodeState};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use model::NodeId;
use queue_types::{Peeked, QueueRef, StoreId};
use relay::RelayId;
use runtime::{Clock, Effects, yield_now};
use serde::{Deserialize, Serialize};

use super::{Shard, consumption, files, mqtt, relays, resources, storage};
use crate::config::QueueProtocol;
use crate::listeners::listener::QueueAddresses;
use crate::listeners::listener::Started;
use crate::metrics::{AmqpCounters, MqttCounters};
use crate::queues::registry::{self, Client, ConnectionInfo};
use crate::queues::store;

/// A get or a peek adds no message beyond this size.
pub(super) const MESSAGES_BYTES_MAX: usize = 8 << 20;
/// The encoded connections of one shard, and of one broker.
const CONNECTIONS_BYTES_MAX: usize = 32 << 20;
/// Connections that are described between two yields.
const CONNECTIONS_AT_ONCE: usize = 64;

/// A variant's index is the version of the query and of its answer, so a change to either needs a new variant at the end.
/// An empty answer means that the query is unknown, or that its store is not serving.
#[derive(Serialize, Deserialize)]
pub(super) enum Query {
    /// For a store. The answer is a `Vec<QueueStats>`.
    Stats(Vec<QueueRef>),
    /// For a store. The answer is a `Vec<Delivery>`.
    Peek(QueueRef, usize),
    /// The answer is a `NodeState`.
    Node,
    /// The answer is an `Option<Bytes>` with one `ConnectionInfo` after another, or `None` if there are too many.
    Connections(ConnectionFilter),
    /// The answer is how many connections were closed with this reason.
    Close(ConnectionFilter, String),
    /// For a store. The answer is a `Vec<Peeked>`.
    PeekDelayed(QueueRef, usize),
    /// The answer is a `Vec<MqttClient>` of those with these client ids.
    MqttClients(BTreeSet<String>),
    /// For a store. The answer is a `DelayedMqtt` with up to this many items.
    DelayedMqtt(StoreId, usize),
    /// For a store. The answer is an `Inventory`.
    Holdings(StoreId),
    /// The answer is an `Inventory` of the log directories, and a `Vec<String>` with what it lacks.
    Files,
    /// The answer is a `Result<u64, NotRemoved>`.
    RemoveDirectory(String),
    /// For a store. The answer is a `String` with the cause of a recent read that failed, or empty.
    FailedRead(StoreId),
    /// The answer is a `BTreeMap<String, u64>` with figures about disk space and descriptors.
    Resources,
    /// For a store, with whether to read messages. The answer is a `Vec<(f64, Option<u64>)>`.
    Consumption(Vec<QueueRef>, bool),
    /// The answer is a `String` with the JSON of a `Vec<(RelayId, relay::Status)>`.
    Relays,
    /// The answer is `true`.
    RestartRelay(RelayId),
}

impl Query {
    pub(super) const fn timeout(&self) -> Duration {
        Duration::from_secs(match self {
            // Their time grows with the number of partitions, queues or files.
            Self::Files | Self::RemoveDirectory(_) => 30,
            Self::Holdings(_) | Self::DelayedMqtt(..) => 10,
            _ => 3,
        })
    }
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("all lists have a known length").into()
}

pub(crate) fn answer_peer<E: Effects>(
    shard: Shard<E>,
    _: NodeId,
    request: Bytes,
) -> LocalBoxFuture<'static, Bytes> {
    Box::pin(async move { answer(&shard, &request).await.unwrap_or_default() })
}

async fn answer<E: Effects>(shard: &Shard<E>, request: &[u8]) -> Option<Bytes> {
    Some(match postcard::from_bytes(request).ok()? {
        Query::Stats(queues) => {
            // The store of exclusive queues starts with its first use, which may be this one.
            store::is_serving(shard, queues.first()?.store).then_some(())?;
            let stats = queues.into_iter().map(|queue| store::queue_stats(shard, queue));
            encode(&stats.collect::<Option<Vec<_>>>()?)
        }
        Query::Peek(queue, count) => {
            let messages = within_limit(store::peek(shard, queue, count, false).await.ok()?);
            encode(&Vec::from_iter(messages.into_iter().map(|it| it.delivery)))
        }
        Query::PeekDelayed(queue, count) => {
            encode(&within_limit(store::peek(shard, queue, count, true).await.ok()?))
        }
        Query::MqttClients(ids) => {
            encode(&shard.call_all(move |shard| mqtt_clients(shard, ids)).await.concat())
        }
        Query::DelayedMqtt(store, count) => encode(&mqtt::delayed_in(shard, store, count).await?),
        Query::Holdings(store) => encode(&storage::holdings(shard, store).await?),
        Query::Files => encode(&files::inventory(shard).await),
        Query::RemoveDirectory(name) => encode(&files::remove(shard, &name).await),
        Query::FailedRead(id) => encode(&store::failed_read(shard, id)?),
        Query::Resources => encode(&resources::measure(shard).await),
        Query::Consumption(queues, reads_heads) => {
            encode(&consumption::measure(shard, queues, reads_heads).await)
        }
        Query::Relays => encode(&relays::of_broker(shard).await),
        Query::RestartRelay(id) => encode(&relays::restart_here(shard, id).await),
        Query::Node => encode(&node_state(shard).await),
        Query::Connections(filter) => {
            let lists = shard.call_all(move |shard| describe(shard, filter)).await;
            let fits = lists.iter().map(Vec::len).sum::<usize>() < CONNECTIONS_BYTES_MAX;
            encode(&fits.then(|| Bytes::from(lists.concat())))
        }
        Query::Close(filter, reason) => {
            let close = move |shard| async move {
                visit(&shard, &filter, &mut |client, _| client.close(&reason)).await
            };
            encode(&shard.call_all(close).await.into_iter().sum::<usize>())
        }
    })
}

fn within_limit(mut messages: Vec<Peeked>) -> Vec<Peeked> {
    let mut bytes = 0;
    messages.retain(|it| {
        let fits = bytes < MESSAGES_BYTES_MAX;
        bytes += it.delivery.message.as_bytes().len();
        fits
    });
    messages
}

async fn mqtt_clients<E: Effects>(shard: Shard<E>, ids: BTreeSet<String>) -> Vec<MqttClient> {
    let mut found = Vec::new();
    for (client, visited) in registry::clients(&shard).zip(1..) {
        if client.login().is_some_and(|(user, _)| ids.contains(user.client_id())) {
            found.extend(client.describe_mqtt());
        }
        if visited % CONNECTIONS_AT_ONCE == 0 {
            yield_now().await;
        }
    }
    found
}

async fn describe<E: Effects>(shard: Shard<E>, filter: ConnectionFilter) -> Vec<u8> {
    let mut list = Vec::new();
    let mut append = |_: &dyn Client, info: &ConnectionInfo| {
        if list.len() < CONNECTIONS_BYTES_MAX {
            list.extend_from_slice(&encode(info));
        }
    };
    visit(&shard, &filter, &mut append).await;
    list
}

/// Call `action` for this shard's matching connections, and return their number.
async fn visit<E: Effects>(
    shard: &Shard<E>,
    filter: &ConnectionFilter,
    action: &mut dyn FnMut(&dyn Client, &ConnectionInfo),
) -> usize {
    let mut matched = 0;
    for (client, visited) in registry::clients(shard).zip(1..) {
        let info = client.describe();
        if filter.matches(&info) {
            action(&*client, &info);
            matched += 1;
        }
        if visited % CONNECTIONS_AT_ONCE == 0 {
            yield_now().await;
        }
    }
    matched
}

/// Runs on shard 0, which knows the listeners.
async fn node_state<E: Effects>(shard: &Shard<E>) -> NodeState {
    let mut node = NodeState { is_running: true, ..NodeState::default() };
    let shards = shard.call_all(|shard| async move {
        let (amqp, mqtt) = (shard.extension(AmqpCounters::default), shard.extension(MqttCounters::default));
        let counts = [
            amqp.opened.get() + mqtt.opened.get(),
            amqp.connections.get() + mqtt.connections.get(),
            amqp.channels.get(),
            amqp.consumers.get(),
        ];
        (counts, store::stats(&shard), shard.logs.stats().disk_full)
    });
    for ([opened, connections, channels, consumers], stores, is_disk_full) in shards.await {
        node.shards += 1;
        node.connections_opened += opened;
        node.connections += connections;
        node.channels += channels;
        node.consumers += consumers;
        node.memory_used += stores.memory_bytes;
        node.memory_limit += shard.config().queue_memory_bytes() as u64;
        node.is_blocked |= stores.blocked > 0;
        node.is_disk_full |= is_disk_full;
    }
    if let Some(started) = shard.existing_extension::<Started>() {
        node.uptime_ms = shard.effects.clock().now().as_millis() - started.0.as_millis();
    }
    for (kind, address) in shard.existing_extension::<QueueAddresses>().iter().flat_map(|bound| &bound.0) {
        let protocol = match (kind.protocol, kind.has_tls) {
            (QueueProtocol::Amqp, false) => "amqp",
            (QueueProtocol::Amqp, true) => "amqp/ssl",
            (QueueProtocol::Mqtt, false) => "mqtt",
            (QueueProtocol::Mqtt, true) => "mqtt/ssl",
            (QueueProtocol::Management, false) => "http",
            (QueueProtocol::Management, true) => "https",
        };
        node.listeners.push((protocol.to_owned(), address.ip().to_string(), address.port()));
    }
    node
}
