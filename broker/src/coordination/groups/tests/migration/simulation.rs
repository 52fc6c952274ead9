//! Seeded runs in which members restart with either protocol. Half of the seeds add crashes, lost responses, refused appends, failovers
//! and compaction.
//!
//! Always: no partition has two owners, and no member gets a fatal error. Without faults: no member loses partitions before it can commit.
//! After the faults: the group becomes stable in the right protocol, and the log holds exactly that state.

use std::collections::BTreeSet;
use std::ops::Range;

use fastrand::Rng;

use super::client::{Client, Kind, partitions};
use super::{POLICY, config};
use crate::coordination::groups::tests::world::World;
use crate::coordination::groups::{GroupConfig, GroupError, GroupKind, Input, Request};
use crate::coordination::runner::{LogRecord, WriteError};
use crate::mutant::{Mutant, plant};

struct Run {
    seed: u64,
    rng: Rng,
    world: World,
    clients: Vec<Client>,
    classic: Kind,
    has_faults: bool,
    topics: u8,
    processes: u64,
}

impl Run {
    fn new(seed: u64, config: &GroupConfig) -> Self {
        let (mut rng, mut world) = (Rng::with_seed(seed), World::with(config.clone()));
        world.create_topic(1);
        let classic = if rng.bool() { Kind::Eager } else { Kind::Cooperative };
        let (processes, statics) = (rng.u64(2..=4), rng.u64(..8).saturating_sub(3));
        let clients =
            (0..processes).map(|n| Client::new(classic, n, (n < statics).then(|| format!("instance-{n}"))));
        Self {
            seed,
            has_faults: rng.bool(),
            rng,
            world,
            clients: clients.collect(),
            classic,
            topics: 1,
            processes,
        }
    }

    fn step(&mut self) {
        self.world.hold_appends();
        let (at, mut held) = (self.rng.usize(..self.clients.len()), self.world.held.len());
        match self.rng.u8(..200) {
            0..4 if self.has_faults => return self.fail_over(),
            4..10 if self.has_faults => self.clients[at].disconnect(),
            10..16 => self.restart(at),
            16 if self.topics < 3 => {
                self.topics += 1;
                self.world.create_topic(self.topics);
            }
            17..35 => self.world.advance(250),
            35..80 if held > 0 => {
                held -= 1;
                self.world.release_first(Ok(()));
            }
            _ => {
                let error = self.clients[at].step(&mut self.world);
                self.check(error);
            }
        }
        if self.has_faults && self.rng.u8(..10) == 0 {
            for (token, _) in self.world.held.split_off(held) {
                self.world.input(Input::Appended { token, result: Err(WriteError::Unavailable) });
            }
        }
    }

    fn restart(&mut self, at: usize) {
        let old = &self.clients[at];
        if !self.has_faults || self.rng.u8(..8) > 0 {
            old.close(&mut self.world);
        }
        let kind = if self.rng.u8(..3) == 0 { Kind::Consumer } else { self.classic };
        self.processes += 1;
        self.clients[at] = Client::new(kind, self.processes, old.instance.clone());
    }

    /// The next coordinator gets some of the pending appends, and a log of which some prefix is compacted.
    fn fail_over(&mut self) {
        let mut log = std::mem::take(&mut self.world.log);
        let survivors = self.rng.usize(..=self.world.held.len());
        log.extend(self.world.held.drain(..survivors).flat_map(|(_, records)| records));
        let tail = log.split_off(self.rng.usize(..=log.len()));
        let log = compacted(&log, self.rng.bool()).into_iter().chain(tail).collect();
        self.world.input(Input::Resign);
        assert_eq!(self.world.open_requests(), 0, "seed {}", self.seed);
        for at in 0..self.clients.len() {
            if self.clients[at].waits_for.is_some() {
                let error = self.clients[at].step(&mut self.world);
                self.check(error);
            }
        }
        self.world = World::loaded(self.world.coordinator.context.config.clone(), log, self.world.now_ms);
    }

    fn check(&self, error: Option<GroupError>) {
        use GroupError::{
            GroupIdNotFound, InconsistentGroupProtocol, UnknownServerError, UnsupportedVersion,
        };
        let (seed, clients) = (self.seed, &self.clients);
        let is_fatal = matches!(
            error,
            Some(GroupIdNotFound | InconsistentGroupProtocol | UnknownServerError | UnsupportedVersion)
        );
        assert!(!is_fatal, "seed {seed}: {error:?}");
        assert!(
            self.has_faults || !clients.iter().any(|it| it.was_evicted),
            "seed {seed}: evicted by {error:?}"
        );
        let mut owned = BTreeSet::new();
        for key in clients.iter().flat_map(|it| &it.owned) {
            assert!(owned.insert(key), "seed {seed}: {key:?} has two owners: {clients:?}");
        }
    }

    /// Long enough for the sessions of dead members to end, and for the rebalances after that.
    fn settle(&mut self) {
        self.world.release(Ok(()));
        for _ in 0..40 {
            for at in 0..self.clients.len() {
                let error = self.clients[at].exchange(&mut self.world);
                self.check(error);
            }
            self.world.advance(4_000);
        }
    }

    fn check_converged(&mut self) {
        let Self { seed, world, clients, .. } = self;
        let owned: BTreeSet<_> = clients.iter().flat_map(|it| &it.owned).copied().collect();
        assert_eq!(owned, partitions(world), "seed {seed}: {clients:?}");
        assert!(
            clients.iter().all(|it| it.owned.len() >= owned.len() / clients.len()),
            "seed {seed}: unbalanced"
        );
        let (kind, state) = world.listed();
        assert_eq!(state, "Stable", "seed {seed}");
        if world.coordinator.context.config.broker.allows_group_downgrade() {
            assert_eq!(kind == "consumer", clients.iter().any(|it| it.kind == Kind::Consumer), "seed {seed}");
        }
        let offset = world.now_ms.cast_signed();
        for client in &*clients {
            let committed = world.ask(Request::Commit(client.commit(offset))).into_commit();
            assert_eq!(committed.topics[0].partitions[0].1, None, "seed {seed}");
        }
        let log = compacted(&world.log, false);
        assert!(
            kind == "consumer" || log.len() == 2,
            "seed {seed}: more than the group and its offset: {log:?}"
        );
        let mut loaded = World::loaded(world.coordinator.context.config.clone(), log, world.now_ms);
        let summary = |world: &World| world.coordinator.summary(GroupKind::Consumer, "g");
        assert_eq!((loaded.listed().0, summary(&loaded)), (kind, summary(world)), "seed {seed}");
        assert_eq!(loaded.offsets(), [("t1".to_owned(), 0, offset)], "seed {seed}");
    }
}

fn compacted(log: &[LogRecord], keeps_tombstones: bool) -> Vec<LogRecord> {
    let mut seen = BTreeSet::new();
    let newest =
        log.iter().rev().filter(|it| seen.insert(&it.key) && (keeps_tombstones || it.value.is_some()));
    let mut kept: Vec<LogRecord> = newest.cloned().collect();
    kept.reverse();
    kept
}

fn run_seeds(seeds: Range<u64>) {
    let configs = [
        config(&[]),
        config(&[("group.consumer.assignment.interval.ms", "0")]),
        config(&[(POLICY, "upgrade")]),
    ];
    for seed in seeds {
        let config = &configs[usize::try_from(seed).unwrap() % configs.len()];
        let mut run = Run::new(seed, config);
        for _ in 0..4 {
            (0..run.rng.u32(10..250)).for_each(|_| run.step());
            if run.has_faults && run.rng.bool() {
                run.fail_over();
            }
            run.settle();
            run.check_converged();
        }
        drop(run);
        assert_eq!(config.memory.used_bytes(), 0, "seed {seed}");
    }
}

#[test]
fn mixed_groups_are_exclusive_and_converge() {
    run_seeds(0..50);
}

#[test]
#[ignore = "takes minutes"]
fn many_seeds() {
    run_seeds(0..3_000);
}

#[test]
fn planted_bugs_are_noticed() {
    // Each search starts at a seed that is known to show the bug.
    for (mutant, seed) in [
        (Mutant::SyncsTarget, 1),
        (Mutant::TakesCooperativeForEager, 11),
        (Mutant::OffersNoReleasedPartitions, 2),
        (Mutant::UpgradesWithoutClaims, 22),
        (Mutant::KeepsUnwrittenUpgrade, 42),
        (Mutant::StoresNoClassicMetadata, 0),
        (Mutant::DowngradesAcrossEpochs, 85),
        (Mutant::DowngradesWithoutRebalance, 3),
        (Mutant::ForgetsDowngradeRebalance, 45),
        (Mutant::LeavesMemberRecords, 0),
    ] {
        plant(Some(mutant));
        assert!(std::panic::catch_unwind(|| run_seeds(seed..seed + 500)).is_err(), "{mutant:?}");
    }
}
