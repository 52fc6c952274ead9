//! Matches ranges of offsets with the batches that contain them. Pure.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use model::{RawRecord, RecordBatch};
use queue_types::{QueueHeaders, ShareRecords, Verdict, WallTime};
use storage::AbortedTxn;

use super::runs::{parsed, remaining_ms, split_batches};
use super::unsigned;
use crate::coordination::shares::{AcknowledgeType, Acknowledgement, Acquired};
use crate::queues::acquire::{is_void, within};
use crate::queues::streams::read_record;

/// The most ranges in one partition's acknowledgements. A member could hold more only through one batch with that many records.
const RANGES_MAX: usize = 1 << 17;

pub(super) type Verdicts = Vec<(Range<u64>, Verdict)>;

/// Add a range, or extend the last one.
fn push<N: PartialEq, T: PartialEq>(ranges: &mut Vec<(Range<N>, T)>, offsets: Range<N>, kind: T) {
    match ranges.last_mut() {
        Some((last, same)) if last.end == offsets.start && *same == kind => last.end = offsets.end,
        _ => ranges.push((offsets, kind)),
    }
}

/// A member's acknowledgements as a store takes them. `None` if they are too many.
pub(super) fn verdicts(said: &[Acknowledgement]) -> Option<Verdicts> {
    let mut ranges = Verdicts::new();
    for Acknowledgement { offsets, types } in said {
        let mut first = offsets.start.cast_unsigned();
        for same in types.chunk_by(PartialEq::eq) {
            let end = if types.len() == 1 { offsets.end.cast_unsigned() } else { first + same.len() as u64 };
            let verdict = match same[0] {
                AcknowledgeType::Complete => Verdict::Accept,
                AcknowledgeType::Reject => Verdict::Reject,
                AcknowledgeType::Release => Verdict::Release,
                AcknowledgeType::Renew => Verdict::Renew,
            };
            push(&mut ranges, std::mem::replace(&mut first, end)..end, verdict);
            if ranges.len() > RANGES_MAX {
                return None;
            }
        }
    }
    Some(ranges)
}

/// Whether `later` gives another verdict for a record whose lock `earlier` ends.
pub(super) fn contradicts(earlier: &Verdicts, later: &Verdicts) -> bool {
    later.iter().any(|(offsets, verdict)| {
        earlier[earlier.partition_point(|it| it.0.end <= offsets.start)..]
            .iter()
            .take_while(|it| it.0.start < offsets.end)
            .any(|it| it.1 != *verdict && it.1 != Verdict::Renew)
    })
}

/// Whether these ascending ranges include a record that `earlier` has a verdict for.
pub(super) fn redelivers(taken: &[ShareRecords], earlier: &Verdicts) -> bool {
    earlier.iter().any(|(offsets, _)| overlapping(taken, offsets.clone()).is_some())
}

/// The first of these ascending ranges that overlaps `offsets`.
pub(super) fn overlapping(wanted: &[ShareRecords], offsets: Range<u64>) -> Option<&ShareRecords> {
    wanted
        .get(wanted.partition_point(|it| it.offsets.end <= offsets.start))
        .filter(|it| it.offsets.start < offsets.end)
}

fn offsets_of(batch: &RecordBatch<'_>) -> Range<u64> {
    unsigned(batch.base_offset())..unsigned(batch.next_offset())
}

/// The batches that contain wanted offsets.
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) batches: Vec<Bytes>,
    /// The same bytes as they were read. Each part is contiguous in the log.
    pub(super) parts: Vec<Vec<Bytes>>,
    pub(super) bytes: usize,
    /// A wanted offset below this one that is in no batch has been deleted or aborted.
    pub(super) until: u64,
}

impl Selection {
    /// Add from a read that starts at [`Self::until`]. Returns false if a batch does not fit. With `min_one`, the first always fits.
    pub(super) fn add(
        &mut self,
        pieces: &[Bytes],
        wanted: &[ShareRecords],
        aborted: &[AbortedTxn],
        (max_bytes, min_one): (usize, bool),
    ) -> bool {
        let (batches, mut spans, mut position, mut fits) = (split_batches(pieces), Vec::new(), 0, true);
        for (batch, bytes) in parsed(&batches).zip(&batches) {
            if !is_void(&batch, aborted) && overlapping(wanted, offsets_of(&batch)).is_some() {
                fits = self.bytes + bytes.len() <= max_bytes || (min_one && self.bytes == 0);
                if !fits {
                    break;
                }
                push(&mut spans, position..position + bytes.len(), ());
                self.bytes += bytes.len();
                self.batches.push(bytes.clone());
            }
            position += bytes.len();
            self.until = self.until.max(offsets_of(&batch).end);
        }
        self.parts.extend(spans.into_iter().map(|(span, ())| within(pieces, span)));
        fits
    }

    /// Split what a member has taken into what it gets, and what is deleted, expired or was not read.
    pub(super) fn divide(&self, taken: &[ShareRecords], expired: &[u64]) -> (Acquired, Verdicts) {
        let (mut acquired, mut others) = (Acquired::new(), Verdicts::new());
        let (mut present, mut expired) =
            (parsed(&self.batches).map(|it| offsets_of(&it)).peekable(), expired.iter().peekable());
        for records in taken {
            let mut first = records.offsets.start;
            while first < records.offsets.end {
                while present.next_if(|batch| batch.end <= first).is_some() {}
                let (end, verdict) = match present.peek() {
                    _ if expired.next_if_eq(&&first).is_some() => (first + 1, Some(Verdict::Expire)),
                    Some(batch) if first < batch.start => (batch.start, Some(Verdict::Accept)),
                    Some(batch) => (expired.peek().map_or(batch.end, |next| batch.end.min(**next)), None),
                    None if first < self.until => (self.until, Some(Verdict::Accept)),
                    None => (u64::MAX, Some(Verdict::Unseen)),
                };
                let (end, count) = (
                    end.clamp(first + 1, records.offsets.end),
                    records.deliveries.try_into().unwrap_or(u8::MAX),
                );
                match verdict {
                    Some(verdict) => push(&mut others, first..end, verdict),
                    None => push(&mut acquired, first.cast_signed()..end.cast_signed(), count),
                }
                first = end;
            }
        }
        (acquired, others)
    }
}

/// Visit the wanted records. A batch is left at a malformed record, or when `visit` fails.
pub(super) fn each_wanted(
    batches: &[Bytes],
    wanted: &[ShareRecords],
    mut visit: impl FnMut(u64, &RecordBatch<'_>, &RawRecord<'_>) -> io::Result<()>,
) {
    for batch in parsed(batches) {
        let (base, end, mut next) = (batch.base_offset(), offsets_of(&batch).end, 0..0);
        let _left_early = storage::each_record(&batch, |raw| {
            let offset = unsigned(base.plus(raw.offset_delta.into()));
            if offset >= next.end {
                next = overlapping(wanted, offset..end).ok_or(io::ErrorKind::NotFound)?.offsets.clone();
            }
            if next.contains(&offset) { visit(offset, &batch, &raw) } else { Ok(()) }
        });
    }
}

/// The wanted offsets whose TTL has passed.
pub(super) fn expired(batches: &[Bytes], wanted: &[ShareRecords], now: &WallTime) -> Vec<u64> {
    let mut found = Vec::new();
    each_wanted(batches, wanted, |offset, batch, raw| {
        let (record, headers) = read_record(batch, raw)?;
        let unix_ms = now.for_timestamp(record.unix_ms);
        let (_, ttl_ms) = remaining_ms(&QueueHeaders::of_stored_record(headers), record.unix_ms, unix_ms);
        found.extend((ttl_ms == Some(0)).then_some(offset));
        Ok(())
    });
    found
}
