//! Verification finds damage in any byte of a log, and a repair restores it from other replicas without making anything worse.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence};
use runtime::IoClass;
use runtime::sim::{OpKind, SimEffects, SimWorld};
use storage::{
    CompactionConfig, Copied, CutCommitted, Log, LogConfig, LogManagerOptions, Mutant, ReadError,
    RepairError, Replicas, StorageError, plant,
};

use crate::support::{Broker, pause, read_all, start, tp};

pub(crate) type SimLog = Rc<Log<SimEffects>>;

/// Every batch has this size, so a segment has four.
pub(crate) const BATCH_BYTES: usize = 80;
pub(crate) const RECORDS: i64 = 14;

/// `None` stands for a replica that does not respond.
pub(crate) struct Others<'a>(pub(crate) &'a [Option<&'a SimLog>]);

impl Replicas for Others<'_> {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn are_swept(&self) -> bool {
        false
    }

    async fn copy(&self, replica: usize, from: Offset) -> Copied {
        match self.0[replica] {
            Some(log) => log.copy(from).await,
            None => Copied::Unavailable,
        }
    }
}

pub(crate) fn config(compact: bool) -> LogConfig {
    LogConfig {
        segment_bytes: 4 * 80 + 40,
        segment_ms: u64::MAX,
        index_interval_bytes: 100,
        file_delete_delay_ms: 0,
        retention_ms: None,
        compact,
        compaction: CompactionConfig {
            dirty_ratio_min_ppm: 0,
            // Longer than the time since 1970, so no tombstone has expired.
            delete_retention_ms: 1 << 43,
            ..Default::default()
        },
        ..LogConfig::default()
    }
}

pub(crate) async fn open(world: &SimWorld, name: &str, compact: bool) -> (Broker, SimLog) {
    let mut options = LogManagerOptions::default();
    options.cleaner.enable = false;
    let broker = start(world.node(name), options).await.unwrap();
    let log = broker.log(0, &config(compact)).await;
    log.set_has_replicas(true);
    log.update_high_watermark(log.durable_end());
    (broker, log)
}

async fn follow(log: &SimLog, epoch: i32, key: &str, value: Option<&str>) {
    let batch = RecordBatchBuilder::new(log.log_end_offset()).leader_epoch(LeaderEpoch(epoch));
    let batch = batch.record(1_000, Some(key.as_bytes()), value.map(str::as_bytes)).build();
    log.append_as_follower(&batch, LeaderEpoch(epoch), 1_000).unwrap();
    log.flush().await.unwrap();
    log.update_high_watermark(log.durable_end());
}

/// Even offsets share a key. An epoch has six records.
async fn write(log: &SimLog, offsets: Range<i64>) {
    for offset in offsets {
        let key = format!("{:02}", offset % 2 * offset);
        follow(log, i32::try_from(offset / 6).unwrap(), &key, Some(&format!("{offset:010}"))).await;
    }
}

pub(crate) async fn filled(world: &SimWorld, name: &str, compact: bool) -> (Broker, SimLog) {
    let (broker, log) = open(world, name, compact).await;
    write(&log, 0..RECORDS).await;
    log.checkpoint().await.unwrap();
    (broker, log)
}

pub(crate) fn segment(base: i64) -> String {
    format!("/data/topic-0/{base:020}.log")
}

/// Change a byte in the value of a record that has not been compacted.
pub(crate) fn flip(world: &SimWorld, name: &str, offset: i64) {
    let position = usize::try_from(offset % 4).unwrap() * BATCH_BYTES + 75;
    assert!(world.disk(name).corrupt(segment(offset / 4 * 4), position));
}

/// The batches in a node's segment files.
pub(crate) fn stored(world: &SimWorld, name: &str) -> Vec<u8> {
    let disk = world.disk(name);
    let logs = disk.files().into_iter().filter(|path| path.extension().is_some_and(|it| it == "log"));
    let batches = |file: Vec<u8>| -> Vec<u8> {
        model::batches(&file).map_while(Result::ok).flat_map(|batch| batch.bytes().to_vec()).collect()
    };
    logs.flat_map(|path| batches(disk.read(path).unwrap())).collect()
}

/// The number of damaged ranges and of rewritten side files.
async fn scrub(log: &SimLog) -> (u64, u64) {
    let (mut next, mut found) = (Some(Offset::ZERO), (0, 0));
    while let Some(from) = next {
        let step = log.verify(from, 100, IoClass::Scrub).await.unwrap();
        (next, found) = (step.next, (found.0 + step.damaged, found.1 + step.rewritten));
    }
    (found.0, found.1 + log.verify_side_files().await.unwrap().rewritten)
}

/// The newest value of each key that has one.
pub(crate) async fn table(log: &SimLog) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, ReadError> {
    let mut table = BTreeMap::new();
    let replay = log.replay(Offset::ZERO, |batch| {
        for record in batch.iter().map(Result::unwrap) {
            match record.value {
                Some(value) => table.insert(record.key.unwrap().to_vec(), value.to_vec()),
                None => table.remove(record.key.unwrap()),
            };
        }
    });
    replay.await?;
    Ok(table)
}

pub(crate) fn in_world<T>(mutant: Option<Mutant>, test: impl AsyncFnOnce(&SimWorld) -> T) -> T {
    let world = SimWorld::new(1);
    plant(mutant);
    let result = world.block_on(test(&world));
    plant(None);
    world.end();
    result
}

/// The first byte of the active segment or of a sealed one that stays wrong.
fn first_unrepaired_byte(mutant: Option<Mutant>) -> Option<(i64, usize)> {
    in_world(mutant, async |world| {
        let ((_a, log), (_b, other)) = (filled(world, "a", false).await, filled(world, "b", false).await);
        assert_eq!((scrub(&log).await, stored(world, "a").len()), ((0, 0), 14 * BATCH_BYTES));
        let sealed = (0..4 * BATCH_BYTES).filter(|at| at / BATCH_BYTES != 1).map(|at| (4, at));
        for (base, position) in [(12, 150)].into_iter().chain(sealed) {
            assert!(world.disk("a").corrupt(segment(base), position));
            let found = scrub(&log).await.0;
            log.repair(&Others(&[Some(&other)])).await.unwrap();
            if (found, log.take_repaired().0) != (1, 1) || stored(world, "a") != stored(world, "b") {
                return Some((base, position));
            }
            assert!(log.damage().is_none());
        }
        write(&log, RECORDS..RECORDS + 1).await;
        assert_eq!(read_all(&log, Offset::ZERO, 1 << 20).await.unwrap().len(), 15);
        None
    })
}

#[test]
fn every_byte_is_verified_and_restored() {
    assert_eq!(first_unrepaired_byte(None), None);
    assert_eq!(first_unrepaired_byte(Some(Mutant::TrustsBatchEpoch)), Some((4, 12)));
    for mutant in [Mutant::IgnoresDamage, Mutant::ScrubsSealedOnly] {
        assert_eq!(first_unrepaired_byte(Some(mutant)), Some((12, 150)), "{mutant:?}");
    }
}

#[test]
fn an_index_is_not_rebuilt_from_a_damaged_offset() {
    // The last of three batches has an index entry, and the last of four has none.
    for batches in [3, 4] {
        for (batch, byte, change) in (0..batches).flat_map(|it| [(it, 4, 0x10), (it, 7, 0x10), (it, 7, 0x31)])
        {
            in_world(None, async |world| {
                let mut settings = config(false);
                settings.segment_bytes = (batches * BATCH_BYTES + 40).try_into().unwrap();
                let ((a, log), (_b, other)) =
                    (open(world, "a", false).await, filled(world, "b", false).await);
                log.set_config(settings);
                write(&log, 0..RECORDS).await;
                a.stop().await;
                world.kill("a");
                let mut file = world.disk("a").read(segment(0)).unwrap();
                assert_eq!(file.len(), batches * BATCH_BYTES);
                file[batch * BATCH_BYTES + byte] ^= change;
                world.disk("a").set_content(segment(0), file);
                let (_a, log) = open(world, "a", false).await;
                assert_eq!(scrub(&log).await.0, 1);
                log.repair(&Others(&[Some(&other)])).await.unwrap();
                assert!(stored(world, "a") == stored(world, "b"), "{batches} {batch} {byte} {change}");
            });
        }
    }
}

#[test]
fn replicas_that_are_damaged_in_neighboring_batches_repair_each_other() {
    in_world(None, async |world| {
        let ((_a, a), (_b, b)) = (filled(world, "a", false).await, filled(world, "b", false).await);
        let intact = stored(world, "a");
        [1, 2, 4, 6].into_iter().for_each(|offset| flip(world, "a", offset));
        [0, 3, 5, 7].into_iter().for_each(|offset| flip(world, "b", offset));
        assert!(scrub(&a).await.0 > 0 && scrub(&b).await.0 > 0);
        for _ in 0..4 {
            let _may_wait = (a.repair(&Others(&[Some(&b)])).await, b.repair(&Others(&[Some(&a)])).await);
        }
        assert_eq!((a.damage().is_none(), b.damage().is_none()), (true, true));
        assert!(stored(world, "a") == intact && stored(world, "b") == intact);
    });
}

#[test]
fn a_reader_is_asked_to_retry_until_no_replica_can_have_a_copy() {
    in_world(None, async |world| {
        let ((a, _), (_b, other)) = (filled(world, "a", false).await, filled(world, "b", false).await);
        a.stop().await;
        world.kill("a");
        ["a", "b"].into_iter().for_each(|name| flip(world, name, 5));
        let (damaged, (_a, log)) = (stored(world, "a"), open(world, "a", false).await);
        let is_retried =
            async || matches!(table(&log).await, Err(ReadError::Storage(StorageError::Repairing(_))));
        assert!(is_retried().await);
        assert!(matches!(log.repair(&Others(&[Some(&other), None])).await, Err(RepairError::Unreachable)));
        assert!(is_retried().await);
        assert!(matches!(log.repair(&Others(&[Some(&other)])).await, Err(RepairError::Lost)));
        assert!(matches!(table(&log).await, Err(ReadError::Corrupt(_))));
        assert_eq!(stored(world, "a"), damaged);
        flip(world, "b", 5);
        log.repair(&Others(&[Some(&other)])).await.unwrap();
        assert_eq!(table(&log).await.unwrap(), table(&other).await.unwrap());
    });
}

#[test]
fn records_of_another_leader_are_no_copy() {
    for mutant in [None, Some(Mutant::CopiesAnyEpoch)] {
        let is_untouched = in_world(mutant, async |world| {
            let ((_a, log), (_b, deposed)) = (filled(world, "a", false).await, open(world, "b", false).await);
            write(&deposed, 0..6).await;
            for _ in 6..8 {
                follow(&deposed, 0, "xx", Some("not the same")).await;
            }
            flip(world, "a", 7);
            let damaged = stored(world, "a");
            assert_eq!(scrub(&log).await.0, 1);
            let outcome = log.repair(&Others(&[Some(&deposed)])).await;
            matches!(outcome, Err(RepairError::Lost)) && stored(world, "a") == damaged
        });
        assert_eq!(is_untouched, mutant.is_none());
    }
}

#[test]
fn an_impossible_epoch_of_an_only_copy_is_corrected_unless_the_log_is_of_kafka() {
    for is_of_kafka in [false, true] {
        in_world(None, async |world| {
            let ((_a, log), (_b, other)) = (filled(world, "a", false).await, open(world, "b", false).await);
            write(&other, 0..RECORDS - 1).await;
            log.set_may_be_of_kafka(is_of_kafka);
            let intact = stored(world, "a");
            assert!(world.disk("a").corrupt(segment(12), BATCH_BYTES + 12));
            assert_eq!(scrub(&log).await.0, 1);
            log.repair(&Others(&[Some(&other)])).await.unwrap();
            assert_eq!(stored(world, "a") == intact, !is_of_kafka);
        });
    }
}

#[test]
fn the_epoch_of_a_batch_that_spans_the_log_start_is_repaired() {
    in_world(None, async |world| {
        let ((_a, log), (_b, other)) = (open(world, "a", false).await, open(world, "b", false).await);
        let batch = RecordBatchBuilder::new(Offset::ZERO).leader_epoch(LeaderEpoch(3));
        let batch = batch.record(1_000, None, Some(b"deleted")).record(1_000, None, Some(b"kept")).build();
        for log in [&log, &other] {
            log.append_as_follower(&batch, LeaderEpoch(3), 1_000).unwrap();
            follow(log, 4, "key", None).await;
            log.advance_log_start(Offset(1)).await.unwrap();
        }
        assert!(world.disk("a").corrupt(segment(0), 14));
        assert_eq!(scrub(&log).await.0, 1);
        log.repair(&Others(&[Some(&other)])).await.unwrap();
        assert_eq!(stored(world, "a"), stored(world, "b"));
    });
}

#[test]
fn compaction_does_not_hide_a_damaged_epoch_in_an_empty_batch() {
    in_world(None, async |world| {
        let ((_a, log), (_b, other)) = (filled(world, "a", true).await, filled(world, "b", true).await);
        assert!(world.disk("a").corrupt(segment(0), 2 * BATCH_BYTES + 14));
        assert!(matches!(log.compact().await, Err(StorageError::Corrupt { offset: Offset(2), .. })));
        assert_eq!(scrub(&log).await.0, 1);
        log.repair(&Others(&[Some(&other)])).await.unwrap();
        assert!(log.compact().await.unwrap() && other.compact().await.unwrap());
        assert_eq!(stored(world, "a"), stored(world, "b"));
    });
}

#[test]
fn a_raised_epoch_of_an_empty_batch_is_repaired() {
    in_world(None, async |world| {
        let (other, (_a, log)) = (compacted(world).await, filled(world, "a", true).await);
        assert!(log.compact().await.unwrap());
        let intact = stored(world, "a");
        assert_eq!(model::RecordBatch::parse(&intact).unwrap().record_count(), 0);
        assert!(world.disk("a").corrupt(segment(0), 14));
        assert_eq!(scrub(&log).await.0, 1);
        log.repair(&Others(&[Some(&other)])).await.unwrap();
        assert_eq!(stored(world, "a"), intact);
    });
}

#[test]
fn negative_epochs_of_adjacent_batches_are_all_corrected() {
    for copied in 8..12 {
        in_world(None, async |world| {
            let ((_a, log), (_b, other)) = (filled(world, "a", false).await, open(world, "b", false).await);
            write(&other, 0..copied).await;
            log.set_may_be_of_kafka(false);
            let intact = stored(world, "a");
            let mut file = world.disk("a").read(segment(8)).unwrap();
            (1..4).for_each(|batch| file[batch * BATCH_BYTES + 12] = 0x80);
            world.disk("a").set_content(segment(8), file);
            assert_ne!(scrub(&log).await.0, 0);
            log.repair(&Others(&[Some(&other)])).await.unwrap();
            assert_eq!(stored(world, "a"), intact, "the other replica ends at {copied}");
            assert!(world.disk("a").corrupt(segment(0), 12));
            assert_eq!(scrub(&log).await.0, 1, "epochs are still checked");
        });
    }
}

#[test]
fn a_raised_offset_of_the_last_batch_is_no_gap_after_a_crash() {
    for (is_checkpointed, change) in [(false, 0x10), (true, 0x10), (true, 0x31)] {
        in_world(None, async |world| {
            let (a, log) = filled(world, "a", true).await;
            write(&log, RECORDS..RECORDS + 1).await;
            if is_checkpointed {
                // Until the recovery point is in its file.
                pause(&world.node("a"), 60_000).await;
            }
            drop((a, log));
            world.kill("a");
            let mut file = world.disk("a").read(segment(12)).unwrap();
            file[2 * BATCH_BYTES + 7] ^= change;
            world.disk("a").set_content(segment(12), file);
            let (_a, log) = open(world, "a", true).await;
            assert!(matches!(log.offline(), Some(StorageError::Corrupt { position: 160, .. })), "{change}");
            assert_eq!(log.log_end_offset(), Offset(RECORDS));
        });
    }
}

/// The outcome of a repair after a crash and `harm` to the last segment. That has two batches below the recovery point, and perhaps one above.
async fn recover_from_crash(
    world: &SimWorld,
    has_third: bool,
    harm: impl FnOnce(&mut Vec<u8>),
) -> Result<(), RepairError> {
    let ((a, log), (_b, other)) = (filled(world, "a", false).await, filled(world, "b", false).await);
    // Until the recovery point is in its file.
    pause(&world.node("a"), 60_000).await;
    if has_third {
        write(&log, RECORDS..RECORDS + 1).await;
    }
    drop((a, log));
    world.kill("a");
    let mut file = world.disk("a").read(segment(12)).unwrap();
    file.resize(4096, 0);
    harm(&mut file);
    world.disk("a").set_content(segment(12), file);
    recover(world, &other, false).await?;
    assert_eq!(stored(world, "a"), stored(world, "b"));
    Ok(())
}

#[test]
fn any_byte_of_the_last_batch_is_restored_after_a_crash() {
    for position in BATCH_BYTES..2 * BATCH_BYTES {
        let outcome = in_world(None, async |world| {
            recover_from_crash(world, false, |file| file[position] ^= 0x90).await
        });
        assert!(outcome.is_ok(), "byte {position}: {outcome:?}");
    }
}

#[test]
fn damage_that_may_hide_later_batches_is_not_taken_for_the_end_of_the_log() {
    for byte in [0, 0xee] {
        let harm = |file: &mut Vec<u8>| file[BATCH_BYTES + 40..3 * BATCH_BYTES].fill(byte);
        let outcome = in_world(None, async |world| recover_from_crash(world, true, harm).await);
        assert!(matches!(outcome, Err(RepairError::Lost)), "{byte}: {outcome:?}");
    }
}

/// Open the log of "a" and repair it as a broker does.
pub(crate) async fn recover(world: &SimWorld, other: &SimLog, compact: bool) -> Result<SimLog, RepairError> {
    let (broker, mut log) = open(world, "a", compact).await;
    for _ in 0..4 {
        if log.offline().is_some() {
            log.repair(&Others(&[Some(other)])).await?;
            log = broker.log(0, &config(compact)).await;
            log.set_has_replicas(true);
        }
    }
    scrub(&log).await;
    log.repair(&Others(&[Some(other)])).await?;
    assert_eq!(scrub(&log).await.0, 0);
    log.check_invariants();
    Ok(log)
}

#[test]
fn damage_from_before_the_start_is_restored() {
    type Harm = fn(&mut Vec<u8>);
    let cases: [(i64, Harm); 7] = [
        (12, |file| file[75] ^= 1),
        (12, |file| file[155] ^= 1),
        (12, |file| file.truncate(100)),
        (4, |file| file.truncate(100)),
        (4, |file| file.truncate(2 * BATCH_BYTES)),
        (4, Vec::clear),
        (0, |file| file.fill(0)),
    ];
    for (case, (base, harm)) in cases.into_iter().enumerate() {
        in_world(None, async |world| {
            let ((a, _), (_b, other)) = (filled(world, "a", false).await, filled(world, "b", false).await);
            a.stop().await;
            world.kill("a");
            let mut file = world.disk("a").read(segment(base)).unwrap();
            harm(&mut file);
            world.disk("a").set_content(segment(base), file);
            recover(world, &other, false).await.unwrap_or_else(|error| panic!("case {case}: {error}"));
            assert!(stored(world, "a") == stored(world, "b"), "case {case}");
        });
    }
}

#[test]
fn a_missing_segment_file_is_restored_or_the_log_is_copied_again() {
    use runtime::{Disk, Effects};
    for (base, is_running, is_restored) in
        [(4, true, true), (4, false, true), (0, true, true), (0, false, false)]
    {
        in_world(None, async |world| {
            let ((a, log), (_b, other)) = (filled(world, "a", false).await, filled(world, "b", false).await);
            a.effects.disk().remove_file(segment(base).as_ref()).await.unwrap();
            let outcome = if is_running {
                assert_eq!(scrub(&log).await.0, 1);
                log.repair(&Others(&[Some(&other)])).await
            } else {
                a.stop().await;
                world.kill("a");
                recover(world, &other, false).await.map(drop)
            };
            assert!(matches!(outcome, Ok(()) | Err(RepairError::Incompatible)), "{base}: {outcome:?}");
            assert_eq!(
                (outcome.is_ok(), stored(world, "a") == stored(world, "b")),
                (is_restored, is_restored)
            );
        });
    }
}

#[test]
fn a_gap_between_compacted_segments_is_a_loss_unless_kafka_may_have_left_it() {
    use runtime::{Disk, Effects};
    for (may_be_of_kafka, has_replicas) in [(false, false), (false, true), (true, false), (true, true)] {
        in_world(None, async |world| {
            let (a, _) = filled(world, "a", true).await;
            a.effects.disk().remove_file(segment(4).as_ref()).await.unwrap();
            a.stop().await;
            world.kill("a");
            let (_a, log) = open(world, "a", true).await;
            log.set_has_replicas(has_replicas);
            log.set_may_be_of_kafka(may_be_of_kafka);
            scrub(&log).await;
            let is_lost = matches!(log.repair(&Others(&[])).await, Err(RepairError::Lost));
            let found = [is_lost, log.damage().is_some(), table(&log).await.is_err()];
            assert_eq!(found, [!may_be_of_kafka; 3], "replicas: {has_replicas}");
        });
    }
}

#[test]
fn nothing_is_appended_to_a_file_that_is_known_to_be_missing() {
    use runtime::{Disk, Effects};
    in_world(None, async |world| {
        let (a, log) = filled(world, "a", false).await;
        a.effects.disk().remove_file(segment(12).as_ref()).await.unwrap();
        assert_eq!(scrub(&log).await.0, 1);
        assert!(matches!(log.repair(&Others(&[])).await, Err(RepairError::Lost)));
        write(&log, RECORDS..RECORDS + 1).await;
        let file = world.disk("a").read_stable(segment(RECORDS)).unwrap();
        assert_eq!(model::batches(&file).next().unwrap().unwrap().base_offset(), Offset(RECORDS));
    });
}

#[test]
fn a_missing_first_segment_is_noticed_if_the_log_starts_inside_it() {
    use runtime::{Disk, Effects};
    in_world(None, async |world| {
        let (a, log) = filled(world, "a", false).await;
        log.advance_log_start(Offset(1)).await.unwrap();
        a.effects.disk().remove_file(segment(0).as_ref()).await.unwrap();
        a.stop().await;
        world.kill("a");
        let (_a, log) = open(world, "a", false).await;
        assert!(matches!(log.offline(), Some(StorageError::Missing { .. })));
    });
}

#[test]
fn a_missing_first_segment_is_noticed_whatever_is_left_beside_it() {
    use runtime::{Disk, Effects};
    // With the larger interval, the indexes are empty.
    for (compact, index_interval_bytes) in [(false, 4096), (true, 100), (true, 4096)] {
        in_world(None, async |world| {
            let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
            let config = LogConfig { index_interval_bytes, file_delete_delay_ms: 60_000, ..config(compact) };
            let log = broker.log(0, &config).await;
            write(&log, 0..RECORDS).await;
            log.checkpoint().await.unwrap();
            assert!(!compact || log.compact().await.unwrap());
            broker.effects.disk().remove_file(segment(0).as_ref()).await.unwrap();
            for start in 0..2 {
                world.kill("a");
                let (broker, log) = open(world, "a", compact).await;
                let is_noticed = matches!(log.offline(), Some(StorageError::Missing { .. }));
                assert!(is_noticed, "compact {compact}, interval {index_interval_bytes}, start {start}");
                broker.stop().await;
            }
        });
    }
}

#[test]
fn damage_does_not_take_a_truncated_metadata_log_offline() {
    for (damaged, end) in (4..RECORDS).flat_map(|end| (0..end).map(move |damaged| (damaged, Offset(end)))) {
        in_world(None, async |world| {
            let (_b, intact) = filled(world, "b", false).await;
            let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
            let metadata = model::Uuid(1_u128.to_be_bytes());
            let log = broker.manager.open_log(tp(0), metadata, config(false)).await.unwrap();
            write(&log, 0..RECORDS).await;
            log.checkpoint().await.unwrap();
            flip(world, "a", damaged);
            if log.truncate_to(end, CutCommitted::Allow).await.is_err() {
                assert!(log.offline().is_none(), "damage at {damaged}, truncated to {end}");
                log.repair(&Others(&[Some(&intact)])).await.unwrap();
            }
            assert_eq!(log.truncate_to(end, CutCommitted::Allow).await.unwrap(), end);
        });
    }
}

/// A replica of which compaction has removed the even offsets below 10.
pub(crate) async fn compacted(world: &SimWorld) -> SimLog {
    let (_, log) = filled(world, "b", true).await;
    assert!(log.compact().await.unwrap());
    log
}

#[test]
fn an_empty_batch_below_the_log_start_is_no_copy() {
    in_world(None, async |world| {
        let (other, (_c, intact)) = (compacted(world).await, filled(world, "c", false).await);
        other.advance_log_start(Offset(7)).await.unwrap();
        assert_eq!(other.copy(Offset(6)).await, Copied::Deleted { start: Offset(7) });
        let (_a, log) = filled(world, "a", false).await;
        flip(world, "a", 6);
        assert_eq!(scrub(&log).await.0, 1);
        log.repair(&Others(&[Some(&other), Some(&intact)])).await.unwrap();
        assert!(stored(world, "a") == stored(world, "c"));
    });
}

#[test]
fn a_replica_that_was_compacted_further_repairs_across_a_power_cut() {
    // Offset 5 is written in place. Offset 6 is gone from the other replica, so the segment is rewritten.
    for offset in [5, 6] {
        for at in 1.. {
            let world = SimWorld::new(at);
            let (node, disk) = (world.node("a"), world.disk("a"));
            let (other, (_a, log)) =
                world.block_on(async { (compacted(&world).await, filled(&world, "a", true).await) });
            // Until the recovery point is in its file. Above it, only a whole new copy replaces a range of an unknown epoch.
            world.block_on(pause(&node, 60_000));
            flip(&world, "a", offset);
            assert_eq!(world.block_on(scrub(&log)).0, 1);
            disk.crash_at(OpKind::Any, at);
            let outcome = world.run_on(&node, log.repair(&Others(&[Some(&other)])));
            if outcome.is_some() {
                world.run_for(std::time::Duration::from_secs(5));
            }
            let is_whole = world.is_up("a");
            if is_whole {
                world.crash("a");
            }
            world.block_on(async {
                let log = recover(&world, &other, true).await.unwrap();
                assert_eq!(table(&log).await.unwrap(), table(&other).await.unwrap(), "{offset}, cut at {at}");
            });
            world.end();
            if is_whole {
                assert!(matches!(outcome, Some(Ok(()))) && at > 2, "{outcome:?} after {at} changes");
                break;
            }
        }
    }
}

#[test]
fn batches_of_another_size_are_not_written_in_place() {
    for mutant in [None, Some(Mutant::PatchesAnySize)] {
        let damaged = in_world(mutant, async |world| {
            let (other, (_a, log)) = (compacted(world).await, filled(world, "a", true).await);
            flip(world, "a", 6);
            scrub(&log).await;
            log.repair(&Others(&[Some(&other)])).await.unwrap();
            scrub(&log).await.0
        });
        assert_eq!(damaged == 0, mutant.is_none(), "{damaged} damaged ranges are left");
    }
}

/// A compacted log whose first segment ends with an aborted transaction.
pub(crate) async fn with_abort(world: &SimWorld, name: &str) -> (Broker, SimLog) {
    let (broker, log) = open(world, name, true).await;
    write(&log, 0..2).await;
    abort(&log, ProducerId(1));
    write(&log, 4..RECORDS).await;
    log.checkpoint().await.unwrap();
    (broker, log)
}

fn abort(log: &SimLog, producer: ProducerId) {
    for (attributes, sequence, key, value) in [(0x10, 0, &b"tx"[..], &b"v"[..]), (0x30, -1, &[0; 4], &[0; 6])]
    {
        let batch = RecordBatchBuilder::new(log.log_end_offset()).attributes(attributes);
        let batch = batch.producer(producer, ProducerEpoch(0), Sequence(sequence));
        let batch = batch.leader_epoch(LeaderEpoch(0)).record(1_000, Some(key), Some(value)).build();
        log.append_as_follower(&batch, LeaderEpoch(0), 1_000).unwrap();
    }
}

#[test]
fn the_aborts_of_a_missing_segment_are_never_left_out() {
    use runtime::{Disk, Effects};
    // The transaction begins in the first segment, and ends in the second, which is the last or not.
    for (end, endings) in
        [(6, &["log"][..]), (6, &["log", "index", "txnindex", "aborts"]), (RECORDS, &["log"])]
    {
        in_world(None, async |world| {
            for name in ["a", "b"] {
                let (broker, log) = open(world, name, false).await;
                write(&log, 0..3).await;
                abort(&log, ProducerId(1));
                write(&log, 5..end).await;
                broker.stop().await;
                world.kill(name);
            }
            for ending in endings {
                world.node("a").disk().remove_file(segment(4).replace("log", ending).as_ref()).await.ok();
            }
            let (_b, other) = open(world, "b", false).await;
            for _ in 0..2 {
                world.kill("a");
                let (_a, log) = open(world, "a", false).await;
                let aborted = log.aborted_transactions(Offset::ZERO, Offset::ZERO, Offset(4)).await;
                let is_left_out = log.offline().is_none() && aborted.is_ok_and(|it| it.0.is_empty());
                assert!(!is_left_out, "end {end}, without {endings:?}");
                let repaired = log.repair(&Others(&[Some(&other)])).await;
                assert!(matches!(repaired, Ok(()) | Err(RepairError::Incompatible)), "{repaired:?}");
            }
        });
    }
}

#[test]
fn a_damaged_transaction_index_does_not_block_the_repair_of_its_active_segment() {
    in_world(None, async |world| {
        let mut replicas = Vec::new();
        for name in ["a", "b"] {
            let (broker, log) = open(world, name, false).await;
            abort(&log, ProducerId(1));
            log.flush().await.unwrap();
            broker.stop().await;
            world.kill(name);
            let (broker, log) = open(world, name, false).await;
            abort(&log, ProducerId(2));
            log.flush().await.unwrap();
            log.update_high_watermark(Offset(4));
            replicas.push((broker, log));
        }
        let (log, other) = (&replicas[0].1, &replicas[1].1);
        assert!(world.disk("a").corrupt(segment(0), 65));
        world.disk("a").set_content(segment(0).replace(".log", ".txnindex"), vec![b'?'; 34]);
        assert!(log.read(Offset::ZERO, 1, true, Offset(4)).await.is_err());
        log.repair(&Others(&[Some(other)])).await.unwrap();
        world.crash("a");
        let (_a, log) = open(world, "a", false).await;
        assert_eq!(log.aborted_transactions(Offset::ZERO, Offset::ZERO, Offset(4)).await.unwrap().0.len(), 2);
    });
}

#[test]
fn a_rewrite_without_the_transaction_index_asks_for_a_new_copy() {
    for is_index_damaged in [false, true] {
        in_world(None, async |world| {
            let (_b, other) = with_abort(world, "b").await;
            assert!(other.compact().await.unwrap());
            with_abort(world, "a").await.0.stop().await;
            world.kill("a");
            flip(world, "a", 0);
            if is_index_damaged {
                world.disk("a").set_content(segment(0).replace(".log", ".txnindex"), vec![b'?'; 34]);
            }
            let (_a, log) = open(world, "a", true).await;
            assert_eq!(log.verify(Offset::ZERO, 100, IoClass::Scrub).await.unwrap().damaged, 1);
            match log.repair(&Others(&[Some(&other)])).await {
                Ok(()) => assert!(!is_index_damaged),
                Err(error) => {
                    assert!(is_index_damaged && matches!(error, RepairError::Incompatible), "{error}")
                }
            }
        });
    }
}

/// Replicas whose own damage leaves them only one batch to give.
struct OnlyAt<'a>(Offset, [&'a SimLog; 2]);

impl Replicas for OnlyAt<'_> {
    fn count(&self) -> usize {
        self.1.len()
    }

    fn are_swept(&self) -> bool {
        false
    }

    async fn copy(&self, replica: usize, from: Offset) -> Copied {
        match self.1[replica].copy(from).await {
            Copied::Batches { bytes, cleaned_to } if from == self.0 => {
                let size = model::RecordBatch::parse(&bytes).unwrap().size();
                Copied::Batches { bytes: bytes.slice(..size), cleaned_to }
            }
            _ => Copied::Unavailable,
        }
    }
}

#[test]
fn a_copy_that_fits_is_found_after_one_that_does_not() {
    in_world(None, async |world| {
        let (other, (_c, intact)) = (compacted(world).await, filled(world, "c", true).await);
        let (_a, log) = filled(world, "a", true).await;
        // With a wrong length, it is not known where the damage ends.
        assert!(world.disk("a").corrupt(segment(4), 10));
        assert_eq!(scrub(&log).await.0, 1);
        log.repair(&OnlyAt(Offset(4), [&other, &intact])).await.unwrap();
        assert!(stored(world, "a") == stored(world, "c"));
    });
}

#[test]
fn a_deleted_key_does_not_come_back() {
    for mutant in [None, Some(Mutant::SplicesExpiredTombstones)] {
        in_world(mutant, async |world| {
            let ((_a, log), (b, other)) = (open(world, "a", true).await, open(world, "b", true).await);
            for log in [&log, &other] {
                let mut config = config(true);
                config.compaction.delete_retention_ms = 1_000;
                log.set_config(config);
                write(log, 0..4).await;
                follow(log, 0, "01", None).await;
                write(log, 5..RECORDS).await;
                log.checkpoint().await.unwrap();
            }
            for more in [RECORDS..18, 18..22] {
                assert!(other.compact().await.unwrap());
                pause(&b.effects, 5_000).await;
                write(&other, more).await;
                other.checkpoint().await.unwrap();
            }
            assert!(world.disk("a").corrupt(segment(4), 65));
            assert_eq!(scrub(&log).await.0, 1);
            match log.repair(&Others(&[Some(&other)])).await {
                Ok(()) => assert!(mutant.is_some() && table(&log).await.unwrap().contains_key(&b"01"[..])),
                Err(error) => {
                    assert!(mutant.is_none() && matches!(error, RepairError::Incompatible), "{error}")
                }
            }
        });
    }
}

#[test]
fn damaged_side_files_are_written_again() {
    in_world(None, async |world| {
        let (broker, log) = filled(world, "a", false).await;
        log.advance_log_start(Offset(1)).await.unwrap();
        pause(&broker.effects, 120_000).await;
        let (disk, mut endings) = (world.disk("a"), Vec::new());
        let rewritten =
            async || scrub(&log).await.1 + broker.manager.verify_directory().await.unwrap().rewritten;
        assert_eq!(rewritten().await, 0);
        for path in disk.files() {
            let name = path.file_name().unwrap().to_str().unwrap().trim_start_matches(char::is_numeric);
            // The active segment's indexes are in memory.
            let is_active = path.to_string_lossy().contains("012.");
            let length = disk.read(&path).map_or(0, |it| it.len());
            if name == ".log" || name.contains("journal") || is_active || length == 0 {
                continue;
            }
            disk.set_content(&path, vec![b'?'; length]);
            assert_eq!((rewritten().await, rewritten().await), (1, 0), "{}", path.display());
            endings.push(name.to_owned());
        }
        for expected in
            [".index", ".timeindex", "partition.metadata", "leader-epoch-checkpoint", "meta.properties"]
        {
            assert!(endings.iter().any(|it| it == expected), "{expected} is not in {endings:?}");
        }
    });
}

#[test]
fn another_index_interval_is_no_damage() {
    in_world(None, async |world| {
        let (_broker, log) = filled(world, "a", false).await;
        for index_interval_bytes in [10, 1_000, 100] {
            log.set_config(LogConfig { index_interval_bytes, ..config(false) });
            assert_eq!(scrub(&log).await, (0, 0), "{index_interval_bytes}");
        }
        let path = segment(4).replace(".log", ".index");
        let mut index = world.disk("a").read(&path).unwrap();
        // The position in the first entry.
        index[7] ^= 1;
        world.disk("a").set_content(&path, index);
        assert_eq!(scrub(&log).await, (0, 1));
    });
}

#[test]
fn compaction_resumes_when_a_second_read_finds_no_damage() {
    in_world(None, async |world| {
        filled(world, "a", true).await.0.stop().await;
        let (node, options) = (world.node("a"), LogManagerOptions::default());
        let broker = start(node.clone(), options).await.unwrap();
        let log = broker.log(0, &config(true)).await;
        log.update_high_watermark(log.durable_end());
        flip(world, "a", 5);
        let after_a_minute = async || {
            pause(&node, 60_000).await;
            let stats = broker.manager.stats();
            (stats.logs_uncleanable, stats.cleanings)
        };
        assert_eq!(after_a_minute().await, (1, 0));
        flip(world, "a", 5);
        log.repair(&Others(&[])).await.unwrap();
        assert_eq!((log.take_repaired().0, after_a_minute().await), (0, (0, 1)));
    });
}
