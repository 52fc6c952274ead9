//! A tiered topic under load, with faults of brokers and of the bucket, moves, retention and DeleteRecords.
//! The invariants are those of docs/internals/tiering.md. `TIER_SEEDS=FIRST..END` selects other seeds, and `TIER_LOG=1` shows the logs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::{join, join5};
use model::{EndMarker, ErrorCode, RecordBatch};
use runtime::{Clock, Effects};
use tiering::{Mutant, plant};

use super::bucket::{SimBucket, State, with_bucket};
use super::requests::{Consumed, EARLIEST, EARLIEST_LOCAL, LATEST, MAX_TIMESTAMP, PENDING_UPLOAD, batch};
use crate::links::seeds::{check_noticed, check_seeds};
use crate::links::site::{Site, disturb};
use crate::quorum::pause;

const BATCHES: i32 = 40;
const RETENTION_BYTES: usize = 3_000;

struct Run {
    site: Site,
    bucket: SimBucket,
    rng: RefCell<Rng>,
    has_retention: bool,
    /// By partition and first offset.
    acknowledged: RefCell<BTreeMap<(i32, i64), Bytes>>,
    seen: RefCell<BTreeMap<(i32, i64), Bytes>>,
    /// How far partition 1 is deleted on request.
    deleted: Cell<i64>,
}

fn run(seed: u64) {
    with_bucket(seed, async move |world, bucket| {
        let mut rng = Rng::with_seed(seed);
        let (size, replicas) = rng.choice([(1, "1"), (3, "2"), (3, "3")]).unwrap();
        let has_retention = rng.u8(..3) == 0;
        let settings = [
            ("default.replication.factor", replicas),
            ("durability", rng.choice(["quorum-fsync", "majority-fsync"]).unwrap()),
            ("log.local.retention.ms", rng.choice(["0", "200", "3000"]).unwrap()),
            (
                "log.retention.bytes",
                &if has_retention { RETENTION_BYTES.to_string() } else { "-1".to_owned() },
            ),
            ("follower.fetch.last.tiered.offset.enable", rng.choice(["true", "true", "false"]).unwrap()),
        ];
        let (site, rng) = (Site::tiered(&world, "site", size, &settings).await, RefCell::new(rng));
        let run = Run {
            site,
            bucket,
            rng,
            has_retention,
            acknowledged: RefCell::default(),
            seen: RefCell::default(),
            deleted: Cell::new(0),
        };
        let writers = join(run.write(0, 0..BATCHES), run.write(1, 0..BATCHES));
        Box::pin(join5(run.disturb_brokers(), run.disturb_bucket(), writers, run.transact(), run.operate()))
            .await;
        Box::pin(run.check_afterwards()).await;
    });
}

impl Run {
    fn below(&self, bound: u16) -> u16 {
        self.rng.borrow_mut().u16(..bound)
    }

    async fn pause_below(&self, ms: u16) {
        pause(&self.site.world, self.below(ms).into()).await;
    }

    async fn disturb_brokers(&self) {
        for _ in 0..5 {
            disturb([&self.site; 2], &self.rng, 3_000).await;
        }
    }

    async fn disturb_bucket(&self) {
        for _ in 0..10 {
            let states = [
                State::Healthy,
                State::Flaky,
                State::Flaky,
                State::Flaky,
                State::Down,
                State::Hung,
                State::DeniesDeletes,
            ];
            self.bucket.state.set(self.rng.borrow_mut().choice(states).unwrap());
            self.pause_below(3_000).await;
        }
        self.bucket.state.set(State::Healthy);
    }

    async fn write(&self, partition: i32, numbers: std::ops::Range<i32>) {
        for number in numbers {
            let batch = batch(
                number,
                self.site.world.node("client").clock().unix_ms() - i64::from(self.below(300)),
                self.below(200).into(),
            );
            let offset = self.site.write(None, partition, &batch).await.unwrap();
            assert!(
                self.acknowledged.borrow_mut().insert((partition, offset), batch).is_none(),
                "offset {offset} is used twice"
            );
            self.pause_below(400).await;
        }
    }

    /// One that stays open is aborted by the next.
    async fn transact(&self) {
        for _ in 0..8 {
            self.site.transact([None, Some(false), Some(true)][usize::from(self.below(3))], 60_000).await;
            self.pause_below(1_500).await;
        }
        while !self.site.transact(Some(true), 60_000).await {}
    }

    async fn operate(&self) {
        for _ in 0..4 {
            self.pause_below(4_000).await;
            match self.below(3) {
                0 if !self.has_retention => {
                    let end = self.site.offset(1, LATEST).await;
                    self.deleted.update(|it| it.max(self.rng.borrow_mut().i64(0..=end)));
                    while self.site.delete_before(1, self.deleted.get()).await != ErrorCode::None {}
                }
                1 if self.site.names.len() > 1 => {
                    self.site
                        .reassign(self.below(2).into(), &[[1, 2], [2, 3], [3, 1]][usize::from(self.below(3))])
                        .await;
                }
                _ => {}
            }
            self.check_records(self.below(2).into()).await;
        }
    }

    async fn check_records(&self, partition: i32) -> Vec<Consumed> {
        let all = self.site.consume(partition).await;
        for (at, consumed) in all.iter().enumerate() {
            let (batch, key) = (consumed.batch(), (partition, consumed.batch().base_offset().0));
            assert_eq!(
                *self.seen.borrow_mut().entry(key).or_insert_with(|| consumed.bytes.clone()),
                consumed.bytes,
                "a batch has changed"
            );
            let mut own =
                all[at..].iter().map(Consumed::batch).filter(|it| it.producer_id() == batch.producer_id());
            if let Some(marker) = own.find_map(|it| EndMarker::of(&it)).filter(|_| !batch.is_control()) {
                assert_eq!(
                    consumed.is_aborted, !marker.commits,
                    "the outcome of a transaction is wrong at {key:?}"
                );
            }
        }
        if !self.has_retention {
            assert_eq!(
                self.site.offset(partition, EARLIEST).await,
                self.deleted.get() * i64::from(partition),
                "records are missing"
            );
        }
        all
    }

    async fn check_afterwards(&self) {
        // Late writes arrive, and a last manifest decides the numbers that they were for.
        pause(&self.site.world, 3_200).await;
        join(self.write(0, BATCHES..BATCHES + 1), self.write(1, BATCHES..BATCHES + 1)).await;
        for partition in 0..2 {
            let (offset, _) = self.last_batch(partition);
            self.site.until_offset(partition, PENDING_UPLOAD, offset + 2).await;
            self.site.until_offset(partition, EARLIEST_LOCAL, offset + 2).await;
        }
        for node in 0..self.site.names.len() {
            self.site.restart(node, 10).await;
        }
        for partition in 0..2 {
            self.site
                .until("a bucket without garbage", async |_| {
                    self.is_tidy(partition, self.site.offset(partition, EARLIEST).await).then_some(())
                })
                .await;
            let (all, start) =
                (self.check_records(partition).await, self.site.offset(partition, EARLIEST).await);
            let plain = all
                .iter()
                .map(Consumed::batch)
                .filter(|it| !it.is_transactional())
                .map(|it| (it.base_offset().0, it.crc()));
            let acknowledged = self.acknowledged.borrow().clone();
            let kept = acknowledged.range((partition, start - 1)..(partition, i64::MAX));
            assert!(
                plain.eq(kept.map(|(key, it)| (key.1, RecordBatch::parse(it).unwrap().crc()))),
                "records are missing or repeated"
            );
            let bytes: usize = all.iter().map(|it| it.bytes.len()).sum();
            assert!(!self.has_retention || bytes >= RETENTION_BYTES, "retention has deleted too much");
            self.check_lookups(partition, start, &Vec::from_iter(all.iter().map(Consumed::batch))).await;
            let (offset, last) = self.last_batch(partition);
            assert_eq!(
                self.site.write(None, partition, &last).await,
                Ok(offset),
                "a retry is not recognized"
            );
        }
        self.site.set("remote.log.delete.on.disable", "true").await.unwrap();
        self.site.set("remote.storage.enable", "false").await.unwrap();
        self.site
            .until("an empty bucket", async |_| self.bucket.keys_with("topics/").is_empty().then_some(()))
            .await;
    }

    fn last_batch(&self, partition: i32) -> (i64, Bytes) {
        self.acknowledged
            .borrow()
            .range(..(partition, i64::MAX))
            .next_back()
            .map(|(key, it)| (key.1, it.clone()))
            .unwrap()
    }

    async fn check_lookups(&self, partition: i32, start: i64, all: &[RecordBatch<'_>]) {
        let first_at = |time| {
            all.iter().find(|it| it.max_timestamp() >= time).map_or(-1, |it| it.base_offset().0.max(start))
        };
        for time in all.iter().step_by(7).map(|it| it.max_timestamp() + 1) {
            assert_eq!(self.site.offset(partition, time).await, first_at(time), "the offset for a time");
        }
        assert_eq!(
            self.site.offset(partition, MAX_TIMESTAMP).await,
            first_at(all.iter().map(RecordBatch::max_timestamp).max().unwrap())
        );
        for last in all.chunk_by(|a, b| a.leader_epoch() == b.leader_epoch()).filter_map(<[_]>::last) {
            let epoch = last.leader_epoch().0;
            assert_eq!(
                self.site.epoch_end(partition, epoch).await,
                (epoch, last.next_offset().0),
                "the end of an epoch"
            );
        }
    }

    /// Whether there is one manifest, no batch is stored twice, and no object is wholly deleted.
    fn is_tidy(&self, partition: i32, start: i64) -> bool {
        let (keys, objects, mut ends) =
            (self.bucket.keys_with(&format!("/{partition}/")), self.bucket.objects.borrow(), BTreeSet::new());
        let mut logs = keys.iter().filter(|it| it.ends_with(".log")).map(|key| {
            Vec::from_iter(
                model::batches(&objects[key])
                    .map_while(|it| it.ok().filter(|it| it.verify_crc().is_ok()))
                    .map(|it| it.next_offset().0),
            )
        });
        keys.iter().filter(|it| it.ends_with(".manifest")).count() == 1
            && logs.all(|own| own.last() > Some(&start) && own.into_iter().all(|end| ends.insert(end)))
    }
}

#[test]
fn the_invariants_hold() {
    check_seeds("TIER", "0..24", run);
}

/// The broker restarts while its oldest segment has no timestamp and is not uploaded.
#[test]
fn a_restart_does_not_expire_a_segment_without_timestamps() {
    run(9_999_275);
}

#[test]
fn planted_bugs_break_them() {
    for (mutant, expected) in [
        (Mutant::DeletesBeforeUpload, "missing"),
        (Mutant::OmitsLaterAborts, "the outcome of a transaction"),
        (Mutant::TrustsBucket, "has changed"),
        (Mutant::SweepsPagedObjects, "does not get to: records"),
        (Mutant::NeverSweeps, "without garbage"),
        (Mutant::CountsBothTiers, "too much"),
    ] {
        plant(Some(mutant));
        check_noticed(&mutant, expected, run);
    }
}
