//! Proves that answers which nobody reads take a bounded part of the memory, and keep others waiting for a while at most.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker::kafka::request::RequestContext;
use broker::listeners::session::Session;
use bytes::Bytes;
use futures_util::future::{Either, select};
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use net::protocol::describe_transactions::DescribeTransactionsRequest;
use net::protocol::join_group::JoinGroupRequestProtocol;
use net::protocol::list_groups::ListGroupsRequest;
use net::protocol::list_transactions::ListTransactionsRequest;
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic};
use net::protocol::{Encode, Request, RequestHeader, Segment, encode_request};
use runtime::{Clock, Effects};
use sim_tests::instances::dispatch;

use crate::groups::{find, joining};
use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, produce};

/// 16 MiB for requests and answers, of which one answer may have 4.
const SETTINGS: [(&str, &str); 2] =
    [("millrace.memory.per.shard.bytes", "67108864"), ("auto.create.topics.enable", "false")];

const MIB: usize = 1 << 20;

/// What the answer to a request holds until its client has taken it.
async fn held_by_answer<'a>(broker: &Broker, version: i16, request: &(impl Request<'a> + Encode)) -> usize {
    let frame = encode_request(version, 1, None, request).expect("encodes");
    let [Segment::Bytes(bytes)] = &frame[..] else { panic!("one piece") };
    let (header, body) = RequestHeader::decode(&bytes[4..]).expect("a request");
    let session = Session::new(1, "OUT".into(), broker.address, broker.address);
    let context = RequestContext::new(&Rc::new(session), &header);
    let handled = dispatch(&broker.shard, &context, Bytes::copy_from_slice(body)).await;
    let used = broker.shard.request_memory.used_bytes();
    drop(handled);
    assert_eq!(broker.shard.request_memory.used_bytes(), 0);
    used
}

/// A few names can ask for much, and so can many.
#[test]
fn partitions_of_topics_are_charged_until_they_are_taken() {
    in_world(131, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "t", 400).await;
        let others: Vec<String> = (0..200).map(|name| name.to_string()).collect();
        let names: Vec<&str> = std::iter::once("t").chain(others.iter().map(String::as_str)).collect();
        for (named, least) in [(&names[..1], 0), (&names[..], 200 * 512)] {
            let topic = |name| MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() };
            let topics: Vec<_> = named.iter().copied().map(topic).collect();
            let request = MetadataRequest { topics: Some(topics[..].into()), ..MetadataRequest::default() };
            let held = held_by_answer(&broker, 9, &request).await;
            assert!((least + 400 * 100..least + 400 * 300).contains(&held), "{held} for {}", named.len());
        }
    });
}

/// A request of a few bytes can ask for all that coordinators have.
#[test]
fn lists_of_coordinators_are_charged_until_they_are_taken() {
    in_world(134, async |world| {
        let broker = Broker::start(world.node("a"), 1, &SETTINGS).await;
        let held = [
            held_by_answer(&broker, 5, &ListGroupsRequest::default()).await,
            held_by_answer(&broker, 2, &ListTransactionsRequest::default()).await,
            held_by_answer(
                &broker,
                0,
                &DescribeTransactionsRequest { transactional_ids: ["t", "u"][..].into() },
            )
            .await,
        ];
        assert_eq!(held, [4 * MIB; 3]);
    });
}

/// A leader is told what all members have said, as often as it asks.
#[test]
fn what_a_group_tells_its_members_is_charged_until_they_have_taken_it() {
    in_world(132, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        assert_eq!(find(&mut client, 4, "g").await, 0);
        let metadata = vec![7; 900_000];
        let protocols = [JoinGroupRequestProtocol { name: "range", metadata: &metadata }];
        let join = joining(&protocols);
        let held = held_by_answer(&broker, 3, &join).await;
        assert!((900_000..1_000_000).contains(&held), "{held}");
    });
}

/// They may wait for others for minutes.
#[test]
fn members_keep_nothing_of_what_they_have_sent() {
    in_world(133, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        assert_eq!(find(&mut client, 4, "g").await, 0);
        let protocols = [JoinGroupRequestProtocol { name: "range", metadata: &[7; 1_000] }];
        let join = joining(&protocols);
        let frame = encode_request(3, 1, None, &join).expect("encodes");
        let [Segment::Bytes(bytes)] = &frame[..] else { panic!("one piece") };
        let (header, body) = RequestHeader::decode(&bytes[4..]).expect("a request");
        let session = Session::new(1, "OUT".into(), broker.address, broker.address);
        let context = RequestContext::new(&Rc::new(session), &header);
        let body = Bytes::copy_from_slice(body);
        let joining = pin!(dispatch(&broker.shard, &context, body.clone()));
        let second = pin!(node.clock().sleep_until(node.clock().now() + Duration::from_secs(1)));
        let waits = select(joining, second).await;
        assert!(matches!(waits, Either::Right(_)), "it waits");
        assert!(body.is_unique());
    });
}

#[test]
fn large_answers_that_nobody_reads_give_way() {
    in_world(130, async |world| {
        let node = world.node("a");
        let broker = Broker::start(node.clone(), 1, &SETTINGS).await;
        let mut client = Client::connect(&node, broker.address).await;
        create_topic(&mut client, "t", 1).await;
        let resource =
            DescribeConfigsResource { resource_type: 2, resource_name: "t", configuration_keys: None };
        let resources = vec![resource; 2_000];
        let configs = DescribeConfigsRequest {
            resources: resources[..].into(),
            include_synonyms: true,
            include_documentation: true,
        };
        let names: Vec<String> = (0..5_000).map(|name| format!("{name:060}")).collect();
        let topic = |name| MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() };
        let topics: Vec<_> = names.iter().map(|name| topic(name.as_str())).collect();
        let metadata = MetadataRequest { topics: Some(topics[..].into()), ..MetadataRequest::default() };
        let mut unread = Vec::new();
        for _ in 0..6 {
            for _ in 0..2 {
                let mut client = Client::connect(&node, broker.address).await;
                client.send(9, &metadata).await.expect("sent");
                unread.push(client);
            }
            let mut client = Client::connect(&node, broker.address).await;
            client.send(4, &configs).await.expect("sent");
            unread.push(client);
        }
        let clock = node.clock();
        clock.sleep_until(clock.now() + Duration::from_secs(1)).await;
        let used = broker.shard.request_memory.used_bytes();
        assert!((4 * MIB..=20 * MIB).contains(&used), "{used}");
        let began = clock.now();
        assert_eq!(produce(&mut client, "t", &[0], -1, "small").await, Some(vec![(0, 0)]));
        assert!(clock.now().since(began) < Duration::from_millis(100), "it needs none of that memory");
        let answer = client.call(4, &configs).await.expect("an answer");
        assert!(answer.results.iter().any(|result| !result.configs.is_empty()));
        let took = clock.now().since(began);
        assert!(took < Duration::from_secs(60), "{took:?}");
        unread.into_iter().for_each(Client::end);
        clock.sleep_until(clock.now() + Duration::from_secs(60)).await;
        assert_eq!(broker.shard.request_memory.used_bytes(), 0);
    });
}
