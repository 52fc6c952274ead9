//! How far a log directory has come, and along which history.

use rkyv::{Archive, Deserialize, Serialize};

use crate::quorum::Position;

/// Older incarnations are forgotten. A report from before the oldest one proves nothing.
const INCARNATIONS_MAX: usize = 4;

/// After a rollback the sequence continues at a multiple of this, above every sequence of the abandoned history.
const LEAP: u64 = 1 << 32;

/// A counter, with the incarnations of the node that raised it. They tell a directory that has caught up with an old sequence from
/// one that has always had it.
///
/// Invariant: `horizon <= first <= sequence` for every incarnation, and the incarnations are in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(super) struct Generation {
    sequence: u64,
    /// Sequences below this belong to forgotten incarnations, or to a rollback that has been dealt with.
    horizon: u64,
    incarnations: Vec<Incarnation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
struct Incarnation {
    id: u64,
    first: u64,
    /// The newest metadata log among the voters that admitted it.
    base: Position,
}

/// How a generation relates to one that the same directory reported earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lineage {
    /// It is that one, or follows it.
    Intact,
    /// The directory went back.
    Behind,
    /// The directory went back and has been used since, starting from this metadata log.
    Forked(Position),
}

impl Generation {
    pub(super) const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The id of the newest incarnation.
    pub(super) fn incarnation(&self) -> Option<u64> {
        self.incarnations.last().map(|it| it.id)
    }

    pub(super) const fn advance(&mut self) {
        self.sequence = self.sequence.saturating_add(1);
    }

    pub(super) fn begin(&mut self, id: u64, base: Position) {
        self.advance();
        self.incarnations.push(Incarnation { id, first: self.sequence, base });
        if self.incarnations.len() > INCARNATIONS_MAX {
            self.incarnations.remove(0);
            self.horizon = self.incarnations[0].first;
        }
    }

    /// Continue beyond an abandoned history that reached `proven`, so that its reports no longer count as evidence.
    pub(super) fn leap(&mut self, proven: u64) {
        let sequence = (self.sequence.max(proven) / LEAP + 1).saturating_mul(LEAP);
        *self = Self { sequence, horizon: sequence, incarnations: Vec::new() };
    }

    pub(super) fn compare(&self, reported: &Self) -> Lineage {
        let Some(id) = reported.incarnation() else { return Lineage::Intact };
        let owner = self.incarnations.iter().rfind(|it| it.first <= reported.sequence);
        let is_contained = reported.sequence <= self.sequence && owner.is_some_and(|it| it.id == id);
        if is_contained || reported.sequence < self.horizon {
            return Lineage::Intact;
        }
        let is_unknown = |own: &&Incarnation| {
            own.first >= reported.horizon && reported.incarnations.iter().all(|it| it.id != own.id)
        };
        self.incarnations.iter().find(is_unknown).map_or(Lineage::Behind, |it| Lineage::Forked(it.base))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(from: &Generation, id: u64, advances: usize) -> Generation {
        let mut generation = from.clone();
        generation.begin(id, Position::new(1, id));
        (0..advances).for_each(|_| generation.advance());
        generation
    }

    #[test]
    fn a_generation_is_compared_along_its_history() {
        let copy = run(&Generation::default(), 1, 3);
        let later = run(&Generation::default(), 1, 5);
        let restarted = run(&later, 2, 0);
        let many_restarts = (3..20).fold(restarted.clone(), |before, id| run(&before, id, 1));
        let mut recovered = copy.clone();
        recovered.leap(later.sequence());
        let recovered = run(&recovered, 30, 0);
        for (case, own, reported, lineage) in [
            ("the same", &copy, &copy, Lineage::Intact),
            ("nothing reported", &copy, &Generation::default(), Lineage::Intact),
            ("an old report", &restarted, &copy, Lineage::Intact),
            ("a very old report", &many_restarts, &copy, Lineage::Intact),
            ("a snapshot of the same incarnation", &copy, &later, Lineage::Behind),
            ("a copy from before a restart", &later, &restarted, Lineage::Behind),
            ("a very old copy", &copy, &many_restarts, Lineage::Behind),
            ("no file", &Generation::default(), &copy, Lineage::Behind),
            ("a copy that has overtaken", &run(&copy, 9, 50), &later, Lineage::Forked(Position::new(1, 9))),
            ("a copy in use", &run(&copy, 9, 0), &restarted, Lineage::Forked(Position::new(1, 9))),
            ("a rollback that was dealt with", &recovered, &restarted, Lineage::Intact),
            ("the same copy restored again", &copy, &recovered, Lineage::Behind),
        ] {
            assert_eq!(own.compare(reported), lineage, "{case}");
        }
    }
}
