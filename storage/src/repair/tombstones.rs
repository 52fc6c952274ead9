//! Decides whether a range of a replica that was compacted differently may become part of this log.
//!
//! A replica drops a tombstone or a transaction marker only after it has removed the records that it ends. Mixing two replicas can break
//! that in two ways, and either would bring deleted or aborted records back:
//!
//! | Risk | Ruled out if |
//! |---|---|
//! | The copy lacks a tombstone for records that this log has before the range | The copy lacks no record, nothing lies before the range, or this log was compacted past all expired tombstones. |
//! | The copy has records whose tombstone this log has dropped | This log was never compacted, or the other replica was compacted past all expired tombstones. |
//!
//! No tombstone has expired from the first record on that is younger than `delete.retention.ms`.

use model::{Offset, RecordBatch};

use crate::compaction::filter::is_gap;

/// What is known about a segment that is rewritten with copied ranges.
#[derive(Debug, Clone, Copy)]
pub(super) struct Splice {
    /// Timestamps after the first and up to the second are recent.
    recent_ms: (i64, i64),
    /// No tombstone from here on has expired on any replica.
    recent_from: Offset,
    /// The first copied offset.
    first_copied: Option<Offset>,
    /// The start of the first copied batch that has lost records.
    first_incomplete: Option<Offset>,
}

/// How far the two logs were compacted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cleaned {
    pub(super) log_start: Offset,
    /// `None` if this log has never lost a record to compaction.
    pub(super) here: Option<Offset>,
    pub(super) there: Offset,
}

impl Splice {
    /// Only half of the retention counts, because timestamps come from other clocks.
    pub(super) fn new(now_ms: i64, delete_retention_ms: u64) -> Self {
        let age_max = i64::try_from(delete_retention_ms / 2).unwrap_or(i64::MAX);
        let recent_ms = (now_ms.saturating_sub(age_max).max(0), now_ms);
        Self { recent_ms, recent_from: Offset(i64::MAX), first_copied: None, first_incomplete: None }
    }

    /// Note that the record at `offset`, or an earlier one, has this timestamp.
    pub(super) fn note_timestamp(&mut self, timestamp: i64, offset: Offset) {
        if timestamp > self.recent_ms.0 && timestamp <= self.recent_ms.1 {
            self.recent_from = self.recent_from.min(offset);
        }
    }

    /// Note a batch of either log.
    pub(super) fn note_batch(&mut self, batch: &RecordBatch<'_>) {
        let offset = if is_gap(batch) { batch.next_offset() } else { batch.base_offset() };
        self.note_timestamp(batch.max_timestamp(), offset);
    }

    pub(super) fn note_copied(&mut self, batch: &RecordBatch<'_>) {
        self.note_batch(batch);
        self.first_copied.get_or_insert(batch.base_offset());
        if batch.record_count() <= batch.last_offset_delta() {
            self.first_incomplete.get_or_insert(batch.base_offset());
        }
    }

    pub(super) fn is_safe(&self, cleaned: Cleaned, is_one_range: bool) -> bool {
        let Some(first) = self.first_copied else { return true };
        let here = cleaned.here.unwrap_or(cleaned.log_start);
        let has_tombstones = (is_one_range && first <= cleaned.log_start)
            || self.first_incomplete.is_none_or(|from| self.recent_from <= from.max(first).max(here));
        let has_no_deleted = cleaned.here.is_none() || self.recent_from <= first.max(cleaned.there);
        has_tombstones && has_no_deleted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_copied_only_if_no_tombstone_can_be_missing() {
        // The range starts at 100. Each case has: whether the copy is complete, the first recent offset, and how far each log is compacted.
        for (case, is_complete, recent_from, here, there, is_safe) in [
            ("never compacted", true, i64::MAX, None, 0, true),
            ("the other may have dropped a tombstone", false, 300, None, 500, false),
            ("the same, but this log has applied it", false, 300, Some(300), 500, true),
            ("this log may have dropped a tombstone", true, 300, Some(500), 200, false),
            ("the same, but the other has applied it", true, 300, Some(500), 300, true),
            ("nothing has expired yet", false, 50, Some(0), 0, true),
        ] {
            let splice = Splice {
                recent_from: Offset(recent_from),
                first_copied: Some(Offset(100)),
                first_incomplete: (!is_complete).then_some(Offset(100)),
                ..Splice::new(0, 0)
            };
            let cleaned = Cleaned { log_start: Offset::ZERO, here: here.map(Offset), there: Offset(there) };
            assert_eq!(splice.is_safe(cleaned, true), is_safe, "{case}");
        }
    }
}
