//! The sizes and rates of topics and replicas on this node.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ::console::statistics::{Merge, REPLICAS_MAX, Replica, Traffic};
use client::cluster::Key;
use model::{PartitionId, TopicId};
use replication::lane::PartitionKey;
use runtime::{Effects, yield_now};

use super::{Finish, encode, recent};
use crate::metadata::MetadataImage;
use crate::metrics::Intervals;
use crate::shard::services::ShardServices;

/// Topics or partitions that are read between two yields.
const AT_ONCE: usize = 64;

/// One shard's sizes and recent flows. Fetches count on the shard of the connection, so the two need not match.
type Part<K, V> = (Vec<(K, V)>, Intervals);

pub(super) async fn of_topics<E: Effects>(shard: &Rc<ShardServices<E>>) -> Finish {
    let (parts, image) = (shard.call_all(topic_sizes).await, shard.image());
    Box::new(move || encode(&sum_topics(&parts, &image)))
}

async fn topic_sizes<E: Effects>(shard: Rc<ShardServices<E>>) -> Part<TopicId, Traffic> {
    let image = shard.image();
    let mut sizes = Vec::with_capacity(image.topic_count());
    for (count, topic) in (1..).zip(image.topics()) {
        if let Some(it) = shard.replicas.topic_totals(topic.id).filter(|it| it.log_bytes > 0) {
            sizes.push((
                topic.id,
                Traffic {
                    bytes: it.led_bytes,
                    disk_bytes: it.log_bytes,
                    records: it.records,
                    ..Traffic::default()
                },
            ));
        }
        if count % AT_ONCE == 0 {
            yield_now().await;
        }
    }
    (sizes, recent(&shard).borrow().intervals.clone())
}

fn sum_topics<'a>(parts: &[Part<TopicId, Traffic>], image: &'a MetadataImage) -> BTreeMap<&'a str, Traffic> {
    let mut sum = BTreeMap::<TopicId, Traffic>::new();
    for (sizes, intervals) in parts {
        let all = sizes.iter().copied().chain(rates(intervals).map(|(key, rate)| (key.topic, rate)));
        all.for_each(|(topic, traffic)| sum.entry(topic).or_default().merge(&traffic));
    }
    sum.into_iter().filter_map(|(id, traffic)| Some((&*image.topic_by_id(id)?.name, traffic))).collect()
}

pub(super) async fn of_replicas<E: Effects>(shard: &Rc<ShardServices<E>>, keys: Vec<Key>) -> Finish {
    let keys = Arc::new(keys);
    let parts = shard.call_all(|shard| replica_sizes(shard, keys)).await;
    Box::new(move || encode(&sum_replicas(&parts)))
}

async fn replica_sizes<E: Effects>(
    shard: Rc<ShardServices<E>>,
    keys: Arc<Vec<Key>>,
) -> Part<PartitionKey, Replica> {
    let (image, mut found) = (shard.image(), Vec::new());
    for some in keys[..keys.len().min(REPLICAS_MAX)].chunks(AT_ONCE) {
        found.extend(some.iter().filter_map(|key| {
            let partition = shard.replicas.hosted(image.topic(&key.0)?.id, PartitionId(key.1))?;
            let (log, high_watermark) = (&partition.log, partition.high_watermark().0);
            let (start, bytes) = (partition.log_start().0, log.size_bytes());
            let records = u64::try_from(high_watermark - start).unwrap_or(0);
            let replica = Replica {
                key: key.clone(),
                leads: partition.leads(),
                start,
                high_watermark,
                log_end: log.log_end_offset().0,
                traffic: Traffic { bytes, disk_bytes: bytes, records, ..Traffic::default() },
            };
            Some((partition.key(), replica))
        }));
        yield_now().await;
    }
    (found, recent(&shard).borrow().intervals.clone())
}

fn sum_replicas(parts: &[Part<PartitionKey, Replica>]) -> Vec<Replica> {
    let mut replicas = BTreeMap::from_iter(parts.iter().flat_map(|(replicas, _)| replicas).cloned());
    for (key, rate) in parts.iter().flat_map(|(_, intervals)| rates(intervals)) {
        replicas.entry(key).and_modify(|replica| replica.traffic.merge(&rate));
    }
    replicas.into_values().collect()
}

/// What each flow adds to the rates of its partition.
fn rates(intervals: &Intervals) -> impl Iterator<Item = (PartitionKey, Traffic)> {
    let seconds = intervals.iter().map(|(length, _)| length.as_secs_f64()).sum::<f64>().max(1.0);
    intervals.iter().flat_map(|(_, flows)| flows.iter()).map(move |flow| {
        let [records_in, bytes_in, bytes_out] =
            [flow.records_in, flow.bytes_in, flow.bytes_out].map(|it| it as f64 / seconds);
        (flow.key, Traffic { records_in, bytes_in, bytes_out, ..Traffic::default() })
    })
}
