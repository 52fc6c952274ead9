//! Proves that what the shards have counted for clients reaches /metrics, topic by topic and, if asked for, partition by
//! partition.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker::metadata::{MetadataDelta, MetadataRecord};
use broker::metrics::{ShardStats, StatsBoard, StatsSource};
use broker::node::stats_publisher::publish;
use futures_util::future::{Either, select};
use model::{Offset, RecordBatchBuilder, Uuid};
use net::protocol::delete_topics::DeleteTopicsRequest;
use runtime::executor::ExecutorStats;
use runtime::{Clock, Effects, yield_now};

use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, fetch, produced, send_produce};

/// What is published by now.
async fn published(broker: &Broker, board: &StatsBoard) -> ShardStats {
    let clock = broker.shard.effects.clock();
    clock.sleep_until(clock.now() + Duration::from_secs(2)).await;
    board.snapshot().remove(0)
}

#[test]
fn topics_and_partitions_are_told_with_what_clients_did_to_them() {
    in_world(113, async |world| {
        let settings = [("millrace.metrics.partitions.max", "3")];
        let broker = Broker::start(world.node("broker"), 1, &settings).await;
        let board = Arc::new(StatsBoard::new(1));
        let publishing = publish(Rc::clone(&broker.shard), 0, Arc::clone(&board), ExecutorStats::default);
        broker.shard.effects.spawn(publishing);
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "b", 2).await;
        create_topic(&mut client, "a", 2).await;
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"value")).build();
        for partitions in [&[0, 1][..], &[1]] {
            send_produce(&mut client, "b", partitions, -1, &batch).await.expect("sent");
            produced(&mut client).await.expect("appended");
        }
        fetch(&mut client, "b", &[(1, 0)], 1, Duration::ZERO).await.expect("an answer");

        let stats = published(&broker, &board).await;
        let size = batch.len() as u64;
        let topics: Vec<_> = stats
            .topics
            .iter()
            .map(|topic| (&*topic.topic, topic.produced_bytes / size, topic.fetched_bytes / size))
            .collect();
        assert_eq!(topics, [("a", 0, 0), ("b", 3, 2)]);
        let partitions: Vec<_> = stats
            .partitions
            .iter()
            .map(|one| (&*one.topic, one.partition, one.log_start, one.high_watermark, one.log_end))
            .collect();
        assert_eq!(partitions, [("a", 0, 0, 0, 0), ("a", 1, 0, 0, 0), ("b", 0, 0, 1, 1)], "the first three");
        assert_eq!(stats.partitions_max, 3);

        send_produce(&mut client, "b", &[0], -1, &batch).await.expect("sent");
        produced(&mut client).await.expect("appended");
        let stats = published(&broker, &board).await;
        assert_eq!(stats.topics[1].produced_bytes, 4 * size, "it goes on where it was");

        fetch(&mut client, "b", &[(1, 0)], 1_000_000, Duration::from_millis(500)).await.expect("an answer");
        let stats = published(&broker, &board).await;
        assert_eq!(stats.topics[1].fetched_bytes, 4 * size, "what was read again and again is answered once");

        let names = ["b"];
        let request = DeleteTopicsRequest {
            topic_names: names[..].into(),
            timeout_ms: 5_000,
            ..DeleteTopicsRequest::default()
        };
        client.call(5, &request).await.expect("an answer");
        create_topic(&mut client, "b", 1).await;
        let stats = published(&broker, &board).await;
        assert_eq!(stats.topics[1].produced_bytes, 0, "another topic of this name");
        broker.stop().await;
    });
}

#[test]
fn sizes_follow_appends_and_retention_in_a_log_at_rest() {
    in_world(117, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let board = Arc::new(StatsBoard::new(1));
        broker.shard.effects.spawn(publish(
            Rc::clone(&broker.shard),
            0,
            Arc::clone(&board),
            ExecutorStats::default,
        ));
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 3).await;
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"value")).build();
        send_produce(&mut client, "t", &[0, 2], -1, &batch).await.expect("sent");
        produced(&mut client).await.expect("appended");
        let sizes = |stats: ShardStats| {
            (stats.topics[0].partitions, stats.topics[0].log_bytes, stats.replication.led)
        };
        assert_eq!(sizes(published(&broker, &board).await), (3, 2 * batch.len() as u64, 3));
        crate::elections::set(&mut client, Some("t"), "retention.ms", "1").await;
        let stats = published(&broker, &board).await;
        let logs = broker.shard.logs.all()[0].logs();
        assert_eq!(stats.storage.log_bytes, logs.iter().map(|log| log.size_bytes()).sum::<u64>());
        assert_eq!(sizes(stats), (3, 0, 3));
    });
}

#[test]
fn connections_without_room_are_told() {
    in_world(116, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[("max.connections", "1")]).await;
        let board = Arc::new(StatsBoard::new(1));
        let publishing = publish(Rc::clone(&broker.shard), 0, Arc::clone(&board), ExecutorStats::default);
        broker.shard.effects.spawn(publishing);
        let node = world.node("client");
        let mut served = Client::connect(&node, broker.address).await;
        create_topic(&mut served, "t", 1).await;
        for _ in 0..3 {
            assert_eq!(Client::connect(&node, broker.address).await.frame().await, None);
        }
        let stats = published(&broker, &board).await;
        assert_eq!((stats.connections_accepted, stats.connections_refused), (1, 3));
        broker.stop().await;
    });
}

/// Others go on while the partitions are looked at.
#[test]
fn what_is_read_from_a_topic_that_was_created_just_now_is_told() {
    in_world(115, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 700).await;
        let (shard, board) = (&broker.shard, Arc::new(StatsBoard::new(1)));
        let publishing = publish(Rc::clone(shard), 0, Arc::clone(&board), ExecutorStats::default);
        let creating = async {
            let id = Uuid::from_random([7; 16]);
            let records = [MetadataRecord::Topic { name: "new".to_owned(), id }];
            let before = shard.image();
            let delta = MetadataDelta::of(&before, &records);
            let followed = shard.apply_image(Arc::new(before.with(&records)), &delta);
            shard.stats.fetched(id, 5);
            followed.await;
            published(&broker, &board).await
        };
        let stats = match select(std::pin::pin!(publishing), std::pin::pin!(creating)).await {
            Either::Right((stats, _)) => stats,
            Either::Left(_) => panic!("it publishes until the broker stops"),
        };
        let topics: Vec<_> = stats.topics.iter().map(|topic| (&*topic.topic, topic.fetched_bytes)).collect();
        assert_eq!(topics, [("new", 5), ("t", 0)]);
    });
}

/// Whoever looks at all partitions of a shard lets others go on meanwhile.
#[test]
fn many_partitions_are_looked_at_in_pieces() {
    in_world(114, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 700).await;
        let mut visited = 0;
        let visits = async {
            broker.shard.replicas.for_each(|_| visited += 1).await;
            broker.shard.logs.stats_with_sizes().await.0.logs
        };
        let mut turns = 0;
        let others = async {
            loop {
                turns += 1;
                yield_now().await;
            }
        };
        let logs = match select(std::pin::pin!(visits), std::pin::pin!(others)).await {
            Either::Left((logs, _)) => logs,
            Either::Right((never, _)) => never,
        };
        assert_eq!((visited, logs), (700, 701), "and the metadata log");
        assert!(turns >= 6, "{turns}");
        broker.stop().await;
    });
}
