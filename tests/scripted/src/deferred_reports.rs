//! Proves that replication streams combine their reports under bulk traffic, and that a deferred report is late by a bounded time only.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use model::{NodeId, Offset, PartitionId, RecordBatchBuilder};
use replication::{Durability, Mutant, ReplicaConfig, plant};
use runtime::Clock;
use runtime::sim::{Latency, SimWorld};

use crate::harness::in_world;
use crate::records::{produced, send_produce};
use crate::replicated::{Cluster, NODES, TOPIC, name};

const BULK: usize = 12_000;
const SMALL: usize = 100;
const BATCHES: usize = 100;

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn batch(bytes: usize) -> Bytes {
    RecordBatchBuilder::new(Offset(0)).record(1, None, Some(&vec![b'x'; bytes])).build()
}

/// Start a cluster whose writes take `write`, and append enough for its logs to be open and prewritten.
async fn warm_cluster(
    world: SimWorld,
    durability: Durability,
    has_rack_readers: bool,
    write: Duration,
) -> Cluster {
    let mut cluster =
        Cluster::start_selecting(world, 1, ReplicaConfig::new(2, durability), has_rack_readers).await;
    cluster.pass(millis(300)).await;
    let hop = Duration::from_micros(50);
    cluster.world.set_net_delay(Latency { min: hop, max: hop });
    NODES.for_each(|node| cluster.world.disk(&name(node)).set_latency(Latency { min: write, max: write }));
    let mut client = cluster.client(1).await;
    for _ in 0..20 {
        send_produce(&mut client, "t", &[0], -1, &batch(BULK)).await.unwrap();
        produced(&mut client).await.unwrap();
    }
    cluster.heal().await;
    cluster
}

/// How many different log ends of node 3 its leader sees, and how many high watermarks node 3 sees, while batches arrive every 0.4 ms.
fn reports(bytes: usize, has_rack_readers: bool) -> (usize, usize) {
    in_world(1, async |world| {
        let mut cluster = warm_cluster(world, Durability::QuorumFsync, has_rack_readers, millis(4)).await;
        let mut client = cluster.client(1).await;
        let [leader, follower] =
            [1, 3].map(|node| cluster.running[&node].shard.replicas.hosted(TOPIC, PartitionId(0)).unwrap());
        let (mut log_ends, mut watermarks) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..BATCHES {
            send_produce(&mut client, "t", &[0], -1, &batch(bytes)).await.unwrap();
            cluster.pass(Duration::from_micros(400)).await;
            log_ends.insert(leader.look_at_replica(|it| it.progress(NodeId(3)).unwrap().log_end));
            watermarks.insert(follower.high_watermark());
        }
        // The last watermark has no records to travel with.
        while leader.high_watermark() < leader.log.log_end_offset() {
            cluster.pass(Duration::from_micros(100)).await;
        }
        cluster.pass(millis(if has_rack_readers || bytes == SMALL { 1 } else { 21 })).await;
        assert_eq!(follower.high_watermark(), leader.high_watermark());
        (log_ends.len(), watermarks.len())
    })
}

#[test]
fn only_bulk_traffic_is_reported_less_often() {
    let (log_ends, watermarks) = reports(BULK, false);
    assert!(log_ends <= BATCHES / 2 && watermarks >= 4, "{log_ends} log ends, {watermarks} watermarks");
    let (log_ends, _) = reports(SMALL, false);
    assert!(log_ends >= BATCHES * 9 / 10, "{log_ends} log ends");
}

#[test]
fn a_follower_that_serves_consumers_gets_watermarks_at_once() {
    let (_, watermarks) = reports(BULK, true);
    assert!(watermarks >= 4, "{watermarks} watermarks");
}

/// The slowest acknowledgement of batches that are sent one at a time, while the disk of one follower does nothing.
fn slowest_beside_a_stalled_disk(durability: Durability, bytes: usize) -> Duration {
    in_world(1, async |world| {
        let cluster = warm_cluster(world, durability, false, Duration::from_micros(100)).await;
        let (mut client, clock) = (cluster.client(1).await, cluster.world.clock());
        cluster.world.disk(&name(3)).stall(Duration::from_secs(20));
        let mut slowest = Duration::ZERO;
        for _ in 0..5 {
            let sent = clock.now();
            send_produce(&mut client, "t", &[0], -1, &batch(bytes)).await.unwrap();
            assert_eq!(produced(&mut client).await.unwrap()[0].0, 0);
            slowest = slowest.max(clock.now().since(sent));
        }
        slowest
    })
}

#[test]
fn a_stalled_disk_of_one_follower_delays_bulk_writes_by_two_milliseconds_at_most() {
    let [small, bulk] = [SMALL, BULK].map(|it| slowest_beside_a_stalled_disk(Durability::QuorumFsync, it));
    assert!(small < millis(1) && bulk < millis(3), "{small:?}, {bulk:?}");
    plant(Some(Mutant::DefersAgain));
    let planted = slowest_beside_a_stalled_disk(Durability::QuorumFsync, BULK);
    plant(None);
    assert!(planted > millis(100), "the planted bug goes unnoticed: {planted:?}");
}

#[test]
fn a_topic_that_acknowledges_from_memory_gets_every_report_at_once() {
    let slowest = slowest_beside_a_stalled_disk(Durability::Kafka, BULK);
    assert!(slowest < millis(1), "{slowest:?}");
}
