//! **Invariant**: when clients are gone, every partition is led, all its replicas are in sync, and all of them have the same records, all of
//! which are committed, and know the same of their producers. No former replica is on record any more.
//!
//! Source: docs/internals/replication.md (life of a record with several replicas: a follower appends the batches as they are); KIP-966.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use broker::metadata::{PartitionImage, is_internal};
use broker::node::shard::Shard;
use bytes::Bytes;
use model::{EndMarker, NodeId, Offset, PartitionId, RecordBatch, TopicId, batches};
use runtime::Clock;
use runtime::sim::SimEffects;
use storage::{ReadLimits, Unmetered};

use super::clients::LEDGER;
use super::nodes::Node;
use super::oracle::Broken;
use super::stage::Stage;

type Running = BTreeMap<NodeId, Rc<Shard<SimEffects>>>;

/// Wait until all replicas agree; nobody writes any more.
pub(super) async fn check(stage: &Stage, brokers: &[Rc<Node>]) -> Result<(), Broken> {
    let clock = stage.world.clock();
    let deadline = clock.now() + TIME_MAX;
    loop {
        // On a slow disk one comparison can outlast the deadline, and meet a replica in the last step of a move.
        let is_last = clock.now() >= deadline;
        match compare_all(brokers).await {
            Ok(()) => return Ok(()),
            Err(what) if is_last => return Err(Broken { invariant: "replicas", what }),
            Err(what) => stage.oracle.tell(|| format!("the replicas differ: {what:.200}")),
        }
        clock.sleep(PAUSE).await;
    }
}

async fn compare_all(brokers: &[Rc<Node>]) -> Result<(), String> {
    let running: Running = brokers
        .iter()
        .filter_map(|broker| broker.running())
        .map(|shard| (shard.services.identity.node_id, shard))
        .collect();
    let Some(image) = running.values().next().map(|shard| shard.services.image()) else {
        return Err("no broker runs".to_owned());
    };
    // Before any log is read: that takes seconds on a slow disk, and the image would be out of date by then.
    for topic in image.topics() {
        for (id, partition) in topic.partition_ids().zip(&topic.partitions) {
            check_settled(partition).map_err(|what| format!("{}-{id}: {what}", topic.name))?;
        }
    }
    for topic in image.topics() {
        for id in topic.partition_ids() {
            let Some(partition) = topic.partition(id) else { continue };
            let compared = compare(
                &running,
                topic.id,
                id,
                partition,
                is_internal(&topic.name) || [LEDGER, "__queues", "__topology"].contains(&&*topic.name),
            )
            .await;
            compared.map_err(|what| format!("{}-{id}: {what}", topic.name))?;
        }
    }
    Ok(())
}

fn check_settled(partition: &PartitionImage) -> Result<(), String> {
    if partition.leader == PartitionImage::NO_LEADER || partition.isr.len() < partition.replicas.len() {
        return Err(format!("it is not whole: {partition:?}"));
    }
    let durable = partition.record().durable;
    let is_changing =
        !matches!(durable.rule(), replication::AckRule::InSync | replication::AckRule::Majority);
    if partition.moves.is_some() || is_changing || durable.directories().count() > partition.isr.len() {
        return Err(format!("it is not settled: {partition:?}"));
    }
    Ok(())
}

async fn compare(
    running: &Running,
    topic_id: TopicId,
    id: PartitionId,
    partition: &PartitionImage,
    is_compacted: bool,
) -> Result<(), String> {
    let mut copies: Vec<(NodeId, Copied)> = Vec::new();
    for node in &partition.replicas {
        let shard = running.get(node).ok_or_else(|| format!("{node} does not run"))?;
        let copied = shard.call_all(move |shard| async move { Copied::of(&shard, topic_id, id).await });
        let copied = copied.await.into_iter().flatten().next();
        let copied = copied.unwrap_or_else(|| Err("it is not there".to_owned()));
        copies.push((*node, copied.map_err(|what| format!("on {node}: {what}"))?));
    }
    let start = copies.iter().map(|(_, copied)| copied.start).max().unwrap_or_default();
    let [(leader, first), others @ ..] = &copies[..] else { return Err("it has no replicas".to_owned()) };
    for (node, other) in &copies {
        if other.committed != other.end {
            return Err(format!("{node} has records to {}, committed to {}", other.end, other.committed));
        }
    }
    for (node, other) in others {
        if first.end != other.end || (!is_compacted && !first.from(start).eq(other.from(start))) {
            return Err(format!("from {start} on {leader} has {first:?}, {node} has {other:?}"));
        }
        // Who began behind the start knows fewer.
        if start == 0 && !is_compacted && first.producers != other.producers {
            return Err(format!("{leader} knows of {:?}, {node} of {:?}", first.producers, other.producers));
        }
        if is_compacted
            && let (here, there) = (first.newest(), other.newest())
            && here != there
        {
            let keys = here.keys().chain(there.keys());
            let differs = keys.filter(|key| here.get(*key) != there.get(*key));
            let told = differs.map(|key| {
                let of =
                    |found: &BTreeMap<Vec<u8>, (Offset, Vec<u8>)>| found.get(key).map(|(offset, _)| offset.0);
                format!("{:?} at {:?} and {:?}", String::from_utf8_lossy(key), of(&here), of(&there))
            });
            return Err(format!("{leader} and {node} have {}", told.collect::<Vec<_>>().join(", ")));
        }
    }
    Ok(())
}

/// What one replica has.
pub(super) struct Copied {
    start: i64,
    end: i64,
    committed: i64,
    /// Each with its epoch and its last sequence.
    producers: Vec<(i64, i16, i32)>,
    /// Batches by their last offsets.
    pub(super) batches: BTreeMap<i64, Bytes>,
}

impl std::fmt::Debug for Copied {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let sums: Vec<_> = self.batches.iter().map(|(last, batch)| (last, crc32c::crc32c(batch))).collect();
        write!(f, "{}..{} {sums:?}", self.start, self.end)
    }
}

impl Copied {
    /// `None` if this shard does not have it; `Err` if it cannot be read.
    pub(super) async fn of(
        shard: &Shard<SimEffects>,
        topic_id: TopicId,
        id: PartitionId,
    ) -> Option<Result<Self, String>> {
        let partition = shard.services.replicas.hosted(topic_id, id)?;
        let log = &partition.log;
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        let (mut next, mut found) = (start, BTreeMap::new());
        while next < end {
            let limits = ReadLimits { max_bytes: 1 << 20, min_one: true, up_to: end };
            let read = match log.read_within(next, limits, false, &Unmetered).await {
                Ok(read) => read,
                Err(error) => return Some(Err(format!("at {next}: {error}"))),
            };
            let bytes = Bytes::from(Vec::from_iter(read.in_memory()).concat());
            // Behind its last batch a compacted log may have nothing.
            let Some(last) = batches(&bytes).map_while(Result::ok).last() else { break };
            next = last.next_offset();
            let whole = batches(&bytes).map_while(Result::ok);
            found.extend(whole.map(|batch| (batch.last_offset().0, bytes.slice_ref(batch.bytes()))));
        }
        let committed = partition.high_watermark().0;
        Some(Ok(Self {
            start: start.0,
            end: end.0,
            committed,
            producers: log
                .active_producers(usize::MAX)
                .iter()
                .map(|it| (it.id.0, it.epoch.0, it.last_sequence.0))
                .collect(),
            batches: found,
        }))
    }

    fn from(&self, start: i64) -> impl Iterator<Item = (&i64, &Bytes)> {
        self.batches.range(start..)
    }

    /// The newest committed value of each key: replicas are compacted at different times.
    fn newest(&self) -> BTreeMap<Vec<u8>, (Offset, Vec<u8>)> {
        let (mut newest, mut commits) = (BTreeMap::new(), BTreeMap::new());
        let all =
            self.batches.values().rev().map(|bytes| RecordBatch::parse(bytes).expect("it was just parsed"));
        let committed: Vec<_> = all
            .filter(|batch| {
                commits.extend(EndMarker::of(batch).map(|marker| (marker.producer.id, marker.commits)));
                !batch.is_transactional()
                    || (!batch.is_control() && commits.get(&batch.producer_id()) == Some(&true))
            })
            .collect();
        for batch in committed.iter().rev() {
            for record in batch.iter().map_while(Result::ok) {
                let key = record.key.unwrap_or_default().to_vec();
                match record.value {
                    Some(value) => newest.insert(key, (record.offset, value.to_vec())),
                    None => newest.remove(&key),
                };
            }
        }
        newest
    }
}

/// How long replicas may take to agree. What they lack is copied, and they are asked into the ISR.
const TIME_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
