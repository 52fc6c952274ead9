//! **Invariant**: what an idempotent producer has sent is in a log once, and in the order in which it was sent, however often
//! it was sent again; what another has sent is there as often as it was sent, at most.
//!
//! Source: Kafka's KIP-98 (idempotent producers), docs/internals/storage-format.md (the last five batches of a producer are remembered across
//! restarts).

use std::collections::BTreeMap;

use super::batches::{BatchId, Sent};

/// Where the batches of each producer are in one partition.
#[derive(Debug, Default)]
pub(super) struct Written {
    offsets: BTreeMap<BatchId, Vec<i64>>,
}

impl Written {
    pub(super) fn learn(&mut self, base: i64, sent: Sent) -> Result<(), String> {
        let id = sent.id;
        let offsets = self.offsets.entry(id).or_default();
        if offsets.contains(&base) {
            return Ok(());
        }
        offsets.push(base);
        let most = if sent.idempotent { 1 } else { sent.attempts };
        if offsets.len() > usize::try_from(most).expect("few") {
            return Err(format!("{id:?}, sent {} times, stands at {offsets:?}", sent.attempts));
        }
        if !sent.idempotent {
            return Ok(());
        }
        let of_writer = |(other, _): &(&BatchId, &Vec<i64>)| other.writer == id.writer;
        let before = self.offsets.range(..id).next_back().filter(of_writer);
        let behind = self.offsets.range(id..).nth(1).filter(of_writer);
        let wrong = before.filter(|(_, at)| at.iter().any(|at| *at > base));
        match wrong.or(behind.filter(|(_, at)| at.iter().any(|at| *at < base))) {
            Some((other, at)) => Err(format!("{id:?} stands at {base}, {other:?} at {at:?}")),
            None => Ok(()),
        }
    }

    pub(super) fn clear(&mut self) {
        self.offsets.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(idempotent: bool, attempts: u32, places: &[(u32, i64)]) -> bool {
        let mut written = Written::default();
        places.iter().all(|(number, base)| {
            let id = BatchId { writer: 1, number: *number };
            written.learn(*base, Sent { id, idempotent, attempts }).is_ok()
        })
    }

    #[test]
    fn batches_are_in_order_and_once() {
        for (idempotent, attempts, places, holds) in [
            (true, 3, &[(1, 0), (2, 5), (1, 0)][..], true),
            (true, 3, &[(1, 0), (1, 5)], false),
            (true, 1, &[(2, 0), (1, 5)], false),
            (true, 1, &[(1, 5), (2, 0)], false),
            (false, 2, &[(1, 0), (1, 5)], true),
            (false, 1, &[(1, 0), (1, 5)], false),
            (false, 1, &[(2, 0), (1, 5)], true),
        ] {
            assert_eq!(check(idempotent, attempts, places), holds, "{idempotent} {attempts} {places:?}");
        }
    }
}
