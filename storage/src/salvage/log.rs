//! A log as it will be after its salvage.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use model::{LeaderEpoch, Offset, ProducerId, RecordBatch, TopicId, TopicPartition};

use super::examine::{Bounds, Examiner, Found};
use super::source::Source;
use crate::StorageError;
use crate::compaction::filter::put_gap;
use crate::segment::tail::to_u64;

/// Consecutive intact batches are remembered together, up to about this size.
const PIECE_BYTES: usize = 256 << 10;

/// Records that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lost {
    /// Their offsets.
    pub offsets: Range<Offset>,
    /// Keys that the damaged bytes seem to have. Nothing confirms them, and there may be others.
    pub keys: BTreeSet<Vec<u8>>,
    /// Producers whose transaction was open before them, so that its marker may be among them.
    pub open_transactions: Vec<ProducerId>,
}

/// What [`super::Directory::examine`] has found of a log. Empty batches stand for its lost offsets.
#[derive(Debug)]
#[non_exhaustive]
pub struct Examined {
    /// The partition.
    pub name: TopicPartition,
    /// The first offsets of the batches that have been corrected without a loss.
    pub corrected: Vec<Offset>,
    /// In order.
    pub lost: Vec<Lost>,
    /// Its first offset, and the one after its last.
    pub offsets: Range<Offset>,
    /// The leader epoch of its last batch.
    pub epoch: LeaderEpoch,
    /// The identity to write, if its `partition.metadata` is damaged or missing.
    pub(super) identity: Option<TopicId>,
    /// A start creates it if it has no records.
    pub(super) may_be_new: bool,
    pub(super) segments: Vec<Segment>,
    /// Files of an interrupted compaction that have to go if the log changes.
    pub(super) superseded: Vec<PathBuf>,
    epochs: Vec<(LeaderEpoch, Offset)>,
    timestamp: i64,
    open_transactions: BTreeSet<ProducerId>,
}

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) base: Offset,
    pub(super) source: Source,
    /// Each with the offset after it.
    pieces: Vec<(Offset, Piece)>,
    pub(super) is_changed: bool,
}

#[derive(Debug)]
enum Piece {
    Kept { position: u64, length: usize },
    New(Vec<u8>),
}

impl Examined {
    pub(super) fn new(name: TopicPartition, start: Offset, epochs: Vec<(LeaderEpoch, Offset)>) -> Self {
        let (corrected, lost, may_be_new, segments, superseded, open_transactions) = Default::default();
        let (offsets, epoch, identity, timestamp) = (start..start, LeaderEpoch(0), None, -1);
        Self {
            name,
            corrected,
            lost,
            offsets,
            epoch,
            identity,
            may_be_new,
            segments,
            superseded,
            epochs,
            timestamp,
            open_transactions,
        }
    }

    /// Whether any of its files has to change.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.has_lost_identity() || self.segments.iter().any(|segment| segment.is_changed)
    }

    /// Whether its `partition.metadata` is damaged or missing.
    #[must_use]
    pub fn has_lost_identity(&self) -> bool {
        self.identity.is_some() && !(self.may_be_new && self.offsets.end == Offset::ZERO)
    }

    /// Examine the next segment. Returns `false` if the log ends with it, whatever follows.
    pub(super) fn add_segment(&mut self, source: Source, bounds: Bounds) -> Result<bool, StorageError> {
        let (base, reader) = (bounds.base, source.open()?);
        // The journals go when the repair ends, so records that only they have need a new file.
        let is_changed = !source.parts.is_empty() && !source.path.exists();
        self.segments.push(Segment { base, source: source.clone(), pieces: Vec::new(), is_changed });
        self.offsets.end = base;
        Examiner { reader, bounds, position: 0, due: base }.run(|found| match found {
            Found::Intact(batch, position) => self.add_batch(&batch, Some(position)),
            Found::Corrected(batch) => {
                self.corrected.push(batch.base_offset());
                self.add_batch(&batch, None);
            }
            Found::Lost(offsets, keys) => self.add_lost(offsets, keys),
        })
    }

    fn last_segment(&mut self) -> &mut Segment {
        self.segments.last_mut().expect("a log has a segment")
    }

    /// Add a batch, which is new unless it has a position in the last segment's file.
    fn add_batch(&mut self, batch: &RecordBatch<'_>, position: Option<u64>) {
        (self.offsets.end, self.epoch) = (batch.next_offset(), batch.leader_epoch().max(LeaderEpoch(0)));
        self.timestamp = batch.max_timestamp();
        if batch.is_control() {
            self.open_transactions.remove(&batch.producer_id());
        } else if batch.is_transactional() {
            self.open_transactions.insert(batch.producer_id());
        }
        let (segment, next) = (self.last_segment(), batch.next_offset());
        match (position, segment.pieces.last_mut()) {
            (Some(at), Some((end, Piece::Kept { position, length })))
                if *length < PIECE_BYTES && *position + to_u64(*length) == at =>
            {
                (*end, *length) = (next, *length + batch.size());
            }
            (Some(position), _) => {
                segment.pieces.push((next, Piece::Kept { position, length: batch.size() }))
            }
            (None, _) => {
                segment.pieces.push((next, Piece::New(batch.bytes().to_vec())));
                segment.is_changed = true;
            }
        }
    }

    fn add_lost(&mut self, offsets: Range<Offset>, mut keys: BTreeSet<Vec<u8>>) {
        self.last_segment().is_changed = true;
        let open_transactions = self.open_transactions.iter().copied().collect();
        let mut from = offsets.start;
        while from < offsets.end {
            let begun = self.epochs.partition_point(|(_, start)| *start <= from);
            let epoch = self.epochs[..begun].last().map_or(self.epoch, |(epoch, _)| self.epoch.max(*epoch));
            let end = self.epochs.get(begun).map_or(offsets.end, |(_, start)| offsets.end.min(*start));
            let mut empty = Vec::new();
            put_gap(
                from,
                i32::try_from(end.0 - from.0 - 1).unwrap_or(i32::MAX - 1),
                epoch,
                self.timestamp,
                &mut empty,
            );
            self.add_batch(&RecordBatch::parse(&empty).expect("it was just built"), None);
            from = self.offsets.end;
        }
        match self.lost.last_mut() {
            _ if offsets.is_empty() => {}
            Some(last) if last.offsets.end == offsets.start => {
                last.offsets.end = offsets.end;
                last.keys.append(&mut keys);
            }
            _ => self.lost.push(Lost { offsets, keys, open_transactions }),
        }
    }

    /// Count the offsets from its end up to `end` as lost.
    pub fn extend_to(&mut self, end: Offset) {
        if self.offsets.end < end {
            self.add_lost(self.offsets.end..end, BTreeSet::new());
        }
    }

    /// Add a batch at the end. It gets its offset and its leader epoch here.
    ///
    /// # Panics
    /// If it is not one whole batch.
    pub fn append(&mut self, batch: &[u8]) {
        let mut bytes = batch.to_vec();
        bytes[..8].copy_from_slice(&self.offsets.end.0.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.epoch.0.to_be_bytes());
        self.add_batch(&RecordBatch::parse(&bytes).expect("a whole batch"), None);
    }

    /// Visit the batches that end after `from`, in order.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn replay(&self, from: Offset, visit: &mut dyn FnMut(RecordBatch<'_>)) -> Result<(), StorageError> {
        self.segments.iter().try_for_each(|segment| {
            segment.read(from..Offset(i64::MAX), &mut |bytes| {
                model::batches(bytes)
                    .map_while(Result::ok)
                    .filter(|it| it.next_offset() > from)
                    .for_each(&mut *visit);
                Ok(())
            })
        })
    }

    /// The batch that holds `offset`.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn batch_at(&self, offset: Offset) -> Result<Option<Vec<u8>>, StorageError> {
        let Some(segment) = self.segments.iter().rfind(|segment| segment.base <= offset) else {
            return Ok(None);
        };
        let mut found = None;
        segment.read(offset..offset.plus(1), &mut |bytes| {
            let batch = model::batches(bytes).map_while(Result::ok).find(|it| it.next_offset() > offset);
            found = batch.filter(|it| it.base_offset() <= offset).map(|it| it.bytes().to_vec());
            Ok(())
        })?;
        Ok(found)
    }
}

impl Segment {
    /// Visit runs of whole batches that cover these offsets.
    pub(super) fn read(
        &self,
        offsets: Range<Offset>,
        visit: &mut dyn FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut reader = self.source.open()?;
        for (end, piece) in &self.pieces[self.pieces.partition_point(|(end, _)| *end <= offsets.start)..] {
            visit(match piece {
                Piece::Kept { position, length } => reader.read(*position, *length)?,
                Piece::New(bytes) => bytes,
            })?;
            if *end >= offsets.end {
                break;
            }
        }
        Ok(())
    }
}
