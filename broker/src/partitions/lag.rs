//! How far groups are behind: their coordinators ask the leaders of what they read, every few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use model::{LeaderEpoch, NodeId, Offset, PartitionId, TopicPartition};
use replication::lane::PartitionKey;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};
use storage::Log;

use crate::coordination::groups::{FetchOffsetsRequest, ListRequest, Request, Response};
use crate::coordination::shares::StoreMark;
use crate::metadata::GROUP_TOPIC;
use crate::metrics::GroupLag;
use crate::partitions::brokers::ask_broker;
use crate::partitions::internal_topics::locate;
use crate::partitions::owners::{PartitionQuestion, ask_owners};
use crate::replicas::{Partition, read_batches};
use crate::shard::services::ShardServices;

const INTERVAL: Duration = Duration::from_secs(5);
/// Positions of one request, each of which may have to be read.
const ASKED_AT_ONCE: usize = 32;
/// What is read to get past markers, and how often at most.
const READ_BYTES: usize = 4_096;
const READS_MAX: usize = 16;

type Position = (PartitionKey, Offset);
/// The high watermark of each, and the time of the first batch from there on.
type Backlogs = BTreeMap<Position, (Offset, Option<i64>)>;

/// Keep the lags of this shard's groups in its statistics, until the broker stops.
pub async fn watch<E: Effects>(shard: Rc<ShardServices<E>>) {
    let (clock, mut known) = (shard.effects.clock(), Backlogs::new());
    while !shard.stopping() {
        let committed = committed(&shard).await;
        let mut by_leader = BTreeMap::<NodeId, BTreeSet<Position>>::new();
        for (.., position, _) in &committed {
            shard
                .image()
                .partition(position.0)
                .map(|it| by_leader.entry(it.leader).or_default().insert(*position));
        }
        known =
            join_all(by_leader.into_iter().map(|(leader, positions)| ask(&shard, leader, positions, &known)))
                .await
                .into_iter()
                .flatten()
                .collect();
        let now_ms = clock.unix_ms();
        let lags = committed.into_iter().filter_map(|(group, partition, position, finished)| {
            let (end, since_ms) = known.get(&position)?;
            let age_ms = since_ms.and_then(|since_ms| u64::try_from(now_ms.saturating_sub(since_ms)).ok());
            Some(GroupLag {
                group,
                partition,
                offsets: (end.0 - position.1.0).saturating_sub_unsigned(finished).max(0),
                age: Duration::from_millis(age_ms.unwrap_or(0)),
            })
        });
        shard.stats.lags.replace(lags.collect());
        clock.sleep(INTERVAL).await;
    }
}

/// The first committed offsets, those of groups with members before others. Each comes with the number of later offsets that a share group has finished.
async fn committed<E: Effects>(shard: &ShardServices<E>) -> Vec<(Arc<str>, TopicPartition, Position, u64)> {
    let (groups, max, mut found) =
        (&shard.coordinators.groups, shard.config().metrics_lags_max(), Vec::new());
    if max == 0 || groups.count() == 0 {
        return found;
    }
    let listed = groups.ask_all(&Request::List(ListRequest { states: Vec::new(), types: Vec::new() })).await;
    let (idle, busy): (Vec<_>, Vec<_>) =
        listed.into_iter().flat_map(Response::into_list).flatten().partition(|group| group.state == "Empty");
    for listed in busy.into_iter().chain(idle).take(max) {
        let (group_id, is_shared) = (listed.group_id, listed.protocol_type == "share");
        let Some(at) = locate(shard, GROUP_TOPIC, &group_id).filter(|_| found.len() < max) else { break };
        let (group, image) = (Arc::<str>::from(&*group_id), shard.image());
        let told = groups
            .ask(
                at,
                Request::FetchOffsets(FetchOffsetsRequest {
                    member: None,
                    group_id,
                    require_stable: false,
                    topics: None,
                }),
            )
            .await;
        for told in told.into_fetch_offsets().topics {
            let Some(topic) = image.topic(&told.name) else { continue };
            found.extend(told.partitions.iter().filter(|it| it.offset >= 0).take(max - found.len()).map(
                |it| {
                    let partition = PartitionId(it.partition);
                    (
                        Arc::clone(&group),
                        TopicPartition::new(Arc::clone(&topic.name), partition),
                        (PartitionKey { topic: topic.id, partition }, Offset(it.offset)),
                        StoreMark::in_metadata(&it.metadata)
                            .0
                            .filter(|_| is_shared)
                            .map_or(0, |mark| mark.finished),
                    )
                },
            ));
        }
    }
    found
}

/// Where a group has not moved, nothing is read again.
async fn ask<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    leader: NodeId,
    positions: BTreeSet<Position>,
    known: &Backlogs,
) -> Backlogs {
    let (mut found, time_of) = (Backlogs::new(), |position: &Position| known.get(position)?.1);
    for some in Vec::from_iter(positions).chunks(ASKED_AT_ONCE) {
        let positions = some.iter().map(|it| (it.0, time_of(it).is_none().then_some(it.1))).collect();
        let Some(LeaderReply::Backlogs { backlogs }) =
            ask_broker(shard, leader, LeaderRequest::Backlogs { positions }).await
        else {
            break;
        };
        found.extend(
            some.iter()
                .zip(backlogs)
                .filter_map(|(it, told)| told.map(|(end, time)| (*it, (end, time.or(time_of(it)))))),
        );
    }
    found
}

/// Answer a coordinator.
pub(crate) async fn backlogs<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    positions: Vec<(PartitionKey, Option<Offset>)>,
) -> LeaderReply {
    let questions = positions.into_iter().map(|(key, question)| PartitionQuestion {
        of: Ok((key.topic, key.partition)),
        leader_epoch: LeaderEpoch::NONE,
        question,
    });
    let look = async |partition: Rc<Partition<E>>, from: Option<Offset>| {
        let end = partition.high_watermark();
        let Some(from) = from else { return Ok((end, None)) };
        Ok((end, first_timestamp(&partition.log, from, end).await))
    };
    LeaderReply::Backlogs {
        backlogs: ask_owners(shard, questions, look).await.into_iter().map(Result::ok).collect(),
    }
}

/// The time of the first batch between two offsets that has anything for a consumer.
async fn first_timestamp<E: Effects>(log: &Log<E>, from: Offset, end: Offset) -> Option<i64> {
    let mut next = from.max(log.log_start_offset());
    for _ in 0..READS_MAX {
        let read =
            if next < end { read_batches(log, next, READ_BYTES).await.ok()?.concat() } else { Vec::new() };
        let batches = model::batches(&read).map_while(Result::ok);
        match model::first_timestamp(batches.take_while(|batch| batch.base_offset() < end)) {
            ControlFlow::Break(time) => return time,
            ControlFlow::Continue(behind) => next = behind,
        }
    }
    None
}
