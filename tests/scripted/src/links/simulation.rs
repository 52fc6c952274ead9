//! Two clusters and a link under load, with faults in and between them, up to and beyond a promotion or a failover.
//! The invariants are those of docs/internals/links.md. `LINK_SEEDS=FIRST..END` selects other seeds, and `LINK_LOG=1` shows the logs.

use std::cell::{Cell, RefCell};

use broker::{LinkMutant as Mutant, plant_in_links as plant};
use fastrand::Rng;
use futures_util::future::{join, join3};
use model::{ErrorCode, RecordBatch};
use runtime::Clock;
use serde_json::json;

use super::requests::{Read, numbered};
use super::seeds::{check_noticed, check_seeds};
use super::site::{Site, disturb};
use crate::harness::in_world;
use crate::quorum::pause;

struct Run {
    old: Site,
    new: Site,
    rng: RefCell<Rng>,
    is_failover: bool,
    /// The first offset and the checksum of each acknowledged batch, by partition.
    acknowledged: [RefCell<Vec<(i64, u32)>>; 2],
    committed: Cell<i64>,
    is_promoted: Cell<bool>,
}

fn run(seed: u64) {
    in_world(seed, async |world| {
        let mut rng = Rng::with_seed(seed);
        let settings = [
            ("durability", rng.choice(["quorum-fsync", "majority-fsync"]).unwrap()),
            ("millrace.link.sync.interval.ms", rng.choice(["300", "5000"]).unwrap()),
        ];
        let [old, new] =
            ["old", "new"].map(|name| Site::start(&world, name, rng.choice([1, 3]).unwrap(), &settings));
        old.create().await;
        old.commit("moved", 0, "there").await;
        let throttle = rng.choice([0, 0, 1_024]).unwrap();
        new.command(json!({"create": {"source": old.bootstrap(), "acls": true, "throttle": throttle}}))
            .await
            .unwrap();
        new.commit("moved", 1, "here").await;
        let is_failover = rng.u8(..3) == 0;
        let run = Run {
            old,
            new,
            rng: RefCell::new(rng),
            is_failover,
            acknowledged: Default::default(),
            committed: Cell::new(0),
            is_promoted: Cell::new(false),
        };
        Box::pin(join3(run.disturb(), join(run.write(0), run.write(1)), run.migrate())).await;
        run.check_afterwards().await;
    });
}

fn crc(batch: &[u8]) -> u32 {
    RecordBatch::parse(batch).unwrap().crc()
}

fn check_prefix(mirror: &Read, source: &Read, end: i64) {
    let common = mirror.start.max(source.start).min(end)..end;
    assert!(
        end <= source.end && mirror.batches.range(common.clone()).eq(source.batches.range(common)),
        "no prefix: {mirror:?} of {source:?}"
    );
}

impl Run {
    fn below(&self, bound: usize) -> usize {
        self.rng.borrow_mut().usize(..bound)
    }

    async fn pause_below(&self, ms: usize) {
        pause(&self.old.world, self.below(ms) as u64).await;
    }

    async fn disturb(&self) {
        for _ in (0..12).take_while(|_| !self.is_promoted.get()) {
            disturb([&self.old, &self.new], &self.rng, 3_000).await;
        }
    }

    /// Write to the source until the fence or the failover ends that.
    async fn write(&self, partition: u8) {
        for number in (0..60).take_while(|number| *number == 0 || !self.is_promoted.get()) {
            let batch = numbered(number, &"old".repeat(self.below(60)));
            match self.old.write(None, partition.into(), &batch).await {
                Ok(offset) => {
                    self.acknowledged[usize::from(partition)].borrow_mut().push((offset, crc(&batch)))
                }
                Err(code) => return assert_eq!(code, ErrorCode::TopicAuthorizationFailed),
            }
            self.pause_below(400).await;
        }
    }

    async fn migrate(&self) {
        for _ in 0..2 + self.below(4) {
            self.old.transact(Some(self.below(2) == 0), 60_000).await;
            self.consume().await;
            if self.below(4) == 0 {
                self.old.delete_before(1, self.old.read(1, 0).await.end - 1).await;
            }
            self.pause_below(1_000).await;
            self.check_running().await;
        }
        self.old.transact(None, if self.is_failover { 600_000 } else { 1_000 }).await;
        self.pause_below(300).await;
        self.consume().await;
        let clock = self.old.world.clock();
        let (began, mut timeout_ms) = (clock.now(), [1_000, 120_000, 120_000][self.below(3)]);
        loop {
            let status = self.new.status().await;
            assert!(clock.now().since(began).as_secs() < 300, "the promotion does not end: {status}");
            match status["topics"][0]["state"].as_str() {
                Some("promoted") => break self.is_promoted.set(true),
                Some("stopped") => panic!("{status}"),
                Some("promoting") => {}
                _ if self.is_failover => drop(self.new.command(json!({"failover": {}})).await),
                _ => drop(self.new.command(json!({"promote": {"fence": true, "timeout_ms": std::mem::replace(&mut timeout_ms, 120_000)}})).await),
            }
            self.pause_below(600).await;
        }
    }

    async fn consume(&self) {
        self.committed.set(self.old.read(0, 0).await.end);
        self.old.commit("g", self.committed.get(), "note").await;
    }

    async fn check_running(&self) {
        let copied = self.new.committed("g").await.map_or(0, |it| it.0);
        for (partition, isolation) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let mirror = self.new.read(partition, isolation).await;
            check_prefix(&mirror, &self.old.read(partition, isolation).await, mirror.end);
            assert!(
                (partition, isolation) != (0, 0) || copied <= mirror.end.min(self.committed.get()),
                "offset {copied} is too high"
            );
        }
    }

    async fn check_afterwards(&self) {
        let status = self.new.status().await;
        assert_eq!(
            self.new.committed("moved").await,
            Some((1, 99, "here".to_owned())),
            "a local commit was replaced"
        );
        if !self.is_failover {
            assert_eq!(
                self.new.committed("g").await,
                self.old.committed("g").await.map(|it| (it.0, -1, it.2)),
                "an offset was lost"
            );
        }
        for (partition, acknowledged) in (0..).zip(self.acknowledged.each_ref().map(RefCell::take)) {
            self.maybe_restart().await;
            let (mirror, source) = (self.new.read(partition, 0).await, self.old.read(partition, 0).await);
            assert_eq!(
                status["topics"][0]["promotion_offsets"][usize::try_from(partition).unwrap()],
                mirror.end
            );
            assert_eq!(self.new.read(partition, 1).await.end, mirror.end, "a transaction hangs");
            // A failover adds at most one marker.
            check_prefix(&mirror, &source, mirror.end - i64::from(self.is_failover));
            let (start, has) = (mirror.start.max(source.start), |(offset, crc): &(i64, u32)| {
                mirror.batches.get(offset) == Some(crc)
            });
            assert!(
                self.is_failover || acknowledged.iter().all(|it| it.0 < start || has(it)),
                "a record was lost"
            );
            // With the same producer id and sequence numbers as the last batch that was copied.
            let batch = numbered(acknowledged.iter().rposition(has).unwrap_or(0).try_into().unwrap(), "new");
            for _ in 0..2 {
                assert_eq!(
                    self.new.write(None, partition, &batch).await,
                    Ok(mirror.end),
                    "a write is not stored once"
                );
                self.maybe_restart().await;
            }
            assert_eq!(
                self.new.read(partition, 1).await.batches.split_off(&mirror.end),
                [(mirror.end, crc(&batch))].into()
            );
        }
        assert!(self.new.transact(Some(true), 60_000).await, "a new transaction fails");
    }

    async fn maybe_restart(&self) {
        if self.below(4) == 0 {
            self.new.restart(self.below(self.new.names.len()), 10).await;
        }
    }
}

#[test]
fn the_invariants_hold() {
    check_seeds("LINK", "0..24", run);
}

#[test]
fn planted_bugs_break_them() {
    for (mutant, expected) in [
        (Mutant::KeepsSourceProducers, "not stored once"),
        (Mutant::FollowerKeepsSourceProducers, "not stored once"),
        (Mutant::LeavesTransactionsOpen, "a transaction hangs"),
        (Mutant::PromotesWithLag, "was lost"),
        (Mutant::PromotesWithStaleOffsets, "an offset was lost"),
        (Mutant::CopiesOffsetsUncapped, "is too high"),
        (Mutant::ReplacesLocalCommit, "was replaced"),
    ] {
        plant(Some(mutant));
        check_noticed(&mutant, expected, run);
    }
}
