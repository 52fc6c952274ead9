//! Proves that a log that one shard has released is whole for the next, and that the first shard's journal has no more say in it.

use std::sync::Arc;

use model::Offset;
use runtime::sim::SimWorld;
use storage::{CutCommitted, LogConfig, LogManager, LogManagerOptions, Mutant, plant};

use crate::support::{Broker, append, append_durably, batch, idempotent, pause, read_all, start, tp};

/// Return whether the records are as they should be after the release, and after a truncation and a power cut.
fn survives(seed: u64) -> bool {
    let world = SimWorld::new(seed);
    let survives = world.block_on(async {
        let (options, config) = (
            || LogManagerOptions { producer_id_expiration_ms: u64::MAX, ..Default::default() },
            LogConfig::default(),
        );
        if seed.is_multiple_of(2) {
            start(world.node("a"), options()).await.unwrap().stop().await;
        }
        let first = start(world.node("a"), options()).await.unwrap();
        let manager =
            LogManager::open(first.effects.clone(), Arc::clone(&first.dir), options()).await.unwrap();
        let second = Broker { effects: first.effects.clone(), dir: Arc::clone(&first.dir), manager };
        // Two logs at a time, so that the journal is used.
        let (log, other) = (first.log(0, &config).await, first.log(1, &config).await);
        for sequence in 0..100 {
            append(&other, &batch(0, 1, 100, 1_000)).unwrap();
            append_durably(&log, &idempotent(7, sequence, 1)).await;
        }
        first.manager.release_log(&tp(0)).await.unwrap();
        assert!(log.was_released() && append(&log, &batch(0, 1, 100, 1_000)).is_err());
        assert_eq!(first.manager.stats().logs, 1);

        let log = second.log(0, &config).await;
        let is_known = append(&log, &idempotent(7, 99, 1)).is_ok_and(|it| it.duplicate);
        if !is_known
            || log.offline().is_some()
            || (log.log_end_offset(), log.high_watermark()) != (Offset(100), Offset(100))
        {
            return false;
        }
        log.truncate_to(Offset(90), CutCommitted::Allow).await.unwrap();
        append_durably(&log, &batch(1, 1, 300, 1_000)).await;
        let before = read_all(&log, Offset(0), 1 << 20).await.unwrap();
        world.crash("a");
        let log = start(world.node("a"), options()).await.unwrap().log(0, &config).await;
        log.offline().is_none() && read_all(&log, Offset(0), 1 << 20).await.is_ok_and(|after| after == before)
    });
    world.end();
    survives
}

#[test]
fn a_released_log_is_whole_and_independent_of_its_former_journal() {
    assert!((0..10).all(survives));
    for bug in [Mutant::ReleasesUnwritten, Mutant::ReleasesJournaled] {
        plant(Some(bug));
        assert!(!(0..10).all(survives), "{bug:?} went unnoticed");
    }
}

#[test]
fn deleted_segments_stay_with_the_shard_that_deleted_them() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
        let config = LogConfig { segment_bytes: 2_000, ..LogConfig::default() };
        let log = broker.log(0, &config).await;
        for number in 0..5 {
            append_durably(&log, &batch(number, 1, 1_500, 1_000)).await;
        }
        log.checkpoint().await.unwrap();
        log.apply_retention().await.unwrap();
        broker.manager.release_log(&tp(0)).await.unwrap();
        broker.log(0, &config).await;
        let has_deleted =
            || world.disk("a").files().iter().any(|path| path.to_string_lossy().ends_with(".deleted"));
        assert!(has_deleted());
        pause(&broker.effects, config.file_delete_delay_ms + 10_000).await;
        assert!(!has_deleted());
    });
    world.end();
}
