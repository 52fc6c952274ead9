//! DescribeShareGroupOffsets: where share groups stand, and how many records they have yet to complete (KIP-1226).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use futures_util::{StreamExt, stream};
use model::{NodeId, Offset, PartitionId};
use net::protocol::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as AskedGroup,
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as ToldGroup,
    DescribeShareGroupOffsetsResponsePartition as ToldPartition,
    DescribeShareGroupOffsetsResponseTopic as ToldTopic,
};
use replication::lane::PartitionKey;
use replication::link::{LeaderReply, LeaderRequest, ShareState};
use runtime::{Clock, Effects};

use crate::coordination::groups::{FetchTopic, FetchedOffset, GroupKind};
use crate::kafka::access::{Access, denied};
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::handlers::groups::modern_groups::{Refusal, refusal, summary};
use crate::kafka::handlers::groups::offset_fetch::{current_topics, fetch, id_of, take_denied};
use crate::kafka::request::RequestContext;
use crate::partitions::brokers::{PATIENCE, ask_broker};
use crate::queues::shares;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

const LOOKUPS_AT_ONCE: usize = 64;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeShareGroupOffsetsRequest<'_>,
) -> DescribeShareGroupOffsetsResponse {
    let (mut room, mut groups) = (AnswerRoom::new(shard, context, request.groups.len()).await, Vec::new());
    for asked in request.groups.iter() {
        let group_id = asked.group_id.to_owned();
        groups.push(match describe(shard, context, &mut room, &asked).await {
            Ok(topics) => ToldGroup { group_id, topics, ..Default::default() },
            Err((error_code, error_message)) => {
                ToldGroup { group_id, topics: Vec::new(), error_code, error_message }
            }
        });
    }
    DescribeShareGroupOffsetsResponse { throttle_time_ms: 0, groups }
}

async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    room: &mut AnswerRoom,
    asked: &AskedGroup<'_>,
) -> Result<Vec<ToldTopic>, Refusal> {
    let (image, id) = (shard.image(), asked.group_id);
    let is_shared = match summary(shard, context, room, GroupKind::Share, id).await {
        Err((code, _)) if code == net::protocol::ErrorCode::GroupIdNotFound.code() => false,
        found => found.map(|_| true)?,
    };
    let mut named = asked.topics.map(|topics| {
        topics
            .iter()
            .map(|it| FetchTopic {
                name: it.topic_name.to_owned(),
                topic_id: id_of(&image, it.topic_name),
                partitions: it.partitions.iter().collect(),
            })
            .collect()
    });
    let access = Access::of(shard, context);
    let refused = take_denied(&access, named.as_mut());
    let fetched = fetch(shard, id, None, false, named.or((!is_shared).then(Vec::new))).await;
    if let Some(error) = fetched.error {
        return Err(refusal(error, GroupKind::Share, id));
    }
    let mut topics = current_topics(&image, fetched.topics, false);
    topics.retain(|topic| access.has_topic(&topic.name));
    room.take(topics.iter().map(|topic| 512 + 128 * topic.partitions.len()).sum());
    let key_of = |topic, it: &FetchedOffset| PartitionKey { topic, partition: PartitionId(it.partition) };
    let offsets =
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (key_of(topic.topic_id, it), it)));
    let known = progress(shard, id, offsets.filter(|(_, it)| is_shared && it.offset >= 0).collect()).await;
    let told = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            let unknown = (if is_shared { it.offset } else { -1 }, -1);
            let (start_offset, lag) = known.get(&key_of(topic.topic_id, it)).copied().unwrap_or(unknown);
            ToldPartition {
                partition_index: it.partition,
                start_offset,
                // A reset stores no leader epoch, and Kafka then reports 0.
                leader_epoch: if start_offset < 0 { it.leader_epoch } else { it.leader_epoch.max(0) },
                lag,
                ..Default::default()
            }
        });
        ToldTopic { partitions: partitions.collect(), topic_name: topic.name, topic_id: topic.topic_id }
    });
    let code = net::protocol::ErrorCode::TopicAuthorizationFailed;
    let refused = refused.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| ToldPartition {
            partition_index: it.partition,
            start_offset: -1,
            error_code: code.code(),
            error_message: Some(denied(code).message),
            ..Default::default()
        });
        ToldTopic { partitions: partitions.collect(), topic_name: topic.name, topic_id: model::TopicId::ZERO }
    });
    Ok(told.chain(refused).collect())
}

/// The start offset and the lag of each partition whose leader and store respond.
async fn progress<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    group: &str,
    offsets: BTreeMap<PartitionKey, &FetchedOffset>,
) -> BTreeMap<PartitionKey, (i64, i64)> {
    if shard.image().has_bridges() {
        let lookups = stream::iter(offsets).map(async |(key, it)| {
            let (start, lag) =
                shares::progress(shard, (group, key), (Offset(it.offset), &it.metadata)).await?;
            Some((key, (start.0, lag)))
        });
        let found =
            lookups.buffer_unordered(LOOKUPS_AT_ONCE).take_until(shard.effects.clock().sleep(PATIENCE * 3));
        return found.filter_map(std::future::ready).collect().await;
    }
    let lags = ends(shard, offsets.keys().copied()).await.into_iter().map(|(key, end)| {
        let (start, complete) =
            (offsets[&key].offset, offsets[&key].metadata.matches(ShareState::COMPLETE).count());
        (key, (start, (end.0 - start).saturating_sub_unsigned(complete as u64).max(0)))
    });
    lags.collect()
}

/// The high watermarks of partitions, as far as their leaders tell them.
async fn ends<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    keys: impl Iterator<Item = PartitionKey>,
) -> BTreeMap<PartitionKey, Offset> {
    let (image, mut by_leader, mut ends) =
        (shard.image(), BTreeMap::<NodeId, Vec<_>>::new(), BTreeMap::new());
    for (key, partition) in keys.filter_map(|key| Some((key, image.partition(key)?))) {
        by_leader.entry(partition.leader).or_default().push(key);
    }
    for (leader, keys) in by_leader {
        let positions = keys.iter().map(|key| (*key, None)).collect();
        if let Some(LeaderReply::Backlogs { backlogs }) =
            ask_broker(shard, leader, LeaderRequest::Backlogs { positions }).await
        {
            ends.extend(keys.into_iter().zip(backlogs).filter_map(|(key, backlog)| Some((key, backlog?.0))));
        }
    }
    ends
}
