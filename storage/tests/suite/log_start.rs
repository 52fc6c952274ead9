//! A log start that retention has shown to readers survives a crash.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::Effects;
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};
use storage::{CutCommitted, LogConfig, LogManagerOptions};

use crate::support::{append_durably, batch, pause, read_all, start};

fn keeping(retention_bytes: Option<u64>) -> LogConfig {
    LogConfig { retention_bytes, retention_ms: None, segment_bytes: 6_000, ..LogConfig::default() }
}

fn checking_every(retention_check_ms: u64) -> LogManagerOptions {
    LogManagerOptions { retention_check_ms, ..LogManagerOptions::default() }
}

fn slow_checkpoint() -> Fault {
    Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_secs(1))).on("log-start-offset-checkpoint")
}

#[test]
fn a_power_cut_during_retention_does_not_lower_a_start_that_was_visible() {
    for is_periodic in [false, true] {
        for at in 1.. {
            let world = SimWorld::new(at);
            let node = world.node("a");
            let logs = RefCell::new(Vec::new());
            let finished = world.run_on(&node, async {
                let options = checking_every(if is_periodic { 500 } else { 300_000 });
                let broker = start(node.clone(), options).await.unwrap();
                for partition in 0..2 {
                    let log = broker.log(partition, &keeping(None)).await;
                    for i in 0..12 {
                        append_durably(&log, &batch(i, 1, 1_500, 1_000)).await;
                    }
                    logs.borrow_mut().push(log);
                }
                pause(&node, 3_000).await;
                world.disk("a").crash_at(OpKind::Any, at);
                logs.borrow()[0].set_config(keeping(Some(4_000)));
                logs.borrow()[1].set_config(keeping(Some(0)));
                if !is_periodic {
                    broker.manager.apply_retention().await.unwrap();
                }
                pause(&node, 2_000).await;
            });
            let seen = Vec::from_iter(logs.take().iter().map(|log| log.log_start_offset()));
            if world.is_up("a") {
                world.crash("a");
            }
            let node = world.node("a");
            world.block_on(async {
                let broker = start(node.clone(), checking_every(300_000)).await.unwrap();
                for (partition, seen) in (0..).zip(&seen) {
                    let log = broker.log(partition, &keeping(None)).await;
                    let first = log.log_start_offset();
                    assert!(first >= *seen, "cut at {at}: the start went from {seen} to {first}");
                    let batches = read_all(&log, first, 1 << 20).await.unwrap();
                    assert_eq!(first.plus(batches.len().try_into().unwrap()), Offset(12), "cut at {at}");
                }
            });
            world.end();
            if finished.is_some() {
                assert!(at > 10 && seen[0] > Offset::ZERO && seen[1] == Offset(12), "{at}: {seen:?}");
                break;
            }
        }
    }
}

#[test]
fn the_logs_of_a_retention_pass_share_one_checkpoint() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), checking_every(500)).await.unwrap();
        let mut logs = Vec::new();
        for partition in 0..100 {
            let log = broker.log(partition, &keeping(None)).await;
            append_durably(&log, &batch(0, 1, 100, 1_000)).await;
            logs.push(log);
        }
        world.disk("a").inject(slow_checkpoint());
        logs.iter().for_each(|log| log.set_config(keeping(Some(0))));
        pause(&node, 900).await;
        assert!(logs.iter().all(|log| log.log_start_offset() == Offset::ZERO));
        // A checkpoint for each log would take at least 100 s.
        pause(&node, 30_000).await;
        assert!(logs.iter().all(|log| log.log_start_offset() == Offset(1)));
    });
    world.end();
}

#[test]
fn a_record_that_arrives_during_the_checkpoint_stays() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        let broker = start(node.clone(), checking_every(300_000)).await.unwrap();
        let log = broker.log(0, &keeping(None)).await;
        append_durably(&log, &batch(0, 1, 100, 1_000)).await;
        world.disk("a").inject(slow_checkpoint());
        let same = Rc::clone(&log);
        node.spawn(async move { same.apply_retention_before(Offset(1), &keeping(Some(0))).await.unwrap() });
        pause(&node, 100).await;
        append_durably(&log, &batch(1, 1, 100, 1_000)).await;
        assert_eq!(log.log_start_offset(), Offset::ZERO);
        pause(&node, 30_000).await;
        assert_eq!(log.log_start_offset(), Offset(1));
        assert_eq!(read_all(&log, Offset(1), 1 << 20).await.unwrap().len(), 1);
    });
    world.end();
}

/// After an unclean election, a follower may truncate below a start that readers do not see yet.
#[test]
fn a_truncation_during_the_checkpoint_lowers_the_start_on_disk() {
    for is_retention in [false, true] {
        let world = SimWorld::new(1);
        let node = world.node("a");
        world.block_on(async {
            let broker = start(node.clone(), checking_every(500)).await.unwrap();
            let log = broker.log(0, &keeping(None)).await;
            for i in 0..3 {
                append_durably(&log, &batch(i, 1, 100, 1_000)).await;
            }
            world.disk("a").inject(slow_checkpoint());
            if is_retention {
                log.set_config(keeping(Some(0)));
            } else {
                let same = Rc::clone(&log);
                node.spawn(async move { assert!(same.advance_log_start(Offset(3)).await.is_err()) });
            }
            pause(&node, 700).await;
            log.set_config(keeping(None));
            log.truncate_to(Offset(1), CutCommitted::Allow).await.unwrap();
            append_durably(&log, &batch(3, 1, 100, 1_000)).await;
        });
        world.crash("a");
        world.disk("a").clear_faults();
        let node = world.node("a");
        world.block_on(async {
            let broker = start(node.clone(), checking_every(500)).await.unwrap();
            let log = broker.log(0, &keeping(None)).await;
            assert_eq!(read_all(&log, Offset(1), 1 << 20).await.unwrap().len(), 1);
        });
        world.end();
    }
}
