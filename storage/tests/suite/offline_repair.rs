//! Logs that recovery has left offline repair each other, although no replica can lead meanwhile.

use model::{Offset, ProducerId};
use runtime::sim::{OpKind, SimWorld};
use runtime::{Disk, Effects};
use storage::{Copied, RepairError, StorageError};

use crate::repair::{
    BATCH_BYTES, Others, RECORDS, SimLog, compacted, config, filled, flip, in_world, open, recover, segment,
    stored, table, with_abort,
};
use crate::support::Broker;

/// Stop a broker and remove its producer snapshots, so that the next start reads all segments.
async fn stop_for_scan(world: &SimWorld, name: &str, broker: Broker) {
    broker.stop().await;
    world.kill(name);
    for path in world.disk(name).files().iter().filter(|it| it.extension().is_some_and(|it| it == "snapshot"))
    {
        world.node(name).disk().remove_file(path).await.unwrap();
    }
    world.node(name).disk().sync_dir("/data/topic-0".as_ref()).await.unwrap();
}

/// A log whose recovery has stopped at the first of these offsets.
async fn offline(world: &SimWorld, name: &str, compact: bool, damaged: &[i64]) -> (Broker, SimLog) {
    stop_for_scan(world, name, filled(world, name, compact).await.0).await;
    damaged.iter().for_each(|offset| flip(world, name, *offset));
    let (broker, log) = open(world, name, compact).await;
    assert!(matches!(log.offline(), Some(StorageError::Corrupt { offset, .. }) if offset.0 == damaged[0]));
    (broker, log)
}

#[test]
fn an_offline_log_gives_every_intact_batch() {
    in_world(None, async |world| {
        let (damaged, (_b, intact)) = ([1, 6, 13], filled(world, "b", false).await);
        let (_a, log) = offline(world, "a", false, &damaged).await;
        for offset in 0..RECORDS {
            match (log.copy(Offset(offset)).await, intact.copy(Offset(offset)).await) {
                (Copied::Lacking, _) => assert!(damaged.contains(&offset), "{offset}"),
                (Copied::Batches { bytes, .. }, Copied::Batches { bytes: all, .. }) => {
                    assert!(
                        !damaged.contains(&offset) && !bytes.is_empty() && all.starts_with(&bytes),
                        "{offset}"
                    );
                }
                (other, _) => panic!("{offset}: {other:?}"),
            }
        }
    });
}

#[test]
fn a_raised_offset_beyond_the_damage_is_neither_a_gap_nor_a_copy() {
    for raised in [11, 13] {
        in_world(None, async |world| {
            let (_a, log) = offline(world, "a", true, &[1]).await;
            let mut file = world.disk("a").read(segment(raised / 4 * 4)).unwrap();
            file[usize::try_from(raised % 4).unwrap() * BATCH_BYTES + 7] += 16;
            world.disk("a").set_content(segment(raised / 4 * 4), file);
            for from in [raised, raised + 16] {
                assert!(!matches!(log.copy(Offset(from)).await, Copied::Batches { .. }), "{from}");
            }
        });
    }
}

#[test]
fn an_offline_log_takes_a_range_that_was_compacted_differently_across_a_power_cut() {
    for at in 1.. {
        let world = SimWorld::new(at);
        let (other, (_a, log)) =
            world.block_on(async { (compacted(&world).await, offline(&world, "a", true, &[6]).await) });
        let (node, disk) = (world.node("a"), world.disk("a"));
        disk.crash_at(OpKind::Any, at);
        let outcome = world.run_on(&node, log.repair(&Others(&[Some(&other)])));
        let is_whole = world.is_up("a");
        if is_whole {
            world.crash("a");
        }
        world.block_on(async {
            let log = recover(&world, &other, true).await.unwrap();
            assert_eq!(table(&log).await.unwrap(), table(&other).await.unwrap(), "cut at {at}");
            assert_eq!(log.log_end_offset(), Offset(RECORDS));
        });
        world.end();
        if is_whole {
            assert!(matches!(outcome, Some(Ok(()))) && at > 3, "{outcome:?} after {at} changes");
            break;
        }
    }
}

#[test]
fn two_offline_logs_that_were_compacted_differently_repair_each_other() {
    in_world(None, async |world| {
        let (b, log) = filled(world, "b", true).await;
        assert!(log.compact().await.unwrap());
        let expected = table(&log).await.unwrap();
        stop_for_scan(world, "b", b).await;
        // The empty batch of offset 0, for which the other log has a record.
        assert!(world.disk("b").corrupt(segment(0), 30));
        let mut replicas = [offline(world, "a", true, &[2, 6]).await, open(world, "b", true).await];
        assert!(replicas[1].1.offline().is_some());
        for (at, other) in [(0, 1), (1, 0), (0, 1)] {
            replicas[at].1.repair(&Others(&[Some(&replicas[other].1)])).await.unwrap();
            replicas[at].1 = replicas[at].0.log(0, &config(true)).await;
        }
        for (_, log) in &replicas {
            assert_eq!(table(log).await.unwrap(), expected);
        }
    });
}

#[test]
fn an_offline_log_is_rewritten_only_with_its_aborts_and_epochs() {
    for lost in [None, Some("00000000000000000000.txnindex"), Some("leader-epoch-checkpoint")] {
        in_world(None, async |world| {
            let (_b, other) = with_abort(world, "b").await;
            assert!(other.compact().await.unwrap());
            stop_for_scan(world, "a", with_abort(world, "a").await.0).await;
            flip(world, "a", 0);
            if let Some(name) = lost {
                world.disk("a").set_content(format!("/data/topic-0/{name}"), vec![b'?'; 34]);
            }
            let (damaged, (a, log)) = (stored(world, "a"), open(world, "a", true).await);
            let outcome = log.repair(&Others(&[Some(&other)])).await;
            if lost.is_some() {
                assert!(matches!(outcome, Err(RepairError::Incompatible)), "{lost:?}: {outcome:?}");
                return assert!(stored(world, "a") == damaged);
            }
            outcome.unwrap();
            let log = a.log(0, &config(true)).await;
            let aborted = log.aborted_transactions(Offset::ZERO, Offset::ZERO, Offset(4)).await.unwrap().0;
            assert_eq!(Vec::from_iter(aborted.iter().map(|it| it.producer_id)), [ProducerId(1)]);
        });
    }
}
