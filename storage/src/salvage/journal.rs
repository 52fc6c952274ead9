//! Reads what is left of a journal.

use std::collections::BTreeMap;

use model::{Offset, TopicId};

use super::bits::correct_bit;
use crate::commit::journal::entry::{Entry, HEADER_SIZE, parse};
use crate::commit::journal::replay::{entries_in, parts_by_segment, whole_entries};

const PAGE: usize = runtime::buffer::PAGE_SIZE;
const MAGIC: [u8; 8] = *b"MILLJRN1";

/// Batches that belong at a position of a segment.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) topic_id: TopicId,
    pub(super) position: u64,
    pub(super) bytes: Vec<u8>,
}

/// By the name of the partition's directory and the base of the segment, oldest first.
pub(super) type Parts = BTreeMap<(String, Offset), Vec<Part>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Intact,
    Corrected,
    LacksEntries,
}

/// Add the parts of a journal.
pub(super) fn read(mut journal: Vec<u8>, parts: &mut Parts) -> Condition {
    let is_intact = entries_in(&journal).is_ok();
    if !is_intact {
        (0..journal.len()).step_by(PAGE).for_each(|at| correct_entry(&mut journal[at..]));
    }
    let (entries, condition) = match entries_in(&journal) {
        Ok(entries) => (entries, if is_intact { Condition::Intact } else { Condition::Corrected }),
        Err(_) => (recent_entries(&journal), Condition::LacksEntries),
    };
    for ((name, base), found) in parts_by_segment(&entries) {
        let found = found.iter().map(|it| Part {
            topic_id: it.topic_id,
            position: it.position,
            bytes: it.bytes.to_vec(),
        });
        parts.entry((name.to_owned(), base)).or_default().extend(found);
    }
    condition
}

/// Correct one bit of the entry at the start of `bytes`, if one begins there.
fn correct_entry(bytes: &mut [u8]) {
    let Some(header) = bytes.first_chunk::<HEADER_SIZE>().copied() else { return };
    let wrong_bits: u32 = header.iter().zip(MAGIC).map(|(byte, right)| (byte ^ right).count_ones()).sum();
    if wrong_bits > 1 {
        return;
    }
    bytes[..8].copy_from_slice(&MAGIC);
    let length = u32::from_be_bytes([header[12], header[13], header[14], header[15]]);
    for length in (0..32).map(|bit| length ^ (1 << bit)).chain([length]) {
        if parse(bytes).is_some() {
            return;
        }
        bytes[12..16].copy_from_slice(&length.to_be_bytes());
    }
    if let Some(entry) = usize::try_from(length).ok().and_then(|length| bytes.get_mut(8..length)) {
        correct_bit(entry);
    }
}

/// The whole entries of the last two generations, oldest first. The segments have all that is older.
fn recent_entries(journal: &[u8]) -> Vec<Entry<'_>> {
    let mut entries: Vec<_> = whole_entries(0, journal).into_iter().map(|(_, entry)| entry).collect();
    entries.sort_by_key(|entry| entry.id);
    let newest = entries.last().map_or(0, |last| last.id.generation);
    entries.retain(|entry| newest - entry.id.generation <= 1);
    entries
}
