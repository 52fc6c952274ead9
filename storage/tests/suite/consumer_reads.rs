//! Proves that a read for a consumer returns every record and no empty batch, from memory and from files, within its limits.

use std::ops::Range;
use std::rc::Rc;

use fastrand::Rng;
use model::{LeaderEpoch, Offset, RecordBatch, RecordBatchBuilder};
use runtime::sim::{SimEffects, SimWorld};
use storage::{Log, LogConfig, LogManagerOptions, ReadLimits, ReadPart, SealedRead, Unmetered};

use crate::support::{Broker, start};

type SimLog = Rc<Log<SimEffects>>;

/// A batch as compaction leaves it: it covers `offsets`, and only the first `records` of them have a record.
fn compacted(offsets: Range<i64>, records: i64) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new(Offset(offsets.start)).leader_epoch(LeaderEpoch(0));
    for _ in 0..records.max(1) {
        builder = builder.record(1_000, Some(b"key"), Some(&[7; 90]));
    }
    let mut batch = builder.build().to_vec();
    if records == 0 {
        batch.truncate(RecordBatch::HEADER_SIZE);
        batch[8..12].copy_from_slice(&49_i32.to_be_bytes());
        batch[57..61].fill(0);
    }
    batch[23..27].copy_from_slice(&i32::try_from(offsets.end - offsets.start - 1).unwrap().to_be_bytes());
    let crc = crc32c::crc32c(&batch[RecordBatch::CRC_START..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// The log of a follower whose topic is not compacted any more: nothing but its batches shows that it once was.
async fn opened(world: &SimWorld, sealed_read: SealedRead) -> (Broker, SimLog) {
    let options = LogManagerOptions { sealed_read, ..LogManagerOptions::default() };
    let broker = start(world.node("a"), options).await.unwrap();
    let config = LogConfig { segment_bytes: 1_500, retention_ms: None, ..LogConfig::default() };
    let log = broker.log(0, &config).await;
    (broker, log)
}

/// The bytes of a read, and whether they are a placeholder.
async fn read(log: &SimLog, from: i64, limits: ReadLimits) -> (Vec<u8>, bool) {
    let found = log.read_for_consumer(Offset(from), limits, log.reads_ranges(), &Unmetered).await.unwrap();
    let (size, is_placeholder) = (found.read.size_bytes, found.is_placeholder);
    let bytes = found.read.in_memory().collect::<Vec<_>>().concat();
    assert_eq!(bytes.len(), size);
    (bytes, is_placeholder)
}

/// Read from every offset, and compare with the offsets of the `records` that the log has.
async fn check(log: &SimLog, records: &[i64], rng: &mut Rng) {
    let up_to = log.log_end_offset();
    for from in 0..up_to.0 {
        let (max_bytes, min_one) = ([1, 100, 400, 1 << 20][rng.usize(..4)], rng.u8(..4) > 0);
        let (bytes, is_placeholder) = read(log, from, ReadLimits { max_bytes, min_one, up_to }).await;
        let batches: Vec<_> = model::batches(&bytes).map(Result::unwrap).collect();
        assert!(bytes.len() <= max_bytes || (min_one && batches.len() == 1), "from {from}");
        let Some(last) = batches.last() else {
            assert!(!min_one && max_bytes < 1 << 20, "nothing from {from}");
            continue;
        };
        let expected = &records[records.partition_point(|offset| *offset < from)..];
        assert_eq!(is_placeholder, expected.is_empty(), "from {from}");
        if is_placeholder {
            assert_eq!((batches.len(), last.next_offset()), (1, up_to), "it leads to the end");
            continue;
        }
        assert!(batches.iter().all(|batch| batch.record_count() > 0 && batch.verify_crc().is_ok()));
        let offsets = batches.iter().flat_map(RecordBatch::iter).map(|record| record.unwrap().offset.0);
        let offsets: Vec<i64> = offsets.filter(|offset| *offset >= from).collect();
        assert!(!offsets.is_empty() && expected.starts_with(&offsets), "from {from}: {offsets:?}");
    }
}

#[test]
fn every_read_has_the_next_record_and_no_empty_batch() {
    for seed in 0..12 {
        let (world, mut rng) = (SimWorld::new(seed), Rng::with_seed(seed));
        let sealed_read = if seed % 2 == 0 { SealedRead::Sendfile } else { SealedRead::Direct };
        world.block_on(async {
            let (broker, log) = opened(&world, sealed_read).await;
            let (mut records, mut end) = (Vec::new(), 0);
            for number in 0..90 {
                let span = rng.i64(1..4);
                // A run of empty batches fills more than a segment.
                let count = if (20..70).contains(&number) || rng.bool() { 0 } else { rng.i64(1..=span) };
                log.append_as_follower(&compacted(end..end + span, count), LeaderEpoch(0), 1_000).unwrap();
                records.extend(end..end + count);
                end += span;
            }
            check(&log, &records, &mut rng).await;
            broker.stop().await;
            let (_broker, log) = opened(&world, sealed_read).await;
            check(&log, &records, &mut rng).await;
        });
        world.end();
    }
}

#[test]
fn a_read_does_not_skip_past_its_upper_offset() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (_broker, log) = opened(&world, SealedRead::Direct).await;
        let batches = [compacted(0..2, 0), compacted(2..5, 0), compacted(5..6, 1)];
        log.append_as_follower(&batches.concat(), LeaderEpoch(0), 1_000).unwrap();
        for (up_to, expected) in [(1, None), (2, Some(0)), (4, Some(0)), (5, Some(1)), (6, Some(2))] {
            let limits = ReadLimits { max_bytes: 1 << 20, min_one: true, up_to: Offset(up_to) };
            let bytes = expected.map_or_else(Vec::new, |at: usize| batches[at].clone());
            assert_eq!(read(&log, 0, limits).await, (bytes, (2..6).contains(&up_to)), "up to {up_to}");
        }
    });
    world.end();
}

#[test]
fn a_log_that_was_never_compacted_is_sent_from_its_files() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (broker, log) = opened(&world, SealedRead::Sendfile).await;
        for base in 0..30 {
            log.append_as_follower(&compacted(base..base + 1, 1), LeaderEpoch(0), 1_000).unwrap();
        }
        broker.stop().await;
        let (_broker, log) = opened(&world, SealedRead::Sendfile).await;
        let limits = ReadLimits { max_bytes: 1 << 20, min_one: true, up_to: Offset(30) };
        let found = log.read_for_consumer(Offset(0), limits, true, &Unmetered).await.unwrap();
        assert!(matches!(found.read.parts[..], [ReadPart::File { .. }]));
    });
    world.end();
}
