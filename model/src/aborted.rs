//! Which batches of a read a `read_committed` consumer gets.

use std::collections::BTreeSet;

use crate::{Offset, ProducerId, RecordBatch};

/// The aborted transactions of one read whose markers have not been seen yet.
#[derive(Debug)]
#[non_exhaustive]
pub struct AbortedFilter {
    open: BTreeSet<(i64, i64)>,
}

impl AbortedFilter {
    /// Start with the producer and the first offset of each aborted transaction, as a fetch response lists them.
    #[must_use]
    pub fn new(aborted: impl IntoIterator<Item = (ProducerId, Offset)>) -> Self {
        let mut open = BTreeSet::new();
        open.extend(aborted.into_iter().map(|(producer, first)| (producer.0, first.0)));
        Self { open }
    }

    /// Whether the consumer gets this batch's records. Call it for every batch in order, because markers end transactions.
    pub fn admits(&mut self, batch: &RecordBatch<'_>) -> bool {
        let producer = batch.producer_id().0;
        let begun = (producer, i64::MIN)..=(producer, batch.base_offset().0);
        if batch.is_control() {
            self.open.extract_if(begun, |_| true).for_each(drop);
            return false;
        }
        !batch.is_transactional() || self.open.range(begun).next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RecordBatchBuilder;

    const PLAIN: u8 = 0;
    const TRANSACTIONAL: u8 = 0x10;
    const MARKER: u8 = 0x30;

    #[test]
    fn a_transaction_is_hidden_from_its_first_offset_to_its_marker() {
        let mut filter = AbortedFilter::new([(ProducerId(7), Offset(6)), (ProducerId(7), Offset(2))]);
        let log = [
            (7, TRANSACTIONAL, true),
            (7, MARKER, false),
            (7, TRANSACTIONAL, false),
            (8, TRANSACTIONAL, true),
            (8, MARKER, false),
            (7, MARKER, false),
            (7, TRANSACTIONAL, false),
            (-1, PLAIN, true),
            (7, MARKER, false),
            (7, TRANSACTIONAL, true),
        ];
        for (offset, (producer, attributes, expected)) in (0..).zip(log) {
            let builder = RecordBatchBuilder::new(Offset(offset)).record(0, None, None);
            let mut bytes = builder.build().to_vec();
            bytes[22] = attributes;
            bytes[43..51].copy_from_slice(&i64::to_be_bytes(producer));
            assert_eq!(filter.admits(&RecordBatch::parse(&bytes).unwrap()), expected, "{offset}");
        }
    }
}
