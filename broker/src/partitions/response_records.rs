//! Records that stand in a response: in memory until the socket takes nothing for a while; then only what is needed to read
//! them again is kept.

use bytes::Bytes;
use model::{Offset, PartitionId, TopicId};
use runtime::budget::BudgetWatch;

/// Where records can be read again.
#[derive(Debug, Clone)]
pub struct RecordSource {
    /// The shard that owns the partition.
    pub owner: usize,
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The memory that the records lie in.
    pub memory: BudgetWatch,
}

/// Whole batches of one partition, in memory.
#[derive(Debug, Clone)]
pub struct ResponseRecords {
    /// The bytes, in order; a batch may lie in several pieces.
    pub pieces: Vec<Bytes>,
    /// Where they are from.
    pub source: RecordSource,
}

/// Batches of which not all has been sent, and which are not in memory.
#[derive(Debug, Clone)]
pub(crate) struct Unsent {
    pub(crate) source: RecordSource,
    /// Where the first of them starts in the log. If none of it has been sent, compacted offsets may precede it.
    pub(crate) offset: Offset,
    /// The offset after the last of them. Compaction may shrink them, and later batches must not fill the space.
    pub(crate) end: Offset,
    /// The checksum of the first of them, if part of it has been sent.
    crc: [u8; 4],
    /// Bytes of it that have been sent.
    pub(crate) skip: usize,
    /// Bytes of all, with those that have been sent.
    pub(crate) length: usize,
}

impl ResponseRecords {
    /// Bytes of all batches.
    #[must_use]
    pub fn length(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    /// Let go of the bytes, of which `sent` have been sent; `None` if that is all.
    pub(crate) fn let_go(self, sent: usize) -> Option<Unsent> {
        let length = self.length();
        let Place { start, offset, crc } = place_of(&self.pieces, sent)?;
        let end = place_of(&self.pieces, length)?.offset;
        (sent < length).then(|| Unsent {
            source: self.source,
            offset,
            end,
            crc,
            skip: sent - start,
            length: length - start,
        })
    }
}

impl Unsent {
    /// Whether `read`, which starts at [`Unsent::offset`] in the log, can follow the bytes that have been sent.
    pub(crate) fn continues_with(&self, read: &[Bytes]) -> bool {
        let length: usize = read.iter().map(Bytes::len).sum();
        let follows = |first: Place| match self.skip {
            0 => first.offset >= self.offset,
            _ => first.offset == self.offset && first.crc == self.crc,
        };
        length > self.skip && length <= self.length && place_of(read, 0).is_some_and(follows)
    }

    /// What is left when the first `read` bytes have been read again and sent up to `sent` of them.
    pub(crate) fn advance(&mut self, read: &[Bytes], sent: usize) -> Option<()> {
        let Place { start, offset, crc } = place_of(read, sent)?;
        (self.offset, self.crc, self.skip) = (offset, crc, sent - start);
        self.length = self.length.checked_sub(start)?;
        Some(())
    }
}

/// A batch among pieces.
struct Place {
    start: usize,
    offset: Offset,
    crc: [u8; 4],
}

/// The batch that holds byte `at`, or the one that would follow. `None` if these are not whole batches.
fn place_of(pieces: &[Bytes], at: usize) -> Option<Place> {
    let length: usize = pieces.iter().map(Bytes::len).sum();
    let mut place = Place { start: 0, offset: Offset(0), crc: [0; 4] };
    while place.start < length {
        let mut header = [0; HEADER_BYTES];
        copy_from(pieces, place.start, &mut header)?;
        let base = i64::from_be_bytes(header[..8].try_into().ok()?);
        let size = usize::try_from(i32::from_be_bytes(header[8..12].try_into().ok()?)).ok()? + SIZE_END;
        let end = place.start.checked_add(size).filter(|end| *end <= length)?;
        (place.offset, place.crc) = (Offset(base), header[17..21].try_into().ok()?);
        if at < end {
            return Some(place);
        }
        let delta = i32::from_be_bytes(header[23..27].try_into().ok()?);
        place = Place { start: end, offset: Offset(base).plus(i64::from(delta) + 1), crc: [0; 4] };
    }
    (at == length).then_some(place)
}

/// Copy bytes that may lie in several pieces.
fn copy_from(pieces: &[Bytes], at: usize, into: &mut [u8]) -> Option<()> {
    let (mut skip, mut filled) = (at, 0);
    for piece in pieces {
        let from = skip.min(piece.len());
        skip -= from;
        let count = (piece.len() - from).min(into.len() - filled);
        into[filled..filled + count].copy_from_slice(&piece[from..from + count]);
        filled += count;
    }
    (filled == into.len()).then_some(())
}

/// As much of a batch's header as says where the next batch starts.
const HEADER_BYTES: usize = 27;

/// A batch's size counts what follows it.
const SIZE_END: usize = 12;

#[cfg(test)]
mod tests {
    use model::RecordBatchBuilder;

    use super::*;

    /// Three batches of one, two and three records, in pieces of `size` bytes.
    fn batches(size: usize) -> (Vec<Bytes>, Vec<usize>) {
        let (mut all, mut starts) = (Vec::new(), Vec::new());
        let mut next = 10;
        for count in 1..=3_i64 {
            let mut builder = RecordBatchBuilder::new(Offset(next));
            for _ in 0..count {
                builder = builder.record(1, None, Some(b"value"));
            }
            starts.push(all.len());
            all.extend_from_slice(&builder.build());
            next += count;
        }
        starts.push(all.len());
        (all.chunks(size).map(Bytes::copy_from_slice).collect(), starts)
    }

    #[test]
    fn a_reread_may_skip_offsets_but_not_change_a_partly_sent_batch() {
        let batch =
            |base, value: &[u8]| RecordBatchBuilder::new(Offset(base)).record(1, None, Some(value)).build();
        let memory = runtime::budget::Budget::new(1).watch();
        let source =
            RecordSource { owner: 0, topic_id: model::Uuid([1; 16]), partition: PartitionId(0), memory };
        let (first, second) = (batch(3, b"a"), batch(9, b"b"));
        let records = ResponseRecords { pieces: vec![first.clone(), second.clone()], source };
        let mut unsent = records.let_go(30).expect("some is left");
        assert_eq!((unsent.offset, unsent.end), (Offset(3), Offset(10)));
        assert!(!unsent.continues_with(&[batch(3, b"x")]), "it was rewritten");
        assert!(!unsent.continues_with(&[batch(4, b"a")]), "it was removed");
        let read = [first];
        assert!(unsent.continues_with(&read));
        unsent.advance(&read, read[0].len()).expect("a whole batch");
        assert!(unsent.continues_with(&[second]), "the offsets 4 to 8 were compacted");
        assert!(!unsent.continues_with(&read) && !unsent.continues_with(&[]));
    }

    #[test]
    fn every_byte_finds_its_batch() {
        for size in [1, 7, 30, 1_000] {
            let (pieces, starts) = batches(size);
            let offsets = [10, 11, 13, 16];
            for at in 0..=starts[3] {
                let place = place_of(&pieces, at).expect("whole batches");
                let batch = starts.iter().rposition(|start| *start <= at).expect("the first starts at 0");
                assert_eq!(
                    (place.start, place.offset.0),
                    (starts[batch], offsets[batch]),
                    "byte {at} of {size}"
                );
            }
            assert!(place_of(&pieces, starts[3] + 1).is_none());
        }
        let (mut pieces, _) = batches(1_000);
        let cut = pieces[0].slice(..pieces[0].len() - 1);
        pieces[0] = cut;
        assert!(place_of(&pieces, usize::MAX).is_none());
    }
}
