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
    /// Every record before this offset counts as needed too, because a page that may refer to it was unreadable.
    unknown_end: u64,
    offsets: RoaringTreemap,
    bytes_by_bucket: BTreeMap<u64, u64>,
}

impl Live {
    pub(crate) fn new(below: u64) -> Self {
        Self { below, unknown_end: 0, offsets: RoaringTreemap::new(), bytes_by_bucket: BTreeMap::new() }
    }

    pub(crate) fn insert(&mut self, body: Body) {
        if body.offset < self.below && self.offsets.insert(body.offset) {
            *self.bytes_by_bucket.entry(body.offset / BUCKET).or_default() += body.stored();
        }
    }

    /// Keep a page and all records that it may refer to.
    pub(crate) fn keep_through(&mut self, page: u64) {
        self.unknown_end = self.unknown_end.max(self.below.min(page + 1));
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut offsets = Vec::with_capacity(self.offsets.serialized_size());
        self.offsets.serialize_into(&mut offsets).expect("writing to memory does not fail");
        format::encode(&(self.below, self.unknown_end, Bytes::from(offsets), &self.bytes_by_bucket))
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
        let (below, unknown_end, offsets, bytes_by_bucket): (u64, u64, Bytes, _) = format::decode(value)?;
        match RoaringTreemap::deserialize_from(&offsets[..]) {
            Ok(offsets) if (unknown_end..=at).contains(&below) && offsets.max() < Some(below) => {
                Ok(Self { below, unknown_end, offsets, bytes_by_bucket })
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
        if self.unknown_end > 0 { 0 } else { self.offsets.min().unwrap_or(self.below) }
    }

    /// Whether this record is needed.
    #[must_use]
    pub fn contains(&self, offset: u64) -> bool {
        !(self.unknown_end..self.below).contains(&offset) || self.offsets.contains(offset)
    }

    /// How many of these records are needed.
    #[must_use]
    pub fn count_in(&self, offsets: Range<u64>) -> u64 {
        let Range { start, end } = offsets;
        let outside =
            end.min(self.unknown_end).saturating_sub(start) + end.saturating_sub(start.max(self.below));
        outside + self.marked_in(start.max(self.unknown_end)..end)
    }

    fn marked_in(&self, offsets: Range<u64>) -> u64 {
        let before = |end: u64| end.checked_sub(1).map_or(0, |last| self.offsets.rank(last));
        before(offsets.end).saturating_sub(before(offsets.start))
    }

    /// About how many bytes the needed records among these have, without those from [`Self::below`] on.
    /// `u64::MAX` if an unreadable page may refer to them.
    #[must_use]
    pub fn bytes_in(&self, offsets: Range<u64>) -> u64 {
        if offsets.is_empty() {
            return 0;
        }
        if offsets.start < self.unknown_end {
            return u64::MAX;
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
