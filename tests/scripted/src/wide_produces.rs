//! Proves that a Produce for very many partitions, which gets its memory piece by piece, holds up neither those of others nor the
//! order of its own connection.

use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use model::{Offset, RecordBatchBuilder};
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic};
use runtime::sim::{Fault, FaultKind, OpKind};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, fetch, produce, produced, send_produce, values};

/// 8 MiB for what is appended: 256 small batches at a time.
const SETTINGS: [(&str, &str); 1] = [("millrace.memory.per.shard.bytes", "16777216")];

const PARTITIONS: i32 = 700;

#[test]
fn small_ones_go_on_beside_wide_ones() {
    in_world(120, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "wide", PARTITIONS).await;
        create_topic(&mut client, "small", 1).await;
        world.disk("a").inject(Fault::new(OpKind::Write, FaultKind::Slow(Duration::from_millis(5))));
        let all: Vec<i32> = (0..PARTITIONS).collect();
        let mut wide = Vec::new();
        for _ in 0..6 {
            wide.push(Client::connect(&node, broker.address).await);
        }
        let began = node.clock().now();
        let wide = join_all(wide.iter_mut().map(|client| produce(client, "wide", &all, -1, "wide")));
        let mut slowest = Duration::ZERO;
        let small = async {
            loop {
                let began = node.clock().now();
                assert_eq!(
                    produce(&mut client, "small", &[0], -1, "small").await.expect("an answer")[0].0,
                    0
                );
                slowest = slowest.max(node.clock().now().since(began));
            }
        };
        let answers = match select(std::pin::pin!(wide), std::pin::pin!(small)).await {
            Either::Left((answers, _)) => answers,
            Either::Right((never, _)) => never,
        };
        let codes = answers.into_iter().flat_map(|answer| answer.expect("an answer"));
        assert_eq!(codes.filter(|(code, _)| *code == 0).count(), 6 * all.len());
        let took = node.clock().now().since(began);
        assert!(slowest * 4 < took, "a small one took {slowest:?}, all wide ones {took:?}");
    });
}

#[test]
fn wide_ones_go_on_beside_many_small_ones() {
    in_world(122, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "wide", PARTITIONS).await;
        create_topic(&mut client, "small", 100).await;
        world.disk("a").inject(Fault::new(OpKind::Write, FaultKind::Slow(Duration::from_millis(5))));
        let all: Vec<i32> = (0..PARTITIONS).collect();
        let mut others = Vec::new();
        for _ in 0..100 {
            others.push(Client::connect(&node, broker.address).await);
        }
        let value = "x".repeat(50_000);
        let small = join_all(others.iter_mut().zip(0..).map(async |(client, partition)| {
            loop {
                let answer = produce(client, "small", &[partition], -1, &value).await;
                assert_eq!(answer.expect("an answer")[0].0, 0);
            }
        }));
        let began = node.clock().now();
        let wide = async {
            for _ in 0..5 {
                let answer = produce(&mut client, "wide", &all, -1, "wide").await.expect("an answer");
                assert!(answer.iter().all(|(code, _)| *code == 0));
            }
        };
        select(std::pin::pin!(wide), std::pin::pin!(small)).await;
        let took = node.clock().now().since(began);
        assert!(took < Duration::from_secs(2), "{took:?}");
    });
}

/// A disk that does not answer holds up only what needs it.
#[test]
fn wide_ones_that_wait_for_the_disk_leave_room_for_other_answers() {
    in_world(123, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "t", PARTITIONS).await;
        world.disk("a").inject(Fault::new(OpKind::Write, FaultKind::Slow(Duration::from_secs(20))));
        let all: Vec<i32> = (0..PARTITIONS).collect();
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"wide")).build();
        let mut wide = Vec::new();
        for _ in 0..8 {
            let mut client = Client::connect(&node, broker.address).await;
            send_produce(&mut client, "t", &all, -1, &batch).await.expect("sent");
            wide.push(client);
        }
        let began = node.clock().now();
        node.clock().sleep_until(began + Duration::from_secs(1)).await;
        let topics = [MetadataRequestTopic { name: Some("t"), ..MetadataRequestTopic::default() }];
        let request = MetadataRequest { topics: Some(topics[..].into()), ..MetadataRequest::default() };
        let answer = client.call(9, &request).await.expect("an answer");
        assert_eq!(answer.topics[0].partitions.len(), all.len());
        let took = node.clock().now().since(began);
        assert!(took < Duration::from_secs(2), "{took:?}");
    });
}

/// Else nobody could write to many partitions until the connection counts as idle.
#[test]
fn answers_that_nobody_reads_make_way_for_other_wide_ones() {
    in_world(124, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "t", PARTITIONS).await;
        let all: Vec<i32> = (0..PARTITIONS).collect();
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"wide")).build();
        let mut unread = Client::connect(&node, broker.address).await;
        // More answers than the socket takes.
        for _ in 0..16 {
            send_produce(&mut unread, "t", &all, -1, &batch).await.expect("sent");
        }
        let began = node.clock().now();
        node.clock().sleep_until(began + Duration::from_secs(1)).await;
        assert_eq!(produce(&mut client, "t", &all, -1, "wide").await.expect("an answer").len(), all.len());
        let took = node.clock().now().since(began);
        assert!(took < Duration::from_secs(5), "{took:?}");
    });
}

#[test]
fn what_follows_a_wide_one_on_its_connection_is_appended_behind_it() {
    for shards in [1, 2] {
        in_world(121, async |world| {
            let node = world.node("a");
            let broker = Broker::start(node.clone(), shards, &SETTINGS).await;
            let mut client = Client::connect(&node, broker.address).await;
            create_topic(&mut client, "t", PARTITIONS).await;
            world.disk("a").inject(Fault::new(OpKind::Write, FaultKind::Slow(Duration::from_millis(5))));
            let all: Vec<i32> = (0..PARTITIONS).collect();
            let ends = [PARTITIONS - 2, PARTITIONS - 1];
            let sent =
                [("0", &all[..]), ("1", &ends[..]), ("2", &all[..]), ("3", &ends[..]), ("4", &ends[..])];
            for (value, partitions) in sent {
                let batch =
                    RecordBatchBuilder::new(Offset(0)).record(1, None, Some(value.as_bytes())).build();
                send_produce(&mut client, "t", partitions, -1, &batch).await.expect("sent");
            }
            for (offset, (_, partitions)) in (0..).zip(sent) {
                let answers = produced(&mut client).await.expect("an answer");
                assert_eq!(answers.len(), partitions.len());
                assert_eq!(answers[answers.len() - 2..], [(0, offset); 2]);
            }
            let from = ends.map(|partition| (partition, 0));
            let response = fetch(&mut client, "t", &from, 1, Duration::ZERO).await.expect("an answer");
            for (_, values) in values(&response) {
                let expected: Vec<_> = (0..5).map(|at| (at, at.to_string())).collect();
                assert_eq!(values, expected);
            }
        });
    }
}
