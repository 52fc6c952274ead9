//! **Invariants** of transactions, judged from what clients did and saw, as lists that are appended to:
//!
//! | name | what holds |
//! |---|---|
//! | isolation | nothing is read of a transaction that was not to be committed by then; every read is a piece of the last one |
//! | atomicity | of one that is told to be committed, or of which anything is read, all writes are there once, where they were acknowledged |
//! | fencing | none is committed by a producer whose successor had begun |
//! | exactly once | each counts a group's offset up by one: no number is taken twice or left out, and each log has them in that order |
//! | cycles | none depends on itself, by what it has read and by those numbers |
//! | cleaning | of a key that all write, the last committed value stays |
//!
//! Source: KIP-98, KIP-447; Kingsbury and Alvaro, *Elle* (G1a, G1c, lost update). Writes of two producers may interleave (G0), as in Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use model::Producer;

use super::Broken;

/// A transaction, as its client knows it.
#[derive(Debug, Default)]
pub(crate) struct Attempt {
    /// Its transactional id, which is the name of its group, too.
    pub(crate) id: &'static str,
    /// The group's offset before it.
    pub(crate) count: i64,
    /// The attempts of which it has read something.
    pub(crate) read: BTreeSet<usize>,
    /// Partition and offset of what was acknowledged.
    pub(crate) written: BTreeSet<(i32, i64)>,
    pub(crate) is_told_committed: bool,
    is_to_commit: bool,
    is_of_zombie: bool,
}

/// What a `read_committed` consumer has got of a piece of a log.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    pub(crate) partition: i32,
    pub(crate) offsets: Range<i64>,
    /// Attempts by the offsets of their writes.
    pub(crate) writes: BTreeMap<i64, usize>,
    /// Who has last written the key that all write.
    pub(crate) newest: Option<usize>,
}

/// All that clients with transactions have done and seen.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) attempts: Vec<Attempt>,
    pieces: Vec<Piece>,
    newest: BTreeMap<&'static str, Producer>,
}

fn require(holds: bool, invariant: &'static str, what: impl FnOnce() -> String) -> Result<(), Broken> {
    holds.then_some(()).ok_or_else(|| Broken { invariant, what: what() })
}

impl History {
    /// A producer is told who it is.
    pub(crate) fn initialised(&mut self, id: &'static str, producer: Producer) {
        let newest = self.newest.entry(id).or_insert(producer);
        newest.epoch = newest.epoch.max(producer.epoch);
    }

    /// Number a new attempt.
    pub(crate) fn begin(&mut self, id: &'static str, count: i64, read: BTreeSet<usize>) -> usize {
        self.attempts.push(Attempt { id, count, read, ..Attempt::default() });
        self.attempts.len() - 1
    }

    /// Its producer is about to commit it.
    pub(crate) fn committing(&mut self, number: usize, producer: Producer) {
        let attempt = &mut self.attempts[number];
        (attempt.is_to_commit, attempt.is_of_zombie) = (true, producer.epoch < self.newest[attempt.id].epoch);
    }

    /// Somebody has read this.
    pub(crate) fn read(&mut self, piece: &Piece) -> Result<(), Broken> {
        self.pieces.push(piece.clone());
        piece.writes.iter().try_for_each(|(offset, number)| {
            require(self.attempts[*number].is_to_commit, "isolation", || {
                format!("attempt {number} is read at {offset} of {}", piece.partition)
            })
        })
    }

    /// Judge everything by the whole logs and the offsets of the groups, when no transaction is open any more.
    pub(crate) fn judge(
        &self,
        logs: &BTreeMap<i32, Piece>,
        counts: &BTreeMap<&str, i64>,
    ) -> Result<(), Broken> {
        for piece in &self.pieces {
            let last = logs[&piece.partition].writes.range(piece.offsets.clone());
            require(last.clone().eq(&piece.writes), "isolation", || {
                format!("{piece:?} is {last:?} in the end")
            })?;
        }
        let mut found = vec![BTreeSet::new(); self.attempts.len()];
        for log in logs.values() {
            require(log.newest.as_ref() == log.writes.values().last(), "cleaning", || format!("{log:?}"))?;
            let mut last = BTreeMap::new();
            for (offset, number) in &log.writes {
                found[*number].insert((log.partition, *offset));
                let Attempt { id, count, .. } = self.attempts[*number];
                require(last.insert(id, count) <= Some(count), "exactly once", || {
                    format!("attempt {number} is late in {}", log.partition)
                })?;
            }
        }
        let mut committed = BTreeMap::new();
        for (number, (attempt, found)) in self.attempts.iter().zip(found).enumerate() {
            if attempt.is_told_committed || !found.is_empty() {
                let what = || format!("attempt {number}, {attempt:?}, is found at {found:?}");
                require(found == attempt.written, "atomicity", what)?;
                require(!attempt.is_of_zombie, "fencing", what)?;
                require(
                    committed.insert((attempt.id, attempt.count), number).is_none(),
                    "exactly once",
                    what,
                )?;
            }
        }
        for (id, count) in counts {
            let taken: Vec<_> =
                committed.keys().filter(|(own, _)| own == id).map(|(_, count)| *count).collect();
            require(taken.iter().copied().eq(0..*count), "exactly once", || {
                format!("{id} is at {count} behind {taken:?}")
            })?;
        }
        self.check_acyclic(&committed)
    }

    /// Take away those that depend on none of the rest, until none is left.
    fn check_acyclic(&self, committed: &BTreeMap<(&str, i64), usize>) -> Result<(), Broken> {
        let mut left: BTreeSet<usize> = committed.values().copied().collect();
        while let Some(free) = left.iter().copied().find(|number| {
            let Attempt { id, count, read, .. } = &self.attempts[*number];
            !read.iter().chain(committed.get(&(id, count - 1))).any(|before| left.contains(before))
        }) {
            left.remove(&free);
        }
        require(left.is_empty(), "cycles", || format!("among the attempts {left:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_is_found_through_reads_and_counts() {
        let mut history = History::default();
        let committed = [("a", 0, vec![]), ("a", 1, vec![]), ("b", 0, vec![1])]
            .map(|(id, count, read)| ((id, count), history.begin(id, count, read.into_iter().collect())));
        assert!(history.check_acyclic(&committed.into()).is_ok());
        history.attempts[0].read.insert(2);
        assert!(history.check_acyclic(&committed.into()).is_err());
    }
}
