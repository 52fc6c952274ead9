//! Proves that a broker which is lost for good can be replaced in everything that it was, and that one may come back somewhere else.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;

use model::{NodeId, Uuid};
use net::protocol::ErrorCode;
use net::protocol::add_raft_voter::AddRaftVoterRequest;
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::remove_raft_voter::RemoveRaftVoterRequest;
use net::protocol::unregister_broker::UnregisterBrokerRequest;

use crate::elections::{client_of, set, write};
use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, cluster, pause};
use crate::reassignment::{create_on, reassign, until_moved};
use crate::records::{create_topic, produce};

/// Who votes, as a broker knows.
pub(crate) fn voters(broker: &Broker) -> BTreeSet<i32> {
    let controller = broker.shard.controller.as_ref().unwrap();
    controller.log_progress().voters.iter().map(|(member, _)| member.node_id.0).collect()
}

async fn unregister(client: &mut Client, broker_id: i32) -> (i16, String) {
    let response = client.call(0, &UnregisterBrokerRequest { broker_id }).await.unwrap();
    (response.error_code, response.error_message.unwrap_or_default())
}

#[test]
fn another_broker_takes_the_place_of_a_lost_one() {
    in_world(950, async |world| {
        let brokers = cluster(&world).await;
        let fourth = Broker::join(world.node("four"), 2, brokers[0].address).await;
        pause(&world, 2_000).await;
        let mut client = Client::connect(&world.node("client"), brokers[1].address).await;
        create_on(&mut client, "t", &[3, 1, 2]).await;
        let invalid = ErrorCode::InvalidRequest.code();
        assert_eq!(unregister(&mut client, 9).await.0, ErrorCode::BrokerIdNotRegistered.code());
        world.kill(NAMES[2]);
        pause(&world, 3_000).await;
        let (code, reason) = unregister(&mut client, 3).await;
        assert!(code == invalid && reason.contains("t-0"), "{reason}");
        assert_eq!(reassign(&mut client, "t", Some(&[4, 1, 2])).await, Some(0));
        until_moved(&world, &brokers[0], &[4, 1, 2]).await;
        assert_eq!(unregister(&mut client, 4).await, (invalid, running_or_used(4)));
        assert_eq!(unregister(&mut client, 3).await, (0, String::new()));
        pause(&world, 2_000).await;
        assert!(brokers[1].shard.image().broker(NodeId(3)).is_none());
        for broker in [&brokers[0], &brokers[1], &fourth] {
            assert_eq!(voters(broker), BTreeSet::from([1, 2, 4]));
        }
        // Two of them are enough again.
        world.kill(NAMES[0]);
        pause(&world, 3_000).await;
        create_topic(&mut client, "after", 1).await;
        let mut leader = Client::connect(&world.node("client"), fourth.address).await;
        assert_eq!(produce(&mut leader, "t", &[0], -1, "x").await, Some(vec![(0, 0)]));
    });
}

/// What is said of a broker that has replicas of "t" alone.
fn running_or_used(id: i32) -> String {
    format!(
        "Broker {id} still has replicas of 1 partition(s), including t-0. Move them to other brokers first, for example with `millrace cluster decommission {id}`."
    )
}

#[test]
fn a_voter_that_is_gone_can_be_taken_out_and_a_learner_votes() {
    in_world(951, async |world| {
        let brokers = cluster(&world).await;
        let directory = brokers[2].shard.identity.directory;
        let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
        let remove = |voter_id, voter_directory_id| RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id,
            voter_directory_id,
        };
        for (request, code) in [
            (remove(3, Uuid([9; 16])), ErrorCode::VoterNotFound),
            (
                RemoveRaftVoterRequest { cluster_id: Some("other"), ..remove(3, directory) },
                ErrorCode::InconsistentClusterId,
            ),
        ] {
            assert_eq!(client.call(0, &request).await.unwrap().error_code, code.code(), "{request:?}");
        }
        world.kill(NAMES[2]);
        pause(&world, 3_000).await;
        assert_eq!(client.call(0, &remove(3, directory)).await.unwrap().error_code, 0);
        assert_eq!(voters(&brokers[0]), BTreeSet::from([1, 2]));
        let fourth = Broker::join(world.node("four"), 2, brokers[0].address).await;
        assert_eq!(fourth.shard.identity.node_id, NodeId(4), "node 3 is still registered");
        pause(&world, 3_000).await;
        assert_eq!(voters(&fourth), BTreeSet::from([1, 2, 4]), "it votes by itself");
        let fifth = Broker::join(world.node("five"), 2, brokers[0].address).await;
        pause(&world, 1_000).await;
        let add = AddRaftVoterRequest {
            timeout_ms: 5_000,
            voter_id: 5,
            voter_directory_id: fifth.shard.identity.directory,
            ..AddRaftVoterRequest::default()
        };
        assert_eq!(client.call(1, &add).await.unwrap().error_code, 0);
        assert_eq!(voters(&brokers[0]), BTreeSet::from([1, 2, 4, 5]));
        let twice = client.call(1, &add).await.unwrap().error_code;
        assert_eq!(twice, ErrorCode::DuplicateVoter.code());
    });
}

#[test]
fn a_broker_comes_back_at_another_address() {
    in_world(952, async |world| {
        let brokers = cluster(&world).await;
        let mut client = Client::connect(&world.node("client"), brokers[0].address).await;
        create_on(&mut client, "t", &[3, 1]).await;
        world.kill(NAMES[2]);
        pause(&world, 3_000).await;
        let moved = [("listeners", "PLAINTEXT://:9095")];
        let back = Broker::start(world.node(NAMES[2]), 2, &moved).await;
        assert_eq!(back.address.port(), 9095);
        pause(&world, 15_000).await;
        create_topic(&mut client, "after", 1).await;
        pause(&world, 500).await;
        assert_eq!(back.shard.image(), brokers[1].shard.image());
        let image = brokers[1].shard.image();
        assert_eq!(image.broker(NodeId(3)).unwrap().endpoints[0].port, 9095);
        // It leads again, and is followed.
        let mut leader = Client::connect(&world.node("client"), back.address).await;
        assert_eq!(produce(&mut leader, "t", &[0], -1, "x").await, Some(vec![(0, 0)]));
        let partition = image.topic("t").unwrap().partitions.get(0).unwrap().clone();
        assert_eq!(partition.isr.len(), 2, "{partition:?}");
    });
}

#[test]
fn the_quorum_grows_to_five_and_shrinks_to_one_while_all_run() {
    in_world(953, async |world| {
        let mut brokers = cluster(&world).await;
        for name in ["four", "five"] {
            brokers.push(Broker::join(world.node(name), 1, brokers[0].address).await);
        }
        let mut client = client_of(&world, &brokers[4]).await;
        set(&mut client, None, "millrace.quorum.voters", "5").await;
        pause(&world, 3_000).await;
        assert_eq!(voters(&brokers[4]).len(), 5);
        // The first one leads.
        for (broker, code) in brokers.iter().zip([0, 0, 0, 0, ErrorCode::InvalidRequest.code()]) {
            let (voter_id, voter_directory_id) =
                (broker.shard.identity.node_id.0, broker.shard.identity.directory);
            let response = client
                .call(0, &RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id })
                .await
                .unwrap();
            assert_eq!(response.error_code, code, "{voter_id}: {response:?}");
        }
        pause(&world, 5_000).await;
        assert_eq!(voters(&brokers[0]), BTreeSet::from([5]), "nobody comes to vote again");
        create_on(&mut client, "t", &[1, 2]).await;
        pause(&world, 500).await;
        assert_eq!(write(&world, &brokers[0], -1).await, (0, 0));
    });
}

#[test]
fn the_topic_of_the_groups_gets_three_replicas_when_the_cluster_grows() {
    in_world(954, async |world| {
        let first = Broker::start(world.node(NAMES[0]), 1, &[("offsets.topic.num.partitions", "4")]).await;
        let request = FindCoordinatorRequest { key: "g", ..Default::default() };
        client_of(&world, &first).await.call(3, &request).await.unwrap();
        let in_sync = || {
            first
                .shard
                .image()
                .topic("__consumer_offsets")
                .unwrap()
                .partitions
                .iter()
                .map(|it| it.isr.len())
                .collect::<Vec<_>>()
        };
        for (name, replicas) in [(NAMES[1], 1), (NAMES[2], 3)] {
            Broker::join(world.node(name), 1, first.address).await;
            pause(&world, 20_000).await;
            assert_eq!(in_sync(), [replicas; 4]);
        }
    });
}

#[test]
fn who_cannot_join_is_told_what_to_do() {
    in_world(955, async |world| {
        let brokers = cluster(&world).await;
        Broker::start(world.node("stranger"), 1, &[]).await.stop().await;
        world.kill("stranger");
        drop(world.node("late"));
        world.jump_wall_clock("late", -3_600_000);
        for (name, port, setting, told) in [
            ("stranger", 9092, None, "name brokers of its own cluster"),
            ("twin", 9092, Some(("node.id", "2")), "a node.id of its own"),
            ("late", 9092, None, "Synchronize them"),
            ("lost", 9, Some(("initial.broker.registration.timeout.ms", "2000")), "can be reached from here"),
        ] {
            let join = vec![(brokers[0].address.ip().to_string(), port)];
            let refused = Broker::start_with(world.node(name), 1, setting.as_slice(), usize::MAX, join)
                .await
                .err()
                .unwrap();
            assert!(format!("{refused:#}").contains(told), "{name}: {refused:#}");
        }
        assert_eq!(brokers[0].shard.image().brokers().count(), 3);
    });
}
