//! Single situations of backups and restores.

use std::cell::RefCell;
use std::time::Duration;

use broker::{BackupMutant, plant_in_backup};
use futures_util::future::{join, join_all, join3};
use model::ErrorCode;
use runtime::Clock;
use runtime::sim::SimWorld;
use serde_json::json;
use tiering::backup::{Summary, list_points, read_point, verify};
use tiering::{Mutant, plant};
use topology::Change;

use super::history::Chain;
use super::{NEW, OLD, SETTINGS, points};
use crate::links::seeds::check_noticed;
use crate::links::site::{Site, disturb};
use crate::quorum::pause;
use crate::tiers::bucket::{SimBucket, State, with_bucket};
use crate::tiers::requests::{EARLIEST, EARLIEST_LOCAL, LATEST};

async fn fill(site: &Site, chain: &Chain, count: u8) {
    for key in 0..count {
        chain.write(site, key % 100, Some(50)).await;
    }
}

async fn damaged(bucket: &SimBucket, point: Summary) -> usize {
    let (bucket, mut count) = (bucket.at(OLD), 0);
    verify(&bucket, &read_point(&bucket, point).await.unwrap().catalog, |_| {}, |_, _, _| count += 1).await;
    count
}

/// Three brokers that are far apart, but near the client. Each partition has one replica, on a broker of its own.
async fn spread_out(world: &SimWorld, one_way_ms: u64) -> Site {
    let site =
        Site::backed_up(world, 3, &[("default.replication.factor", "1"), ("min.insync.replicas", "1")]).await;
    site.reassign(0, &[1]).await;
    site.reassign(1, &[2]).await;
    pause(world, 2_000).await;
    for (from, to) in site.names.iter().flat_map(|from| site.names.iter().map(move |to| (from, to))) {
        world.set_distance(from, to, Duration::from_millis(one_way_ms));
    }
    site
}

/// Each record is sent when the one before it is acknowledged by another broker, whose clock the controller knows only roughly.
fn dependent_records(seed: u64, beside: impl AsyncFnOnce(&Site) + 'static) {
    with_bucket(seed, async |world, _| {
        let (old, chain) = (spread_out(&world, 8).await, Chain::default());
        let taken = std::cell::OnceCell::new();
        let writing = async {
            while taken.get().is_none() {
                fill(&old, &chain, 10).await;
            }
        };
        let taking = async {
            let point = old.backup_now(false).await;
            *taken.get_or_init(|| point)
        };
        let (point, (), ()) = join3(taking, writing, beside(&old)).await;
        old.crash_all();
        assert_eq!(point.missing, 0);
        chain.check(&Site::restored(&world, 1, point), point, false).await;
    });
}

#[test]
fn a_point_is_one_instant_across_distant_brokers() {
    let run = |seed| dependent_records(seed, async |_| {});
    (0..4).for_each(run);
    for mutant in [BackupMutant::HoldsNothing, BackupMutant::CopiesAtOwnTime] {
        plant_in_backup(Some(mutant));
        check_noticed(&mutant, "one instant", run);
    }
}

/// One message of the controller takes 300 ms. The planted bug finds the step at which that is the one that names the instant.
#[test]
fn a_broker_that_misses_the_instant_causes_another_attempt() {
    let run = |step: u64| {
        dependent_records(0, async move |old| {
            pause(&old.world, step * 15).await;
            for delay_ms in [300, 8] {
                old.world.set_distance(&old.names[0], &old.names[1], Duration::from_millis(delay_ms));
                pause(&old.world, 15).await;
            }
        });
    };
    plant_in_backup(Some(BackupMutant::MarksLate));
    let step = check_noticed(&BackupMutant::MarksLate, "one instant", run);
    plant_in_backup(None);
    (step.saturating_sub(1)..=step + 1).for_each(run);
}

#[test]
fn a_distant_broker_delays_no_other_and_makes_the_point_partial() {
    with_bucket(1, async |world, _| {
        let (old, chain) = (spread_out(&world, 0).await, Chain::default());
        fill(&old, &chain, 4).await;
        old.backup_now(false).await;
        // The first broker has founded the cluster, and is the controller.
        world.set_distance(&old.names[1], &old.names[0], Duration::from_millis(60));
        let (is_taken, mut slowest) = (std::cell::Cell::new(false), Duration::ZERO);
        let writing = async {
            let batch = model::RecordBatchBuilder::new(model::Offset(0)).record(-1, None, None).build();
            while !is_taken.get() {
                let began = world.clock().now();
                old.write(None, 0, &batch).await.unwrap();
                slowest = slowest.max(world.clock().now().since(began));
                pause(&world, 10).await;
            }
        };
        let taking = async {
            let partial = old.backup_now(false).await;
            let cause = old.ask_backup(json!("poll")).await.unwrap()["cause"].to_string();
            assert!(
                partial.missing == 1 && cause.contains("t-1") && cause.contains("hold.max.ms"),
                "{cause}"
            );
            old.alter((4, ""), "millrace.backup.hold.max.ms", "100").await.unwrap();
            assert_eq!(old.backup_now(false).await.missing, 0);
            is_taken.set(true);
        };
        join(writing, taking).await;
        assert!(slowest < Duration::from_millis(30), "{slowest:?}");
    });
}

#[test]
fn a_partial_point_keeps_the_earlier_records_of_a_lost_broker() {
    with_bucket(2, async |world, _| {
        let (old, chain) = (spread_out(&world, 0).await, Chain::default());
        fill(&old, &chain, 4).await;
        old.backup_now(false).await;
        fill(&old, &chain, 4).await;
        world.crash(&old.names[1]);
        let point = old.backup_now(false).await;
        let new = Site::restored(&world, 1, point);
        assert_eq!((point.missing, new.consume(0).await.len(), new.consume(1).await.len()), (1, 4, 2));
    });
}

#[test]
fn an_idle_cluster_uploads_no_records_and_garbage_goes() {
    with_bucket(3, async |world, bucket| {
        let settings = [
            ("millrace.backup.interval.ms", "300"),
            ("millrace.backup.retention.ms", "1000"),
            ("log.local.retention.ms", "200"),
        ];
        let (old, chain) = (Site::backed_up(&world, 1, &settings).await, Chain::default());
        old.set("remote.storage.enable", "true").await.unwrap();
        bucket.state.set(State::Flaky);
        for _ in 0..12 {
            fill(&old, &chain, 2).await;
            pause(&world, 450).await;
        }
        bucket.state.set(State::Healthy);
        old.until_offset(0, EARLIEST_LOCAL, 12).await;
        assert_eq!(old.delete_before(0, 12).await, ErrorCode::None);
        let count = |text| bucket.keys_with(text).len();
        let of_first = || bucket.keys_with("/0/").iter().filter(|it| it.ends_with(".log")).count();
        old.until("no garbage", async |_| {
            (count(".pack") + of_first() == 0 && count(".manifest") == 2).then_some(())
        })
        .await;
        old.set("remote.log.delete.on.disable", "true").await.unwrap();
        old.set("remote.storage.enable", "false").await.unwrap();
        old.until("no tiers", async |_| (count("topics/") == 0).then_some(())).await;
        pause(&world, 5_000).await;
        assert!(
            count(".pack") == 0 && (2..12).contains(&count("points/")) && count(".point") < 16,
            "{:?}",
            bucket.keys_with("")
        );
    });
}

#[test]
fn the_last_complete_point_outlasts_its_retention_and_its_topic() {
    with_bucket(4, async |world, bucket| {
        let (old, chain) = (
            Site::backed_up(
                &world,
                1,
                &[("millrace.backup.retention.ms", "0"), ("log.local.retention.ms", "200")],
            )
            .await,
            Chain::default(),
        );
        old.set("remote.storage.enable", "true").await.unwrap();
        fill(&old, &chain, 6).await;
        old.until_offset(0, EARLIEST_LOCAL, 3).await;
        fill(&old, &chain, 2).await;
        let point = old.backup_now(false).await;
        fill(&old, &chain, 6).await;
        old.until_offset(0, EARLIEST_LOCAL, 7).await;
        old.delete_before(0, 7).await;
        pause(&world, 5_000).await;
        assert_eq!(damaged(&bucket, point).await, 0);
        old.set("remote.log.delete.on.disable", "true").await.unwrap();
        old.set("remote.storage.enable", "false").await.unwrap();
        pause(&world, 5_000).await;
        assert_eq!(points(&bucket).await, [point]);
        chain.check(&Site::restored(&world, 3, point), point, false).await;
    });
}

/// Kafka Streams deletes the records that it has processed, but the point has the offsets from before that.
#[test]
fn records_that_are_deleted_during_the_upload_are_in_the_point() {
    with_bucket(5, async |world, bucket| {
        let (old, chain) = (Site::backed_up(&world, 1, &[]).await, Chain::default());
        for _ in 0..6 {
            fill(&old, &chain, 40).await;
            pause(&world, 450).await;
        }
        old.delete_before(1, 3).await;
        old.alter((4, ""), "remote.log.manager.copy.max.bytes.per.second", "9000").await.unwrap();
        let deleting = async {
            pause(&world, 700).await;
            assert!(points(&bucket).await.is_empty());
            join(old.delete_before(0, 120), old.delete_before(1, 120)).await
        };
        let (point, _) = join(old.backup_now(false), deleting).await;
        let new = Site::restored(&world, 1, point);
        assert_eq!(
            (new.consume(0).await.len(), new.offset(1, EARLIEST).await, new.consume(1).await.len()),
            (120, 3, 117)
        );
    });
}

#[test]
fn a_long_upload_resumes_in_later_attempts() {
    with_bucket(6, async |world, bucket| {
        let (old, chain) = (
            Site::backed_up(&world, 1, &[("remote.log.manager.copy.max.bytes.per.second", "1500")]).await,
            Chain::default(),
        );
        fill(&old, &chain, 240).await;
        let point = old.backup_now(false).await;
        let stored: usize =
            bucket.keys_with(".pack").iter().map(|key| bucket.objects.borrow()[key].len()).sum();
        assert!(point.number > 3 && (stored as u64) < 2 * point.bytes, "{point:?}, {stored}");
        chain.check(&Site::restored(&world, 1, point), point, false).await;
    });
}

/// A pack is damaged for a while.
fn damaged_pack(seed: u64) {
    with_bucket(seed, async |world, bucket| {
        let (old, chain) = (Site::backed_up(&world, 1, &[]).await, Chain::default());
        fill(&old, &chain, 2).await;
        let point = old.backup_now(false).await;
        // This is the first offset of the first batch, which the batch's own checksum does not cover.
        let key = bucket.keys_with(".pack").remove(0);
        let good = bucket.objects.borrow()[&key].clone();
        bucket.objects.borrow_mut().insert(key.clone(), [&good[..15], &[9], &good[16..]].concat().into());
        let new = Site::restored(&world, 1, point);
        pause(&world, 5_000).await;
        assert!(new.fetch(0, &[(0, 0)], 999).await.is_none(), "clients are served too early");
        assert_eq!(
            (damaged(&bucket, point).await, damaged(&bucket, old.backup_now(true).await).await),
            (1, 0)
        );
        bucket.objects.borrow_mut().insert(key, good);
        chain.check(&new, point, false).await;
    });
}

#[test]
fn a_damaged_pack_stops_a_restore_and_a_full_backup_replaces_it() {
    damaged_pack(0);
    plant_in_backup(Some(BackupMutant::ServesUnloaded));
    check_noticed(&BackupMutant::ServesUnloaded, "too early", damaged_pack);
    plant_in_backup(None);
    plant(Some(Mutant::TrustsPacks));
    check_noticed(&Mutant::TrustsPacks, "too early", damaged_pack);
}

#[test]
fn a_topic_whose_objects_are_lost_can_be_left_out() {
    with_bucket(9, async |world, bucket| {
        let (old, chain) =
            (Site::backed_up(&world, 1, &[("log.local.retention.ms", "200")]).await, Chain::default());
        old.set("remote.storage.enable", "true").await.unwrap();
        old.declare_queue(None).await;
        old.enqueue(0..2).await;
        fill(&old, &chain, 6).await;
        old.until_offset(0, EARLIEST_LOCAL, 3).await;
        old.transact(None, 600_000).await;
        let point = old.backup_now(false).await;
        old.crash_all();
        bucket.objects.borrow_mut().retain(|key, _| !key.starts_with("old:topics/"));
        let new =
            Site::restored_between(&world, 3, point, [OLD, NEW], &[("millrace.restore.exclude.topics", "t")]);
        assert_eq!(new.dequeue(2).await, [0, 1]);
        assert_eq!(new.backup_now(false).await.missing, 0);
        new.create().await;
        assert_eq!(new.offset(0, LATEST).await, 0);
    });
}

#[test]
fn internal_topics_can_be_left_out() {
    with_bucket(10, async |world, _| {
        let (old, chain) = (Site::backed_up(&world, 1, &[]).await, Chain::default());
        old.declare_queue(None).await;
        old.enqueue(0..2).await;
        old.commit("g", 1, "").await;
        old.transact(Some(true), 600_000).await;
        fill(&old, &chain, 6).await;
        let point = old.backup_now(false).await;
        old.crash_all();
        let excluded =
            [("millrace.restore.exclude.topics", "__topology,__consumer_offsets, __transaction_state")];
        let new = Site::restored_between(&world, 3, point, [OLD, NEW], &excluded);
        assert_eq!(chain.check(&new, point, false).await, [1, 1]);
        new.declare_queue(None).await;
        new.enqueue(2..3).await;
        assert_eq!(new.dequeue(1).await, [2]);
        new.commit("other", 1, "").await;
        assert!(new.committed("g").await.is_none());
        new.until("a transaction", async |_| new.transact(Some(true), 600_000).await.then_some(())).await;
    });
}

#[test]
fn damage_in_deleted_tiered_records_does_not_spoil_a_point() {
    with_bucket(11, async |world, bucket| {
        let settings = [("log.local.retention.ms", "200"), ("log.roll.ms", "60000")];
        let (old, chain) = (Site::backed_up(&world, 1, &settings).await, Chain::default());
        fill(&old, &chain, 20).await;
        old.set("remote.storage.enable", "true").await.unwrap();
        old.until_offset(0, EARLIEST_LOCAL, 10).await;
        let key = bucket.keys_with("/0/").into_iter().find(|it| it.ends_with(".log")).unwrap();
        bucket.objects.borrow_mut().entry(key).and_modify(|it| *it = [&[9], &it[1..]].concat().into());
        assert_eq!(damaged(&bucket, old.backup_now(false).await).await, 1);
        assert_eq!(old.delete_before(0, 5).await, ErrorCode::None);
        let point = old.backup_now(false).await;
        assert_eq!(damaged(&bucket, point).await, 0);
        let new = Site::restored(&world, 1, point);
        new.backup_now(false).await;
        assert_eq!(new.consume(0).await.len(), 5);
    });
}

/// The restored routing table arrives with no change that announces it.
fn first_message(seed: u64) {
    with_bucket(seed, async move |world, _| {
        let old = Site::backed_up(&world, 1, &[]).await;
        old.declare_queue(None).await;
        let point = old.backup_now(false).await;
        old.crash_all();
        let (new, rng) = (Site::restored(&world, 3, point), RefCell::new(fastrand::Rng::with_seed(seed)));
        world.set_distance(&new.names[1], &new.names[2], Duration::from_millis(200));
        let publish = async |node: u16| {
            while new.enqueue_at(node.into(), node.into()..u32::from(node) + 1).await.is_none() {
                pause(&world, 5).await;
            }
        };
        join(disturb([&new; 2], &rng, 2_000), join_all((0..3).map(publish))).await;
        new.enqueue(100..103).await;
        let arrived = new.dequeue(3).await;
        assert!((0..3).all(|it| arrived.contains(&it)), "a confirmed message is lost");
    });
}

#[test]
fn the_first_message_after_a_restore_is_routed() {
    (0..4).for_each(first_message);
    plant_in_backup(Some(BackupMutant::RoutesBeforeImport));
    check_noticed(&BackupMutant::RoutesBeforeImport, "message is lost", first_message);
}

fn drill(seed: u64) {
    with_bucket(seed, async |world, _| {
        let (old, peer) = (Site::backed_up(&world, 1, &[]).await, Site::start(&world, "peer", 1, &SETTINGS));
        peer.declare_queue(None).await;
        old.declare_queue(None).await;
        let source = format!("amqp://guest:guest@{}?heartbeat=2", peer.addresses[0].ip());
        let shovel = json!({"src-uri": source, "dest-uri": "amqp://", "src-queue": "q", "dest-queue": "q"});
        old.change(Change::put_parameter("/".into(), "shovel", "s", shovel.to_string())).await;
        old.command(json!({"create": {"source": peer.bootstrap()}})).await.unwrap();
        let point = old.backup_now(false).await;
        assert_eq!(old.status().await["paused"], false);
        old.crash_all();
        let new = Site::restored(&world, 3, point);
        assert_eq!(new.status().await["paused"], true);
        peer.enqueue(0..20).await;
        pause(&world, 15_000).await;
        new.enqueue(100..101).await;
        assert_eq!(new.dequeue(1).await, [100], "the drill has taken messages");
        new.change(Change::put_parameter("/".into(), "shovel", "s", shovel.to_string())).await;
        assert!(new.dequeue(20).await.contains(&0), "the shovel does not resume");
    });
}

#[test]
fn a_drill_leaves_the_sources_of_links_and_shovels_alone() {
    drill(0);
    plant_in_backup(Some(BackupMutant::RunsRelays));
    check_noticed(&BackupMutant::RunsRelays, "has taken messages", drill);
}

#[test]
fn a_restored_bridge_gets_what_its_session_has_missed() {
    with_bucket(12, async |world, _| {
        let (old, peer) = (Site::backed_up(&world, 1, &[]).await, Site::start(&world, "peer", 1, &SETTINGS));
        let bridge = json!({"remote": format!("mqtt://guest:guest@{}", peer.addresses[0].ip()), "in": "#"});
        let put = || Change::put_parameter("/".into(), "mqtt-bridge", "b", bridge.to_string());
        old.receive("in", 0).await;
        old.change(put()).await;
        pause(&world, 10_000).await;
        let point = old.backup_now(false).await;
        old.crash_all();
        peer.publish("in", 0..3).await;
        let new = Site::restored(&world, 1, point);
        new.change(put()).await;
        assert_eq!(new.receive("in", 3).await, [0, 1, 2]);
    });
}

#[test]
fn a_restored_cluster_can_be_backed_up_and_restored() {
    with_bucket(7, async |world, bucket| {
        let (old, chain) =
            (Site::backed_up(&world, 3, &[("log.local.retention.ms", "200")]).await, Chain::default());
        old.set("remote.storage.enable", "true").await.unwrap();
        old.declare_queue(None).await;
        old.enqueue(0..2).await;
        fill(&old, &chain, 6).await;
        old.until_offset(0, EARLIEST_LOCAL, 3).await;
        let new = Site::restored(&world, 1, old.backup_now(false).await);
        fill(&new, &chain, 6).await;
        new.enqueue(2..4).await;
        let point = new.backup_now(false).await;
        old.crash_all();
        bucket.objects.borrow_mut().retain(|key, _| !key.starts_with("old:"));
        let third = Site::restored_between(&world, 3, point, [NEW, "file:///third"], &[]);
        chain.check(&third, point, false).await;
        assert_eq!(third.dequeue(4).await, [0, 1, 2, 3]);
        third.set("remote.log.delete.on.disable", "true").await.unwrap();
        third.set("remote.storage.enable", "false").await.unwrap();
        third.until("no tiers", async |_| bucket.keys_with("third:topics/").is_empty().then_some(())).await;
    });
}

#[test]
fn no_point_is_taken_before_a_restore() {
    for size in [1, 3] {
        with_bucket(13, async move |world, bucket| {
            let (old, chain) = (Site::backed_up(&world, 1, &[]).await, Chain::default());
            fill(&old, &chain, 3).await;
            let point = old.backup_now(false).await;
            let settings = [("millrace.backup.interval.ms", "300")];
            let new = Site::restored_between(&world, size, point, [OLD, NEW], &settings);
            chain.check(&new, point, false).await;
            let first = async |_| list_points(&bucket.at(NEW)).await.unwrap().first().copied();
            assert_eq!(new.until("a point", first).await.logs, point.logs);
        });
    }
}

#[test]
fn a_second_cluster_takes_no_point_under_the_prefix() {
    with_bucket(8, async |world, bucket| {
        let old = Site::backed_up(&world, 1, &[]).await;
        let point = old.backup_now(false).await;
        let settings = [
            ("millrace.remote.url", OLD),
            ("millrace.backup.interval.ms", "100"),
            ("millrace.backup.retention.ms", "0"),
        ];
        let other = Site::start(&world, "other", 1, &[&SETTINGS[..], &settings].concat());
        pause(&world, 10_000).await;
        assert!(
            other.ask_backup(json!("poll")).await.unwrap()["cause"].to_string().contains("another cluster")
        );
        assert_eq!((points(&bucket).await, damaged(&bucket, point).await), (vec![point], 0));
    });
}
