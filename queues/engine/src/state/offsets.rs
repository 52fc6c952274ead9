//! A compressed set of topic offsets.

use std::ops::Range;

use bytes::Bytes;
use roaring::RoaringTreemap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// The least number of changes between two compressions.
const CHANGES_MIN: usize = 4096;

/// It takes a few bytes for a long run, and about a bit for each offset in a fragmented one.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OffsetSet {
    #[serde(serialize_with = "save", deserialize_with = "load")]
    pub(super) offsets: RoaringTreemap,
    count: u64,
    /// It is stored so that replay arrives at the same encoding.
    until_compression: usize,
}

fn save<S: Serializer>(offsets: &RoaringTreemap, serializer: S) -> Result<S::Ok, S::Error> {
    let mut bytes = Vec::with_capacity(offsets.serialized_size());
    offsets.serialize_into(&mut bytes).map_err(ser::Error::custom)?;
    serializer.serialize_bytes(&bytes)
}

fn load<'de, D: Deserializer<'de>>(input: D) -> Result<RoaringTreemap, D::Error> {
    RoaringTreemap::deserialize_from(&Bytes::deserialize(input)?[..]).map_err(de::Error::custom)
}

/// The offsets of a run.
pub(crate) fn span(first: u64, count: u32) -> Range<u64> {
    first..first.saturating_add(count.into())
}

/// Join consecutive runs.
pub(crate) fn joined(runs: impl Iterator<Item = (u64, u32)>) -> Vec<(u64, u32)> {
    let mut joined: Vec<(u64, u32)> = Vec::new();
    for (first, count) in runs {
        match joined.last_mut() {
            Some(last) if span(last.0, last.1).end == first && count <= u32::MAX - last.1 => last.1 += count,
            _ => joined.push((first, count)),
        }
    }
    joined
}

impl OffsetSet {
    pub(crate) fn insert(&mut self, first: u64, count: u32) {
        self.count = self.count.wrapping_add(self.offsets.insert_range(span(first, count)));
        self.count_change();
    }

    pub(crate) fn remove(&mut self, range: Range<u64>) {
        let removed = match range.end.saturating_sub(range.start) {
            1 => self.offsets.remove(range.start).into(),
            _ => self.offsets.remove_range(range),
        };
        self.count = self.count.wrapping_sub(removed);
        self.count_change();
    }

    /// Add `distance` to the offsets in this range.
    pub(super) fn shift(&mut self, range: Range<u64>, distance: u64) {
        let runs = joined(self.starting_at(range.start).take_while(|it| *it < range.end).map(|it| (it, 1)));
        self.remove(range);
        runs.into_iter().for_each(|(first, count)| self.insert(first + distance, count));
    }

    fn count_change(&mut self) {
        self.until_compression = self.until_compression.checked_sub(1).unwrap_or_else(|| {
            self.offsets.optimize();
            CHANGES_MIN + self.offsets.serialized_size() / 64
        });
    }

    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn contains(&self, offset: u64) -> bool {
        self.offsets.contains(offset)
    }

    pub(crate) fn first(&self) -> Option<u64> {
        self.offsets.min()
    }

    pub(super) fn last(&self) -> Option<u64> {
        self.offsets.max()
    }

    pub(crate) fn starting_at(&self, from: u64) -> impl Iterator<Item = u64> {
        let halves = self.offsets.bitmaps().map(|(high, lows)| (u64::from(high) << 32, lows));
        let rest = halves.filter_map(move |(base, lows)| {
            let lows = lows.range(u32::try_from(from.saturating_sub(base)).ok()?..);
            Some(lows.map(move |low| base + u64::from(low)))
        });
        rest.flatten()
    }

    /// An estimate that allows for unused capacity.
    pub(crate) fn memory(&self) -> usize {
        if self.count == 0 { 0 } else { 512 + 2 * self.offsets.serialized_size() }
    }
}
