//! What a run with several brokers has beyond one with a single broker: replicas, whom each trouble hits, and troubles between brokers.

use std::collections::BTreeMap;

use super::clients::{AdminStep, LEDGER};
use super::disk_scenes::DiskScene;
use super::faults::Trouble;
use super::plan::{COMPACTED, Draft, EXPIRING, LASTING, TOPICS, VOLATILE};

/// Which brokers a trouble is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aim {
    /// The one with this number.
    One(usize),
    /// Whoever leads the quorum then.
    Controller,
    /// All at once.
    All,
}

/// Draws what is about several brokers. Drawn apart, so that the clients and the troubles of a seed are the same with any number of them.
pub(super) struct Several {
    rng: fastrand::Rng,
    brokers: usize,
    /// A disk is lost, damaged or rolled back: no topic but one has a single copy of anything.
    needs_copies: bool,
    scene: Option<DiskScene>,
    is_by_majority: bool,
}

/// The thousand that a seed belongs to, for variants that leave the runs of lower seeds as they are.
fn block_of(seed: u64) -> Option<u64> {
    (seed >= 10_000_000).then_some(seed / 1_000)
}

/// Whether the brokers of a seed have 16 shards, as from 10,000,000 on.
pub(super) fn has_many_shards(seed: u64) -> bool {
    block_of(seed).is_some_and(|block| block % 20 == 0)
}

impl Several {
    pub(super) fn new(seed: u64, brokers: usize) -> Self {
        let rng = fastrand::Rng::with_seed(seed.rotate_left(32) ^ brokers as u64);
        // As from 10,002,000 on.
        let is_by_majority = brokers > 1 && block_of(seed).is_some_and(|block| block % 3 == 0);
        Self { rng, brokers, is_by_majority, needs_copies: false, scene: DiskScene::of_seed(seed, brokers) }
    }

    /// How many replicas each topic has. A single broker decides that itself.
    pub(super) fn replicas(&mut self) -> BTreeMap<&'static str, i16> {
        let mut draw = |topic| match topic {
            _ if self.brokers == 1 => -1,
            // What it loses with a power cut one broker loses.
            VOLATILE => 1,
            _ if self.needs_copies => 3,
            _ => [3, 3, 3, 3, 3, 3, 2, 1][self.rng.usize(0..8)],
        };
        TOPICS.into_iter().map(|(topic, _)| topic).chain([LEDGER]).map(|topic| (topic, draw(topic))).collect()
    }

    /// Settings of clusters.
    pub(super) fn settings(&self) -> impl Iterator<Item = (String, String)> {
        let all = [
            (self.brokers > 1, "min.insync.replicas", "2"),
            (self.is_by_majority, "durability", "majority-fsync"),
        ];
        all.into_iter().filter(|it| it.0).map(|(_, key, value)| (key.to_owned(), value.to_owned()))
    }

    /// Switch `majority-fsync` off and on for a topic, where it is the default.
    pub(super) fn add_switches(&mut self, draft: &mut Draft) {
        for value in ["quorum-fsync", "majority-fsync", "all-fsync"] {
            if self.is_by_majority && self.rng.bool() {
                let step = AdminStep::Set(LASTING, "durability", value);
                draft.steps.push((self.rng.u64(0..draft.trouble_ms), step));
            }
        }
    }

    /// Whom a trouble hits.
    pub(super) fn aim(&mut self, what: &Trouble) -> Aim {
        if self.brokers == 1 {
            return Aim::One(0);
        }
        match self.rng.u8(0..8) {
            0 if what.ends_broker() => Aim::All,
            1..3 => Aim::Controller,
            _ => Aim::One(self.rng.usize(0..self.brokers)),
        }
    }

    /// Add troubles that only several brokers can have.
    pub(super) fn add_troubles(&mut self, draft: &mut Draft) {
        if self.brokers == 1 {
            return;
        }
        for _ in 0..self.rng.usize(0..6) {
            let at_ms = self.rng.u64(0..draft.trouble_ms);
            let trouble = self.trouble();
            draft.troubles.push((at_ms, trouble));
        }
        self.needs_copies = self.rng.u8(0..3) == 0 && !draft.troubles.iter().any(|(_, it)| it.harms_disk());
        if self.scene.is_some() {
            self.needs_copies = true;
            draft.troubles.retain(|(_, it)| !it.harms_disk());
        } else if self.needs_copies {
            draft.troubles.push((self.rng.u64(0..draft.trouble_ms), Trouble::Wipe));
        }
        for _ in 0..self.rng.usize(0..8) {
            draft.steps.push((self.rng.u64(0..draft.trouble_ms), self.admin_step()));
        }
    }

    fn admin_step(&mut self) -> AdminStep {
        let rng = &mut self.rng;
        let (topic, partition) =
            ([LASTING, LASTING, EXPIRING, COMPACTED, LEDGER][rng.usize(0..5)], rng.i32(0..2));
        let least = 1 + usize::from(self.needs_copies);
        let mut replicas: Vec<i32> = (1..).take(self.brokers).collect();
        rng.shuffle(&mut replicas);
        // A replica that is removed may be the one with the intact copy.
        let fewest = if self.scene == Some(DiskScene::BitRot) { 3 } else { least };
        replicas.truncate(rng.usize(fewest..=4).min(3));
        match rng.u8(0..8) {
            0..4 => AdminStep::Reassign(topic, partition, Some(replicas)),
            4 => AdminStep::Reassign(topic, partition, None),
            5 => AdminStep::ElectPreferred,
            _ => AdminStep::Set(topic, "min.insync.replicas", ["1", "2", "3"][rng.usize(least - 1..3)]),
        }
    }

    fn trouble(&mut self) -> Trouble {
        let rng = &mut self.rng;
        let for_ms = [100, 1_000, 3_000][rng.usize(0..3)];
        let others: Vec<usize> = (0..self.brokers).filter(|_| rng.bool()).collect();
        match rng.u8(0..8) {
            0..3 => Trouble::Apart { others, hears: rng.bool(), for_ms },
            3 => Trouble::ResetLinks { others },
            4..6 => Trouble::Stall { for_ms },
            6 => Trouble::Kill { down_ms: rng.u64(1..3_000) },
            _ => Trouble::Stop,
        }
    }
}
