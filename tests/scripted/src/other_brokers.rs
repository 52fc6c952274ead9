//! Proves that clients are told of other brokers as the metadata has them: by the listener that they came by, and only of those that
//! serve; and who leads what they have asked the wrong broker for (KIP-951).

use std::sync::Arc;

use broker::metadata::{BrokerImage, Endpoint, MetadataDelta, MetadataRecord, PartitionImage};
use model::{LeaderEpoch, NodeId, Offset, PartitionId, RecordBatchBuilder};
use net::protocol::ErrorCode;
use net::protocol::describe_cluster::DescribeClusterRequest;
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::metadata::MetadataRequest;
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};

use crate::harness::{Broker, Client, in_world};
use crate::metadata::named;
use crate::records::create_topic;

/// Broker 2 leads one partition of "t" and all groups, 3 has no listener for these clients, 4 is fenced and leads another one.
async fn join_others(broker: &Broker) {
    let before = broker.shard.image();
    let registered = |id: i32, listener: &str, is_fenced| {
        let (listener, host) = (listener.to_owned(), format!("host-{id}"));
        let endpoints = vec![Endpoint { listener, host, port: 9, security_protocol: 0 }];
        let rack = Some("r".to_owned());
        MetadataRecord::Broker(Arc::new(BrokerImage {
            id: NodeId(id),
            endpoints,
            rack,
            is_fenced,
            ..BrokerImage::default()
        }))
    };
    let mut records = vec![
        registered(2, "PLAINTEXT", false),
        registered(3, "INSIDE", false),
        registered(4, "PLAINTEXT", true),
    ];
    let mut lead = |topic: &str, partition: PartitionId, id: i32| {
        let topic = before.topic(topic).expect("created");
        let image = PartitionImage {
            replicas: vec![NodeId(id), NodeId(1)],
            directories: Vec::new(),
            isr: vec![NodeId(id), NodeId(1)],
            leader: NodeId(id),
            leader_epoch: LeaderEpoch(5),
            partition_epoch: 7,
            ..topic.partition(partition).expect("created").clone()
        };
        records.push(MetadataRecord::Partition { topic_id: topic.id, partition, image });
    };
    lead("t", PartitionId(1), 2);
    lead("t", PartitionId(2), 4);
    let groups = before.topic("__consumer_offsets").expect("created");
    groups.partition_ids().for_each(|partition| lead("__consumer_offsets", partition, 2));
    let delta = MetadataDelta::of(&before, &records);
    broker.shard.apply_image(Arc::new(before.with(&records)), &delta).await;
}

#[test]
fn clients_find_other_brokers() {
    in_world(130, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 3).await;
        let find = FindCoordinatorRequest { key: "g", ..FindCoordinatorRequest::default() };
        let found = client.call(3, &find).await.expect("an answer");
        assert_eq!((found.error_code, found.node_id), (0, 1), "{found:?}");
        join_others(&broker).await;
        let found = client.call(3, &find).await.expect("an answer");
        assert_eq!((found.node_id, &*found.host, found.port), (2, "host-2", 9), "{found:?}");

        let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let metadata = client.call(12, &request).await.expect("an answer");
        let brokers: Vec<_> = metadata.brokers.iter().map(|it| (it.node_id, it.port)).collect();
        assert_eq!(brokers, [(1, i32::from(broker.address.port())), (2, 9)]);
        let topic = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some("t")).expect("created");
        let leaders: Vec<_> =
            topic.partitions.iter().map(|it| (it.leader_id, &it.offline_replicas[..])).collect();
        assert_eq!(leaders, [(1, &[][..]), (2, &[]), (-1, &[4])]);
        assert_eq!(named(topic.partitions[2].error_code), ErrorCode::LeaderNotAvailable);

        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let cluster = client.call(2, &request).await.expect("an answer");
        let brokers: Vec<_> = cluster.brokers.iter().map(|it| (it.broker_id, it.is_fenced)).collect();
        assert_eq!(brokers, [(1, false), (2, false), (4, true)]);
        broker.stop().await;
    });
}

#[test]
fn who_asks_the_wrong_broker_is_told_the_right_one() {
    in_world(131, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 3).await;
        let find = FindCoordinatorRequest { key: "g", ..FindCoordinatorRequest::default() };
        client.call(3, &find).await.expect("an answer");
        join_others(&broker).await;
        let topic_id = broker.shard.image().topic("t").expect("created").id;

        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(b"v")).build();
        let data = [1, 2].map(|index| PartitionProduceData { index, records: Some(&batch) });
        let topics =
            [TopicProduceData { name: "t", partition_data: (&data[..]).into(), ..Default::default() }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: 1,
            timeout_ms: 30_000,
            topic_data: (&topics[..]).into(),
        };
        let answer = client.call(10, &request).await.expect("an answer");
        let partitions = answer.responses[0].partition_responses.iter();
        let told: Vec<_> = partitions
            .map(|it| (named(it.error_code), it.current_leader.leader_id, it.current_leader.leader_epoch))
            .collect();
        assert_eq!(told, [(ErrorCode::NotLeaderOrFollower, 2, 5), (ErrorCode::NotLeaderOrFollower, 4, 5)]);
        let endpoints: Vec<_> = answer.node_endpoints.iter().map(|it| (it.node_id, &*it.host)).collect();
        assert_eq!(endpoints, [(2, "host-2")], "4 is fenced");

        let partitions = [FetchPartition {
            partition: 1,
            current_leader_epoch: 4,
            partition_max_bytes: 1_000,
            ..Default::default()
        }];
        let topics = [FetchTopic { topic_id, partitions: (&partitions[..]).into(), ..Default::default() }];
        let request = FetchRequest { topics: (&topics[..]).into(), session_epoch: -1, ..Default::default() };
        let mut refusal = async || {
            let answer = client.call(16, &request).await.expect("an answer");
            let partition = &answer.responses[0].partitions[0];
            assert_eq!((partition.current_leader.leader_id, partition.current_leader.leader_epoch), (2, 5));
            let endpoints: Vec<_> = answer.node_endpoints.iter().map(|it| (it.node_id, &*it.host)).collect();
            assert_eq!(endpoints, [(2, "host-2")]);
            named(partition.error_code)
        };
        assert_eq!(refusal().await, ErrorCode::FencedLeaderEpoch);

        // The replica moves away.
        let (before, partition) = (broker.shard.image(), PartitionId(1));
        let image = PartitionImage {
            replicas: vec![NodeId(2)],
            isr: vec![NodeId(2)],
            partition_epoch: 8,
            ..before.topic("t").and_then(|topic| topic.partition(partition)).expect("created").clone()
        };
        let records = [MetadataRecord::Partition { topic_id, partition, image }];
        let delta = MetadataDelta::of(&before, &records);
        broker.shard.apply_image(Arc::new(before.with(&records)), &delta).await;
        assert_eq!(refusal().await, ErrorCode::NotLeaderOrFollower);
        broker.stop().await;
    });
}
