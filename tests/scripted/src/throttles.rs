//! Proves that a replica which catches up keeps to the rate that an operator has set, and holds up none that is in sync.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use crate::elections::{client_of, cluster_with, extent, set};
use crate::harness::in_world;
use crate::quorum::pause;
use crate::reassignment::{create_on, reassign, until_moved};
use crate::records::produce;

#[test]
fn a_move_keeps_to_its_rate_until_that_is_taken_away() {
    for side in ["leader", "follower"] {
        in_world(990, async |world| {
            let brokers = cluster_with(&world, &[1]).await;
            let mut client = client_of(&world, &brokers[0]).await;
            create_on(&mut client, "other", &[1, 2]).await;
            for _ in 0..100 {
                produce(&mut client, "t", &[0], -1, &"x".repeat(100_000)).await.unwrap();
            }
            let replicas = format!("{side}.replication.throttled.replicas");
            set(&mut client, None, &format!("{side}.replication.throttled.rate"), "200000").await;
            set(&mut client, Some("t"), &replicas, "0:1,0:2").await;
            assert_eq!(reassign(&mut client, "t", Some(&[2])).await, Some(0));
            for offset in 0..20 {
                assert_eq!(produce(&mut client, "other", &[0], -1, "x").await.unwrap(), [(0, offset)]);
                pause(&world, 1_000).await;
            }
            let (_, copied) = extent(&brokers[1]).await;
            assert!((33..=48).contains(&copied), "{side}: {copied} for 40");
            assert_eq!(brokers[0].shard.image().topic("other").unwrap().partitions[0].partition_epoch, 0);
            set(&mut client, Some("t"), &replicas, "").await;
            pause(&world, 2_000).await;
            assert_eq!(extent(&brokers[1]).await, (0, 101));
            until_moved(&world, &brokers[0], &[2]).await;
        });
    }
}
