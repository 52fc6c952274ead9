//! Proves that a start writes nothing for logs that were closed in order: with thousands of them that is most of its time.

use model::{LeaderEpoch, Offset};
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};
use runtime::{Disk, Effects};
use storage::{LogConfig, LogManagerOptions};

use crate::support::{append_durably, batch, pause, read_all, start};

#[test]
fn logs_that_were_closed_in_order_are_opened_without_a_write() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    let config = LogConfig::default();
    world.block_on(async {
        // Without index entries, and with some.
        for (log, batches) in [(0, 1), (1, 40)] {
            for life in 0..3 {
                let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
                let before = world.disk("a").changes(OpKind::Any);
                let log = broker.log(log, &config).await;
                if life > 0 {
                    // Its file is opened as if it might not be there.
                    let changes = world.disk("a").changes(OpKind::Any) - before;
                    assert!(changes <= 1, "{batches} life {life}: {changes}");
                }
                for number in 0..batches {
                    append_durably(&log, &batch(number, 1, 500, 1_000)).await;
                }
                let expected = usize::try_from(batches * (life + 1)).unwrap();
                assert_eq!(read_all(&log, Offset(0), 100_000).await.unwrap().len(), expected);
                broker.stop().await;
            }
        }
    });
    world.end();
}

#[test]
fn an_epoch_without_records_writes_no_file() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        for life in 0..3 {
            let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
            let log = broker.log(0, &LogConfig::default()).await;
            log.assign_epoch(LeaderEpoch(life));
            pause(&node, 60_000).await;
            broker.stop().await;
            let written =
                world.disk("a").files().into_iter().filter(|path| path.starts_with("/data/topic-0"));
            assert_eq!(written.count(), 2, "life {life}: the log and its identity");
        }
    });
    world.end();
}

#[test]
fn epochs_whose_records_are_gone_are_not_written_at_each_start() {
    let world = SimWorld::new(1);
    let node = world.node("a");
    world.block_on(async {
        for life in 0..3 {
            let broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
            let log = broker.log(0, &LogConfig::default()).await;
            if life == 0 {
                append_durably(&log, &batch(0, 1, 500, 1_000)).await;
                log.assign_epoch(LeaderEpoch(1));
                log.advance_log_start(log.log_end_offset()).await.unwrap();
                log.apply_retention().await.unwrap();
            }
            log.assign_epoch(LeaderEpoch(1));
            pause(&node, 60_000).await;
            broker.stop().await;
            world.disk("a").inject(Fault::new(OpKind::Any, FaultKind::Eio).on("leader-epoch-checkpoint.tmp"));
        }
    });
    world.end();
}

#[test]
fn a_fresh_copy_of_a_stopped_directory_is_made_durable() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
        append_durably(&broker.log(0, &LogConfig::default()).await, &batch(0, 1, 500, 1_000)).await;
        broker.stop().await;
        let (node, original, copy) = (world.node("b"), world.disk("a"), world.disk("b"));
        for path in original.files() {
            let content = original.read(&path).unwrap();
            copy.set_content(&path, vec![0; content.len()]);
            node.disk().write_within(&path, 0, content).await.unwrap();
        }
        let unsynced =
            || Vec::from_iter(copy.files().into_iter().filter(|it| copy.read_stable(it) != copy.read(it)));
        assert!(unsynced().iter().any(|path| path.ends_with("meta.properties")));
        let _broker = start(node.clone(), LogManagerOptions::default()).await.unwrap();
        assert!(unsynced().is_empty(), "{:?}", unsynced());
    });
    world.end();
}
