//! **Invariant**: a batch that was acknowledged, or that somebody has read below a high watermark, is at its offset for ever,
//! and no other ever is; behind an offset that was given there are no gaps.
//!
//! Source: docs/internals/replication.md ("the high watermark is what is on stable storage"), docs/internals/storage-format.md (how a batch gets there).

use std::collections::BTreeMap;

use super::batches::BatchId;

/// Where the batches of a partition are, as far as clients were told.
#[derive(Debug, Default)]
pub(super) struct Places {
    by_offset: BTreeMap<i64, Place>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    last: i64,
    id: BatchId,
}

impl Places {
    /// Take note of what stands from `base` to `last`; `Err` if something else is known to stand there.
    pub(super) fn learn(&mut self, base: i64, last: i64, id: BatchId) -> Result<(), String> {
        let place = Place { last, id };
        if self.by_offset.get(&base) == Some(&place) {
            return Ok(());
        }
        let before = self.by_offset.range(..=last).next_back();
        if let Some((at, other)) = before.filter(|(_, other)| other.last >= base) {
            return Err(format!(
                "{id:?} at {base} to {last}, where {:?} stood at {at} to {}",
                other.id, other.last
            ));
        }
        self.by_offset.insert(base, place);
        Ok(())
    }

    /// Whether a log that ends at `end` has everything that is known of it.
    pub(super) fn all_below(&self, end: i64) -> Result<(), String> {
        match self.by_offset.last_key_value() {
            Some((base, place)) if place.last >= end => {
                Err(format!("the log ends at {end}, and {:?} was at {base} to {}", place.id, place.last))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn clear(&mut self) {
        self.by_offset.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_given_once() {
        let id = |number| BatchId { writer: 1, number };
        let mut places = Places::default();
        places.learn(10, 19, id(1)).expect("nothing is there");
        for (base, last, number, holds) in [
            (10, 19, 1, true),
            (10, 19, 2, false),
            (5, 10, 3, false),
            (19, 30, 3, false),
            (12, 13, 3, false),
            (20, 20, 3, true),
        ] {
            assert_eq!(places.learn(base, last, id(number)).is_ok(), holds, "{base} to {last}");
        }
        assert!(places.all_below(21).is_ok() && places.all_below(20).is_err());
    }
}
