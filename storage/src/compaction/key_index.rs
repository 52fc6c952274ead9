//! The first pass of a cleaning: over the dirty part of a log, for the newest offset of each key.
//!
//! What a transaction has written counts when its end says that it was committed. So its keys wait for that; they take room in
//! the map meanwhile. As in Apache Kafka the pass ends with the record for whose key there is no room, wherever in its batch that is: so it
//! gets on however little memory there is. Only the ends of transactions that have keys here are looked for behind it, as far as the log goes.

use std::collections::BTreeMap;
use std::io;

use model::{EndMarker, Offset, ProducerId, RecordBatch};

use crate::compaction::offset_map::{KeyHash, OffsetMap};
use crate::compaction::stretches::{Stretch, Stretches};
use crate::compaction::{Damage, verified};
use crate::mutant::{Mutant, planted};
use crate::records::decompress::each_record;

/// The newest offsets of the keys of a part of a log.
#[derive(Debug)]
pub(crate) struct KeyIndex {
    map: OffsetMap,
    /// What lies before was cleaned.
    from: Offset,
    /// Behind the last record that was looked at.
    end: Offset,
    /// No more keys are noted.
    full: bool,
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// Room of the map that is taken beside it: by each key of an open transaction, and by each transaction that was aborted.
    taken: usize,
    /// Transactions that were aborted: the offsets of their markers, by producer and first offset.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
    /// Parts of the log of which every key is in the map. After `find_superseded`, only those of which nothing stays.
    stretches: Stretches,
}

/// What a transaction has written whose end was not met yet.
#[derive(Debug)]
struct OpenTransaction {
    first: Offset,
    keys: Vec<(KeyHash, Offset)>,
}

impl KeyIndex {
    /// Of a log whose dirty part begins at `from`.
    pub(crate) const fn new(map: OffsetMap, from: Offset) -> Self {
        Self {
            map,
            from,
            end: from,
            full: false,
            open: BTreeMap::new(),
            taken: 0,
            aborted: BTreeMap::new(),
            stretches: Stretches::new(),
        }
    }

    /// Go on over whole batches; say whether those behind them are of use.
    ///
    /// # Errors
    /// [`Damage`] where a batch cannot be read.
    pub(crate) fn add(&mut self, batches: &[u8], next: Offset) -> Result<bool, Damage> {
        for found in verified(batches, next) {
            let (at, batch) = found?;
            if batch.last_offset() < self.from {
                continue;
            }
            if batch.is_control() {
                self.end_transaction(&batch);
            } else if !self.full {
                let added = self.add_records(&batch);
                added.map_err(|error| Damage {
                    at,
                    offset: batch.base_offset(),
                    problem: error.to_string(),
                })?;
            }
            if !self.full {
                self.end = batch.next_offset();
            } else if self.open.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like [`Self::add`], for batches that end at `end_position` in their segment. The second pass may then be able to skip them.
    pub(crate) fn add_piece(
        &mut self,
        batches: &[u8],
        next: Offset,
        end_position: u64,
    ) -> Result<bool, Damage> {
        let goes_on = self.add(batches, next)?;
        if !self.full {
            self.stretches.note(batches, end_position, self.from);
        }
        Ok(goes_on)
    }

    /// Note the keys of a batch, up to the first for which there is no room.
    fn add_records(&mut self, batch: &RecordBatch<'_>) -> io::Result<()> {
        let mut keys = Vec::new();
        each_record(batch, |record| {
            let offset = batch.base_offset().plus(i64::from(record.offset_delta));
            match record.key.filter(|_| offset >= self.from && !self.full) {
                None => {}
                Some(_) if self.taken + keys.len() >= self.map.room() => {
                    (self.end, self.full) = (offset, true)
                }
                Some(key) if batch.is_transactional() => keys.push((self.map.hash(key), offset)),
                Some(key) => self.map.put(self.map.hash(key), offset),
            }
            Ok(())
        })?;
        // A transaction of which nothing counts is for the next time.
        if batch.is_transactional() && !(self.full && keys.is_empty()) {
            self.taken += keys.len();
            let first = batch.base_offset();
            let open = self.open.entry(batch.producer_id());
            open.or_insert_with(|| OpenTransaction { first, keys: Vec::new() }).keys.extend(keys);
        }
        Ok(())
    }

    fn end_transaction(&mut self, marker: &RecordBatch<'_>) {
        let Some(open) = self.open.remove(&marker.producer_id()) else { return };
        self.taken -= open.keys.len();
        let commits = EndMarker::of(marker).is_some_and(|marker| marker.commits);
        if commits || planted(Mutant::CountsAbortedKeys) {
            open.keys.into_iter().for_each(|(key, offset)| self.map.put(key, offset));
        }
        if !commits {
            self.aborted.insert((marker.producer_id(), open.first), marker.last_offset());
            self.taken += 1;
        }
    }

    /// Note that a segment ends at `end`, wherever its last batch does.
    pub(crate) fn finish_segment(&mut self, end: Offset) {
        if !self.full {
            self.end = self.end.max(end);
        }
    }

    /// The first dirty offset.
    pub(super) const fn start(&self) -> Offset {
        self.from
    }

    /// Behind the last record that counts.
    pub(crate) const fn end(&self) -> Offset {
        self.end
    }

    /// Look for markers only from now on.
    pub(crate) const fn stop_noting_keys(&mut self) {
        self.full = true;
    }

    /// Whether the end of a transaction is still to be met.
    pub(crate) fn has_open_transactions(&self) -> bool {
        !self.open.is_empty()
    }

    /// Take stable transactions for which the log has no marker as consumers take them. Apache Kafka has left such, with producers that expired.
    pub(crate) fn commit_open_transactions(&mut self) {
        let keys = std::mem::take(&mut self.open).into_values().flat_map(|open| open.keys);
        keys.for_each(|(key, offset)| self.map.put(key, offset));
    }

    /// Keep only the stretches that contain neither the newest record of a key nor one of the offsets `needed`.
    pub(super) fn find_superseded(&mut self, needed: impl Iterator<Item = Offset>) {
        self.stretches.exclude(self.map.offsets().chain(needed));
    }

    /// The stretch around `offset` of which nothing stays. Only valid after [`Self::find_superseded`].
    pub(super) fn superseded_at(&self, offset: Offset) -> Option<&Stretch> {
        self.stretches.containing(offset)
    }

    /// Whether a batch belongs to a transaction that was aborted.
    pub(super) fn is_aborted(&self, batch: &RecordBatch<'_>) -> bool {
        let (id, offset) = (batch.producer_id(), batch.base_offset());
        let last_begun = || self.aborted.range((id, Offset::ZERO)..=(id, offset)).next_back();
        batch.is_transactional() && last_begun().is_some_and(|(_, marker)| offset < *marker)
    }

    /// Whether a newer record of the same key is known.
    pub(super) fn is_outdated(&self, key: &[u8], offset: Offset) -> bool {
        self.map.get(self.map.hash(key)).is_some_and(|newest| newest > offset)
    }
}
