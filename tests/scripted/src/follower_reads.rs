//! Proves that consumers read from a replica in their rack, never more than is committed, and that the leader sends them there only
//! while that replica is in sync (KIP-392).
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use bytes::Bytes;
use model::{Offset, RecordBatchBuilder, batches};
use net::protocol::ErrorCode;
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};

use crate::harness::{Client, in_world};
use crate::records::{produce, send_produce, values};
use crate::replicated::{Cluster, name};

const MOMENT: Duration = Duration::from_millis(300);
const LONG: Duration = Duration::from_secs(20);
const OK: ErrorCode = ErrorCode::None;

/// Ask for a record at `offset` from within a rack.
async fn ask(client: &mut Client, rack: &str, offset: i64, (epoch, wait): (i32, Duration)) {
    let partitions = [FetchPartition {
        current_leader_epoch: epoch,
        fetch_offset: offset,
        last_fetched_epoch: -1,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    }];
    let topics = [FetchTopic { topic: "t", partitions: partitions[..].into(), ..FetchTopic::default() }];
    let request = FetchRequest {
        max_wait_ms: i32::try_from(wait.as_millis()).unwrap(),
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: topics[..].into(),
        rack_id: rack,
        ..FetchRequest::default()
    };
    client.send(12, &request).await.unwrap();
}

/// The error, the preferred replica, and how many records came.
fn told(response: &FetchResponse) -> (ErrorCode, i32, usize) {
    let data = &response.responses[0].partitions[0];
    let error = ErrorCode::try_from(data.error_code).unwrap();
    let records = if error == OK { values(response)[0].1.len() } else { 0 };
    (error, data.preferred_read_replica, records)
}

async fn fetch(client: &mut Client, rack: &str, offset: i64, epoch: i32) -> (ErrorCode, i32, usize) {
    ask(client, rack, offset, (epoch, Duration::ZERO)).await;
    told(&client.response(12).await.unwrap())
}

fn batch(value: &str) -> Bytes {
    RecordBatchBuilder::new(Offset(0)).record(1, None, Some(value.as_bytes())).build()
}

#[test]
fn consumers_are_sent_to_their_rack_and_read_what_is_committed_there() {
    for shards in [1, 2] {
        in_world(930, async |world| {
            let mut cluster = Cluster::start(world, shards).await;
            cluster.pass(MOMENT).await;
            let (mut leader, mut follower) = (cluster.client(1).await, cluster.client(3).await);
            for offset in 0..3 {
                assert_eq!(produce(&mut leader, "t", &[0], -1, "v").await, Some(vec![(0, offset)]));
            }
            cluster.pass(MOMENT).await;
            assert_eq!(fetch(&mut leader, "r3", 0, -1).await, (OK, 3, 0));
            for rack in ["", "r1", "elsewhere"] {
                assert_eq!(fetch(&mut leader, rack, 0, -1).await, (OK, -1, 3), "{rack}");
            }
            for rack in ["r3", ""] {
                assert_eq!(fetch(&mut follower, rack, 0, -1).await, (OK, -1, 3), "{rack}");
            }

            // A record that is not committed is on the follower, which does not show it.
            cluster.world.partition(&name(1), &name(2));
            send_produce(&mut leader, "t", &[0], -1, &batch("new")).await.unwrap();
            ask(&mut follower, "r3", 3, (-1, LONG)).await;
            cluster.pass(MOMENT).await;
            assert_eq!(batches(&cluster.copied(3).await.unwrap().bytes).count(), 4);
            let mut other = cluster.client(3).await;
            assert_eq!(fetch(&mut other, "r3", 3, -1).await, (OK, -1, 0));
            // Who waits there hears of it when it is.
            cluster.pass(Duration::from_secs(3)).await;
            assert_eq!(told(&follower.response(12).await.unwrap()), (OK, -1, 1));
        });
    }
}

#[test]
fn nobody_is_sent_to_a_replica_that_lags() {
    in_world(931, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        cluster.world.partition(&name(1), &name(3));
        let mut leader = cluster.client(1).await;
        send_produce(&mut leader, "t", &[0], 1, &batch("v")).await.unwrap();
        cluster.pass(Duration::from_secs(4)).await;
        let mut consumer = cluster.client(1).await;
        assert_eq!(cluster.record.isr.len(), 2);
        assert_eq!(fetch(&mut consumer, "r3", 0, -1).await, (OK, -1, 1));
        cluster.world.heal();
        cluster.heal().await;
        assert_eq!(fetch(&mut consumer, "r3", 0, -1).await, (OK, 3, 0));
    });
}

#[test]
fn followers_mind_the_leader_epoch() {
    in_world(932, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        cluster.move_leader(2).await;
        cluster.heal().await;
        let epoch = cluster.epoch().0;
        let mut follower = cluster.client(3).await;
        for (known, expected) in [
            (epoch - 1, ErrorCode::FencedLeaderEpoch),
            (epoch, OK),
            (epoch + 1, ErrorCode::UnknownLeaderEpoch),
        ] {
            assert_eq!(fetch(&mut follower, "r3", 0, known).await.0, expected, "epoch {known}");
        }
        let beyond = fetch(&mut follower, "r3", 7, epoch).await;
        assert_eq!(beyond.0, ErrorCode::OffsetOutOfRange, "clients ask the leader then");
    });
}
