//! A replica that is removed and added again while its broker is away does not keep its old log.

use std::time::Duration;

use model::{NodeId, Offset, RecordBatchBuilder};
use net::protocol::ErrorCode;
use runtime::{Clock, Effects};

use super::{PREFERRED, elect};
use crate::elections::extent;
use crate::elections::{client_of, cluster_with, record, set};
use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, cluster, pause};
use crate::reassignment::{create_on, reassign, until_moved};
use crate::records::{fetch, produce, produced, send_produce, values};

async fn put(client: &mut Client, broker: &Broker, key: &str, value: Option<&[u8]>) {
    let now_ms = broker.shard.effects.clock().unix_ms();
    let batch = RecordBatchBuilder::new(Offset::ZERO).record(now_ms, Some(key.as_bytes()), value).build();
    send_produce(client, "t", &[0], -1, &batch).await;
    assert_eq!(produced(client).await.unwrap()[0].0, 0);
}

/// Whether the log has any record of the deleted key, be it its value or its tombstone.
async fn has_deleted_key(client: &mut Client) -> bool {
    let mut next = 0;
    loop {
        let (_, records) =
            values(&fetch(client, "t", &[(0, next)], 0, Duration::ZERO).await.unwrap()).remove(0);
        let Some((last, _)) = records.last().filter(|(last, _)| *last >= next) else { return false };
        if records.iter().any(|(_, value)| value != "filler") {
            return true;
        }
        next = last + 1;
    }
}

#[test]
fn a_deleted_key_stays_deleted() {
    for is_restarted in [true, false] {
        in_world(2310, async |world| {
            let mut brokers = cluster(&world).await;
            let client = &mut client_of(&world, &brokers[0]).await;
            create_on(client, "t", &[1, 2, 3]).await;
            set(client, None, "log.cleaner.backoff.ms", "100").await;
            for (name, value) in [
                ("cleanup.policy", "compact"),
                ("segment.ms", "100"),
                ("min.cleanable.dirty.ratio", "0"),
                ("delete.retention.ms", "100"),
            ] {
                set(client, Some("t"), name, value).await;
            }
            put(client, &brokers[0], "deleted", Some(b"v")).await;
            pause(&world, 500).await;
            if is_restarted {
                world.kill(NAMES[2]);
            } else {
                world.suspend(NAMES[2]);
            }
            pause(&world, 3_000).await;
            assert_eq!(reassign(client, "t", Some(&[1, 2])).await, Some(0));
            until_moved(&world, &brokers[0], &[1, 2]).await;
            put(client, &brokers[0], "deleted", None).await;
            for _ in 0..20 {
                pause(&world, 1_000).await;
                put(client, &brokers[0], "filler", Some(b"filler")).await;
            }
            assert!(!has_deleted_key(client).await, "the leader has dropped the tombstone");
            assert_eq!(reassign(client, "t", Some(&[3, 1, 2])).await, Some(0));
            if is_restarted {
                brokers[2] = Broker::start(world.node(NAMES[2]), 2, &[]).await;
            } else {
                world.resume(NAMES[2]);
            }
            until_moved(&world, &brokers[0], &[3, 1, 2]).await;
            assert!(matches!(elect(client, PREFERRED).await, ErrorCode::None | ErrorCode::ElectionNotNeeded));
            pause(&world, 500).await;
            assert_eq!(record(&brokers[2]).leader, NodeId(3));
            assert!(
                !has_deleted_key(&mut client_of(&world, &brokers[2]).await).await,
                "restarted: {is_restarted}"
            );
        });
    }
}

#[test]
fn a_partial_copy_is_kept_while_the_partition_has_no_leader() {
    in_world(2311, async |world| {
        let mut brokers = cluster_with(&world, &[3]).await;
        let client = &mut client_of(&world, &brokers[2]).await;
        for _ in 0..40 {
            produce(client, "t", &[0], -1, &"x".repeat(100_000)).await.unwrap();
        }
        set(client, None, "leader.replication.throttled.rate", "200000").await;
        set(client, Some("t"), "leader.replication.throttled.replicas", "*").await;
        set(client, Some("t"), "cleanup.policy", "compact").await;
        assert_eq!(reassign(client, "t", Some(&[2])).await, Some(0));
        pause(&world, 5_000).await;
        world.kill(NAMES[2]);
        pause(&world, 5_000).await;
        assert_eq!(record(&brokers[0]).leader, NodeId(-1));
        let copied = extent(&brokers[1]).await;
        assert!(copied.1 > 0, "{copied:?}");
        world.kill(NAMES[1]);
        brokers[1] = Broker::start(world.node(NAMES[1]), 2, &[]).await;
        pause(&world, 10_000).await;
        assert_eq!(extent(&brokers[1]).await, copied);
    });
}
