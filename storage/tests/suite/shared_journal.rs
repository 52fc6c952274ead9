//! Several shards on one directory: they share writes, keep their latency on a cloud volume, and lose nothing while they change journals.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use model::{NodeId, Offset};
use runtime::sim::{Fault, FaultKind, Latency, OpKind, SimEffects, SimWorld};
use runtime::{Clock, Effects};
use storage::{Log, LogConfig, LogDir, LogDirOptions, LogManager, LogManagerOptions};

use crate::support::{DIR, append, append_durably, batch, pause, read_all, start, topic_id, tp};

const WRITE: Duration = Duration::from_millis(1);
const MIB: u64 = 1 << 20;

/// From this seed on, the power is cut while the bandwidth is short.
const SHORT_SEEDS: u64 = 1_000;

struct Machine {
    effects: SimEffects,
    shards: Vec<Rc<LogManager<SimEffects>>>,
    /// Log n is on shard n modulo their number.
    logs: Vec<Rc<Log<SimEffects>>>,
}

impl Machine {
    async fn start(world: &SimWorld, shards: usize, logs: usize, journal_bytes: u64) -> Self {
        let (effects, identity) =
            (world.node("a"), LogDirOptions { node_id: NodeId(1), cluster_id: None, lock: None });
        let dir = LogDir::open(&effects, Path::new(DIR), identity).await.unwrap();
        dir.partitions(&effects).await.unwrap();
        let mut this = Self { effects, shards: Vec::new(), logs: Vec::new() };
        for _ in 0..shards {
            let options = LogManagerOptions { journal_bytes, ..LogManagerOptions::default() };
            let shard = LogManager::open(this.effects.with_buffers(512 << 20), Arc::clone(&dir), options)
                .await
                .unwrap();
            shard.share_journal(shards, u64::MAX);
            this.shards.push(shard);
        }
        for (number, shard) in (0..).zip(this.shards.iter().cycle()).take(logs) {
            this.logs.push(shard.open_log(tp(number), topic_id(), LogConfig::default()).await.unwrap());
        }
        this
    }

    /// Append to every log at once, so many times. Returns the journal entries that this took.
    async fn rounds(&self, count: usize) -> u64 {
        let entries = || self.shards.iter().map(|it| it.stats().journal_entries).sum::<u64>();
        let (before, bytes) = (entries(), batch(0, 1, 100, 1_000));
        for _ in 0..count {
            join_all(self.logs.iter().map(|log| append_durably(log, &bytes))).await;
        }
        entries() - before
    }

    fn set_independent(&self, is_on: bool) {
        self.shards[0].set_device_limits(None, Some(if is_on { u64::MAX } else { 19_000 }));
    }

    /// The p99 of the acknowledgements under 5,000 appends a second, to the logs in turn.
    async fn p99(&self, mb_per_s: usize, seconds: u32) -> Duration {
        let (clock, latencies) = (self.effects.clock(), Rc::new(RefCell::new(Vec::new())));
        let bytes = batch(0, 1, mb_per_s * 200, 1_000);
        for (_, log) in (0..seconds * 5_000).zip(self.logs.iter().cycle()) {
            append(log, &bytes).unwrap();
            let (log, there, latencies, at) =
                (Rc::clone(log), clock.clone(), Rc::clone(&latencies), clock.now());
            self.effects.spawn(async move {
                log.flush().await.unwrap();
                latencies.borrow_mut().push(there.now().since(at));
            });
            clock.sleep(WRITE / 5).await;
        }
        join_all(self.logs.iter().map(|log| log.flush())).await;
        let mut latencies = latencies.take();
        latencies.sort_unstable();
        latencies[latencies.len() * 99 / 100]
    }
}

fn in_world<T>(seed: u64, test: impl AsyncFnOnce(&SimWorld) -> T) -> T {
    let world = SimWorld::new(seed);
    world.disk("a").set_latency(Latency { min: WRITE, max: WRITE });
    let result = world.block_on(test(&world));
    world.end();
    result
}

fn journals(world: &SimWorld) -> usize {
    world.disk("a").files().iter().filter(|path| path.to_string_lossy().contains("journal-")).count()
}

#[test]
fn a_request_to_all_shards_takes_few_writes_unless_the_device_has_them_to_spare() {
    in_world(1, async |world| {
        let machine = Machine::start(world, 64, 64, 8 * MIB).await;
        machine.rounds(50).await;
        assert!(machine.rounds(20).await <= 20 * 3);
        assert_eq!(journals(world), 1);
        machine.set_independent(true);
        machine.rounds(600).await;
        assert_eq!(machine.rounds(20).await, 20 * 64);
    });
}

#[test]
fn the_journal_serves_until_its_last_shard_closes() {
    in_world(2, async |world| {
        let mut machine = Machine::start(world, 3, 3, 64 << 10).await;
        machine.rounds(50).await;
        while let Some(shard) = machine.shards.pop() {
            assert_eq!(journals(world), 1);
            machine.logs.pop();
            let (closed, entries) = futures_util::future::join(shard.close(), machine.rounds(50)).await;
            assert!(closed.is_ok() && (entries >= 45 || machine.logs.is_empty()), "{entries}");
        }
        assert_eq!(journals(world), 0);
    });
}

#[test]
fn many_active_logs_get_a_larger_journal() {
    for (logs, files) in [(20, 1), (200, 2)] {
        in_world(3, async |world| {
            Machine::start(world, 2, logs, 256 << 10).await.rounds(150).await;
            assert_eq!(journals(world), files);
        });
    }
}

#[test]
fn logs_that_saturate_a_slow_volume_get_the_larger_journal_at_any_rate() {
    in_world(3, async |world| {
        world.disk("a").limit_like_volume(500, 30 * MIB);
        let machine = Machine::start(world, 2, 400, 32 * MIB).await;
        let (clock, bytes, appended) = (machine.effects.clock(), batch(0, 2, 1_000, 1_000), Cell::new(0));
        let (began, groups) = (clock.now(), RefCell::new(machine.logs.chunks(50).cycle()));
        let client = async |_| {
            while clock.now().since(began).as_secs() < 30 {
                let group = groups.borrow_mut().next().unwrap();
                join_all(group.iter().map(|log| append_durably(log, &bytes))).await;
                if clock.now().since(began).as_secs() >= 20 {
                    appended.update(|it| it + group.len() * bytes.len());
                }
            }
        };
        join_all((0..20).map(client)).await;
        // The small journal takes 67 MB in those ten seconds.
        assert!(journals(world) == 2 && appended.get() >= 100_000_000, "{appended:?}");
    });
}

#[test]
fn entries_that_end_together_cause_no_write_to_a_segment() {
    for shards in [1, 2] {
        in_world(5, async |world| {
            let machine = Machine::start(world, shards, 4, 32 * MIB).await;
            machine.rounds(200).await;
            let written = || machine.shards.iter().map(|it| it.stats().bytes_written).sum::<u64>();
            let (before, bytes) = (written(), batch(0, 1, 10, 1_000));
            // An entry that overtakes the one before is acknowledged with it.
            world.disk("a").set_latency(Latency { min: WRITE / 20, max: WRITE });
            for _ in 0..300 {
                machine.logs.iter().for_each(|log| _ = append(log, &bytes).unwrap());
                machine.effects.clock().sleep(WRITE / 5).await;
            }
            join_all(machine.logs.iter().map(|log| log.flush())).await;
            assert_eq!(written(), before, "{shards} shards");
        });
    }
}

/// The p99 of each period of so many seconds, from the start of a load on.
fn on_volume<const N: usize>((shards, logs, mb): (usize, usize, usize), periods: [u32; N]) -> [Duration; N] {
    in_world(4, async |world| {
        world.disk("a").limit_like_volume(3_000, 125 * MIB);
        let (machine, mut found) = (Machine::start(world, shards, logs, 32 * MIB).await, [Duration::ZERO; N]);
        for (p99, seconds) in found.iter_mut().zip(periods) {
            *p99 = machine.p99(mb, seconds).await;
        }
        found
    })
}

#[test]
fn on_a_cloud_volume_an_acknowledgement_takes_at_most_three_writes() {
    // 52 MB/s is 40 % of the bandwidth. The journals are created in the first period.
    let found = [(2, 6, 5), (2, 6, 52), (16, 32, 20), (64, 128, 1), (64, 128, 20), (64, 128, 52)]
        .map(|load| (load, on_volume(load, [if load.1 >= 100 && load.2 > 50 { 24 } else { 12 }, 4])[1]));
    assert!(found.iter().all(|(_, p99)| *p99 <= 3 * WRITE), "{found:?}");
}

#[test]
fn a_cloud_volume_takes_a_thousand_new_logs_or_most_of_its_bandwidth() {
    // The bounds are in writes: for the first use of a journal, and for rounds of syncs.
    for (load, writes) in
        [((1, 100, 50), 12), ((1, 1_000, 20), 12), ((64, 1_000, 20), 12), ((2, 6, 80), 16), ((6, 6, 110), 35)]
    {
        let found = on_volume(load, [2; 3]);
        assert!(found[1] <= 250 * WRITE && found[2] <= writes * WRITE, "{load:?}: {found:?}");
    }
}

#[test]
fn a_full_large_journal_does_not_make_thousands_of_logs_write_at_once() {
    // Emptying a half takes most of the volume's operations, and sometimes ends late. A write of every log takes over two seconds.
    let [_, p99] = on_volume((1, 3_000, 50), [8, 8]);
    assert!(p99 <= 500 * WRITE, "{p99:?}");
}

#[test]
fn logs_without_blocks_join_the_journal_without_a_write_of_their_own() {
    in_world(5, async |world| {
        let machine = Machine::start(world, 1, 20, 32 * MIB).await;
        machine.rounds(100).await;
        // Idle logs are cut to their length.
        pause(&machine.effects, 120_000).await;
        let (written, bytes) = (machine.shards[0].stats().bytes_written, batch(0, 1, 5_000, 1_000));
        // This takes several steps of blocks.
        for _ in 0..20 {
            join_all(machine.logs.iter().map(|log| append_durably(log, &bytes))).await;
        }
        assert_eq!(machine.shards[0].stats().bytes_written, written);
        world.crash("a");
        let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
        for number in 0..20 {
            assert_eq!(broker.log(number, &LogConfig::default()).await.log_end_offset(), Offset(120));
        }
    });
}

/// Append and now and then truncate, for ever. `kept` has what a restart must find.
async fn keep_writing(effects: SimEffects, log: Rc<Log<SimEffects>>, kept: Rc<RefCell<Vec<Bytes>>>) {
    let mut rng = fastrand::Rng::with_seed(effects.random());
    loop {
        let batches =
            Vec::from_iter((0..rng.u8(1..4)).map(|_| batch(rng.u64(..), 1, rng.usize(50..900), 1_000)));
        for bytes in &batches {
            append(&log, bytes).unwrap();
            effects.clock().sleep(Duration::from_micros(rng.u64(..600))).await;
        }
        log.flush().await.unwrap();
        kept.borrow_mut().extend(batches);
        if rng.u8(..60) == 0 {
            let length = kept.borrow().len().saturating_sub(rng.usize(..30));
            kept.borrow_mut().truncate(length);
            log.truncate_to(Offset(length.try_into().unwrap()), storage::CutCommitted::Allow).await.unwrap();
        }
        if rng.u8(..40) == 0 {
            pause(&effects, rng.u64(..100)).await;
        }
    }
}

fn survives_a_power_cut(seed: u64) -> bool {
    in_world(seed, async |world| {
        let mut rng = fastrand::Rng::with_seed(seed);
        world.disk("a").set_latency(Latency { min: WRITE / 10, max: WRITE * 2 });
        let machine = Machine::start(world, 3, 7, [32 << 10, 64 << 10, MIB][rng.usize(..3)]).await;
        let kept: [Rc<RefCell<Vec<Bytes>>>; 7] = Default::default();
        for (log, kept) in machine.logs.iter().zip(&kept) {
            machine.effects.spawn(keep_writing(machine.effects.clone(), Rc::clone(log), Rc::clone(kept)));
        }
        for _ in 0..6 {
            machine.set_independent(rng.bool());
            pause(&machine.effects, rng.u64(..150)).await;
        }
        if seed >= SHORT_SEEDS {
            machine.shards[0].set_device_limits(Some(100_000), None);
            pause(&machine.effects, rng.u64(300..700)).await;
        }
        world.crash("a");
        let Ok(broker) = start(world.node("a"), LogManagerOptions::default()).await else { return false };
        for (number, kept) in (0..).zip(kept) {
            let log = broker.log(number, &LogConfig::default()).await;
            let found = read_all(&log, Offset(0), 1 << 20).await.unwrap_or_default();
            if log.offline().is_some()
                || !Vec::from_iter(found.into_iter().map(|it| it.1)).starts_with(&kept.take())
            {
                return false;
            }
        }
        true
    })
}

#[test]
fn a_power_cut_loses_nothing_while_the_shards_change_journals() {
    assert_eq!((0..200).find(|seed| !survives_a_power_cut(*seed)), None);
}

#[cfg(feature = "mutants")]
#[test]
fn every_planted_bug_is_noticed() {
    use storage::Mutant;
    for mutant in [Mutant::FreesHalfForAll, Mutant::UsesTwoJournals, Mutant::EndsInOneJournal] {
        storage::plant(Some(mutant));
        let is_noticed = !(0..200).all(survives_a_power_cut);
        storage::plant(None);
        assert!(is_noticed, "{mutant:?}");
    }
}

#[test]
fn a_power_cut_loses_nothing_while_segments_share_their_syncs() {
    assert_eq!((SHORT_SEEDS..SHORT_SEEDS + 60).find(|seed| !survives_a_power_cut(*seed)), None);
    #[cfg(feature = "mutants")]
    {
        storage::plant(Some(storage::Mutant::SkipsSyncRound));
        let is_noticed = !(SHORT_SEEDS..SHORT_SEEDS + 60).all(survives_a_power_cut);
        storage::plant(None);
        assert!(is_noticed);
    }
}

#[test]
fn a_failed_entry_does_not_pass_for_damage_at_the_next_start() {
    for seed in 0..20 {
        in_world(seed, async |world| {
            let machine = Machine::start(world, 3, 6, MIB).await;
            machine.rounds(50).await;
            world.disk("a").inject(Fault::new(OpKind::Write, FaultKind::Eio).on("journal-"));
            for log in &machine.logs {
                append(log, &batch(0, 1, 3_000, 1_000)).unwrap();
                machine.effects.clock().sleep(WRITE / 10).await;
            }
            world.disk("a").clear_faults();
            assert!(machine.logs[0].flush().await.is_err());
            pause(&machine.effects, 10).await;
            world.crash("a");
            let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
            assert!(broker.log(0, &LogConfig::default()).await.log_end_offset() >= Offset(50));
        });
    }
}
