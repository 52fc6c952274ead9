//! One full disk of three does not stop a partition, and every way to free space works on a replica that is out of sync.

use broker::node::simulated::{problems, watch_health};
use model::{NodeId, Offset, RecordBatchBuilder};
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};
use runtime::{Clock, Disk, Effects};

use crate::elections::{client_of, cluster_with, extent, record, set};
use crate::harness::{Broker, in_world};
use crate::quorum::{NAMES, pause};
use crate::records::{create_topic, produced, send_produce};

const RESERVE: u64 = 4 << 20;
const BATCH_BYTES: usize = 256 << 10;

async fn free(world: &SimWorld, name: &str) -> u64 {
    world.node(name).disk().space("/data".as_ref()).await.unwrap().available
}

/// Size the disk so that this much of it is free.
pub(super) async fn resize(world: &SimWorld, name: &str, bytes: u64) {
    let space = world.node(name).disk().space("/data".as_ref()).await.unwrap();
    world.disk(name).set_capacity(Some(space.total - space.available + bytes));
}

/// Resize the disk, and give the broker time to notice.
async fn leave_free(world: &SimWorld, name: &str, bytes: u64) {
    resize(world, name, bytes).await;
    pause(world, 1_500).await;
}

/// Write batches with `acks=all` to whichever broker leads, within 10 s each.
async fn fill(world: &SimWorld, brokers: &[Broker], batches: usize) {
    let now_ms = world.node("client").clock().unix_ms();
    let batch = RecordBatchBuilder::new(Offset(0)).record(now_ms, None, Some(&vec![1; BATCH_BYTES])).build();
    for _ in 0..batches {
        for attempt in 0.. {
            let leader = &brokers[usize::try_from(record(&brokers[1]).leader.0 - 1).unwrap()];
            let mut client = client_of(world, leader).await;
            send_produce(&mut client, "t", &[0], -1, &batch).await.unwrap();
            if produced(&mut client).await.unwrap()[0].0 == 0 {
                break;
            }
            assert!(attempt < 100, "the partition takes no records");
            pause(world, 100).await;
        }
    }
}

/// A cluster whose first broker, which is also the controller, has 2 MiB of "t" in one segment and then a full disk.
async fn with_full_disk(world: &SimWorld, replicas: &[i32]) -> Vec<Broker> {
    let brokers = cluster_with(world, replicas).await;
    let mut client = client_of(world, &brokers[1]).await;
    set(&mut client, None, "millrace.disk.reserve.bytes", &RESERVE.to_string()).await;
    fill(world, &brokers, 8).await;
    leave_free(world, NAMES[0], RESERVE - 100_000).await;
    let began = world.clock().now();
    fill(world, &brokers, 3).await;
    assert!(world.clock().now().since(began).as_millis() < 1_000, "the replica withdraws at once");
    assert!(!record(&brokers[1]).isr.contains(&NodeId(1)));
    assert!(free(world, NAMES[0]).await > RESERVE - 200_000, "replication has used the reserve");
    brokers
}

#[test]
fn every_way_to_free_space_brings_the_replica_back() {
    for (way, replicas) in ["grow", "reserve", "retention.ms", "retention.bytes", "records"]
        .into_iter()
        .zip([[1, 2, 3], [2, 1, 3]].into_iter().cycle())
    {
        in_world(4501, async |world| {
            let brokers = with_full_disk(&world, &replicas).await;
            let mut client = client_of(&world, &brokers[1]).await;
            match way {
                "grow" => world.disk(NAMES[0]).set_capacity(None),
                "reserve" => set(&mut client, None, "millrace.disk.reserve.bytes", "1048576").await,
                "retention.ms" => set(&mut client, Some("t"), way, "1000").await,
                "retention.bytes" => set(&mut client, Some("t"), way, "300000").await,
                _ => {
                    let partitions = [DeleteRecordsPartition { partition_index: 0, offset: 8 }];
                    let topics = [DeleteRecordsTopic { name: "t", partitions: partitions[..].into() }];
                    let request = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: 5_000 };
                    assert_eq!(client.call(2, &request).await.unwrap().topics[0].partitions[0].error_code, 0);
                }
            }
            pause(&world, 8_000).await;
            assert_eq!(record(&brokers[1]).isr.len(), 3, "{way}");
            assert_eq!(extent(&brokers[0]).await.1, extent(&brokers[2]).await.1, "{way}");
        });
    }
}

#[test]
fn a_controller_that_cannot_write_its_metadata_log_hands_over_and_returns() {
    in_world(4502, async |world| {
        let brokers = cluster_with(&world, &[1, 2, 3]).await;
        watch_health(&brokers[0].shard);
        leave_free(&world, NAMES[0], 0).await;
        // The outcome of the request is unknown.
        let topics = [CreatableTopic {
            name: "first",
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        let request =
            CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 1_000, validate_only: false };
        world.disk(NAMES[0]).inject(Fault::new(OpKind::Write, FaultKind::NoSpace));
        client_of(&world, &brokers[1]).await.call(7, &request).await.unwrap();
        pause(&world, 8_000).await;
        assert!(brokers[1].shard.image().broker(NodeId(1)).unwrap().is_fenced);
        let found = problems(&brokers[0].shard).await;
        let has = |kind: &str| found.iter().any(|(code, _)| code == kind);
        assert!(has("disk_full") && !has("disk_stalled"), "{found:?}");
        create_topic(&mut client_of(&world, &brokers[1]).await, "meanwhile", 1).await;
        fill(&world, &brokers, 2).await;
        world.disk(NAMES[0]).clear_faults();
        world.disk(NAMES[0]).set_capacity(None);
        pause(&world, 10_000).await;
        assert_eq!(record(&brokers[0]).isr.len(), 3);
    });
}
