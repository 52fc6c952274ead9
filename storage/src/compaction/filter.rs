//! The second pass of a cleaning: writes again what is to stay, batch by batch.
//!
//! A batch of which everything stays goes on as it is. Of another, what stays keeps its offsets, and the batch its first and
//! last offset, sequences, epochs and codec. Where batches are gone, one without records says how many offsets they had. So no
//! offset is missing, and a damaged one shows: a base offset lies outside the checksum, but how many offsets a batch has does not.
//! Each leader epoch has its own such batch: who copies the log learns from the batches where epochs begin.

use std::collections::BTreeSet;
use std::io;

use model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, RawRecord, RecordBatch, TimestampType};

use crate::compaction::key_index::KeyIndex;
use crate::compaction::{Damage, verified};
use crate::mutant::{Mutant, planted};
use crate::records::compress::{compress_written, seal};
use crate::records::decompress::each_record;

/// The last thing that a log knows of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastOfProducer {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    /// The last offset of its last batch; `None` if only the end of a transaction is left of it.
    pub(crate) last_offset: Option<Offset>,
}

/// What decides about each batch, and how far that is.
#[derive(Debug)]
pub(crate) struct Filter {
    keys: KeyIndex,
    /// By id.
    producers: Vec<LastOfProducer>,
    now_ms: i64,
    delete_retention_ms: i64,
    /// No tombstone and no marker has expired.
    pub(crate) keeps_tombstones: bool,
    /// Records below this were deleted, and only share a segment with others. No pass knows whether they were aborted.
    pub(crate) log_start: Offset,
    /// Producers of which a batch was met that belongs to a transaction, and not its end.
    in_transaction: BTreeSet<ProducerId>,
    /// Behind the last batch that was read, and what a batch in its place has to have.
    read: Place,
    /// Behind the last batch that was written.
    written: Offset,
}

/// Behind a batch.
#[derive(Debug, Clone, Copy)]
struct Place {
    next: Offset,
    epoch: LeaderEpoch,
    max_timestamp: i64,
}

impl Filter {
    /// Keep what `keys` says is the newest; `producers` by id. Scans the whole key map, so call it on a worker thread.
    pub(crate) fn new(
        mut keys: KeyIndex,
        producers: Vec<LastOfProducer>,
        now_ms: i64,
        delete_retention_ms: u64,
    ) -> Self {
        keys.find_superseded(producers.iter().filter_map(|last| last.last_offset));
        Self {
            keys,
            producers,
            now_ms,
            delete_retention_ms: i64::try_from(delete_retention_ms).unwrap_or(i64::MAX),
            keeps_tombstones: false,
            log_start: Offset::ZERO,
            in_transaction: BTreeSet::new(),
            read: Place { next: Offset::ZERO, epoch: LeaderEpoch::NONE, max_timestamp: -1 },
            written: Offset::ZERO,
        }
    }

    /// Begin a segment.
    pub(crate) const fn begin(&mut self, base: Offset) {
        (self.read.next, self.written) = (base, base);
    }

    /// Go on over whole batches; append to `out` what stays of them.
    ///
    /// # Errors
    /// [`Damage`] where a batch cannot be read.
    pub(crate) fn add(&mut self, batches: &[u8], out: &mut Vec<u8>) -> Result<(), Damage> {
        for found in verified(batches, self.read.next) {
            let (at, batch) = found?;
            let (before, offset) = (out.len(), batch.base_offset());
            self.fill(offset, out).map_err(|problem| Damage { at, offset, problem })?;
            let start = out.len();
            self.batch(&batch, out).map_err(|error| Damage { at, offset, problem: error.to_string() })?;
            let (next, epoch) = (batch.next_offset(), batch.leader_epoch());
            let begins_epoch = epoch != self.read.epoch && !planted(Mutant::JoinsEpochs);
            self.read = Place { next, epoch, max_timestamp: batch.max_timestamp() };
            if out.len() > start {
                self.written = next;
            } else if begins_epoch {
                self.written = offset;
            } else {
                out.truncate(before);
            }
        }
        Ok(())
    }

    /// Pass over the batches from `due` on, unread, if [`Self::add`] would keep nothing of them. Returns the position in the same
    /// segment and the offset at which to continue.
    pub(crate) fn skip(&mut self, due: Offset) -> Option<(u64, Offset)> {
        // The first batch of a leader epoch must be read, so that an empty batch can mark where the epoch begins.
        let stretch = self.keys.superseded_at(due).filter(|stretch| stretch.epoch == self.read.epoch)?;
        (self.read.next, self.read.max_timestamp) = (stretch.offsets.end, stretch.max_timestamp);
        Some((stretch.end_position, stretch.offsets.end))
    }

    /// End a segment that another one at `end` follows, also if its last records are gone: that tells a start which segments this
    /// one has replaced, and where the log ends.
    pub(crate) fn finish(&mut self, end: Offset, out: &mut Vec<u8>) {
        self.fill(end, out).expect("no segment spans more");
        self.written = self.written.max(end);
    }

    /// Append a batch without records for the offsets up to `end` that nothing is left of, if there are any.
    fn fill(&self, end: Offset, out: &mut Vec<u8>) -> Result<(), String> {
        if self.written < end {
            let missing = i32::try_from(end.0 - self.written.0 - 1);
            let delta =
                missing.map_err(|_| "the gap in offsets is larger than a segment can span".to_owned())?;
            put_gap(self.written, delta, self.read.epoch, self.read.max_timestamp, out);
        }
        Ok(())
    }

    fn batch(&mut self, batch: &RecordBatch<'_>, out: &mut Vec<u8>) -> io::Result<()> {
        // A dirty batch has its horizon from the log that it was copied from. This log may still have the records that it deletes.
        let is_copied = batch.has_delete_horizon()
            && batch.last_offset() >= self.keys.start()
            && !planted(Mutant::DatesUnindexedTombstone);
        let horizon = (batch.has_delete_horizon() && !is_copied).then(|| batch.base_timestamp());
        let is_expired = !self.keeps_tombstones
            && horizon
                .is_some_and(|horizon| horizon <= self.now_ms || planted(Mutant::ExpiresTombstonesAtOnce));
        let is_over = self.is_over(batch);
        let discarded = is_over && (!batch.is_control() || is_expired);
        let keeps = |record: &RawRecord<'_>| batch.is_control() || self.keeps(batch, record, is_expired);
        let (mut kept, mut tombstones) = (0, false);
        if !discarded {
            each_record(batch, |record| {
                if keeps(&record) {
                    (kept, tombstones) = (kept + 1, tombstones || !record.has_value);
                }
                Ok(())
            })?;
        }
        if kept == 0 {
            if self.is_last_of_producer(batch) && !planted(Mutant::DropsLastBatch) {
                put_empty(without_records(batch), out);
            }
            return Ok(());
        }
        // Of what is not indexed yet older records may be there: whoever reads those has to find the tombstone, too.
        let is_indexed = batch.last_offset() < self.keys.end() || planted(Mutant::DatesUnindexedTombstone);
        let has_nothing_else = ((tombstones || is_copied) && is_indexed) || (is_over && batch.is_control());
        let new_horizon = self.now_ms.saturating_add(self.delete_retention_ms);
        let new_horizon =
            (horizon.is_none() && has_nothing_else && !planted(Mutant::NeverExpires)).then_some(new_horizon);
        if new_horizon.is_none() && kept == batch.record_count() {
            out.extend_from_slice(batch.bytes());
            return Ok(());
        }
        put_records(batch, keeps, new_horizon, out)
    }

    /// Whether nothing counts that a batch says of a transaction: it was aborted, or this is its end and nothing is left of it.
    fn is_over(&mut self, batch: &RecordBatch<'_>) -> bool {
        if batch.is_control() {
            let had_data =
                self.in_transaction.remove(&batch.producer_id()) && !planted(Mutant::DropsLiveMarker);
            return batch.record_count() == 0 || (batch.producer_id().is_some() && !had_data);
        }
        if batch.is_transactional() {
            self.in_transaction.insert(batch.producer_id());
        }
        self.keys.is_aborted(batch) && !planted(Mutant::KeepsAbortedRecords)
    }

    fn keeps(&self, batch: &RecordBatch<'_>, record: &RawRecord<'_>, is_expired: bool) -> bool {
        let offset = batch.base_offset().plus(i64::from(record.offset_delta));
        if offset < self.log_start {
            return false;
        }
        if offset >= self.keys.end() {
            return true;
        }
        // Nobody can ask for a record without a key; Kafka drops them, too.
        let Some(key) = record.key else { return false };
        let is_outdated = self.keys.is_outdated(key, offset) || planted(Mutant::RemovesNewest);
        (record.has_value || !is_expired) && !is_outdated
    }

    fn is_last_of_producer(&self, batch: &RecordBatch<'_>) -> bool {
        let id = batch.producer_id();
        let Ok(at) = self.producers.binary_search_by_key(&id, |last| last.id) else { return false };
        let last = &self.producers[at];
        id.is_some()
            && match last.last_offset {
                Some(offset) => batch.last_offset() == offset,
                None => batch.is_control() && batch.producer_epoch() == last.epoch,
            }
    }
}

/// The header of a batch that has lost all its records.
fn without_records(batch: &RecordBatch<'_>) -> [u8; RecordBatch::HEADER_SIZE] {
    let mut header = [0; RecordBatch::HEADER_SIZE];
    header.copy_from_slice(&batch.bytes()[..RecordBatch::HEADER_SIZE]);
    // Neither a codec nor a delete horizon.
    let attributes = batch.attributes() & !(HORIZON | CODEC);
    header[21..23].copy_from_slice(&attributes.to_be_bytes());
    header
}

/// Whether a batch only stands for missing offsets.
pub(crate) fn is_gap(batch: &RecordBatch<'_>) -> bool {
    batch.record_count() == 0 && !batch.is_control() && !batch.producer_id().is_some()
}

/// What a batch that stands for missing offsets says of those from `from` on, for a log that ends among them. `None` for any other
/// batch: those that compaction leaves begin and end where they did before it.
pub(crate) fn rest_of_gap(batch: &RecordBatch<'_>, from: Offset) -> Option<Vec<u8>> {
    if !is_gap(batch) || from < batch.base_offset() || from > batch.last_offset() {
        return None;
    }
    let delta = i32::try_from(batch.last_offset().0 - from.0).ok()?;
    let mut header = without_records(batch);
    header[0..8].copy_from_slice(&from.0.to_be_bytes());
    header[23..27].copy_from_slice(&delta.to_be_bytes());
    let mut rest = Vec::with_capacity(header.len());
    put_empty(header, &mut rest);
    Some(rest)
}

/// The batches, which are to go on at `from`, with one without records wherever offsets are missing, as they are in what Apache Kafka has
/// compacted. So a follower takes them whatever the topic's policy is by now. Those have no leader epoch: nobody knows in which the offsets were.
#[must_use]
pub fn fill_gaps(batches: &[u8], mut from: Offset) -> Vec<u8> {
    let mut out = Vec::with_capacity(batches.len());
    for batch in model::batches(batches).map_while(Result::ok) {
        while from < batch.base_offset() {
            let delta = i32::try_from(batch.base_offset().0 - from.0 - 1).unwrap_or(i32::MAX);
            put_gap(from, delta, LeaderEpoch::NONE, -1, &mut out);
            from = from.plus(i64::from(delta) + 1);
        }
        out.extend_from_slice(batch.bytes());
        from = batch.next_offset();
    }
    out
}

/// Append a batch that stands for missing offsets.
pub(crate) fn put_gap(
    base: Offset,
    last_offset_delta: i32,
    epoch: LeaderEpoch,
    max_timestamp: i64,
    out: &mut Vec<u8>,
) {
    let mut header = [0; RecordBatch::HEADER_SIZE];
    header[0..8].copy_from_slice(&base.0.to_be_bytes());
    header[12..16].copy_from_slice(&epoch.0.to_be_bytes());
    header[16] = 2;
    header[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
    header[35..43].copy_from_slice(&max_timestamp.to_be_bytes());
    // No producer, epoch or sequence.
    header[43..57].fill(0xff);
    put_empty(header, out);
}

/// Append a batch without records; the header says the rest.
fn put_empty(mut header: [u8; RecordBatch::HEADER_SIZE], out: &mut Vec<u8>) {
    header[27..35].copy_from_slice(&(-1_i64).to_be_bytes());
    header[57..61].fill(0);
    let start = out.len();
    out.extend_from_slice(&header);
    seal(&mut out[start..]);
}

/// Append the batch with only the records that it `keeps`. With a delete horizon that stands in place of the base timestamp.
pub(super) fn put_records(
    batch: &RecordBatch<'_>,
    keeps: impl Fn(&RawRecord<'_>) -> bool,
    new_horizon: Option<i64>,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    let (start, mut count, mut largest) = (out.len(), 0_i32, i64::MIN);
    out.extend_from_slice(&batch.bytes()[..RecordBatch::HEADER_SIZE]);
    compress_written(batch.compression().unwrap_or_default().into(), out, |plain| {
        each_record(batch, |record| {
            if !keeps(&record) {
                return Ok(());
            }
            let timestamp = batch.base_timestamp().wrapping_add(record.timestamp_delta);
            (count, largest) = (count + 1, largest.max(timestamp));
            let Some(horizon) = new_horizon else { return plain.write_all(record.bytes) };
            let (head, rest) = record.with_timestamp_delta(timestamp.wrapping_sub(horizon));
            plain.write_all(&head).and_then(|()| plain.write_all(rest))
        })
    })?;
    let max_timestamp = match batch.timestamp_type() {
        TimestampType::CreateTime => largest,
        TimestampType::LogAppendTime => batch.max_timestamp(),
    };
    let written = &mut out[start..];
    if let Some(horizon) = new_horizon {
        written[21..23].copy_from_slice(&(batch.attributes() | HORIZON).to_be_bytes());
        written[27..35].copy_from_slice(&horizon.to_be_bytes());
    }
    written[35..43].copy_from_slice(&max_timestamp.to_be_bytes());
    written[57..61].copy_from_slice(&count.to_be_bytes());
    seal(written);
    Ok(())
}

/// The attribute of a batch with a delete horizon.
const HORIZON: i16 = 0x40;

/// The attributes that name the codec.
const CODEC: i16 = 7;

#[cfg(test)]
#[path = "filter_test.rs"]
mod filter_test;
