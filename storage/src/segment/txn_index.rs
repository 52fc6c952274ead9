//! The transactions that were aborted by markers in one segment: Kafka's `.txnindex`.
//!
//! | bytes | field of an entry |
//! |---|---|
//! | 2 | version, 0 |
//! | 8 × 4 | producer id, first offset, offset of the marker, last stable offset behind it |
//!
//! Our last entry has the CRC-32C of those before it for a producer and the largest offset for its first, so Kafka never finds it: one
//! wrong bit would show consumers what was aborted. A file without such an entry is Kafka's, and is believed if it makes sense.
//!
//! Most segments have no such file, so its absence alone proves nothing. A segment whose index has entries therefore also gets an
//! empty witness file, `BASE.aborts`. A witness without an index means that the index was lost. Recovery sees both in the directory
//! listing. The witness is never synced: a missing one is created again, and a stale one costs one rebuild.

use bytes::{Buf, BufMut};
use model::{Offset, ProducerId};

use crate::mutant::{Mutant, planted};

/// A transaction whose records do not count (Kafka's `AbortedTxn`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTxn {
    /// Whose.
    pub producer_id: ProducerId,
    /// Its first record, which may be in an earlier segment.
    pub first_offset: Offset,
    /// Its marker.
    pub last_offset: Offset,
    /// All transactions that begin below this have ended by then.
    pub last_stable_offset: Offset,
}

/// What is known of them in memory.
#[derive(Debug, Default)]
pub(crate) struct TxnIndex {
    /// In the order of their markers.
    pub(crate) entries: Vec<AbortedTxn>,
    /// The file has the entries before these, with markers below this offset; whatever else it has does not count.
    pub(crate) unread_below: Option<Offset>,
    /// The file may say something else.
    pub(crate) is_dirty: bool,
    /// The file exists and is not empty.
    pub(crate) is_stored: bool,
    /// The witness file exists.
    pub(crate) has_witness: bool,
}

pub(crate) const ENDING: &str = "txnindex";
pub(crate) const WITNESS_ENDING: &str = "aborts";
/// A segment with so many is full: its index is written whole.
pub(crate) const ENTRIES_MAX: usize = 32_768;
const ENTRY_SIZE: usize = 34;
const NEVER: Offset = Offset(i64::MAX);

impl TxnIndex {
    pub(crate) fn add(&mut self, aborted: Option<AbortedTxn>) {
        if let Some(aborted) = aborted {
            self.entries.push(aborted);
            self.is_dirty = true;
        }
    }

    /// Whether there is none, nor a file that may have some.
    pub(crate) const fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.unread_below.is_none()
    }

    /// Whether the file is known to be lost and its entries have not been rebuilt yet.
    pub(crate) const fn is_lost(&self) -> bool {
        self.has_witness && !self.is_stored && self.unread_below.is_some()
    }

    /// Whether the witness file still has to be created.
    pub(crate) const fn needs_witness(&self) -> bool {
        self.is_stored && !self.has_witness
    }

    /// Put the entries that were read or rebuilt before those in memory, unless that was done already.
    pub(crate) fn complete(&mut self, mut entries: Vec<AbortedTxn>, is_rebuilt: bool) {
        if let Some(below) = self.unread_below.take() {
            entries.retain(|it| it.last_offset < below || planted(Mutant::KeepsCutAborts));
            self.entries.splice(..0, entries);
            self.is_dirty |= is_rebuilt;
        }
    }

    /// Keep nothing in memory that the file has.
    pub(crate) fn release(&mut self) {
        if !self.is_dirty && !self.entries.is_empty() {
            (self.entries, self.unread_below) = (Vec::new(), Some(NEVER));
        }
    }
}

/// The content of a file.
pub(crate) fn encode(entries: &[AbortedTxn]) -> Vec<u8> {
    let put = |file: &mut Vec<u8>, it: &AbortedTxn| {
        file.put_i16(0);
        [it.producer_id.0, it.first_offset.0, it.last_offset.0, it.last_stable_offset.0]
            .into_iter()
            .for_each(|field| file.put_i64(field));
    };
    let mut file = Vec::with_capacity((entries.len() + 1) * ENTRY_SIZE);
    entries.iter().for_each(|entry| put(&mut file, entry));
    if let Some(last) = entries.last() {
        let sum = AbortedTxn {
            producer_id: ProducerId(crc32c::crc32c(&file).into()),
            first_offset: NEVER,
            ..*last
        };
        put(&mut file, &sum);
    }
    file
}

/// Read a file; `None` if it is damaged.
pub(crate) fn parse(file: &[u8]) -> Option<Vec<AbortedTxn>> {
    let mut entries: Vec<AbortedTxn> = Vec::with_capacity(file.len() / ENTRY_SIZE);
    for (at, mut bytes) in (0..).step_by(ENTRY_SIZE).zip(file.chunks(ENTRY_SIZE)) {
        if bytes.len() < ENTRY_SIZE || bytes.get_i16() != 0 {
            return None;
        }
        let producer_id = ProducerId(bytes.get_i64());
        let [first_offset, last_offset, last_stable_offset] = [(); 3].map(|()| Offset(bytes.get_i64()));
        // Kafka may have gone on behind ours.
        if first_offset == NEVER && producer_id.0 == i64::from(crc32c::crc32c(&file[..at])) {
            continue;
        }
        if first_offset >= last_offset
            || entries.last().is_some_and(|before| before.last_offset >= last_offset)
        {
            return None;
        }
        entries.push(AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset });
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_is_believed() {
        let entries = [3, 9].map(|at| AbortedTxn {
            producer_id: ProducerId(at),
            first_offset: Offset(at),
            last_offset: Offset(at + 2),
            last_stable_offset: Offset(at + 3),
        });
        let file = encode(&entries);
        assert_eq!(parse(&file).unwrap(), entries);
        assert_eq!(parse(&file[..2 * ENTRY_SIZE]).unwrap(), entries, "as Kafka writes it");
        for bit in 0..file.len() * 8 {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&flipped).is_none_or(|found| found == entries), "bit {bit}");
        }
    }
}
