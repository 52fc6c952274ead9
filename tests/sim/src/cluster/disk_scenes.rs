//! Which runs on three brokers have bit rot or a rollback.
//!
//! Both are survivable only while the other copies are intact. Few plans happen to allow that, so the plan of such a run leaves out
//! disk errors and wiped disks, and gives its topics three replicas.

use super::mutants::Mutant;
use super::plan::Plan;

/// One in this many seeds has each scene.
const SEEDS_PER_SCENE: u8 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskScene {
    BitRot,
    Rollback,
}

impl DiskScene {
    /// The scene that a seed's plan makes way for.
    pub(super) fn of_seed(seed: u64, brokers: usize) -> Option<Self> {
        let drawn = fastrand::Rng::with_seed(seed.rotate_left(12) ^ 0x6469_736b).u8(0..SEEDS_PER_SCENE);
        [Self::BitRot, Self::Rollback].get(usize::from(drawn)).copied().filter(|_| brokers == 3)
    }

    /// Whether this run has the scene. A run without faults stays so, and a workload may have added faults that rule it out.
    pub(super) fn is_in(self, plan: &Plan) -> bool {
        Self::of_seed(plan.seed, plan.brokers) == Some(self) && plan.has_troubles() && plan.keeps_copies()
    }

    /// The scene without which a planted bug has no effect.
    pub(super) const fn needed_by(mutant: Mutant) -> Option<Self> {
        use replication::Mutant::{CountsRolledBack, IgnoresGenerations};
        use storage::Mutant::{IgnoresDamage, ScrubsSealedOnly, TrustsBatchEpoch};
        match mutant {
            Mutant::Storage(IgnoresDamage | ScrubsSealedOnly | TrustsBatchEpoch) => Some(Self::BitRot),
            Mutant::Replication(CountsRolledBack | IgnoresGenerations) => Some(Self::Rollback),
            _ => None,
        }
    }
}
