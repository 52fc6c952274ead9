//! The offsets that a store still needs.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use roaring::RoaringTreemap;

use super::format;
use crate::BadRecord;
use crate::state::entry::Body;

/// Sizes are summed over this many consecutive offsets.
const BUCKET: u64 = 1024;

/// The result of a mark. Once it is committed, a replica may remove every record that it does not contain.
#[derive(Debug, Clone, PartialEq)]
pub struct Live {
    below: u64,
    offsets: RoaringTreemap,
    bytes_by_bucket: BTreeMap<u64, u64>,
}

impl Live {
    pub(crate) fn new(below: u64) -> Self {
        Self { below, offsets: RoaringTreemap::new(), bytes_by_bucket: BTreeMap::new() }
    }

    pub(crate) fn insert(&mut self, body: Body) {
        if body.offset < self.below && self.offsets.insert(body.offset) {
            *self.bytes_by_bucket.entry(body.offset / BUCKET).or_default() += body.stored();
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut offsets = Vec::with_capacity(self.offsets.serialized_size());
        self.offsets.serialize_into(&mut offsets).expect("writing to memory does not fail");
        format::encode(&(self.below, Bytes::from(offsets), &self.bytes_by_bucket))
    }

    /// Read it from the batch that holds the offset [`crate::Anchors::live`].
    ///
    /// # Errors
    /// If the batch has no valid live set.
    pub fn decode(batch: &[u8]) -> Result<Self, BadRecord> {
        let at = format::anchors(batch)?.live;
        let record =
            format::records(&format::first_batch(batch)?).flatten().find(|record| Some(record.0) == at);
        let (at, value) = record.ok_or(BadRecord("batch without a live set"))?;
        let (below, offsets, bytes_by_bucket): (u64, Bytes, _) = format::decode(value)?;
        match RoaringTreemap::deserialize_from(&offsets[..]) {
            Ok(offsets) if below <= at && offsets.max() < Some(below) => {
                Ok(Self { below, offsets, bytes_by_bucket })
            }
            _ => Err(BadRecord("malformed live set")),
        }
    }

    /// Every record from this offset on is needed.
    #[must_use]
    pub const fn below(&self) -> u64 {
        self.below
    }

    /// The lowest needed offset.
    #[must_use]
    pub fn start(&self) -> u64 {
        self.offsets.min().unwrap_or(self.below)
    }

    /// Whether this record is needed.
    #[must_use]
    pub fn contains(&self, offset: u64) -> bool {
        offset >= self.below || self.offsets.contains(offset)
    }

    /// How many of these records are needed.
    #[must_use]
    pub fn count_in(&self, offsets: Range<u64>) -> u64 {
        offsets.end.saturating_sub(offsets.start.max(self.below)) + self.marked_in(offsets)
    }

    fn marked_in(&self, offsets: Range<u64>) -> u64 {
        let before = |end: u64| end.checked_sub(1).map_or(0, |last| self.offsets.rank(last));
        before(offsets.end).saturating_sub(before(offsets.start))
    }

    /// About how many bytes the needed records among these have, without those from [`Self::below`] on.
    #[must_use]
    pub fn bytes_in(&self, offsets: Range<u64>) -> u64 {
        if offsets.is_empty() {
            return 0;
        }
        let share = |(&bucket, &bytes): (&u64, &u64)| {
            let whole = bucket * BUCKET..(bucket * BUCKET).saturating_add(BUCKET);
            let part = whole.start.max(offsets.start)..whole.end.min(offsets.end);
            if part == whole {
                bytes
            } else {
                bytes.saturating_mul(self.marked_in(part)) / self.marked_in(whole).max(1)
            }
        };
        let buckets = self.bytes_by_bucket.range(offsets.start / BUCKET..=(offsets.end - 1) / BUCKET);
        buckets.map(share).fold(0, u64::saturating_add)
    }

    /// About how many bytes the needed records below [`Self::below`] have.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes_by_bucket.values().copied().fold(0, u64::saturating_add)
    }
}
