//! A broker whose disk hangs hands over; one whose disk is slow, or that has nobody to hand over to, does not.

use std::time::Duration;

use model::NodeId;
use net::protocol::ErrorCode;
use runtime::Clock;
use runtime::sim::{Fault, FaultKind, OpKind};

use crate::elections::{client_of, cluster_with, extent, record, write};
use crate::harness::{Broker, in_world};
use crate::quorum::{NAMES, cluster, pause};
use crate::reassignment::create_on;
use crate::records::create_topic;

const HANG: Duration = Duration::from_secs(20);

pub(super) fn slow(by: Duration) -> Fault {
    Fault::new(OpKind::Any, FaultKind::Slow(by))
}

pub(super) fn controller(broker: &Broker) -> Option<NodeId> {
    broker.shard.controller.as_ref().unwrap().leader().map(|leader| leader.node_id)
}

#[test]
fn a_leader_hands_over_within_seconds_and_returns_when_its_disk_does() {
    // Broker 1 is also the active controller.
    for (hung, replicas) in [(2, [3, 2, 1]), (0, [1, 2, 3])] {
        in_world(2320, async |world| {
            let brokers = cluster_with(&world, &replicas).await;
            assert_eq!(controller(&brokers[1]), Some(NodeId(1)));
            world.disk(NAMES[hung]).stall(HANG);
            let began = world.clock().now();
            let (code, _) = write(&world, &brokers[hung], 1).await;
            assert_eq!(code, ErrorCode::NotLeaderOrFollower.code(), "the producer is sent to the new leader");
            pause(&world, 1_000).await;
            assert_eq!((record(&brokers[1]).leader, record(&brokers[1]).isr.len()), (NodeId(2), 2));
            assert_eq!(write(&world, &brokers[1], -1).await.0, 0);
            assert!(world.clock().now().since(began) < Duration::from_secs(7));
            assert_ne!(controller(&brokers[1]), Some(NodeId(replicas[0])));
            create_topic(&mut client_of(&world, &brokers[1]).await, "meanwhile", 1).await;
            pause(&world, 18_000).await;
            assert_eq!(record(&brokers[1]).isr.len(), 3);
            assert_eq!(extent(&brokers[hung]).await, extent(&brokers[1]).await);
        });
    }
}

/// With two replicas every acknowledgement needs the follower's disk.
#[test]
fn a_follower_stops_holding_up_acknowledgements() {
    in_world(2321, async |world| {
        let brokers = cluster_with(&world, &[2, 3]).await;
        world.disk(NAMES[2]).stall(HANG);
        let began = world.clock().now();
        assert_eq!(write(&world, &brokers[1], -1).await, (0, 1));
        assert!(world.clock().now().since(began) < Duration::from_secs(7));
    });
}

#[test]
fn one_hung_directory_among_several_is_enough() {
    in_world(2322, async |world| {
        let brokers = cluster(&world).await;
        let settings = [("log.dirs", "/data"), ("metadata.log.dir", "/meta")];
        let fourth = Broker::join_with(world.node("four"), 2, &settings, brokers[0].address).await;
        pause(&world, 2_000).await;
        create_on(&mut client_of(&world, &fourth).await, "t", &[4, 2]).await;
        pause(&world, 500).await;
        assert_eq!(write(&world, &fourth, -1).await, (0, 0));
        world.disk("four").inject(slow(HANG * 2).on("/data"));
        assert_eq!(write(&world, &fourth, -1).await.0, ErrorCode::NotLeaderOrFollower.code());
        pause(&world, 1_000).await;
        let after = record(&brokers[1]);
        assert_eq!(after.leader, NodeId(2));
        pause(&world, 15_000).await;
        assert_eq!(
            (record(&brokers[1]).leader_epoch, record(&brokers[1]).isr),
            (after.leader_epoch, after.isr)
        );
    });
}

#[test]
fn a_slow_disk_keeps_its_leaderships() {
    in_world(2323, async |world| {
        let brokers = cluster_with(&world, &[1, 2, 3]).await;
        let before = record(&brokers[1]);
        world.disk(NAMES[0]).inject(slow(Duration::from_secs(2)));
        for offset in 1..6 {
            assert_eq!(write(&world, &brokers[0], 1).await, (0, offset));
        }
        assert_eq!((record(&brokers[1]), controller(&brokers[1])), (before, Some(NodeId(1))));
    });
}

/// The second of two brokers does not vote, so the first can hand nothing over.
#[test]
fn a_broker_that_nobody_can_replace_waits_for_its_disk() {
    for has_peer in [false, true] {
        in_world(2324, async |world| {
            let broker = Broker::start(world.node(NAMES[0]), 2, &[]).await;
            if has_peer {
                Broker::join(world.node(NAMES[1]), 1, broker.address).await;
                pause(&world, 2_000).await;
            }
            let replicas: &[i32] = if has_peer { &[1, 2] } else { &[1] };
            create_on(&mut client_of(&world, &broker).await, "t", replicas).await;
            pause(&world, 500).await;
            let before = record(&broker);
            world.disk(NAMES[0]).stall(HANG / 2);
            assert_eq!(write(&world, &broker, -1).await, (0, 0));
            pause(&world, 1_000).await;
            assert_eq!(record(&broker), before);
        });
    }
}
