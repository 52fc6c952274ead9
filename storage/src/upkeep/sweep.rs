//! Frees the space of records that a log's writer no longer needs. Offsets never change.
//!
//! Dead segments at the start are deleted, other dead segments are replaced unread, and those that are more than half dead are rewritten.
//! The steps run in that order, so each frees space for the next.

use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use runtime::sync::oneshot;
use runtime::{Clock, Effects};

use crate::compaction::live::{LiveFilter, LiveRecords, first_live};
use crate::compaction::pace::Pace;
use crate::compaction::plan::{SegmentFacts, reach, runs};
use crate::log::Log;
use crate::segment::LogSegment;
use crate::segment::tail::to_u64;
use crate::upkeep::clean_pieces::damaged;
use crate::upkeep::space;
use crate::{ReadError, ReadLimits, StorageError};

/// A segment below this fraction of `segment.bytes` is small. It is merged into a neighbor that is being replaced, and not rewritten alone.
const SMALL_SHARE: u64 = 256;

/// Segments are merged up to this fraction of `segment.bytes`.
const MERGED_SHARE: u64 = 4;

/// The newest segments are likely to die soon, so only a thorough sweep copies from them.
const YOUNG_SEGMENTS: usize = 3;

/// A rewrite leaves this fraction of the reserve for appends.
const SPARED_SHARE: u64 = 8;

type Segment<E> = Rc<LogSegment<E>>;

impl<E: Effects> Log<E> {
    /// Free the space of the records that `live` lacks, as far as they are committed and durable. A `thorough` sweep includes the newest
    /// segments, which suits an idle log or a full disk. The log must have no producers and no compaction by key.
    ///
    /// # Errors
    /// [`StorageError`]. Some segments may have been swept, and all live records remain.
    pub async fn sweep(
        self: &Rc<Self>,
        live: Arc<dyn LiveRecords>,
        thorough: bool,
    ) -> Result<(), StorageError> {
        self.in_sweep(move |log| Box::pin(async move { log.sweep_segments(&live, thorough).await })).await
    }

    /// Do `work` in a task that a close waits for, and that the caller cannot cancel halfway. A log has one such task at a time.
    pub(super) async fn in_sweep(
        self: &Rc<Self>,
        work: impl FnOnce(Rc<Self>) -> LocalBoxFuture<'static, Result<(), StorageError>> + 'static,
    ) -> Result<(), StorageError> {
        self.check_open()?;
        let (log, (sender, done)) = (Rc::clone(self), oneshot::channel());
        self.shard.spawn(async move {
            if log.compacted.is_being_swept.replace(true) {
                return drop(sender.send(Err(StorageError::Replaced)));
            }
            let swept = work(Rc::clone(&log)).await;
            log.compacted.is_being_swept.set(false);
            match &swept {
                Err(StorageError::Io { action: "read" | "compact", .. }) => {}
                Err(error @ StorageError::Io { .. }) if !log.is_closed() => log.shard.background_error(error),
                _ => {}
            }
            drop(sender.send(swept));
        });
        done.await.unwrap_or(Err(StorageError::Closed))
    }

    /// A rewrite may use most of the reserve, because it frees at least twice what it takes.
    pub(super) async fn check_space(&self, bytes: u64) -> Result<(), StorageError> {
        space::check(&self.shard).await?;
        let stats = self.shard.stats.borrow();
        if stats.disk_available_bytes < stats.disk_reserve_bytes / SPARED_SHARE + bytes {
            return Err(StorageError::io("compact", &self.dir, &ErrorKind::StorageFull.into()));
        }
        Ok(())
    }

    async fn sweep_segments(
        self: &Rc<Self>,
        live: &Arc<dyn LiveRecords>,
        thorough: bool,
    ) -> Result<(), StorageError> {
        self.delete_dead_start(&**live).await?;
        self.replace_where(live, |segment| is_dead(segment, &**live)).await?;
        if thorough {
            self.roll_if_mostly_dead(&**live).await?;
        }
        let young =
            self.state.borrow().segments.iter().rev().take(YOUNG_SEGMENTS).next_back().map(|it| it.base);
        self.replace_where(live, |segment| {
            (thorough || Some(segment.base) < young) && is_mostly_dead(segment, &**live)
        })
        .await
    }

    /// The segments that no append or truncation can change.
    fn settled_segments(&self) -> Vec<Segment<E>> {
        let state = self.state.borrow();
        let is_settled = |it: &&Segment<E>| it.is_sealed() && it.next_offset() <= state.high_watermark;
        state.segments.iter().take_while(is_settled).cloned().collect()
    }

    async fn delete_dead_start(self: &Rc<Self>, live: &dyn LiveRecords) -> Result<(), StorageError> {
        let _turn = self.retention.acquire(1).await;
        match self.settled_segments().iter().take_while(|segment| is_dead(segment, live)).count() {
            0 => Ok(()),
            count => self.delete_first(count).await,
        }
    }

    async fn roll_if_mostly_dead(self: &Rc<Self>, live: &dyn LiveRecords) -> Result<(), StorageError> {
        let active = self.active();
        if self.offline().is_none() && !self.is_small(&active) && is_mostly_dead(&active, live) {
            self.roll_now();
        }
        if self.state.borrow().to_seal.is_empty() {
            return Ok(());
        }
        self.checkpoint().await
    }

    pub(super) fn roll_now(self: &Rc<Self>) {
        let next = self.next_segment(self.log_end_offset(), self.shard.effects.clock().unix_ms());
        self.roll(&mut self.state.borrow_mut(), next);
        self.mark_busy();
    }

    fn is_small(&self, segment: &LogSegment<E>) -> bool {
        segment.size() < self.config().segment_bytes / SMALL_SHARE || segment.swept_with.get() == 0
    }

    /// Replace the segments that are due, together with their small neighbors.
    async fn replace_where(
        self: &Rc<Self>,
        live: &Arc<dyn LiveRecords>,
        is_due: impl Fn(&LogSegment<E>) -> bool,
    ) -> Result<(), StorageError> {
        let (segments, mut outcome) = (self.settled_segments(), Ok(()));
        let facts_of = |it: &Segment<E>| SegmentFacts {
            base: it.base,
            next_offset: it.next_offset(),
            size: live_bytes(it, &**live),
        };
        for group in segments.split(|it| !self.is_small(it) && !is_due(it)) {
            let facts: Vec<_> = group.iter().map(facts_of).collect();
            for run in runs(&facts, self.config().segment_bytes / MERGED_SHARE) {
                if run.len() == 1 && self.is_small(&group[run.start]) {
                    continue;
                }
                let replaced = self.rewrite(&group[run], live).await;
                if replaced.is_err() {
                    // A lack of space or a damaged segment need not stop the other runs.
                    self.give_up_replacement().await;
                    self.check_open()?;
                    outcome = outcome.and(replaced);
                }
            }
        }
        outcome
    }

    /// Replace `old` by one segment with their live records. Long dead stretches are not read.
    pub(super) async fn rewrite(
        self: &Rc<Self>,
        old: &[Segment<E>],
        live: &Arc<dyn LiveRecords>,
    ) -> Result<(), StorageError> {
        let (base, end) = (old[0].base, old[old.len() - 1].next_offset());
        let _cleaning = self.shard.dir.cleanings.begin();
        let pace = &mut Pace::new(self.shard.effects.clock().now(), self.shard.stats.borrow().bytes_appended);
        let mut fresh = self.begin_replacement(base).await?;
        let mut filter = LiveFilter { live: Arc::clone(live), epochs: self.epochs(), written: base };
        let mut next = base;
        while let Some(from) = first_live(&**live, next.max(self.log_start_offset())..end) {
            self.check_open()?;
            let max_bytes = usize::try_from(pace.window()).unwrap_or(usize::MAX);
            let read = self.read_bytes(from, ReadLimits { max_bytes, min_one: true, up_to: end }).await;
            let batches = self.unless_gone(&old[0], read.map_err(ReadError::into_storage))?;
            let last = model::batches(&batches).map_while(Result::ok).last();
            next = last.ok_or(StorageError::Replaced)?.next_offset();
            let filtered = self.aside(pace, batches.len(), move || {
                let mut out = Vec::with_capacity(batches.len());
                filter.add(&batches, &mut out).map(|()| (filter, out))
            });
            let out;
            (filter, out) = filtered.await?.map_err(|damage| damaged(&old[0], 0, damage))?;
            // A small result may use the last of the reserve: it frees far more.
            if fresh.size() > self.config().segment_bytes / SMALL_SHARE {
                self.check_space(to_u64(out.len())).await?;
            }
            fresh.append(self, out).await?;
        }
        let mut out = Vec::new();
        filter.fill(reach(base, end), &mut out);
        fresh.append(self, out).await?;
        let (before, after) = (old.iter().map(|it| it.size()).sum::<u64>(), fresh.size());
        if !self.replace_segments(old, fresh).await? {
            return Err(StorageError::Replaced);
        }
        if let Some((_, segment)) = self.state.borrow().floor(base) {
            segment.swept_with.set(live_bytes(&segment, &**live));
        }
        self.shard.stats.borrow_mut().cleaner_written_bytes += after;
        tracing::debug!(partition = %self.tp, segments = old.len(), before, after, "segments swept");
        Ok(())
    }
}

fn is_dead<E: Effects>(segment: &LogSegment<E>, live: &dyn LiveRecords) -> bool {
    segment.next_offset() <= live.below() && live.count_in(segment.base..segment.next_offset()) == 0
}

/// Estimates leave out batch headers. So a rewritten segment is compared with its last estimate, or it could be rewritten forever.
fn is_mostly_dead<E: Effects>(segment: &LogSegment<E>, live: &dyn LiveRecords) -> bool {
    live_bytes(segment, live) < segment.size().min(segment.swept_with.get()) / 2
}

/// An estimate of what a sweep would keep.
fn live_bytes<E: Effects>(segment: &LogSegment<E>, live: &dyn LiveRecords) -> u64 {
    let (base, end, below) = (segment.base, segment.next_offset(), live.below());
    if below <= base {
        return segment.size();
    }
    if end <= below {
        return if is_dead(segment, live) { 0 } else { live.bytes_in(base..end).min(segment.size()) };
    }
    // Without a loaded index, offsets stand in for bytes.
    let position = segment.state.borrow().indexes.as_ref().map(|it| it.offsets.lookup(below).1);
    let marked = position
        .unwrap_or_else(|| segment.size().saturating_mul(below.0.abs_diff(base.0)) / end.0.abs_diff(base.0));
    live.bytes_in(base..below).min(marked) + segment.size().saturating_sub(marked)
}
