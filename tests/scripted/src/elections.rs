//! Proves who leads when an operator asks for an election, and what producers are told by leaders that cannot acknowledge.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use broker::metadata::PartitionImage;
use model::NodeId;
use net::protocol::ErrorCode;
use net::protocol::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};

use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, cluster, pause};
use crate::reassignment::create_on;
use crate::records::produce;

pub(crate) async fn client_of(world: &SimWorld, broker: &Broker) -> Client {
    Client::connect(&world.node("client"), broker.address).await
}

/// Three brokers, and the topic "t" on these of them, with one record.
pub(crate) async fn cluster_with(world: &SimWorld, replicas: &[i32]) -> Vec<Broker> {
    let brokers = cluster(world).await;
    create_on(&mut client_of(world, &brokers[0]).await, "t", replicas).await;
    pause(world, 500).await;
    assert_eq!(write(world, &brokers[usize::try_from(replicas[0] - 1).unwrap()], -1).await, (0, 0));
    brokers
}

/// Produce one record to "t": the code and the offset.
pub(crate) async fn write(world: &SimWorld, broker: &Broker, acks: i16) -> (i16, i64) {
    produce(&mut client_of(world, broker).await, "t", &[0], acks, "x").await.unwrap()[0]
}

/// What a broker has on record of "t".
pub(crate) fn record(broker: &Broker) -> PartitionImage {
    broker.shard.image().topic("t").unwrap().partitions[0].clone()
}

/// Where a broker's log of "t" starts and ends.
pub(crate) async fn extent(broker: &Broker) -> (i64, i64) {
    let id = broker.shard.image().topic("t").unwrap().id;
    let found = broker.shard.call_all(move |shard| async move {
        shard.replicas.hosted(id, model::PartitionId(0)).map(|it| it.extent())
    });
    found.await.into_iter().flatten().map(|log| (log.start.0, log.end.0)).next().unwrap()
}

/// Change a setting of a topic, or of all brokers.
pub(crate) async fn set(client: &mut Client, topic: Option<&str>, name: &str, value: &str) {
    set_for(client, topic.map_or((4, ""), |topic| (2, topic)), name, value).await;
}

pub(crate) async fn set_for(
    client: &mut Client,
    (resource_type, resource_name): (i8, &str),
    name: &str,
    value: &str,
) {
    let configs = [AlterableConfig { name, config_operation: 0, value: Some(value) }];
    let resources = [AlterConfigsResource { resource_type, resource_name, configs: configs[..].into() }];
    let response = client
        .call(1, &IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false })
        .await
        .unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

async fn elect(client: &mut Client, election_type: i8) -> ErrorCode {
    let topics = [TopicPartitions { topic: "t", partitions: [0][..].into() }];
    let request =
        ElectLeadersRequest { election_type, topic_partitions: Some(topics[..].into()), timeout_ms: 5_000 };
    client.call(2, &request).await.unwrap().replica_election_results[0].partition_result[0]
        .error_code
        .try_into()
        .unwrap()
}

#[test]
fn the_preferred_replica_is_elected_when_it_is_in_sync() {
    in_world(960, async |world| {
        let brokers = cluster_with(&world, &[3, 2]).await;
        let mut client = client_of(&world, &brokers[1]).await;
        assert_eq!(elect(&mut client, 0).await, ErrorCode::ElectionNotNeeded);
        world.kill(NAMES[2]);
        pause(&world, 1_000).await;
        assert_eq!(elect(&mut client, 0).await, ErrorCode::PreferredLeaderNotAvailable);
        Broker::start(world.node(NAMES[2]), 1, &[]).await;
        pause(&world, 4_000).await;
        assert_eq!(record(&brokers[1]).leader, NodeId(2));
        assert_eq!(elect(&mut client, 0).await, ErrorCode::None);
        assert_eq!(record(&brokers[1]).leader, NodeId(3));
    });
}

#[test]
fn a_replica_that_lacks_records_leads_only_if_somebody_asks_for_it() {
    for by_setting in [false, true] {
        in_world(961, async |world| {
            let mut brokers = cluster_with(&world, &[3, 2]).await;
            let mut client = client_of(&world, &brokers[0]).await;
            world.kill(NAMES[1]);
            for offset in 1..4 {
                assert_eq!(write(&world, &brokers[2], -1).await, (0, offset));
            }
            brokers.remove(2).stop().await;
            world.kill(NAMES[2]);
            let second = Broker::start(world.node(NAMES[1]), 1, &[]).await;
            pause(&world, 8_000).await;
            assert_eq!(record(&second).leader, PartitionImage::NO_LEADER);
            if by_setting {
                set(&mut client, Some("t"), "unclean.leader.election.enable", "true").await;
            } else {
                assert_eq!(elect(&mut client, 1).await, ErrorCode::None);
            }
            pause(&world, 1_000).await;
            assert_eq!(write(&world, &second, -1).await, (0, 1));
            let third = Broker::start(world.node(NAMES[2]), 1, &[]).await;
            pause(&world, 5_000).await;
            assert_eq!((extent(&third).await.1, record(&third).isr.len()), (2, 2));
        });
    }
}

#[test]
fn a_leader_that_the_controller_does_not_hear_acknowledges_nothing() {
    in_world(962, async |world| {
        let brokers = cluster_with(&world, &[3, 2]).await;
        NAMES[..2].iter().for_each(|other| world.partition(NAMES[2], other));
        let refused = (ErrorCode::NotLeaderOrFollower.code(), -1);
        assert_eq!(write(&world, &brokers[2], -1).await, refused, "who waits is told, too");
        assert_eq!(write(&world, &brokers[2], 1).await, refused);
    });
}

#[test]
fn producers_hear_whether_the_isr_was_too_small_before_the_append_or_behind_it() {
    in_world(963, async |world| {
        let brokers = cluster_with(&world, &[1, 2, 3]).await;
        set(&mut client_of(&world, &brokers[0]).await, Some("t"), "min.insync.replicas", "3").await;
        pause(&world, 500).await;
        assert_eq!(record(&brokers[0]).record().durable.copies, 3, "it counts without a change of the ISR");
        world.suspend(NAMES[2]);
        for code in [ErrorCode::NotEnoughReplicasAfterAppend, ErrorCode::NotEnoughReplicas] {
            assert_eq!(write(&world, &brokers[0], -1).await.0, code.code());
        }
    });
}

#[test]
fn records_are_deleted_on_followers_before_the_answer() {
    in_world(964, async |world| {
        let brokers = cluster_with(&world, &[1, 2]).await;
        world.disk(NAMES[1]).inject(Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_millis(50))));
        let partitions = [DeleteRecordsPartition { partition_index: 0, offset: 1 }];
        let topics = [DeleteRecordsTopic { name: "t", partitions: partitions[..].into() }];
        let request = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: 5_000 };
        let response = client_of(&world, &brokers[0]).await.call(2, &request).await.unwrap();
        assert_eq!((response.topics[0].partitions[0].low_watermark, extent(&brokers[1]).await), (1, (1, 1)));
    });
}

#[test]
fn a_failover_does_not_wait_for_logs_that_are_being_created() {
    let leader_behind_a_kill = || {
        in_world(965, async |world| {
            let brokers = cluster_with(&world, &[3, 2]).await;
            world
                .disk(NAMES[0])
                .inject(Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_secs(2))).on("slow"));
            let mut clients = Vec::new();
            for number in 0..40 {
                let (name, assignments) = (
                    format!("slow{number}"),
                    [CreatableReplicaAssignment { partition_index: 0, broker_ids: [1][..].into() }],
                );
                let topics = [CreatableTopic {
                    name: &name,
                    num_partitions: -1,
                    replication_factor: -1,
                    assignments: assignments[..].into(),
                    ..Default::default()
                }];
                clients.push(client_of(&world, &brokers[0]).await);
                clients[number]
                    .send(7, &CreateTopicsRequest { topics: topics[..].into(), ..Default::default() })
                    .await;
            }
            pause(&world, 100).await;
            world.kill(NAMES[2]);
            pause(&world, 500).await;
            record(&brokers[1]).leader
        })
    };
    assert_eq!(leader_behind_a_kill(), NodeId(2));
    broker::plant(Some(broker::Mutant::FailsOverBehindQueue));
    assert_eq!(leader_behind_a_kill(), NodeId(3), "the planted bug shows");
}
