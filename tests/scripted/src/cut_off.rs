//! Proves that a broker without a lease, or one that is asked with a newer epoch, gives no answer that a client would trust, and that
//! a healthy broker keeps its lease through a controller election.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use futures_util::future::{join, join_all};
use model::NodeId;
use net::protocol::ErrorCode;
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use net::protocol::delete_topics::DeleteTopicsRequest;
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use net::protocol::describe_transactions::DescribeTransactionsRequest;
use net::protocol::elect_leaders::ElectLeadersRequest;
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::list_groups::ListGroupsRequest;
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::list_partition_reassignments::ListPartitionReassignmentsRequest;
use net::protocol::list_transactions::ListTransactionsRequest;
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use net::protocol::offset_fetch::OffsetFetchRequest;
use net::protocol::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use net::protocol::share_fetch::{self, ShareFetchRequest};
use net::protocol::unregister_broker::UnregisterBrokerRequest;
use runtime::Clock;
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};

use crate::elections::{client_of, cluster_with, record, set, write};
use crate::harness::{Broker, Client, in_world};
use crate::metadata::set_retention;
use crate::quorum::{NAMES, pause};
use crate::reassignment::{create_on, reassign, until_moved};
use crate::records::produce;

const OK: i16 = ErrorCode::None.code();
const NOT_LEADER: i16 = ErrorCode::NotLeaderOrFollower.code();
const NO_LEADER: i16 = ErrorCode::LeaderNotAvailable.code();
const NOT_COORDINATOR: i16 = ErrorCode::NotCoordinator.code();
const NO_COORDINATOR: i16 = ErrorCode::CoordinatorNotAvailable.code();
const UNKNOWN_EPOCH: i16 = ErrorCode::UnknownLeaderEpoch.code();
const OUT_OF_RANGE: i16 = ErrorCode::OffsetOutOfRange.code();
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// Cut a broker off from the others. Clients still reach it.
fn cut_off(world: &SimWorld, name: &str) {
    for other in NAMES.into_iter().filter(|other| *other != name) {
        world.partition(name, other);
        world.partition(other, name);
    }
}

fn at(fetch_offset: i64) -> FetchPartition {
    FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() }
}

async fn fetch_with(
    client: &mut Client,
    asked: FetchPartition,
    rack_id: &str,
    max_wait_ms: i32,
) -> PartitionData {
    let partitions = [asked];
    let topics = [FetchTopic { topic: "t", partitions: partitions[..].into(), ..FetchTopic::default() }];
    let request = FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        rack_id,
        topics: topics[..].into(),
        ..FetchRequest::default()
    };
    client.call(12, &request).await.unwrap().responses.remove(0).partitions.remove(0)
}

async fn fetch(client: &mut Client, asked: FetchPartition) -> PartitionData {
    fetch_with(client, asked, "", 0).await
}

/// The error, the offset and its epoch.
async fn list_offset(client: &mut Client, name: &str, timestamp: i64) -> (i16, i64, i32) {
    let partitions = [ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
    let topics = [ListOffsetsTopic { name, partitions: partitions[..].into() }];
    let request = ListOffsetsRequest { replica_id: -1, topics: topics[..].into(), ..Default::default() };
    let found = client.call(8, &request).await.unwrap().topics.remove(0).partitions.remove(0);
    (found.error_code, found.offset, found.leader_epoch)
}

/// The error and the end offset.
async fn epoch_end(client: &mut Client, leader_epoch: i32) -> (i16, i64) {
    let partitions = [OffsetForLeaderPartition { leader_epoch, ..OffsetForLeaderPartition::default() }];
    let topics = [OffsetForLeaderTopic { topic: "t", partitions: partitions[..].into() }];
    let request = OffsetForLeaderEpochRequest { topics: topics[..].into(), ..Default::default() };
    let found = client.call(4, &request).await.unwrap().topics.remove(0).partitions.remove(0);
    (found.error_code, found.end_offset)
}

/// Metadata of these topics, or of all.
async fn metadata(client: &mut Client, names: Option<&[&str]>) -> MetadataResponse {
    let topic = |name| MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() };
    let topics: Option<Vec<_>> = names.map(|names| names.iter().copied().map(topic).collect());
    let request = MetadataRequest { topics: topics.as_deref().map(Into::into), ..MetadataRequest::default() };
    client.call(12, &request).await.unwrap()
}

/// Whether a response names a broker in any role that clients connect to.
fn points_to(response: &MetadataResponse, node: i32) -> bool {
    response.controller_id == node
        || response.brokers.iter().any(|broker| broker.node_id == node)
        || response.topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.leader_id == node)
}

/// The error and the broker.
async fn coordinator(client: &mut Client, key_type: i8, key: &str) -> (i16, i32) {
    let found =
        client.call(3, &FindCoordinatorRequest { key, key_type, ..Default::default() }).await.unwrap();
    (found.error_code, found.node_id)
}

async fn key_coordinated_by(client: &mut Client, key_type: i8, node: i32) -> String {
    for key in (0..100).map(|number| format!("key-{number}")) {
        if coordinator(client, key_type, &key).await == (OK, node) {
            return key;
        }
    }
    panic!("broker {node} coordinates nothing");
}

/// The errors of OffsetFetch, ListGroups, DescribeTransactions and ListTransactions.
async fn coordinator_reads(client: &mut Client, group_id: &str, transactional_id: &str) -> [i16; 4] {
    let offsets = OffsetFetchRequest { group_id, topics: None, ..OffsetFetchRequest::default() };
    let ids = [transactional_id];
    let describe = DescribeTransactionsRequest { transactional_ids: ids[..].into() };
    [
        client.call(7, &offsets).await.unwrap().error_code,
        client.call(4, &ListGroupsRequest::default()).await.unwrap().error_code,
        client.call(0, &describe).await.unwrap().transaction_states[0].error_code,
        client.call(0, &ListTransactionsRequest::default()).await.unwrap().error_code,
    ]
}

async fn share_fetch(client: &mut Client, broker: &Broker) -> i16 {
    let partitions = [share_fetch::FetchPartition::default()];
    let topic_id = broker.shard.image().topic("t").unwrap().id;
    let topics = [share_fetch::FetchTopic { topic_id, partitions: partitions[..].into() }];
    let request = ShareFetchRequest {
        group_id: Some("shared"),
        member_id: Some("member"),
        max_records: 1,
        topics: topics[..].into(),
        ..Default::default()
    };
    client.call(1, &request).await.unwrap().responses[0].partitions[0].error_code
}

/// The error of a write, and the leader that the response names.
async fn produce_hint(client: &mut Client) -> (i16, i32) {
    let batch = model::RecordBatchBuilder::new(model::Offset(0)).record(1, None, Some(b"x")).build();
    produce_batch(client, &batch).await
}

async fn produce_batch(client: &mut Client, batch: &[u8]) -> (i16, i32) {
    let data = [PartitionProduceData { index: 0, records: Some(batch) }];
    let topics = [TopicProduceData { name: "t", partition_data: data[..].into(), ..Default::default() }];
    let request =
        ProduceRequest { transactional_id: None, acks: 1, timeout_ms: 1_000, topic_data: topics[..].into() };
    let found = client.call(11, &request).await.unwrap().responses.remove(0).partition_responses.remove(0);
    (found.error_code, found.current_leader.leader_id)
}

#[test]
fn a_cut_off_leader_serves_committed_records_and_nothing_else() {
    in_world(1200, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        let mut old = client_of(&world, &brokers[2]).await;
        cut_off(&world, NAMES[2]);
        let began = world.clock().now();
        assert_eq!(fetch_with(&mut old, at(1), "", 60_000).await.error_code, NOT_LEADER, "a waiting fetch");
        assert!(world.clock().now().since(began) < Duration::from_secs(3));
        pause(&world, 2_000).await;
        for offset in 1..4 {
            assert_eq!(write(&world, &brokers[1], -1).await, (OK, offset));
        }

        let served = fetch(&mut old, at(0)).await;
        assert_eq!((served.error_code, served.high_watermark, served.last_stable_offset), (OK, -1, -1));
        assert!(served.records.is_some_and(|records| !records.parts().is_empty()));
        let diverging = FetchPartition { last_fetched_epoch: 0, ..at(3) };
        for (asked, rack) in [(at(1), ""), (at(3), ""), (at(3), "rack"), (diverging, "")] {
            let refused = fetch_with(&mut old, asked, rack, 0).await;
            assert_eq!((refused.error_code, refused.high_watermark), (NOT_LEADER, -1));
            assert_eq!((refused.current_leader.leader_id, refused.diverging_epoch.end_offset), (-1, -1));
        }
        for timestamp in [LATEST, EARLIEST, -3, 0, i64::MAX] {
            assert_eq!(list_offset(&mut old, "t", timestamp).await, (NOT_LEADER, -1, -1), "{timestamp}");
        }
        assert_eq!(epoch_end(&mut old, 0).await, (NOT_LEADER, -1));
        assert_eq!(share_fetch(&mut old, &brokers[2]).await, NOT_LEADER);
        assert_eq!(produce_hint(&mut old).await, (NOT_LEADER, -1));
        let partitions = [DeleteRecordsPartition { partition_index: 0, offset: 3 }];
        let topics = [DeleteRecordsTopic { name: "t", partitions: partitions[..].into() }];
        let delete = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: 100 };
        assert_eq!(old.call(2, &delete).await.unwrap().topics[0].partitions[0].error_code, NOT_LEADER);
    });
}

#[test]
fn a_cut_off_broker_sends_clients_elsewhere_until_it_is_back() {
    in_world(1201, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        let mut old = client_of(&world, &brokers[2]).await;
        create_on(&mut old, "single", &[3]).await;
        let group = key_coordinated_by(&mut old, GROUP, 3).await;
        let id = key_coordinated_by(&mut old, TRANSACTION, 3).await;
        pause(&world, 1_000).await;
        let not_found = ErrorCode::TransactionalIdNotFound.code();
        assert_eq!(coordinator_reads(&mut old, &group, &id).await, [OK, OK, not_found, OK]);
        assert!(points_to(&metadata(&mut old, None).await, 3));
        cut_off(&world, NAMES[2]);
        pause(&world, 4_000).await;

        let refused = [NOT_COORDINATOR, NO_COORDINATOR, NOT_COORDINATOR, NO_COORDINATOR];
        assert_eq!(coordinator_reads(&mut old, &group, &id).await, refused);
        assert_eq!(coordinator(&mut old, GROUP, &group).await, (NO_COORDINATOR, -1));
        assert_eq!(coordinator(&mut old, TRANSACTION, &id).await, (NO_COORDINATOR, -1));
        for names in [None, Some(&["t"][..]), Some(&["t", "single"]), Some(&[])] {
            let response = metadata(&mut old, names).await;
            assert!(!points_to(&response, 3) && response.brokers.len() == 2, "{response:?}");
        }
        assert_eq!(metadata(&mut old, Some(&["new"])).await.topics[0].error_code, NO_LEADER);

        // No other broker can lead a partition with one replica.
        assert_eq!(metadata(&mut old, Some(&["single"])).await.topics[0].partitions[0].leader_id, 3);
        assert_eq!(produce(&mut old, "single", &[0], -1, "x").await, Some(vec![(OK, 0)]));
        assert_eq!(list_offset(&mut old, "single", LATEST).await, (OK, 1, 0));

        world.heal();
        pause(&world, 5_000).await;
        assert_eq!(metadata(&mut old, None).await.brokers.len(), 3);
        assert_eq!(coordinator(&mut old, GROUP, &group).await.0, OK);
    });
}

#[test]
fn followers_do_not_make_consumers_reset() {
    in_world(1202, async |world| {
        let brokers = cluster_with(&world, &[1, 2, 3]).await;
        let mut follower = client_of(&world, &brokers[2]).await;
        assert_eq!(fetch_with(&mut follower, at(1), "rack", 0).await.error_code, OK);
        assert_eq!(fetch_with(&mut follower, at(5), "rack", 0).await.error_code, NOT_LEADER, "it may lag");
        cut_off(&world, NAMES[2]);
        pause(&world, 3_000).await;
        for offset in [1, 5] {
            let asked = FetchPartition { current_leader_epoch: 0, ..at(offset) };
            assert_eq!(fetch_with(&mut follower, asked, "rack", 0).await.error_code, NOT_LEADER);
        }
    });
}

#[test]
fn a_broker_that_restarts_without_its_cluster_has_no_lease() {
    in_world(1203, async |world| {
        drop(cluster_with(&world, &[3, 2, 1]).await);
        cut_off(&world, NAMES[2]);
        world.kill(NAMES[2]);
        let restarted = Broker::start(world.node(NAMES[2]), 2, &[]).await;
        let mut client = client_of(&world, &restarted).await;
        assert!(!points_to(&metadata(&mut client, Some(&["t"])).await, 3));
    });
}

#[test]
fn a_newer_epoch_is_retried_until_it_cannot_be_of_this_partition() {
    in_world(1204, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        let mut client = client_of(&world, &brokers[2]).await;
        let ahead = FetchPartition { last_fetched_epoch: 1, ..at(5) };
        assert_eq!(fetch(&mut client, ahead).await.error_code, UNKNOWN_EPOCH);
        assert_eq!(epoch_end(&mut client, 1).await, (UNKNOWN_EPOCH, -1));
        assert_eq!(epoch_end(&mut client, 0).await, (OK, 1));
        assert_eq!(fetch(&mut client, at(5)).await.error_code, OUT_OF_RANGE);
        pause(&world, 11_000).await;
        assert_eq!(fetch(&mut client, ahead).await.error_code, OUT_OF_RANGE);
        assert_eq!(epoch_end(&mut client, 1).await, (OK, -1));
    });
}

/// The controller answers its own heartbeats until it notices that it is cut off.
#[test]
fn the_lease_of_a_cut_off_controller_ends_before_another_broker_leads() {
    for seed in 1210..1214 {
        in_world(seed, async |world| {
            let brokers = cluster_with(&world, &[1, 2, 3]).await;
            let mut old = client_of(&world, &brokers[0]).await;
            pause(&world, seed % 4 * 130).await;
            cut_off(&world, NAMES[0]);
            while record(&brokers[1]).leader == NodeId(1) {
                pause(&world, 5).await;
            }
            assert_eq!(list_offset(&mut old, "t", LATEST).await.0, NOT_LEADER, "seed {seed}");
        });
    }
}

#[test]
fn a_cut_off_broker_does_not_answer_for_the_controller() {
    // The former controller, and a broker that was never one.
    for index in [0, 2] {
        in_world(1220, async |world| {
            let brokers = cluster_with(&world, &[1, 2, 3]).await;
            let mut old = client_of(&world, &brokers[index]).await;
            cut_off(&world, NAMES[index]);
            pause(&world, 600).await;
            let delete = DeleteTopicsRequest {
                topic_names: ["new"][..].into(),
                timeout_ms: 1_000,
                ..Default::default()
            };
            let code = old.call(5, &delete).await.unwrap().responses[0].error_code;
            assert_eq!(code, ErrorCode::NotController.code(), "it cannot know that there is no such topic");
            let list = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
            assert_eq!(old.call(0, &list).await.unwrap().error_code, ErrorCode::NotController.code());
            let elect = ElectLeadersRequest { election_type: 0, topic_partitions: None, timeout_ms: 1_000 };
            assert_eq!(old.call(2, &elect).await.unwrap().error_code, ErrorCode::NotController.code());
            let unregister = UnregisterBrokerRequest { broker_id: 9 };
            assert_eq!(old.call(0, &unregister).await.unwrap().error_code, ErrorCode::NotController.code());
            let resources = [DescribeConfigsResource {
                resource_type: 2,
                resource_name: "new",
                configuration_keys: None,
            }];
            let describe = DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() };
            assert_eq!(old.call(4, &describe).await.unwrap().results[0].error_code, NO_LEADER);
        });
    }
}

#[test]
fn changes_that_wait_for_contact_with_the_quorum_keep_their_order() {
    for cut_ms in [560, 577, 594] {
        in_world(1222, async |world| {
            let brokers = cluster_with(&world, &[1, 2, 3]).await;
            // The followers still hear the controller, so they elect no other.
            for follower in &NAMES[1..3] {
                world.partition(follower, NAMES[0]);
            }
            let changes = (1..=8).map(async |number| {
                let mut client = client_of(&world, &brokers[0]).await;
                pause(&world, 500 + 6 * number).await;
                set_retention(&mut client, "t", &number.to_string()).await
            });
            let repair = async {
                pause(&world, cut_ms).await;
                world.heal();
            };
            assert_eq!(join(join_all(changes), repair).await.0, [ErrorCode::None; 8]);
            let image = brokers[0].shard.image();
            assert_eq!(image.topic("t").unwrap().configs["retention.ms"], "8", "cut off for {cut_ms} ms");
        });
    }
}

/// The first batch may have gone to the leader since, so a fatal error would be wrong.
#[test]
fn a_broker_that_does_not_lead_calls_no_batch_out_of_order() {
    in_world(1221, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        let mut old = client_of(&world, &brokers[2]).await;
        cut_off(&world, NAMES[2]);
        for sequence in [0, 1] {
            pause(&world, 3_000).await;
            let batch = model::RecordBatchBuilder::new(model::Offset(0))
                .record(1, None, Some(b"x"))
                .producer(model::ProducerId(7), model::ProducerEpoch(0), model::Sequence(sequence));
            assert_eq!(produce_batch(&mut old, &batch.build()).await.0, NOT_LEADER, "sequence {sequence}");
        }
    });
}

/// Its heartbeats go on, but it cannot store the metadata that names the new leader.
#[test]
fn a_leader_that_does_not_learn_of_its_successor_loses_its_lease() {
    in_world(1215, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        set(&mut client_of(&world, &brokers[0]).await, None, "millrace.disk.timeout.ms", "-1").await;
        let slow = FaultKind::Slow(Duration::from_secs(30));
        world.disk(NAMES[2]).inject(Fault::new(OpKind::Any, slow).on("__cluster_metadata"));
        assert_eq!(reassign(&mut client_of(&world, &brokers[0]).await, "t", Some(&[2, 1])).await, Some(OK));
        pause(&world, 3_000).await;
        assert_eq!([1, 2].map(|broker| record(&brokers[broker]).leader), [NodeId(2), NodeId(3)]);
        let mut old = client_of(&world, &brokers[2]).await;
        assert_eq!(list_offset(&mut old, "t", LATEST).await.0, NOT_LEADER);
        pause(&world, 2_000).await;
        let is_fenced = brokers[0].shard.image().broker(NodeId(3)).unwrap().is_fenced;
        assert!(is_fenced, "its other partitions need leaders that have a lease");
    });
}

#[test]
fn a_healthy_leader_serves_throughout_a_controller_election() {
    for seed in 1220..1224 {
        in_world(seed, async |world| {
            let brokers = cluster_with(&world, &[2, 3]).await;
            let (mut reader, mut asker) =
                (client_of(&world, &brokers[1]).await, client_of(&world, &brokers[2]).await);
            world.suspend(NAMES[0]);
            let reads = async {
                for _ in 0..100 {
                    assert_eq!(list_offset(&mut reader, "t", LATEST).await, (OK, 1, 0), "seed {seed}");
                    pause(&world, 40).await;
                }
            };
            let asks = async {
                for _ in 0..100 {
                    assert!(points_to(&metadata(&mut asker, Some(&["t"])).await, 3), "seed {seed}");
                    pause(&world, 40).await;
                }
            };
            Box::pin(join(reads, asks)).await;
        });
    }
}

#[test]
fn listed_offsets_have_the_epoch_of_their_records() {
    in_world(1230, async |world| {
        let brokers = cluster_with(&world, &[1, 2]).await;
        let mut client = client_of(&world, &brokers[1]).await;
        assert_eq!(reassign(&mut client, "t", Some(&[2, 3])).await, Some(OK));
        until_moved(&world, &brokers[1], &[2, 3]).await;
        assert_eq!(write(&world, &brokers[1], -1).await, (OK, 1));
        let epoch = record(&brokers[1]).leader_epoch.0;
        assert!(epoch > 0);
        for earliest in [EARLIEST, -4, 0] {
            assert_eq!(list_offset(&mut client, "t", earliest).await, (OK, 0, 0), "{earliest}");
        }
        assert_eq!(list_offset(&mut client, "t", LATEST).await, (OK, 2, epoch));
    });
}
