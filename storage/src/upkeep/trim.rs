//! Frees the start of a log's first segment while the disk is short of space.
//!
//! Retention deletes whole segments, and a partition's data may all be in one. Trimming moves the log start into that segment, as far as
//! retention allows, and replaces the segment with a copy of the rest.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use model::Offset;
use runtime::{Clock, Effects};

use crate::compaction::live::LiveRecords;
use crate::dir::files::remove_snapshot;
use crate::log::Log;
use crate::recovery::opening::list;
use crate::segment::{LogSegment, parse_file_name};
use crate::{LogConfig, ReadError, StorageError};

/// A segment is copied only to free at least this many bytes...
const FREED_BYTES_MIN: u64 = 64 << 10;

/// ... and at least one byte for this many that are copied.
const COPIED_PER_FREED_MAX: u64 = 8;

impl<E: Effects> Log<E> {
    /// Free the part of the first segment that is deleted or past the limits of `config`. Records from `needed` on stay.
    pub(super) async fn trim(
        self: &Rc<Self>,
        needed: Offset,
        config: &LogConfig,
    ) -> Result<(), StorageError> {
        let first = Rc::clone(&self.state.borrow().segments[0]);
        if !config.delete_retention || self.offline().is_some() || first.size() < FREED_BYTES_MIN {
            return Ok(());
        }
        let cuts = self.cuts.count();
        let limit = needed.min(self.high_watermark()).min(self.durable_end()).min(first.next_offset());
        let expired = self.expired_below(&first, limit, config).await?;
        let surplus = self.surplus_below(&first, config).await?;
        let start = expired.max(surplus).min(limit).max(self.log_start_offset());
        let is_worthwhile = start >= first.next_offset() || self.may_copy_from(&first, start).await?;
        if !is_worthwhile || self.cuts.count() != cuts || !self.may_delete_before(start) {
            return Ok(());
        }
        if start > self.log_start_offset() {
            self.advance_log_start(start).await.map_err(ReadError::into_storage)?;
        }
        let turn = self.retention.acquire(1).await;
        if self.offline().is_some() || !Rc::ptr_eq(&first, &self.state.borrow().segments[0]) {
            return Ok(());
        }
        if start >= first.next_offset() {
            return self.delete_first(1).await;
        }
        if self.segment_count() == 1 {
            self.roll_now();
        }
        drop(turn);
        match self.in_sweep(move |log| Box::pin(async move { log.copy_from(first, start).await })).await {
            // Another rewrite or a truncation came first. The next pass looks again.
            Err(StorageError::Replaced | StorageError::Truncating) => Ok(()),
            done => done,
        }
    }

    /// The offset below which the records of `first` are past `retention.ms`, up to `limit`.
    async fn expired_below(
        &self,
        first: &Rc<LogSegment<E>>,
        limit: Offset,
        config: &LogConfig,
    ) -> Result<Offset, StorageError> {
        let Some(retention_ms) = config.retention_ms else { return Ok(first.base) };
        let cutoff = self.shard.effects.clock().unix_ms().saturating_sub_unsigned(retention_ms);
        let starts_later = first.state.borrow().first_timestamp.is_some_and(|oldest| oldest >= cutoff);
        if cutoff <= 0 || starts_later || self.largest_timestamp(first).await?.is_none_or(|it| it.0 <= 0) {
            return Ok(first.base);
        }
        let kept = self.offset_for_timestamp(cutoff, limit).await.map_err(ReadError::into_storage)?;
        Ok(kept.map_or(limit, |kept| kept.offset))
    }

    /// The offset below which the log can do without the records of `first` and still have `retention.bytes`.
    async fn surplus_below(
        &self,
        first: &Rc<LogSegment<E>>,
        config: &LogConfig,
    ) -> Result<Offset, StorageError> {
        let surplus =
            config.retention_bytes.map_or(0, |bytes| self.acknowledged_bytes().saturating_sub(bytes));
        if surplus == 0 {
            return Ok(first.base);
        }
        if surplus >= first.size() {
            return Ok(first.next_offset());
        }
        self.load_indexes(first).await?;
        let state = first.state.borrow();
        let Some(indexes) = &state.indexes else { return Ok(first.base) };
        let (mut low, mut high) = (first.base, state.next_offset);
        while low.plus(1) < high {
            let middle = low.plus((high.0 - low.0) / 2);
            if indexes.offsets.lookup(middle).1 <= surplus { low = middle } else { high = middle }
        }
        // That indexed batch may end after the surplus. The one before it does not.
        let (last, position) = indexes.offsets.lookup(indexes.offsets.lookup(low).0.plus(-1));
        Ok(if position == 0 { first.base } else { last.plus(1) })
    }

    /// Whether a copy of `first` from `start` on frees enough, and fits on the disk.
    async fn may_copy_from(&self, first: &Rc<LogSegment<E>>, start: Offset) -> Result<bool, StorageError> {
        // Compaction drops the records below the log start by itself.
        if start <= first.base || self.config().compact || self.is_being_cleaned() {
            return Ok(false);
        }
        self.load_indexes(first).await?;
        let freed = first.state.borrow().indexes.as_ref().map_or(0, |it| it.offsets.lookup(start).1);
        let copied = first.size().saturating_sub(freed);
        if freed < FREED_BYTES_MIN.max(copied / COPIED_PER_FREED_MAX) {
            return Ok(false);
        }
        match self.check_space(copied).await {
            Err(error) if error.is_disk_full() => {
                tracing::warn!(
                    partition = %self.tp,
                    bytes = copied,
                    "cannot free the start of a segment, because a copy of the rest does not fit on the disk; lower retention further, or delete more records"
                );
                Ok(false)
            }
            checked => checked.map(|()| true),
        }
    }

    async fn copy_from(self: &Rc<Self>, first: Rc<LogSegment<E>>, start: Offset) -> Result<(), StorageError> {
        self.checkpoint().await?;
        if !first.is_sealed() || self.compacted.is_being_cleaned.get() {
            return Err(StorageError::Replaced);
        }
        self.remove_snapshots_below(start).await?;
        let kept: Arc<dyn LiveRecords> = Arc::new(KeptFrom(start));
        let copied = self.rewrite(&[first], &kept).await;
        match copied {
            Ok(()) => {
                tracing::info!(partition = %self.tp, log_start = %start, "freed the start of a segment")
            }
            Err(_) => self.give_up_replacement().await,
        }
        copied
    }

    /// A scan from such a snapshot would miss the markers among the freed batches, and leave their transactions open.
    async fn remove_snapshots_below(&self, start: Offset) -> Result<(), StorageError> {
        let _permit = self.maintenance.acquire(1).await;
        if let Some(error) = self.offline() {
            return Err(error);
        }
        // A start uses no snapshot above the recovery point on disk, so that must pass these first.
        self.shard.dir.write_checkpoints(&self.shard.effects).await?;
        let entries = list(&self.shard, &self.dir).await?.unwrap_or_default();
        let snapshots = entries.iter().filter_map(|entry| parse_file_name(&entry.name, "snapshot"));
        for offset in snapshots.filter(|offset| *offset < start) {
            remove_snapshot(self.shard.effects.disk(), &self.dir, offset).await?;
        }
        Ok(())
    }
}

/// All records from an offset on.
struct KeptFrom(Offset);

impl LiveRecords for KeptFrom {
    fn below(&self) -> Offset {
        self.0
    }

    fn contains(&self, _: Offset) -> bool {
        false
    }

    fn count_in(&self, _: Range<Offset>) -> u64 {
        0
    }

    fn bytes_in(&self, _: Range<Offset>) -> u64 {
        0
    }
}
