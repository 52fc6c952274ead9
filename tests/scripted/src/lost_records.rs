//! Proves that what is written after an unclean election is not taken for a repeat of what the election has lost.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use model::NodeId;
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::init_producer_id::InitProducerIdRequest;
use runtime::sim::SimWorld;

use crate::elections::{client_of, set};
use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, pause};
use crate::reassignment::reassign;

/// A cluster of three whose brokers all have these settings.
pub(crate) async fn cluster_of(world: &SimWorld, settings: &[(&str, &str)]) -> Vec<Broker> {
    let mut brokers = vec![Broker::start(world.node(NAMES[0]), 1, settings).await];
    for name in &NAMES[1..] {
        brokers.push(Broker::join_with(world.node(name), 1, settings, brokers[0].address).await);
    }
    pause(world, 3_000).await;
    brokers
}

/// Broker 3 leads partition 0 of `topic` alone while `lost` runs. Then it fails, and broker 2 is elected. Returns that broker.
pub(crate) async fn lose(
    world: &SimWorld,
    (brokers, settings): (&[Broker], &[(&str, &str)]),
    topic: &str,
    lost: impl AsyncFnOnce(),
) -> Broker {
    let client = &mut client_of(world, &brokers[0]).await;
    set(client, Some(topic), "min.insync.replicas", "1").await;
    assert_eq!(reassign(client, topic, Some(&[3, 2])).await, Some(0));
    pause(world, 3_000).await;
    world.kill(NAMES[1]);
    pause(world, 3_000).await;
    lost().await;
    world.kill(NAMES[2]);
    let second = Broker::start(world.node(NAMES[1]), 1, settings).await;
    pause(world, 8_000).await;
    let topics = [TopicPartitions { topic, partitions: [0][..].into() }];
    let request = ElectLeadersRequest {
        election_type: 1,
        topic_partitions: Some(topics[..].into()),
        timeout_ms: 5_000,
    };
    client.call(2, &request).await.unwrap();
    pause(world, 2_000).await;
    let partition = second.shard.image().topic(topic).unwrap().partitions[0].clone();
    assert_eq!((partition.leader, partition.unclean_epoch), (NodeId(2), partition.leader_epoch));
    let found = broker::node::simulated::problems(&second.shard).await;
    assert!(found.iter().any(|(code, text)| code == "messages_lost" && text.contains(topic)), "{found:?}");
    second
}

/// Start the transactional producer `x`, and return its id and epoch.
async fn init(client: &mut Client) -> (i64, i16) {
    let request = InitProducerIdRequest {
        transactional_id: Some("x"),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let response = client.call(4, &request).await.unwrap();
    assert_eq!(response.error_code, 0);
    (response.producer_id, response.producer_epoch)
}

#[test]
fn a_transactional_id_whose_epochs_are_lost_gets_a_new_producer_id_once() {
    in_world(4501, async |world| {
        let (topic, settings) = ("__transaction_state", [("transaction.state.log.num.partitions", "1")]);
        let brokers = cluster_of(&world, &settings).await;
        let find = FindCoordinatorRequest { key: "x", key_type: 1, ..Default::default() };
        client_of(&world, &brokers[0]).await.call(3, &find).await.unwrap();
        pause(&world, 2_000).await;
        let leader = brokers[0].shard.image().topic(topic).unwrap().partitions[0].leader;
        let coordinator = brokers.iter().find(|it| it.shard.identity.node_id == leader).unwrap();
        let (id, _) = init(&mut client_of(&world, coordinator).await).await;
        let restart = async || assert_eq!(init(&mut client_of(&world, &brokers[2]).await).await, (id, 1));
        let second = lose(&world, (&brokers, &settings), topic, restart).await;

        let client = &mut client_of(&world, &second).await;
        let (new_id, epoch) = init(client).await;
        assert_eq!((new_id > id, epoch), (true, 0));
        assert_eq!(init(client).await, (new_id, 1));
    });
}
