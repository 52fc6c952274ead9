//! `durability=majority-fsync` and `millrace.leader.rack` on three brokers.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use model::NodeId;
use replication::AckRule;
use runtime::sim::SimWorld;
use runtime::{Clock, Monotonic};

use crate::elections::{client_of, cluster_with, extent, record, set, set_for, write};
use crate::harness::{Broker, in_world};
use crate::quorum::{NAMES, pause};
use crate::reassignment::{create_on, reassign, until_moved};

/// Broker 3 leads "t", and broker 1 the quorum.
async fn cluster(world: &SimWorld, durability: &str) -> Vec<Broker> {
    let brokers = cluster_with(world, &[3, 2, 1]).await;
    set(&mut client_of(world, &brokers[0]).await, Some("t"), "durability", durability).await;
    pause(world, 100).await;
    brokers
}

fn rule(broker: &Broker) -> AckRule {
    record(broker).record().durable.rule()
}

/// Write to whichever broker leads until that works. Returns the offset, and the time since `began`.
async fn write_anywhere(world: &SimWorld, brokers: &[Broker], began: Monotonic) -> (i64, Duration) {
    loop {
        let leader = record(&brokers[0]).leader;
        if let Some(broker) = brokers.iter().find(|it| it.shard.identity.node_id == leader)
            && let (0, offset) = write(world, broker, -1).await
        {
            return (offset, world.clock().now().since(began));
        }
        assert!(world.clock().now().since(began) < Duration::from_secs(20), "{:?}", record(&brokers[0]));
        pause(world, 1).await;
    }
}

#[test]
fn a_paused_follower_delays_only_the_default() {
    let [usual, majority] = ["quorum-fsync", "majority-fsync"].map(|durability| {
        in_world(1, async |world| {
            let brokers = cluster(&world, durability).await;
            world.suspend(NAMES[1]);
            write_anywhere(&world, &brokers, world.clock().now()).await.1
        })
    });
    assert!(majority * 20 < usual, "{majority:?} {usual:?}");
}

#[test]
fn a_failover_skips_the_preferred_replica_if_that_lacks_records() {
    in_world(2, async |world| {
        let brokers = cluster(&world, "majority-fsync").await;
        world.partition(NAMES[2], NAMES[1]);
        assert_eq!(write(&world, &brokers[2], -1).await, (0, 1));
        assert_eq!((extent(&brokers[1]).await.1, record(&brokers[0]).isr.len()), (1, 3));
        world.kill(NAMES[2]);
        assert_eq!(write_anywhere(&world, &brokers[..2], world.clock().now()).await.0, 2);
        assert_eq!(record(&brokers[0]).leader, NodeId(1));
    });
}

#[test]
fn comparing_logs_adds_little_to_a_failover() {
    let [usual, majority] = ["quorum-fsync", "majority-fsync"].map(|durability| {
        in_world(3, async |world| {
            let brokers = cluster(&world, durability).await;
            world.kill(NAMES[2]);
            write_anywhere(&world, &brokers[..2], world.clock().now()).await.1
        })
    });
    assert!(majority <= usual + Duration::from_millis(100), "{majority:?} {usual:?}");
}

#[test]
fn one_replica_of_three_acknowledges_nothing() {
    in_world(4, async |world| {
        let brokers = cluster(&world, "majority-fsync").await;
        world.suspend(NAMES[0]);
        world.suspend(NAMES[1]);
        assert_ne!(write(&world, &brokers[2], -1).await.0, 0, "although min.insync.replicas is 1");
    });
}

#[test]
fn a_stopping_leader_hands_over_without_an_epoch_that_nobody_leads() {
    in_world(5, async |world| {
        let mut brokers = cluster(&world, "majority-fsync").await;
        let epoch = record(&brokers[0]).leader_epoch;
        brokers.remove(2).stop().await;
        let after = record(&brokers[0]);
        assert_eq!((after.leader, after.leader_epoch.0, after.isr.len()), (NodeId(2), epoch.0 + 1, 2));
        assert_eq!((write(&world, &brokers[1], -1).await, rule(&brokers[0])), ((0, 1), AckRule::Majority));
    });
}

#[test]
fn the_isr_is_trusted_again_only_when_it_has_caught_up() {
    in_world(6, async |world| {
        let brokers = cluster(&world, "majority-fsync").await;
        world.suspend(NAMES[1]);
        assert_eq!(write(&world, &brokers[2], -1).await, (0, 1));
        set(&mut client_of(&world, &brokers[0]).await, Some("t"), "durability", "quorum-fsync").await;
        pause(&world, 100).await;
        assert_eq!(rule(&brokers[0]), AckRule::Ending);
        world.resume(NAMES[1]);
        pause(&world, 100).await;
        assert_eq!((rule(&brokers[0]), extent(&brokers[1]).await.1), (AckRule::InSync, 2));
    });
}

#[test]
fn the_rule_follows_the_number_of_replicas() {
    in_world(7, async |world| {
        let brokers = cluster(&world, "majority-fsync").await;
        let mut client = client_of(&world, &brokers[0]).await;
        for (offset, (replicas, expected)) in
            (1..).zip([(&[2][..], AckRule::InSync), (&[1, 3], AckRule::Majority)])
        {
            assert_eq!(reassign(&mut client, "t", Some(replicas)).await, Some(0));
            until_moved(&world, &brokers[0], replicas).await;
            assert_eq!(write_anywhere(&world, &brokers, world.clock().now()).await.0, offset);
            assert_eq!(rule(&brokers[0]), expected, "{replicas:?}");
        }
    });
}

#[test]
fn leaders_move_to_the_preferred_rack() {
    for durability in ["quorum-fsync", "majority-fsync"] {
        in_world(8, async |world| {
            let settings = |rack| [("broker.rack", rack), ("durability", durability)];
            let mut brokers = vec![Broker::start(world.node(NAMES[0]), 1, &settings("a")).await];
            for (name, rack) in [(NAMES[1], "b"), (NAMES[2], "b")] {
                brokers
                    .push(Broker::join_with(world.node(name), 1, &settings(rack), brokers[0].address).await);
            }
            pause(&world, 3_000).await;
            let mut client = client_of(&world, &brokers[0]).await;
            create_on(&mut client, "t", &[1, 3, 2]).await;
            set(&mut client, Some("t"), "millrace.leader.rack", "b").await;
            pause(&world, 1_000).await;
            assert_eq!(record(&brokers[0]).replicas, [3, 2, 1].map(NodeId));
            assert_eq!(record(&brokers[0]).leader, NodeId(3));
            assert_eq!(rule(&brokers[0]) == AckRule::Majority, durability == "majority-fsync");
            brokers.remove(2).stop().await;
            assert_eq!(record(&brokers[0]).leader, NodeId(2), "the other one in the rack");
        });
    }
}

#[test]
fn a_setting_for_the_broker_of_the_controller_leaves_other_leaders_alone() {
    in_world(9, async |world| {
        let mut brokers = cluster_with(&world, &[3, 2, 1]).await;
        let mut client = client_of(&world, &brokers[0]).await;
        set(&mut client, None, "durability", "majority-fsync").await;
        set_for(&mut client, (4, "1"), "durability", "quorum-fsync").await;
        set_for(&mut client, (4, "1"), "min.insync.replicas", "3").await;
        pause(&world, 500).await;
        assert_eq!(rule(&brokers[0]), AckRule::Majority);
        for (id, broker) in [("2", &brokers[1]), ("3", &brokers[2])] {
            set_for(&mut client_of(&world, broker).await, (4, id), "durability", "quorum-fsync").await;
        }
        pause(&world, 500).await;
        assert_ne!(rule(&brokers[0]), AckRule::Majority, "all brokers have the value");
        brokers.remove(1).stop().await;
        pause(&world, 3_000).await;
        assert_eq!(write(&world, &brokers[1], -1).await.0, 0);
    });
}
