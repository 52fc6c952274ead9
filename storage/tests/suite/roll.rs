//! Proves that the first write to a new segment does not wait for the segment's name to be durable, and that nothing in it is
//! acknowledged before the name is; and that a deletion does not wait for full segments to be sealed.

use std::time::Duration;

use model::Offset;
use runtime::Clock;
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};
use storage::{LogConfig, LogManagerOptions};

use crate::support::{append, append_durably, batch, pause, read_all, start, tp};

#[test]
fn a_new_file_is_written_while_its_name_becomes_durable() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    let config = LogConfig { segment_bytes: 1_000, ..LogConfig::default() };
    world.run_on(&node, async {
        let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
        let log = broker.log(0, &config).await;
        append_durably(&log, &batch(0, 1, 800, 1_000)).await;
        let slow = Fault::new(OpKind::Sync, FaultKind::Slow(Duration::from_secs(3_600)));
        world.disk("a").inject(slow.on("/data/topic-0").after(0, 1));
        append(&log, &batch(1, 1, 800, 1_000)).unwrap();
        pause(&node, 1_000).await;
        assert_eq!(log.segment_count(), 2);
        let written = world.disk("a").read("/data/topic-0/00000000000000000001.log").unwrap();
        assert!(written.len() > 800, "the new file is written");
        assert_eq!(log.durable_end(), Offset(1), "and a power cut may take it away");
    });
    world.crash("a");
    let node = world.node("a");
    world.run_on(&node, async {
        let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
        let log = broker.log(0, &config).await;
        assert!(log.offline().is_none());
        assert!(!read_all(&log, Offset(0), 10_000).await.unwrap().is_empty());
        append_durably(&log, &batch(2, 1, 800, 1_000)).await;
        broker.stop().await;
    });
    world.end();
}

#[test]
fn a_deletion_does_not_wait_for_a_backlog_of_segments_to_seal() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    let config = LogConfig { segment_bytes: 1_000, ..LogConfig::default() };
    world.run_on(&node, async {
        let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
        let log = broker.log(0, &config).await;
        world.disk("a").inject(Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_secs(1))).on("index"));
        for i in 0..30 {
            append_durably(&log, &batch(i, 1, 800, 1_000)).await;
        }
        let began = world.clock().now();
        broker.manager.delete_log(&tp(0)).await.unwrap();
        let took = world.clock().now().since(began);
        assert!(took < Duration::from_secs(15), "it waits for one segment at most: {took:?}");
    });
}

#[test]
fn a_deletion_does_not_wait_for_the_maintenance_of_other_logs() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    let config = LogConfig { segment_bytes: 1_000, ..LogConfig::default() };
    world.run_on(&node, async {
        // So few open files allow the maintenance of one log at a time.
        let options = LogManagerOptions { active_open_max: 7, ..LogManagerOptions::default() };
        let broker = start(node.clone(), options).await.unwrap();
        let logs = [broker.log(0, &config).await, broker.log(1, &config).await];
        let slow = Fault::new(OpKind::Any, FaultKind::Slow(Duration::from_secs(60)));
        world.disk("a").inject(slow.on("topic-0/00000000000000000000.index"));
        for log in &logs {
            for i in 0..2 {
                append_durably(log, &batch(i, 1, 800, 1_000)).await;
            }
            pause(&node, 2_000).await;
        }
        let began = world.clock().now();
        broker.manager.delete_log(&tp(1)).await.unwrap();
        let took = world.clock().now().since(began);
        assert!(took < Duration::from_secs(1), "{took:?}");
    });
}
