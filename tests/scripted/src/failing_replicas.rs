//! Proves that others take over from a broker that runs while its disk does not do, and that what it has lost is copied anew.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use model::{NodeId, Offset, RecordBatchBuilder};
use runtime::sim::{Fault, FaultKind, OpKind};
use runtime::{Clock, Effects};

use crate::departures::voters;
use crate::elections::{client_of, cluster_with, extent, record, set, write};
use crate::harness::{Broker, in_world};
use crate::quorum::{NAMES, cluster, pause};
use crate::reassignment::create_on;
use crate::records::{produced, send_produce};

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

/// The others still name it as their controller when it asks.
#[test]
fn a_controller_that_has_lost_its_disk_begins_no_second_cluster() {
    in_world(974, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        world.crash(NAMES[0]);
        let join = brokers.iter().map(|it| (it.address.ip().to_string(), it.address.port())).collect();
        let back = Broker::start_with(world.node(NAMES[0]), 1, &[("log.dirs", "/other")], usize::MAX, join)
            .await
            .unwrap();
        assert_eq!(back.shard.identity.cluster_id, brokers[1].shard.identity.cluster_id);
    });
}

#[test]
fn who_has_been_away_deletes_nothing_by_the_settings_that_it_knew() {
    in_world(975, async |world| {
        let mut brokers = cluster(&world).await;
        let mut client = client_of(&world, &brokers[0]).await;
        create_on(&mut client, "t", &[3]).await;
        set(&mut client, Some("t"), "retention.ms", "60000").await;
        pause(&world, 500).await;
        let mut leader = client_of(&world, &brokers[2]).await;
        let now_ms = brokers[2].shard.effects.clock().unix_ms();
        send_produce(
            &mut leader,
            "t",
            &[0],
            -1,
            &RecordBatchBuilder::new(Offset::ZERO).record(now_ms, None, Some(b"x")).build(),
        )
        .await;
        assert_eq!(produced(&mut leader).await, Some(vec![(0, 0)]));
        // Everybody takes a snapshot when another one joins.
        Broker::join(world.node("four"), 1, brokers[0].address).await;
        pause(&world, 500).await;
        brokers.remove(2).stop().await;
        world.kill(NAMES[2]);
        set(&mut client, Some("t"), "retention.ms", "-1").await;
        world.jump_wall_clock(NAMES[2], 120_000);
        world.partition(NAMES[0], NAMES[2]);
        let back =
            Broker::start(world.node(NAMES[2]), 1, &[("log.retention.check.interval.ms", "100")]).await;
        pause(&world, 2_000).await;
        assert_eq!(extent(&back).await, (0, 1));
    });
}
