//! Proves that client quotas are set, told and kept as in Apache Kafka: who is over one is answered at once, hears for how long
//! it is throttled, and is not served for so long, on whichever shard it is connected.

use std::time::Duration;

use model::{Offset, RecordBatchBuilder};
use net::protocol::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use net::protocol::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use net::protocol::describe_client_quotas::{ComponentData, DescribeClientQuotasRequest};
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use net::protocol::metadata::MetadataRequest;
use net::protocol::produce::ProduceResponse;
use runtime::{Clock, Effects};

use crate::codes::{INVALID_REQUEST, POLICY_VIOLATION, THROTTLING_QUOTA_EXCEEDED, UNSUPPORTED_VERSION};
use crate::every_version::in_every_version;
use crate::harness::{Broker, Client, in_world};
use crate::quorum::{cluster, pause};
use crate::records::{create_topic, fetch, send_produce, values};

type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

/// What the clients of these tests call themselves.
const CLIENTS: Entity<'static> = &[("client-id", Some("test"))];

/// Set a quota, or remove it; yield the error code.
async fn alter(client: &mut Client, entity: Entity<'_>, key: &str, value: Option<f64>) -> i16 {
    let entity: Vec<_> = entity
        .iter()
        .map(|(entity_type, entity_name)| EntityData { entity_type, entity_name: *entity_name })
        .collect();
    let ops = [OpData { key, value: value.unwrap_or_default(), remove: value.is_none() }];
    let entries = [EntryData { entity: entity[..].into(), ops: ops[..].into() }];
    let request = AlterClientQuotasRequest { entries: entries[..].into(), validate_only: false };
    client.call(1, &request).await.expect("an answer").entries[0].error_code
}

/// The quotas that a filter finds: names of the entity, key and value.
async fn described(
    client: &mut Client,
    components: &[ComponentData<'_>],
    strict: bool,
) -> Result<Vec<(String, f64)>, i16> {
    let request = DescribeClientQuotasRequest { components: components.into(), strict };
    let response = client.call(1, &request).await.expect("an answer");
    let Some(entries) = response.entries else { return Err(response.error_code) };
    let told = entries.into_iter().flat_map(|entry| {
        let names = entry
            .entity
            .into_iter()
            .map(|one| one.entity_name.unwrap_or_else(|| format!("any {}", one.entity_type)));
        let names = names.collect::<Vec<_>>().join("+");
        entry.values.into_iter().map(move |value| (format!("{names} {}", value.key), value.value))
    });
    Ok(told.collect())
}

#[test]
fn quotas_are_told_as_they_were_set_and_outlive_a_restart() {
    in_world(130, async |world| {
        let always = [("metadata.log.max.record.bytes.between.snapshots", "1")];
        let broker = Broker::start(world.node("broker"), 2, &always).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        for (entity, key, value) in [
            (CLIENTS, "producer_byte_rate", 1024.0),
            (&[("client-id", None)], "consumer_byte_rate", 2048.0),
            (&[("user", Some("alice"))], "request_percentage", 12.5),
            (&[("user", Some("alice")), ("client-id", Some("app"))], "controller_mutation_rate", 0.5),
            (&[("ip", Some("10.0.0.9"))], "connection_creation_rate", 3.0),
        ] {
            assert_eq!(alter(&mut client, entity, key, Some(value)).await, 0);
        }
        assert_eq!(alter(&mut client, CLIENTS, "producer_byte_rate", Some(-1.0)).await, INVALID_REQUEST);
        let of = |entity_type, match_type, r#match| ComponentData { entity_type, match_type, r#match };
        let all = described(&mut client, &[], false).await.expect("told");
        assert_eq!(all.len(), 5, "{all:?}");
        for (filter, strict, expected) in [
            (vec![of("client-id", 0, Some("test"))], true, vec!["test producer_byte_rate"]),
            (vec![of("client-id", 1, None)], true, vec!["any client-id consumer_byte_rate"]),
            (vec![of("user", 2, None)], true, vec!["alice request_percentage"]),
            (
                vec![of("user", 2, None)],
                false,
                vec!["app+alice controller_mutation_rate", "alice request_percentage"],
            ),
            (vec![of("user", 0, Some("bob"))], false, vec![]),
            (vec![of("ip", 0, Some("10.0.0.9"))], true, vec!["10.0.0.9 connection_creation_rate"]),
        ] {
            let told = described(&mut client, &filter, strict).await.expect("told");
            let names: Vec<&str> = told.iter().map(|(name, _)| name.as_str()).collect();
            assert_eq!(names, expected, "{filter:?}");
        }
        for (filter, code) in [
            (vec![of("group", 2, None)], UNSUPPORTED_VERSION),
            (vec![of("", 2, None)], INVALID_REQUEST),
            (vec![of("user", 2, Some("alice"))], INVALID_REQUEST),
            (vec![of("user", 0, None)], INVALID_REQUEST),
            (vec![of("user", 3, None)], INVALID_REQUEST),
            (vec![of("user", 2, None); 2], INVALID_REQUEST),
            (vec![of("user", 2, None), of("ip", 2, None)], INVALID_REQUEST),
        ] {
            assert_eq!(described(&mut client, &filter, false).await, Err(code), "{filter:?}");
        }
        let nothing = |_| AlterClientQuotasRequest::default();
        in_every_version(&mut client, nothing, |_, response| assert_eq!(response.entries, [])).await;
        let everything = |_| DescribeClientQuotasRequest::default();
        in_every_version(&mut client, everything, |_, response| {
            assert_eq!(response.entries.map(|entries| entries.len()), Some(5));
        })
        .await;
        broker.stop().await;
        world.kill("broker");
        let broker = Broker::start(world.node("broker"), 2, &always).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        assert_eq!(described(&mut client, &[], false).await, Ok(all));
        broker.stop().await;
    });
}

#[test]
fn a_producer_over_its_quota_waits_on_whichever_shard_it_is() {
    in_world(131, async |world| {
        let node = world.node("client");
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut clients = Vec::new();
        for _ in 0..8 {
            clients.push(Client::connect(&node, broker.address).await);
        }
        create_topic(&mut clients[0], "t", 1).await;
        assert_eq!(alter(&mut clients[0], CLIENTS, "producer_byte_rate", Some(1000.0)).await, 0);
        // As much as 22 seconds give, of which 11 may be used at once.
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(&[7; 22_000])).build();
        let began = node.clock().now();
        let seconds = || node.clock().now().since(began).as_secs();
        let mut told = Vec::new();
        for client in &mut clients {
            send_produce(client, "t", &[0], -1, &batch).await.expect("sent");
            let response: ProduceResponse = client.response(9).await.expect("an answer");
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            told.push(response.throttle_time_ms / 1000);
        }
        assert_eq!(told, [11, 33, 55, 77, 99, 121, 143, 165], "they share one quota");
        assert_eq!(seconds(), 0, "all were answered at once");
        clients[1].call(12, &MetadataRequest::default()).await.expect("an answer");
        assert_eq!(seconds(), 33, "it was not served before");
        assert_eq!(broker.shard.stats.throttle_times().len(), 1);
        assert_eq!(alter(&mut clients[0], CLIENTS, "producer_byte_rate", None).await, 0);
        send_produce(&mut clients[0], "t", &[0], -1, &batch).await.expect("sent");
        let response: ProduceResponse = clients[0].response(9).await.expect("an answer");
        assert_eq!(response.throttle_time_ms, 0);
        broker.stop().await;
    });
}

#[test]
fn a_throttled_client_that_leaves_is_gone_at_once() {
    in_world(135, async |world| {
        let node = world.node("client");
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "t", 1).await;
        assert_eq!(alter(&mut client, CLIENTS, "producer_byte_rate", Some(1.0)).await, 0);
        let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(&[7; 1_000])).build();
        send_produce(&mut client, "t", &[0], -1, &batch).await.expect("sent");
        assert!(client.response::<ProduceResponse>(9).await.expect("an answer").throttle_time_ms > 900_000);
        assert_eq!(broker.shard.stats.connections.get(), 1);
        client.end();
        node.clock().sleep_until(node.clock().now() + Duration::from_secs(2)).await;
        assert_eq!(broker.shard.stats.connections.get(), 0);
        broker.stop().await;
    });
}

#[test]
fn a_consumer_over_its_quota_gets_no_records_and_no_session() {
    in_world(132, async |world| {
        let node = world.node("client");
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "t", 1).await;
        for _ in 0..10 {
            let batch = RecordBatchBuilder::new(Offset(0)).record(1, None, Some(&[7; 10_000])).build();
            send_produce(&mut client, "t", &[0], -1, &batch).await.expect("sent");
            client.response::<ProduceResponse>(9).await.expect("an answer");
        }
        let partitions = [FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() }];
        let topics = [FetchTopic { topic: "t", partitions: partitions[..].into(), ..FetchTopic::default() }];
        let in_session = |session_id, session_epoch| FetchRequest {
            max_bytes: 1 << 20,
            max_wait_ms: 5_000,
            min_bytes: 1 << 20,
            session_id,
            session_epoch,
            topics: topics[..].into(),
            ..FetchRequest::default()
        };
        let mut other = Client::connect(&node, broker.address).await;
        let session_id = other.call(12, &in_session(0, 0)).await.expect("an answer").session_id;
        assert_ne!(session_id, 0);

        assert_eq!(alter(&mut client, CLIENTS, "consumer_byte_rate", Some(2_000.0)).await, 0);
        let records =
            |response: &FetchResponse| values(response).iter().map(|(_, values)| values.len()).sum::<usize>();
        let fetched =
            fetch(&mut client, "t", &[(0, 0)], 1 << 20, Duration::from_secs(5)).await.expect("an answer");
        assert_eq!(
            (records(&fetched), fetched.throttle_time_ms),
            (2, 0),
            "not more than the quota gives at once"
        );
        let fetched = fetch(&mut client, "t", &[(0, 0)], 1, Duration::ZERO).await.expect("an answer");
        assert_eq!(records(&fetched), 2);
        assert!(fetched.throttle_time_ms > 5_000, "{}", fetched.throttle_time_ms);

        let began = node.clock().now();
        let throttled = other.call(12, &in_session(session_id, 1)).await.expect("an answer");
        assert_eq!(
            (throttled.error_code, throttled.session_id, throttled.responses.len()),
            (0, session_id, 0)
        );
        assert!(throttled.throttle_time_ms > 5_000);
        let mut new = Client::connect(&node, broker.address).await;
        let throttled = new.call(12, &in_session(0, 0)).await.expect("an answer");
        assert_eq!((throttled.error_code, throttled.session_id, throttled.responses.len()), (0, 0, 0));
        assert!(throttled.throttle_time_ms > 5_000);
        assert!(node.clock().now().since(began) < Duration::from_secs(1), "they were answered at once");
        let fetched = other.call(12, &in_session(session_id, 2)).await.expect("an answer");
        assert_eq!(records(&fetched), 2, "the session goes on");
        broker.stop().await;
    });
}

#[test]
fn partitions_beyond_the_quota_are_refused_or_slow_the_client() {
    in_world(133, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let quota = ("controller_mutation_rate", Some(1.0));
        assert_eq!(alter(&mut client, &[("user", Some("ANONYMOUS"))], quota.0, quota.1).await, 0);
        let mut create = async |version, name, num_partitions| {
            let topics =
                [CreatableTopic { name, num_partitions, replication_factor: 1, ..Default::default() }];
            let request =
                CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 60_000, validate_only: false };
            let response = client.call(version, &request).await.expect("an answer");
            (response.topics[0].error_code, response.throttle_time_ms / 1000)
        };
        assert_eq!(create(6, "a", 1_000_000).await, (POLICY_VIOLATION, 0), "what nobody gets costs nothing");
        assert_eq!(create(6, "a", 20).await, (0, 0), "the first that goes beyond is let through");
        let (code, seconds) = create(6, "b", 20).await;
        assert!(code == THROTTLING_QUOTA_EXCEEDED && (7..9).contains(&seconds), "{code} {seconds}");
        assert_eq!(create(5, "b", 20).await, (0, 20), "it has waited, and is throttled behind");
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let more = [CreatePartitionsTopic { name: "a", count: 21, assignments: None }];
        let request =
            CreatePartitionsRequest { topics: more[..].into(), timeout_ms: 60_000, validate_only: false };
        let response = client.call(3, &request).await.expect("an answer");
        assert_eq!(response.results[0].error_code, THROTTLING_QUOTA_EXCEEDED);
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let topics = [DeleteTopicState { name: Some("a"), ..DeleteTopicState::default() }];
        let request =
            DeleteTopicsRequest { topics: topics[..].into(), timeout_ms: 60_000, ..Default::default() };
        let response = client.call(6, &request).await.expect("an answer");
        assert_eq!(response.responses[0].error_code, THROTTLING_QUOTA_EXCEEDED);
        assert!(broker.shard.image().topic("a").is_some());
        broker.stop().await;
    });
}

#[test]
fn connections_beyond_the_quota_of_an_address_are_closed() {
    in_world(134, async |world| {
        let node = world.node("client");
        let settings = [("quota.window.num", "2")];
        let broker = Broker::start(world.node("broker"), 2, &settings).await;
        let mut first = Client::connect(&node, broker.address).await;
        assert_eq!(alter(&mut first, &[("ip", None)], "connection_creation_rate", Some(2.0)).await, 0);
        let mut served = Vec::new();
        for _ in 0..8 {
            let mut client = Client::connect(&node, broker.address).await;
            served.push(client.call(12, &MetadataRequest::default()).await.is_some());
        }
        assert_eq!(served[..5], [true; 5], "as many as two seconds give, and the one that goes beyond");
        assert!(!served[5], "{served:?}");
        assert!(served[6..].contains(&true), "a refused one is held until there is room: {served:?}");
        assert!(first.call(12, &MetadataRequest::default()).await.is_some());
        broker.stop().await;
    });
}

#[test]
fn a_client_that_the_controller_throttles_waits_at_whichever_broker_it_has_asked() {
    in_world(135, async |world| {
        let (brokers, node) = (cluster(&world).await, world.node("client"));
        for (broker, name) in brokers.iter().zip(["a", "b", "c"]) {
            let mut client = Client::connect(&node, broker.address).await;
            assert_eq!(alter(&mut client, CLIENTS, "controller_mutation_rate", Some(1.0)).await, 0);
            let topics =
                [CreatableTopic { name, num_partitions: 20, replication_factor: 1, ..Default::default() }];
            let request =
                CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 60_000, validate_only: false };
            assert!(client.call(5, &request).await.expect("an answer").throttle_time_ms > 5_000, "{name}");
            let told = node.clock().now();
            client.call(12, &MetadataRequest::default()).await.expect("an answer");
            assert!(node.clock().now().since(told) > Duration::from_secs(5), "{name}");
            pause(&world, 100).await;
        }
    });
}

#[test]
fn connections_beyond_the_rate_of_the_broker_wait() {
    in_world(136, async |world| {
        let (node, settings) =
            (world.node("client"), [("quota.window.num", "1"), ("max.connection.creation.rate", "10")]);
        let broker = Broker::start(world.node("broker"), 2, &settings).await;
        let began = node.clock().now();
        for _ in 0..40 {
            let mut client = Client::connect(&node, broker.address).await;
            client.call(12, &MetadataRequest::default()).await.expect("none is refused");
        }
        assert_eq!(
            (node.clock().now().since(began).as_millis() + 500) / 1_000,
            3,
            "ten at once, then ten a second"
        );
        broker.stop().await;
    });
}
