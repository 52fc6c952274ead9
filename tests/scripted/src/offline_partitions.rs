//! Proves that a partition that cannot be served is seen by everyone who asks, and harms no other.

use std::path::Path;
use std::time::Duration;

use model::{Offset, RecordBatchBuilder};
use net::protocol::ErrorCode;
use net::protocol::describe_log_dirs::DescribeLogDirsRequest;
use net::protocol::describe_topic_partitions::{DescribeTopicPartitionsRequest, TopicRequest};
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic};
use net::protocol::produce::ProduceResponse;
use runtime::sim::SimWorld;
use runtime::{Disk, Effects};

use crate::codes::{
    ELECTION_NOT_NEEDED, ELIGIBLE_LEADERS_NOT_AVAILABLE, KAFKA_STORAGE_ERROR, LEADER_NOT_AVAILABLE,
    PREFERRED_LEADER_NOT_AVAILABLE,
};
use crate::groups::find;
use crate::harness::{Broker, Client, in_world};
use crate::metadata::delete;
use crate::records::{create_topic, fetch, produce, send_produce, values};

/// The records of partition 1.
const LOG: &str = "/data/t-1/00000000000000000000.log";

/// What is said about a partition: error, leader, replicas in sync, offline replicas.
pub(crate) type Said = (i16, i32, Vec<i32>, Vec<i32>);

pub(crate) async fn told(client: &mut Client, topic: &str) -> Vec<Said> {
    let topics = [MetadataRequestTopic { name: Some(topic), ..MetadataRequestTopic::default() }];
    let request = MetadataRequest { topics: Some((&topics[..]).into()), ..MetadataRequest::default() };
    let response = client.call(9, &request).await.expect("an answer");
    let partitions = response.topics[0].partitions.iter();
    let told: Vec<Said> = partitions
        .map(|it| (it.error_code, it.leader_id, it.isr_nodes.clone(), it.offline_replicas.clone()))
        .collect();
    let topics = [TopicRequest { name: topic }];
    let request = DescribeTopicPartitionsRequest {
        topics: (&topics[..]).into(),
        response_partition_limit: 100,
        ..DescribeTopicPartitionsRequest::default()
    };
    let response = client.call(0, &request).await.expect("an answer");
    let partitions = response.topics[0].partitions.iter();
    let described: Vec<Said> = partitions
        .map(|it| (it.error_code, it.leader_id, it.isr_nodes.clone(), it.offline_replicas.clone()))
        .collect();
    assert_eq!(told, described, "both say the same");
    told
}

/// What becomes of partitions of topic "t" when leaders are to be elected, for some or for all that need it.
async fn elect(client: &mut Client, election_type: i8, partitions: Option<&[i32]>) -> Vec<(i32, i16)> {
    let topics = partitions.map(|partitions| [TopicPartitions { topic: "t", partitions: partitions.into() }]);
    let topic_partitions = topics.as_ref().map(|topics| topics[..].into());
    let request = ElectLeadersRequest { election_type, topic_partitions, ..ElectLeadersRequest::default() };
    let response = client.call(2, &request).await.expect("an answer");
    let told = &response.replica_election_results[0].partition_result;
    told.iter().map(|partition| (partition.partition_id, partition.error_code)).collect()
}

/// The error code of a request for the end of partition 1.
async fn latest_offset_error(client: &mut Client) -> i16 {
    let partitions = [ListOffsetsPartition { partition_index: 1, timestamp: -1, ..Default::default() }];
    let topics = [ListOffsetsTopic { name: "t", partitions: partitions[..].into() }];
    let request = ListOffsetsRequest { topics: topics[..].into(), ..Default::default() };
    client.call(7, &request).await.expect("an answer").topics[0].partitions[0].error_code
}

/// A broker with topic "t" whose partition 1 has records; it has stopped.
async fn stopped(world: &SimWorld, groups: bool) {
    let broker = Broker::start(world.node("broker"), 2, &[("offsets.topic.num.partitions", "1")]).await;
    let mut client = Client::connect(&world.node("client"), broker.address).await;
    create_topic(&mut client, "t", 3).await;
    if groups {
        assert_eq!(find(&mut client, 4, "group").await, 0);
    }
    for _ in 0..4 {
        assert_eq!(produce(&mut client, "t", &[1], -1, "value").await.expect("an answer")[0].0, 0);
    }
    broker.stop().await;
    world.kill("broker");
}

#[test]
fn a_partition_whose_identity_is_damaged_has_no_leader() {
    without_leader(95, "not a partition's metadata", async |world| {
        world.disk("broker").set_content("/data/t-1/partition.metadata", b"damaged".to_vec());
    });
}

#[test]
fn a_partition_whose_files_are_gone_has_no_leader() {
    without_leader(98, "is missing", async |world| {
        world.node("broker").disk().remove_file(Path::new(LOG)).await.expect("there are four records");
    });
}

/// A start behind `harm`, which leaves nothing of partition 1 that can be opened; producers are told `why`.
fn without_leader(seed: u64, why: &str, harm: impl AsyncFnOnce(&SimWorld)) {
    in_world(seed, async |world| {
        stopped(&world, false).await;
        harm(&world).await;
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let whole = (0, 1, vec![1], vec![]);
        let offline = (LEADER_NOT_AVAILABLE, -1, vec![], vec![1]);
        assert_eq!(told(&mut client, "t").await, [whole.clone(), offline, whole.clone()]);
        let topics = [MetadataRequestTopic { name: Some("t"), ..MetadataRequestTopic::default() }];
        let (topics, allow_auto_topic_creation) = (Some((&topics[..]).into()), false);
        let request = MetadataRequest { topics, allow_auto_topic_creation, ..MetadataRequest::default() };
        let for_tools = client.call(9, &request).await.expect("an answer");
        let codes: Vec<_> = for_tools.topics[0].partitions.iter().map(|it| it.error_code).collect();
        assert_eq!(codes, [0, ErrorCode::CorruptMessage.code(), 0]);
        assert_eq!(latest_offset_error(&mut client).await, ErrorCode::UnknownServerError.code());
        for (election_type, nobody) in
            [(0, PREFERRED_LEADER_NOT_AVAILABLE), (1, ELIGIBLE_LEADERS_NOT_AVAILABLE)]
        {
            let told = elect(&mut client, election_type, Some(&[0, 1])).await;
            assert_eq!(told, [(0, ELECTION_NOT_NEEDED), (1, nobody)]);
            assert_eq!(elect(&mut client, election_type, None).await, [(1, nobody)]);
        }
        assert_eq!(
            produce(&mut client, "t", &[0, 1], -1, "v").await,
            Some(vec![(0, 0), (KAFKA_STORAGE_ERROR, -1)])
        );
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"v")).build();
        send_produce(&mut client, "t", &[1], -1, &batch).await.expect("is sent");
        let refused: ProduceResponse = client.response(9).await.expect("an answer");
        let message = refused.responses[0].partition_responses[0].error_message.as_deref();
        assert!(message.is_some_and(|message| message.contains(why)), "{message:?}");
        let response = client.call(4, &DescribeLogDirsRequest::default()).await.expect("an answer");
        let listed: Vec<_> = response.results[0].topics[0].partitions.iter().collect();
        assert_eq!(listed.iter().map(|it| it.offset_lag).collect::<Vec<_>>(), [0, -1, 0]);
        let has_log = world.disk("broker").files().iter().any(|path| path == Path::new(LOG));
        assert_eq!(listed[1].partition_size > 0, has_log, "{listed:?}");
        let found = broker.shard.replicas.offline().some(10);
        assert_eq!((found.len(), found[0].is_readable), (1, false));
        delete(&mut client, "t").await;
        create_topic(&mut client, "t", 3).await;
        assert_eq!(told(&mut client, "t").await, vec![whole; 3], "its name is free again");
        assert!(broker.shard.replicas.offline().is_empty());
        broker.stop().await;
    });
}

#[test]
fn a_damaged_log_can_be_read_and_has_no_replica_in_sync() {
    in_world(96, async |world| {
        stopped(&world, false).await;
        let mut log = world.disk("broker").read(LOG).expect("there are four records");
        let half = log.len() / 2;
        log[half..].fill(0);
        world.disk("broker").set_content(LOG, log);
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let whole = (0, 1, vec![1], vec![]);
        assert_eq!(told(&mut client, "t").await, [whole.clone(), (0, 1, vec![], vec![1]), whole]);
        let good = fetch(&mut client, "t", &[(1, 0)], 1, Duration::ZERO).await.expect("an answer");
        assert_eq!(values(&good)[0].1.iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), [0, 1]);
        let behind = fetch(&mut client, "t", &[(1, 2)], 1, Duration::ZERO).await.expect("an answer");
        assert_eq!(behind.responses[0].partitions[0].error_code, ErrorCode::KafkaStorageError.code());
        assert_eq!(produce(&mut client, "t", &[1], -1, "v").await, Some(vec![(KAFKA_STORAGE_ERROR, -1)]));
        assert_eq!(latest_offset_error(&mut client).await, ErrorCode::UnknownServerError.code());
        broker.stop().await;
    });
}

#[test]
fn a_log_that_lost_its_end_and_its_recovery_point_does_not_reuse_offsets() {
    const RECOVERY_POINTS: &str = "/data/recovery-point-offset-checkpoint";
    for is_missing in [false, true] {
        in_world(99, async |world| {
            stopped(&world, false).await;
            let disk = world.disk("broker");
            let mut log = disk.read(LOG).expect("there are four records");
            log.truncate(log.len() / 2);
            disk.set_content(LOG, log);
            disk.set_content(RECOVERY_POINTS, b"garbage".to_vec());
            for path in disk.files() {
                let is_snapshot =
                    path.starts_with("/data/t-1") && path.extension().is_some_and(|it| it == "snapshot");
                if is_snapshot || (is_missing && path == Path::new(RECOVERY_POINTS)) {
                    world.node("broker").disk().remove_file(&path).await.unwrap();
                }
            }
            for start in 0..2 {
                let broker = Broker::start(world.node("broker"), 2, &[]).await;
                let mut client = Client::connect(&world.node("client"), broker.address).await;
                let produced = produce(&mut client, "t", &[0, 1], -1, "v").await;
                assert_eq!(produced, Some(vec![(0, start), (KAFKA_STORAGE_ERROR, -1)]), "{is_missing}");
                broker.stop().await;
                world.kill("broker");
            }
        });
    }
}

#[test]
fn groups_of_a_damaged_partition_have_no_coordinator() {
    in_world(97, async |world| {
        stopped(&world, true).await;
        world
            .disk("broker")
            .set_content("/data/__consumer_offsets-0/partition.metadata", b"damaged".to_vec());
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let keys = ["group"];
        let request = FindCoordinatorRequest {
            coordinator_keys: (&keys[..]).into(),
            ..FindCoordinatorRequest::default()
        };
        let response = client.call(4, &request).await.expect("an answer");
        let found = &response.coordinators[0];
        assert_eq!((found.error_code, found.node_id), (KAFKA_STORAGE_ERROR, -1));
        let message = found.error_message.as_deref().unwrap_or_default();
        assert!(message.contains("__consumer_offsets-0 is offline"), "{message}");
        broker.stop().await;
    });
}
