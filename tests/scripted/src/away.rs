//! Proves that a broker which was away takes its place again, whatever has become of the cluster meanwhile.

use std::time::Duration;

use model::NodeId;
use net::protocol::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use runtime::Clock;
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};

use crate::harness::{Broker, Client, in_world};
use crate::log_lines::{listen, logged};
use crate::metadata::delete;
use crate::reassignment::{create_on, reassign, until_moved};
use crate::records::{create_topic, produce};

const NAMES: [&str; 3] = ["one", "two", "three"];
const PARTITIONS: i32 = 8;

async fn pause(world: &SimWorld, ms: u64) {
    let clock = world.clock();
    clock.sleep_until(clock.now() + Duration::from_millis(ms)).await;
}

/// Three brokers with two shards each, of which the first one decides and has these settings.
async fn cluster(world: &SimWorld, settings: &[(&str, &str)]) -> Vec<Broker> {
    let mut brokers = vec![Broker::start(world.node(NAMES[0]), 2, settings).await];
    for name in &NAMES[1..] {
        brokers.push(Broker::join(world.node(name), 2, brokers[0].address).await);
    }
    pause(world, 3_000).await;
    brokers
}

/// Create a topic with replicas on all brokers, and with this `min.insync.replicas`.
async fn create(client: &mut Client, name: &str, min_insync: &str) {
    let configs = [CreatableTopicConfig { name: "min.insync.replicas", value: Some(min_insync) }];
    let topics = [CreatableTopic {
        name,
        num_partitions: PARTITIONS,
        replication_factor: 3,
        configs: (&configs[..]).into(),
        ..CreatableTopic::default()
    }];
    let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
    let response = client.call(7, &request).await.expect("an answer");
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Have each partition take a record from all of its replicas.
async fn produce_everywhere(world: &SimWorld, brokers: &[&Broker], topic: &str, value: &str) {
    let mut written = 0;
    for broker in brokers {
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let all: Vec<i32> = (0..PARTITIONS).collect();
        let answers = produce(&mut client, topic, &all, -1, value).await.expect("an answer");
        written += answers.iter().filter(|(code, _)| *code == 0).count();
        client.end();
    }
    assert_eq!(written, 8, "each partition has one leader");
}

fn assert_in_sync(broker: &Broker, topic: &str) {
    let image = broker.shard.image();
    let topic = image.topic(topic).expect("it is there");
    for id in topic.partition_ids() {
        let partition = topic.partition(id).expect("it has one");
        assert_eq!(partition.isr.len(), 3, "partition {id}: {partition:?}");
        assert_ne!(partition.leader, NodeId(-1));
    }
}

/// The names of directories of partitions that were set aside.
fn strays(world: &SimWorld, name: &str) -> Vec<String> {
    let files = world.disk(name).files().into_iter().map(|file| file.display().to_string());
    files.filter(|file| file.contains("-stray")).collect()
}

/// It hears of the deletion and of the new topic one after the other, or at once, where a snapshot stands for both.
#[test]
fn a_topic_that_was_created_anew_takes_the_place_of_the_old_one() {
    let snapshots = [("metadata.log.max.record.bytes.between.snapshots", "1")];
    for (seed, settings) in [(940, &[][..]), (941, &snapshots), (942, &snapshots)] {
        in_world(seed, async |world| {
            let mut brokers = cluster(&world, settings).await;
            let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
            create(&mut client, "t", "2").await;
            pause(&world, 1_000).await;
            produce_everywhere(&world, &brokers.iter().collect::<Vec<_>>(), "t", "old").await;
            drop(brokers.pop());
            world.kill("three");
            pause(&world, 3_000).await;
            delete(&mut client, "t").await;
            create(&mut client, "t", "2").await;
            pause(&world, 1_000).await;
            brokers.push(Broker::start(world.node("three"), 2, &[]).await);
            pause(&world, 10_000).await;
            assert_in_sync(&brokers[0], "t");
            produce_everywhere(&world, &brokers.iter().collect::<Vec<_>>(), "t", "new").await;
            assert_eq!(strays(&world, "three"), Vec::<String>::new());
            for broker in &brokers {
                assert!(broker.shard.replicas.offline().is_empty());
            }
        });
    }
}

#[test]
fn partitions_that_the_new_topic_lacks_are_deleted() {
    let snapshots = [("metadata.log.max.record.bytes.between.snapshots", "1")];
    for (seed, settings) in [(944, &[][..]), (945, &snapshots)] {
        in_world(seed, async |world| {
            let mut brokers = cluster(&world, settings).await;
            let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
            create(&mut client, "t", "2").await;
            pause(&world, 1_000).await;
            // This broker records the deletion, but cannot carry it out before it is killed.
            world.disk("three").inject(Fault::new(OpKind::Meta, FaultKind::Eio).on("/t-"));
            delete(&mut client, "t").await;
            create_topic(&mut client, "t", 1).await;
            pause(&world, 3_000).await;
            drop(brokers.pop());
            world.kill("three");
            world.disk("three").clear_faults();
            let has_last = || world.disk("three").files().iter().any(|file| file.starts_with("/data/t-7"));
            assert!(has_last());
            brokers.push(Broker::start(world.node("three"), 2, &[]).await);
            pause(&world, 15_000).await;
            assert!(!has_last());
        });
    }
}

/// A cluster whose topic "t" has one record, on the third broker alone. A restart has put it into the checkpoints.
async fn with_single_copy(world: &SimWorld) -> (Vec<Broker>, Client, [i32; 3]) {
    let mut brokers = cluster(world, &[]).await;
    let ids = [0, 1, 2].map(|at| brokers[at].shard.identity.node_id.0);
    let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
    create_on(&mut client, "t", &ids[2..]).await;
    pause(world, 1_000).await;
    assert_eq!(produce_to(world, &brokers[2]).await, Some(vec![(0, 0)]));
    brokers.pop().expect("there are three").stop().await;
    world.kill("three");
    brokers.push(Broker::start(world.node("three"), 2, &[]).await);
    pause(world, 10_000).await;
    (brokers, client, ids)
}

async fn produce_to(world: &SimWorld, broker: &Broker) -> Option<Vec<(i16, i64)>> {
    let mut client = Client::connect(&world.node("client"), broker.address).await;
    produce(&mut client, "t", &[0], -1, "x").await
}

#[test]
fn a_replica_that_has_left_a_full_disk_does_not_keep_a_new_topic_offline() {
    in_world(946, async |world| {
        let (mut brokers, mut client, ids) = with_single_copy(&world).await;
        assert_eq!(reassign(&mut client, "t", Some(&[ids[0], ids[2]])).await, Some(0));
        until_moved(&world, &brokers[0], &[ids[0], ids[2]]).await;
        pause(&world, 1_000).await;
        assert_eq!(reassign(&mut client, "t", Some(&ids[..1])).await, Some(0));
        world.disk("three").inject(Fault::new(OpKind::Write, FaultKind::NoSpace).on("offset-checkpoint"));
        until_moved(&world, &brokers[0], &ids[..1]).await;
        pause(&world, 3_000).await;
        drop(brokers.pop());
        world.crash("three");
        world.disk("three").clear_faults();
        brokers.push(Broker::start(world.node("three"), 2, &[]).await);
        pause(&world, 15_000).await;
        delete(&mut client, "t").await;
        create_on(&mut client, "t", &ids[2..]).await;
        pause(&world, 1_000).await;
        assert_eq!(produce_to(&world, &brokers[2]).await, Some(vec![(0, 0)]));
    });
}

#[test]
fn a_move_that_waits_for_a_full_disk_is_reported_and_resumes() {
    listen();
    in_world(947, async |world| {
        let (brokers, mut client, ids) = with_single_copy(&world).await;
        world.disk("three").inject(Fault::new(OpKind::Write, FaultKind::NoSpace).on("view-checkpoint"));
        assert_eq!(reassign(&mut client, "t", Some(&ids[..1])).await, Some(0));
        pause(&world, 5_000).await;
        let lines = logged("cannot store the leader epochs");
        assert!(lines.len() == 1 && lines[0].contains("t-0"), "{lines:?}");
        world.disk("three").clear_faults();
        until_moved(&world, &brokers[0], &ids[..1]).await;
    });
}

/// A start goes through the old topic and its removal once more before it hears of the new one, whose records are in the directory.
#[test]
fn a_topic_that_was_created_anew_keeps_its_records_through_a_start() {
    listen();
    in_world(943, async |world| {
        let mut brokers = cluster(&world, &[]).await;
        let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
        create(&mut client, "t", "2").await;
        delete(&mut client, "t").await;
        create(&mut client, "t", "2").await;
        pause(&world, 1_000).await;
        produce_everywhere(&world, &brokers.iter().collect::<Vec<_>>(), "t", "new").await;
        brokers.clear();
        NAMES.iter().for_each(|name| world.crash(name));
        for name in NAMES {
            brokers.push(Broker::start(world.node(name), 2, &[]).await);
        }
        pause(&world, 15_000).await;
        assert_in_sync(&brokers[0], "t");
        assert_eq!(logged("partition is offline"), Vec::<String>::new());
        for (name, broker) in NAMES.iter().zip(&brokers) {
            assert_eq!(strays(&world, name), Vec::<String>::new());
            let ends = broker.node.call_all(|shard| async move {
                let logs = shard.services.logs.all().iter().flat_map(|manager| manager.logs());
                let of_topic = logs.filter(|log| &*log.topic_partition().topic == "t");
                of_topic.map(|log| log.log_end_offset().0).collect::<Vec<_>>()
            });
            assert_eq!(ends.await.concat(), [1; 8], "on {name}");
        }
    });
}

/// Who has stopped in order has everything that it had, and may lead when nobody else is left. Who was killed may not.
#[test]
fn who_has_stopped_in_order_keeps_its_place_among_those_that_may_lead() {
    for (seed, stops) in [(944, true), (945, false)] {
        in_world(seed, async |world| {
            let mut brokers = cluster(&world, &[]).await;
            let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
            create(&mut client, "t", "3").await;
            pause(&world, 1_000).await;
            produce_everywhere(&world, &brokers.iter().collect::<Vec<_>>(), "t", "x").await;
            let third = brokers.pop().expect("there are three");
            if stops {
                third.stop().await;
            }
            world.kill("three");
            pause(&world, 3_000).await;
            let (mut in_sync, mut may_lead) = (0, true);
            let _third = Broker::start(world.node("three"), 2, &[]).await;
            while in_sync < brokers[0].shard.image().partition_count() {
                let image = brokers[0].shard.image();
                let topic = image.topic("t").expect("it is there");
                let partitions: Vec<_> = topic.partition_ids().filter_map(|id| topic.partition(id)).collect();
                let has = |nodes: &[NodeId]| nodes.contains(&NodeId(3));
                may_lead &= partitions.iter().all(|it| has(&it.isr) || has(&it.elr));
                in_sync = partitions.iter().filter(|it| has(&it.isr)).count();
                pause(&world, 1).await;
            }
            assert_eq!(may_lead, stops);
        });
    }
}

/// It leads partitions, too: that it is silent is found out once, not by the quorum first and by the next controller again.
#[test]
fn a_controller_that_stands_still_is_replaced_as_a_leader_within_its_session() {
    in_world(943, async |world| {
        let brokers = cluster(&world, &[]).await;
        let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
        create(&mut client, "t", "2").await;
        pause(&world, 1_000).await;
        let leads = || {
            let image = brokers[1].shard.image();
            let topic = image.topic("t").expect("it is there");
            topic.partition_ids().any(|id| topic.partition(id).is_some_and(|it| it.leader == NodeId(1)))
        };
        assert!(leads());
        let before = world.clock().now();
        world.suspend("one");
        while leads() {
            pause(&world, 10).await;
        }
        let took = world.clock().now().since(before);
        assert!(took < Duration::from_millis(2_500), "{took:?}");
        world.resume("one");
        pause(&world, 10_000).await;
        assert_in_sync(&brokers[1], "t");
    });
}
