//! Proves share groups on whole brokers: locks, sessions, waits, resets, and what outlives a kill.

use std::time::Duration;

use futures_util::future::join;
use model::Uuid;
use net::protocol::ErrorCode;
use net::protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition as AlterPartition,
    AlterShareGroupOffsetsRequestTopic as AlterTopic,
};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use net::protocol::share_fetch::{FetchPartition, FetchTopic, ShareFetchRequest};
use net::protocol::share_group_heartbeat::ShareGroupHeartbeatRequest;
use runtime::Clock;
use runtime::sim::SimWorld;

use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, produce};

const SETTINGS: &[(&str, &str)] = &[("offsets.topic.num.partitions", "1")];
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// Fetches from both partitions of `t`, of which only the first gets records.
struct Member {
    client: Client,
    id: &'static str,
    topic_id: Uuid,
    epoch: i32,
}

impl Member {
    async fn join(world: &SimWorld, broker: &Broker, id: &'static str) -> Self {
        let mut client = Client::connect(&world.node(id), broker.address).await;
        client.call(2, &FindCoordinatorRequest { key: "g", ..Default::default() }).await;
        let mut member =
            Self { client, id, topic_id: broker.shard.image().topic("t").expect("created").id, epoch: -1 };
        member.beat(0).await;
        member
    }

    async fn beat(&mut self, member_epoch: i32) {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g",
            member_id: self.id,
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(["t"][..].into()),
        };
        assert_eq!(self.client.call(1, &request).await.expect("an answer").error_code, 0);
    }

    /// First offset, last offset and delivery count of up to three records.
    async fn fetch(&mut self, max_wait_ms: i32) -> Vec<(i64, i64, i16)> {
        self.epoch += 1;
        let partitions =
            [0, 1].map(|partition_index| FetchPartition { partition_index, ..Default::default() });
        let topics = [FetchTopic { topic_id: self.topic_id, partitions: partitions[..].into() }];
        let request = ShareFetchRequest {
            group_id: Some("g"),
            member_id: Some(self.id),
            share_session_epoch: self.epoch,
            max_wait_ms,
            max_records: 3,
            topics: topics[..].into(),
            ..Default::default()
        };
        let told = self.client.call(2, &request).await.expect("an answer");
        told.responses[0].partitions[0]
            .acquired_records
            .iter()
            .map(|it| (it.first_offset, it.last_offset, it.delivery_count))
            .collect()
    }

    async fn acknowledge(&mut self, first_offset: i64, last_offset: i64, types: &[i8]) -> ErrorCode {
        self.epoch += 1;
        let batches = [AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.into() }];
        let partitions =
            [AcknowledgePartition { partition_index: 0, acknowledgement_batches: batches[..].into() }];
        let topics = [AcknowledgeTopic { topic_id: self.topic_id, partitions: partitions[..].into() }];
        let request = ShareAcknowledgeRequest {
            group_id: Some("g"),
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
async fn start(world: &SimWorld) -> (Broker, Member) {
    let broker = Broker::start(world.node("broker"), 2, SETTINGS).await;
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
    for seed in 0..8 {
        in_world(seed, async |world| {
            let ((broker, mut a), clock) = (start(&world).await, world.clock());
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
    in_world(1, async |world| {
        let (_killed, mut a) = start(&world).await;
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
        let broker = Broker::start(world.node("broker"), 2, SETTINGS).await;
        assert_eq!(Member::join(&world, &broker, "b").await.fetch(1_000).await, [(1, 1, 1), (3, 3, 2)]);
    });
}

#[test]
fn a_reset_holds_against_a_session_that_has_outlived_its_member() {
    for acknowledges in [false, true] {
        in_world(2, async |world| {
            let (broker, mut a) = start(&world).await;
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
            let (_killed, mut a) = start(&world).await;
            world.disk("broker").stall(Duration::from_secs(4));
            for _ in 0..2 {
                let code = a.acknowledge(1, 3, &[ACCEPT, RELEASE, ACCEPT]).await;
                assert_eq!(code, ErrorCode::CoordinatorNotAvailable);
            }
            world.clock().sleep(Duration::from_secs(2)).await;
            assert_eq!(a.acknowledge(1, 3, &retry).await, ErrorCode::None);
            assert_eq!(a.acknowledge(1, 3, &retry).await, ErrorCode::InvalidRecordState);
            world.kill("broker");
            let broker = Broker::start(world.node("broker"), 2, SETTINGS).await;
            assert_eq!(Member::join(&world, &broker, "b").await.fetch(1_000).await, [left]);
        });
    }
}
