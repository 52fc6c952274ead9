//! Where a mirrored partition fetches, and what it makes of a response. Pure.
//!
//! Invariant: nothing is appended until the mirror's last batch has been compared with the source's, or the source has removed that batch.
//! Every error and every new connection requires a new comparison.

use std::ops::Range;

use model::{BatchError, Offset, ProducerEpoch, ProducerId, RecordBatch, Sequence};

use crate::mutant::links::{Mutant, planted};

/// Missing offsets are filled, which takes a segment for each 2^31 of them.
const OFFSET_MAX: i64 = 1 << 44;

/// A source log that is shorter than the mirror for this long has lost records.
const SHORTER_MS_MAX: i64 = 10_000;

/// Why a response cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    Retry(String),
    /// The mirror cannot continue its source's log.
    Stop(String),
}

/// What identifies a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fingerprint {
    offsets: Range<Offset>,
    crc: u32,
    producer: (ProducerId, ProducerEpoch, Sequence),
    is_empty: bool,
    /// Compaction has rewritten it.
    is_compacted: bool,
    timestamp_ms: i64,
}

impl Fingerprint {
    pub(super) fn of(batch: &RecordBatch<'_>) -> Self {
        Self {
            offsets: batch.base_offset()..batch.next_offset(),
            crc: batch.crc(),
            producer: (batch.producer_id(), batch.producer_epoch(), batch.base_sequence()),
            is_empty: batch.record_count() == 0,
            is_compacted: batch.record_count() <= batch.last_offset_delta() || batch.has_delete_horizon(),
            timestamp_ms: batch.max_timestamp(),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        let may_differ = self.is_compacted || other.is_compacted;
        self.offsets == other.offsets
            && self.producer == other.producer
            && (self.crc == other.crc || may_differ)
    }
}

/// What the topic's state and settings say.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rules {
    /// The log was not written by this link, so its last batch must be found at the source.
    pub(super) is_adopting: bool,
    pub(super) since_ms: i64,
    /// `delete.retention.ms`, if the topic is compacted.
    pub(super) tombstone_ms: Option<i64>,
}

/// What is to be appended.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan<'a> {
    /// The source has deleted the records from the mirror's end up to here.
    pub(super) skip_to: Option<Offset>,
    pub(super) batches: &'a [u8],
    pub(super) is_compacted: bool,
}

#[derive(Debug, Default)]
pub(super) struct Cursor {
    end: Offset,
    last: Option<Fingerprint>,
    pub(super) is_compared: bool,
    pub(super) source_start: Offset,
    pub(super) source_end: Option<Offset>,
    /// When the mirror last had all of the source's records.
    caught_up_ms: Option<i64>,
    /// When the mirror last had no records, and so none whose deletion it could miss.
    empty_ms: Option<i64>,
    shorter_since_ms: Option<i64>,
}

impl Cursor {
    /// Continue a log that ends like this.
    pub(super) fn restart(&mut self, end: Offset, last: Option<Fingerprint>) {
        (self.end, self.last, self.is_compared) = (end, last, planted(Mutant::SkipsComparison));
    }

    /// The offset to fetch.
    pub(super) fn position(&self) -> Offset {
        let next = if self.is_compared || self.last.is_none() { self.end } else { self.end.plus(-1) };
        next.max(self.source_start)
    }

    /// The time up to which the mirror has the source's records, as far as that is known.
    pub(super) fn complete_until_ms(&self, now_ms: i64) -> Option<i64> {
        self.caught_up_ms
            .max(self.last.as_ref().map(|it| it.timestamp_ms).filter(|it| (0..=now_ms).contains(it)))
    }

    /// The source has responded, whether or not it has mentioned this partition.
    pub(super) fn heard(&mut self, now_ms: i64) {
        if self.is_compared && self.source_end.is_some_and(|end| end <= self.end) {
            self.caught_up_ms = Some(now_ms);
        }
    }

    /// The source has no offset [`Self::position`], and its log begins at `start`.
    pub(super) fn out_of_range(&mut self, start: Offset, now_ms: i64) -> Result<(), Fault> {
        if start > self.position() {
            self.source_start = start;
            return Ok(());
        }
        Err(self.shorter(true, now_ms))
    }

    /// A high watermark may only lag, as after a restart. An offset out of range `is_certain`.
    fn shorter(&mut self, is_certain: bool, now_ms: i64) -> Fault {
        let problem = format!("the source's log ends before the mirror's, which ends at offset {}", self.end);
        let has_lasted =
            is_certain && now_ms - *self.shorter_since_ms.get_or_insert(now_ms) >= SHORTER_MS_MAX;
        if has_lasted { Fault::Stop(problem) } else { Fault::Retry(problem) }
    }

    /// Take the response to a fetch at [`Self::position`]. If the plan is not carried out in full, the cursor must be restarted.
    pub(super) fn accept<'a>(
        &mut self,
        source: Range<Offset>,
        records: &'a [u8],
        rules: Rules,
        now_ms: i64,
    ) -> Result<Plan<'a>, Fault> {
        let (asked, mut plan) = (self.position(), Plan::default());
        check_offset(asked)?;
        // The records may have been read before the log start moved.
        self.source_start = self.source_start.max(source.start.min(asked));
        self.source_end = Some(source.end.max(Offset::ZERO));
        let (mut old_bytes, mut new_bytes, mut end, mut last) = (0, 0, self.end, None);
        for batch in model::batches(records) {
            let Some(batch) = whole(batch)? else { break };
            let found = Fingerprint::of(&batch);
            if !self.is_compared && found.offsets.end >= self.end {
                batch.verify_crc().map_err(|error| damaged(&error))?;
                self.compare(Some(&found), rules)?;
            }
            if new_bytes == 0 && found.offsets.end <= self.end {
                old_bytes += batch.size();
                continue;
            }
            if found.offsets.end <= end || (found.offsets.start < end && !found.is_empty) {
                return Err(Fault::Retry(format!("a batch of the source overlaps offset {end}")));
            }
            if new_bytes == 0 && asked.min(found.offsets.start) > end {
                end = asked.min(found.offsets.start);
                plan.skip_to = Some(end);
            }
            plan.is_compacted |= found.is_compacted || found.offsets.start > end;
            (end, new_bytes, last) = (found.offsets.end, new_bytes + batch.size(), Some(found));
        }
        if !self.is_compared && source.end < self.end {
            return Err(self.shorter(rules.is_adopting, now_ms));
        }
        self.shorter_since_ms = None;
        if !self.is_compared && asked >= self.end {
            self.compare(None, rules)?;
        }
        if rules.is_adopting || !self.is_compared {
            return Ok(Plan::default());
        }
        if new_bytes == 0 && asked > end && asked == source.end {
            (end, plan.skip_to) = (asked, Some(asked));
        }
        if plan.is_compacted && plan.skip_to.is_none() {
            self.check_tombstones(rules, now_ms)?;
        }
        if self.last.is_none() || plan.skip_to.is_some() {
            self.empty_ms = Some(now_ms);
        }
        if end > self.end {
            (self.end, self.last, self.source_end) = (end, last, Some(end.max(source.end)));
        }
        self.source_start = self.source_start.max(source.start.min(end));
        Ok(Plan { batches: &records[old_bytes..old_bytes + new_bytes], ..plan })
    }

    /// `found` is the source's first batch that reaches the mirror's last offset.
    fn compare(&mut self, found: Option<&Fingerprint>, rules: Rules) -> Result<(), Fault> {
        if let Some(last) = &self.last {
            let offset = last.offsets.start;
            match found.filter(|it| it.offsets.start < self.end) {
                Some(found) if last.is_same(found) => {}
                Some(found) if !found.is_empty && !last.is_empty => {
                    return Err(Fault::Stop(format!("the source has other records at offset {offset}")));
                }
                _ if rules.is_adopting && !last.is_empty => {
                    return Err(Fault::Stop(format!(
                        "the source no longer has the batch at offset {offset}, so the logs cannot be compared"
                    )));
                }
                _ => {}
            }
        }
        self.is_compared = true;
        Ok(())
    }

    /// The source has compacted records that the mirror lacks. It may have removed the tombstones and markers of records that the mirror has.
    fn check_tombstones(&self, rules: Rules, now_ms: i64) -> Result<(), Fault> {
        let Some(kept_ms) = rules.tombstone_ms.filter(|_| self.last.is_some()) else { return Ok(()) };
        let safe_ms = self.complete_until_ms(now_ms).max(self.empty_ms).unwrap_or(0).max(rules.since_ms);
        if now_ms > safe_ms.saturating_add(kept_ms) {
            let problem = "the mirror was behind for longer than delete.retention.ms, so it may lack deletions; raise that at the source, and resync";
            return Err(Fault::Stop(problem.to_owned()));
        }
        Ok(())
    }
}

/// `None` for the incomplete batch that a response may end with.
fn whole(batch: Result<RecordBatch<'_>, BatchError>) -> Result<Option<RecordBatch<'_>>, Fault> {
    match batch {
        Ok(batch) => check_offset(batch.base_offset()).map(|()| Some(batch)),
        Err(BatchError::Truncated { .. }) => Ok(None),
        Err(error) => Err(damaged(&error)),
    }
}

fn damaged(error: &BatchError) -> Fault {
    Fault::Retry(format!("the source sends a batch that cannot be stored: {error}"))
}

fn check_offset(offset: Offset) -> Result<(), Fault> {
    let is_valid = (0..OFFSET_MAX).contains(&offset.0);
    if is_valid {
        Ok(())
    } else {
        Err(Fault::Retry(format!("the source has offset {offset}, and the limit is {OFFSET_MAX}")))
    }
}

#[cfg(test)]
#[path = "cursor_test.rs"]
mod cursor_test;
