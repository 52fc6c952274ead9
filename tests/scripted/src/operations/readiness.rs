//! What `/health/ready` is given: offline partitions from the first moment, and no readiness while the broker is of no use.

use std::sync::Arc;
use std::time::Duration;

use broker::metrics::{Readiness, StatsBoard, StatsSource};
use broker::node::stats_publisher::announce_ready;
use net::protocol::unregister_broker::UnregisterBrokerRequest;

use crate::elections::{client_of, cluster_with, write};
use crate::harness::{Broker, in_world};
use crate::kafka_settings::{name, start_all, static_voters, try_start};
use crate::quorum::{NAMES, cluster, pause};
use crate::records::create_topic;

async fn announced(broker: &Broker) -> (Readiness, Arc<StatsBoard>) {
    let (readiness, board) = (Readiness::default(), Arc::new(StatsBoard::new(1)));
    announce_ready(&broker.shard, &board, &readiness).await;
    (readiness, board)
}

#[test]
fn offline_partitions_are_published_before_the_broker_is_ready() {
    in_world(2350, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        create_topic(&mut client_of(&world, &broker).await, "t", 2).await;
        broker.stop().await;
        world.kill("broker");
        world.disk("broker").set_content("/data/t-1/partition.metadata", b"damaged".to_vec());
        let (readiness, board) = announced(&Broker::start(world.node("broker"), 1, &[]).await).await;
        assert_eq!((readiness.is_ready(), board.snapshot()[0].offline.count), (true, 1));
    });
}

/// The topic is newer than the broker's metadata snapshot.
#[test]
fn a_member_of_a_cluster_is_ready_when_it_knows_all_its_partitions() {
    in_world(2353, async |world| {
        let mut brokers = cluster_with(&world, &[3]).await;
        brokers.remove(2).stop().await;
        world.kill(NAMES[2]);
        world.disk(NAMES[2]).set_content("/data/t-0/partition.metadata", b"damaged".to_vec());
        let (readiness, board) = announced(&Broker::start(world.node(NAMES[2]), 2, &[]).await).await;
        for _ in 0..500 {
            if readiness.is_ready() {
                break;
            }
            pause(&world, 10).await;
        }
        assert_eq!((readiness.is_ready(), board.snapshot()[0].offline.count), (true, 1));
    });
}

#[test]
fn a_dedicated_controller_is_ready_when_it_follows_the_active_one() {
    const NODES: [(i32, &str); 3] = [(11, "controller"), (12, "controller"), (13, "controller")];
    in_world(2354, async |world| {
        let quorum = static_voters(&world, &[11, 12, 13]);
        let mut nodes = start_all(&world, &NODES, &quorum).await;
        nodes.remove(2).stop().await;
        world.kill(&name(13));
        let (readiness, _) = announced(&try_start(&world, NODES[2], &quorum, &[]).await.unwrap()).await;
        assert!(!readiness.is_ready());
        pause(&world, 2_000).await;
        assert!(readiness.is_ready());
    });
}

#[test]
fn a_broker_that_was_removed_from_its_cluster_is_not_ready() {
    in_world(2351, async |world| {
        let brokers = cluster(&world).await;
        world.kill(NAMES[2]);
        pause(&world, 3_000).await;
        let client = &mut client_of(&world, &brokers[0]).await;
        assert_eq!(client.call(0, &UnregisterBrokerRequest { broker_id: 3 }).await.unwrap().error_code, 0);
        let (removed, _) = announced(&Broker::start(world.node(NAMES[2]), 1, &[]).await).await;
        let (member, _) = announced(&brokers[1]).await;
        for _ in 0..12 {
            pause(&world, 1_000).await;
            assert_eq!((removed.is_ready(), member.is_ready()), (false, true));
        }
    });
}

#[test]
fn a_broker_is_not_ready_while_its_disk_is_stalled() {
    in_world(2352, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        let (readiness, _) = announced(&brokers[2]).await;
        world.disk(NAMES[2]).stall(Duration::from_secs(8));
        write(&world, &brokers[2], 1).await;
        assert!(!readiness.is_ready());
        pause(&world, 5_000).await;
        assert!(readiness.is_ready());
    });
}
