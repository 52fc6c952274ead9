//! Proves on whole brokers that regular expressions in RE2/J's syntax select topics (KIP-848) and transactional ids (KIP-1152).

use std::time::Duration;

use net::protocol::ErrorCode;
use net::protocol::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::list_transactions::ListTransactionsRequest;
use runtime::Clock;
use runtime::sim::SimWorld;

use crate::groups::find;
use crate::harness::{Broker, Client, in_world};
use crate::records::create_topic;

const SETTINGS: &[(&str, &str)] =
    &[("offsets.topic.num.partitions", "2"), ("transaction.state.log.num.partitions", "2")];

async fn start(world: &SimWorld) -> (Broker, Client) {
    let broker = Broker::start(world.node("broker"), 2, SETTINGS).await;
    let mut client = Client::connect(&world.node("client"), broker.address).await;
    assert_eq!(find(&mut client, 2, "g").await, 0);
    (broker, client)
}

/// Join `group_id`, or join it again.
async fn join(client: &mut Client, group_id: &str, pattern: &str) -> ConsumerGroupHeartbeatResponse {
    let request = ConsumerGroupHeartbeatRequest {
        group_id,
        member_id: "member",
        rebalance_timeout_ms: 30_000,
        subscribed_topic_regex: Some(pattern),
        topic_partitions: Some([][..].into()),
        ..Default::default()
    };
    client.call(1, &request).await.expect("an answer")
}

/// The number of topics that a member is assigned once `wait_ms` have passed since it joined.
async fn assigned(world: &SimWorld, client: &mut Client, group: &str, pattern: &str, wait_ms: u64) -> usize {
    let first = join(client, group, pattern).await;
    assert_eq!((first.error_code, first.error_message), (0, None));
    world.clock().sleep(Duration::from_millis(wait_ms)).await;
    join(client, group, pattern).await.assignment.expect("sent to a member that joins").topic_partitions.len()
}

fn long_name(number: usize) -> String {
    format!("company.orders.region-{number:03}.{}", "x".repeat(38))
}

#[test]
fn ordinary_patterns_get_their_topics_with_the_second_heartbeat() {
    in_world(1, async |world| {
        let (broker, mut client) = start(&world).await;
        for name in [long_name(7), long_name(503), long_name(504), "Plain".into()] {
            create_topic(&mut client, &name, 1).await;
        }
        let names = (0..504).map(long_name).collect::<Vec<_>>().join("|");
        let patterns = [
            (names.as_str(), 2),
            ("c[a-zA-Z0-9._-]{1,249}", 3),
            (r"\Qcompany.orders.region-5\E[\w-.]+", 2),
            (r"\p{L}+", 1),
        ];
        for (number, (pattern, topics)) in patterns.into_iter().enumerate() {
            let group = format!("group-{number}");
            assert_eq!(assigned(&world, &mut client, &group, pattern, 400).await, topics, "{group}");
        }
        broker.stop().await;
    });
}

#[test]
fn a_pattern_follows_new_topics_across_a_restart() {
    in_world(2, async |world| {
        let (_killed, mut client) = start(&world).await;
        create_topic(&mut client, "a1", 1).await;
        assert_eq!(assigned(&world, &mut client, "g", r"\pL\d", 100).await, 1);
        create_topic(&mut client, "a2", 1).await;
        world.clock().sleep(Duration::from_secs(1)).await;
        let topics = |response: ConsumerGroupHeartbeatResponse| {
            response.assignment.map(|it| it.topic_partitions.len())
        };
        assert_eq!(topics(join(&mut client, "g", r"\pL\d").await), Some(2));
        world.kill("broker");
        let (broker, mut client) = start(&world).await;
        assert_eq!(topics(join(&mut client, "g", r"\pL\d").await), Some(2));
        create_topic(&mut client, "a3", 1).await;
        world.clock().sleep(Duration::from_secs(1)).await;
        assert_eq!(topics(join(&mut client, "g", r"\pL\d").await), Some(3));
        broker.stop().await;
    });
}

#[test]
fn a_refused_pattern_is_explained() {
    in_world(3, async |world| {
        let (broker, mut client) = start(&world).await;
        for (pattern, reason) in
            [("a(", "missing closing )"), ("(?!a).*", "lookahead"), ("(a{999}){999}", "131072")]
        {
            let response = join(&mut client, "g", pattern).await;
            assert_eq!(response.error_code, ErrorCode::InvalidRegularExpression.code());
            assert!(
                response.error_message.as_ref().is_some_and(|text| text.contains(reason)),
                "{response:?}"
            );
        }
        broker.stop().await;
    });
}

#[test]
fn transactional_ids_are_listed_by_the_same_patterns() {
    in_world(4, async |world| {
        let (broker, mut client) = start(&world).await;
        let long = long_name(400);
        for id in ["größe", "app.1", &long] {
            client.call(2, &FindCoordinatorRequest { key: id, key_type: 1, ..Default::default() }).await;
            let init = InitProducerIdRequest {
                transactional_id: Some(id),
                transaction_timeout_ms: 1_000,
                ..Default::default()
            };
            assert_eq!(client.call(2, &init).await.expect("an answer").error_code, 0);
        }
        let names = (0..504).map(long_name).collect::<Vec<_>>().join("|");
        let invalid = ErrorCode::InvalidRegularExpression.code();
        for (pattern, code, expected) in [
            (r"\p{L}+", 0, &["größe"][..]),
            (r"\Qapp.\E[\w-.]{1,249}", 0, &["app.1"]),
            (&names, 0, &[&long]),
            ("a**", invalid, &[]),
        ] {
            let request =
                ListTransactionsRequest { transactional_id_pattern: Some(pattern), ..Default::default() };
            let response = client.call(2, &request).await.expect("an answer");
            let ids: Vec<&str> = response.transaction_states.iter().map(|it| &*it.transactional_id).collect();
            assert_eq!((response.error_code, &ids[..]), (code, expected));
        }
        broker.stop().await;
    });
}
