//! Questions that brokers ask each other about their replicas of a store.
//!
//! A request is the question's byte and the store's number. An unknown request gets an empty response.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use model::{NodeId, PartitionId};
use queue_types::StoreId;
use replication::lane::PartitionKey;
use runtime::Effects;

use super::creation::partition_key;
use super::{outage, sweeper};
use crate::metadata::{MetadataImage, TOPOLOGY_TOPIC};
use crate::queues::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;

#[derive(Debug, Clone, Copy)]
pub(super) enum Question {
    /// The response is one byte: 1 if the replica's disk is short of space.
    Space = 1,
    /// The response is the batch with the newest committed live set, or empty.
    LiveSet = 2,
    /// The response is the reason why the replica cannot serve until an operator acts, or empty.
    StoreFailure = 3,
    /// The same for `__topology`.
    TopologyFailure = 4,
}

impl Question {
    const ALL: [Self; 4] = [Self::Space, Self::LiveSet, Self::StoreFailure, Self::TopologyFailure];

    /// The partition that it is about.
    pub(super) fn partition(self, image: &MetadataImage, number: u16) -> Option<PartitionKey> {
        match self {
            Self::TopologyFailure => {
                Some(PartitionKey { topic: image.queue_topic(TOPOLOGY_TOPIC)?.id, partition: PartitionId(0) })
            }
            _ => partition_key(image, number),
        }
    }
}

/// Ask a broker about its replica of a partition of `__queues`. `None` if it does not respond.
pub(super) async fn ask<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    node: NodeId,
    question: Question,
    store: PartitionId,
) -> Option<Bytes> {
    let [.., high, low] = store.0.to_be_bytes();
    let request = Bytes::from(vec![question as u8, high, low]);
    let timeout = Duration::from_secs(if matches!(question, Question::LiveSet) { 10 } else { 1 });
    pipes::call(shard, Place::Broker(node), Service::Store, request, timeout).await.ok()
}

/// Respond to another broker.
pub(super) fn answer<E: Effects>(
    shard: Rc<ShardServices<E>>,
    _from: NodeId,
    request: Bytes,
) -> LocalBoxFuture<'static, Bytes> {
    Box::pin(async move {
        let [byte, high, low] = request[..] else { return Bytes::new() };
        let number = u16::from_be_bytes([high, low]);
        let question = Question::ALL.into_iter().find(|it| *it as u8 == byte);
        let Some((question, key)) = question.and_then(|it| Some((it, it.partition(&shard.image(), number)?)))
        else {
            return Bytes::new();
        };
        let answered = shard.call(shard.owner(key.topic, key.partition), move |owner| async move {
            let failure = |store| outage::own_failure(&owner, key, store).unwrap_or_default().into();
            match (question, owner.replicas.hosted(key.topic, key.partition)) {
                (Question::StoreFailure, _) => failure(Some(StoreId::Shared(number))),
                (Question::TopologyFailure, _) => failure(None),
                (_, None) => Bytes::new(),
                (Question::Space, Some(partition)) => {
                    let is_short =
                        owner.replicas.manager_of(&partition).is_some_and(|it| it.is_short_after(0));
                    Bytes::from(vec![u8::from(is_short)])
                }
                (Question::LiveSet, Some(partition)) => {
                    sweeper::newest_live_set(&partition).await.unwrap_or_default()
                }
            }
        });
        answered.await
    })
}
