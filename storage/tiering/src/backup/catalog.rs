//! Which pieces of which packs hold each log. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use model::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

use crate::format::{Place, are_contiguous};
use crate::names::Name;
use crate::{Directory, Generation, Pointer};

/// A partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId([u8; 16], PartitionId);

impl LogId {
    /// The partition of this topic.
    pub const fn new(topic: TopicId, partition: PartitionId) -> Self {
        Self(topic.0, partition)
    }

    /// Its topic.
    pub const fn topic(self) -> TopicId {
        model::Uuid(self.0)
    }

    /// Its index.
    pub const fn partition(self) -> PartitionId {
        self.1
    }
}

/// Consecutive frames of one pack. It has no bytes if its offsets have no records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) offsets: Range<Offset>,
    pub(super) place: Place,
}

/// While this stays the same, a log only grows, and its copy can be extended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Lineage {
    pub(super) unclean_epoch: LeaderEpoch,
    /// The generation in which the records before the copy were tiered.
    pub(super) tiered_since: Option<Offset>,
}

/// What a leader needs to know about a copy in order to extend it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Seam {
    /// The leader epoch of the copy's last offset.
    pub(super) epoch: LeaderEpoch,
    /// Each tombstone that the copy needs and lacks was first compacted after this time.
    pub(super) settled_ms: i64,
}

/// One log. Invariant: the pieces are contiguous, and the first contains `start`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LogCopy {
    pub(super) start: Offset,
    pub(super) pieces: Vec<Piece>,
    pub(super) lineage: Lineage,
    pub(super) seam: Seam,
    /// The generation and the pointer that hold the records before `start`.
    pub(super) tier: Option<(Offset, Pointer)>,
}

impl LogCopy {
    pub(super) fn end(&self) -> Offset {
        self.pieces.last().map_or(self.start, |it| it.offsets.end)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.pieces.iter().fold(0, |sum, it| sum.saturating_add(it.place.length))
    }

    pub(super) fn raise_start(&mut self, start: Offset) {
        self.start = self.start.max(start);
        self.pieces.drain(..self.pieces.partition_point(|it| it.offsets.end <= self.start));
    }

    fn is_valid(&self) -> bool {
        self.start >= Offset::ZERO
            && self.pieces.first().is_none_or(|it| it.offsets.contains(&self.start))
            && are_contiguous(self.pieces.iter().map(|it| &it.offsets))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Pack {
    pub(super) bytes: u64,
    pub(super) written_ms: i64,
}

/// The copies of all logs. Between two points it also has the progress of attempts that have failed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Catalog {
    pub(super) logs: BTreeMap<LogId, LogCopy>,
    /// Those that the pieces are in. Invariant: a pack that has left never returns.
    pub(super) packs: BTreeMap<Name, Pack>,
}

/// What a leader has uploaded of one log.
#[derive(Debug, Serialize, Deserialize)]
pub struct Copied {
    pub(super) log: LogId,
    pub(super) start: Offset,
    /// They replace the pieces that they overlap.
    pub(super) pieces: Vec<Piece>,
    /// They replace all pieces.
    pub(super) is_fresh: bool,
    /// The copy reaches the instant.
    pub(super) is_complete: bool,
    pub(super) lineage: Lineage,
    pub(super) seam: Seam,
}

/// The result of one shard's orders.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    pub(super) copied: Vec<Copied>,
    pub(super) packs: Vec<(Name, u64)>,
    /// The logs that cannot be read as of the instant, each with the cause.
    pub unavailable: Vec<(LogId, String)>,
    /// Why the uploads have stopped.
    pub failure: Option<String>,
}

impl Catalog {
    /// Take in a shard's uploads, and return how many logs have reached the instant.
    pub fn apply(&mut self, report: &mut Report, now_ms: i64) -> usize {
        self.packs
            .extend(report.packs.drain(..).map(|(name, bytes)| (name, Pack { bytes, written_ms: now_ms })));
        report.copied.drain(..).map(|copied| usize::from(self.splice(copied))).sum()
    }

    fn splice(&mut self, copied: Copied) -> bool {
        let Copied { log, start, pieces, is_fresh, is_complete, lineage, seam } = copied;
        let Some(before) = self.logs.get_mut(&log) else { return false };
        let is_replaced = |old: &Piece| {
            let later = pieces.partition_point(|new| new.offsets.end <= old.offsets.start);
            is_fresh || pieces.get(later).is_some_and(|new| new.offsets.start < old.offsets.end)
        };
        let mut all = Vec::from_iter(before.pieces.iter().filter(|it| !is_replaced(it)).cloned());
        all.extend(pieces);
        all.sort_by_key(|it| it.offsets.start);
        let mut after = LogCopy { start, pieces: all, lineage, seam, tier: before.tier };
        after.raise_start(start);
        // An upload that was cut short may have replaced only a part of a piece.
        let is_usable = after.is_valid() && (is_fresh || after.end() >= before.end());
        if is_usable {
            *before = after;
        }
        is_usable && is_complete
    }

    /// The bytes of each pack that a piece is in.
    pub(super) fn live_bytes(&self) -> BTreeMap<Name, u64> {
        let mut live = BTreeMap::new();
        for piece in self.logs.values().flat_map(|it| &it.pieces).filter(|it| it.place.length > 0) {
            let bytes: &mut u64 = live.entry(piece.place.name).or_default();
            *bytes = bytes.saturating_add(piece.place.length);
        }
        live
    }

    /// Drop the packs that no piece is in, and return the others.
    pub(super) fn prune(&mut self) -> BTreeSet<Name> {
        let live = self.live_bytes();
        self.packs.retain(|name, _| live.contains_key(name));
        live.into_keys().collect()
    }

    /// The tiered partitions.
    pub(super) fn tiers(&self) -> impl Iterator<Item = (Directory, Pointer)> {
        self.logs.iter().filter_map(|(id, copy)| {
            copy.tier.map(|(since, pointer)| {
                (Generation::new(id.topic(), since).directory(id.partition()), pointer)
            })
        })
    }

    /// The size of the records in packs, and in tiers.
    pub fn bytes(&self) -> [u64; 2] {
        [
            self.logs.values().map(LogCopy::bytes).fold(0, u64::saturating_add),
            self.tiers().map(|(_, pointer)| pointer.bytes).fold(0, u64::saturating_add),
        ]
    }

    /// The size of one log in packs.
    pub fn bytes_of(&self, log: LogId) -> u64 {
        self.logs.get(&log).map_or(0, LogCopy::bytes)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.logs.values().all(LogCopy::is_valid)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::backup) const LOG: LogId = LogId([1; 16], PartitionId(2));

    /// Pieces between these offsets, each in a pack with its first offset as the number.
    pub(in crate::backup) fn pieces(bounds: &[i64], length: u64) -> Vec<Piece> {
        let piece = |pair: &[i64]| Piece {
            offsets: Offset(pair[0])..Offset(pair[1]),
            place: Place { name: Name { number: pair[0].unsigned_abs(), token: 0 }, position: 0, length },
        };
        bounds.windows(2).map(piece).collect()
    }

    pub(in crate::backup) fn catalog(pieces: Vec<Piece>) -> Catalog {
        Catalog { logs: [(LOG, LogCopy { pieces, ..LogCopy::default() })].into(), packs: BTreeMap::new() }
    }

    #[test]
    fn new_pieces_replace_whole_ones_or_nothing() {
        for (start, new, is_fresh, expected) in [
            (0, &[30, 40][..], false, &[0, 10, 20, 30, 40][..]),
            (0, &[10, 35], false, &[0, 10, 35]),
            (12, &[12, 30], false, &[12, 30]),
            (12, &[], false, &[10, 20, 30]),
            (0, &[0, 5], true, &[0, 5]),
            (0, &[10, 15], false, &[0, 10, 20, 30]),
            (0, &[10, 25], false, &[0, 10, 20, 30]),
            (0, &[31, 40], false, &[0, 10, 20, 30]),
        ] {
            let (mut catalog, (lineage, seam)) = (catalog(pieces(&[0, 10, 20, 30], 1)), Default::default());
            let (start, new) = (Offset(start), pieces(new, 1));
            catalog.splice(Copied {
                log: LOG,
                start,
                pieces: new,
                is_fresh,
                is_complete: true,
                lineage,
                seam,
            });
            assert_eq!(catalog.logs[&LOG].pieces, pieces(expected, 1));
        }
    }
}
