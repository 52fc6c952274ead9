//! A cluster under load on all three protocols, with faults of brokers and of the bucket. It is lost, and any listed point is restored to
//! other brokers, under faults too. `BACKUP_SEEDS=FIRST..END` selects other seeds, and `BACKUP_LOG=1` shows the logs.

use std::cell::RefCell;
use std::collections::BTreeSet;

use broker::{BackupMutant, plant_in_backup};
use fastrand::Rng;
use futures_util::future::{join, join3, join5};
use model::{Offset, RecordBatchBuilder};
use runtime::Clock;
use tiering::backup::Summary;
use tiering::{Mutant, plant};

use super::history::{Chain, Steps};
use super::{NEW, OLD, points};
use crate::links::seeds::{check_noticed, check_seeds};
use crate::links::site::{Site, disturb};
use crate::quorum::pause;
use crate::tiers::bucket::{SimBucket, State, with_bucket};
use crate::tiers::requests::LATEST;

#[derive(Clone, Copy, PartialEq)]
enum Topic {
    Plain,
    Tiered,
    Compacted,
}

struct Run {
    old: Site,
    bucket: SimBucket,
    rng: RefCell<Rng>,
    topic: Topic,
    chain: Chain,
    transactions: Steps,
    /// For each of them, whether it is committed. `None` if that is unknown.
    outcomes: RefCell<Vec<Option<bool>>>,
    offsets: Steps,
    queued: Steps,
    published: Steps,
}

fn run(seed: u64) {
    with_bucket(seed, async move |world, bucket| {
        let mut rng = Rng::with_seed(seed);
        let (size, replicas) = rng.choice([(1, "1"), (1, "1"), (3, "2"), (3, "3")]).unwrap();
        let settings = [
            ("default.replication.factor", replicas),
            ("durability", rng.choice(["quorum-fsync", "majority-fsync"]).unwrap()),
            ("millrace.backup.interval.ms", rng.choice(["300", "1000"]).unwrap()),
            ("millrace.backup.retention.ms", rng.choice(["1500", "4000", "60000"]).unwrap()),
            ("log.local.retention.ms", "200"),
        ];
        let run = Run {
            old: Site::backed_up(&world, size, &settings).await,
            topic: rng.choice([Topic::Plain, Topic::Tiered, Topic::Compacted]).unwrap(),
            bucket,
            rng: RefCell::new(rng),
            chain: Chain::default(),
            transactions: Steps::default(),
            outcomes: RefCell::default(),
            offsets: Steps::default(),
            queued: Steps::default(),
            published: Steps::default(),
        };
        let first = Box::pin(run.prepare()).await;
        let load = join5(run.write(), run.transact(), run.commit(), run.enqueue(), run.publish());
        Box::pin(join3(run.disturb_brokers(&run.old, 3), run.disturb_bucket(6), load)).await;
        let point = Box::pin(run.lose_the_cluster(first)).await;
        Box::pin(run.restore(point)).await;
    });
}

impl Run {
    fn below(&self, bound: u16) -> u16 {
        self.rng.borrow_mut().u16(..bound)
    }

    async fn pause_below(&self, ms: u16) {
        pause(&self.old.world, self.below(ms).into()).await;
    }

    /// Returns a point that has all definitions.
    async fn prepare(&self) -> Summary {
        let settings: &[_] = match self.topic {
            Topic::Plain => &[],
            Topic::Tiered => &[("remote.storage.enable", "true")],
            Topic::Compacted => &[
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0"),
                ("delete.retention.ms", ["0", "300", "86400000"][usize::from(self.below(3))]),
            ],
        };
        for (key, value) in settings {
            self.old.set(key, value).await.unwrap();
        }
        self.old.declare_queue(None).await;
        self.old.receive("m", 0).await;
        self.old.backup_now(false).await
    }

    async fn disturb_brokers(&self, site: &Site, count: usize) {
        for _ in 0..count {
            disturb([site; 2], &self.rng, 2_000).await;
        }
    }

    async fn disturb_bucket(&self, count: usize) {
        for _ in 0..count {
            let states = [
                State::Healthy,
                State::Healthy,
                State::Flaky,
                State::Flaky,
                State::Down,
                State::Hung,
                State::DeniesDeletes,
            ];
            self.bucket.state.set(self.rng.borrow_mut().choice(states).unwrap());
            self.pause_below(2_500).await;
        }
        self.bucket.state.set(State::Healthy);
    }

    /// Few keys are written twice, so a lost tombstone shows.
    async fn write(&self) {
        for number in 0..80_u8 {
            let deletes = self.topic == Topic::Compacted && self.below(3) == 0;
            let key =
                if deletes { (number / 2).saturating_sub(self.rng.borrow_mut().u8(..8)) } else { number / 2 };
            self.chain.write(&self.old, key, (!deletes).then(|| self.below(200).into())).await;
            self.pause_below(if number % 4 == 3 { 800 } else { 1 }).await;
        }
    }

    /// One that stays open is aborted by the next.
    async fn transact(&self) {
        for _ in 0..8 {
            let commits = [None, Some(false), Some(true), Some(true)][usize::from(self.below(4))];
            let has_worked =
                self.transactions.take(&self.old.world, self.old.transact(commits, 600_000)).await;
            self.outcomes.borrow_mut().push(if commits == Some(true) {
                has_worked.then_some(true)
            } else {
                Some(false)
            });
            self.pause_below(2_000).await;
        }
    }

    async fn commit(&self) {
        for offset in 1..=10 {
            self.offsets.take(&self.old.world, self.old.commit("g", offset, "")).await;
            self.pause_below(1_500).await;
        }
    }

    async fn enqueue(&self) {
        for number in 0..10 {
            self.queued.take(&self.old.world, self.old.enqueue(number..number + 1)).await;
            self.pause_below(1_500).await;
        }
    }

    async fn publish(&self) {
        for number in 0..10 {
            self.published.take(&self.old.world, self.old.publish("m", number..number + 1)).await;
            self.pause_below(1_500).await;
        }
    }

    async fn lose_the_cluster(&self, first: Summary) -> Summary {
        if self.below(2) == 0 {
            let complete = async |_| (self.old.backup_now(false).await.missing == 0).then_some(());
            self.old.until("a complete point after the faults", complete).await;
        }
        self.old.crash_all();
        // Late requests arrive.
        pause(&self.old.world, 3_200).await;
        let mut listed = points(&self.bucket).await;
        listed.retain(|it| it.missing == 0 && it.number >= first.number);
        self.rng.borrow_mut().choice(listed).expect("no complete point is kept")
    }

    async fn restore(&self, point: Summary) {
        let of_old = || {
            Vec::from_iter(
                self.bucket.objects.borrow().clone().into_iter().filter(|it| it.0.starts_with("old:")),
            )
        };
        let (before, size) = (of_old(), [1, 1, 3][usize::from(self.below(3))]);
        // Users restore with their usual settings.
        let settings = [("millrace.backup.interval.ms", "60000")];
        let new = Site::restored_between(&self.old.world, size, point, [OLD, NEW], &settings);
        let faults = usize::from(self.below(3));
        Box::pin(join(self.disturb_brokers(&new, faults), self.disturb_bucket(2 * faults))).await;
        Box::pin(self.check_topic(&new, point)).await;
        Box::pin(self.check_others(&new, point)).await;
        // It begins only when the tiered records are copied.
        new.backup_now(false).await;
        assert!(before == of_old(), "the restore has changed the old prefix");
        if self.topic == Topic::Tiered {
            self.bucket.objects.borrow_mut().retain(|key, _| !key.starts_with("old:"));
            for node in 0..size {
                new.restart(node, 10).await;
            }
            self.chain.check(&new, point, false).await;
        }
    }

    async fn check_topic(&self, new: &Site, point: Summary) {
        let clock = new.world.clock();
        for partition in 0..2 {
            let batch = RecordBatchBuilder::new(Offset(0)).record(-1, Some(b"end"), Some(b"")).build();
            let (offset, began) = (new.write(None, partition, &batch).await.unwrap(), clock.now());
            while new.offset(partition, LATEST).await <= offset {
                assert!(clock.now().since(began).as_secs() < 30, "a transaction is still open");
                pause(&new.world, 200).await;
            }
        }
        let [first, second] = self.chain.check(new, point, self.topic == Topic::Compacted).await;
        let (steps, outcomes) = (self.transactions.within(point), self.outcomes.borrow());
        let least = outcomes[..*steps.start()].iter().filter(|it| **it == Some(true)).count();
        let most = outcomes[..*steps.end()].iter().filter(|it| **it != Some(false)).count();
        let is_whole = first == second && (least..=most).contains(&first);
        assert!(
            is_whole || self.topic == Topic::Compacted,
            "transactions are torn: {first} and {second} of {least} to {most}"
        );
    }

    async fn check_others(&self, new: &Site, point: Summary) {
        let offset = new.committed("g").await.map_or(0, |it| usize::try_from(it.0).unwrap());
        assert!(self.offsets.within(point).contains(&offset), "the group's offset is {offset}");
        for (steps, is_queue) in [(&self.queued, true), (&self.published, false)] {
            let (least, most) = steps.within(point).into_inner();
            let [least, most] = [least, most].map(|it| u32::try_from(it).unwrap());
            // Any message from after the point would come before the last of these.
            let (added, count) = (100..100 + most - least + 1, most + 1);
            let arrived = if is_queue {
                new.enqueue(added).await;
                new.dequeue(count).await
            } else {
                new.publish("m", added).await;
                new.receive("m", count).await
            };
            let restored = BTreeSet::from_iter(arrived.iter().copied().filter(|it| *it < 100));
            let is_prefix = (least..=most).any(|end| restored.iter().copied().eq(0..end));
            assert!(
                is_prefix && arrived.contains(&100),
                "the messages are {arrived:?}, for {least} to {most}"
            );
        }
    }
}

#[test]
fn the_invariants_hold() {
    check_seeds("BACKUP", "0..24", run);
}

/// A coordinator restarts just before it is asked to abort the open transactions.
#[test]
fn a_restarted_coordinator_leaves_no_transaction_open() {
    run(9_960_623);
}

#[test]
fn planted_bugs_break_them() {
    for (mutant, expected) in [
        (Mutant::DeletesTiersOfPoints, "does not get to"),
        (Mutant::DeletesPacksOfPoints, "does not get to"),
        (Mutant::MissesTombstones, "one instant"),
    ] {
        plant(Some(mutant));
        check_noticed(&mutant, expected, run);
    }
    plant(None);
    plant_in_backup(Some(BackupMutant::LeavesTransactionsOpen));
    check_noticed(&BackupMutant::LeavesTransactionsOpen, "still open", run);
}
