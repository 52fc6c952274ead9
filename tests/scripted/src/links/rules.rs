//! The rules of mirrors one by one, with the faults that other brokers' mirrors have had.

use broker::{LinkMutant as Mutant, plant_in_links as plant};
use model::ErrorCode;
use net::protocol::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use net::protocol::delete_topics::DeleteTopicsRequest;
use runtime::sim::SimWorld;
use serde_json::json;

use super::requests::numbered;
use super::site::Site;
use crate::harness::in_world;
use crate::quorum::pause;

const TOPIC: (i8, &str) = (2, "t");

/// A source with the offsets 0 to 9 in partition 0, and a cluster that has mirrored them.
async fn linked(world: &SimWorld, size: usize) -> (Site, Site) {
    let settings = [("log.cleaner.backoff.ms", "100"), ("log.retention.check.interval.ms", "100")];
    let (old, new) = (Site::start(world, "old", 1, &settings), Site::start(world, "new", size, &settings));
    old.create().await;
    fill(&old, 0..5).await;
    new.command(json!({"create": {"source": old.bootstrap(), "acls": true}})).await.unwrap();
    until_equal(&new, &old).await;
    (old, new)
}

async fn fill(site: &Site, numbers: std::ops::Range<i32>) {
    for number in numbers {
        site.write(None, 0, &numbered(number, &format!("{}{number}", site.names[0]))).await.unwrap();
    }
}

async fn until_equal(mirror: &Site, source: &Site) {
    mirror
        .until("the same records", async |_| {
            (mirror.read(0, 1).await == source.read(0, 1).await).then_some(())
        })
        .await;
}

async fn promote(site: &Site) {
    site.command(json!({"promote": {"fence": true, "timeout_ms": 60_000}})).await.unwrap();
    site.until_topic("state", "promoted").await;
}

async fn set_paused(site: &Site, is_paused: bool) {
    site.command(json!(if is_paused { "pause" } else { "resume" })).await.unwrap();
    pause(&site.world, 200).await;
}

#[test]
fn only_the_link_changes_a_mirror() {
    in_world(1, async |world| {
        let (old, new) = linked(&world, 1).await;
        assert_eq!(new.write(None, 0, &numbered(0, "x")).await, Err(ErrorCode::PolicyViolation));
        assert_eq!(new.delete_before(0, 2).await, ErrorCode::PolicyViolation);
        assert!(new.alter(TOPIC, "retention.ms", "1").await.unwrap_err().contains("link 'l'"));
        assert!(
            new.alter(TOPIC, "millrace.mirror", "").await.is_err()
                && new.alter(TOPIC, "durability", "all-fsync").await.is_ok()
        );
        assert!(new.command(json!("delete")).await.unwrap_err().contains("still a mirror"));
        let topics = [CreatePartitionsTopic { name: "t", count: 3, assignments: None }];
        let grow =
            CreatePartitionsRequest { topics: topics[..].into(), timeout_ms: 5_000, validate_only: false };
        assert_eq!(
            new.call(0, 3, &grow).await.unwrap().results[0].error_code,
            ErrorCode::PolicyViolation.code()
        );
        for _ in 0..2 {
            assert!(!new.transact(Some(true), 1_000).await, "its abort must neither hang nor take an offset");
        }
        assert_eq!(old.call(0, 3, &grow).await.unwrap().results[0].error_code, 0);
        old.write(None, 2, &numbered(0, "x")).await.unwrap();
        promote(&new).await;
        assert_eq!(new.status().await["topics"][0]["promotion_offsets"], json!([10, 0, 2]));
    });
}

#[test]
fn the_log_start_follows_while_idle_and_across_leader_changes() {
    in_world(2, async |world| {
        let (old, new) = linked(&world, 3).await;
        for (node, start) in [(0, 3), (1, 4), (2, 10)] {
            old.delete_before(0, start).await;
            until_equal(&new, &old).await;
            new.restart(node, 4_000).await;
            pause(&world, 3_000).await;
            assert_eq!(new.read(0, 0).await.start, start);
        }
    });
}

#[test]
fn missed_records_are_reported_and_leave_no_transaction_open() {
    in_world(3, async |world| {
        let (old, new) = linked(&world, 3).await;
        assert!(old.transact(None, 5_000).await);
        pause(&world, 1_000).await;
        set_paused(&new, true).await;
        old.until("the timeout", async |_| (old.read(0, 1).await.end == 12).then_some(())).await;
        fill(&old, 5..9).await;
        old.delete_before(0, 17).await;
        set_paused(&new, false).await;
        until_equal(&new, &old).await;
        new.until_topic("missed", "offsets 11 to 15").await;
    });
}

#[test]
fn a_compacted_source_keeps_its_offsets() {
    in_world(4, async |world| {
        let (old, new) = linked(&world, 3).await;
        set_paused(&new, true).await;
        for (key, value) in
            [("cleanup.policy", "compact"), ("segment.ms", "500"), ("min.cleanable.dirty.ratio", "0")]
        {
            old.alter(TOPIC, key, value).await.unwrap();
        }
        for number in 5..10 {
            old.write(None, 0, &numbered(number, "same")).await.unwrap();
        }
        pause(&world, 3_000).await;
        assert_eq!(Vec::from_iter(old.read(0, 0).await.batches.into_keys()), [0, 2, 4, 6, 8, 18]);
        set_paused(&new, false).await;
        for node in 0..3 {
            until_equal(&new, &old).await;
            new.restart(node, 100).await;
        }
        promote(&new).await;
        assert_eq!(new.write(None, 0, &numbered(9, "new")).await, Ok(20));
    });
}

#[test]
fn offsets_are_copied_again_after_an_outage() {
    in_world(5, async |world| {
        let (old, new) = linked(&world, 1).await;
        for (offset, copied) in [(4, 4), (1_000, 10), (2, 2)] {
            old.restart(0, 20_000).await;
            assert!(offset == 4 || new.committed("g").await.is_some(), "an outage is no deletion");
            old.commit("g", offset, "note").await;
            new.until("the offset", async |_| {
                new.committed("g").await.filter(|it| *it == (copied, -1, "note".to_owned()))
            })
            .await;
        }
    });
}

#[test]
fn a_deleted_source_leaves_the_mirror_and_a_new_one_stops_it() {
    in_world(6, async |world| {
        let (old, new) = linked(&world, 1).await;
        let (before, resync) = (new.read(0, 0).await, json!({"resync": {"topics": "t"}}));
        old.call(
            0,
            5,
            &DeleteTopicsRequest { topic_names: ["t"][..].into(), timeout_ms: 5_000, ..Default::default() },
        )
        .await
        .unwrap();
        new.until_topic("error", "does not exist").await;
        assert!(new.command(resync.clone()).await.unwrap_err().contains("only copy"));
        old.create().await;
        fill(&old, 3..12).await;
        new.until_topic("state", "stopped").await;
        assert_eq!(new.read(0, 0).await, before);
        new.command(resync).await.unwrap();
        until_equal(&new, &old).await;
    });
}

#[test]
fn a_promotion_that_times_out_is_undone() {
    in_world(7, async |world| {
        let (old, new) = linked(&world, 1).await;
        assert!(old.transact(None, 600_000).await);
        new.command(json!({"promote": {"fence": true, "timeout_ms": 8_000}})).await.unwrap();
        pause(&world, 1_000).await;
        assert_eq!(old.write(None, 0, &numbered(5, "x")).await, Err(ErrorCode::TopicAuthorizationFailed));
        new.restart(0, 100).await;
        pause(&world, 1_000).await;
        assert_eq!(
            new.try_write(0, None, 0, &numbered(0, "x")).await.unwrap().0,
            ErrorCode::NotEnoughReplicas.code()
        );
        new.until_topic("cancelled_promotion", "a transaction is open").await;
        new.until_topic("fenced", "false").await;
        fill(&old, 5..6).await;
        assert_eq!(new.write(None, 0, &numbered(0, "x")).await, Err(ErrorCode::PolicyViolation));
    });
}

#[test]
fn the_way_back_removes_the_fence_and_brings_the_offsets() {
    in_world(8, async |world| {
        let (old, new) = linked(&world, 1).await;
        old.commit("g", 4, "").await;
        promote(&new).await;
        fill(&new, 4..6).await;
        new.commit("g", 12, "").await;
        new.command(json!("delete")).await.unwrap();
        old.command(json!({"create": {"source": new.bootstrap(), "adopt": true}})).await.unwrap();
        until_equal(&old, &new).await;
        promote(&old).await;
        assert_eq!(
            (old.write(None, 0, &numbered(5, "back")).await, old.committed("g").await.unwrap().0),
            (Ok(14), 12)
        );
    });
}

#[test]
fn writes_that_a_failover_has_lost_stop_an_adoption() {
    for (mutant, written_since, state) in
        [(None, 0, "stopped"), (None, 3, "stopped"), (Some(Mutant::SkipsComparison), 3, "mirroring")]
    {
        in_world(9, async |world| {
            let (old, new) = linked(&world, 1).await;
            world.partition("old-1", "new-1");
            fill(&old, 5..6).await;
            new.command(json!({"failover": {}})).await.unwrap();
            new.until_topic("state", "promoted").await;
            world.heal();
            new.until_topic("late_records", "2").await;
            fill(&new, 5..5 + written_since).await;
            let before = old.read(0, 0).await;
            plant(mutant);
            old.command(json!({"create": {"source": new.bootstrap(), "adopt": true}})).await.unwrap();
            old.until_topic("state", state).await;
            assert!(mutant.is_some() || old.read(0, 0).await == before);
        });
    }
}

#[test]
fn a_link_connects_only_to_allowed_hosts_and_never_to_itself() {
    in_world(10, async |world| {
        let old = Site::start(&world, "old", 1, &[]);
        let new = Site::start(&world, "new", 1, &[("millrace.link.allowed.hosts", "*.example.com")]);
        old.create().await;
        let create = |source: &str| json!({"create": {"source": source}});
        assert!(old.command(create(&old.bootstrap())).await.unwrap_err().contains("this cluster"));
        assert!(new.command(create(&old.bootstrap())).await.unwrap_err().contains("allowed.hosts"));
        world.set_host("old.example.com", &[old.addresses[0].ip()], std::time::Duration::ZERO);
        new.command(create("old.example.com")).await.unwrap();
        new.until_topic("error", "allowed.hosts").await;
    });
}

#[test]
fn a_new_mirror_that_may_have_missed_a_tombstone_stops() {
    in_world(11, async |world| {
        let (old, new) = linked(&world, 1).await;
        for (key, value) in [
            ("cleanup.policy", "compact"),
            ("segment.ms", "500"),
            ("min.cleanable.dirty.ratio", "0"),
            ("delete.retention.ms", "500"),
        ] {
            old.alter(TOPIC, key, value).await.unwrap();
        }
        pause(&world, 6_000).await;
        set_paused(&new, true).await;
        fill(&old, 5..8).await;
        pause(&world, 3_000).await;
        set_paused(&new, false).await;
        assert_eq!(new.until_topic("error", "delete.retention.ms").await["state"], "stopped");
    });
}

#[test]
fn a_group_can_move_after_the_promotion() {
    in_world(12, async |world| {
        let (old, new) = linked(&world, 1).await;
        new.commit("early", 1, "").await;
        for group in ["early", "late"] {
            old.commit(group, 2, "").await;
        }
        pause(&world, 6_000).await;
        assert!(new.status().await["groups"][0]["note"].to_string().contains("further at the source"));
        promote(&new).await;
        fill(&new, 0..2).await;
        for group in ["early", "late"] {
            old.commit(group, 12, "").await;
        }
        pause(&world, 6_000).await;
        assert_eq!(
            (new.committed("early").await.unwrap().0, new.committed("late").await.unwrap().0),
            (1, 10)
        );
    });
}
