//! Proves where `read_committed` consumers have to stop, for batches as a Kafka with transactions has left them; live, in a
//! follower, and after a recovery.

use std::path::PathBuf;
use std::rc::Rc;

use fastrand::Rng;
use model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence};
use runtime::sim::{SimEffects, SimWorld};
use runtime::{Clock, Disk, Effects};
use storage::{AppendError, AppendOrigin, CutCommitted, Log, LogConfig, LogManagerOptions};

use crate::support::{self, Broker, batch, pause, start};

type SimLog = Rc<Log<SimEffects>>;

/// A batch of `records` in a producer's transaction.
fn data(producer: i64, sequence: i32, base: i64, records: usize) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new(Offset(base)).attributes(0x10).leader_epoch(LeaderEpoch(0));
    for _ in 0..records {
        builder = builder.record(1_000, None, Some(b"v"));
    }
    builder.producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence)).build().to_vec()
}

/// What ends a transaction: a key of version and type, a value of version and the coordinator's epoch.
fn marker_of(producer: i64, commit: bool, coordinator: i32, base: i64) -> Vec<u8> {
    let key = [0i16.to_be_bytes(), i16::from(commit).to_be_bytes()].concat();
    let value = [&0i16.to_be_bytes()[..], &coordinator.to_be_bytes()].concat();
    let builder = RecordBatchBuilder::new(Offset(base)).attributes(0x30).leader_epoch(LeaderEpoch(0));
    let builder = builder.producer(ProducerId(producer), ProducerEpoch(0), Sequence(-1));
    builder.record(1_000, Some(&key), Some(&value)).build().to_vec()
}

fn marker(producer: i64, base: i64) -> Vec<u8> {
    marker_of(producer, base % 2 == 0, 0, base)
}

fn plain(base: i64) -> Vec<u8> {
    RecordBatchBuilder::new(Offset(base)).record(1_000, None, Some(b"v")).build().to_vec()
}

async fn opened(world: &SimWorld) -> (SimEffects, Broker, SimLog) {
    let node = world.node("a");
    let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
    let config = LogConfig { segment_bytes: 2_000, ..LogConfig::default() };
    let log = broker.log(0, &config).await;
    (node, broker, log)
}

fn follow(log: &SimLog, bytes: &[u8], now_ms: i64) {
    log.append_as_follower(bytes, LeaderEpoch(0), now_ms).unwrap();
    log.check_invariants();
}

#[test]
fn readers_of_committed_records_stop_at_the_first_open_transaction() {
    // (batch at the end of the log, high watermark then, last stable offset)
    let rows: Vec<(Vec<u8>, i64, i64)> = vec![
        (plain(0), 1, 1),
        (data(1, 0, 1, 2), 1, 1),
        (data(1, 2, 3, 1), 4, 1),
        (data(2, 0, 4, 1), 5, 1),
        (plain(5), 6, 1),
        // The end of the first is not replicated yet.
        (marker(1, 6), 6, 1),
        (plain(7), 7, 4),
        (data(1, 3, 8, 1), 9, 4),
        (marker(2, 9), 10, 8),
        // One without records changes nothing.
        (marker(3, 10), 10, 8),
        (marker(1, 11), 12, 12),
    ];
    let world = SimWorld::new(1);
    world.block_on(async {
        let (node, _broker, log) = opened(&world).await;
        for (bytes, high_watermark, stable) in rows {
            follow(&log, &bytes, node.clock().unix_ms());
            log.update_high_watermark(Offset(high_watermark));
            assert_eq!(log.last_stable_offset(), Offset(stable), "at {high_watermark}");
        }
    });
    world.end();
}

/// What is known of the transactions of a log, by looking at all of it.
#[derive(Default)]
struct Told {
    /// First offset, offset of the marker.
    all: Vec<(i64, Option<i64>)>,
    open: [Option<usize>; 4],
}

impl Told {
    fn stable(&self, high_watermark: i64) -> i64 {
        let unstable = self.all.iter().filter(|(_, end)| end.is_none_or(|end| end >= high_watermark));
        unstable.map(|(first, _)| *first).min().unwrap_or(high_watermark).min(high_watermark)
    }
}

#[test]
fn a_recovered_log_knows_its_open_transactions() {
    for seed in 0..40 {
        let (world, mut rng, mut told) = (SimWorld::new(seed), Rng::with_seed(seed), Told::default());
        let (mut end, mut sequences) = (0i64, [0i32; 4]);
        for _life in 0..6 {
            world.block_on(async {
                let (node, broker, log) = opened(&world).await;
                log.update_high_watermark(log.log_end_offset());
                assert_eq!(log.log_end_offset(), Offset(end), "seed {seed}");
                assert_eq!(log.last_stable_offset(), Offset(told.stable(end)), "seed {seed}, recovered");
                for _ in 0..rng.u8(..20) {
                    let id = rng.usize(..4);
                    let producer = i64::try_from(id).unwrap();
                    let now_ms = node.clock().unix_ms();
                    match rng.u8(..6) {
                        0..3 => {
                            follow(&log, &data(producer, sequences[id], end, 1), now_ms);
                            sequences[id] += 1;
                            if told.open[id].is_none() {
                                told.open[id] = Some(told.all.len());
                                told.all.push((end, None));
                            }
                        }
                        3 => {
                            follow(&log, &marker(producer, end), now_ms);
                            if let Some(open) = told.open[id].take() {
                                told.all[open].1 = Some(end);
                            }
                        }
                        _ => follow(&log, &plain(end), now_ms),
                    }
                    end += 1;
                    let high_watermark = log.high_watermark().0 + rng.i64(0..3);
                    log.update_high_watermark(Offset(high_watermark));
                    let expected = told.stable(high_watermark.min(end));
                    assert_eq!(log.last_stable_offset(), Offset(expected), "seed {seed}");
                }
                log.flush().await.unwrap();
                pause(&node, if rng.bool() { 3_000 } else { 0 }).await;
                if rng.bool() {
                    broker.stop().await;
                }
            });
            world.crash("a");
        }
        world.end();
    }
}

#[test]
fn records_that_are_deleted_hold_nothing_back() {
    let world = SimWorld::new(2);
    world.block_on(async {
        let (_node, _broker, log) = opened(&world).await;
        for base in 0..4 {
            follow(&log, &data(1, base, base.into(), 1), 1_000);
        }
        log.flush().await.unwrap();
        log.update_high_watermark(Offset(4));
        assert_eq!(log.last_stable_offset(), Offset(0));
        log.advance_log_start(Offset(2)).await.unwrap();
        assert_eq!(log.last_stable_offset(), Offset(2));
    });
    world.end();
}

#[test]
fn a_coordinator_that_was_replaced_ends_no_transaction() {
    let world = SimWorld::new(3);
    for life in 0..3 {
        world.block_on(async {
            let (node, _broker, log) = opened(&world).await;
            let now_ms = node.clock().unix_ms();
            let append = |bytes: &[u8]| log.append(bytes, AppendOrigin::Coordinator, LeaderEpoch(0), now_ms);
            if life == 0 {
                append(&data(1, 0, 0, 1)).unwrap();
                append(&marker_of(1, true, 7, 0)).unwrap();
            }
            let fenced = append(&marker_of(1, false, 6, 0));
            let is_fenced =
                matches!(fenced, Err(AppendError::CoordinatorFenced { incoming: 6, current: 7, .. }));
            assert!(is_fenced, "{fenced:?}");
            append(&marker_of(1, true, 7, 0)).unwrap();
            append(&batch(1, 1, 1, 1_000)).unwrap();
            log.flush().await.unwrap();
            pause(&node, if life == 1 { 3_000 } else { 0 }).await;
        });
        world.crash("a");
    }
    world.end();
}

/// What compaction leaves of a transaction that is gone: a marker without records.
#[test]
fn an_empty_control_batch_says_nothing() {
    let world = SimWorld::new(4);
    world.block_on(async {
        let (node, _broker, log) = opened(&world).await;
        let now_ms = node.clock().unix_ms();
        follow(&log, &data(1, 0, 0, 1), now_ms);
        let full = marker(1, 1);
        let mut empty = full[..model::RecordBatch::HEADER_SIZE].to_vec();
        let length = i32::try_from(empty.len() - model::RecordBatch::LOG_OVERHEAD).unwrap();
        empty[8..12].copy_from_slice(&length.to_be_bytes());
        empty[57..61].copy_from_slice(&0i32.to_be_bytes());
        let crc = crc32c::crc32c(&empty[model::RecordBatch::CRC_START..]);
        empty[17..21].copy_from_slice(&crc.to_be_bytes());
        follow(&log, &empty, now_ms);
        log.update_high_watermark(Offset(2));
        assert_eq!(log.last_stable_offset(), Offset(0));
    });
    world.end();
}

#[test]
fn a_cut_undoes_what_it_takes_of_a_transaction() {
    let world = SimWorld::new(9);
    world.block_on(async {
        let (_node, _broker, log) = opened(&world).await;
        for bytes in [plain(0), data(1, 0, 1, 2), marker(1, 3), data(2, 0, 4, 1), plain(5)] {
            follow(&log, &bytes, 1_000);
        }
        log.update_high_watermark(Offset(6));
        assert_eq!(log.last_stable_offset(), Offset(4));
        log.truncate_to(Offset(4), CutCommitted::Allow).await.unwrap();
        assert_eq!(log.last_stable_offset(), Offset(4), "the second has not begun");
        log.truncate_to(Offset(3), CutCommitted::Allow).await.unwrap();
        assert_eq!(log.last_stable_offset(), Offset(1), "the first has not ended");
        follow(&log, &marker(1, 3), 1_000);
        log.update_high_watermark(Offset(4));
        assert_eq!(log.last_stable_offset(), Offset(4));
        log.reset_to(Offset(50), CutCommitted::Allow).await.unwrap();
        assert_eq!((log.last_stable_offset(), log.high_watermark()), (Offset(50), Offset(50)));
    });
    world.end();
}

/// The producers of all aborted transactions.
async fn aborted(log: &SimLog) -> Vec<i64> {
    let end = log.log_end_offset();
    let (found, _) = log.aborted_transactions(Offset(0), end, end).await.unwrap();
    found.iter().map(|it| it.producer_id.0).collect()
}

#[test]
fn what_was_aborted_is_found_again_when_all_indexes_are_removed() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (node, broker, log) = opened(&world).await;
        for id in 0..40 {
            follow(&log, &[data(id, 0, 2 * id, 1), marker_of(id, false, 0, 2 * id + 1)].concat(), 0);
        }
        broker.stop().await;
        let dir = log.log_dir().path().join(log.topic_partition().to_string());
        for entry in node.disk().list_dir(&dir).await.unwrap().iter().filter(|it| it.name.ends_with("index"))
        {
            node.disk().remove_file(&dir.join(&entry.name)).await.unwrap();
        }
        for _ in 0..2 {
            let (_, broker, log) = opened(&world).await;
            assert_eq!(aborted(&log).await, Vec::from_iter(0..40));
            broker.stop().await;
        }
    });
}

#[test]
fn an_abort_that_is_cut_off_does_not_count() {
    for planted in [Some(storage::Mutant::KeepsCutAborts), None] {
        storage::plant(planted);
        let world = SimWorld::new(1);
        world.block_on(async {
            let (_, broker, log) = opened(&world).await;
            follow(&log, &[plain(0), data(1, 0, 1, 1), marker_of(1, false, 0, 2)].concat(), 0);
            broker.stop().await;
            let (_, _broker, log) = opened(&world).await;
            log.truncate_to(Offset(1), CutCommitted::Allow).await.unwrap();
            follow(&log, &[data(1, 0, 1, 1), marker_of(1, true, 0, 2)].concat(), 0);
            assert_eq!(aborted(&log).await.is_empty(), planted.is_none());
        });
    }
}

#[test]
fn a_copy_knows_the_batches_that_only_its_original_has_had() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (node, broker, copy) = opened(&world).await;
        let (original, now_ms) = (broker.log(1, &LogConfig::default()).await, node.clock().unix_ms());
        let batch =
            support::builder(7, 5, 20, now_ms).producer(ProducerId(7), ProducerEpoch(0), Sequence(0)).build();
        original.append(&batch, AppendOrigin::Client, LeaderEpoch(0), now_ms).unwrap();
        copy.reset_to(Offset(5), CutCommitted::Allow).await.unwrap();
        copy.adopt_producers(&original).await.unwrap();
        broker.stop().await;
        let (_, _broker, copy) = opened(&world).await;
        copy.append(&batch, AppendOrigin::Client, LeaderEpoch(0), now_ms).unwrap();
        assert_eq!(copy.log_end_offset(), Offset(5), "it is there twice");
    });
}

#[test]
fn few_aborts_are_told_at_a_time_also_behind_a_long_transaction() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (_node, _broker, log) = opened(&world).await;
        log.set_config(LogConfig::default());
        follow(&log, &data(1, 0, 0, 1), 0);
        for (sequence, base) in (0..1_500).zip((1..).step_by(2)) {
            follow(&log, &[data(2, sequence, base, 1), marker_of(2, false, 0, base + 1)].concat(), 0);
        }
        follow(&log, &marker_of(1, false, 0, 3_001), 0);
        let (mut from, mut told, end) = (Offset(0), 0, log.log_end_offset());
        while from < end {
            let (some, up_to) = log.aborted_transactions(from, from, end).await.unwrap();
            assert!(up_to > from && some.len() <= 512, "{} from {from}", some.len());
            assert_eq!(some.last().unwrap().first_offset, Offset(0), "the long one has records everywhere");
            (from, told) = (up_to, told + some.len() - 1);
        }
        assert_eq!(told, 1_500);
    });
    world.end();
}

/// The paths of the log's files whose names end with `ending`.
async fn files(node: &SimEffects, log: &SimLog, ending: &str) -> Vec<PathBuf> {
    let dir = log.log_dir().path().join(log.topic_partition().to_string());
    let entries = node.disk().list_dir(&dir).await.unwrap();
    entries.iter().filter(|it| it.name.ends_with(ending)).map(|it| dir.join(&it.name)).collect()
}

/// Write 60 transactions over several segments, abort the even ones, and stop.
async fn write_aborts(world: &SimWorld) -> (SimEffects, SimLog) {
    let (node, broker, log) = opened(world).await;
    for id in 0..60 {
        let transaction = [data(id, 0, 2 * id, 1), marker_of(id, id % 2 == 1, 0, 2 * id + 1)].concat();
        follow(&log, &transaction, node.clock().unix_ms());
    }
    broker.stop().await;
    (node, log)
}

#[test]
fn no_lost_or_emptied_side_file_changes_an_answer() {
    let endings = [".txnindex", ".aborts", ".index", ".timeindex", ".snapshot", ".batches", "-checkpoint"];
    for (ending, is_emptied) in endings.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let world = SimWorld::new(1);
        world.block_on(async {
            let (node, log) = write_aborts(&world).await;
            let (lost, indexes) = (files(&node, &log, ending).await, files(&node, &log, ".txnindex").await);
            assert!(!lost.is_empty() && indexes.len() > 3, "{ending}");
            for path in lost {
                node.disk().remove_file(&path).await.unwrap();
                if is_emptied {
                    node.disk().write_file(&path, Vec::new()).await.unwrap();
                }
            }
            for _ in 0..2 {
                let (_, broker, log) = opened(&world).await;
                assert_eq!(aborted(&log).await, Vec::from_iter((0..60).step_by(2)), "{ending}");
                assert_eq!(log.active_producers(100).len(), 60, "{ending}");
                assert_eq!(
                    log.end_offset_for_epoch(LeaderEpoch(0)),
                    (LeaderEpoch(0), Offset(120)),
                    "{ending}"
                );
                let first = log.offset_for_timestamp(1_000, Offset(120)).await.unwrap();
                assert_eq!(first.map(|it| it.offset), Some(Offset(0)), "{ending}");
                broker.stop().await;
                assert_eq!(files(&node, &log, ".txnindex").await, indexes, "rebuilt indexes are stored");
                assert_eq!(files(&node, &log, ".aborts").await.len(), indexes.len(), "{ending}");
            }
        });
        world.end();
    }
}

#[test]
fn the_loss_of_any_one_transaction_index_is_noticed() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (node, log) = write_aborts(&world).await;
        for path in files(&node, &log, ".txnindex").await {
            let content = node.disk().read_file(&path, 1 << 20).await.unwrap();
            node.disk().remove_file(&path).await.unwrap();
            let (_, broker, log) = opened(&world).await;
            assert_eq!(aborted(&log).await, Vec::from_iter((0..60).step_by(2)), "{}", path.display());
            broker.stop().await;
            assert_eq!(node.disk().read_file(&path, 1 << 20).await.unwrap(), content);
        }
    });
    world.end();
}

#[test]
fn a_lost_transaction_index_stays_known_while_the_log_grows() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (node, log) = write_aborts(&world).await;
        node.disk().remove_file(files(&node, &log, ".txnindex").await.last().unwrap()).await.unwrap();
        let (_, broker, log) = opened(&world).await;
        for id in 60..90 {
            follow(&log, &[data(id, 0, 2 * id, 1), marker_of(id, id % 2 == 1, 0, 2 * id + 1)].concat(), 0);
        }
        broker.stop().await;
        let (_, _broker, log) = opened(&world).await;
        assert_eq!(aborted(&log).await, Vec::from_iter((0..90).step_by(2)));
    });
    world.end();
}

#[test]
fn a_witness_file_goes_with_the_last_abort_of_its_segment() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let (node, broker, log) = opened(&world).await;
        follow(&log, &[plain(0), data(1, 0, 1, 1), marker_of(1, false, 0, 2)].concat(), 0);
        log.checkpoint().await.unwrap();
        assert_eq!(files(&node, &log, ".aborts").await.len(), 1);
        log.truncate_to(Offset(1), CutCommitted::Allow).await.unwrap();
        follow(&log, &plain(1), 0);
        broker.stop().await;
        assert_eq!(files(&node, &log, ".aborts").await.len(), 0);
    });
    world.end();
}

#[test]
fn a_new_replica_imports_the_producers_of_deleted_batches() {
    let world = SimWorld::new(1);
    let append = |log: &SimLog, bytes: &[u8]| log.append(bytes, AppendOrigin::Client, LeaderEpoch(0), 1_000);
    let (deleted, copied) = (support::idempotent(7, 0, 2), support::idempotent(7, 2, 1));
    world.block_on(async {
        let (node, broker, replica) = opened(&world).await;
        let (leader, now_ms) = (broker.log(1, &LogConfig::default()).await, node.clock().unix_ms());
        leader.append(&deleted, AppendOrigin::Client, LeaderEpoch(0), now_ms).unwrap();
        // Producer 1 has an open transaction, 2 has only a marker, and 3 begins after the new start.
        follow(&leader, &[data(1, 0, 2, 1), marker_of(2, false, 5, 3), data(3, 0, 4, 1)].concat(), now_ms);
        leader.append(&copied, AppendOrigin::Client, LeaderEpoch(0), now_ms).unwrap();
        let state = leader.export_producers(Offset(4)).await.unwrap();
        replica.reset_to(Offset(4), CutCommitted::Allow).await.unwrap();
        for length in [0, 3, 20] {
            assert!(replica.import_producers(Offset(4), &state[..length]).await.is_err());
        }
        replica.import_producers(Offset(3), &state).await.unwrap();
        assert_eq!(replica.active_producers(9), [], "its log starts elsewhere");
        replica.import_producers(Offset(4), &state).await.unwrap();
        assert_eq!(replica.active_producer(ProducerId(7)).unwrap().last_sequence, Sequence(1));
        assert!(!replica.knows_producer(ProducerId(3)));
        let rest = leader.read(Offset(4), 1 << 20, true, Offset(6)).await.unwrap();
        follow(&replica, &rest.in_memory().collect::<Vec<_>>().concat(), now_ms);
        assert_eq!(replica.active_producers(9), leader.active_producers(9));
        replica.flush().await.unwrap();
    });
    world.crash("a");
    world.block_on(async {
        let (_, _broker, replica) = opened(&world).await;
        for end in [6, 4] {
            replica.truncate_to(Offset(end), CutCommitted::Allow).await.unwrap();
            let retried = append(&replica, &deleted).unwrap();
            assert_eq!((retried.duplicate, retried.first_offset), (true, Offset(0)), "log end {end}");
            assert_eq!(replica.active_producer(ProducerId(1)).unwrap().transaction_start, Some(Offset(2)));
            assert_eq!(replica.active_producer(ProducerId(2)).unwrap().coordinator_epoch, 5);
        }
        assert!(!append(&replica, &copied).unwrap().duplicate, "it was truncated");
    });
    world.end();
}
