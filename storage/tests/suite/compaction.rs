//! Proves that compaction changes nothing for who reads the newest values: power cuts behind every operation of a cleaning,
//! readers in its midst, restarts, what the journal still has of the segments, producers that go on. And that a log that was
//! never compacted still tells a gap for damage.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use model::{Offset, ProducerEpoch, ProducerId, RecordBatch, RecordBatchBuilder, Sequence};
use runtime::sim::{Latency, OpKind, SimEffects, SimWorld};
use runtime::{Clock, Disk, Effects};
use storage::{AppendError, CompactionConfig, Log, LogConfig, LogManagerOptions, StorageError};

use crate::support::{Broker, append, append_durably, append_now, pause, read_all, start};

const KEYS: u64 = 7;
const TIME: i64 = 1_000;

/// Until then all segments are sealed that are full.
const SEALED_MS: u64 = 5_000;

fn config() -> LogConfig {
    let compaction = CompactionConfig { dirty_ratio_min_ppm: 0, ..CompactionConfig::default() };
    LogConfig {
        segment_bytes: 1_700,
        segment_ms: u64::MAX,
        index_interval_bytes: 500,
        file_delete_delay_ms: 0,
        retention_ms: None,
        compact: true,
        compaction,
        ..LogConfig::default()
    }
}

fn options() -> LogManagerOptions {
    LogManagerOptions { journal_bytes: 128 << 10, ..LogManagerOptions::default() }
}

type SimLog = Rc<Log<SimEffects>>;
type Newest = BTreeMap<Vec<u8>, (i64, Vec<u8>)>;

/// Most keys come again and again, some never.
fn key(number: u64) -> String {
    if number.is_multiple_of(6) { format!("once-{number}") } else { format!("key-{}", number % KEYS) }
}

fn keyed(number: u64) -> RecordBatchBuilder {
    let (key, value) = (key(number), format!("{number:0>200}"));
    RecordBatchBuilder::new(Offset(0)).record(TIME, Some(key.as_bytes()), Some(value.as_bytes()))
}

async fn write(logs: &[SimLog], numbers: std::ops::Range<u64>) {
    for number in numbers {
        for log in logs {
            append(log, &keyed(number).build()).unwrap();
        }
        // Both are in one entry of the journal.
        for log in logs {
            log.flush().await.unwrap();
            log.update_high_watermark(log.durable_end());
        }
    }
}

/// The newest value of each key, as a consumer that begins at the start has it in the end; offsets rise on the way.
async fn newest(log: &SimLog) -> Newest {
    let (mut found, mut last) = (Newest::new(), -1);
    let mut visit = |batch: RecordBatch<'_>| {
        for record in batch.iter().map(Result::unwrap) {
            assert!(record.offset.0 > last, "{} behind {last}", record.offset);
            last = record.offset.0;
            found.insert(record.key.unwrap().to_vec(), (last, record.value.unwrap().to_vec()));
        }
    };
    for (_, batch) in read_from_start(log).await {
        visit(RecordBatch::parse(&batch).unwrap());
    }
    let mut replayed = Newest::new();
    let replay = log.replay(Offset(0), |batch| {
        for record in batch.iter().map(Result::unwrap) {
            let read = (record.offset.0, record.value.unwrap().to_vec());
            replayed.insert(record.key.unwrap().to_vec(), read);
        }
    });
    replay.await.unwrap();
    assert_eq!(replayed, found);
    found
}

/// Each batch with its first offset, which `read_all` takes out of it, put back.
async fn read_from_start(log: &SimLog) -> Vec<(i64, Bytes)> {
    let found = read_all(log, log.log_start_offset(), 700).await.unwrap();
    let placed = found.into_iter().map(|(base, batch)| {
        let mut batch = batch.to_vec();
        batch[..8].copy_from_slice(&base.to_be_bytes());
        (base, Bytes::from(batch))
    });
    placed.collect()
}

fn expected(numbers: u64) -> Newest {
    let all = (0..numbers).map(|number| {
        let offset = i64::try_from(number).unwrap();
        (key(number).into_bytes(), (offset, format!("{number:0>200}").into_bytes()))
    });
    all.collect()
}

/// Run `script` on a log with 60 records, most of them in sealed segments.
fn with_log<F: Future<Output = ()>>(script: impl FnOnce(SimEffects, Broker, SimLog) -> F) {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &config()).await;
        write(std::slice::from_ref(&log), 0..60).await;
        pause(&node, SEALED_MS).await;
        script(node.clone(), broker, log).await;
    });
    world.end();
}

#[test]
fn a_compacted_log_has_the_newest_values_at_their_offsets_now_and_behind_a_restart() {
    with_log(async |node, broker, log| {
        let (before, segments) = (log.size_bytes(), log.segment_count());
        assert!(segments > 4);
        assert!(log.compact().await.unwrap());
        log.check_invariants();
        assert!(log.size_bytes() < before * 2 / 3, "{} of {before}", log.size_bytes());
        assert_eq!(newest(&log).await, expected(60));
        assert!(!log.compact().await.unwrap(), "nothing is dirty");
        let found = log.offset_for_timestamp(TIME, Offset(60)).await.unwrap().unwrap();
        assert_eq!(found.offset.0, expected(60).values().map(|(offset, _)| *offset).min().unwrap());
        write(std::slice::from_ref(&log), 60..90).await;
        pause(&node, SEALED_MS).await;
        assert!(log.compact().await.unwrap());
        assert_eq!(newest(&log).await, expected(90));
        assert!(log.segment_count() < segments, "small segments have become one");
        let stats = broker.manager.stats();
        assert_eq!((stats.cleanings, stats.logs_uncleanable), (2, 0));
        broker.stop().await;
        let broker = start(node.clone(), options()).await.unwrap();
        // Whatever the topic's policy is by now.
        let log = broker.log(0, &LogConfig { compact: false, ..config() }).await;
        assert!(log.offline().is_none(), "{:?}", log.offline());
        assert_eq!(newest(&log).await, expected(90));
        assert_eq!(append_durably(&log, &keyed(90).build()).await.first_offset, Offset(90));
        let checkpoint = node.disk().read_file(Path::new("/data/cleaner-offset-checkpoint"), 1 << 10).await;
        let checkpoint = String::from_utf8(checkpoint.unwrap()).unwrap();
        assert!(checkpoint.starts_with("0\n2\ntopic 0 "), "{checkpoint}");
    });
}

#[test]
fn a_log_is_compacted_by_itself_once_enough_of_it_is_dirty() {
    with_log(async |node, broker, log| {
        pause(&node, 20_000).await;
        assert!(broker.manager.stats().cleanings > 0);
        assert_eq!(newest(&log).await, expected(60));
        let compaction = CompactionConfig { dirty_ratio_min_ppm: 990_000, ..CompactionConfig::default() };
        log.set_config(LogConfig { compaction, ..config() });
        let cleanings = broker.manager.stats().cleanings;
        write(std::slice::from_ref(&log), 60..64).await;
        pause(&node, 40_000).await;
        assert_eq!(broker.manager.stats().cleanings, cleanings, "little is dirty");
    });
}

#[test]
fn what_an_idle_log_ends_with_is_compacted_in_time() {
    with_log(async |node, _broker, log| {
        assert!(log.compact().await.unwrap() && !log.compact().await.unwrap());
        let before = log.size_bytes();
        log.set_config(LogConfig { segment_ms: 1_000, ..config() });
        // The last segment is closed first.
        let _ = log.compact().await.unwrap();
        pause(&node, SEALED_MS).await;
        assert!(log.compact().await.unwrap());
        assert!(log.size_bytes() < before);
        assert_eq!(newest(&log).await, expected(60));
    });
}

/// A reader, a replay and a look-up in the midst of old segments, at whatever moment they are replaced.
#[test]
fn who_reads_meanwhile_misses_nothing() {
    for after_us in (0..60_000).step_by(400) {
        let world = SimWorld::new(after_us);
        let node = world.node("a");
        world.block_on(async {
            // No file stays open for long.
            let options = LogManagerOptions { sealed_open_max: 1, read_cache_bytes: 0, ..options() };
            let broker = start(node.clone(), options).await.unwrap();
            let log = broker.log(0, &config()).await;
            write(std::slice::from_ref(&log), 0..60).await;
            pause(&node, SEALED_MS).await;
            let read = async {
                use runtime::Clock;
                let clock = node.clock();
                clock.sleep_until(clock.now() + Duration::from_micros(after_us)).await;
                assert_eq!(newest(&log).await, expected(60), "{after_us}");
                let found = log.offset_for_timestamp(TIME, Offset(60)).await.unwrap();
                assert!(found.is_some(), "{after_us}");
                assert!(log.max_timestamp_offset().await.unwrap().is_some(), "{after_us}");
            };
            let (compacted, ()) = join(log.compact(), read).await;
            assert!(compacted.unwrap());
            assert_eq!(broker.manager.stats().reads_corrupt, 0, "{after_us}");
        });
        world.end();
    }
}

/// Two logs, whose small appends share entries of the journal; one is compacted twice.
async fn live(node: &SimEffects) {
    let broker = start(node.clone(), options()).await.unwrap();
    let logs =
        [broker.log(0, &config()).await, broker.log(1, &LogConfig { compact: false, ..config() }).await];
    for numbers in [0..28, 28..40] {
        write(&logs, numbers).await;
        pause(node, SEALED_MS).await;
        logs[0].compact().await.unwrap();
    }
    write(&logs, 40..43).await;
}

/// Whatever was done, the newest values are there, and the other log has everything.
async fn verify(node: &SimEffects, what: &str) {
    let broker = start(node.clone(), options()).await.unwrap();
    let logs =
        [broker.log(0, &config()).await, broker.log(1, &LogConfig { compact: false, ..config() }).await];
    for log in &logs {
        assert!(log.offline().is_none(), "{what}: {:?}", log.offline());
        log.check_invariants();
    }
    let numbers = u64::try_from(logs[0].log_end_offset().0).unwrap();
    assert_eq!(newest(&logs[0]).await, expected(numbers), "{what}");
    let beside = read_all(&logs[1], Offset(0), 1 << 20).await.unwrap();
    assert_eq!(i64::try_from(beside.len()).unwrap(), logs[1].log_end_offset().0, "{what}");
    assert!(logs[1].log_end_offset().0.abs_diff(logs[0].log_end_offset().0) <= 1, "{what}");
}

/// Cut the power behind every operation from the first cleaning on, and once more in the recovery; some are kills.
fn sweep(seed: u64) {
    let first = {
        let world = SimWorld::new(seed);
        let node = world.node("a");
        world.block_on(async {
            let broker = start(node.clone(), options()).await.unwrap();
            let logs = [broker.log(0, &config()).await, broker.log(1, &config()).await];
            write(&logs, 0..28).await;
            assert!(broker.manager.stats().journal_entries > 10);
        });
        world.disk("a").changes(OpKind::Any)
    };
    let mut recovery_at = 0;
    for at in first.. {
        let world = SimWorld::new(seed);
        let node = world.node("a");
        world.disk("a").crash_at(OpKind::Any, at);
        let whole = world.run_on(&node, live(&node)).is_some();
        if world.is_up("a") {
            if at % 2 == 0 { world.crash("a") } else { world.kill("a") }
        }
        recovery_at += 1;
        let what = format!("seed {seed}, power cut at {at}");
        let node = world.node("a");
        world.disk("a").crash_at(OpKind::Any, recovery_at);
        if world.run_on(&node, verify(&node, &what)).is_some() {
            recovery_at = 0;
            world.kill("a");
        }
        let node = world.node("a");
        world.block_on(verify(&node, &format!("{what}, then at {recovery_at}")));
        world.end();
        if whole {
            assert!(at > first + 60, "{at} operations");
            break;
        }
    }
}

#[test]
fn a_power_cut_behind_every_operation_of_a_cleaning_costs_no_newest_value() {
    (0..2).for_each(sweep);
}

#[cfg(feature = "mutants")]
#[test]
fn every_step_of_a_replacement_is_needed() {
    use storage::Mutant;
    for mutant in [Mutant::EndsNoSegments, Mutant::DropsReplacedFirst, Mutant::SyncsNoSegment] {
        storage::plant(Some(mutant));
        let caught = (0..2).any(|seed| std::panic::catch_unwind(|| sweep(seed)).is_err());
        storage::plant(None);
        assert!(caught, "{mutant:?} was not caught");
    }
}

/// The last batch of a producer is outdated; all that knows of it is what compaction has left.
#[test]
fn a_producer_goes_on_with_its_sequence_though_all_its_records_are_gone() {
    let sent = |number: u64, sequence: i32| {
        keyed(number).producer(ProducerId(4), ProducerEpoch(0), Sequence(sequence)).build()
    };
    with_log(async |node, broker, log| {
        append_durably(&log, &sent(60, 0)).await;
        append_durably(&log, &sent(61, 1)).await;
        write(std::slice::from_ref(&log), 62..120).await;
        pause(&node, SEALED_MS).await;
        assert!(log.compact().await.unwrap());
        broker.stop().await;
        let dir = Path::new("/data/topic-0");
        for entry in node.disk().list_dir(dir).await.unwrap() {
            if entry.name.ends_with(".snapshot") || entry.name.ends_with(".batches") {
                node.disk().remove_file(&dir.join(entry.name)).await.unwrap();
            }
        }
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &config()).await;
        let again = append(&log, &sent(61, 1)).unwrap();
        assert!(again.duplicate && again.first_offset == Offset(61));
        assert!(matches!(append(&log, &sent(62, 3)), Err(AppendError::OutOfOrderSequence { .. })));
        assert!(!append(&log, &sent(62, 2)).unwrap().duplicate);
    });
}

#[test]
fn a_damaged_log_is_left_alone_and_others_are_compacted() {
    with_log(async |node, broker, log| {
        let other = broker.log(1, &config()).await;
        write(std::slice::from_ref(&other), 0..60).await;
        let first = Path::new("/data/topic-0/00000000000000000000.log");
        let mut content = node.disk().read_file(first, 1 << 20).await.unwrap();
        content[700] ^= 1;
        node.disk().write_file(first, content).await.unwrap();
        let damaged = log.compact().await;
        // The file that is open is the good one.
        assert!(damaged.is_ok(), "{damaged:?}");
        drop((log, other));
        broker.stop().await;
        let broker = start(node.clone(), options()).await.unwrap();
        let logs = [broker.log(0, &config()).await, broker.log(1, &config()).await];
        write(&logs, 60..100).await;
        pause(&node, 40_000).await;
        assert_eq!(newest(&logs[1]).await, expected(100));
    });
}

#[test]
fn a_log_that_was_never_compacted_takes_a_gap_for_damage() {
    for compacted in [false, true] {
        let world = SimWorld::new(1);
        let node = world.node("a");
        let plain = LogConfig { compact: false, ..config() };
        world.block_on(async {
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &config()).await;
            write(std::slice::from_ref(&log), 0..60).await;
            pause(&node, SEALED_MS).await;
            if compacted {
                assert!(log.compact().await.unwrap());
            }
            broker.stop().await;
            if !compacted {
                let dir = Path::new("/data/topic-0");
                let all = node.disk().list_dir(dir).await.unwrap();
                let mut logs = all.iter().filter(|entry| entry.name.ends_with(".log"));
                node.disk().remove_file(&dir.join(&logs.nth(2).unwrap().name)).await.unwrap();
            }
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &plain).await;
            let read = read_all(&log, Offset(0), 700).await;
            let replayed = log.replay(Offset(0), |_| ()).await;
            assert_eq!((read.is_ok(), replayed.is_ok()), (compacted, compacted), "{read:?} {replayed:?}");
        });
        world.end();
    }
}

#[test]
fn what_is_young_or_may_be_undone_is_not_compacted() {
    with_log(async |node, _broker, log| {
        let now = {
            use runtime::Clock;
            node.clock().unix_ms()
        };
        let lag_min_ms = u64::try_from(now - TIME).unwrap() + 10_000;
        let with = |compaction| LogConfig { compaction, ..config() };
        log.set_config(with(CompactionConfig { lag_min_ms, ..config().compaction }));
        assert!(!log.compact().await.unwrap());
        pause(&node, 10_000).await;
        assert!(log.compact().await.unwrap());
        // Little is dirty, but it has waited for long.
        write(std::slice::from_ref(&log), 60..72).await;
        pause(&node, SEALED_MS).await;
        let lazy = CompactionConfig { dirty_ratio_min_ppm: 1_000_000, ..CompactionConfig::default() };
        log.set_config(with(lazy.clone()));
        assert!(!log.compact().await.unwrap());
        log.set_config(with(CompactionConfig { lag_max_ms: Some(1), ..lazy }));
        assert!(log.compact().await.unwrap());
        assert_eq!(newest(&log).await, expected(72));
    });
}

#[test]
fn records_without_timestamps_wait_for_the_compaction_lag() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        let compaction = CompactionConfig { lag_min_ms: 2 * SEALED_MS, ..config().compaction };
        let log = broker.log(0, &LogConfig { compaction, ..config() }).await;
        for _ in 0..20 {
            let batch = RecordBatchBuilder::new(Offset(0)).record(-1, Some(b"key"), Some(&[0; 200]));
            append_now(&node, &log, &batch.build()).await;
        }
        pause(&node, SEALED_MS).await;
        let size = log.size_bytes();
        log.compact().await.unwrap();
        assert_eq!(log.size_bytes(), size);
        pause(&node, 2 * SEALED_MS).await;
        log.compact().await.unwrap();
        assert!(log.size_bytes() < size);
    });
    world.end();
}

#[test]
fn a_follower_takes_gaps_once_it_was_told_of_them() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        let plain = LogConfig { compact: false, ..config() };
        let log = broker.log(0, &plain).await;
        let mut behind_gap = keyed(1).build().to_vec();
        behind_gap[..8].copy_from_slice(&9_i64.to_be_bytes());
        let appended = log.append_as_follower(&behind_gap, model::LeaderEpoch(0), TIME);
        assert!(matches!(appended, Err(AppendError::UnexpectedOffset { .. })), "{appended:?}");
        log.allow_gaps().await.unwrap();
        assert_eq!(log.append_as_follower(&behind_gap, model::LeaderEpoch(0), TIME).unwrap(), Offset(10));
        log.flush().await.unwrap();
    });
    world.crash("a");
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &LogConfig { compact: false, ..config() }).await;
        let offline: Option<StorageError> = log.offline();
        assert!(offline.is_none(), "{offline:?}");
        assert_eq!(log.log_end_offset(), Offset(10));
    });
    world.end();
}

#[test]
fn a_tombstone_outlasts_its_time_while_a_copy_is_behind() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (node, mut config) = (world.node("a"), config());
        config.compaction.delete_retention_ms = 1;
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &config).await;
        append(&log, &RecordBatchBuilder::new(Offset(0)).record(TIME, Some(b"gone"), None).build()).unwrap();
        for hold in [Some(log.hold_tombstones()), None] {
            for _ in 0..3 {
                write(std::slice::from_ref(&log), 0..20).await;
                pause(&node, SEALED_MS).await;
                log.compact().await.unwrap();
            }
            let first = read_from_start(&log).await.remove(0).1;
            let is_there = RecordBatch::parse(&first).unwrap().iter().any(|it| it.unwrap().value.is_none());
            assert_eq!(is_there, hold.is_some());
        }
    });
}

#[test]
fn segments_that_a_start_scans_again_do_not_set_back_where_the_log_was_closed() {
    let world = SimWorld::new(1);
    world.block_on(async {
        for life in 0..3 {
            let node = world.node("broker");
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &config()).await;
            if life == 0 {
                (0..20).for_each(|number| drop(append(&log, &keyed(number).build())));
            }
            assert_eq!((log.offline().is_none(), log.log_end_offset()), (true, Offset(20)));
            broker.stop().await;
            let dir = log.log_dir().path().join(log.topic_partition().to_string());
            node.disk().remove_file(&dir.join("00000000000000000000.index")).await.unwrap();
        }
    });
}

/// Segments of 100 KB with three keys, behind three records that stay.
async fn bulky(node: &SimEffects, options: LogManagerOptions, config: LogConfig) -> (Broker, SimLog) {
    let broker = start(node.clone(), options).await.unwrap();
    let log = broker.log(0, &LogConfig { segment_bytes: 100_000, ..config }).await;
    for number in 0..100 {
        append_bulky(&log, number).await;
    }
    pause(node, SEALED_MS).await;
    (broker, log)
}

async fn append_bulky(log: &SimLog, number: u8) {
    let batch = RecordBatchBuilder::new(Offset(0)).record(
        TIME,
        Some(&[if number < 3 { 100 + number } else { number % 3 }]),
        Some(&[number; 9_000]),
    );
    append_durably(log, &batch.build()).await;
}

#[test]
fn a_cleaning_needs_room_for_what_stays_and_is_not_tried_again_and_again_without_it() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let reserve = 1 << 30;
        let (broker, log) =
            bulky(&node, LogManagerOptions { disk_reserve_bytes: reserve, ..options() }, config()).await;
        let leave = async |room: u64| {
            let space = node.disk().space(Path::new("/data")).await.unwrap();
            world.disk("a").set_capacity(Some(space.total - space.available + reserve + room));
            pause(&node, 60_000).await;
            broker.manager.stats()
        };
        let short = leave(10_000).await;
        assert_eq!(short.cleanings, 0);
        assert!(
            (log.size_bytes() / 2..2 * log.size_bytes()).contains(&short.cleaner_read_bytes),
            "{short:?}"
        );
        assert_eq!(leave(50_000).await.cleanings, 1, "with less room than a segment has");
    });
    world.end();
}

#[test]
fn a_cleaning_slows_down_while_the_shard_takes_appends() {
    let rates = [false, true].map(|is_appending| {
        let world = SimWorld::new(1);
        let node = world.node("a");
        let quick = Latency { min: Duration::ZERO, max: Duration::from_micros(100) };
        world.disk("a").set_latency(quick);
        world.set_compute_time(quick);
        let rate = world.block_on(async {
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &LogConfig { segment_bytes: 4 << 20, ..config() }).await;
            let other = broker.log(1, &LogConfig::default()).await;
            let record = RecordBatchBuilder::new(Offset(0)).record(TIME, Some(b"key"), Some(&[7; 100_000]));
            let record = record.build();
            for _ in 0..180 {
                append_durably(&log, &record).await;
            }
            pause(&node, SEALED_MS).await;
            let (began, mut cleaning) = (node.clock().now(), std::pin::pin!(log.compact()));
            loop {
                if is_appending {
                    append(&other, &keyed(0).build()).unwrap();
                }
                let soon = node.clock().now() + Duration::from_millis(1);
                if let Some(cleaned) = node.clock().finish_by(soon, cleaning.as_mut()).await {
                    assert!(cleaned.unwrap());
                    let read = broker.manager.stats().cleaner_read_bytes;
                    assert!(read > 8_000_000, "{read}");
                    return u128::from(read) / node.clock().now().since(began).as_micros();
                }
            }
        });
        world.end();
        rate
    });
    // In MB for each simulated second. Every cleaning begins slowly.
    assert!(rates[0] > 120 && (64..80).contains(&rates[1]), "{rates:?}");
}

#[test]
fn superseded_records_are_read_only_once() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &LogConfig { segment_bytes: 8 << 20, ..config() }).await;
        for number in 0..=u8::MAX {
            let key = [u8::from(number == 100)];
            let record =
                RecordBatchBuilder::new(Offset(0)).record(TIME, Some(&key), Some(&vec![number; 100_000]));
            append_durably(&log, &record.build()).await;
        }
        pause(&node, SEALED_MS).await;
        let before = newest(&log).await;
        assert!(log.compact().await.unwrap());
        let dirty = 100_000 * u64::try_from(log.first_dirty_offset().0).unwrap();
        let read = broker.manager.stats().cleaner_read_bytes;
        assert!((dirty..dirty + (4 << 20)).contains(&read), "{read} of {dirty}");
        assert!(log.size_bytes() < 2_000_000, "{}", log.size_bytes());
        assert_eq!(newest(&log).await, before);
    });
    world.end();
}

#[test]
fn retention_starves_no_cleaning_that_takes_longer_than_a_segment_lives() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let mut options = LogManagerOptions { retention_check_ms: 100, ..options() };
        (options.cleaner.io_bytes_per_s, options.cleaner.check_ms) = (100_000, 100);
        let config = LogConfig { delete_retention: true, retention_bytes: Some(500_000), ..config() };
        let (broker, log) = bulky(&node, options, config).await;
        let before = broker.manager.stats().cleanings;
        for number in 0..=u8::MAX {
            append_bulky(&log, number).await;
            pause(&node, 200).await;
        }
        assert!(broker.manager.stats().cleanings > before);
    });
    world.end();
}
