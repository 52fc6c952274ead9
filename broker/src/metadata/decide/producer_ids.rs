//! Blocks of producer ids.

use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::records::MetadataRecord;
use super::{Command, Decision, Facts};

/// Producer ids that a shard takes at a time (Kafka's block size).
pub const PRODUCER_ID_BLOCK: i64 = 1_000;
/// Even with a wrong clock, the ids stay exact as JSON numbers.
const SKIPPED_MAX: i64 = 1 << 52;

/// Takes a block of [`PRODUCER_ID_BLOCK`] producer ids out of the pool; yields the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AllocateProducerIds;

impl Command for AllocateProducerIds {
    type Outcome = i64;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<i64>, ControllerError> {
        AllocateProducerIdsAt { unix_ms: 0 }.decide(image, facts)
    }
}

/// As [`AllocateProducerIds`], but it skips one block for each millisecond since 1970.
///
/// Metadata from a backup may be older than a partition. That partition would take a new producer's batches for repeats of those that an
/// earlier producer with the same id has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AllocateProducerIdsAt {
    pub(crate) unix_ms: i64,
}

impl Command for AllocateProducerIdsAt {
    type Outcome = i64;

    fn decide(self, image: &MetadataImage, _facts: &Facts) -> Result<Decision<i64>, ControllerError> {
        let skipped = self.unix_ms.saturating_mul(PRODUCER_ID_BLOCK).min(SKIPPED_MAX);
        let first = image.next_producer_id().max(skipped);
        let records = vec![MetadataRecord::ProducerIds { next: first + PRODUCER_ID_BLOCK }];
        Ok(Decision { records, outcome: first })
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_image::facts;
    use super::*;

    #[test]
    fn metadata_that_went_back_gives_out_no_block_twice_and_neither_does_a_clock() {
        let allocate = |image: &MetadataImage, unix_ms| {
            AllocateProducerIdsAt { unix_ms }.decide(image, &facts()).expect("there are ids")
        };
        let backup = MetadataImage::default();
        let lost = allocate(&backup, 1_800_000_000_000);
        for next in [allocate(&backup, 1_800_000_000_001), allocate(&backup.with(&lost.records), 5)] {
            assert_eq!(next.outcome, lost.outcome + PRODUCER_ID_BLOCK);
        }
    }

    #[test]
    fn blocks_do_not_overlap() {
        let mut image = MetadataImage::default();
        for expected in [0, 1_000, 2_000] {
            let decision = AllocateProducerIds.decide(&image, &facts()).expect("there are ids");
            assert_eq!(decision.outcome, expected);
            image = image.with(&decision.records);
        }
    }
}
