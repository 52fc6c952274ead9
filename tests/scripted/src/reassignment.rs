//! Proves that partitions go from broker to broker with everything that was acknowledged, and leave nothing behind.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker::metadata::PartitionImage;
use model::{NodeId, PartitionId};
use net::protocol::ErrorCode;
use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use net::protocol::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use net::protocol::list_partition_reassignments::ListPartitionReassignmentsRequest;
use runtime::sim::{SimEffects, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, cluster, pause};
use crate::records::{fetch, produce, values};

/// Ask for other replicas of the partition 0, or cancel what was asked for; yield the error code.
pub(crate) async fn reassign(client: &mut Client, topic: &str, replicas: Option<&[i32]>) -> Option<i16> {
    let partitions = [ReassignablePartition { partition_index: 0, replicas: replicas.map(Into::into) }];
    let topics = [ReassignableTopic { name: topic, partitions: (&partitions[..]).into() }];
    let request = AlterPartitionReassignmentsRequest {
        topics: (&topics[..]).into(),
        ..AlterPartitionReassignmentsRequest::default()
    };
    let response = client.call(1, &request).await?;
    Some(response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code))
}

/// The replicas of a partition that moves, who comes and who goes.
async fn listed(client: &mut Client) -> Option<(Vec<i32>, Vec<i32>, Vec<i32>)> {
    let response = client.call(0, &ListPartitionReassignmentsRequest::default()).await.unwrap();
    let partition = response.topics.into_iter().next()?.partitions.remove(0);
    Some((partition.replicas, partition.adding_replicas, partition.removing_replicas))
}

pub(crate) async fn create_on(client: &mut Client, name: &str, brokers: &[i32]) {
    let assignments = [CreatableReplicaAssignment { partition_index: 0, broker_ids: brokers.into() }];
    let topics = [CreatableTopic {
        name,
        num_partitions: -1,
        replication_factor: -1,
        assignments: (&assignments[..]).into(),
        ..CreatableTopic::default()
    }];
    let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
    assert_eq!(client.call(7, &request).await.unwrap().topics[0].error_code, 0);
}

pub(crate) async fn until_moved(world: &SimWorld, broker: &Broker, to: &[i32]) {
    let partition = || broker.shard.image().topic("t").unwrap().partition(PartitionId(0)).unwrap().clone();
    for _ in 0..200 {
        let PartitionImage { replicas, moves, .. } = partition();
        if moves.is_none() && replicas.iter().map(|node| node.0).eq(to.iter().copied()) {
            return;
        }
        pause(world, 50).await;
    }
    panic!("it does not come to {to:?}: {:?}", partition());
}

fn has_log(world: &SimWorld, name: &str) -> bool {
    world.disk(name).files().iter().any(|path| path.starts_with("/data/t-0"))
}

/// Writes for ever, at whichever broker leads; what was acknowledged, by offset.
struct Writer {
    addresses: Vec<SocketAddr>,
    acknowledged: RefCell<BTreeMap<i64, String>>,
    is_over: Cell<bool>,
}

impl Writer {
    fn start(effects: &SimEffects, brokers: &[Broker]) -> Rc<Self> {
        let addresses = brokers.iter().map(|broker| broker.address).collect();
        let writer = Rc::new(Self { addresses, acknowledged: RefCell::default(), is_over: Cell::new(false) });
        effects.spawn(Rc::clone(&writer).write(effects.clone()));
        writer
    }

    async fn write(self: Rc<Self>, effects: SimEffects) {
        let clock = effects.clock();
        for number in 0.. {
            let address = self.addresses[number % self.addresses.len()];
            let sent = pin!(async {
                let mut client = Client::try_connect(&effects, address).await?;
                loop {
                    let value = format!("{number} {}", self.acknowledged.borrow().len());
                    let answer = produce(&mut client, "t", &[0], -1, &value).await?;
                    let [(0, offset)] = answer[..] else { return Some(()) };
                    assert_eq!(self.acknowledged.borrow_mut().insert(offset, value), None);
                    if self.is_over.get() {
                        return Some(());
                    }
                }
            });
            clock.finish_by(clock.now() + Duration::from_secs(1), sent).await;
            if self.is_over.get() {
                break;
            }
        }
    }

    /// Check that a broker that leads has everything where it was said to be.
    async fn check(&self, world: &SimWorld, leader: &Broker) {
        self.is_over.set(true);
        pause(world, 2_000).await;
        let mut client = Client::connect(&world.node("client"), leader.address).await;
        let mut found: BTreeMap<i64, String> = BTreeMap::new();
        loop {
            let next = found.last_key_value().map_or(0, |(last, _)| last + 1);
            let response = fetch(&mut client, "t", &[(0, next)], 1, Duration::ZERO).await.unwrap();
            assert_eq!(response.responses[0].partitions[0].error_code, 0);
            let more = values(&response).remove(0).1;
            if more.is_empty() {
                break;
            }
            found.extend(more);
        }
        let acknowledged = self.acknowledged.borrow();
        assert!(acknowledged.len() > 100, "hardly anything was acknowledged: {}", acknowledged.len());
        for (offset, value) in acknowledged.iter() {
            assert_eq!(found.get(offset), Some(value), "at offset {offset}, of {}", found.len());
        }
    }
}

#[test]
fn a_partition_goes_around_while_it_is_written() {
    in_world(940, async |world| {
        let brokers = cluster(&world).await;
        let effects = world.node("client");
        let mut client = Client::connect(&effects, brokers[1].address).await;
        create_on(&mut client, "t", &[1]).await;
        let writer = Writer::start(&effects, &brokers);
        pause(&world, 500).await;
        for to in [&[2][..], &[3, 1], &[2, 3, 1], &[1, 3, 2], &[2, 1], &[3]] {
            assert_eq!(reassign(&mut client, "t", Some(to)).await, Some(0));
            until_moved(&world, &brokers[0], to).await;
            pause(&world, 300).await;
            assert_eq!(listed(&mut client).await, None);
            for (id, name) in (1..).zip(NAMES) {
                assert_eq!(has_log(&world, name), to.contains(&id), "node {id} when it is on {to:?}");
            }
        }
        writer.check(&world, &brokers[2]).await;
    });
}

#[test]
fn a_move_is_listed_and_cancelled() {
    in_world(941, async |world| {
        let brokers = cluster(&world).await;
        let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
        create_on(&mut client, "t", &[1, 2]).await;
        let nothing = ErrorCode::NoReassignmentInProgress.code();
        assert_eq!(reassign(&mut client, "t", None).await, Some(nothing));
        world.kill(NAMES[2]);
        pause(&world, 3_000).await;
        assert_eq!(reassign(&mut client, "t", Some(&[3, 1])).await, Some(0));
        pause(&world, 1_000).await;
        assert_eq!(listed(&mut client).await, Some((vec![3, 1, 2], vec![3], vec![2])), "it waits for node 3");
        assert_eq!(reassign(&mut client, "t", None).await, Some(0));
        until_moved(&world, &brokers[0], &[1, 2]).await;
        assert_eq!(listed(&mut client).await, None);
    });
}

/// It is away while its partition goes elsewhere, and while a topic of which it has a partition is deleted.
#[test]
fn a_broker_that_comes_back_deletes_what_is_not_its_any_more() {
    in_world(942, async |world| {
        let brokers = cluster(&world).await;
        let effects = world.node("client");
        let mut client = Client::connect(&effects, brokers[0].address).await;
        create_on(&mut client, "t", &[3, 1]).await;
        create_on(&mut client, "kept", &[3, 1]).await;
        let writer = Writer::start(&effects, &brokers);
        pause(&world, 1_000).await;
        world.kill(NAMES[2]);
        pause(&world, 3_000).await;
        assert_eq!(reassign(&mut client, "t", Some(&[2, 1])).await, Some(0));
        until_moved(&world, &brokers[0], &[2, 1]).await;
        assert!(has_log(&world, NAMES[2]));
        let back = Broker::start(world.node(NAMES[2]), 2, &[]).await;
        pause(&world, 5_000).await;
        assert!(!has_log(&world, NAMES[2]));
        let kept = back.shard.image().topic("kept").unwrap().partition(PartitionId(0)).unwrap().clone();
        assert!(kept.isr.contains(&NodeId(3)), "{kept:?}");
        assert!(world.disk(NAMES[2]).files().iter().any(|path| path.starts_with("/data/kept-0")));
        writer.check(&world, &brokers[1]).await;
    });
}

/// Kafka's tool sets the throttles of a move at each broker, and takes them away there.
#[test]
fn every_broker_takes_settings_of_its_own() {
    in_world(943, async |world| {
        let brokers = cluster(&world).await;
        for (broker, id) in brokers.iter().zip(["1", "2", "3"]) {
            let mut client = Client::connect(&world.node("client"), broker.address).await;
            for (config_operation, value) in [(0, Some("1000")), (1, None)] {
                let name = "leader.replication.throttled.rate";
                let configs = [AlterableConfig { name, config_operation, value }];
                let (resource_type, configs) = (4, (&configs[..]).into());
                let resources = [AlterConfigsResource { resource_type, resource_name: id, configs }];
                let request = IncrementalAlterConfigsRequest {
                    resources: (&resources[..]).into(),
                    validate_only: false,
                };
                let response = client.call(1, &request).await.unwrap();
                assert_eq!(response.responses[0].error_code, 0, "node {id}: {response:?}");
                let node = Some(broker.shard.identity.node_id);
                let known = broker.shard.image().broker_configs(node).get(name).cloned();
                assert_eq!(known.as_deref(), value);
            }
        }
    });
}
