//! Proves that a connection moves to the shard of its partition, and that its client notices nothing.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use model::{Offset, PartitionId, RecordBatchBuilder};
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic};
use runtime::sim::SimWorld;

use crate::elections::client_of;
use crate::harness::{Broker, Client, in_world};
use crate::quorum::pause;
use crate::records::{create_topic, produce, produced, send_produce};
use crate::replicated::Cluster;

const SHARDS: usize = 3;

/// A broker, its only connection, and a partition of `t` that is on another shard than that.
async fn apart(world: &SimWorld, settings: &[(&str, &str)]) -> (Broker, Client, i32, usize) {
    let broker = Broker::start(world.node("broker"), SHARDS, settings).await;
    let mut client = client_of(world, &broker).await;
    create_topic(&mut client, "t", 3).await;
    let (topic, here) =
        (broker.shard.image().topic("t").unwrap().id, shards_of_connections(&broker).await[0]);
    let owner = |partition| broker.shard.owner(topic, PartitionId(partition));
    let partition = (0..3).find(|partition| owner(*partition) != here).unwrap();
    let owner = owner(partition);
    (broker, client, partition, owner)
}

async fn shards_of_connections(broker: &Broker) -> Vec<usize> {
    let counts = broker.node.call_all(|shard| async move { shard.connections.count() }).await;
    counts.iter().enumerate().flat_map(|(shard, count)| vec![shard; *count]).collect()
}

/// Produce for three seconds with five requests in flight, to the partitions in turn.
async fn produce_steadily(world: &SimWorld, client: &mut Client, partitions: &[i32]) {
    let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(&[7; 300])).build();
    for number in 0..605 {
        if number < 600 {
            send_produce(client, "t", &[partitions[number % partitions.len()]], -1, &batch).await.unwrap();
        }
        if let Some(answered) = number.checked_sub(5) {
            let offset = i64::try_from(answered / partitions.len()).unwrap();
            assert_eq!(produced(client).await.unwrap(), [(0, offset)]);
        }
        if number % 5 == 0 {
            pause(world, 25).await;
        }
    }
}

#[test]
fn a_producer_moves_with_requests_in_flight_and_keeps_counting_toward_its_address() {
    for seed in 2410..2416 {
        in_world(seed, async |world| {
            let (broker, mut client, partition, owner) =
                apart(&world, &[("max.connections.per.ip", "1")]).await;
            produce_steadily(&world, &mut client, &[partition]).await;
            assert_eq!(shards_of_connections(&broker).await, [owner]);
            let stats = broker.shard.call_all(|shard| async move {
                [shard.stats.connections.get(), shard.stats.accepted.get(), shard.stats.connections_moved()]
            });
            let stats = stats.await;
            assert_eq!([0, 1, 2].map(|at| stats.iter().map(|it| it[at]).sum::<u64>()), [1, 1, 1]);
            assert_eq!(client_of(&world, &broker).await.frame().await, None, "the address is at its limit");
            client.end();
            pause(&world, 2_000).await;
            create_topic(&mut client_of(&world, &broker).await, "u", 1).await;
            broker.stop().await;
        });
    }
}

#[test]
fn a_connection_stays_if_its_traffic_is_spread_or_moves_are_off() {
    for is_spread in [true, false] {
        in_world(2416, async |world| {
            let setting = ("millrace.connection.moves.enable", if is_spread { "true" } else { "false" });
            let (broker, mut client, partition, _) = apart(&world, &[setting]).await;
            let before = shards_of_connections(&broker).await;
            produce_steadily(&world, &mut client, &if is_spread { vec![0, 1, 2] } else { vec![partition] })
                .await;
            assert_eq!(shards_of_connections(&broker).await, before);
        });
    }
}

#[test]
fn a_consumer_keeps_its_fetch_session() {
    in_world(2417, async |world| {
        let (broker, mut client, partition, owner) = apart(&world, &[]).await;
        let partitions =
            [FetchPartition { partition, partition_max_bytes: 1 << 20, ..FetchPartition::default() }];
        let topics = [FetchTopic { topic: "t", partitions: partitions[..].into(), ..FetchTopic::default() }];
        let mut session_id = 0;
        for session_epoch in 0..150 {
            let topics = topics[..usize::from(session_epoch == 0)].into();
            let request = FetchRequest {
                session_id,
                session_epoch,
                topics,
                max_wait_ms: 20,
                min_bytes: 1,
                ..Default::default()
            };
            let response = client.call(12, &request).await.unwrap();
            assert!(response.error_code == 0 && response.session_id != 0, "{session_epoch}: {response:?}");
            session_id = response.session_id;
        }
        assert_eq!(shards_of_connections(&broker).await, [owner]);
        let sessions = broker.shard.call_all(|shard| async move { shard.sessions.borrow().len() }).await;
        assert_eq!((sessions[owner], sessions.iter().sum()), (1, 1));
    });
}

#[test]
fn replication_streams_move_to_the_shard_of_their_partition() {
    let moves = (2420..2424).map(|seed| {
        in_world(seed, async |world| {
            let mut cluster = Cluster::start(world, SHARDS).await;
            cluster.pass(Duration::from_millis(300)).await;
            let leader = &cluster.running[&1];
            let owner = leader.shard.owner(leader.shard.image().topic("t").unwrap().id, PartitionId(0));
            assert_eq!(shards_of_connections(leader).await, [owner; 2], "seed {seed}");
            let moved = leader.shard.call_all(|shard| async move { shard.stats.connections_moved() }).await;
            let accepted = leader.shard.call_all(|shard| async move { shard.stats.accepted.get() }).await;
            assert_eq!(accepted.iter().sum::<u64>(), 2, "seed {seed}: a follower had to reconnect");
            let mut client = cluster.client(1).await;
            assert_eq!(produce(&mut client, "t", &[0], -1, "x").await, Some(vec![(0, 0)]));
            cluster.heal().await;
            for (_, broker) in std::mem::take(&mut cluster.running) {
                broker.stop().await;
            }
            moved[owner]
        })
    });
    assert!(moves.sum::<u64>() > 0, "every stream began on the right shard");
}
