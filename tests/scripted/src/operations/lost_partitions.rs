//! A partition whose only replica is gone has no leader for any client, and an unclean election restarts it empty.

use net::protocol::ErrorCode;

use super::{PREFERRED, UNCLEAN, describe, elect};
use crate::elections::{client_of, cluster_with, write};
use crate::harness::{Broker, in_world};
use crate::quorum::{NAMES, pause};
use crate::reassignment::{reassign, until_moved};

#[test]
fn after_a_replaced_disk_every_broker_reports_no_leader_until_the_partition_restarts() {
    in_world(2330, async |world| {
        let mut brokers = cluster_with(&world, &[3]).await;
        world.crash(NAMES[2]);
        let settings = [("log.dirs", "/other")];
        brokers[2] = Broker::join_with(world.node(NAMES[2]), 2, &settings, brokers[0].address).await;
        pause(&world, 4_000).await;
        for broker in &brokers {
            let lost = describe(&mut client_of(&world, broker).await, "t").await;
            assert_eq!(
                (lost.error_code, lost.leader_id, lost.isr_nodes, lost.offline_replicas),
                (ErrorCode::LeaderNotAvailable.code(), -1, vec![], vec![3])
            );
        }
        let client = &mut client_of(&world, &brokers[1]).await;
        assert_eq!(elect(client, PREFERRED).await, ErrorCode::PreferredLeaderNotAvailable);
        assert_eq!(elect(client, UNCLEAN).await, ErrorCode::None);
        pause(&world, 500).await;
        assert_eq!(describe(client, "t").await.leader_id, 3);
        assert_eq!(write(&world, &brokers[2], -1).await, (0, 0));
        assert!(brokers[2].shard.replicas.offline().is_empty());
        assert_eq!(elect(client, UNCLEAN).await, ErrorCode::ElectionNotNeeded);
    });
}

#[test]
fn a_partition_of_a_broker_that_is_gone_restarts_on_another() {
    in_world(2331, async |world| {
        let brokers = cluster_with(&world, &[3]).await;
        world.crash(NAMES[2]);
        pause(&world, 3_000).await;
        let client = &mut client_of(&world, &brokers[0]).await;
        assert_eq!(elect(client, UNCLEAN).await, ErrorCode::EligibleLeadersNotAvailable);
        assert_eq!(reassign(client, "t", Some(&[2])).await, Some(0));
        pause(&world, 1_000).await;
        assert_eq!(describe(client, "t").await.leader_id, -1, "a reassignment alone gives up nothing");
        assert_eq!(elect(client, UNCLEAN).await, ErrorCode::EligibleLeadersNotAvailable);
        pause(&world, 1_000).await;
        assert_eq!(elect(client, UNCLEAN).await, ErrorCode::None);
        until_moved(&world, &brokers[1], &[2]).await;
        assert_eq!(write(&world, &brokers[1], -1).await, (0, 0));
    });
}
