//! Proves share groups on whole brokers: locks, sessions, waits, resets, and what outlives a kill.

use std::time::Duration;

use futures_util::future::join;
use model::Uuid;
use net::protocol::ErrorCode;
use net::protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition as AlterPartition,
    AlterShareGroupOffsetsRequestTopic as AlterTopic,
};
use net::protocol::delete_groups::DeleteGroupsRequest;
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use net::protocol::share_fetch::{FetchPartition, FetchTopic, ShareFetchRequest, ShareFetchResponse};
use net::protocol::share_group_heartbeat::ShareGroupHeartbeatRequest;
use runtime::Clock;
use runtime::sim::{Latency, SimWorld};

use crate::elections::{client_of, cluster_with, record, write};
use crate::harness::{Broker, Client, in_world};
use crate::lost_records::{cluster_of, lose};
use crate::quorum::pause;
use crate::reassignment::create_on;
use crate::records::{create_topic, produce};

type Settings = &'static [(&'static str, &'static str)];

const STORES: Settings = &[("offsets.topic.num.partitions", "1"), ("millrace.queue.stores", "2")];
const WINDOWS: Settings = &[("offsets.topic.num.partitions", "1"), ("millrace.share.stores.enable", "false")];
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// Fetches from both partitions of `t`, of which only the first gets records.
struct Member {
    client: Client,
    group: String,
    id: &'static str,
    topic_id: Uuid,
    epoch: i32,
    min_bytes: i32,
}

impl Member {
    async fn join(world: &SimWorld, broker: &Broker, id: &'static str) -> Self {
        let mut member = Self::connect(world, broker, id).await;
        member.beat(0).await;
        member
    }

    async fn connect(world: &SimWorld, broker: &Broker, id: &'static str) -> Self {
        let mut client = Client::connect(&world.node(id), broker.address).await;
        client.call(2, &FindCoordinatorRequest { key: "g", ..Default::default() }).await;
        Self {
            client,
            group: "g".to_owned(),
            id,
            topic_id: broker.shard.image().topic("t").expect("created").id,
            epoch: -1,
            min_bytes: 1,
        }
    }

    async fn beat(&mut self, member_epoch: i32) {
        let request = ShareGroupHeartbeatRequest {
            group_id: &self.group,
            member_id: self.id,
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(["t"][..].into()),
        };
        assert_eq!(self.client.call(1, &request).await.expect("an answer").error_code, 0);
    }

    /// First offset, last offset and delivery count of up to three records.
    async fn fetch(&mut self, max_wait_ms: i32) -> Vec<(i64, i64, i16)> {
        let told = self.respond(max_wait_ms).await;
        let acquired = told.responses[0].partitions[0].acquired_records.iter();
        acquired.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
    }

    async fn respond(&mut self, max_wait_ms: i32) -> ShareFetchResponse {
        self.epoch += 1;
        let partitions =
            [0, 1].map(|partition_index| FetchPartition { partition_index, ..Default::default() });
        let topics = [FetchTopic { topic_id: self.topic_id, partitions: partitions[..].into() }];
        let request = ShareFetchRequest {
            group_id: Some(&self.group),
            member_id: Some(self.id),
            share_session_epoch: self.epoch,
            max_wait_ms,
            min_bytes: self.min_bytes,
            max_records: 3,
            topics: topics[..].into(),
            ..Default::default()
        };
        self.client.call(2, &request).await.expect("an answer")
    }

    async fn acknowledge(&mut self, first_offset: i64, last_offset: i64, types: &[i8]) -> ErrorCode {
        self.epoch += 1;
        let batches = [AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.into() }];
        let partitions =
            [AcknowledgePartition { partition_index: 0, acknowledgement_batches: batches[..].into() }];
        let topics = [AcknowledgeTopic { topic_id: self.topic_id, partitions: partitions[..].into() }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(&self.group),
            member_id: Some(self.id),
            share_session_epoch: self.epoch,
            is_renew_ack: false,
            topics: topics[..].into(),
        };
        let told = self.client.call(2, &request).await.expect("an answer");
        told.responses
            .first()
            .map_or(told.error_code, |it| it.partitions[0].error_code)
            .try_into()
            .expect("known")
    }

    async fn reset_to(&mut self, start_offset: i64) -> i16 {
        let partitions = [AlterPartition { partition_index: 0, start_offset }];
        let topics = [AlterTopic { topic_name: "t", partitions: partitions[..].into() }];
        self.client
            .call(0, &AlterShareGroupOffsetsRequest { group_id: "g", topics: topics[..].into() })
            .await
            .expect("an answer")
            .error_code
    }
}

/// A member that has acquired the offsets 1 to 3; the record before them is older than its group.
async fn start(world: &SimWorld, settings: Settings) -> (Broker, Member) {
    let broker = Broker::start(world.node("broker"), 2, settings).await;
    let mut client = Client::connect(&world.node("producer"), broker.address).await;
    create_topic(&mut client, "t", 2).await;
    produce(&mut client, "t", &[0], -1, "old").await;
    let mut a = Member::join(world, &broker, "a").await;
    assert_eq!(a.fetch(100).await, []);
    for _ in 0..3 {
        produce(&mut client, "t", &[0], -1, "new").await;
    }
    assert_eq!(a.fetch(0).await, [(1, 3, 1)]);
    (broker, a)
}

#[test]
fn who_waits_gets_what_is_released_or_produced_and_what_others_lose() {
    for (seed, settings) in (0..8).flat_map(|seed| [(seed, STORES), (seed, WINDOWS)]) {
        in_world(seed, async |world| {
            let ((broker, mut a), clock) = (start(&world, settings).await, world.clock());
            let (mut b, began) = (Member::join(&world, &broker, "b").await, clock.now());
            assert_eq!(join(b.fetch(20_000), a.acknowledge(1, 2, &[ACCEPT, RELEASE])).await.0, [(2, 2, 2)]);
            assert_eq!(
                join(b.fetch(20_000), produce(&mut a.client, "t", &[0], -1, "more")).await.0,
                [(4, 4, 1)]
            );
            assert!(clock.now().since(began) < Duration::from_secs(5));
            assert_eq!(b.fetch(100_000).await[0], (3, 3, 2));
            assert_eq!(a.acknowledge(3, 3, &[ACCEPT]).await, ErrorCode::InvalidRecordState);
            b.client.end();
            clock.sleep(Duration::from_secs(1)).await;
            assert_eq!(a.fetch(0).await, [(2, 3, 3), (4, 4, 2)]);
            broker.stop().await;
        });
    }
}

#[test]
fn acknowledgements_outlive_a_kill_and_bad_ones_change_nothing() {
    for (before, after) in [(STORES, STORES), (WINDOWS, WINDOWS), (WINDOWS, STORES), (STORES, WINDOWS)] {
        in_world(1, async |world| {
            let (_killed, mut a) = start(&world, before).await;
            for (first, last, types) in [
                (2, 1, &[ACCEPT][..]),
                (1, 3, &[ACCEPT; 2]),
                (1, 1, &[]),
                (1, 1, &[4]),
                (i64::MIN, i64::MAX, &[ACCEPT]),
            ] {
                assert_eq!(a.acknowledge(first, last, types).await, ErrorCode::InvalidRequest);
            }
            assert_eq!(a.acknowledge(1, i64::MAX - 1, &[ACCEPT]).await, ErrorCode::InvalidRecordState);
            a.epoch -= 1;
            assert_eq!(a.acknowledge(1, 1, &[ACCEPT]).await, ErrorCode::InvalidShareSessionEpoch);
            world.disk("broker").stall(Duration::from_millis(100));
            assert_eq!(a.acknowledge(2, 3, &[ACCEPT, RELEASE]).await, ErrorCode::None);
            world.kill("broker");
            let broker = Broker::start(world.node("broker"), 2, after).await;
            assert_eq!(Member::join(&world, &broker, "b").await.fetch(1_000).await, [(1, 1, 1), (3, 3, 2)]);
        });
    }
}

#[test]
fn damage_that_hides_the_end_of_the_log_undoes_no_acknowledgement() {
    const LOG: &str = "/data/t-0/00000000000000000000.log";
    for settings in [STORES, WINDOWS] {
        in_world(4503, async |world| {
            let (broker, mut a) = start(&world, settings).await;
            assert_eq!(a.acknowledge(2, 3, &[ACCEPT]).await, ErrorCode::None);
            broker.stop().await;
            let intact = world.disk("broker").read(LOG).unwrap();
            let mut damaged = intact.clone();
            let last = intact.windows(3).rposition(|it| it == b"new").unwrap();
            damaged[last - 10..].fill(0);
            for (member, content, offline) in [("b", damaged, 1), ("c", intact, 0)] {
                world.kill("broker");
                world.disk("broker").set_content(LOG, content);
                let broker = Broker::start(world.node("broker"), 2, settings).await;
                let fetched = Member::join(&world, &broker, member).await.fetch(2_000).await;
                assert_eq!(broker.shard.replicas.offline().count(), offline);
                assert_eq!(Vec::from_iter(fetched.iter().map(|it| (it.0, it.1))), [(1, 1)], "{member}");
                broker.stop().await;
            }
        });
    }
}

#[test]
fn a_reset_holds_against_a_session_that_has_outlived_its_member() {
    for (acknowledges, settings) in [(false, STORES), (true, STORES), (false, WINDOWS), (true, WINDOWS)] {
        in_world(2, async |world| {
            let (broker, mut a) = start(&world, settings).await;
            assert_eq!(a.reset_to(0).await, ErrorCode::NonEmptyGroup.code());
            a.beat(-1).await;
            assert_eq!(a.reset_to(0).await, 0);
            assert!(!acknowledges || a.acknowledge(1, 3, &[ACCEPT]).await == ErrorCode::NotLeaderOrFollower);
            assert_eq!(Member::join(&world, &broker, "b").await.fetch(1_000).await, [(0, 2, 1)]);
        });
    }
}

#[test]
fn an_acknowledgement_that_could_not_be_stored_can_be_sent_again_or_changed() {
    for (retry, left) in [([ACCEPT, RELEASE, ACCEPT], (2, 2, 2)), ([RELEASE, ACCEPT, ACCEPT], (1, 1, 2))] {
        in_world(3, async |world| {
            let (_killed, mut a) = start(&world, WINDOWS).await;
            world.disk("broker").stall(Duration::from_secs(4));
            for _ in 0..2 {
                let code = a.acknowledge(1, 3, &[ACCEPT, RELEASE, ACCEPT]).await;
                assert_eq!(code, ErrorCode::CoordinatorNotAvailable);
            }
            world.clock().sleep(Duration::from_secs(2)).await;
            assert_eq!(a.acknowledge(1, 3, &retry).await, ErrorCode::None);
            assert_eq!(a.acknowledge(1, 3, &retry).await, ErrorCode::InvalidRecordState);
            world.kill("broker");
            let broker = Broker::start(world.node("broker"), 2, WINDOWS).await;
            assert_eq!(Member::join(&world, &broker, "b").await.fetch(1_000).await, [left]);
        });
    }
}

#[test]
fn the_retry_of_an_acknowledgement_that_timed_out_in_a_store_gets_its_result() {
    in_world(3, async |world| {
        let ((_killed, mut a), types) = (start(&world, STORES).await, [ACCEPT, RELEASE, ACCEPT]);
        world.disk("broker").stall(Duration::from_secs(7));
        assert_eq!(a.acknowledge(1, 3, &types).await, ErrorCode::CoordinatorNotAvailable);
        assert_eq!(a.acknowledge(1, 3, &[RELEASE]).await, ErrorCode::CoordinatorNotAvailable);
        assert_eq!(a.acknowledge(1, 3, &types).await, ErrorCode::None);
        assert_eq!(a.acknowledge(1, 3, &types).await, ErrorCode::InvalidRecordState);
        world.kill("broker");
        let broker = Broker::start(world.node("broker"), 2, STORES).await;
        assert_eq!(Member::join(&world, &broker, "b").await.fetch(1_000).await, [(2, 2, 2)]);
    });
}

#[test]
fn a_release_is_refused_after_an_acceptance_that_timed_out_in_a_store() {
    in_world(3, async |world| {
        let (_broker, mut a) = start(&world, STORES).await;
        world.disk("broker").stall(Duration::from_secs(7));
        assert_eq!(a.acknowledge(1, 2, &[ACCEPT]).await, ErrorCode::CoordinatorNotAvailable);
        pause(&world, 3_000).await;
        assert_eq!(a.acknowledge(3, 3, &[RELEASE]).await, ErrorCode::None);
        assert_eq!(a.acknowledge(1, 2, &[RELEASE]).await, ErrorCode::InvalidRecordState);
        assert_eq!(a.acknowledge(1, 2, &[ACCEPT]).await, ErrorCode::None);
        assert_eq!(a.fetch(1_000).await, [(3, 3, 2)]);
    });
}

#[test]
fn a_waiting_member_gets_a_new_record_before_its_lock_is_committed() {
    for (seed, is_killed) in (0..4).zip([false, true].into_iter().cycle()) {
        in_world(seed, async |world| {
            let ((mut broker, mut a), clock) = (start(&world, STORES).await, world.clock());
            assert_eq!(a.acknowledge(1, 3, &[ACCEPT]).await, ErrorCode::None);
            let (mut b, write) = (Member::join(&world, &broker, "b").await, Duration::from_millis(100));
            let producing = async {
                pause(&world, 100).await;
                world.disk("broker").set_latency(Latency { min: write, max: write });
                produce(&mut b.client, "t", &[0], -1, "more").await;
                clock.now()
            };
            let (found, produced) = join(a.fetch(20_000), producing).await;
            assert_eq!(found, [(4, 4, 1)]);
            assert!(clock.now().since(produced) < write / 2);
            world.disk("broker").set_latency(Latency::default());
            if is_killed {
                world.kill("broker");
                broker = Broker::start(world.node("broker"), 2, STORES).await;
            }
            let found = Member::join(&world, &broker, "c").await.fetch(40_000).await;
            assert_eq!(found, [(4, 4, if is_killed { 1 } else { 2 })]);
            assert!(is_killed || clock.now().since(produced) > Duration::from_secs(29), "the lock holds");
        });
    }
}

#[test]
fn a_fetch_waits_for_its_min_bytes_and_locks_nothing_meanwhile() {
    in_world(4, async |world| {
        let ((broker, mut a), clock) = (start(&world, STORES).await, world.clock());
        let (mut b, began) = (Member::join(&world, &broker, "b").await, clock.now());
        b.min_bytes = 1_000;
        let others = async {
            produce(&mut a.client, "t", &[0], -1, "small").await;
            pause(&world, 500).await;
            assert_eq!(a.fetch(0).await, [(4, 4, 1)]);
            produce(&mut a.client, "t", &[0], -1, "small").await;
        };
        assert_eq!(join(b.fetch(2_000), others).await.0, [(5, 5, 1)]);
        assert!(clock.now().since(began) >= Duration::from_secs(2));
        let large = "x".repeat(1_000);
        assert_eq!(join(b.fetch(20_000), produce(&mut a.client, "t", &[0], -1, &large)).await.0, [(6, 6, 1)]);
        assert!(clock.now().since(began) < Duration::from_secs(3));
    });
}

#[test]
fn the_sweep_keeps_the_state_of_an_idle_group() {
    in_world(5, async |world| {
        let (broker, mut a) = start(&world, STORES).await;
        assert_eq!(a.acknowledge(2, 3, &[ACCEPT]).await, ErrorCode::None);
        a.client.end();
        pause(&world, 130_000).await;
        assert_eq!(Member::join(&world, &broker, "b").await.fetch(1_000).await, [(1, 1, 2)]);
    });
}

#[test]
fn the_sweep_frees_the_memory_of_deleted_groups() {
    in_world(8, async |world| {
        let settings =
            [STORES[0], ("millrace.queue.stores", "1"), ("millrace.queue.memory.per.shard.bytes", "65536")];
        let broker = Broker::start(world.node("broker"), 1, &settings).await;
        let (mut client, mut served) = (client_of(&world, &broker).await, Vec::new());
        create_topic(&mut client, "t", 2).await;
        let mut refused = loop {
            assert!(served.len() < 200, "the memory never fills");
            let mut member = Member::connect(&world, &broker, "a").await;
            member.group = format!("{:0200}", served.len());
            member.beat(0).await;
            assert_eq!(member.fetch(10).await, []);
            produce(&mut client, "t", &[0], -1, "new").await;
            if member.fetch(130_000).await.is_empty() {
                break member;
            }
            member.beat(-1).await;
            member.client.end();
            served.push(member.group);
        };
        let names = Vec::from_iter(served.iter().map(String::as_str));
        let deleted = client.call(2, &DeleteGroupsRequest { groups_names: names[..].into() }).await;
        assert!(deleted.expect("an answer").results.iter().all(|it| it.error_code == 0));
        assert_eq!(refused.fetch(130_000).await.len(), 1);
    });
}

#[test]
fn a_follower_names_the_leader() {
    in_world(6, async |world| {
        let brokers = cluster_with(&world, &[2, 1]).await;
        let told = Member::connect(&world, &brokers[0], "a").await.respond(0).await;
        let hint = &told.responses[0].partitions[0].current_leader;
        assert_eq!((hint.leader_id, hint.leader_epoch), (2, record(&brokers[0]).leader_epoch.0));
        assert_eq!(Vec::from_iter(told.node_endpoints.iter().map(|it| it.node_id)), [2]);
    });
}

#[test]
fn one_of_two_brokers_is_enough() {
    in_world(7, async |world| {
        let first = Broker::start(world.node("broker"), 2, STORES).await;
        create_on(&mut client_of(&world, &first).await, "t", &[1]).await;
        let mut a = Member::join(&world, &first, "a").await;
        let _second = Broker::join_with(world.node("second"), 2, STORES, first.address).await;
        pause(&world, 3_000).await;
        assert_eq!(a.fetch(1_000).await, []);
        assert_eq!(first.shard.image().topic("__queues").expect("created").partitions[0].replicas.len(), 2);
        write(&world, &first, -1).await;
        assert_eq!(a.fetch(1_000).await, [(0, 0, 1)]);
        world.kill("second");
        assert_eq!(a.acknowledge(0, 0, &[RELEASE]).await, ErrorCode::None);
        assert_eq!(a.fetch(1_000).await, [(0, 0, 2)]);
    });
}

/// A member that fetches from `leader`. That or one of the others is the coordinator.
async fn join_at<const N: usize>(
    world: &SimWorld,
    leader: &Broker,
    others: [&Broker; N],
    id: &'static str,
) -> Member {
    let member = Member::connect(world, leader, id).await;
    pause(world, 2_000).await;
    let node = leader.shard.image().topic("__consumer_offsets").expect("created").partitions[0].leader;
    let coordinator = others.into_iter().chain([leader]).find(|it| it.shard.identity.node_id == node);
    Member::join(world, coordinator.expect("it runs"), id).await;
    member
}

#[test]
fn a_group_gets_the_new_records_at_offsets_that_an_unclean_election_has_lost() {
    for settings in [STORES, WINDOWS] {
        in_world(4502, async |world| {
            let brokers = cluster_of(&world, settings).await;
            create_on(&mut client_of(&world, &brokers[0]).await, "t", &[3, 2]).await;
            // The internal topics are created while all brokers run.
            join_at(&world, &brokers[2], [&brokers[0], &brokers[1]], "a").await.respond(3_000).await;
            let consume = async || {
                let mut member = join_at(&world, &brokers[2], [&brokers[0]], "b").await;
                for _ in 0..2 {
                    write(&world, &brokers[2], -1).await;
                }
                assert_eq!(member.fetch(3_000).await, [(0, 1, 1)]);
                assert_eq!(member.acknowledge(0, 1, &[ACCEPT]).await, ErrorCode::None);
                pause(&world, 2_000).await;
            };
            let second = lose(&world, (&brokers, settings), "t", consume).await;
            for _ in 0..3 {
                write(&world, &second, -1).await;
            }
            let mut member = join_at(&world, &second, [&brokers[0]], "c").await;
            assert_eq!(member.fetch(5_000).await, [(0, 2, 1)]);
        });
    }
}
