//! What the broker believes of a batch's time is what its records say, whatever their header says, and it is the same
//! live, after a restart, after a kill and when the indexes are built again.

use std::path::Path;
use std::rc::Rc;

use model::{LeaderEpoch, Offset, RecordBatchBuilder};
use model::{ProducerEpoch, ProducerId, RecordBatch, Sequence, TimestampType};
use runtime::sim::{SimEffects, SimWorld};
use runtime::{Clock, Disk, Effects};
use storage::{AppendOrigin, Log, LogConfig, LogManagerOptions};

use crate::support::{append, append_durably, append_now, batch, pause, start};

const T: i64 = 1_000_000;

/// Two records, a second apart, under a header that claims this to be the largest timestamp.
fn lying(claim: i64) -> Vec<u8> {
    let honest = RecordBatchBuilder::new(Offset(0)).record(T, None, Some(b"a")).record(T + 1_000, None, None);
    let mut bytes = honest.build().to_vec();
    bytes[35..43].copy_from_slice(&claim.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[RecordBatch::CRC_START..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// How the log comes back.
#[derive(Debug, Clone, Copy)]
enum Life {
    Kept,
    Stopped,
    Killed,
    WithoutIndexes,
}

async fn check(log: &Rc<Log<SimEffects>>, what: (i64, Life)) {
    let end = log.log_end_offset();
    for (timestamp, expect) in [(T, Some(0)), (T + 1, Some(1)), (T + 1_000, Some(1)), (T + 1_001, None)] {
        let found = log.offset_for_timestamp(timestamp, end).await.unwrap();
        assert_eq!(found.map(|found| found.offset.0), expect, "{timestamp}, {what:?}");
    }
    let largest = log.max_timestamp_offset().await.unwrap().unwrap();
    assert_eq!((largest.offset, largest.timestamp), (Offset(1), T + 1_000), "{what:?}");
}

#[test]
fn a_header_that_lies_about_its_time_misleads_nobody() {
    for claim in [T, -1, T - 5_000, T + 3_600_000] {
        for life in [Life::Kept, Life::Stopped, Life::Killed, Life::WithoutIndexes] {
            let world = SimWorld::new(3);
            let config = LogConfig { segment_bytes: 500, ..LogConfig::default() };
            world.block_on({
                let (node, config) = (world.node("a"), config.clone());
                async move {
                    let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
                    let log = broker.log(0, &config).await;
                    append_durably(&log, &lying(claim)).await;
                    // Older ones behind it, of which the first closes the segment.
                    append_durably(&log, &batch(0, 1, 400, T - 60_000)).await;
                    append_durably(&log, &batch(1, 1, 400, T - 50_000)).await;
                    pause(&node, 60_000).await;
                    match life {
                        Life::Kept => check(&log, (claim, life)).await,
                        Life::Killed => {}
                        Life::Stopped | Life::WithoutIndexes => broker.stop().await,
                    }
                    if matches!(life, Life::WithoutIndexes) {
                        for file in ["00000000000000000000.index", "00000000000000000000.timeindex"] {
                            node.disk().remove_file(&Path::new("/data/topic-0").join(file)).await.unwrap();
                        }
                    }
                }
            });
            world.kill("a");
            let node = world.node("a");
            world.block_on(async move {
                let broker = start(node, LogManagerOptions::default()).await.unwrap();
                check(&broker.log(0, &config).await, (claim, life)).await;
            });
            world.end();
        }
    }
}

#[test]
fn the_largest_timestamp_is_that_of_a_record_that_is_not_deleted() {
    const TIMES: [i64; 12] = [1, 9, 2, 7, 8, 3, 7, 7, 0, 4, 5, 1];
    for (per_batch, segment_bytes) in [(1, 1 << 20), (1, 250), (3, 1 << 20), (4, 250), (12, 1 << 20)] {
        let world = SimWorld::new(5);
        let node = world.node("a");
        world.block_on(async move {
            let broker = start(node, LogManagerOptions::default()).await.unwrap();
            let config = LogConfig { segment_bytes, retention_ms: None, ..LogConfig::default() };
            let log = broker.log(0, &config).await;
            for times in TIMES.chunks(per_batch) {
                let empty = RecordBatchBuilder::new(Offset(0));
                let records = times.iter().fold(empty, |records, time| records.record(T + time, None, None));
                append_durably(&log, &records.build()).await;
            }
            for log_start in 0..=12 {
                log.advance_log_start(Offset(log_start)).await.unwrap();
                let kept = (0..).zip(TIMES).filter(|(offset, _)| *offset >= log_start);
                let expected = kept.min_by_key(|(_, time)| -time);
                let found = log.max_timestamp_offset().await.unwrap();
                let found = found.map(|it| (it.offset.0, it.timestamp - T));
                assert_eq!(found, expected, "from {log_start}, {per_batch} in a batch");
            }
        });
    }
}

#[test]
fn retention_goes_by_the_records() {
    let hour = 3_600_000;
    for (claim, shift, kept) in [(T, hour, true), (T + 9 * hour, 0, false)] {
        let world = SimWorld::new(4);
        let node = world.node("a");
        world.block_on(async move {
            let now = node.clock().unix_ms();
            let options = LogManagerOptions { retention_check_ms: 1_000, ..LogManagerOptions::default() };
            let broker = start(node.clone(), options).await.unwrap();
            let config = LogConfig {
                segment_bytes: 500,
                retention_ms: Some(u64::try_from(hour).unwrap()),
                timestamp_after_max_ms: i64::MAX,
                ..LogConfig::default()
            };
            let log = broker.log(0, &config).await;
            // Two hours old, and the second record newer by `shift + hour`.
            let start = now - 2 * hour;
            let honest = RecordBatchBuilder::new(Offset(0)).record(start, None, None).record(
                start + shift + hour / 2,
                None,
                None,
            );
            let mut bytes = honest.build().to_vec();
            bytes[35..43].copy_from_slice(&(start + claim - T).to_be_bytes());
            let crc = crc32c::crc32c(&bytes[RecordBatch::CRC_START..]);
            bytes[17..21].copy_from_slice(&crc.to_be_bytes());
            append_durably(&log, &bytes).await;
            append_durably(&log, &batch(0, 1, 400, now)).await;
            append_durably(&log, &batch(1, 1, 400, now)).await;
            pause(&node, 10_000).await;
            assert_eq!(log.log_start_offset() == Offset(0), kept, "the header claims {claim}");
        });
        world.end();
    }
}

#[test]
fn records_without_timestamps_age_from_the_last_append_or_the_start() {
    let options = || LogManagerOptions { retention_check_ms: 1_000, ..LogManagerOptions::default() };
    // The larger size keeps all batches in the active segment.
    for (timestamp, segment_bytes, restarts) in [(-1, 1 << 20, false), (-1, 500, true), (0, 1 << 20, false)] {
        let world = SimWorld::new(6);
        let config = LogConfig { segment_bytes, retention_ms: Some(60_000), ..LogConfig::default() };
        world.block_on(async {
            let mut broker = start(world.node("a"), options()).await.unwrap();
            let mut log = broker.log(0, &config).await;
            for number in 0..3 {
                append_now(&broker.effects, &log, &batch(number, 1, 400, timestamp)).await;
                pause(&broker.effects, if restarts { 0 } else { 25_000 }).await;
            }
            if restarts {
                drop(log);
                broker.stop().await;
                world.kill("a");
                broker = start(world.node("a"), options()).await.unwrap();
                log = broker.log(0, &config).await;
            }
            pause(&broker.effects, 30_000).await;
            assert_eq!(log.log_start_offset(), Offset(0), "{timestamp}, restarts: {restarts}");
            pause(&broker.effects, 40_000).await;
            assert_eq!(log.log_start_offset(), Offset(3), "{timestamp}, restarts: {restarts}");
        });
        world.end();
    }
}

/// A retention that read all batches would meet a damaged one, and keep what it cannot date.
#[test]
fn a_time_index_that_is_true_is_believed_without_a_look_at_each_batch() {
    let world = SimWorld::new(6);
    let options = LogManagerOptions { retention_check_ms: 1_000, ..LogManagerOptions::default() };
    for life in 0..2 {
        let node = world.node("a");
        world.block_on(async {
            let broker = start(node.clone(), options.clone()).await.unwrap();
            let retention_ms = (life == 1).then_some(60_000);
            let log = broker.log(0, &LogConfig { retention_ms, ..LogConfig::default() }).await;
            if life == 0 {
                for number in 0..40 {
                    append_durably(&log, &batch(0, 1, 500, T + number)).await;
                }
            } else {
                pause(&node, 120_000).await;
                assert_eq!(log.log_start_offset(), Offset(40));
            }
            broker.stop().await;
        });
        let path = "/data/topic-0/00000000000000000000.log";
        if life == 0 {
            let mut content = world.disk("a").read(path).unwrap();
            // In the second batch.
            content[1_000] ^= 1;
            world.disk("a").set_content(path, content);
        }
        world.kill("a");
    }
    world.end();
}

#[test]
fn a_producer_is_known_by_the_time_of_the_append_where_that_counts() {
    let world = SimWorld::new(5);
    let config = LogConfig { timestamp_type: TimestampType::LogAppendTime, ..LogConfig::default() };
    let sent = RecordBatchBuilder::new(Offset(0))
        .producer(ProducerId(1), ProducerEpoch(0), Sequence(0))
        .record(5, None, Some(b"long ago"))
        .build();
    for life in 0..2 {
        let (node, config, sent) = (world.node("a"), config.clone(), sent.clone());
        world.block_on(async move {
            let broker = start(node, LogManagerOptions::default()).await.unwrap();
            let log = broker.log(0, &config).await;
            if life == 0 {
                log.append(&sent, AppendOrigin::Client, LeaderEpoch(0), 777).unwrap();
                log.flush().await.unwrap();
            }
            let again = append(&log, &sent).unwrap();
            assert!(again.duplicate);
            assert_eq!((again.max_timestamp, again.log_append_time), (777, Some(777)), "life {life}");
        });
        world.kill("a");
    }
    world.end();
}
