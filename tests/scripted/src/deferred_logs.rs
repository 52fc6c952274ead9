//! Proves that a broker that opens its logs in the background serves every request as if they were open.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::sync::Arc;
use std::time::Duration;

use broker::metrics::{Readiness, StatsBoard, StatsSource};
use broker::node::stats_publisher::announce_ready;
use broker::{Mutant, plant};
use model::{Offset, PartitionId, RecordBatchBuilder};
use net::protocol::delete_topics::DeleteTopicsRequest;
use net::protocol::describe_log_dirs::DescribeLogDirsRequest;
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use runtime::sim::SimWorld;

use crate::elections::client_of;
use crate::harness::{Broker, in_world};
use crate::quorum::pause;
use crate::records::{create_topic, fetch, produce, produced, send_produce, values};

const PARTITIONS: i32 = 1_200;
const LAST: i32 = PARTITIONS - 1;

/// A broker that has just started, with one record in each partition of `t`.
async fn restarted(world: &SimWorld, shards: usize) -> Broker {
    let broker = Broker::start(world.node("broker"), shards, &[]).await;
    let mut client = client_of(world, &broker).await;
    create_topic(&mut client, "t", PARTITIONS).await;
    let answers = produce(&mut client, "t", &Vec::from_iter(0..PARTITIONS), -1, "old").await.unwrap();
    assert!(answers.iter().all(|answer| *answer == (0, 0)));
    client.end();
    broker.stop().await;
    world.crash("broker");
    assert!(world.disk("broker").read("/data/.millrace_quickstop").is_some());
    Broker::start(world.node("broker"), shards, &[]).await
}

async fn is_open(broker: &Broker, partition: i32) -> bool {
    let topic = broker.shard.image().topic("t").unwrap().id;
    let hosted = broker
        .shard
        .call_all(move |shard| async move { shard.replicas.hosted(topic, PartitionId(partition)).is_some() });
    hosted.await.contains(&true)
}

#[test]
fn requests_wait_for_their_logs_only() {
    in_world(2401, async |world| {
        let broker = restarted(&world, 2).await;
        let mut client = client_of(&world, &broker).await;
        assert!(!is_open(&broker, LAST).await);
        let response = fetch(&mut client, "t", &[(LAST, 0)], 1, Duration::ZERO).await.unwrap();
        assert_eq!(values(&response), [(LAST, vec![(0, "old".to_owned())])]);

        let partitions =
            [ListOffsetsPartition { partition_index: LAST - 1, timestamp: -1, ..Default::default() }];
        let topics = [ListOffsetsTopic { name: "t", partitions: partitions[..].into() }];
        let request = ListOffsetsRequest { replica_id: -1, topics: topics[..].into(), ..Default::default() };
        let told = client.call(7, &request).await.unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!((told.error_code, told.offset), (0, 1));

        // The second must not overtake the first, which waits for another log as well.
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"new")).build();
        for partitions in [&[LAST, LAST - 2][..], &[LAST]] {
            send_produce(&mut client, "t", partitions, -1, &batch).await.unwrap();
        }
        assert_eq!(produced(&mut client).await.unwrap(), [(0, 1), (0, 1)]);
        assert_eq!(produced(&mut client).await.unwrap(), [(0, 2)]);
        assert!(!is_open(&broker, LAST - 3).await, "the background has not come this far");

        let told = client.call(2, &DescribeLogDirsRequest { topics: None }).await.unwrap();
        assert_eq!(told.results[0].topics[0].partitions.len(), usize::try_from(PARTITIONS).unwrap());
    });
}

#[test]
fn the_broker_is_ready_when_it_knows_its_offline_partitions() {
    in_world(2402, async |world| {
        let broker = restarted(&world, 1).await;
        world.disk("broker").set_content(format!("/data/t-{LAST}/partition.metadata"), b"damaged".to_vec());
        let (readiness, board) = (Readiness::default(), Arc::new(StatsBoard::new(1)));
        announce_ready(&broker.shard, &board, &readiness).await;
        assert!(!readiness.is_ready());
        pause(&world, 10_000).await;
        assert_eq!((readiness.is_ready(), board.snapshot()[0].offline.count), (true, 1));
    });
}

#[test]
fn a_topic_can_be_deleted_before_its_logs_are_open() {
    let leaves_logs = || {
        in_world(2403, async |world| {
            let broker = restarted(&world, 1).await;
            let request = DeleteTopicsRequest {
                topic_names: ["t"][..].into(),
                timeout_ms: 60_000,
                ..Default::default()
            };
            let told = client_of(&world, &broker).await.call(5, &request).await.unwrap();
            assert_eq!(told.responses[0].error_code, 0);
            world.disk("broker").read(format!("/data/t-{LAST}/partition.metadata")).is_some()
        })
    };
    assert!(!leaves_logs());
    plant(Some(Mutant::KeepsDeferredLog));
    assert!(leaves_logs());
}

#[test]
fn a_stop_before_all_logs_are_open_loses_nothing() {
    in_world(2404, async |world| {
        let broker = restarted(&world, 2).await;
        pause(&world, 3).await;
        assert!(!is_open(&broker, LAST).await);
        broker.stop().await;
        world.crash("broker");
        assert_eq!(
            world.disk("broker").read("/data/.kafka_cleanshutdown"),
            None,
            "not all logs have checkpoints"
        );
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let answers =
            produce(&mut client_of(&world, &broker).await, "t", &Vec::from_iter(0..PARTITIONS), -1, "new")
                .await;
        assert!(answers.unwrap().iter().all(|answer| *answer == (0, 1)));
    });
}
