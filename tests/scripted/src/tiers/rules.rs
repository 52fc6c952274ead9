//! Single situations of tiered storage, most of them from other brokers' bug reports.

use std::ops::Range;

use model::ErrorCode;
use runtime::{Clock, Effects};
use tiering::{Mutant, plant};

use super::bucket::{State, with_bucket};
use super::requests::{EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD, batch, records_of};
use crate::links::seeds::check_noticed;
use crate::links::site::Site;
use crate::quorum::pause;

/// Each batch gets a segment of its own.
async fn write(site: &Site, partition: i32, numbers: Range<i32>) {
    for number in numbers {
        let written = site
            .write(None, partition, &batch(number, site.world.node("client").clock().unix_ms(), 100))
            .await;
        assert_eq!(written, Ok(2 * i64::from(number)), "an offset is used twice");
        pause(&site.world, 450).await;
    }
}

async fn offload(site: &Site, partition: i32, numbers: Range<i32>) {
    write(site, partition, numbers.clone()).await;
    site.until_offset(partition, EARLIEST_LOCAL, 2 * i64::from(numbers.end)).await;
}

/// KAFKA-15047 and KAFKA-20609.
#[test]
fn an_idle_segment_leaves_the_disk_whatever_its_timestamps() {
    with_bucket(1, async |world, _| {
        let site = Site::tiered(&world, "a", 1, &[]).await;
        for (partition, timestamp) in [(0, -1), (1, world.node("client").clock().unix_ms() + 3_000_000)] {
            site.write(None, partition, &batch(0, timestamp, 10)).await.unwrap();
            for (asked, expected) in
                [(EARLIEST_LOCAL, 2), (EARLIEST, 0), (LATEST_TIERED, 1), (PENDING_UPLOAD, 2)]
            {
                site.until_offset(partition, asked, expected).await;
            }
        }
    });
}

#[test]
fn records_without_timestamps_outlast_a_restart_before_their_upload() {
    with_bucket(1, async |world, bucket| {
        let site = Site::tiered(&world, "a", 1, &[]).await;
        bucket.state.set(State::Down);
        for number in 0..4 {
            site.write(None, 0, &batch(number, -1, 10)).await.unwrap();
            pause(&world, 450).await;
        }
        // Until a checkpoint covers the closed segments, so that the start does not read them.
        pause(&world, 120_000).await;
        site.restart(0, 10).await;
        pause(&world, 5_000).await;
        bucket.state.set(State::Healthy);
        site.until_offset(0, EARLIEST_LOCAL, 8).await;
        assert_eq!((site.offset(0, EARLIEST).await, site.consume(0).await.len()), (0, 4));
    });
}

/// KAFKA-15351 and AutoMQ 3177.
#[test]
fn without_the_bucket_a_broker_starts_and_serves_all_that_is_local() {
    for state in [State::Down, State::Hung] {
        with_bucket(2, async move |world, bucket| {
            let site = Site::tiered(&world, "a", 1, &[]).await;
            offload(&site, 0, 0..4).await;
            bucket.state.set(state);
            site.restart(0, 10).await;
            write(&site, 1, 0..3).await;
            assert_eq!((site.offset(0, EARLIEST).await, site.offset(1, EARLIEST_LOCAL).await), (0, 0));
            let began = world.clock().now();
            let fetched = site.fetch(0, &[(0, 0), (1, 0)], 9_999).await.unwrap();
            assert!(records_of(&fetched[0]).is_empty() && !records_of(&fetched[1]).is_empty());
            assert!(world.clock().now().since(began).as_millis() < 100);
            assert_eq!(site.delete_before(0, 3).await, ErrorCode::None);
            bucket.state.set(State::Healthy);
            site.until_offset(1, EARLIEST_LOCAL, 6).await;
            assert_eq!(site.consume(0).await.len(), 3);
        });
    }
}

/// KAFKA-14915 and KAFKA-19462.
#[test]
fn a_fetch_serves_several_remote_partitions_within_its_limit() {
    with_bucket(3, async |world, bucket| {
        let site = Site::tiered(&world, "a", 1, &[]).await;
        offload(&site, 0, 0..1).await;
        offload(&site, 1, 0..1).await;
        site.fetch(0, &[(0, 0), (1, 0)], 9_999).await;
        pause(&world, 300).await;
        for (max_bytes, expected) in [(9_999, 2), (250, 1), (1, 1)] {
            let fetched = site.fetch(0, &[(0, 0), (1, 0)], max_bytes).await.unwrap();
            assert_eq!(fetched.iter().filter(|it| !records_of(it).is_empty()).count(), expected);
        }
        assert_eq!(bucket.reads.get(), 4, "an index and a block for each");
    });
}

#[test]
fn a_sequential_reader_takes_several_blocks_with_each_request() {
    with_bucket(3, async |world, bucket| {
        let site = Site::tiered(&world, "a", 1, &[("log.roll.ms", "60000")]).await;
        for number in 0..64 {
            site.write(None, 0, &batch(number, world.node("client").clock().unix_ms(), 200)).await.unwrap();
        }
        site.until_offset(0, EARLIEST_LOCAL, 128).await;
        let before = bucket.reads.get();
        let mut next = 0;
        while next < 128 {
            let records = records_of(&site.fetch(0, &[(0, next)], 1).await.unwrap()[0]);
            next = model::batches(&records).last().map_or(next, |it| it.unwrap().next_offset().0);
        }
        let reads = bucket.reads.get() - before;
        assert!((16..32).contains(&reads), "{reads} requests for 64 blocks");
    });
}

/// Redpanda 6844.
#[test]
fn retention_and_uploads_go_on_without_the_permission_to_delete() {
    with_bucket(4, async |world, bucket| {
        bucket.state.set(State::DeniesDeletes);
        let site = Site::tiered(&world, "a", 1, &[("log.retention.ms", "3000")]).await;
        offload(&site, 0, 0..10).await;
        site.until_offset(0, EARLIEST, 20).await;
        assert_eq!(bucket.keys_with(".log").len(), 10);
        bucket.state.set(State::Healthy);
        site.until("only a manifest", async |_| (bucket.keys_with("topics/").len() == 1).then_some(())).await;
    });
}

#[test]
fn tiering_can_be_paused_disabled_and_enabled_again() {
    with_bucket(5, async |world, bucket| {
        let site = Site::tiered(&world, "a", 1, &[]).await;
        offload(&site, 0, 0..2).await;
        for (key, value, expected) in [
            ("remote.storage.enable", "false", "without deleting remote data"),
            ("remote.log.copy.disable", "true", "identical value"),
            ("cleanup.policy", "compact,delete", "only supports"),
            ("retention.ms", "100", "more than retention.ms"),
            ("local.retention.ms", "-1", "must not be -1"),
            ("remote.copy.lag.ms", "201", "effective value: 200"),
        ] {
            assert!(site.set(key, value).await.unwrap_err().contains(expected), "{key}");
        }
        site.set("local.retention.ms", "-2").await.unwrap();
        site.set("remote.log.copy.disable", "true").await.unwrap();
        write(&site, 0, 2..5).await;
        assert_eq!((site.offset(0, PENDING_UPLOAD).await, site.consume(0).await.len()), (4, 5));
        bucket.state.set(State::Hung);
        for (key, value) in [
            ("remote.log.delete.on.disable", "true"),
            ("remote.storage.enable", "false"),
            ("remote.log.copy.disable", "false"),
            ("local.retention.ms", "200"),
            ("remote.storage.enable", "true"),
        ] {
            site.set(key, value).await.unwrap();
        }
        bucket.state.set(State::Healthy);
        pause(&world, 5_000).await;
        assert_eq!((site.offset(0, EARLIEST).await, site.offset(0, EARLIEST_LOCAL).await), (4, 10));
        assert_eq!((site.consume(0).await.len(), bucket.keys_with(".log").len()), (3, 3));
    });
}

#[test]
fn a_move_copies_only_what_is_not_in_the_bucket() {
    for (skips, expected) in [("true", 8), ("false", 0)] {
        with_bucket(6, async move |world, _| {
            let settings =
                [("log.local.retention.ms", "-2"), ("follower.fetch.last.tiered.offset.enable", skips)];
            let site = Site::tiered(&world, "a", 3, &settings).await;
            site.reassign(0, &[1]).await;
            write(&site, 0, 0..5).await;
            site.until_offset(0, PENDING_UPLOAD, 8).await;
            site.reassign(0, &[2]).await;
            pause(&world, 5_000).await;
            world.crash(&site.names[0]);
            assert_eq!((site.offset(0, EARLIEST_LOCAL).await, site.consume(0).await.len()), (expected, 5));
            // These are retries.
            write(&site, 0, 2..5).await;
        });
    }
}

fn unclean_election(seed: u64) {
    with_bucket(seed, async |world, _| {
        let settings = [("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];
        let site = Site::tiered(&world, "a", 3, &settings).await;
        site.reassign(0, &[1, 2]).await;
        write(&site, 0, 0..6).await;
        world.crash(&site.names[1]);
        offload(&site, 0, 6..9).await;
        world.crash(&site.names[0]);
        site.start_node(1);
        write(&site, 0, 9..11).await;
        site.start_node(0);
        offload(&site, 0, 11..20).await;
        world.crash(&site.names[1]);
        assert_eq!(site.consume(0).await.len(), 20);
    });
}

#[test]
fn the_bucket_does_not_roll_back_after_an_unclean_election() {
    (0..3).for_each(unclean_election);
    plant(Some(Mutant::RollsBack));
    check_noticed(&Mutant::RollsBack, "used twice", unclean_election);
}

fn two_clusters(seed: u64) {
    with_bucket(seed, async |world, bucket| {
        let (first, second) =
            (Site::tiered(&world, "a", 1, &[]).await, Site::tiered(&world, "b", 1, &[]).await);
        offload(&first, 0, 0..1).await;
        write(&second, 0, 0..5).await;
        offload(&first, 0, 1..3).await;
        assert_eq!(second.offset(0, EARLIEST_LOCAL).await, 0, "both use the prefix");
        assert_eq!(
            (first.consume(0).await.len(), second.consume(0).await.len(), bucket.keys_with(".log").len()),
            (3, 5, 3)
        );
    });
}

#[test]
fn a_second_cluster_stays_off_the_prefix() {
    two_clusters(0);
    plant(Some(Mutant::IgnoresOwner));
    check_noticed(&Mutant::IgnoresOwner, "both use the prefix", two_clusters);
}
