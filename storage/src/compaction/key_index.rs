//! The first pass of a cleaning: over the dirty part of a log, for the newest offset of each key.
//!
//! What a transaction has written counts when its end says that it was committed. So its keys wait for that; they take room in
//! the map meanwhile. As in Apache Kafka the pass ends with the record for whose key there is no room, wherever in its batch that is: so it
//! gets on however little memory there is. Only the ends of transactions that have keys here are looked for behind it.

use std::collections::BTreeMap;

use model::{EndMarker, Offset, ProducerId, RecordBatch, raw_records};

use crate::compaction::offset_map::{KeyHash, OffsetMap};
use crate::compaction::{Damage, verified};
use crate::records::decompress::unpacked_records;

/// The newest offsets of the keys of a part of a log.
#[derive(Debug)]
pub(crate) struct KeyIndex {
    map: OffsetMap,
    /// What lies before was cleaned.
    from: Offset,
    /// Behind the last record that was looked at.
    end: Offset,
    full: bool,
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// Keys of open transactions.
    waiting: usize,
    /// Transactions that were aborted: their first offsets and their ends, by producer.
    aborted: BTreeMap<ProducerId, Vec<(Offset, Offset)>>,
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
            waiting: 0,
            aborted: BTreeMap::new(),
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
                added.map_err(|problem| Damage { at, offset: batch.base_offset(), problem })?;
            }
            if !self.full {
                self.end = batch.next_offset();
            } else if self.open.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Note the keys of a batch, up to the first for which there is no room.
    fn add_records(&mut self, batch: &RecordBatch<'_>) -> Result<(), String> {
        let records = unpacked_records(batch).map_err(|error| error.to_string())?;
        let mut keys = Vec::new();
        for record in raw_records(&records, batch.record_count()) {
            let record = record.map_err(|error| error.to_string())?;
            let offset = batch.base_offset().plus(i64::from(record.offset_delta));
            let Some(key) = record.key.filter(|_| offset >= self.from) else { continue };
            if self.waiting + keys.len() >= self.map.room() {
                (self.end, self.full) = (offset, true);
                break;
            }
            match batch.is_transactional() {
                true => keys.push((self.map.hash(key), offset)),
                false => self.map.put(self.map.hash(key), offset),
            }
        }
        // A transaction of which nothing counts is for the next time.
        if batch.is_transactional() && !(self.full && keys.is_empty()) {
            self.waiting += keys.len();
            let first = batch.base_offset();
            let open = self.open.entry(batch.producer_id());
            open.or_insert_with(|| OpenTransaction { first, keys: Vec::new() }).keys.extend(keys);
        }
        Ok(())
    }

    fn end_transaction(&mut self, marker: &RecordBatch<'_>) {
        let Some(open) = self.open.remove(&marker.producer_id()) else { return };
        self.waiting -= open.keys.len();
        if EndMarker::of(marker).is_some_and(|marker| marker.commits) {
            open.keys.into_iter().for_each(|(key, offset)| self.map.put(key, offset));
        } else {
            let aborted = self.aborted.entry(marker.producer_id()).or_default();
            aborted.push((open.first, marker.last_offset()));
        }
    }

    /// Note that a segment ends at `end`, wherever its last batch does.
    pub(crate) fn finish_segment(&mut self, end: Offset) {
        if !self.full {
            self.end = self.end.max(end);
        }
    }

    /// Behind the last record that counts.
    pub(crate) const fn end(&self) -> Offset {
        self.end
    }

    /// Where the first transaction begins whose end was not met: what it has written may count or not.
    pub(crate) fn first_undecided(&self) -> Option<Offset> {
        self.open.values().map(|open| open.first).min()
    }

    /// Whether a batch belongs to a transaction that was aborted.
    pub(super) fn is_aborted(&self, batch: &RecordBatch<'_>) -> bool {
        let offset = batch.base_offset();
        let aborted = self.aborted.get(&batch.producer_id());
        batch.is_transactional()
            && aborted.is_some_and(|all| all.iter().any(|(first, end)| (*first..*end).contains(&offset)))
    }

    /// Whether a newer record of the same key is known.
    pub(super) fn is_outdated(&self, key: &[u8], offset: Offset) -> bool {
        self.map.get(self.map.hash(key)).is_some_and(|newest| newest > offset)
    }
}
