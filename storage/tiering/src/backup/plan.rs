//! What each leader uploads: the new records, and those earlier ones that are spread too thinly. Pure.

use std::collections::BTreeSet;
use std::ops::Range;

use model::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, Lineage, LogCopy, LogId, Piece, Seam};
use crate::names::Name;
use crate::{Generation, Layout, Pointer};

/// The parts in a full pack. One attempt also rewrites about so much from sparse packs.
pub(super) const PACK_PARTS: u64 = 32;

/// A partition as of an instant.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    log: LogId,
    leader_epoch: LeaderEpoch,
    unclean_epoch: LeaderEpoch,
    tier: Option<(Offset, Pointer)>,
}

impl Wanted {
    /// `tier` is its generation and its pointer, which is empty if none is committed.
    pub fn new(
        log: LogId,
        leader_epoch: LeaderEpoch,
        unclean_epoch: LeaderEpoch,
        tier: Option<(Generation, Pointer)>,
    ) -> Self {
        Self {
            log,
            leader_epoch,
            unclean_epoch,
            tier: tier.map(|(generation, pointer)| (generation.since, pointer)),
        }
    }
}

/// What a log's leader is asked for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Order {
    /// The log.
    pub log: LogId,
    /// The epoch in which the broker must have led it throughout the instant's window.
    pub leader_epoch: LeaderEpoch,
    /// The records before this offset are tiered.
    pub(super) floor: Offset,
    pub(super) lineage: Lineage,
    /// `None` if there is no copy that can be extended.
    pub(super) copy: Option<Extent>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Extent {
    pub(super) offsets: Range<Offset>,
    pub(super) bytes: u64,
    pub(super) seam: Seam,
    /// Runs of pieces that should be uploaded again, in order.
    pub(super) rewritten: Vec<Range<Offset>>,
}

impl Catalog {
    /// Make these the catalog's logs, and return an order for each. A pack that was written before `old_ms` and is mostly dead is rewritten.
    pub fn plan(&mut self, wanted: &[Wanted], layout: Layout, old_ms: i64) -> Vec<Order> {
        let mut before = std::mem::take(&mut self.logs);
        for it in wanted {
            let mut copy = before.remove(&it.log).unwrap_or_default();
            copy.tier = it.tier;
            if let Some((since, pointer)) = it.tier {
                copy.raise_start(pointer.floor());
                copy.lineage.tiered_since.get_or_insert(since);
            }
            self.logs.insert(it.log, copy);
        }
        let sparse = self.sparse_packs(PACK_PARTS * layout.part_bytes as u64, old_ms);
        let order = |it: &Wanted| {
            let (copy, tiered_since) = (&self.logs[&it.log], it.tier.map(|(since, _)| since));
            let lineage = Lineage { unclean_epoch: it.unclean_epoch, tiered_since };
            let extent = || Extent {
                offsets: copy.start..copy.end(),
                bytes: copy.bytes(),
                seam: copy.seam,
                rewritten: rewritten(copy, &sparse, layout),
            };
            Order {
                log: it.log,
                leader_epoch: it.leader_epoch,
                floor: it.tier.map_or(Offset::ZERO, |(_, pointer)| pointer.floor()),
                lineage,
                copy: (copy.lineage == lineage && !copy.pieces.is_empty()).then(extent),
            }
        };
        wanted.iter().map(order).collect()
    }

    fn sparse_packs(&self, mut bytes_left: u64, old_ms: i64) -> BTreeSet<Name> {
        let sparse = self.live_bytes().into_iter().filter(|(name, live)| {
            self.packs.get(name).is_some_and(|pack| pack.written_ms < old_ms && *live < pack.bytes / 2)
        });
        let affordable = sparse.map_while(|(name, live)| {
            let had_some = bytes_left > 0;
            bytes_left = bytes_left.saturating_sub(live);
            had_some.then_some(name)
        });
        affordable.collect()
    }
}

fn rewritten(copy: &LogCopy, sparse: &BTreeSet<Name>, layout: Layout) -> Vec<Range<Offset>> {
    let (merged_from, mut runs) = (merged_from(&copy.pieces, layout), Vec::<Range<Offset>>::new());
    for (at, piece) in copy.pieces.iter().enumerate() {
        if at >= merged_from || sparse.contains(&piece.place.name) {
            append(&mut runs, piece.offsets.clone());
        }
    }
    runs
}

/// Add a range, or extend the last one with it.
pub(super) fn append(runs: &mut Vec<Range<Offset>>, next: Range<Offset>) {
    match runs.last_mut() {
        Some(last) if last.end == next.start => last.end = next.end,
        _ if next.is_empty() => {}
        _ => runs.push(next),
    }
}

/// The first of the small pieces at the end that are merged. One that is larger than all after it stays, so that a record is uploaded
/// only a few times.
fn merged_from(pieces: &[Piece], layout: Layout) -> usize {
    let small = pieces.iter().rev().take_while(|it| it.place.length < layout.part_bytes as u64).count();
    if small < layout.merged_pieces {
        return pieces.len();
    }
    let mut first = pieces.len() - small;
    let bytes_after = |at: usize| pieces[at + 1..].iter().map(|it| it.place.length).sum::<u64>();
    while first + 2 < pieces.len() && pieces[first].place.length > bytes_after(first) {
        first += 1;
    }
    first
}

#[cfg(test)]
mod tests {
    use super::super::catalog::Pack;
    use super::super::catalog::tests::{LOG, catalog, pieces};
    use super::*;

    #[test]
    fn a_slow_log_keeps_few_pieces_and_uploads_each_byte_a_few_times() {
        for bytes in [100, 50_000, 1 << 20, 9 << 20] {
            let (layout, mut all, mut uploaded) = (Layout::default(), Vec::<Piece>::new(), 0);
            for point in 0..10_000 {
                let merged = all.split_off(merged_from(&all, layout));
                let length = bytes + merged.iter().map(|it| it.place.length).sum::<u64>();
                all.extend(pieces(
                    &[merged.first().map_or(point, |it| it.offsets.start.0), point + 1],
                    length,
                ));
                uploaded += length;
            }
            let total = 10_000 * bytes;
            assert!(all.len() as u64 <= layout.merged_pieces as u64 + total / layout.part_bytes as u64);
            assert!(uploaded <= total * if bytes < 1 << 20 { 8 } else { 2 }, "{bytes}: {}", uploaded / total);
        }
    }

    #[test]
    fn only_old_sparse_packs_are_rewritten_and_an_unclean_election_ends_a_copy() {
        let mut catalog = catalog(pieces(&[0, 10, 20, 30], 100));
        for (number, bytes, written_ms) in [(0, 150, 0), (10, 300, 0), (20, 300, 9)] {
            catalog.packs.insert(Name { number, token: 0 }, Pack { bytes, written_ms });
        }
        let mut plan = |unclean| {
            let wanted = Wanted::new(LOG, LeaderEpoch(7), LeaderEpoch(unclean), None);
            catalog.plan(&[wanted], Layout::default(), 5).remove(0).copy
        };
        assert_eq!(plan(0).unwrap().rewritten.pop(), Some(Offset(10)..Offset(20)));
        assert_eq!(plan(0).unwrap().rewritten.len(), 1);
        assert!(plan(7).is_none());
    }
}
