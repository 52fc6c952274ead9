//! Proves that a partition moves to another shard while the broker runs: producers notice nothing, and a power cut at any moment loses nothing.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use broker::{Mutant, plant};
use model::{Offset, PartitionId, RecordBatchBuilder};
use net::protocol::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use net::protocol::delete_topics::DeleteTopicsRequest;
use net::protocol::describe_log_dirs::DescribeLogDirsRequest;
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use runtime::sim::SimWorld;
use runtime::{Clock, Effects};

use crate::elections::client_of;
use crate::harness::{Broker, Client, in_world};
use crate::power_cut::{Acked, PARTITIONS, check, write_for_ever};
use crate::quorum::pause;
use crate::records::{create_topic, produce, produced, send_produce};

const SHARDS: usize = 3;

/// The shards that have a partition of `t` open.
async fn hosts(broker: &Broker, partition: i32) -> Vec<usize> {
    let topic = broker.shard.image().topic("t").unwrap().id;
    let found = broker.shard.call_all(move |shard| async move {
        shard.replicas.hosted(topic, PartitionId(partition)).map(|_| shard.index)
    });
    found.await.into_iter().flatten().collect()
}

/// Pin the first `partitions` of `t` to the shards after their present ones, and return those.
async fn rotate(broker: &Broker, client: &mut Client, partitions: i32) -> Vec<usize> {
    let topic = broker.shard.image().topic("t").unwrap().id;
    let shards: Vec<_> =
        (0..partitions).map(|it| (broker.shard.owner(topic, PartitionId(it)) + 1) % SHARDS).collect();
    let pins: Vec<_> = shards.iter().enumerate().map(|(at, shard)| format!("t-{at}:{shard}")).collect();
    let (pins, node) = (pins.join(","), broker.shard.identity.node_id.to_string());
    let configs =
        [AlterableConfig { name: "millrace.partition.shards", config_operation: 0, value: Some(&pins) }];
    let resources =
        [AlterConfigsResource { resource_type: 4, resource_name: &node, configs: configs[..].into() }];
    let request = IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
    assert_eq!(client.call(1, &request).await.unwrap().responses[0].error_code, 0);
    shards
}

/// Complete when partition 0 of `t` is closed for a move, and a random time later.
async fn during_move(world: &SimWorld, broker: &Broker) {
    while !hosts(broker, 0).await.is_empty() {
        world.clock().sleep(Duration::from_micros(100)).await;
    }
    world.clock().sleep(Duration::from_micros(world.node("client").random() % 8_000)).await;
}

/// Return whether a producer with five requests in flight gets every offset in order while its partition goes around the shards.
fn goes_unnoticed(seed: u64) -> bool {
    in_world(seed, async |world| {
        let broker = Broker::start(world.node("broker"), SHARDS, &[]).await;
        let (mut admin, mut client) = (client_of(&world, &broker).await, client_of(&world, &broker).await);
        create_topic(&mut admin, "t", 1).await;
        let (in_order, batch) = (
            Rc::new(Cell::new(true)),
            RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"x")).build(),
        );
        let (seen, clock) = (Rc::clone(&in_order), world.clock());
        world.node("client").spawn(async move {
            for number in 0_i64.. {
                send_produce(&mut client, "t", &[0], -1, &batch).await.unwrap();
                if number >= 4 && produced(&mut client).await.unwrap() != [(0, number - 4)] {
                    return seen.set(false);
                }
                clock.sleep(Duration::from_micros(300)).await;
            }
        });
        for _ in 0..SHARDS {
            let wanted = rotate(&broker, &mut admin, 1).await;
            pause(&world, 1_200).await;
            assert_eq!(hosts(&broker, 0).await, wanted);
        }
        let moved = broker.shard.call_all(|shard| async move { shard.stats.partitions_moved() }).await;
        assert_eq!(moved, [1; SHARDS]);
        in_order.get()
    })
}

#[test]
fn a_producer_notices_nothing() {
    assert!((2420..2423).all(goes_unnoticed));
    for bug in [Mutant::HoldsNoAppends, Mutant::HandsOverUnacknowledged] {
        plant(Some(bug));
        assert!(!(2420..2430).all(goes_unnoticed), "{bug:?} went unnoticed");
    }
}

/// Return whether pipelining producers get every offset in order while their partitions change directories, and one changes shards too.
fn directory_moves_go_unnoticed(seed: u64) -> bool {
    in_world(seed, async |world| {
        let broker = Broker::start(world.node("broker"), SHARDS, &[("log.dirs", "/a,/b")]).await;
        let (mut admin, in_order) = (client_of(&world, &broker).await, Rc::new(Cell::new(true)));
        create_topic(&mut admin, "t", 3).await;
        let acknowledged = Rc::new(Cell::new(0));
        for partition in 0..3 {
            let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"x")).build();
            let (mut client, clock) = (client_of(&world, &broker).await, world.clock());
            let (seen, count) = (Rc::clone(&in_order), Rc::clone(&acknowledged));
            world.node("client").spawn(async move {
                for number in 0_i64.. {
                    send_produce(&mut client, "t", &[partition], -1, &batch).await.unwrap();
                    if number >= 4 && produced(&mut client).await.unwrap() != [(0, number - 4)] {
                        return seen.set(false);
                    }
                    count.update(|count| count + 1);
                    clock.sleep(Duration::from_millis(1)).await;
                }
            });
        }
        for path in ["/a", "/b"] {
            let topics = [AlterReplicaLogDirTopic { name: "t", partitions: [0, 1, 2][..].into() }];
            let dirs = [AlterReplicaLogDir { path, topics: topics[..].into() }];
            rotate(&broker, &mut admin, 1).await;
            admin.call(2, &AlterReplicaLogDirsRequest { dirs: dirs[..].into() }).await.unwrap();
            pause(&world, 1_500).await;
            let described = admin.call(4, &DescribeLogDirsRequest { topics: None }).await.unwrap().results;
            let mut used = described.iter().filter(|dir| dir.topics.iter().any(|topic| topic.name == "t"));
            assert_eq!((used.next().map(|dir| &*dir.log_dir), used.count()), (Some(path), 0));
        }
        let before = acknowledged.get();
        pause(&world, 100).await;
        in_order.get() && acknowledged.get() > before
    })
}

#[test]
fn a_producer_notices_nothing_of_a_move_to_another_directory() {
    assert!((2440..2443).all(directory_moves_go_unnoticed));
    for bug in [Mutant::HoldsNoAppends, Mutant::HandsOverUnacknowledged] {
        plant(Some(bug));
        assert!(!(2440..2450).all(directory_moves_go_unnoticed), "{bug:?} went unnoticed");
    }
}

#[test]
fn a_stop_or_a_power_cut_during_a_move_loses_nothing() {
    for seed in 2430..2436 {
        in_world(seed, async |world| {
            let (acked, mut pinned) = (Acked::default(), Vec::new());
            for start in 0..5 {
                let broker = Broker::start(world.node("broker"), SHARDS, &[]).await;
                let mut client = client_of(&world, &broker).await;
                if start == 0 {
                    create_topic(&mut client, "t", PARTITIONS).await;
                }
                for (partition, shard) in (0..).zip(pinned) {
                    assert_eq!(hosts(&broker, partition).await, [shard], "dynamic pins count at a start");
                }
                check(&mut client, &acked).await;
                pinned = rotate(&broker, &mut client, PARTITIONS).await;
                client.end();
                pause(&world, 900).await;
                for id in 0..2 {
                    world.node("client").spawn(write_for_ever(
                        client_of(&world, &broker).await,
                        id,
                        Rc::clone(&acked),
                    ));
                }
                during_move(&world, &broker).await;
                if start % 2 == 0 {
                    world.crash("broker");
                } else {
                    broker.stop().await;
                }
            }
            assert!(!acked.borrow().is_empty(), "seed {seed} wrote nothing");
        });
    }
}

#[test]
fn a_topic_that_is_deleted_during_a_move_can_be_created_again() {
    for seed in 2440..2470 {
        in_world(seed, async |world| {
            let broker = Broker::start(world.node("broker"), SHARDS, &[]).await;
            let mut client = client_of(&world, &broker).await;
            for _ in 0..3 {
                create_topic(&mut client, "t", 1).await;
                assert_eq!(
                    produce(&mut client, "t", &[0], -1, "first").await.unwrap(),
                    [(0, 0)],
                    "seed {seed}"
                );
                rotate(&broker, &mut client, 1).await;
                during_move(&world, &broker).await;
                let request = DeleteTopicsRequest {
                    topic_names: ["t"][..].into(),
                    timeout_ms: 60_000,
                    ..Default::default()
                };
                assert_eq!(client.call(5, &request).await.unwrap().responses[0].error_code, 0);
            }
            pause(&world, 1_000).await;
            assert_eq!(world.disk("broker").read("/data/t-0/partition.metadata"), None, "seed {seed}");
        });
    }
}
