//! Proves that others take over from a broker that runs while its disk does not do, and that what it has lost is copied anew.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use model::NodeId;
use runtime::sim::{Fault, FaultKind, OpKind};

use crate::departures::voters;
use crate::elections::{cluster_with, extent, record, write};
use crate::harness::{Broker, in_world};
use crate::quorum::{NAMES, pause};

#[test]
fn a_leader_whose_disk_fails_makes_way() {
    in_world(970, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        world.disk(NAMES[2]).inject(Fault::new(OpKind::Write, FaultKind::Eio));
        write(&world, &brokers[2], 1).await;
        pause(&world, 3_000).await;
        assert_eq!(record(&brokers[0]).isr, [2, 1].map(NodeId));
        assert_eq!(write(&world, &brokers[1], -1).await.0, 0);
    });
}

#[test]
fn a_damaged_replica_is_copied_anew() {
    in_world(971, async |world| {
        let mut brokers = cluster_with(&world, &[3, 2, 1]).await;
        brokers.remove(2).stop().await;
        world.kill(NAMES[2]);
        let (disk, file) = (world.disk(NAMES[2]), "/data/t-0/00000000000000000000.log");
        let good = disk.read(file).unwrap();
        assert!(disk.corrupt(file, 65));
        let back = Broker::start(world.node(NAMES[2]), 2, &[]).await;

        pause(&world, 15_000).await;
        assert!(back.shard.replicas.offline().some(9).is_empty());
        assert_eq!(write(&world, &back, -1).await, (0, 1));
        back.stop().await;
        assert!(disk.read(file).unwrap().starts_with(&good));
    });
}

#[test]
fn a_broker_keeps_its_id_with_another_disk_and_with_the_former_one_again() {
    in_world(972, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        for (records, dir) in [(1, "/other"), (2, "/data")] {
            world.crash(NAMES[2]);
            let back =
                Broker::join_with(world.node(NAMES[2]), 2, &[("log.dirs", dir)], brokers[0].address).await;
            pause(&world, 20_000).await;
            assert_eq!((back.shard.identity.node_id, extent(&back).await), (NodeId(3), (0, records)));
            assert_eq!(record(&brokers[0]).directory(NodeId(3)), back.shard.identity.directory);
            assert_eq!((record(&back).isr.len(), voters(&back).len()), (3, 3));
            assert_eq!(write(&world, &back, -1).await, (0, records));
        }
    });
}

/// By its node id it would be counted on for votes and entries that are gone.
#[test]
fn a_voter_that_has_lost_its_disk_makes_no_majority() {
    in_world(973, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        world.crash(NAMES[0]);
        world.crash(NAMES[2]);
        let settings =
            [("log.dirs", "/other"), ("node.id", "3"), ("initial.broker.registration.timeout.ms", "10000")];
        let join = vec![(brokers[1].address.ip().to_string(), brokers[1].address.port())];
        assert!(Broker::start_with(world.node(NAMES[2]), 1, &settings, usize::MAX, join).await.is_err());
        assert_eq!(brokers[1].shard.controller.as_ref().unwrap().leader(), None);
    });
}
