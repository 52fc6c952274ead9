//! Proves what operators rely on when disks hang or get lost, replicas come and go, and brokers are taken out of service.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod draining;
mod full_disks;
mod health;
mod interrupted_moves;
mod lost_partitions;
mod readded_replicas;
mod readiness;
mod stalled_controllers;
mod stalled_disks;

use net::protocol::ErrorCode;
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponsePartition};

use crate::elections::{client_of, set};
use crate::harness::{Client, in_world};
use crate::quorum::{NAMES, cluster, pause};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Create a topic with six partitions; return its replication factor, or the error.
async fn create(client: &mut Client, name: &str, replication_factor: i16) -> Result<i16, ErrorCode> {
    let topics = [CreatableTopic { name, num_partitions: 6, replication_factor, ..Default::default() }];
    let request = CreateTopicsRequest { topics: topics[..].into(), ..Default::default() };
    let created = client.call(7, &request).await.unwrap().topics.remove(0);
    if created.error_code == 0 {
        Ok(created.replication_factor)
    } else {
        Err(created.error_code.try_into().unwrap())
    }
}

/// The first partition of a topic as Metadata describes it; a missing topic is created.
async fn describe(client: &mut Client, name: &str) -> MetadataResponsePartition {
    let topics = [MetadataRequestTopic { name: Some(name), ..Default::default() }];
    let request = MetadataRequest {
        topics: Some(topics[..].into()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    client.call(12, &request).await.unwrap().topics.remove(0).partitions.remove(0)
}

/// Request an election for partition 0 of "t".
async fn elect(client: &mut Client, election_type: i8) -> ErrorCode {
    let topics = [TopicPartitions { topic: "t", partitions: [0][..].into() }];
    let request =
        ElectLeadersRequest { election_type, topic_partitions: Some(topics[..].into()), timeout_ms: 5_000 };
    let response = client.call(2, &request).await.unwrap();
    response.replica_election_results[0].partition_result[0].error_code.try_into().unwrap()
}

/// Set a dynamic setting of one broker.
async fn set_on(client: &mut Client, broker: &str, name: &str, value: &str) {
    let configs = [AlterableConfig { name, config_operation: 0, value: Some(value) }];
    let resources =
        [AlterConfigsResource { resource_type: 4, resource_name: broker, configs: configs[..].into() }];
    let request = IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
    let response = client.call(1, &request).await.unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

#[test]
fn topics_get_three_replicas_unless_a_setting_says_otherwise() {
    in_world(2300, async |world| {
        let brokers = cluster(&world).await;
        let client = &mut client_of(&world, &brokers[1]).await;
        assert_eq!(create(client, "created", -1).await, Ok(3));
        assert_eq!(describe(client, "auto-created").await.replica_nodes.len(), 3);
        world.kill(NAMES[2]);
        pause(&world, 1_000).await;
        assert_eq!(create(client, "while-one-is-down", -1).await, Ok(3));
        for factor in [1, 2] {
            set(client, None, "default.replication.factor", &factor.to_string()).await;
            assert_eq!(create(client, &format!("set-to-{factor}"), -1).await, Ok(factor));
        }
    });
}
