//! `Log::sweep` frees the space of dead records and keeps every live one: across power cuts, on a full disk, and in a follower's copy.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use model::{LeaderEpoch, Offset, RecordBatchBuilder};
use runtime::sim::{OpKind, SimEffects, SimWorld};
use runtime::{Disk, Effects};
use storage::{AppendError, CutCommitted, LiveRecords, Log, LogConfig, LogManagerOptions, ReadLimits};

use crate::support::{Broker, DIR, pause, start};

type SimLog = Rc<Log<SimEffects>>;

const VALUE_BYTES: usize = 2_000;
const BATCH: i64 = 5;
/// Records in one segment.
const SEGMENT: i64 = 30;

struct Live {
    offsets: BTreeSet<Offset>,
    below: Offset,
}

impl LiveRecords for Live {
    fn below(&self) -> Offset {
        self.below
    }

    fn contains(&self, offset: Offset) -> bool {
        self.offsets.contains(&offset)
    }

    fn count_in(&self, offsets: Range<Offset>) -> u64 {
        self.offsets.range(offsets).count() as u64
    }

    /// Too low, as estimates are for small records.
    fn bytes_in(&self, offsets: Range<Offset>) -> u64 {
        self.count_in(offsets) * VALUE_BYTES as u64 / 3
    }
}

fn live(offsets: impl IntoIterator<Item = i64>, below: i64) -> Arc<Live> {
    Arc::new(Live { offsets: offsets.into_iter().map(Offset).collect(), below: Offset(below) })
}

fn config() -> LogConfig {
    LogConfig { segment_bytes: 64 << 10, file_delete_delay_ms: 0, retention_ms: None, ..LogConfig::default() }
}

async fn open(node: &SimEffects) -> (Broker, SimLog) {
    let options = LogManagerOptions {
        journal_bytes: 128 << 10,
        disk_reserve_bytes: 1 << 20,
        ..LogManagerOptions::default()
    };
    let broker = start(node.clone(), options).await.unwrap();
    let log = broker.log(0, &config()).await;
    log.update_high_watermark(log.durable_end());
    (broker, log)
}

fn value(offset: i64) -> Vec<u8> {
    offset.to_be_bytes().repeat(VALUE_BYTES / 8)
}

fn batch(offsets: Range<i64>) -> bytes::Bytes {
    let first = RecordBatchBuilder::new(Offset(offsets.start));
    offsets.fold(first, |batch, at| batch.record(1_000, None, Some(&value(at)))).build()
}

/// Append up to `end`, with a new leader epoch every 50 records, and seal the full segments.
async fn write(log: &SimLog, end: i64) {
    while let Offset(base) = log.log_end_offset()
        && base < end
    {
        log.append_trusted(&batch(base..base + BATCH), LeaderEpoch((base / 50).try_into().unwrap()), 1_000)
            .unwrap();
    }
    log.flush().await.unwrap();
    log.checkpoint().await.unwrap();
}

async fn commit(log: &SimLog, end: i64) {
    write(log, end).await;
    log.update_high_watermark(Offset(end));
}

/// Check that no offset is missing, and that all live records can be read. Returns how many records the log has.
async fn verify(log: &SimLog, live: &Live, end: i64) -> i32 {
    log.check_invariants();
    assert_eq!(log.log_end_offset(), Offset(end));
    let (mut next, mut records) = (log.log_start_offset(), 0);
    let replay = log.replay(next, |batch| {
        assert_eq!(batch.base_offset(), next);
        assert_eq!([next.0 / 50, batch.last_offset().0 / 50], [i64::from(batch.leader_epoch().0); 2]);
        (next, records) = (batch.next_offset(), records + batch.record_count());
    });
    replay.await.unwrap();
    let wanted: Vec<_> = live.offsets.iter().copied().chain((live.below.0..end).map(Offset)).collect();
    let read = log.read_scattered(&wanted, u64::MAX).await.unwrap().concat();
    let mut found = Vec::new();
    for record in model::batches(&read).flat_map(Result::unwrap).map(Result::unwrap) {
        assert_eq!(record.value.unwrap(), value(record.offset.0));
        found.extend(Some(record.offset).filter(|offset| wanted.contains(offset)));
    }
    assert_eq!(found, wanted);
    records
}

fn run(test: impl AsyncFnOnce(&SimWorld, Broker, SimLog)) {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let (broker, log) = open(&node).await;
        test(&world, broker, log).await;
    });
    world.end();
}

#[test]
fn one_old_record_pins_no_space_and_no_files() {
    run(async |_, broker, log| {
        for round in 1..=8 {
            let end = round * 5 * SEGMENT;
            commit(&log, end).await;
            let live = live([37], end - BATCH);
            log.sweep(live.clone(), true).await.unwrap();
            assert_eq!(verify(&log, &live, end).await, 6);
            assert_eq!(log.log_start_offset(), Offset(SEGMENT));
            assert!(
                log.size_bytes() < 20_000 && log.segment_count() <= 5,
                "{} segments",
                log.segment_count()
            );
            let written = broker.manager.stats().cleaner_written_bytes;
            log.sweep(live, true).await.unwrap();
            assert_eq!(broker.manager.stats().cleaner_written_bytes, written, "nothing more has died");
        }
    });
}

#[test]
fn dead_segments_are_not_read_and_young_ones_are_not_copied() {
    run(async |_, broker, log| {
        commit(&log, 6 * SEGMENT).await;
        let live = live([3 * SEGMENT], 5 * SEGMENT);
        log.sweep(live.clone(), false).await.unwrap();
        let stats = broker.manager.stats();
        assert_eq!(stats.reads_memory + stats.reads_cached + stats.reads_file + stats.cleaner_read_bytes, 0);
        assert_eq!(i64::from(verify(&log, &live, 6 * SEGMENT).await), 2 * SEGMENT);
    });
}

#[test]
fn a_live_set_without_sizes_keeps_what_an_earlier_sweep_has_left() {
    struct Everything;
    impl LiveRecords for Everything {
        fn below(&self) -> Offset {
            Offset(170)
        }

        fn contains(&self, _: Offset) -> bool {
            true
        }

        fn count_in(&self, offsets: Range<Offset>) -> u64 {
            offsets.end.0.abs_diff(offsets.start.0)
        }

        fn bytes_in(&self, _: Range<Offset>) -> u64 {
            u64::MAX
        }
    }
    run(async |_, _broker, log| {
        commit(&log, 200).await;
        let live = live([31, 92], 150);
        log.sweep(live.clone(), true).await.unwrap();
        log.sweep(Arc::new(Everything), true).await.unwrap();
        assert_eq!(verify(&log, &live, 200).await, 52);
    });
}

#[test]
fn uncommitted_segments_are_left_alone() {
    run(async |_, _broker, log| {
        commit(&log, 45).await;
        write(&log, 120).await;
        log.sweep(live([], 120), true).await.unwrap();
        verify(&log, &live([], SEGMENT), 120).await;
    });
}

#[test]
fn a_follower_continues_from_any_batch_of_a_swept_log() {
    run(async |_, broker, leader| {
        commit(&leader, 200).await;
        let live = live([0, 61, 63, 149, 150], 195);
        leader.sweep(live.clone(), true).await.unwrap();
        for had in (0..200).step_by(15) {
            let follower = broker.log(had + 1, &config()).await;
            commit(&follower, had.into()).await;
            while follower.log_end_offset() < Offset(200) {
                let limits = ReadLimits { max_bytes: 3_000, min_one: true, up_to: Offset(200) };
                let batches = leader.read_bytes(follower.log_end_offset(), limits).await.unwrap();
                follower.append_as_follower(&batches, LeaderEpoch(9), 1_000).unwrap();
            }
            commit(&follower, 200).await;
            follower.sweep(live.clone(), true).await.unwrap();
            assert_eq!(follower.epochs(), leader.epochs());
            verify(&follower, &live, 200).await;
        }
    });
}

#[test]
fn a_truncation_or_reset_may_interrupt_a_sweep() {
    let marked = live([31, 92], 135);
    for step in 0..60 {
        run(async |world, broker, log| {
            commit(&log, 140).await;
            write(&log, 145).await;
            let (is_reset, is_over) = (step % 2 == 1, Cell::new(false));
            let due = world.disk("a").changes(OpKind::Any) + step * 2;
            let sweep = async {
                let _interrupted = log.sweep(marked.clone(), true).await;
                is_over.set(true);
            };
            let cut = async {
                while world.disk("a").changes(OpKind::Any) < due && !is_over.get() {
                    pause(&broker.effects, 1).await;
                }
                match is_reset {
                    true => log.reset_to(Offset(150), CutCommitted::Allow).await.unwrap(),
                    false => assert_eq!(
                        log.truncate_to(Offset(140), CutCommitted::Allow).await.unwrap(),
                        Offset(140)
                    ),
                }
            };
            futures_util::future::join(sweep, cut).await;
            commit(&log, 160).await;
            let expected = if is_reset { live([], 150) } else { marked.clone() };
            log.sweep(expected.clone(), true).await.unwrap();
            verify(&log, &expected, 160).await;
        });
    }
}

#[test]
fn a_disk_at_its_reserve_is_swept() {
    run(async |world, broker, log| {
        commit(&log, 1_500).await;
        let space = broker.effects.disk().space(DIR.as_ref()).await.unwrap();
        world.disk("a").set_capacity(Some(space.total - space.available + (800 << 10)));
        pause(&broker.effects, 1_500).await;
        assert!(broker.manager.stats().disk_full);
        commit(&log, 1_505).await;
        let live = live((0..1_500).step_by(10), 1_500);
        log.sweep(live.clone(), true).await.unwrap();
        pause(&broker.effects, 5_000).await;
        assert!(broker.manager.spare_space().available > 1 << 20);
        assert_eq!(verify(&log, &live, 1_505).await, 155);
    });
}

#[test]
fn spare_space_counts_appends_before_they_are_written() {
    run(async |_, broker, log| {
        let before = broker.manager.spare_space().available;
        log.append_trusted(&batch(0..45), LeaderEpoch(0), 1_000).unwrap();
        assert_eq!(broker.manager.spare_space().available, before - log.size_bytes());
    });
}

#[test]
fn a_trusted_batch_may_exceed_a_segment_but_must_start_at_the_end() {
    run(async |_, _broker, log| {
        log.append_trusted(&batch(0..45), LeaderEpoch(0), 1_000).unwrap();
        for base in [44, 46] {
            let refused = log.append_trusted(&batch(base..50), LeaderEpoch(0), 1_000);
            assert!(matches!(refused, Err(AppendError::UnexpectedOffset { .. })));
        }
        commit(&log, 50).await;
        assert_eq!(verify(&log, &live([], 0), 50).await, 50);
    });
}

#[test]
fn a_power_cut_at_any_step_loses_no_live_record() {
    let live = live([31, 34, 92], 145);
    for at in 1.. {
        let world = SimWorld::new(at);
        let node = world.node("a");
        let finished = world.run_on(&node, async {
            let (_broker, log) = open(&node).await;
            commit(&log, 150).await;
            world.disk("a").crash_at(OpKind::Any, at);
            log.sweep(live.clone(), true).await.unwrap();
        });
        if world.is_up("a") {
            world.kill("a");
        }
        let node = world.node("a");
        world.block_on(async {
            let (_broker, log) = open(&node).await;
            verify(&log, &live, 150).await;
            log.sweep(live.clone(), true).await.unwrap();
            assert_eq!(verify(&log, &live, 150).await, 8, "cut at {at}");
        });
        world.end();
        if finished.is_some() {
            assert!(at > 30, "{at} operations");
            break;
        }
    }
}
