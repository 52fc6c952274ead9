//! Proves that several log directories belong together, that each fails by itself, and that what may change while logs are in use
//! does so in each.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use model::{
    DirectoryId, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence,
    TopicPartition,
};
use runtime::sim::{Fault, FaultKind, OpKind, SimEffects, SimWorld};
use runtime::{Clock, Disk, Effects};
use storage::{
    AppendError, CleanerOptions, CompactionConfig, Log, LogConfig, LogDirOptions, LogDirPlaces, LogDirs,
    LogManagerOptions, LogManagers, StorageError,
};

use crate::support::{append, append_durably, batch, listen, pause, read_all, topic_id, tp};

fn places(partitions: &[&str], metadata: &str) -> LogDirPlaces {
    LogDirPlaces {
        partitions: partitions.iter().map(PathBuf::from).collect(),
        metadata: metadata.into(),
        metadata_log: TopicPartition::new("metadata", PartitionId(0)),
    }
}

async fn open_dirs(node: &SimEffects, places: &LogDirPlaces) -> Result<Arc<LogDirs>, StorageError> {
    let options = LogDirOptions { node_id: NodeId(1), cluster_id: None, lock: None };
    let dirs = LogDirs::open(node, places, options).await?;
    dirs.partitions(node).await?;
    Ok(dirs)
}

/// The storage of a broker on one shard, with the metadata log open.
struct Broker {
    dirs: Arc<LogDirs>,
    logs: Rc<LogManagers<SimEffects>>,
}

impl Broker {
    async fn start(node: &SimEffects, places: &LogDirPlaces) -> Self {
        let dirs = open_dirs(node, places).await.unwrap();
        let logs = LogManagers::open(node.clone(), Arc::clone(&dirs), LogManagerOptions::default());
        let logs = logs.await.unwrap();
        let directory = dirs.metadata().directory_id();
        let name = places.metadata_log.clone();
        logs.open_log(name, topic_id(), directory, LogConfig::default()).await.unwrap();
        Self { dirs, logs }
    }

    fn ids(&self) -> Vec<DirectoryId> {
        self.dirs.all().iter().map(|dir| dir.directory_id()).collect()
    }

    async fn log(&self, partition: i32, directory: DirectoryId) -> Rc<Log<SimEffects>> {
        self.logs.open_log(tp(partition), topic_id(), directory, LogConfig::default()).await.unwrap()
    }

    /// Stop in order; say which directories are clean.
    async fn stop(self, node: &SimEffects) -> Vec<bool> {
        let mut clean = Vec::new();
        for ((_, closed), dir) in self.logs.close().await.into_iter().zip(self.dirs.all()) {
            clean.push(closed.is_ok() && dir.mark_clean(node).await.is_ok());
        }
        clean
    }
}

fn meta(world: &SimWorld, dir: &str) -> String {
    let bytes = world.disk("a").read(format!("{dir}/meta.properties")).unwrap();
    String::from_utf8(bytes).unwrap()
}

fn value(meta: &str, key: &str) -> String {
    meta.lines().find_map(|line| line.strip_prefix(key)).unwrap().to_owned()
}

/// What a start with these directories is refused with.
async fn refusal(node: &SimEffects, places: &LogDirPlaces) -> String {
    open_dirs(node, places).await.map(drop).unwrap_err().to_string()
}

#[test]
fn a_new_directory_is_taken_in_and_a_foreign_one_refused() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let alone = Broker::start(&node, &places(&["/a"], "/a")).await;
        let first = alone.ids()[0];
        alone.log(0, DirectoryId::ZERO).await;
        assert_eq!(alone.stop(&node).await, [true]);
        let both = Broker::start(&node, &places(&["/a", "/b"], "/a")).await;
        assert!(both.dirs.all()[0].was_clean() && both.ids()[0] == first && both.ids()[1] != first);
        assert_eq!(both.stop(&node).await, [true, true]);
        assert_eq!(value(&meta(&world, "/a"), "cluster.id="), value(&meta(&world, "/b"), "cluster.id="));
        // Of another broker, and a copy.
        open_dirs(&node, &places(&["/other"], "/other")).await.unwrap();
        world.disk("a").set_content("/copy/meta.properties", meta(&world, "/b").into_bytes());
        for (dirs, metadata, words) in [
            (
                &["/a", "/other"][..],
                "/a",
                &["/other/meta.properties", "belongs to cluster", "from log.dirs"][..],
            ),
            (&["/a", "/b", "/copy"], "/a", &["/copy", "directory.id of /b", "a copy"]),
            (&["/b", "/a"], "/b", &["/a/metadata-0", "look for it in /b", "metadata.log.dir=/a"]),
            (&["/new", "/a"], "/new", &["/a/metadata-0", "look for it in /new"]),
        ] {
            let refusal = refusal(&node, &places(dirs, metadata)).await;
            for word in words {
                assert!(refusal.contains(word), "{word} is not in {refusal}");
            }
        }
        assert!(world.disk("a").read("/new/meta.properties").is_none(), "a refused start changes nothing");
        assert!(both_are_clean(&world));
        // A disk that was replaced.
        node.disk().remove_dir_all(std::path::Path::new("/a")).await.unwrap();
        world.disk("a").set_content("/b/topic-7/partition.metadata", b"x".to_vec());
        for (dirs, metadata) in [(&["/a", "/b"][..], "/a"), (&["/b"], "/b")] {
            let refusal = refusal(&node, &places(dirs, metadata)).await;
            assert!(refusal.contains("no metadata-0 here") && refusal.contains("/b/topic-7"), "{refusal}");
        }
    });
    world.end();
}

fn both_are_clean(world: &SimWorld) -> bool {
    ["/a", "/b"].iter().all(|dir| world.disk("a").read(format!("{dir}/.kafka_cleanshutdown")).is_some())
}

#[test]
fn a_directory_that_fails_takes_its_own_logs_only() {
    for seed in 10..30 {
        let world = SimWorld::new(seed);
        let node = world.node("a");
        let places = places(&["/a", "/b", "/c"], "/a");
        let sent: Vec<(i64, Bytes)> = world.block_on(async {
            let broker = Broker::start(&node, &places).await;
            let ids = broker.ids();
            let [good, bad] = [broker.log(0, ids[2]).await, broker.log(1, ids[1]).await];
            let idle = broker.log(2, ids[1]).await;
            let mut sent = Vec::new();
            for i in 0..5 {
                let bytes = batch(i, 1, 500, 1_000);
                append_durably(&good, &bytes).await;
                sent.push((append_durably(&bad, &bytes).await.first_offset.0, bytes));
            }
            // Their recovery points are written.
            pause(&node, 5_000).await;
            let op = if seed % 2 == 0 { OpKind::Write } else { OpKind::Any };
            world.disk("a").inject(Fault::new(op, FaultKind::Eio).on("/b/"));
            let heard = listen(&bad);
            append(&bad, &batch(5, 1, 500, 1_000)).unwrap();
            append(&good, &batch(5, 1, 500, 1_000)).unwrap();
            assert!(bad.flush().await.is_err(), "seed {seed}");
            good.flush().await.unwrap();
            assert_eq!(bad.durable_end(), Offset(5), "seed {seed}: not acknowledged");
            assert!(heard.failed.borrow().is_some());
            for log in [&bad, &idle] {
                let refused = append(log, &batch(6, 1, 500, 1_000));
                let is_failed =
                    matches!(refused, Err(AppendError::Storage(StorageError::DirectoryFailed(_))));
                assert!(is_failed, "{refused:?}");
            }
            append_durably(&good, &batch(6, 1, 500, 1_000)).await;
            // Neither do new logs go there, nor deletions: what a disk does that has failed once is not believed.
            world.disk("a").clear_faults();
            let refused = broker.logs.open_log(tp(3), topic_id(), ids[1], LogConfig::default()).await;
            assert!(matches!(refused, Err(StorageError::DirectoryFailed(_))));
            let recovery_points = || world.disk("a").read("/b/recovery-point-offset-checkpoint").unwrap();
            let before = recovery_points();
            broker.logs.forget_checkpoints(&[Rc::clone(&bad), Rc::clone(&idle)]).await.unwrap();
            assert_eq!(recovery_points(), before, "seed {seed}");
            assert!(broker.logs.delete_log(&idle).await.is_err());
            let working: Vec<_> = broker.dirs.working().map(|dir| dir.directory_id()).collect();
            assert!(working == [ids[0], ids[2]] && !broker.dirs.are_failed());
            let (stats, by_dir) = broker.logs.stats_with_sizes().await;
            assert!(!stats.failed && by_dir.iter().map(|dir| dir.failure.is_some()).eq([false, true, false]));
            drop((good, bad, idle));
            assert_eq!(broker.stop(&node).await, [true, false, true], "seed {seed}");
            sent
        });
        world.crash("a");
        let node = world.node("a");
        world.block_on(async {
            let broker = Broker::start(&node, &places).await;
            let bad = broker.log(1, broker.ids()[1]).await;
            let found = read_all(&bad, Offset(0), 1 << 20).await.unwrap();
            assert_eq!(found[..5], sent, "seed {seed}: what was acknowledged is there");
            assert_eq!(broker.log(0, broker.ids()[2]).await.log_end_offset(), Offset(7));
        });
        world.end();
    }
}

#[test]
fn nothing_is_written_any_more_without_the_metadata() {
    let world = SimWorld::new(2);
    let node = world.node("a");
    world.block_on(async {
        let broker = Broker::start(&node, &places(&["/a", "/b"], "/a")).await;
        let ids = broker.ids();
        let [first, other] = [broker.log(0, ids[0]).await, broker.log(1, ids[1]).await];
        append_durably(&other, &batch(0, 1, 10, 1_000)).await;
        world.disk("a").inject(Fault::new(OpKind::Write, FaultKind::Eio).on("/a/"));
        append(&first, &batch(1, 1, 10, 1_000)).unwrap();
        assert!(first.flush().await.is_err() && broker.dirs.are_failed());
        assert!(append(&other, &batch(1, 1, 10, 1_000)).is_err());
        assert_eq!(read_all(&other, Offset(0), 1 << 20).await.unwrap().len(), 1, "it can still be read");
        assert!(broker.logs.stats().failed);
    });
    world.end();
}

#[test]
fn a_directory_that_cannot_be_opened_is_left_out_unless_the_metadata_needs_it() {
    let world = SimWorld::new(3);
    let node = world.node("a");
    let both = places(&["/a", "/b"], "/a");
    world.block_on(async {
        let broker = Broker::start(&node, &both).await;
        let ids = broker.ids();
        append_durably(&broker.log(0, ids[1]).await, &batch(0, 1, 10, 1_000)).await;
        broker.stop(&node).await;
        world.disk("a").inject(Fault::new(OpKind::Any, FaultKind::Eio).on("/b"));
        let broker = Broker::start(&node, &both).await;
        assert_eq!((broker.ids(), broker.dirs.unopened().len()), (vec![ids[0]], 1));
        for directory in [ids[1], DirectoryId::ZERO] {
            let refused = broker.logs.open_log(tp(0), topic_id(), directory, LogConfig::default()).await;
            let error = refused.map(drop).unwrap_err();
            assert!(matches!(error, StorageError::NoDirectory { .. }), "{error}");
            assert!(error.to_string().contains("could not be opened at the start"), "{error}");
        }
        assert!(world.disk("a").read("/a/topic-0/partition.metadata").is_none(), "not created elsewhere");
        broker.stop(&node).await;
        world.disk("a").clear_faults();
        let broker = Broker::start(&node, &both).await;
        assert_eq!(broker.log(0, ids[1]).await.log_end_offset(), Offset(1));
        broker.stop(&node).await;
        world.disk("a").inject(Fault::new(OpKind::Any, FaultKind::Eio).on("/a"));
        assert!(open_dirs(&node, &both).await.is_err(), "the metadata log is there");
    });
    world.end();
}

#[test]
fn a_power_cut_at_any_write_loses_nothing_in_any_directory() {
    for nth in (1..120).step_by(3) {
        let world = SimWorld::new(nth);
        let places = places(&["/a", "/b"], "/a");
        let mut acknowledged = [0, 0];
        world.disk("a").crash_at(OpKind::Any, nth);
        let node = world.node("a");
        world.run_on(&node, async {
            let broker = Broker::start(&node, &places).await;
            for round in 0..20 {
                for (partition, directory) in (0..).zip(broker.ids()) {
                    let log = broker.log(partition, directory).await;
                    append_durably(&log, &batch(round, 1, 100, 1_000)).await;
                    acknowledged[usize::try_from(partition).unwrap()] = log.durable_end().0;
                }
                pause(&node, 100).await;
            }
        });
        world.crash("a");
        let node = world.node("a");
        world.block_on(async {
            let broker = Broker::start(&node, &places).await;
            for (partition, directory) in (0..).zip(broker.ids()) {
                let log = broker.log(partition, directory).await;
                let end = log.log_end_offset().0;
                assert!(
                    log.offline().is_none() && end >= acknowledged[usize::try_from(partition).unwrap()],
                    "{nth}"
                );
            }
            broker.stop(&node).await;
        });
        world.end();
    }
}

#[test]
fn changed_options_count_at_once() {
    let world = SimWorld::new(7);
    let node = world.node("a");
    world.block_on(async {
        let dirs = open_dirs(&node, &places(&["/a", "/b"], "/a")).await.unwrap();
        let never = LogManagerOptions {
            cleaner: CleanerOptions { check_ms: u64::MAX, ..CleanerOptions::default() },
            producer_id_expiration_ms: u64::MAX,
            producer_expiry_check_ms: 1_000,
            ..LogManagerOptions::default()
        };
        let logs = LogManagers::open(node.clone(), Arc::clone(&dirs), never.clone()).await.unwrap();
        let compaction = CompactionConfig { dirty_ratio_min_ppm: 0, ..CompactionConfig::default() };
        let config = LogConfig {
            segment_bytes: 1_000,
            compact: true,
            compaction,
            delete_retention: false,
            ..LogConfig::default()
        };
        let directory = dirs.all()[1].directory_id();
        let log = logs.open_log(tp(0), topic_id(), directory, config).await.unwrap();
        for sequence in 0..30 {
            let batch = RecordBatchBuilder::new(Offset(0)).record(1_000, Some(b"key"), Some(&[0; 100]));
            let batch = batch.producer(ProducerId(1), ProducerEpoch(0), Sequence(sequence));
            append_durably(&log, &batch.build()).await;
        }
        pause(&node, 100_000).await;
        assert_eq!((logs.stats().cleanings, logs.stats().producers), (0, 1));
        logs.reconfigure(&LogManagerOptions {
            cleaner: CleanerOptions { check_ms: 1_000, ..CleanerOptions::default() },
            producer_id_expiration_ms: 10_000,
            disk_reserve_bytes: 12_345,
            ..never
        });
        pause(&node, 3_000).await;
        let stats = logs.stats();
        assert!(stats.cleanings > 0);
        assert_eq!((stats.producers, stats.disk_reserve_bytes), (0, 12_345));
    });
    world.end();
}

/// A start goes through old metadata, in which a former topic of the name was in another directory.
#[test]
fn a_deletion_leaves_the_checkpoints_of_a_namesake_in_another_directory() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = Broker::start(&node, &places(&["/a", "/b"], "/a")).await;
        let [former, later] = [broker.log(0, broker.ids()[0]).await, broker.log(0, broker.ids()[1]).await];
        let view = model::LeaderEpoch(3);
        broker.logs.all()[1].write_views([(&*later, view)]).await.unwrap();
        broker.logs.forget_checkpoints(std::slice::from_ref(&former)).await.unwrap();
        broker.logs.delete_log(&former).await.unwrap();
        assert_eq!(later.view(), view);
    });
    world.end();
}

#[test]
fn a_name_is_locked_by_one_holder_at_a_time() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.run_on(&node, async {
        let dirs = open_dirs(&node, &places(&["/a"], "/a")).await.unwrap();
        let (first, other, clock) = (tp(0), tp(1), node.clock());
        let held = dirs.lock_name(&node, &first).await;
        let _other = dirs.lock_name(&node, &other).await;
        let mut again = std::pin::pin!(dirs.lock_name(&node, &first));
        let second = std::time::Duration::from_secs(1);
        assert!(clock.finish_by(clock.now() + second, again.as_mut()).await.is_none());
        drop(held);
        assert!(clock.finish_by(clock.now() + second, again).await.is_some());
    });
}
