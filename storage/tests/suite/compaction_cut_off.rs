//! Proves that a cleaning that is cut off, has nothing to clean, or meets what Apache Kafka leaves harms neither the log nor a later
//! one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;

use futures_util::future::{Either, join, select};
use model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, RecordBatch, RecordBatchBuilder, Sequence};
use runtime::sim::{Fault, FaultKind, OpKind, SimEffects, SimWorld};
use runtime::{Disk, Effects};
use storage::{CommitMode, CompactionConfig, Log, LogConfig, LogManagerOptions};

use crate::support::{Broker, pause, read_all, start};

const DIR: &str = "/data/topic-0";
const KEYS: i64 = 7;

/// Until then all segments are sealed that are full.
const SEALED_MS: u64 = 5_000;

fn config() -> LogConfig {
    let compaction = CompactionConfig { dirty_ratio_min_ppm: 0, ..CompactionConfig::default() };
    LogConfig {
        segment_bytes: 1_700,
        segment_ms: u64::MAX,
        file_delete_delay_ms: 0,
        retention_ms: None,
        compact: true,
        compaction,
        ..LogConfig::default()
    }
}

/// Clean only when it is told to.
fn options() -> LogManagerOptions {
    let mut options = LogManagerOptions::default();
    options.cleaner.enable = false;
    options
}

type SimLog = Rc<Log<SimEffects>>;

/// Most keys come again and again, some never.
fn key(number: i64) -> String {
    if number % 6 == 0 { format!("once-{number}") } else { format!("key-{}", number % KEYS) }
}

fn keyed(number: i64) -> RecordBatchBuilder {
    let (key, value) = (key(number), format!("{number:0>200}"));
    RecordBatchBuilder::new(Offset(number)).record(1_000, Some(key.as_bytes()), Some(value.as_bytes()))
}

/// Each record has its number for an offset.
async fn write(log: &SimLog, numbers: Range<i64>) {
    for number in numbers {
        follow(log, keyed(number)).await;
    }
}

async fn follow(log: &SimLog, batch: RecordBatchBuilder) {
    log.append_as_follower(&batch.leader_epoch(LeaderEpoch(0)).build(), LeaderEpoch(0), 1_000).unwrap();
    log.flush().await.unwrap();
    log.update_high_watermark(log.durable_end());
}

/// The log has the newest of these records of each key.
async fn check(log: &SimLog, numbers: impl IntoIterator<Item = i64>, what: &str) {
    assert!(log.offline().is_none(), "{what}: {:?}", log.offline());
    log.check_invariants();
    let mut found = BTreeMap::new();
    let replay = log.replay(Offset(0), |batch| {
        for record in batch.iter().map(Result::unwrap).filter(|_| !batch.is_control()) {
            found.insert(String::from_utf8(record.key.unwrap().to_vec()).unwrap(), record.offset.0);
        }
    });
    replay.await.unwrap();
    let newest: BTreeMap<String, i64> = numbers.into_iter().map(|number| (key(number), number)).collect();
    assert_eq!(found, newest, "{what}");
}

fn names(world: &SimWorld, ending: &str) -> Vec<String> {
    let files = world.disk("a").files();
    let names = files.iter().filter(|path| path.starts_with(DIR)).map(|path| path.display().to_string());
    names.filter_map(|name| name.strip_suffix(ending).map(str::to_owned)).collect()
}

/// A cleaning that finds no room for its second segment.
async fn clean_without_room(world: &SimWorld, node: &SimEffects) -> (Broker, SimLog) {
    let broker = start(node.clone(), options()).await.unwrap();
    let log = broker.log(0, &config()).await;
    write(&log, 0..60).await;
    pause(node, SEALED_MS).await;
    let mut full = Fault::new(OpKind::Write, FaultKind::NoSpace).on(".log.cleaned");
    full.skip = 1;
    world.disk("a").inject(full);
    assert!(log.compact().await.unwrap_err().is_disk_full());
    world.disk("a").clear_faults();
    // The next cleaning begins behind where this one ended.
    log.advance_log_start(Offset(12)).await.unwrap();
    log.apply_retention().await.unwrap();
    (broker, log)
}

#[test]
fn a_cleaning_without_room_leaves_nothing_that_a_later_power_cut_makes_a_loss_of() {
    let first = {
        let world = SimWorld::new(1);
        let node = world.node("a");
        world.block_on(async {
            let _open = clean_without_room(&world, &node).await;
            assert_eq!(names(&world, ".cleaned"), Vec::<String>::new(), "it takes room where there is none");
        });
        world.disk("a").changes(OpKind::Any)
    };
    for at in first + 1.. {
        let world = SimWorld::new(1);
        let node = world.node("a");
        world.disk("a").crash_at(OpKind::Any, at);
        let live = async {
            let (_broker, log) = clean_without_room(&world, &node).await;
            assert!(log.compact().await.unwrap());
        };
        let whole = world.run_on(&node, live).is_some();
        if world.is_up("a") {
            world.crash("a");
        }
        let node = world.node("a");
        let what = format!("power cut at {at}");
        world.block_on(async {
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &config()).await;
            assert_eq!(log.log_end_offset(), Offset(60), "{what}");
            check(&log, 12..60, &what).await;
            pause(&node, SEALED_MS).await;
        });
        let logs = names(&world, ".log");
        assert!(names(&world, ".index").iter().all(|index| logs.contains(index)), "{what}: an index is left");
        world.end();
        if whole {
            assert!(at > first + 30, "{at} operations");
            break;
        }
    }
}

fn with_log<F: Future<Output = ()>>(script: impl FnOnce(SimEffects, Broker, SimLog) -> F) {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &config()).await;
        write(&log, 0..60).await;
        pause(&node, SEALED_MS).await;
        script(node.clone(), broker, log).await;
    });
    world.end();
}

#[test]
fn a_stop_does_not_wait_until_a_new_segment_can_have_its_names() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &config()).await;
        write(&log, 0..60).await;
        pause(&node, SEALED_MS).await;
        world
            .disk("a")
            .inject(Fault::new(OpKind::Meta, FaultKind::NoSpace).on(".timeindex.swap").except(".tmp"));
        node.spawn(async move {
            log.compact().await.unwrap_err();
        });
        pause(&node, 1_000).await;
        assert_eq!(names(&world, ".log.swap").len(), 1);
        let (stopped, late) = (pin!(broker.stop()), pin!(pause(&node, 60_000)));
        assert!(matches!(select(stopped, late).await, Either::Left(_)), "it hangs");
        world.disk("a").clear_faults();
        let broker = start(node.clone(), options()).await.unwrap();
        check(&broker.log(0, &config()).await, 0..60, "opened again").await;
        assert_eq!(names(&world, ".swap"), Vec::<String>::new());
    });
    world.end();
}

/// What compaction leaves out and what a power cut has taken are told apart.
#[test]
fn a_power_cut_takes_the_end_of_a_log_that_does_not_wait_for_the_disk_and_nothing_before_it() {
    let config = LogConfig { commit_mode: CommitMode::Kafka, ..config() };
    let mut lost = 0;
    for seed in 0..20 {
        let world = SimWorld::new(seed);
        let node = world.node("a");
        world.block_on(async {
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &config).await;
            write(&log, 0..60).await;
            pause(&node, SEALED_MS).await;
            assert!(log.compact().await.unwrap());
            write(&log, 60..100).await;
        });
        world.crash("a");
        let node = world.node("a");
        world.block_on(async {
            let broker = start(node.clone(), options()).await.unwrap();
            let log = broker.log(0, &config).await;
            let end = log.log_end_offset().0;
            assert!((60..=100).contains(&end), "seed {seed}: {end}");
            lost += 100 - end;
            check(&log, 0..end, &format!("seed {seed}, up to {end}")).await;
        });
        world.end();
    }
    assert!(lost > 100, "{lost}");
}

/// Its followers begin a segment with the first record that they get, wherever the one before ends.
#[test]
fn a_gap_that_apache_kafka_left_costs_nothing_when_the_recovery_point_is_lost() {
    let config = LogConfig { commit_mode: CommitMode::Kafka, ..config() };
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), options()).await.unwrap();
        write(&broker.log(0, &config).await, 0..60).await;
        pause(&node, SEALED_MS).await;
    });
    world.kill("a");
    let (disk, node) = (world.disk("a"), world.node("a"));
    world.block_on(async {
        let second = names(&world, ".log").swap_remove(1);
        let content = disk.read(format!("{second}.log")).unwrap();
        let first = RecordBatch::parse(&content).unwrap();
        for ending in ["log", "index", "timeindex", "snapshot"] {
            node.disk().remove_file(Path::new(&format!("{second}.{ending}"))).await.unwrap();
        }
        let missing = first.base_offset().0;
        disk.set_content(format!("{DIR}/{:020}.log", missing + 1), content[first.size()..].to_vec());
        disk.set_content("/data/recovery-point-offset-checkpoint", b"damaged".to_vec());
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &config).await;
        check(&log, (0..60).filter(|number| *number != missing), "opened again").await;
    });
    world.end();
}

/// Under transactions most segments end within one.
#[test]
fn a_transaction_whose_end_is_in_the_active_segment_holds_up_no_cleaning() {
    with_log(async |node, _broker, log| {
        let in_transaction = |builder: RecordBatchBuilder, attributes: i16| {
            builder.producer(ProducerId(4), ProducerEpoch(0), Sequence(0)).attributes(attributes)
        };
        log.compact().await.unwrap();
        let sealed = log.segment_count();
        follow(&log, in_transaction(keyed(60), 0x10)).await;
        write(&log, 61..75).await;
        let end = RecordBatchBuilder::new(Offset(75)).record(1_000, Some(&[0, 0, 0, 1]), Some(&[0; 6]));
        follow(&log, in_transaction(end, 0x30)).await;
        assert_eq!(log.last_stable_offset(), Offset(76));
        pause(&node, SEALED_MS).await;
        assert!(log.segment_count() > sealed);
        assert!(log.compact().await.unwrap());
        assert!(log.first_dirty_offset() > Offset(61));
        assert!(!log.compact().await.unwrap(), "nothing is dirty");
        write(&log, 76..90).await;
        pause(&node, SEALED_MS).await;
        assert!(log.compact().await.unwrap());
        check(&log, (0..75).chain(76..90), "in the end").await;
    });
}

#[test]
fn a_gap_that_no_segment_spans_is_compacted_around() {
    with_log(async |node, broker, log| {
        let far = 3 << 31;
        write(&log, far..far + 20).await;
        pause(&node, SEALED_MS).await;
        assert!(log.compact().await.unwrap());
        check(&log, (0..60).chain(far..far + 20), "compacted").await;
        broker.stop().await;
        let broker = start(node.clone(), options()).await.unwrap();
        check(&broker.log(0, &config()).await, (0..60).chain(far..far + 20), "opened again").await;
    });
}

/// Apache Kafka notes in a checkpoint alone which logs it has compacted.
#[test]
fn what_apache_kafka_has_compacted_can_be_read_whatever_the_policy_is_now() {
    with_log(async |node, broker, log| {
        assert!(log.compact().await.unwrap());
        broker.stop().await;
        node.disk().remove_file(&Path::new(DIR).join("compacted")).await.unwrap();
        let broker = start(node.clone(), options()).await.unwrap();
        let log = broker.log(0, &LogConfig { compact: false, ..config() }).await;
        check(&log, 0..60, "not compacted any more").await;
        read_all(&log, Offset(0), 700).await.unwrap();
    });
}

#[test]
fn a_log_that_is_not_to_be_compacted_any_more_keeps_what_it_has() {
    with_log(async |_node, _broker, log| {
        let before = log.size_bytes();
        let (compacted, ()) = join(log.compact(), async {
            log.set_config(LogConfig { compact: false, ..config() });
        })
        .await;
        assert!(!compacted.unwrap());
        assert_eq!(log.size_bytes(), before);
    });
}
