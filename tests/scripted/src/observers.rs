//! Proves that brokers beyond the members of the quorum have the metadata as those have, and are brokers like them.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::unregister_broker::UnregisterBrokerRequest;
use runtime::sim::SimWorld;

use crate::elections::{client_of, record, write};
use crate::harness::{Broker, in_world};
use crate::quorum::pause;
use crate::reassignment::create_on;

const SNAPSHOTS: [(&str, &str); 1] = [("metadata.log.max.record.bytes.between.snapshots", "200")];

/// Sixteen members and two observers, on nodes that are called as their ids.
async fn eighteen(world: &SimWorld) -> Vec<Broker> {
    let mut brokers = vec![Broker::start(world.node("1"), 1, &SNAPSHOTS).await];
    for id in 2..=18 {
        brokers.push(Broker::join_with(world.node(&id.to_string()), 1, &SNAPSHOTS, brokers[0].address).await);
    }
    pause(world, 3_000).await;
    assert_eq!(brokers.iter().filter(|broker| is_observer(broker)).count(), 2);
    brokers
}

fn is_observer(broker: &Broker) -> bool {
    broker.shard.controller.as_ref().unwrap().is_observer()
}

#[test]
fn observers_outlive_their_relay_and_take_the_place_of_a_member() {
    in_world(980, async |world| {
        let brokers = eighteen(&world).await;
        let mut client = client_of(&world, &brokers[16]).await;
        create_on(&mut client, "t", &[18, 17]).await;
        pause(&world, 500).await;
        assert_eq!(write(&world, &brokers[17], -1).await, (0, 0));
        // The first one is the controller, and the relay of 17.
        world.crash("1");
        world.kill("18");
        pause(&world, 6_000).await;
        assert_eq!(write(&world, &brokers[16], -1).await, (0, 1));
        assert_eq!(client.call(0, &UnregisterBrokerRequest { broker_id: 1 }).await.unwrap().error_code, 0);
        let back = Broker::start(world.node("18"), 1, &SNAPSHOTS).await;
        pause(&world, 15_000).await;
        assert_eq!([&brokers[16], &back].map(is_observer), [false, true]);
        assert_eq!(record(&back).isr.len(), 2);
        assert_eq!(
            [back.shard.image(), brokers[16].shard.image()],
            [(); 2].map(|()| brokers[1].shard.image())
        );
    });
}

#[test]
fn observers_have_nothing_that_is_not_committed() {
    let has_uncommitted = || {
        in_world(981, async |world| {
            let brokers = eighteen(&world).await;
            let voters = brokers[0].shard.controller.as_ref().unwrap().log_progress().voters;
            let others = voters.iter().map(|(voter, _)| voter.node_id.to_string()).filter(|it| it != "1");
            others.for_each(|voter| world.partition("1", &voter));
            let topics = [CreatableTopic {
                name: "t",
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }];
            client_of(&world, &brokers[0])
                .await
                .call(7, &CreateTopicsRequest { topics: topics[..].into(), ..Default::default() })
                .await;
            brokers[16].shard.image().topic("t").is_some()
        })
    };
    assert!(!has_uncommitted());
    replication::plant(Some(replication::Mutant::RelaysUncommitted));
    assert!(has_uncommitted(), "the planted bug shows");
}
