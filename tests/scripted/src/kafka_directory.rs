//! Proves that the directory of an Apache Kafka 4.4 that was broker and controller in one opens in place, and that a snapshot
//! keeps what Kafka wants back; and that a change which Kafka has begun and not ended is none.
//!
//! The fixture: a node created `orders` and deleted another topic, was stopped and started again, and took a snapshot between.

use std::path::Path;
use std::time::Duration;

use broker::metadata::{MetadataImage, Snapshot};
use model::{LeaderEpoch, NodeId, RecordBatchBuilder, Uuid};
use net::protocol::encode_metadata;
use net::protocol::records::begin_transaction_record::BeginTransactionRecord;
use net::protocol::records::topic_record::TopicRecord;
use runtime::Clock;
use runtime::sim::{OpKind, SimWorld};

use crate::harness::{Broker, Client, in_world};
use crate::metadata::{topics, without_brokers};
use crate::records::{create_topic, fetch, produce, values};

fn lay_out(world: &SimWorld) {
    lay_out_but(world, None);
}

/// Without the files that end so.
fn lay_out_but(world: &SimWorld, ending: Option<&str>) {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../broker/tests/fixtures/kafka-4");
    let mut dirs = vec![fixture.clone()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).expect("the fixture is there") {
            let path = entry.expect("it can be listed").path();
            if path.is_dir() {
                dirs.push(path);
                continue;
            }
            if ending.is_some_and(|ending| path.to_string_lossy().ends_with(ending)) {
                continue;
            }
            let below = path.strip_prefix(&fixture).expect("it was found there");
            let content = std::fs::read(&path).expect("it can be read");
            world.disk("broker").set_content(Path::new("/data").join(below), content);
        }
    }
}

#[test]
fn a_directory_of_apache_kafka_opens_and_keeps_what_kafka_wants_back() {
    in_world(95, async |world| {
        let node = world.node("broker");
        lay_out(&world);
        let settings = [("metadata.log.max.record.bytes.between.snapshots", "1")];
        let broker = Broker::start(node, 2, &settings).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        assert_eq!(topics(&mut client).await, [("orders".to_owned(), 3)]);
        let partition = broker.shard.image().topic("orders").expect("it is there").partitions[0].clone();
        // Kafka has stepped down twice, and stood for election once.
        assert_eq!((partition.leader, partition.leader_epoch), (NodeId(1), LeaderEpoch(4)));
        let response = fetch(&mut client, "orders", &[(1, 0), (2, 0)], 1, Duration::ZERO).await;
        let found = values(&response.expect("an answer"));
        let text = |offset, value: &str| (offset, value.to_owned());
        assert_eq!(found, [(1, vec![text(0, "a"), text(1, "b"), text(2, "c")]), (2, vec![text(0, "d")])]);
        assert_eq!(produce(&mut client, "orders", &[1], -1, "e").await, Some(vec![(0, 3)]));
        // The snapshot behind the registration is taken by then.
        world.clock().sleep_until(world.clock().now() + Duration::from_secs(1)).await;
        create_topic(&mut client, "new", 1).await;
        let before = broker.shard.image();
        broker.stop().await;
        world.kill("broker");
        let state = world.disk("broker").read("/data/__cluster_metadata-0/quorum-state").expect("it is kept");
        // Kafka's was 2.
        assert!(String::from_utf8_lossy(&state).contains(r#""leaderEpoch":3,"#), "{state:?}");
        let files = world.disk("broker").files();
        let newest = files.iter().rfind(|file| file.extension().is_some_and(|it| it == "checkpoint"));
        let newest = world.disk("broker").read(newest.expect("one was taken")).expect("it was listed");
        let snapshot = Snapshot::decode(&newest).expect("it is good");
        assert!(snapshot.image.is_of_kafka() && !snapshot.voters.is_empty());
        assert_eq!(snapshot.image, *before);
        let broker = Broker::start(world.node("broker"), 2, &settings).await;
        assert_eq!(without_brokers(&broker.shard.image()), without_brokers(&before));
        let epoch = |image: &MetadataImage| image.broker(NodeId(1)).map(|broker| broker.epoch);
        assert!(epoch(&broker.shard.image()) > epoch(&before), "it has registered anew");
        broker.stop().await;
    });
}

/// Has Kafka stop in the midst of the creation of a topic.
fn begin_transaction(world: &SimWorld) {
    let path = "/data/__cluster_metadata-0/00000000000000000000.log";
    let mut log = world.disk("broker").read(path).expect("it was laid out");
    let last = model::batches(&log).last().expect("it has batches").expect("they are good");
    let begun = encode_metadata(&BeginTransactionRecord::default(), 0).expect("encodes");
    let topic = TopicRecord { name: "half".to_owned(), topic_id: Uuid([8; 16]) };
    let topic = encode_metadata(&topic, 0).expect("encodes");
    let batch = RecordBatchBuilder::new(last.next_offset()).leader_epoch(last.leader_epoch());
    let batch = batch.record(0, None, Some(&begun)).record(0, None, Some(&topic)).build();
    log.extend_from_slice(&batch);
    world.disk("broker").set_content(path, log);
}

/// Kafka makes a large change in several batches (KIP-868). What comes behind them must not count as a part of it.
#[test]
fn a_transaction_that_kafka_has_not_ended_leaves_nothing() {
    in_world(96, async |world| {
        lay_out(&world);
        begin_transaction(&world);
        for life in 0..2 {
            let broker = Broker::start(world.node("broker"), 1, &[]).await;
            let mut client = Client::connect(&world.node("client"), broker.address).await;
            if life == 0 {
                create_topic(&mut client, "new", 1).await;
            }
            let expected = [("new".to_owned(), 1), ("orders".to_owned(), 3)];
            assert_eq!(topics(&mut client).await, expected, "life {life}");
            broker.stop().await;
            world.kill("broker");
        }
    });
}

/// A snapshot of what is before the transaction's end would hide from the next start that it has to be ended.
#[test]
fn a_start_that_was_cut_off_leaves_the_transaction_to_the_next() {
    let world = SimWorld::new(97);
    lay_out_but(&world, Some(".checkpoint"));
    begin_transaction(&world);
    let node = world.node("broker");
    world.disk("broker").crash_on("quorum-state", OpKind::Write, 1);
    assert!(world.run_on(&node, Broker::start(node.clone(), 1, &[])).is_none(), "it was cut off");
    world.block_on(async {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "new", 1).await;
        broker.stop().await;
        world.kill("broker");
        for file in world.disk("broker").files() {
            if file.extension().is_some_and(|it| it == "checkpoint") {
                assert!(world.disk("broker").corrupt(file, 300));
            }
        }
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        assert_eq!(topics(&mut client).await, [("new".to_owned(), 1), ("orders".to_owned(), 3)]);
        broker.stop().await;
    });
    world.end();
}
