//! Proves that records go from a partition's leader to its followers, byte for byte, and are acknowledged when the durability
//! rule says so, whatever becomes of brokers and connections.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use model::{Offset, RecordBatchBuilder};
use net::protocol::ErrorCode;
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use runtime::sim::{ConnectionView, SimEffects, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Client, in_world};
use crate::records::{fetch, produce, produced, send_produce};
use crate::replicated::{Cluster, NODES, name, values};

/// Lives of a cluster, unless `MILLRACE_SEEDS` asks for more; each takes a second.
const SEEDS: u64 = 3;

const MOMENT: Duration = Duration::from_millis(300);

fn batch(value: &str) -> Bytes {
    RecordBatchBuilder::new(Offset(0)).record(1, None, Some(value.as_bytes())).build()
}

#[test]
fn what_is_acknowledged_is_on_all_replicas() {
    for shards in [1, 2] {
        in_world(1, async |world| {
            let mut cluster = Cluster::start(world, shards).await;
            cluster.pass(MOMENT).await;
            let mut client = cluster.client(1).await;
            for number in 0..20 {
                let answer = produce(&mut client, "t", &[0], -1, &number.to_string()).await;
                assert_eq!(answer, Some(vec![(0, number)]));
            }
            cluster.heal().await;
            assert_eq!(values(&cluster.copied(3).await.unwrap().bytes).len(), 20);
            // In order, while the others still copy.
            for (_, broker) in std::mem::take(&mut cluster.running) {
                broker.stop().await;
            }
        });
    }
}

#[test]
fn a_member_of_the_isr_that_cannot_be_reached_is_waited_for_until_it_has_left() {
    in_world(2, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        let mut client = cluster.client(1).await;
        cluster.world.partition(&name(1), &name(3));
        send_produce(&mut client, "t", &[0], -1, &batch("x")).await.unwrap();
        cluster.pass(MOMENT).await;
        assert_eq!(cluster.copied(1).await.unwrap().high_watermark, 0, "node 3 may be elected");
        cluster.pass(Duration::from_secs(3)).await;
        assert_eq!(cluster.record.isr.len(), 2);
        assert_eq!(produced(&mut client).await, Some(vec![(0, 0)]));
        cluster.world.heal();
        cluster.heal().await;
    });
}

#[test]
fn a_write_waits_for_one_of_two_slow_followers() {
    for min_isr in [1, 2] {
        in_world(2, async |world| {
            let mut cluster = Cluster::start_with(world, 1, min_isr).await;
            cluster.pass(MOMENT).await;
            let mut client = cluster.client(1).await;
            for follower in [2, 3] {
                cluster.world.suspend(&name(follower));
            }
            send_produce(&mut client, "t", &[0], -1, &batch("x")).await.unwrap();
            cluster.pass(Duration::from_millis(1_500)).await;
            assert_eq!(cluster.record.isr.len(), 3);
            cluster.world.resume(&name(3));
            cluster.pass(Duration::from_secs(2)).await;
            assert_eq!((produced(&mut client).await, cluster.record.isr.len()), (Some(vec![(0, 0)]), 2));
            cluster.world.resume(&name(2));
            cluster.heal().await;
        });
    }
}

/// A record that only its leader has is not acknowledged to acks=all; when another leads, the old leader cuts it off and takes what
/// the new one has in its place.
#[test]
fn a_new_leader_has_the_others_cut_what_it_does_not_have() {
    in_world(3, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        let mut client = cluster.client(1).await;
        assert_eq!(produce(&mut client, "t", &[0], -1, "all").await, Some(vec![(0, 0)]));
        for follower in [2, 3] {
            cluster.world.partition(&name(1), &name(follower));
        }
        for value in ["lost", "lost, too"] {
            let answer = produce(&mut client, "t", &[0], 1, value).await.unwrap();
            assert_eq!(answer[0].0, 0, "on the leader's disk");
        }
        cluster.move_leader(2).await;
        assert_eq!(cluster.epoch().0, 1);
        let refused = produce(&mut client, "t", &[0], 1, "late").await.unwrap();
        assert_eq!(refused[0].0, ErrorCode::NotLeaderOrFollower.code());
        let mut client = cluster.client(2).await;
        send_produce(&mut client, "t", &[0], -1, &batch("new")).await.unwrap();
        cluster.world.heal();
        cluster.heal().await;
        assert_eq!(produced(&mut client).await, Some(vec![(0, 1)]));
        assert_eq!(values(&cluster.copied(1).await.unwrap().bytes), ["all", "new"]);
    });
}

#[test]
fn a_broker_that_was_away_gets_what_it_lacks() {
    for cut in [false, true] {
        in_world(4, async |world| {
            let mut cluster = Cluster::start(world, 1).await;
            cluster.pass(MOMENT).await;
            let mut client = cluster.client(1).await;
            for number in 0..5 {
                assert_eq!(produce(&mut client, "t", &[0], -1, "before").await, Some(vec![(0, number)]));
            }
            cluster.kill(3, cut).await;
            for number in 5..300 {
                assert_eq!(produce(&mut client, "t", &[0], -1, "after").await, Some(vec![(0, number)]));
            }
            cluster.start_broker(3).await;
            cluster.heal().await;
        });
    }
}

/// Its log ends below the leader's first record, which is in the middle of a batch.
#[test]
fn a_follower_that_lacks_what_is_deleted_starts_over() {
    in_world(6, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        let mut client = cluster.client(1).await;
        let builder = RecordBatchBuilder::new(Offset(0));
        // A deletion has retention look, too.
        let now_ms = cluster.running[&1].shard.effects.clock().unix_ms();
        let ten = (0..10).fold(builder, |batch, _| batch.record(now_ms, None, Some(b"x"))).build();
        for base in (0..100).step_by(10) {
            if base == 50 {
                cluster.kill(3, false).await;
            }
            send_produce(&mut client, "t", &[0], -1, &ten).await.unwrap();
            assert_eq!(produced(&mut client).await, Some(vec![(0, base)]));
        }
        cluster.delete_below(1, 75).await;
        cluster.start_broker(3).await;
        cluster.heal().await;
        cluster.pass(MOMENT).await;
        for node in NODES {
            let copied = cluster.copied(node).await.unwrap();
            assert_eq!((copied.log_start, values(&copied.bytes).len()), (75, 30), "node {node}");
        }
    });
}

/// Broker 1 ends with an unacknowledged batch at offsets 1 to 10. Broker 2 takes over, appends batches with `new_batches` records, and deletes
/// below offset 3. Returns broker 1's log start and values after it has caught up.
fn diverge_below_the_log_start(seed: u64, new_batches: &[i64]) -> (i64, Vec<String>) {
    in_world(seed, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        let mut client = cluster.client(1).await;
        let now_ms = cluster.running[&1].shard.effects.clock().unix_ms();
        let of = |count, value: &str| {
            let builder = RecordBatchBuilder::new(Offset(0));
            (0..count).fold(builder, |batch, _| batch.record(now_ms, None, Some(value.as_bytes()))).build()
        };
        send_produce(&mut client, "t", &[0], -1, &of(1, "all")).await.unwrap();
        assert_eq!(produced(&mut client).await, Some(vec![(0, 0)]));
        for follower in [2, 3] {
            cluster.world.partition(&name(1), &name(follower));
        }
        send_produce(&mut client, "t", &[0], 1, &of(10, "lost")).await.unwrap();
        assert_eq!(produced(&mut client).await, Some(vec![(0, 1)]));
        cluster.move_leader(2).await;
        let mut client = cluster.client(2).await;
        let mut offset = 1;
        for &count in new_batches {
            send_produce(&mut client, "t", &[0], -1, &of(count, "new")).await.unwrap();
            cluster.pass(Duration::from_secs(4)).await;
            assert_eq!(produced(&mut client).await, Some(vec![(0, offset)]));
            offset += count;
        }
        cluster.delete_below(2, 3).await;
        cluster.world.heal();
        cluster.heal().await;
        let copied = cluster.copied(1).await.unwrap();
        (copied.log_start, values(&copied.bytes))
    })
}

/// The old leader has an unacknowledged batch around the offset at which the new leader's log starts.
#[test]
fn a_follower_that_diverged_below_the_leaders_log_start_starts_over() {
    assert_eq!(diverge_below_the_log_start(20300, &[1, 1, 1]), (3, vec!["new".to_owned()]));
}

/// The same where the new leader's log starts in the middle of a batch too.
#[test]
fn a_follower_that_diverged_copies_the_whole_first_batch() {
    assert_eq!(diverge_below_the_log_start(51955, &[5]), (3, vec!["new".to_owned(); 5]));
}

#[test]
fn acks_of_all_take_as_many_replicas_as_asked_for() {
    in_world(7, async |world| {
        let mut cluster = Cluster::start_with(world, 1, 2).await;
        cluster.pass(MOMENT).await;
        let mut client = cluster.client(1).await;
        cluster.kill(2, false).await;
        assert_eq!(produce(&mut client, "t", &[0], -1, "two").await, Some(vec![(0, 0)]));
        cluster.kill(3, false).await;
        let refused = produce(&mut client, "t", &[0], -1, "one").await.unwrap();
        assert_eq!(refused[0].0, ErrorCode::NotEnoughReplicas.code());
        assert_eq!(produce(&mut client, "t", &[0], 1, "one").await, Some(vec![(0, 1)]));
        assert_eq!(cluster.copied(1).await.unwrap().high_watermark, 1);
        cluster.start_broker(2).await;
        cluster.start_broker(3).await;
        cluster.heal().await;
    });
}

/// Where the partition ends, as a broker says: its code, and the offset.
async fn told_end(client: &mut Client) -> (i16, i64) {
    let partitions = [ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() }];
    let topics = [ListOffsetsTopic { name: "t", partitions: partitions[..].into() }];
    let request = ListOffsetsRequest { topics: topics[..].into(), ..ListOffsetsRequest::default() };
    let answer = client.call(7, &request).await.unwrap();
    let answer = &answer.topics[0].partitions[0];
    (answer.error_code, answer.offset)
}

/// Node 2 has the record, and leads before it hears that it is committed: to clients the high watermark does not fall.
#[test]
fn a_new_leader_tells_no_end_before_it_knows_what_is_committed() {
    in_world(9, async |world| {
        let mut cluster = Cluster::start_with(world, 1, 2).await;
        cluster.pass(MOMENT).await;
        let mut client = cluster.client(1).await;
        cluster.world.partition(&name(2), &name(1));
        cluster.world.partition(&name(3), &name(2));
        cluster.world.partition(&name(2), &name(3));
        send_produce(&mut client, "t", &[0], -1, &batch("x")).await.unwrap();
        cluster.pass(Duration::from_millis(100)).await;
        cluster.move_leader(2).await;
        let mut client = cluster.client(2).await;
        assert_eq!(told_end(&mut client).await, (ErrorCode::OffsetNotAvailable.code(), -1));
        let told = fetch(&mut client, "t", &[(0, 0)], 0, Duration::ZERO).await.unwrap();
        let told = &told.responses[0].partitions[0];
        assert_eq!((told.error_code, told.high_watermark, told.last_stable_offset), (0, -1, -1));
        cluster.world.heal();
        cluster.heal().await;
        assert_eq!(told_end(&mut client).await, (0, 1));
    });
}

/// Large batches, so that most of what is lost with a connection is the beginning of a frame.
#[test]
fn lanes_that_break_in_the_midst_of_a_frame_lose_nothing() {
    in_world(5, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        let mut client = cluster.client(1).await;
        let large = "x".repeat(500_000);
        for number in 0..30 {
            send_produce(&mut client, "t", &[0], -1, &batch(&large)).await.unwrap();
            let follower = 2 + i32::try_from(number % 2).unwrap();
            cluster.pass(Duration::from_micros(700 * u64::try_from(number).unwrap())).await;
            cluster.world.reset_connections(&name(1), &name(follower));
            cluster.pass(MOMENT).await;
            assert_eq!(produced(&mut client).await, Some(vec![(0, number)]));
        }
        cluster.heal().await;
    });
}

/// Where a writer sends its records, and what it was told to be acknowledged.
#[derive(Default)]
struct Written {
    leader: Cell<Option<SocketAddr>>,
    acked: RefCell<BTreeMap<i64, String>>,
}

/// Write for ever, wherever the partition is led.
async fn write(effects: SimEffects, written: Rc<Written>) {
    let clock = effects.clock().clone();
    for number in 0.. {
        let value = number.to_string();
        let answer = async {
            let mut client = Client::try_connect(&effects, written.leader.get()?).await?;
            produce(&mut client, "t", &[0], -1, &value).await
        };
        let answer = clock.finish_by(clock.now() + Duration::from_secs(1), pin!(answer)).await.flatten();
        if let Some([(0, offset)]) = answer.as_deref() {
            let before = written.acked.borrow_mut().insert(*offset, value.clone());
            assert_eq!(before, None, "offset {offset} was given twice");
        }
        clock.sleep_until(clock.now() + Duration::from_millis(7)).await;
    }
}

async fn live(world: SimWorld, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let (shards, min_insync_replicas) = (rng.usize(1..=2), rng.usize(1..=2));
    let mut cluster = Cluster::start_with(world, shards, min_insync_replicas).await;
    let written: Rc<Written> = Rc::default();
    let client = cluster.world.node("client");
    client.spawn(write(client.clone(), Rc::clone(&written)));
    for _ in 0..25 {
        written.leader.set(cluster.leader().and_then(|node| Some(cluster.running.get(&node)?.address)));
        cluster.pass(Duration::from_millis(rng.u64(..400))).await;
        let (node, other) = (rng.i32(NODES), rng.i32(NODES));
        match rng.u8(..8) {
            0 | 1 => cluster.move_leader(node).await,
            2 => cluster.world.reset_connections(&name(node), &name(other)),
            3 if node != other => cluster.world.partition(&name(node), &name(other)),
            4 => cluster.world.heal(),
            5 if cluster.running.len() == 3 => cluster.kill(node, rng.bool()).await,
            _ => {
                let down = NODES.into_iter().find(|node| !cluster.running.contains_key(node));
                if let Some(node) = down {
                    cluster.start_broker(node).await;
                }
            }
        }
    }
    cluster.world.heal();
    for node in NODES {
        if !cluster.running.contains_key(&node) {
            cluster.start_broker(node).await;
        }
    }
    cluster.world.kill("client");
    cluster.heal().await;
    let copied = cluster.copied(1).await.unwrap();
    let found = values(&copied.bytes);
    for (offset, value) in written.acked.borrow().iter() {
        let found = found.get(usize::try_from(*offset).unwrap());
        assert_eq!(found, Some(value), "seed {seed}: offset {offset} was acknowledged");
    }
    println!("seed {seed}: {} acknowledged", written.acked.borrow().len());
}

/// Leaders move, brokers are killed one at a time, connections break, links go silent.
#[test]
fn nothing_that_was_acknowledged_is_ever_lost() {
    let seeds = std::env::var("MILLRACE_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        in_world(seed, async |world| live(world, seed).await);
    }
}

/// A connection of which neither end is told that it is gone: the follower finds out, and dials again.
#[test]
fn a_lane_that_falls_silent_is_replaced() {
    in_world(8, async |world| {
        let mut cluster = Cluster::start(world, 1).await;
        cluster.pass(MOMENT).await;
        cluster.world.connections(&name(1), &name(3)).iter().for_each(ConnectionView::forget);
        let mut client = cluster.client(1).await;
        assert_eq!(produce(&mut client, "t", &[0], -1, "x").await, Some(vec![(0, 0)]));
        cluster.heal().await;
    });
}
