//! Proves that a stop without checkpoints keeps every record, writes little, and lets the next start tell damage from an unfinished write.

use std::time::Duration;

use futures_util::future::join_all;
use model::Offset;
use runtime::sim::{OpKind, SimWorld};
use runtime::{Clock, Effects};
use storage::{CommitMode, CutCommitted, LogConfig, LogManagerOptions, Mutant, StorageError, plant};

use crate::support::{Broker, append, append_durably, batch, idempotent, pause, read_all, start, tp};

const SEGMENT: &str = "/data/topic-0/00000000000000000000.log";

async fn started(world: &SimWorld) -> Broker {
    start(world.node("a"), LogManagerOptions::default()).await.unwrap()
}

/// Stop quickly, and then lose whatever was not on stable storage.
async fn stop(world: &SimWorld, broker: Broker) {
    broker.manager.close_quickly().await.unwrap();
    broker.dir.mark_clean(&broker.effects).await.unwrap();
    world.crash("a");
}

fn in_world<T>(seed: u64, test: impl AsyncFnOnce(&SimWorld) -> T) -> T {
    let world = SimWorld::new(seed);
    let result = world.block_on(test(&world));
    world.end();
    result
}

/// Append to eight logs at a time, so that the journal is used. Return whether all records are there after each stop.
fn keeps_all(seed: u64, commit_mode: CommitMode) -> bool {
    in_world(seed, async |world| {
        let config = LogConfig { commit_mode, segment_bytes: 40_000, ..LogConfig::default() };
        for life in 0..4 {
            let broker = started(world).await;
            let mut logs = Vec::new();
            for partition in 0..8 {
                let log = broker.log(partition, &config).await;
                if log.offline().is_some()
                    || read_all(&log, Offset(0), 1 << 20).await.unwrap().len() != life * 30
                {
                    return false;
                }
                logs.push(log);
            }
            // Later, all logs may have rolled just before the stop, and then get checkpoints.
            assert!(broker.dir.was_flushed() == (life > 0) && (life > 1 || !broker.dir.was_clean()));
            for number in 0..30 {
                logs.iter().for_each(|log| _ = append(log, &batch(number, 1, 500, 1_000)).unwrap());
                pause(&broker.effects, 5).await;
            }
            stop(world, broker).await;
            assert!(world.disk("a").files().iter().all(|path| !path.to_string_lossy().contains("journal")));
        }
        true
    })
}

#[test]
fn all_records_are_in_their_segments_and_durable() {
    for seed in 0..10 {
        assert!(keeps_all(seed, CommitMode::Fsync) && keeps_all(seed, CommitMode::Kafka), "seed {seed}");
    }
    plant(Some(Mutant::StopsUnsynced));
    assert!(!(0..10).all(|seed| keeps_all(seed, CommitMode::Kafka)));
}

#[test]
fn neither_the_stop_nor_the_time_after_the_next_start_writes_for_each_log() {
    let changes = |logs: i32| {
        in_world(1, async |world| {
            let (broker, config, disk) = (started(world).await, LogConfig::default(), world.disk("a"));
            let mut opened = Vec::new();
            for partition in 0..logs {
                opened.push(broker.log(partition, &config).await);
            }
            opened.iter().for_each(|log| _ = append(log, &batch(0, 1, 100, 1_000)).unwrap());
            for log in opened {
                log.flush().await.unwrap();
            }
            assert_eq!(broker.manager.checkpoints_due(), usize::try_from(logs).unwrap());
            let before = disk.changes(OpKind::Any);
            stop(world, broker).await;
            let at_stop = disk.changes(OpKind::Any) - before;
            let broker = started(world).await;
            for partition in 0..logs {
                broker.log(partition, &config).await;
            }
            let before = disk.changes(OpKind::Any);
            pause(&broker.effects, 600_000).await;
            (at_stop, disk.changes(OpKind::Any) - before)
        })
    };
    assert_eq!(changes(200), changes(20));
}

#[test]
fn on_a_slow_disk_a_stop_with_a_deadline_becomes_a_quick_one() {
    for (operations_per_s, is_clean) in [(100, false), (100_000, true)] {
        in_world(1, async |world| {
            let (broker, config) = (started(world).await, LogConfig::default());
            let mut logs = Vec::new();
            for partition in 0..300 {
                logs.push(broker.log(partition, &config).await);
            }
            join_all(logs.iter().map(async |log| append_durably(log, &batch(0, 1, 100, 1_000)).await)).await;
            world.disk("a").limit_like_volume(operations_per_s, 100 << 20);
            let (clock, second) = (broker.effects.clock().clone(), Duration::from_secs(1));
            let began = clock.now();
            broker.manager.close_by(began + 2 * second).await.unwrap();
            // The checkpoints in progress and the flushes take 30 s on the slow disk, and all checkpoints 80 s.
            assert!(clock.now() < began + 40 * second);
            broker.dir.mark_clean(&broker.effects).await.unwrap();
            world.crash("a");
            let broker = started(world).await;
            assert!(broker.dir.was_flushed() && broker.dir.was_clean() == is_clean);
            for partition in 0..300 {
                assert_eq!(broker.log(partition, &config).await.log_end_offset(), Offset(1));
            }
        });
    }
}

/// Whether a log whose last batch is damaged after a quick stop is offline at each of the next two starts.
fn notices_damage(commit_mode: CommitMode) -> bool {
    in_world(2, async |world| {
        let (broker, config) = (started(world).await, LogConfig { commit_mode, ..LogConfig::default() });
        let log = broker.log(0, &config).await;
        for number in 0..3 {
            append_durably(&log, &batch(number, 1, 100, 1_000)).await;
        }
        let last_byte = usize::try_from(log.size_bytes()).unwrap() - 2;
        stop(world, broker).await;
        // One wrong bit would count as damage without the flushed offset too.
        assert!((last_byte - 1..=last_byte).all(|at| world.disk("a").corrupt(SEGMENT, at)));
        for _ in 0..2 {
            let broker = started(world).await;
            if !matches!(broker.log(0, &config).await.offline(), Some(StorageError::Corrupt { .. })) {
                return false;
            }
            broker.stop().await;
            world.crash("a");
        }
        true
    })
}

#[test]
fn damage_to_the_last_batch_is_no_unfinished_write() {
    assert!(notices_damage(CommitMode::Fsync) && notices_damage(CommitMode::Kafka));
    plant(Some(Mutant::ForgetsFlushedEnd));
    assert!(!notices_damage(CommitMode::Fsync));
}

#[test]
fn a_log_may_be_truncated_below_its_end_at_the_stop() {
    in_world(3, async |world| {
        let (broker, config) = (started(world).await, LogConfig::default());
        let log = broker.log(0, &config).await;
        for sequence in 0..5 {
            append_durably(&log, &idempotent(7, sequence, 1)).await;
        }
        stop(world, broker).await;
        let log = started(world).await.log(0, &config).await;
        assert_eq!(log.high_watermark(), Offset(5));
        assert!(append(&log, &idempotent(7, 2, 1)).unwrap().duplicate);
        log.truncate_to(Offset(2), CutCommitted::Allow).await.unwrap();
        world.crash("a");
        let log = started(world).await.log(0, &config).await;
        assert!(log.offline().is_none() && log.log_end_offset() == Offset(2), "{log:?}");
    });
}

#[test]
fn a_later_full_stop_leaves_a_directory_that_kafka_takes_as_clean() {
    in_world(4, async |world| {
        let (broker, config, disk) = (started(world).await, LogConfig::default(), world.disk("a"));
        let log = broker.log(0, &config).await;
        append_durably(&log, &batch(0, 1, 100, 1_000)).await;
        let size = log.size_bytes();
        stop(world, broker).await;
        assert_eq!(disk.read("/data/.kafka_cleanshutdown"), None);
        let broker = started(world).await;
        broker.log(0, &config).await;
        broker.stop().await;
        assert!(
            disk.read("/data/.kafka_cleanshutdown").is_some()
                && disk.read("/data/.millrace_quickstop").is_none()
        );
        assert_eq!(disk.read(SEGMENT).unwrap().len() as u64, size);
    });
}

#[test]
fn only_the_last_segment_has_padding() {
    in_world(5, async |world| {
        let (broker, config) =
            (started(world).await, LogConfig { segment_bytes: 20_000, ..LogConfig::default() });
        let log = broker.log(0, &config).await;
        for number in 0..15 {
            append_durably(&log, &batch(number, 1, 1_000, 1_000)).await;
        }
        let first_size = log.size_bytes();
        append(&log, &batch(15, 1, 10_000, 1_000)).unwrap();
        stop(world, broker).await;
        assert_eq!(world.disk("a").read(SEGMENT).unwrap().len() as u64, first_size);
    });
}

#[test]
fn a_log_that_an_older_version_has_deleted_can_be_created_again() {
    in_world(6, async |world| {
        let (broker, config, disk) = (started(world).await, LogConfig::default(), world.disk("a"));
        append_durably(&broker.log(0, &config).await, &batch(0, 1, 100, 1_000)).await;
        stop(world, broker).await;
        let flushed = disk.read("/data/flushed-offset-checkpoint").unwrap();
        let broker = started(world).await;
        broker.log(0, &config).await;
        broker.manager.delete_log(&tp(0)).await.unwrap();
        world.crash("a");
        disk.set_content("/data/flushed-offset-checkpoint", flushed);
        for _ in 0..2 {
            let log = started(world).await.log(0, &config).await;
            assert!(log.offline().is_none() && log.log_end_offset() == Offset(0), "{log:?}");
            world.crash("a");
        }
    });
}

#[test]
fn a_stop_counts_as_flushed_although_a_log_was_not_opened_since_the_last() {
    in_world(7, async |world| {
        let broker = started(world).await;
        append_durably(&broker.log(0, &LogConfig::default()).await, &batch(0, 1, 100, 1_000)).await;
        stop(world, broker).await;
        started(world).await.stop().await;
        world.crash("a");
        let dir = started(world).await.dir;
        assert!(dir.was_flushed() && !dir.was_clean());
    });
}
