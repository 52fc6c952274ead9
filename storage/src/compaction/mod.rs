//! What log compaction keeps of a topic: for each key the newest record, at its offset and in its order. Pure; who reads
//! and writes the segments is `upkeep::clean`.
//!
//! A cleaning goes over a log twice. First over what is dirty, for the newest offset of each key there ([`KeyIndex`]); then
//! over everything up to its end, to write again what is not outdated ([`Filter`]). The rules are those of Apache Kafka's
//! `Cleaner`: tombstones and the ends of transactions stay for `delete.retention.ms` once they are all that is left (KIP-534),
//! the last batch of a producer stays without its records, so that its sequence lives on.

pub(crate) mod filter;
pub(crate) mod key_index;
pub(crate) mod live;
pub(crate) mod offset_map;
pub(crate) mod pace;
pub(crate) mod plan;
mod stretches;

use model::Offset;

/// A batch that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Damage {
    /// Where it starts among the bytes that were given.
    pub(crate) at: usize,
    /// The offset that was due there.
    pub(crate) offset: Offset,
    pub(crate) problem: String,
}

/// The batches in `bytes`, which are whole, each with its place; verified, their offsets rising from `next` on.
fn verified(
    bytes: &[u8],
    mut next: Offset,
) -> impl Iterator<Item = Result<(usize, model::RecordBatch<'_>), Damage>> {
    let mut at = 0;
    model::batches(bytes).map(move |batch| {
        let damage = |problem: String| Damage { at, offset: next, problem };
        let batch = batch.map_err(|error| damage(error.to_string()))?;
        batch.verify_crc().map_err(|error| damage(error.to_string()))?;
        if batch.base_offset() < next || batch.last_offset_delta() < 0 {
            return Err(damage("the offset does not follow the one before".to_owned()));
        }
        let found = (at, batch);
        (next, at) = (batch.next_offset(), at + batch.size());
        Ok(found)
    })
}
