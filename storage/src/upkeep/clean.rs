//! Compacting logs: finding those that are due, reading and writing them. What stays is decided in `compaction`, on threads
//! that compute; how a new segment takes the place of old ones is `upkeep::replace`.
//!
//! One log of a shard at a time, at the speed that `compaction::pace` allows.
//! As in Apache Kafka nothing is compacted that is still written to, may be undone, or is younger than
//! `min.compaction.lag.ms`.

use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::sync::Semaphore;
use runtime::{Clock, Effects};

use crate::compaction::Damage;
use crate::compaction::filter::{Filter, LastOfProducer};
use crate::compaction::key_index::KeyIndex;
use crate::compaction::offset_map::OffsetMap;
use crate::compaction::pace::Pace;
use crate::compaction::plan::{Dirt, SegmentFacts, reach, runs};
use crate::dir::Checkpoint;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::recovery::first_timestamp;
use crate::segment::LogSegment;
use crate::segment::scan::Scan;
use crate::segment::tail::to_u64;
use crate::shard::StorageShard;
use crate::upkeep::clean_pieces::damaged;
use crate::upkeep::{every, space};
use crate::{LogConfig, ReadError, ReadLimits, StorageError};

/// A cleaning that keeps failing on a log that verification finds intact is given up after this many more attempts.
const RETRIES_MAX: u8 = 5;

/// Bytes read at a time of what follows the segments that are cleaned.
const AHEAD_BYTES: usize = 256 << 10;

/// How long a log that has found too little room is left alone, unless there is twice as much.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(300);

/// Look for logs to compact every now and then until the shard closes.
pub(crate) async fn run<E: Effects>(shard: Rc<StorageShard<E>>) {
    every(shard, |options| options.cleaner.check_ms, clean_aside).await;
}

/// Compact a log if it is due, in a task that a close waits for.
async fn clean_aside<E: Effects>(log: &Rc<Log<E>>) {
    if !log.config().compact || !log.shard.options().cleaner.enable || log.still_lacks_room() {
        return;
    }
    let done = Rc::new(Semaphore::new(1));
    let permit = done.acquire(1).await;
    let log = Rc::clone(log);
    let shard = Rc::clone(&log.shard);
    shard.spawn(async move {
        let room = log.room();
        if let Err(error) = log.compact().await {
            log.note_unclean(&error, room);
        }
        drop(permit);
    });
    drop(done.acquire(1).await);
}

/// What of a log may be compacted.
struct Cleanable<E: Effects> {
    /// From the start of the log on.
    segments: Vec<Rc<LogSegment<E>>>,
    /// Behind what was compacted before.
    first_dirty: Offset,
}

impl<E: Effects> Log<E> {
    /// Compact the log if enough of it is dirty, or something in it has waited for `max.compaction.lag.ms`; say whether it
    /// was. The broker need not call this: it happens every `log.cleaner.backoff.ms`.
    ///
    /// # Errors
    /// [`StorageError`]; the log is as it was, or some of its segments are compacted.
    pub async fn compact(self: &Rc<Self>) -> Result<bool, StorageError> {
        self.resume_compaction_if_intact();
        if !self.config().compact || self.compacted.is_uncleanable() || self.offline().is_some() {
            return Ok(false);
        }
        self.close_old_segment();
        // What retention removes need not be written again.
        self.apply_retention().await?;
        let cleanable = self.cleanable().await?;
        if !self.is_due(&cleanable).await? || self.was_released() || self.compacted.is_being_swept.get() {
            return Ok(false);
        }
        self.compacted.is_being_cleaned.set(true);
        let cleaned = self.clean(cleanable).await;
        self.compacted.is_being_cleaned.set(false);
        // Retention has waited for this.
        self.shard.retention_due.add(&self.tp);
        cleaned
    }

    pub(crate) fn resume_compaction(&self) {
        let was_uncleanable = self.compacted.clear_uncleanable();
        self.shard.stats.borrow_mut().logs_uncleanable -= u64::from(was_uncleanable && !self.is_closed());
    }

    /// Damage also ends without a repair: a second read finds the bytes intact, or their segment is deleted.
    pub(crate) fn resume_compaction_if_intact(&self) {
        if self.compacted.is_uncleanable()
            && self.compacted.retries.get() < RETRIES_MAX
            && self.damage().is_none()
        {
            self.compacted.retries.update(|it| it + 1);
            self.resume_compaction();
        }
    }

    async fn clean(self: &Rc<Self>, cleanable: Cleanable<E>) -> Result<bool, StorageError> {
        let cuts = self.cuts.count();
        let _cleaning = self.shard.dir.cleanings.begin();
        let pace = &mut Pace::new(self.shard.effects.clock().now(), self.shard.stats.borrow().bytes_appended);
        let mut keys = self.index_keys(&cleanable, pace).await?;
        let mut segments = cleanable.segments;
        let end = segments.last().expect("something is dirty").next_offset();
        if !planted(Mutant::SeeksNoMarkers) {
            keys = self.index_markers(keys, end, pace).await?;
        }
        // A cut may have taken markers.
        let keys = self.check_uncut(cuts, Ok(keys)).map_err(ReadError::into_storage)?;
        segments.retain(|segment| segment.base < keys.end());
        let Some(last) = segments.last() else { return Ok(false) };
        let cleaned_to = if planted(Mutant::SkipsUnindexed) { last.next_offset() } else { keys.end() };
        if !self.write_again(&segments, keys, pace).await? {
            return Ok(false);
        }
        self.shard.dir.set_checkpoint(Checkpoint::Cleaner, &self.tp, cleaned_to);
        self.shard.stats.borrow_mut().cleanings += 1;
        self.compacted.lacked_room.set(None);
        self.compacted.retries.set(0);
        self.shard.dir.write_checkpoints(&self.shard.effects).await?;
        Ok(true)
    }

    /// Where what has been compacted ends (Kafka's `firstDirtyOffset`): below it no key is there twice.
    pub fn first_dirty_offset(&self) -> Offset {
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        let known = self.shard.dir.checkpoint(Checkpoint::Cleaner, &self.tp);
        // One that lies elsewhere is of a log that was cut.
        known.filter(|known| (start..=end).contains(known)).unwrap_or(start)
    }

    /// Take note of why the log was not compacted in so much room. Damage in it does not go away; others go on.
    fn note_unclean(&self, error: &StorageError, room: u64) {
        match error {
            _ if self.is_closed() => {}
            StorageError::DirectoryFailed(_) | StorageError::Truncating | StorageError::Replaced => {}
            error if error.is_disk_full() => {
                let lacked = (room, self.shard.effects.clock().now());
                if self.compacted.lacked_room.replace(Some(lacked)).is_none() {
                    tracing::warn!(partition = %self.tp, %error, "too little disk space to compact the log; it will grow until space is freed");
                }
            }
            error if error.may_pass() => {
                tracing::debug!(partition = %self.tp, %error, "compaction failed; retrying later");
            }
            StorageError::Corrupt { .. } | StorageError::Io { action: "read" | "compact", .. } => {
                tracing::error!(partition = %self.tp, %error, "the log cannot be compacted and will grow until it is repaired or the broker restarts");
                self.report(error);
                self.compacted.set_uncleanable();
                self.shard.stats.borrow_mut().logs_uncleanable += 1;
            }
            error => self.shard.background_error(error),
        }
    }

    /// Close a segment that has been written to for `segment.ms` by the broker's clock, whether or not anything comes behind
    /// it: else what an idle log ends with would never be compacted.
    fn close_old_segment(self: &Rc<Self>) {
        let now_ms = self.shard.effects.clock().unix_ms();
        let active = self.active();
        let is_old = {
            let state = active.state.borrow();
            let age = u64::try_from(now_ms.saturating_sub(state.created_ms)).unwrap_or(0);
            state.size > 0 && age > self.config().segment_ms_max()
        };
        if is_old {
            let mut state = self.state.borrow_mut();
            let next = self.next_segment(state.log_end, now_ms);
            self.roll(&mut state, next);
            drop(state);
            self.mark_busy();
        }
    }

    /// The segments that may be compacted, and what of them was before.
    async fn cleanable(&self) -> Result<Cleanable<E>, StorageError> {
        let config = self.config();
        let sealed: Vec<_> =
            self.state.borrow().segments.iter().take_while(|segment| segment.is_sealed()).cloned().collect();
        let (first_dirty, stable) = (self.first_dirty_offset(), self.cleanable_end());
        let now_ms = self.shard.effects.clock().unix_ms();
        let mut segments = Vec::with_capacity(sealed.len());
        for segment in sealed {
            if segment.next_offset() > stable && !planted(Mutant::CleansUnstable) {
                break;
            }
            if config.compaction.lag_min_ms > 0 && segment.next_offset() > first_dirty {
                let lag_min_ms = i64::try_from(config.compaction.lag_min_ms).unwrap_or(i64::MAX);
                let newest = self.newest_ms(&segment).await;
                let Some(newest) = self.unless_gone(&segment, newest)? else { break };
                if newest > now_ms.saturating_sub(lag_min_ms) && !planted(Mutant::CleansYoung) {
                    break;
                }
            }
            segments.push(segment);
        }
        Ok(Cleanable { segments, first_dirty })
    }

    async fn is_due(&self, cleanable: &Cleanable<E>) -> Result<bool, StorageError> {
        let config = self.config();
        let facts: Vec<SegmentFacts> = cleanable.segments.iter().map(|segment| facts_of(segment)).collect();
        let dirt = Dirt::of(&facts, cleanable.first_dirty);
        if dirt.dirty_bytes == 0 || dirt.is_above(config.compaction.dirty_ratio_min_ppm) {
            return Ok(dirt.dirty_bytes > 0);
        }
        let Some(lag_max_ms) = config.compaction.lag_max_ms else { return Ok(false) };
        let lag_max_ms = i64::try_from(lag_max_ms).unwrap_or(i64::MAX);
        let oldest_allowed = self.shard.effects.clock().unix_ms().saturating_sub(lag_max_ms);
        let dirty = cleanable.segments.iter().filter(|segment| segment.next_offset() > cleanable.first_dirty);
        for segment in dirty.filter(|segment| segment.size() > 0) {
            let first = self.first_timestamp_of(segment).await;
            if self.unless_gone(segment, first)?.is_some_and(|first| first < oldest_allowed) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn first_timestamp_of(&self, segment: &Rc<LogSegment<E>>) -> Result<Option<i64>, StorageError> {
        let (path, file) = (segment.path("log"), self.file_to_read(segment).await?);
        first_timestamp(&Scan::patient(&self.shard.effects, &file, &path, segment.size())).await
    }

    /// What was read of a segment. Retention may have removed it meanwhile: then that it cannot be read says nothing.
    pub(super) fn unless_gone<T>(
        &self,
        segment: &Rc<LogSegment<E>>,
        read: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let is_there = || self.state.borrow().segments.iter().any(|one| Rc::ptr_eq(one, segment));
        if read.is_err() && !is_there() { Err(StorageError::Replaced) } else { read }
    }

    /// Bytes that cleanings may still write: no more than leaves room for appends, and half of the reserve once those are refused anyway.
    fn room(&self) -> u64 {
        let stats = self.shard.stats.borrow();
        let reserve = stats.disk_reserve_bytes;
        stats.disk_available_bytes.saturating_sub(if self.shard.disk_full.get().is_some() {
            reserve / 2
        } else {
            reserve
        })
    }

    /// Look at free space anew, which other shards take from as well.
    async fn check_room(&self, bytes: usize) -> Result<(), StorageError> {
        if bytes > 0 {
            space::check(&self.shard).await?;
        }
        if to_u64(bytes) > self.room() {
            return Err(StorageError::io("compact", &self.dir, &ErrorKind::StorageFull.into()));
        }
        Ok(())
    }

    /// Whether another try would read all of the log again, only to find too little room as the last one did.
    fn still_lacks_room(&self) -> bool {
        let Some((room, at)) = self.compacted.lacked_room.get() else { return false };
        self.room() / 2 <= room && self.shard.effects.clock().now() < at + NO_ROOM_PAUSE
    }

    /// The first pass: the newest offset of each key in what is dirty, or in as much of it as there is memory for.
    async fn index_keys(&self, cleanable: &Cleanable<E>, pace: &mut Pace) -> Result<KeyIndex, StorageError> {
        let from = cleanable.first_dirty;
        let end = cleanable.segments.last().map_or(from, |last| last.next_offset());
        let keys_max = u64::try_from(end.0 - from.0).unwrap_or(0);
        let seed = [self.shard.effects.random(), self.shard.effects.random()];
        let map = OffsetMap::new(seed, keys_max, self.shard.options().cleaner.keys_bytes_max);
        let mut index = KeyIndex::new(map, from);
        for segment in cleanable.segments.iter().filter(|segment| segment.next_offset() > from) {
            let mut place = (0, segment.base);
            let mut piece = self.next_batches(segment, place, pace).await?;
            while let Some((batches, next)) = piece {
                let bytes = batches.len();
                let work = move || {
                    let added = index.add_piece(&batches, place.1, next.0);
                    (index, added)
                };
                // The second pass must not do this: it would hold a piece while it waits for memory to write.
                let read_ahead = async |pace: &mut Pace| {
                    let is_wanted = pace.reads_ahead(self.shard.options().cleaner.io_bytes_per_s);
                    if is_wanted { Some(self.next_batches(segment, next, pace).await) } else { None }
                };
                let (added, ahead) = self.aside_while(pace, bytes, work, read_ahead).await?;
                index = added.0;
                let goes_on = added.1.map_err(|damage| damaged(segment, place.0, damage))?;
                if !goes_on {
                    return Ok(index);
                }
                place = next;
                piece = match ahead {
                    Some(read) => read?,
                    None => self.next_batches(segment, place, pace).await?,
                };
            }
            index.finish_segment(segment.next_offset());
        }
        Ok(index)
    }

    /// Read on from `next` until the transactions that are open there have ended. They have, since they are stable; their markers say how,
    /// not the indexes, which may be lost.
    async fn index_markers(
        &self,
        mut index: KeyIndex,
        mut next: Offset,
        pace: &mut Pace,
    ) -> Result<KeyIndex, StorageError> {
        index.stop_noting_keys();
        while index.has_open_transactions() {
            self.check_open()?;
            let limits = ReadLimits { max_bytes: AHEAD_BYTES, min_one: true, up_to: self.log_end_offset() };
            let batches = self.read_bytes(next, limits).await.map_err(ReadError::into_storage)?;
            let Some(last) = model::batches(&batches).map_while(Result::ok).last() else {
                index.commit_open_transactions();
                break;
            };
            let from = std::mem::replace(&mut next, last.next_offset());
            let added =
                self.aside(pace, batches.len(), move || index.add(&batches, Offset::ZERO).map(|_| index));
            index = added.await?.map_err(|Damage { problem, .. }| StorageError::Corrupt {
                path: self.dir.to_path_buf(),
                position: 0,
                offset: from,
                message: problem,
            })?;
        }
        Ok(index)
    }

    /// The second pass: writes the segments again without what is outdated, several as one where that is no larger than one
    /// may be. `false` if the log has changed so that this is of no use any more.
    async fn write_again(
        self: &Rc<Self>,
        segments: &[Rc<LogSegment<E>>],
        keys: KeyIndex,
        pace: &mut Pace,
    ) -> Result<bool, StorageError> {
        let config: Rc<LogConfig> = self.config();
        let now_ms = self.shard.effects.clock().unix_ms();
        let producers = self.last_of_producers();
        let retention_ms = config.compaction.delete_retention_ms;
        let mut filter =
            self.aside(pace, 0, move || Filter::new(keys, producers, now_ms, retention_ms)).await?;
        filter.keeps_tombstones = self.compacted.are_tombstones_held();
        filter.log_start = self.log_start_offset();
        let facts: Vec<SegmentFacts> = segments.iter().map(|segment| facts_of(segment)).collect();
        for run in runs(&facts, config.segment_bytes) {
            let old = &segments[run];
            let before: u64 = old.iter().map(|segment| segment.size()).sum();
            match self.replace_run(old, filter, pace).await {
                Ok(Some((left, after))) => {
                    filter = left;
                    tracing::info!(partition = %self.tp, segments = old.len(), before, after, "segments compacted");
                    self.shard.stats.borrow_mut().cleaner_written_bytes += after;
                }
                given_up => {
                    self.give_up_replacement().await;
                    return given_up.map(|_| false);
                }
            }
        }
        Ok(true)
    }

    /// Put one segment in the place of `old`; yield what goes on behind it, and its size. `None` if the log has changed so
    /// that this is of no use any more.
    async fn replace_run(
        self: &Rc<Self>,
        old: &[Rc<LogSegment<E>>],
        mut filter: Filter,
        pace: &mut Pace,
    ) -> Result<Option<(Filter, u64)>, StorageError> {
        let mut fresh = self.begin_replacement(old[0].base).await?;
        filter.begin(old[0].base);
        for segment in old {
            let mut place = (0, segment.base);
            loop {
                // At the end of a segment, `skip` would return a position in the next segment's file.
                while place.0 < segment.size()
                    && let Some(next) = filter.skip(place.1)
                {
                    place = next;
                }
                let Some((batches, next)) = self.next_batches(segment, place, pace).await? else { break };
                let cleaned = self.aside(pace, batches.len(), move || {
                    let mut out = Vec::with_capacity(batches.len());
                    let cleaned = filter.add(&batches, &mut out);
                    (filter, cleaned.map(|()| out))
                });
                let cleaned = cleaned.await?;
                filter = cleaned.0;
                let out = cleaned.1.map_err(|damage| damaged(segment, place.0, damage))?;
                self.check_room(out.len()).await?;
                fresh.append(self, out).await?;
                place = next;
            }
        }
        let mut out = Vec::new();
        filter.finish(reach(old[0].base, old[old.len() - 1].next_offset()), &mut out);
        fresh.append(self, out).await?;
        let after = fresh.size();
        Ok(self.replace_segments(old, fresh).await?.then_some((filter, after)))
    }

    /// The last batch of each producer that the log knows.
    fn last_of_producers(&self) -> Vec<LastOfProducer> {
        let producers = self.state.borrow().producers.freeze();
        let last = producers.producers.iter().map(|(id, entry)| LastOfProducer {
            id: *id,
            epoch: entry.epoch,
            last_offset: Some(entry.newest().last_offset).filter(|offset| *offset >= Offset::ZERO),
        });
        last.collect()
    }
}

fn facts_of<E: Effects>(segment: &LogSegment<E>) -> SegmentFacts {
    SegmentFacts { base: segment.base, next_offset: segment.next_offset(), size: segment.size() }
}
