//! Appending to a log: check, assign offsets, copy once into the tail, wake the commit loop.

use std::ops::RangeInclusive;
use std::rc::Rc;

use bytes::Bytes;
use model::{LeaderEpoch, Offset, RecordBatch, TimestampType};
use runtime::Effects;

use crate::commit::journal;
use crate::log::origin::AppendOrigin;
use crate::log::validation::{Appendable, believed, client, header, stored_times};
use crate::log::{AppendInfo, Log, LogState, ToSeal};
use crate::segment::tail::to_u64;
use crate::segment::{LogSegment, Stage};
use crate::{AppendError, ClientBatch, LogConfig};

impl<E: Effects> Log<E> {
    /// Append batches in memory and wake the commit loop. Does not wait; whether there is room in memory
    /// is asked before, of [`crate::AppendTurn::admitted`]. The records of a client are checked here and now: where that may
    /// take too long, [`crate::RecordChecker`] does it before [`Log::append_checked`].
    ///
    /// # Errors
    /// [`AppendError`]; nothing was stored.
    ///
    /// # Panics
    /// If a follower appends: see [`Log::append_as_follower`].
    pub fn append(
        self: &Rc<Self>,
        batches: &[u8],
        origin: AppendOrigin,
        leader_epoch: LeaderEpoch,
        now_unix_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        if origin.is_client() {
            let sent = ClientBatch::check(Bytes::copy_from_slice(batches));
            return self.append_checked(&sent, leader_epoch, now_unix_ms);
        }
        assert!(origin.is_leader(), "what is replicated has its offsets");
        self.check_writable(origin)?;
        let config = self.config();
        let batches = believed(batches, &config)?;
        let stored = {
            let mut state = self.state.borrow_mut();
            if origin.is_fenced_by_epoch() {
                batches.iter().try_for_each(|one| state.producers.check_epoch(&one.batch))?;
            }
            self.store(&mut state, &batches, &config, leader_epoch, now_unix_ms)
        };
        self.stored(stored, &batches, origin)
    }

    /// Append one batch without a producer that this process has just built, as [`Log::append`] does for a coordinator. Its checksum is
    /// not computed a second time, and it may be larger than a segment.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was stored. [`AppendError::UnexpectedOffset`] unless its base offset is the end of the log.
    pub fn append_trusted(
        self: &Rc<Self>,
        batch: &[u8],
        leader_epoch: LeaderEpoch,
        now_unix_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        self.check_writable(AppendOrigin::Coordinator)?;
        let batch = RecordBatch::parse(batch).map_err(AppendError::Corrupt)?;
        debug_assert_eq!(batch.verify_crc(), Ok(()));
        let (first, last, expected) = (batch.base_offset(), batch.last_offset(), self.log_end_offset());
        if first != expected || last < first {
            return Err(AppendError::UnexpectedOffset { first, last, expected });
        }
        let batches = [Appendable { largest: batch.max_timestamp(), batch }];
        let stored =
            self.store(&mut self.state.borrow_mut(), &batches, &self.config(), leader_epoch, now_unix_ms);
        // Clients wait for it, so its commit is delayed no longer than a producer's.
        self.stored(stored, &batches, AppendOrigin::Client)
    }

    /// Append what a client has sent, as [`Log::append`] does; a batch that is in the log already is only named.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was stored.
    #[inline]
    pub fn append_checked(
        self: &Rc<Self>,
        sent: &ClientBatch,
        leader_epoch: LeaderEpoch,
        now_unix_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        self.check_writable(AppendOrigin::Client)?;
        let config = self.config();
        let appendable = client(sent, &config, now_unix_ms)?;
        let batches = std::slice::from_ref(&appendable);
        let stored = {
            let mut state = self.state.borrow_mut();
            if let Some(known) = state.producers.check(&appendable.batch, state.log_end)? {
                return Ok(AppendInfo {
                    first_offset: known.first_offset(),
                    last_offset: known.last_offset,
                    max_timestamp: known.timestamp,
                    log_append_time: Some(known.timestamp),
                    log_start_offset: state.log_start,
                    duplicate: true,
                });
            }
            self.store(&mut state, batches, &config, leader_epoch, now_unix_ms)
        };
        self.stored(stored, batches, AppendOrigin::Client)
    }

    /// End an append: count it and wake who writes it.
    fn stored(
        self: &Rc<Self>,
        stored: Result<AppendInfo, AppendError>,
        batches: &[Appendable<'_>],
        origin: AppendOrigin,
    ) -> Result<AppendInfo, AppendError> {
        if matches!(stored, Err(AppendError::OverBudget)) {
            journal::empty(&self.shard);
        }
        let info = stored?;
        self.note_appended(batches.len(), total_size(batches), origin);
        Ok(info)
    }

    #[inline]
    pub(crate) fn check_writable(&self, origin: AppendOrigin) -> Result<(), AppendError> {
        if let Some(error) = self.offline() {
            return Err(AppendError::Storage(error));
        }
        match self.shard.disk_full.get() {
            Some(available) if origin.stops_at_reserve() => {
                Err(AppendError::DiskFull { available, reserve: self.shard.options().disk_reserve_bytes })
            }
            _ => Ok(()),
        }
    }

    /// Put checked batches at the end of the log, all of them or none.
    #[inline]
    fn store(
        &self,
        state: &mut LogState<E>,
        batches: &[Appendable<'_>],
        config: &LogConfig,
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<AppendInfo, AppendError> {
        let log_append_time = (config.timestamp_type == TimestampType::LogAppendTime).then_some(now_ms);
        let times = |one: &Appendable<'_>| stored_times(one, log_append_time);
        let size = total_size(batches);
        let max_timestamp = batches.iter().map(|one| times(one).1).max().unwrap_or(-1);
        let records: i64 = batches.iter().map(|one| i64::from(one.batch.last_offset_delta()) + 1).sum();
        let first_offset = state.log_end;
        let last_offset = first_offset.plus(records - 1);
        let offsets = first_offset..=last_offset;
        let active = self.segment_for(state, size, max_timestamp, offsets, config, now_ms)?;
        let mut segment = active.state.borrow_mut();
        for one in batches {
            let (base, batch, times) = (state.log_end, &one.batch, times(one));
            let header = header(batch, base, leader_epoch, times);
            segment.append(batch, &header, base, times.1, config.index_interval_bytes);
            active.aborted.borrow_mut().add(state.producers.record(batch, base, times.1, now_ms));
            state.log_end = segment.next_offset;
        }
        state.epochs_dirty |= state.epochs.note_batch(leader_epoch, first_offset);
        Ok(AppendInfo {
            first_offset,
            last_offset,
            max_timestamp,
            log_append_time,
            log_start_offset: state.log_start,
            duplicate: false,
        })
    }

    /// The segment that `size` bytes of these offsets go to, with memory for them: the active one, or a new one if they belong
    /// there.
    #[inline]
    pub(crate) fn segment_for(
        &self,
        state: &mut LogState<E>,
        size: usize,
        max_timestamp: i64,
        offsets: RangeInclusive<Offset>,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<Rc<LogSegment<E>>, AppendError> {
        let mut active = state.active();
        // Compaction may have left a gap that no segment spans.
        let spans = |base: Offset| i32::try_from(offsets.end().0 - base.0).is_ok();
        let is_behind_gap = !spans(active.base) && !spans(state.log_end);
        if is_behind_gap || active.should_roll(config, size, max_timestamp, *offsets.end(), now_ms) {
            let base = if is_behind_gap { *offsets.start() } else { state.log_end };
            // An append without memory must leave the log as it is.
            let next = self.next_segment(base, now_ms);
            self.reserve(&next, size)?;
            self.roll(state, Rc::clone(&next));
            active = next;
        } else {
            self.reserve(&active, size)?;
        }
        if active.size() == 0 {
            active.state.borrow_mut().created_ms = now_ms;
        }
        active.state.borrow_mut().appended_ms = now_ms;
        Ok(active)
    }

    /// Start the segment that goes on behind the active one; the full one is cut and indexed by maintenance when all
    /// of it is durable.
    pub(crate) fn roll(&self, state: &mut LogState<E>, next: Rc<LogSegment<E>>) {
        let full = state.active();
        {
            let mut full = full.state.borrow_mut();
            full.finish_time_index();
            full.next_offset = next.base;
        }
        state.log_end = next.base;
        full.advance_to(Stage::Full);
        state.to_seal.push_back(ToSeal { segment: full, producers: state.producers.freeze() });
        state.segments.push(next);
        self.shard.sizes.note_change(self);
        self.shard.stats.borrow_mut().segments_rolled += 1;
    }

    /// An empty segment for what comes from `base` on.
    pub(crate) fn next_segment(&self, base: Offset, now_ms: i64) -> Rc<LogSegment<E>> {
        let segment = Rc::new(LogSegment::new(Rc::clone(&self.dir), base, now_ms));
        let jitter_max = self.config().segment_jitter_ms;
        if jitter_max > 0 {
            segment.state.borrow_mut().jitter_ms = self.shard.effects.random() % jitter_max;
        }
        segment
    }

    #[inline]
    fn reserve(&self, active: &Rc<LogSegment<E>>, size: usize) -> Result<(), AppendError> {
        let shard = &self.shard;
        let pool = shard.effects.buffers();
        let now_ms = shard.now_ms();
        let wanted = active.state.borrow().tail.chunk_wanted(size, now_ms);
        let chunk_max = shard.chunks.chunk_max(wanted);
        if active.state.borrow().tail.has_space_for(size) {
            return Ok(());
        }
        shard.expect_chunk(wanted.min(chunk_max));
        let reserve = || {
            let mut segment = active.state.borrow_mut();
            let before = segment.tail.capacity();
            let end = segment.size;
            let reserved = segment.tail.reserve(pool, end, size, chunk_max, now_ms);
            let after = segment.tail.capacity();
            drop(segment);
            if after != before {
                shard.chunks.grown(active, before, after);
            }
            reserved
        };
        if reserve().is_err() {
            // The budget of the whole shard is spent: give up as much cache as the batch may need.
            shard.give_back(size);
            reserve().map_err(|_| AppendError::OverBudget)?;
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn note_appended(self: &Rc<Self>, batches: usize, size: usize, origin: AppendOrigin) {
        {
            let mut state = self.state.borrow_mut();
            state.last_append_ms = self.shard.now_ms();
            state.bytes_since_checkpoint += to_u64(size);
        }
        {
            let mut stats = self.shard.stats.borrow_mut();
            stats.batches_appended += to_u64(batches);
            stats.bytes_appended += to_u64(size);
            stats.durable_lag_bytes += to_u64(size);
        }
        self.shard.spend_space(to_u64(size));
        self.shard.unreported.borrow_mut().note_append(to_u64(size));
        self.append_rate.update(|rate| rate.with(to_u64(size), self.state.borrow().last_append_ms));
        self.shard.sizes.note_change(self);
        if self.shard.journal.merger.borrow_mut().note_appends(to_u64(batches), origin) {
            self.shard.commit_wake.notify_one();
        }
        self.queue_commit();
        self.mark_busy();
    }

    /// Put the log on the list that the maintenance task walks.
    pub(crate) fn mark_busy(self: &Rc<Self>) {
        if !self.busy.replace(true) {
            let mut busy = self.shard.busy.borrow_mut();
            busy.push(Rc::clone(self));
            if busy.len() == 1 {
                self.shard.busy_wake.notify_one();
            }
        }
    }

    /// As [`Log::queue_commit`], unless all is durable or in journal entries in flight. Those may end before the commit loop takes the log,
    /// which would then write its segment although no acknowledgement needs that.
    #[inline]
    pub(crate) fn queue_if_pending(self: &Rc<Self>) {
        let is_entered = || {
            let active = self.active();
            let state = active.state.borrow();
            self.commit.entries() > 0 && state.entered_size == state.size
        };
        if self.durable_end() < self.log_end_offset() && !is_entered() {
            self.queue_commit();
        }
    }

    /// Have the commit loop write what is pending.
    pub(crate) fn queue_commit(self: &Rc<Self>) {
        if self.commit.queue() {
            let mut queue = self.shard.commit_queue.borrow_mut();
            queue.push(Rc::clone(self));
            if queue.len() == 1 {
                self.shard.commit_wake.notify_one();
            }
        }
    }
}

fn total_size(batches: &[Appendable<'_>]) -> usize {
    batches.iter().map(|one| one.batch.size()).sum()
}
