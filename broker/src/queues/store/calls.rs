//! Questions that brokers ask each other about their replicas of a store.
//!
//! A request is the question's byte and the store's number. An unknown request gets an empty response.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use model::{NodeId, PartitionId};
use runtime::Effects;

use super::creation::partition_key;
use super::sweeper;
use crate::queues::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;

#[derive(Debug, Clone, Copy)]
pub(super) enum Question {
    /// The response is one byte: 1 if the replica's disk is short of space.
    Space = 1,
    /// The response is the batch with the newest committed live set, or empty.
    LiveSet = 2,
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
        let question = [Question::Space, Question::LiveSet].into_iter().find(|it| *it as u8 == byte);
        let number = u16::from_be_bytes([high, low]);
        let Some((question, key)) = question.zip(partition_key(&shard.image(), number)) else {
            return Bytes::new();
        };
        let answered = shard.call(shard.owner(key.topic, key.partition), move |owner| async move {
            let Some(partition) = owner.replicas.hosted(key.topic, key.partition) else {
                return Bytes::new();
            };
            match question {
                Question::Space => {
                    let is_short =
                        owner.replicas.manager_of(&partition).is_some_and(|it| it.is_short_after(0));
                    Bytes::from(vec![u8::from(is_short)])
                }
                Question::LiveSet => sweeper::newest_live_set(&partition).await.unwrap_or_default(),
            }
        });
        answered.await
    })
}
