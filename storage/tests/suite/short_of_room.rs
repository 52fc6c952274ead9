//! Proves that retention runs when it is needed: room is short, its settings have changed, records were deleted.

use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::sim::{Fault, FaultKind, OpKind, SimEffects, SimWorld};
use runtime::{Clock, Effects};
use storage::{AppendError, Log, LogConfig, LogManagerOptions};

use crate::support::{Broker, append, append_durably, batch, idempotent, pause, start};

const SEGMENTS: usize = 6;

/// Retention's own turn never comes.
fn options() -> LogManagerOptions {
    LogManagerOptions {
        retention_check_ms: 1 << 40,
        disk_reserve_bytes: 1 << 20,
        ..LogManagerOptions::default()
    }
}

fn config() -> LogConfig {
    // A minute until the files of a deleted segment go.
    LogConfig { segment_bytes: 512 << 10, retention_ms: None, ..LogConfig::default() }
}

/// A log of some sealed segments.
async fn fill(node: &SimEffects) -> (Broker, Rc<Log<SimEffects>>) {
    let broker = start(node.clone(), options()).await.unwrap();
    let log = broker.log(0, &config()).await;
    let mut number = 0;
    while log.segment_count() < SEGMENTS {
        append_durably(&log, &batch(number, 1, 100_000, 1_000)).await;
        number += 1;
    }
    // Sealed and checkpointed.
    pause(node, 5_000).await;
    (broker, log)
}

fn used(world: &SimWorld) -> u64 {
    let disk = world.disk("a");
    disk.files().iter().filter_map(|file| disk.read(file)).map(|content| content.len() as u64).sum()
}

#[test]
fn retention_runs_when_room_gets_short_and_gives_it_back_at_once() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let (broker, log) = fill(&node).await;
        // As if all of them had expired meanwhile: what was set before is not looked at in time.
        log.set_config(LogConfig { retention_bytes: Some(10 << 20), ..config() });
        pause(&node, 1_000).await;
        assert_eq!(log.segment_count(), SEGMENTS);
        log.set_config(LogConfig { retention_bytes: Some(10 << 20), ..config() });
        for number in 0..90 {
            append_durably(&log, &batch(number, 1, 100_000, 1_000)).await;
        }
        pause(&node, 5_000).await;
        assert_eq!(log.log_start_offset(), Offset(0), "its turn has not come");
        world.disk("a").set_capacity(Some(used(&world) + (1 << 20)));
        pause(&node, 5_000).await;
        assert!(log.log_start_offset() > Offset(0));
        assert!(!broker.manager.stats().disk_full, "the files are gone, and so is the shortage");
        append_durably(&log, &batch(1, 1, 1_000, 1_000)).await;
    });
    world.end();
}

#[test]
fn a_short_disk_says_so_in_the_counters_and_refuses_appends() {
    let world = SimWorld::new(2);
    let node = world.node("a");
    world.block_on(async {
        let (broker, log) = fill(&node).await;
        world.disk("a").set_capacity(Some(used(&world) + (1 << 19)));
        pause(&node, 3_000).await;
        let stats = broker.manager.stats();
        assert!(stats.disk_full && stats.disk_available_bytes < stats.disk_reserve_bytes, "{stats:?}");
        assert!(append(&log, &batch(1, 1, 1_000, 1_000)).is_err());
        // The way out: less is kept.
        log.set_config(LogConfig { retention_bytes: Some(0), ..config() });
        pause(&node, 5_000).await;
        assert!(!broker.manager.stats().disk_full);
        append_durably(&log, &batch(1, 1, 1_000, 1_000)).await;
    });
    world.end();
}

#[test]
fn retention_runs_when_its_settings_change_and_behind_a_deletion_of_records() {
    let world = SimWorld::new(3);
    let node = world.node("a");
    world.block_on(async {
        let (_broker, log) = fill(&node).await;
        log.advance_log_start(Offset(11)).await.unwrap();
        pause(&node, 1_000).await;
        let left = log.segment_count();
        assert!(left < SEGMENTS && log.log_start_offset() == Offset(11), "{log:?}");
        log.set_config(LogConfig { retention_bytes: Some(1), ..config() });
        pause(&node, 1_000).await;
        assert!(log.segment_count() < left);
        log.check_invariants();
    });
    world.end();
}

#[test]
fn logs_at_rest_give_back_what_was_prewritten_though_a_full_disk_takes_no_checkpoint() {
    const LOGS: i32 = 300;
    let world = SimWorld::new(4);
    let node = world.node("a");
    world.block_on(async {
        let options = LogManagerOptions { disk_reserve_bytes: 8 << 20, ..options() };
        let broker = start(node.clone(), options).await.unwrap();
        let mut logs = Vec::new();
        for partition in 0..LOGS {
            let log = broker.log(partition, &config()).await;
            for number in 0..10 {
                append_durably(&log, &batch(number, 1, 100, 1_000)).await;
            }
            logs.push(log);
        }
        // The last records are in the journal alone.
        for _ in 0..20 {
            for log in &logs {
                append(log, &batch(1, 1, 100, 1_000)).unwrap();
            }
            for log in &logs {
                log.flush().await.unwrap();
            }
        }
        assert!(broker.manager.stats().journal_entries > 0);
        world.disk("a").set_capacity(Some(used(&world)));
        pause(&node, 6_000).await;
        let stats = broker.manager.stats();
        assert!(!stats.disk_full, "{} bytes are free", stats.disk_available_bytes);
    });
    world.end();
}

/// Twenty batches of 100 kB in one active segment, a second apart and up to the present, on a disk that is then below its reserve.
async fn fill_one_segment(world: &SimWorld, node: &SimEffects) -> (Broker, Rc<Log<SimEffects>>, LogConfig) {
    let config = LogConfig { retention_ms: None, timestamp_after_max_ms: i64::MAX, ..LogConfig::default() };
    let broker = start(node.clone(), options()).await.unwrap();
    let log = broker.log(0, &config).await;
    for number in 0..20 {
        append_durably(&log, &batch(number, 1, 100_000, node.clock().unix_ms())).await;
        pause(node, 1_000).await;
    }
    pause(node, 3_000).await;
    world.disk("a").set_capacity(Some(used(world) + 1_000_000));
    pause(node, 2_000).await;
    assert!(broker.manager.stats().disk_full && log.segment_count() == 1);
    (broker, log, config)
}

#[test]
fn the_start_of_the_only_segment_is_freed_and_the_rest_survives_a_power_cut() {
    for (way, starts) in [("bytes", 14..=16), ("time", 15..=17), ("records", 17..=17), ("all", 20..=20)] {
        let world = SimWorld::new(5);
        world.block_on(async {
            let node = world.node("a");
            let (broker, log, config) = fill_one_segment(&world, &node).await;
            match way {
                "bytes" => log.set_config(LogConfig { retention_bytes: Some(400_000), ..config.clone() }),
                "time" => log.set_config(LogConfig { retention_ms: Some(9_500), ..config.clone() }),
                "records" => drop(log.advance_log_start(Offset(17)).await.unwrap()),
                _ => drop(log.advance_log_start(Offset(20)).await.unwrap()),
            }
            pause(&node, 3_000).await;
            let first = log.log_start_offset();
            assert!(starts.contains(&first.0) && !broker.manager.stats().disk_full, "{way}: {first}");
            append_durably(&log, &batch(1, 1, 1_000, 1_000)).await;
            log.check_invariants();
            world.crash("a");
            drop((broker, log));
            let broker = start(world.node("a"), options()).await.unwrap();
            let log = broker.log(0, &config).await;
            let mut offsets = Vec::new();
            log.replay(first, |batch| offsets.push(batch.base_offset().0)).await.unwrap();
            assert_eq!(offsets, Vec::from_iter(first.0..=20), "{way}");
        });
        world.end();
    }
}

#[test]
fn a_power_cut_while_the_start_of_a_segment_is_freed_loses_no_producer() {
    // No background checkpoint moves the recovery point.
    let options = || LogManagerOptions {
        idle_ms: 3_600_000,
        checkpoint_ms: 3_600_000,
        producer_id_expiration_ms: u64::MAX,
        ..options()
    };
    let config = LogConfig { retention_ms: None, ..LogConfig::default() };
    for at in 1.. {
        let world = SimWorld::new(at);
        let (node, disk) = (world.node("a"), world.disk("a"));
        let running = world.block_on(async {
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &config).await;
            // Once its batch is deleted, only the snapshot at offset 1 has this producer.
            append_durably(&log, &idempotent(1, 0, 1)).await;
            log.set_config(LogConfig { retention_bytes: Some(0), ..config.clone() });
            log.apply_retention().await.unwrap();
            log.set_config(config.clone());
            pause(&node, 1_000).await;
            assert_eq!(log.log_start_offset(), Offset(1));
            for number in 0..20 {
                append_durably(&log, &batch(number, 1, 100_000, 1_000)).await;
            }
            disk.set_capacity(Some(used(&world) + 1_000_000));
            pause(&node, 2_000).await;
            log.advance_log_start(Offset(18)).await.unwrap();
            (broker, log)
        });
        disk.crash_at(OpKind::Any, at);
        world.run_for(Duration::from_secs(3));
        let is_whole = world.is_up("a");
        if is_whole {
            assert!(disk.read("/data/topic-0/00000000000000000001.snapshot").is_none(), "nothing was freed");
            world.crash("a");
        }
        drop(running);
        disk.set_capacity(None);
        world.block_on(async {
            let broker = start(world.node("a"), options()).await.unwrap();
            let log = broker.log(0, &config).await;
            let gap = append(&log, &idempotent(1, 5, 1));
            assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { .. })), "cut at {at}: {gap:?}");
        });
        world.end();
        if is_whole {
            break;
        }
    }
}

#[test]
fn a_segment_stays_whole_if_its_rest_does_not_fit() {
    let world = SimWorld::new(6);
    world.block_on(async {
        let node = world.node("a");
        let (_broker, log, config) = fill_one_segment(&world, &node).await;
        log.set_config(LogConfig { retention_bytes: Some(1_400_000), ..config });
        pause(&node, 3_000).await;
        assert_eq!((log.log_start_offset(), log.segment_count()), (Offset(0), 1));
    });
    world.end();
}

#[test]
fn a_small_write_that_found_no_space_is_repeated_within_the_reserve() {
    let world = SimWorld::new(7);
    world.block_on(async {
        let node = world.node("a");
        let options = LogManagerOptions { disk_reserve_bytes: 64 << 20, ..options() };
        let broker = start(node.clone(), options).await.unwrap();
        let log = broker.log(0, &config()).await;
        world.disk("a").set_capacity(Some(used(&world)));
        append(&log, &batch(1, 1, 10_000, 1_000)).unwrap();
        pause(&node, 2_000).await;
        assert_eq!(log.durable_end(), Offset(0));
        world.disk("a").set_capacity(Some(used(&world) + (4 << 20)));
        pause(&node, 2_000).await;
        assert!(log.durable_end() == Offset(1) && broker.manager.stats().disk_full);
    });
    world.end();
}

#[test]
fn appends_that_outrun_a_slow_disk_leave_its_reserve() {
    let world = SimWorld::new(3);
    let node = world.node("a");
    world.disk("a").set_capacity(Some(24 << 20));
    world.block_on(async {
        let options = LogManagerOptions { disk_reserve_bytes: 16 << 20, ..options() };
        let broker = start(node.clone(), options).await.unwrap();
        let log = broker.log(0, &LogConfig::default()).await;
        world
            .disk("a")
            .inject(Fault::new(OpKind::Write, FaultKind::Slow(Duration::from_millis(200))).after(0, 1_000));
        let (records, mut appended) = (batch(1, 1, 100_000, 1_000), 0);
        loop {
            broker.manager.admitted(records.len()).await;
            match append(&log, &records) {
                Err(AppendError::DiskFull { .. }) => break,
                other => other.unwrap(),
            };
            appended += records.len();
            assert!(appended < 11 << 20, "8 MiB were free above the reserve");
            pause(&node, 1).await;
        }
        assert!(appended > 6 << 20, "only {appended} bytes were accepted");
        log.flush().await.unwrap();
    });
    world.end();
}
