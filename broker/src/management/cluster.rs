//! Gathers the state of queues, brokers and connections from the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::management::{ConnectionFilter, Error, MqttClient, NodeState, QueueState, Result};
use bytes::Bytes;
use futures_util::future::join_all;
use model::{NodeId, PartitionId};
use queue_types::{QueueRef, QueueStats, StoreId, Target};
use runtime::{Clock, Effects, Monotonic};
use serde::de::DeserializeOwned;

use super::Shard;
use super::queries::{Query, encode};
use crate::metadata::{MetadataImage, PartitionImage, QUEUE_TOPIC, TOPOLOGY_TOPIC};
use crate::queues::pipes::{self, Place, Service};
use crate::queues::streams;

const RETRY_PAUSE: Duration = Duration::from_millis(20);

pub(super) async fn ask<E: Effects, T: DeserializeOwned>(
    shard: &Shard<E>,
    place: Place,
    query: &Query,
) -> Option<T> {
    let answer = pipes::call(shard, place, Service::Management, encode(query), query.timeout()).await.ok()?;
    postcard::from_bytes(&answer).ok()
}

pub(super) async fn ask_store<E: Effects, T: DeserializeOwned>(
    shard: &Shard<E>,
    store: StoreId,
    query: &Query,
    retry_until: Monotonic,
) -> Option<T> {
    let clock = shard.effects.clock();
    loop {
        let is_last = clock.now() >= retry_until;
        let answer = ask(shard, Place::Store(store), query).await;
        if answer.is_some()
            || is_last
            || Box::pin(crate::queues::store::store_outage(shard, store)).await.is_some()
        {
            return answer;
        }
        clock.sleep(RETRY_PAUSE).await;
    }
}

/// The answers of the unfenced brokers, or only of this one.
pub(super) async fn ask_brokers<E: Effects, T: DeserializeOwned>(
    shard: &Shard<E>,
    query: &Query,
    only_local: bool,
) -> BTreeMap<NodeId, Option<T>> {
    let (image, own) = (shard.image(), shard.identity.node_id);
    let others = image.brokers().filter(|broker| !only_local && !broker.is_fenced && broker.id != own);
    let nodes = others.map(|broker| broker.id).chain([own]);
    join_all(nodes.map(async |node| (node, ask(shard, Place::Broker(node), query).await)))
        .await
        .into_iter()
        .collect()
}

fn placement(image: &MetadataImage, target: &Target) -> Option<QueueState> {
    let partition = match target {
        Target::Subscribers(_) => return None,
        Target::Topic(topic) => image.topic(topic)?.partition(PartitionId(0))?,
        Target::Queue(queue) | Target::Delayed(queue, _) => match queue.store {
            StoreId::Shared(index) => image.queue_topic(QUEUE_TOPIC)?.partition(PartitionId(index.into()))?,
            StoreId::Local(gateway) => {
                let node = gateway.node;
                return Some(QueueState {
                    leader: Some(node),
                    replicas: vec![node],
                    in_sync: vec![node],
                    stats: None,
                });
            }
        },
    };
    let [replicas, in_sync] =
        [&partition.replicas, &partition.isr].map(|nodes| nodes.iter().map(|node| node.0).collect());
    Some(QueueState {
        leader: Some(partition.leader.0).filter(|id| *id >= 0),
        replicas,
        in_sync,
        stats: None,
    })
}

pub(super) async fn queue_states<E: Effects>(
    shard: &Shard<E>,
    targets: &[Target],
    retry_until: Monotonic,
) -> Vec<QueueState> {
    let mut by_store = BTreeMap::<StoreId, Vec<QueueRef>>::new();
    for target in targets {
        if let Target::Queue(queue) = target {
            by_store.entry(queue.store).or_default().push(*queue);
        }
    }
    let answers = join_all(by_store.into_iter().map(async |(store, queues)| {
        let stats: Option<Vec<QueueStats>> =
            ask_store(shard, store, &Query::Stats(queues.clone()), retry_until).await;
        queues.into_iter().zip(stats.unwrap_or_default())
    }));
    let stored: BTreeMap<_, _> = answers.await.into_iter().flatten().collect();
    let image = shard.image();
    let states = targets.iter().map(async |target| {
        let state = placement(&image, target).unwrap_or_default();
        let stats = match target {
            Target::Queue(queue) | Target::Delayed(queue, _) => stored.get(queue).copied(),
            Target::Subscribers(_) => None,
            Target::Topic(_) if state.leader.is_none() => None,
            Target::Topic(topic) => Some(QueueStats {
                ready: Box::pin(streams::message_count(shard, topic)).await,
                ..QueueStats::default()
            }),
        };
        QueueState { stats, ..state }
    });
    join_all(states).await
}

pub(super) async fn peek<E: Effects, T: DeserializeOwned>(
    shard: &Shard<E>,
    store: StoreId,
    query: &Query,
    retry_until: Monotonic,
) -> Result<Vec<T>> {
    let messages = ask_store(shard, store, query, retry_until).await;
    if let Some(messages) = messages {
        return Ok(messages);
    }
    if let Some(outage) = Box::pin(crate::queues::store::store_outage(shard, store)).await {
        return Err(Error::unavailable(outage));
    }
    // A store repeats a failed read for longer than the query waits.
    let cause: Option<String> = ask(shard, Place::Store(store), &Query::FailedRead(store)).await;
    Err(Error::unavailable(match cause {
        Some(cause) => format!("the queue's store cannot read messages: {cause}; see `millrace cluster`"),
        None => "the queue's leader did not respond; try again".to_owned(),
    }))
}

pub(super) async fn mqtt_clients<E: Effects>(shard: &Shard<E>, ids: BTreeSet<String>) -> Vec<MqttClient> {
    let answers = ask_brokers::<E, Vec<MqttClient>>(shard, &Query::MqttClients(ids), false).await;
    answers.into_values().flatten().flatten().collect()
}

/// Whether a replicated partition would lose its majority of in-sync replicas without `node`.
fn depends_on(partition: &PartitionImage, node: NodeId) -> bool {
    let replicas = partition.replicas.len();
    replicas > 1 && partition.isr.contains(&node) && partition.isr.len() - 1 <= replicas / 2
}

pub(super) async fn nodes<E: Effects>(shard: &Shard<E>, only_local: bool) -> Vec<NodeState> {
    let mut answers = ask_brokers(shard, &Query::Node, only_local).await;
    let image = shard.image();
    let topics = [QUEUE_TOPIC, TOPOLOGY_TOPIC].map(|name| image.queue_topic(name));
    let partitions = || topics.iter().flatten().flat_map(|topic| &topic.partitions);
    let brokers = image.brokers().filter(|broker| !only_local || broker.id == shard.identity.node_id);
    let states = brokers.map(|broker| NodeState {
        id: broker.id.0,
        is_leaving: broker.is_leaving || crate::listeners::shedding::is_shedding(&image, broker.id),
        is_quorum_critical: partitions().any(|partition| depends_on(partition, broker.id)),
        ..answers.remove(&broker.id).flatten().unwrap_or_default()
    });
    states.collect()
}

/// A broker that is down or runs release 0.2.0 has no figures.
pub(super) async fn resources<E: Effects>(shard: &Shard<E>, nodes: Vec<i32>) -> Vec<BTreeMap<String, u64>> {
    let of =
        async |node| ask(shard, Place::Broker(NodeId(node)), &Query::Resources).await.unwrap_or_default();
    join_all(nodes.into_iter().map(&of)).await
}

/// Each broker's connections, still encoded, because decoding them all would stall the shard.
pub(super) async fn connections<E: Effects>(
    shard: &Shard<E>,
    filter: ConnectionFilter,
) -> Result<Vec<(NodeId, Bytes)>> {
    let answers = ask_brokers::<E, Option<Bytes>>(shard, &Query::Connections(filter), false).await;
    let too_many = || Error::bad_request("too many connections to list; ask for one virtual host or user");
    answers
        .into_iter()
        .filter_map(|(node, answer)| Some(answer?.map(|list| (node, list)).ok_or_else(too_many)))
        .collect()
}

pub(super) async fn close_connections<E: Effects>(
    shard: &Shard<E>,
    filter: ConnectionFilter,
    reason: String,
) -> Result<usize> {
    let is_single = filter.name.is_some();
    let answers = ask_brokers::<E, usize>(shard, &Query::Close(filter, reason), false).await;
    let closed = answers.values().flatten().sum();
    match answers.iter().find(|(_, answer)| answer.is_none()) {
        Some((node, _)) if !is_single || closed == 0 => {
            Err(Error::unavailable(format!("broker {node} did not respond; try again")))
        }
        _ => Ok(closed),
    }
}
