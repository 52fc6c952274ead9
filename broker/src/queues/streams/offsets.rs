//! Looks up offsets at the leader of a partition, from any broker.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use model::{LeaderEpoch, Offset, batches};
use replication::lane::PartitionKey;
use replication::link::{decode, encode};
use runtime::{Clock, Effects, Monotonic};

use super::arguments::Start;
use crate::partitions::leader_calls::retry_pauses;
use crate::partitions::{ReadFrom, read};
use crate::queues::losses;
use crate::queues::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// How many transaction markers at the end of a log are skipped to find its last records.
const MARKERS_MAX: usize = 16;

const VERSION: u8 = 1;
/// In place of the version, it asks for the offsets from the end of a leader epoch on. That epoch takes the place of the time.
const AFTER_EPOCH: u8 = 2;
/// The version, the partition, and the time in milliseconds since 1970 at which the range starts.
type Request = (u8, PartitionKey, Option<i64>);
/// The start and the end. `None` if the broker is not the leader, or does not know the version.
type Response = Option<(Offset, Offset)>;

/// The committed offsets of a partition, or those since a time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Range {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
}

/// Respond to [`range`], on the shard that owns the partition.
pub(crate) async fn answer_peer<E: Effects>(shard: Rc<ShardServices<E>>, request: Bytes) -> Bytes {
    encode(&range_here(&shard, request).await)
}

async fn range_here<E: Effects>(shard: &Rc<ShardServices<E>>, request: Bytes) -> Response {
    let Ok(((version @ (VERSION | AFTER_EPOCH), key, since), _)) = decode::<Request>(request) else {
        return None;
    };
    shard.replicas.opened(std::iter::once((key.topic, key.partition))).await;
    let partition = shard.replicas.led_with_lease(key.topic, key.partition, LeaderEpoch::NONE).ok()?;
    partition.check_end_known().ok().and(partition.known_high_watermark())?;
    let end = partition.last_stable_offset();
    let start = match since {
        Some(epoch) if version == AFTER_EPOCH => {
            losses::end_of_epoch(&partition, LeaderEpoch(epoch.try_into().ok()?))
        }
        Some(time) => partition.offset_for_timestamp(time, end).await.ok()?.map_or(end, |found| found.offset),
        None => partition.log_start(),
    };
    Some((start.min(end), end))
}

/// `None` if the partition is gone, or no leader responds by the deadline.
pub(crate) async fn range<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: PartitionKey,
    since_unix_ms: Option<i64>,
    deadline: Monotonic,
) -> Option<Range> {
    ask_leader(shard, (VERSION, key, since_unix_ms), deadline).await
}

/// Where the records of a leader epoch and all earlier ones end. A leader of release 0.2.0 does not say.
pub(super) async fn end_of_epoch<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    deadline: Monotonic,
) -> Option<Offset> {
    Some(ask_leader(shard, (AFTER_EPOCH, key, Some(epoch.0.into())), deadline).await?.start)
}

async fn ask_leader<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    request: Request,
    deadline: Monotonic,
) -> Option<Range> {
    let (clock, mut next_pause, key) = (shard.effects.clock(), retry_pauses(), request.1);
    let (request, leader) = (encode(&request), Place::Leader(key.topic, key.partition));
    while clock.now() < deadline && !shard.stopping() && shard.image().partition(key).is_some() {
        let response = pipes::call(shard, leader, Service::Streams, request.clone(), ATTEMPT_TIMEOUT).await;
        if let Ok(Ok((Some((start, end)), _))) = response.map(decode::<Response>) {
            return Some(Range { start, end });
        }
        clock.sleep(next_pause()).await;
    }
    None
}

/// The offset at which a consumer starts. One outside the log becomes its start or end.
pub(super) async fn resolve<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: PartitionKey,
    start: Start,
    deadline: Monotonic,
) -> Option<Offset> {
    let since = if let Start::UnixMs(time) = start { Some(time) } else { None };
    let range = range(shard, key, since, deadline).await?;
    match start {
        Start::First | Start::UnixMs(_) => Some(range.start),
        Start::Next => Some(range.end),
        Start::Offset(offset) => Some(Offset(offset).max(range.start).min(range.end)),
        Start::Last => last_batch(shard, key, range, deadline).await,
    }
}

async fn last_batch<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: PartitionKey,
    range: Range,
    deadline: Monotonic,
) -> Option<Offset> {
    for offset in (range.start.0..range.end.0).rev().take(MARKERS_MAX).map(Offset) {
        let found =
            read(shard, ReadFrom { key, offset, max_bytes: 1, committed_only: true }, deadline).await.ok()?;
        if let Some(batch) = batches(&found.batches).flatten().next().filter(|it| !it.is_control()) {
            return Some(batch.base_offset().max(range.start));
        }
    }
    Some(range.end)
}
