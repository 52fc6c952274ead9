//! Proves that brokers which join each other have the same metadata, and keep it when one of them is lost, whichever that is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join as join_both;
use model::{NodeId, PartitionId};
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::describe_quorum::{DescribeQuorumRequest, PartitionData, TopicData};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::metadata::MetadataRequest;
use runtime::sim::{Latency, SimEffects, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, produce};

pub(crate) const NAMES: [&str; 3] = ["one", "two", "three"];

pub(crate) async fn pause(world: &SimWorld, ms: u64) {
    let clock = world.node("client").clock().clone();
    clock.sleep_until(clock.now() + Duration::from_millis(ms)).await;
}

/// A cluster of three, of which all vote.
pub(crate) async fn cluster(world: &SimWorld) -> Vec<Broker> {
    let first = Broker::start(world.node(NAMES[0]), 2, &[]).await;
    let mut brokers = vec![first];
    for name in &NAMES[1..] {
        let joined = Broker::join(world.node(name), 2, brokers[0].address).await;
        brokers.push(joined);
    }
    let ids: Vec<NodeId> = brokers.iter().map(|broker| broker.shard.identity.node_id).collect();
    assert_eq!(ids, [1, 2, 3].map(NodeId));
    pause(world, 3_000).await;
    brokers
}

/// The one that leads, as all of them say.
fn leader(brokers: &[&Broker]) -> NodeId {
    let leaders = brokers.iter().map(|broker| {
        let controller = broker.shard.controller.as_ref().expect("the first shard has it");
        controller.leader().expect("there is a leader").node_id
    });
    let leaders: Vec<NodeId> = leaders.collect();
    assert!(leaders.iter().all(|leader| *leader == leaders[0]), "{leaders:?}");
    leaders[0]
}

/// Create a topic at each of the brokers, of which one can do it; each knows of it when it answers.
async fn create_topics(effects: &SimEffects, brokers: &[&Broker], name: &str) {
    for broker in brokers {
        let (mut client, node) =
            (Client::connect(effects, broker.address).await, broker.shard.identity.node_id);
        let name = format!("{name}-{node}");
        create_topic(&mut client, &name, 3).await;
        assert!(broker.shard.image().topic(&name).is_some(), "node {node} does not know {name}");
        client.end();
    }
}

fn assert_same_metadata(brokers: &[&Broker], topics: usize) {
    for broker in brokers {
        let (image, node) = (broker.shard.image(), broker.shard.identity.node_id);
        assert_eq!(image.topic_count(), topics, "topics on node {node}");
        assert_eq!(image, brokers[0].shard.image(), "node {node}");
    }
}

/// The leader and the voters, as a tool hears of them from a broker.
async fn described(effects: &SimEffects, broker: &Broker) -> (i32, Vec<(i32, i64)>) {
    let partitions = [PartitionData { partition_index: 0 }];
    let topics = [TopicData { topic_name: "__cluster_metadata", partitions: (&partitions[..]).into() }];
    let mut client = Client::connect(effects, broker.address).await;
    let response = client.call(2, &DescribeQuorumRequest { topics: (&topics[..]).into() }).await;
    let response = response.expect("an answer");
    let nodes: BTreeSet<i32> = response.nodes.iter().map(|node| node.node_id).collect();
    assert_eq!(nodes, BTreeSet::from([1, 2, 3]));
    let partition = &response.topics[0].partitions[0];
    let voters = partition.current_voters.iter().map(|voter| (voter.replica_id, voter.log_end_offset));
    (partition.leader_id, voters.collect())
}

#[test]
fn every_broker_tells_who_votes() {
    in_world(920, async |world| {
        let brokers = cluster(&world).await;
        for broker in &brokers {
            let (leader, voters) = described(&world.node("client"), broker).await;
            assert_eq!(leader, 1);
            let ends: BTreeSet<i64> = voters.iter().map(|(_, end)| *end).collect();
            assert!(voters.len() == 3 && ends.len() == 1 && !ends.contains(&-1), "{voters:?}");
        }
    });
}

/// The leader's snapshot may come while a broker writes one of its own that has the same name.
#[test]
fn brokers_that_write_snapshots_all_the_time_form_a_cluster() {
    let settings = [
        ("metadata.log.max.record.bytes.between.snapshots", "1"),
        ("metadata.log.max.snapshot.interval.ms", "1"),
    ];
    for seed in 930..942 {
        in_world(seed, async |world| {
            let slow = Latency { min: Duration::from_micros(10), max: Duration::from_millis(5) };
            NAMES.iter().for_each(|name| world.disk(name).set_latency(slow));
            let first = Broker::start(world.node(NAMES[0]), 1, &settings).await;
            let join = |name| Broker::join_with(world.node(name), 1, &settings, first.address);
            let (second, third) = Box::pin(join_both(join(NAMES[1]), join(NAMES[2]))).await;
            let brokers = [first, second, third];
            pause(&world, 5_000).await;
            for broker in &brokers {
                let image = broker.shard.image();
                let active = image.brokers().filter(|broker| broker.is_active()).count();
                assert_eq!(active, 3, "seed {seed}, as node {} has it", broker.shard.identity.node_id);
            }
        });
    }
}

/// Clients may ask a broker that is not the active controller for their first coordinator.
#[test]
fn groups_begin_at_any_broker() {
    in_world(921, async |world| {
        let brokers = cluster(&world).await;
        assert_eq!(leader(&brokers.iter().collect::<Vec<_>>()), NodeId(1));
        let mut client = Client::connect(&world.node("client"), brokers[2].address).await;
        let keys = ["g"];
        let request = FindCoordinatorRequest {
            coordinator_keys: (&keys[..]).into(),
            ..FindCoordinatorRequest::default()
        };
        let response = client.call(4, &request).await.expect("an answer");
        assert_eq!(response.coordinators[0].error_code, 0, "{response:?}");
        let image = brokers[2].shard.image();
        let topic = image.topic("__consumer_offsets").expect("it was created");
        assert_eq!(topic.partition(PartitionId(0)).map(|partition| partition.replicas.len()), Some(3));
        let topics = [CreatableTopic { name: "__share_group_state", ..CreatableTopic::default() }];
        let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
        let response = client.call(7, &request).await.expect("an answer");
        assert_ne!(response.topics[0].error_code, 0, "a client creates no internal topic");
    });
}

#[test]
fn the_metadata_outlives_each_broker() {
    for (lost, name) in NAMES.iter().enumerate() {
        in_world(900 + lost as u64, async |world| {
            let brokers = cluster(&world).await;
            let effects = world.node("client");
            let all: Vec<&Broker> = brokers.iter().collect();
            create_topics(&effects, &all, "before").await;
            pause(&world, 500).await;
            assert_same_metadata(&all, 3);

            world.kill(name);
            pause(&world, 3_000).await;
            let others: Vec<&Broker> =
                brokers.iter().enumerate().filter(|(at, _)| *at != lost).map(|(_, broker)| broker).collect();
            leader(&others);
            create_topics(&effects, &others, "without").await;
            pause(&world, 500).await;
            assert_same_metadata(&others, 5);

            let back = Broker::start(world.node(name), 2, &[]).await;
            let mut client = Client::connect(&effects, back.address).await;
            let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
            let told = client.call(12, &all).await.expect("an answer");
            assert_eq!(told.topics.len(), 5, "clients are told of what a broker has missed");
            pause(&world, 3_000).await;
            let again = [others, vec![&back]].concat();
            assert_same_metadata(&again, 5);
            create_topics(&effects, &again, "after").await;
            pause(&world, 500).await;
            assert_same_metadata(&again, 8);
        });
    }
}

/// Produce at whichever broker leads until that is acknowledged; yield its offset.
async fn produce_somewhere(world: &SimWorld, brokers: &[&Broker], value: &str) -> i64 {
    let effects = world.node("client");
    for _ in 0..100 {
        for broker in brokers {
            let mut client = Client::connect(&effects, broker.address).await;
            let answer = produce(&mut client, "kept", &[0], -1, value).await;
            client.end();
            if let Some([(0, offset)]) = answer.as_deref() {
                return *offset;
            }
        }
        pause(world, 100).await;
    }
    panic!("nobody takes {value}");
}

#[test]
fn what_was_acknowledged_outlives_each_leader() {
    in_world(910, async |world| {
        let mut brokers: BTreeMap<&str, Broker> = NAMES.into_iter().zip(cluster(&world).await).collect();
        let mut client = Client::connect(&world.node("client"), brokers["two"].address).await;
        let topics = [CreatableTopic {
            name: "kept",
            num_partitions: 1,
            replication_factor: 3,
            ..CreatableTopic::default()
        }];
        let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
        let response = client.call(7, &request).await.expect("an answer");
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        pause(&world, 1_000).await;
        let mut offset = 0;
        for round in 0..4 {
            for number in 0..5 {
                let running: Vec<&Broker> = brokers.values().collect();
                let taken = produce_somewhere(&world, &running, &format!("{round}-{number}")).await;
                assert_eq!(taken, offset, "in round {round}");
                offset += 1;
            }
            let image = brokers.values().next().expect("some run").shard.image();
            let topic = image.topic("kept").expect("it is there");
            let partition = topic.partition(PartitionId(0)).expect("it has one");
            assert_eq!(partition.isr.len(), 3, "round {round}: {partition:?}");
            let leader = NAMES[usize::try_from(partition.leader.0 - 1).expect("ids from 1 on")];
            brokers.remove(leader);
            world.kill(leader);
            let running: Vec<&Broker> = brokers.values().collect();
            let taken = produce_somewhere(&world, &running, "without the leader").await;
            assert_eq!(taken, offset, "behind the loss of {leader}");
            offset += 1;
            brokers.insert(leader, Broker::start(world.node(leader), 2, &[]).await);
            pause(&world, 5_000).await;
        }
    });
}
