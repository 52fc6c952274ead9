//! Calls to the topology leader and its followers.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use ::topology::cluster::Reply;
use ::topology::{decode, encode};
use futures_util::future::{Either, select};
use model::PartitionId;
use replication::lane::PartitionKey;
use runtime::Effects;
use serde::Serialize;

use crate::metadata::{MetadataImage, TOPOLOGY_TOPIC};
use crate::queues::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;

/// How long a caller waits for a reply.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failed call.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The partition of `__topology`, once it exists.
pub(super) fn log_key(image: &MetadataImage) -> Option<PartitionKey> {
    image.queue_topic(TOPOLOGY_TOPIC).map(|topic| PartitionKey { topic: topic.id, partition: PartitionId(0) })
}

pub(super) fn retry(reason: &str) -> Reply {
    Reply::Retry(reason.to_owned())
}

/// Make one call with a `Request`, which the author of a change may follow. `None` if no reply arrived, in which case the request may still take effect.
pub(super) async fn call<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    to: Place,
    request: &impl Serialize,
) -> Option<Reply> {
    let reply = Box::pin(pipes::call(shard, to, Service::Topology, encode(request), CALL_TIMEOUT)).await;
    decode(&reply.ok()?).ok()
}

/// Call the leader once, with the request for its epoch.
pub(super) async fn call_leader<E: Effects, R: Serialize>(
    shard: &Rc<ShardServices<E>>,
    request: impl FnOnce(i32) -> R,
) -> Reply {
    let find = |image: &MetadataImage| {
        log_key(image).and_then(|key| Some((key, image.partition(key)?.leader_epoch)))
    };
    let Some((key, epoch)) = find(&shard.image()) else { return retry("topic __topology does not exist") };
    let reply = call(shard, Place::Leader(key.topic, key.partition), &request(epoch.0)).await;
    reply.unwrap_or_else(|| retry("the leader of __topology is unreachable"))
}

/// Run `work`, but give it up as soon as a metadata change makes `is_obsolete` true.
pub(super) async fn unless_metadata<E: Effects, T>(
    shard: &ShardServices<E>,
    is_obsolete: impl Fn() -> bool,
    work: impl Future<Output = T> + Unpin,
) -> Option<T> {
    let obsolete = pin!(async {
        while !is_obsolete() {
            shard.current.image_changed().await;
        }
    });
    match select(obsolete, work).await {
        Either::Left(_) => None,
        Either::Right((result, _)) => Some(result),
    }
}
