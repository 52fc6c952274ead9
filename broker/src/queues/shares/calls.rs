//! Administration of share-partitions from any broker: lag, resets and redrive.

use std::rc::Rc;

use ::topology::{decode, encode};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use model::{ErrorCode, Offset};
use queue_types::{ShareCommand, ShareKey, TopicOutcome};
use replication::lane::PartitionKey;
use replication::link::ShareState;
use runtime::{Clock, Effects};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::owner::Owner;
use super::{ask_store, partition_key, share_key, signed, unsigned};
use crate::coordination::groups::{self, FetchOffsetsRequest, FetchTopic};
use crate::coordination::shares::StoreMark;
use crate::metadata::GROUP_TOPIC;
use crate::partitions::brokers::PATIENCE;
use crate::partitions::groups::ask;
use crate::partitions::internal_topics::locate;
use crate::queues::pipes::{self, Place, Service};
use crate::queues::sharer::led;
use crate::shard::services::ShardServices;

const CALLS_AT_ONCE: usize = 64;

/// Each response is an `Option`, which is `None` if the broker cannot answer now.
#[derive(Serialize, Deserialize)]
enum Request {
    /// To the leader: the log start offset and the high watermark.
    Bounds(ShareKey),
    /// To the leader: the coordinator's state has changed.
    Reset(ShareKey),
    /// To the coordinator: the state epoch, or 0 if there is none.
    Epoch(ShareKey),
}

pub(super) async fn serve<E: Effects>(shard: Rc<ShardServices<E>>, request: Bytes) -> Bytes {
    match decode(&request) {
        Ok(Request::Bounds(key)) => {
            let key = partition_key(&key);
            shard.replicas.opened([(key.topic, key.partition)]).await;
            let partition = led(&shard, key).ok();
            encode(&partition.map(|it| (unsigned(it.log_start()), unsigned(it.high_watermark()))))
        }
        Ok(Request::Reset(key)) => {
            let shared = shard.coordinators.shares.named(&(key.group.clone(), partition_key(&key)));
            if let Some(owner) = shared.and_then(|shared| Owner::find(&shard, &shared)) {
                owner.shared.touch();
                owner.save_progress().await;
            }
            encode(&Some(()))
        }
        Ok(Request::Epoch(key)) => encode(&epoch_here(&shard, &key).await),
        Err(_) => encode(&None::<()>),
    }
}

async fn call<E: Effects, T: DeserializeOwned>(
    shard: &Rc<ShardServices<E>>,
    to: PartitionKey,
    request: &Request,
) -> Option<T> {
    let place = Place::Leader(to.topic, to.partition);
    decode(&pipes::call(shard, place, Service::Shares, encode(request), PATIENCE).await.ok()?).ok()?
}

async fn epoch_here<E: Effects>(shard: &Rc<ShardServices<E>>, key: &ShareKey) -> Option<u64> {
    let topic_id = partition_key(key).topic;
    let name = shard.image().topic_by_id(topic_id)?.name.to_string();
    let topics = Some(vec![FetchTopic { name, topic_id, partitions: vec![key.partition.index] }]);
    let request =
        FetchOffsetsRequest { member: None, group_id: key.group.to_string(), require_stable: true, topics };
    let found = ask(shard, &key.group, groups::Request::FetchOffsets(request)).await.into_fetch_offsets();
    let offset = found.topics.first().filter(|_| found.error.is_none())?.partitions.first()?;
    Some(StoreMark::in_metadata(&offset.metadata).0.map_or(0, |mark| mark.epoch))
}

/// The state epoch that the group's coordinator has, or 0 if it has none.
pub(super) async fn current_epoch<E: Effects>(shard: &Rc<ShardServices<E>>, key: &ShareKey) -> Option<u64> {
    let (topic, partition) = locate(shard, GROUP_TOPIC, &key.group)?;
    call(shard, PartitionKey { topic, partition }, &Request::Epoch(key.clone())).await
}

/// Fence sessions that have outlived their members. A leader that misses this notices the reset at its next checkpoint or new session.
pub(crate) async fn announce_reset<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    group: &str,
    keys: Vec<PartitionKey>,
) {
    if shard.image().has_bridges() {
        let calls = stream::iter(keys).for_each_concurrent(CALLS_AT_ONCE, async |key| {
            call::<E, ()>(shard, key, &Request::Reset(share_key(group, key))).await;
        });
        shard.effects.clock().finish_by(shard.effects.clock().now() + PATIENCE, Box::pin(calls)).await;
    }
}

/// The start offset and the lag, given the coordinator's offset and its metadata. It needs `millrace.version` 3.
pub(crate) async fn progress<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    (group, partition): (&str, PartitionKey),
    (start, metadata): (Offset, &str),
) -> Option<(Offset, i64)> {
    let (key, (mark, window)) = (share_key(group, partition), StoreMark::in_metadata(metadata));
    let stored = match mark.filter(|mark| *mark != StoreMark::NEW) {
        Some(mark) => Some((mark.epoch, ask_store(shard, &key, ShareCommand::Describe).await?)),
        None => None,
    };
    let (start, cursor, unfinished) = match stored {
        Some((epoch, TopicOutcome::Share(it, _))) if it.epochs.state == epoch => {
            (it.start, it.cursor, it.unfinished)
        }
        _ => {
            let unfinished = window.chars().filter(|it| *it != ShareState::COMPLETE).count();
            (unsigned(start), unsigned(start) + window.len() as u64, unfinished as u64)
        }
    };
    let (log_start, end): (u64, u64) = call(shard, partition, &Request::Bounds(key)).await?;
    let lag = unfinished.min(cursor.saturating_sub(log_start)) + end.saturating_sub(cursor.max(log_start));
    Some((signed(start.max(log_start)), lag.cast_signed()))
}

/// Offer finished records to the group again.
pub(crate) async fn redrive<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    (group, partition): (&str, PartitionKey),
    offsets: Vec<u64>,
) -> Result<(), ErrorCode> {
    let (key, unavailable) = (share_key(group, partition), ErrorCode::CoordinatorNotAvailable);
    if !shard.image().has_bridges() || current_epoch(shard, &key).await.ok_or(unavailable)? == 0 {
        return Err(ErrorCode::InvalidRecordState);
    }
    match ask_store(shard, &key, ShareCommand::Redrive(offsets)).await {
        Some(TopicOutcome::Count(_)) => Ok(()),
        _ => Err(unavailable),
    }
}
