//! When a disk is too full for publishes.
//!
//! Draining a queue takes writes on a quorum: acknowledgements, checkpoints and the sweep. So publishers are blocked before the disk of
//! any in-sync replica reaches its reserve.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use model::NodeId;
use runtime::{Clock, Effects};
use storage::LogManager;

use super::creation::partition_key;
use super::handle::Handle;
use super::shared_log::SharedLog;
use crate::queues::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;

/// Space above the reserve for publishes that are already in flight: this fraction of the disk, up to a limit.
const MARGIN_SHARE: u64 = 16;
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// How often followers are asked while the log grows slowly, and how long they may take to respond.
const INTERVAL: Duration = Duration::from_secs(1);

/// The first byte of a request. The store's number follows, and the response is one byte: 1 if the replica's disk is short.
const ASK_SPACE: u8 = 1;

pub(super) fn is_short<E: Effects>(manager: &LogManager<E>) -> bool {
    is_short_after(manager, 0)
}

/// The same once this many more bytes are appended.
pub(super) fn is_short_after<E: Effects>(manager: &LogManager<E>, bytes: usize) -> bool {
    let space = manager.spare_space();
    space.available.saturating_sub(bytes as u64) <= (space.total / MARGIN_SHARE).min(MARGIN_BYTES_MAX)
}

/// Keep [`Handle::has_full_follower`] current until the store ends.
pub(super) async fn watch_followers<E: Effects>(
    shard: Rc<ShardServices<E>>,
    handle: Rc<Handle>,
    log: Rc<SharedLog<E>>,
) {
    let (clock, mut full) = (shard.effects.clock(), BTreeSet::new());
    let [.., high, low] = log.partition.name.partition.0.to_be_bytes();
    let request = Bytes::from(vec![ASK_SPACE, high, low]);
    while !handle.has_ended.get() {
        if log.unchecked_bytes.take() > 0 || !full.is_empty() {
            let mut followers = log.partition.look_at_replica(|replica| replica.record().isr.clone());
            followers.remove(&shard.identity.node_id);
            let asked = followers.into_iter().map(async |node| {
                let answer =
                    pipes::call(&shard, Place::Broker(node), Service::Store, request.clone(), INTERVAL).await;
                answer.map_or(full.contains(&node), |answer| answer.first() == Some(&1)).then_some(node)
            });
            full = join_all(asked).await.into_iter().flatten().collect();
            if handle.has_full_follower.replace(!full.is_empty()) == full.is_empty() {
                handle.wake.notify_one();
            }
        }
        clock.finish_by(clock.now() + INTERVAL, log.grown.notified()).await;
    }
}

/// Respond to a leader. An unknown request gets an empty response.
pub(super) fn answer<E: Effects>(
    shard: Rc<ShardServices<E>>,
    _from: NodeId,
    request: Bytes,
) -> LocalBoxFuture<'static, Bytes> {
    Box::pin(async move {
        let [ASK_SPACE, high, low] = request[..] else { return Bytes::new() };
        let Some(key) = partition_key(&shard.image(), u16::from_be_bytes([high, low])) else {
            return Bytes::new();
        };
        let is_full = shard.call(shard.owner(key.topic, key.partition), move |owner| async move {
            let partition = owner.replicas.hosted(key.topic, key.partition);
            partition.and_then(|it| owner.replicas.manager_of(&it)).is_some_and(|manager| is_short(manager))
        });
        Bytes::from(vec![u8::from(is_full.await)])
    })
}
