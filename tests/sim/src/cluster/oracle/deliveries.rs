//! **Invariant**: a share group never delivers a record again once its acceptance was confirmed, delivers none more often than the
//! limit allows, and skips none: every record between two delivered ones comes until a member accepts it or the limit is reached.
//!
//! Source: KIP-932, and docs/internals/adr/0008.

use std::collections::BTreeMap;
use std::ops::Range;

/// `group.share.delivery.count.limit` of every run.
pub(crate) const DELIVERY_LIMIT: i16 = 10;

/// What the share group has done with one partition.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    records: BTreeMap<i64, Delivery>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// It has to come again.
    Open,
    /// An acceptance was sent, or the limit was reached: it may come again or not.
    Settled,
    /// Its acceptance was confirmed at this time.
    Accepted(u64),
}

impl Deliveries {
    /// A fetch that was sent at `asked` has acquired these offsets for the `count`th time.
    pub(crate) fn delivered(&mut self, offsets: Range<i64>, count: i16, asked: u64) -> Result<(), String> {
        if !(1..=DELIVERY_LIMIT).contains(&count) {
            return Err(format!("{offsets:?} have the delivery count {count}"));
        }
        for offset in offsets {
            let record = self.records.entry(offset).or_insert(Delivery::Open);
            match *record {
                Delivery::Accepted(at) if at < asked => {
                    return Err(format!("{offset} is delivered again after its acceptance at {at} ns"));
                }
                // The response with the last delivery may get lost.
                Delivery::Open if count >= DELIVERY_LIMIT - 1 => *record = Delivery::Settled,
                _ => {}
            }
        }
        Ok(())
    }

    /// A member is about to accept these offsets.
    pub(crate) fn accepting(&mut self, offsets: Range<i64>) {
        let open = self.records.range_mut(offsets).filter(|(_, record)| **record == Delivery::Open);
        open.for_each(|(_, record)| *record = Delivery::Settled);
    }

    /// Their acceptance was confirmed.
    pub(crate) fn accepted(&mut self, offsets: Range<i64>, now: u64) {
        self.records.range_mut(offsets).for_each(|(_, record)| *record = Delivery::Accepted(now));
    }

    /// From the first offset that was delivered to the last one.
    pub(crate) fn span(&self) -> Range<i64> {
        let ends = self.records.first_key_value().zip(self.records.last_key_value());
        ends.map_or(0..0, |((first, _), (last, _))| *first..last + 1)
    }

    /// The first of these offsets that is still to be delivered.
    pub(crate) fn first_open(&self, mut offsets: Range<i64>) -> Option<i64> {
        offsets.find(|offset| self.records.get(offset).is_none_or(|record| *record == Delivery::Open))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_come_until_they_are_accepted_and_not_after_that() {
        let mut group = Deliveries::default();
        group.delivered(5..7, 1, 10).expect("the first delivery");
        group.delivered(8..9, 1, 10).expect("the first delivery");
        assert_eq!(group.first_open(group.span()), Some(5));
        group.accepting(5..7);
        assert_eq!(group.first_open(group.span()), Some(7), "it was skipped");
        assert!(group.delivered(5..6, 2, 20).is_ok(), "the acceptance may have failed");
        group.accepted(5..7, 30);
        assert!(group.delivered(6..7, 2, 25).is_ok(), "the requests overlap");
        assert!(group.delivered(6..7, 2, 35).is_err());
        assert!(group.delivered(8..9, DELIVERY_LIMIT + 1, 35).is_err());
    }
}
