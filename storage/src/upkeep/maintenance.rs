//! What happens to a log off the data path: full segments are cut and indexed, checkpoints bound the
//! next recovery, idle logs give back disk space and memory.
//!
//! Order matters: data, epochs, producer snapshot and index entries are durable before the recovery point
//! passes what they describe, and a snapshot is removed only when the recovery point on disk has passed it.

use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::buffer::ChunkSlice;
use runtime::{Clock, Disk, Effects, File, IoClass, OpenOptions, WriteMode, yield_now};

use crate::StorageError;
use crate::commit::commit_loop::start_flush;
use crate::commit::state::Turn;
use crate::dir::Checkpoint;
use crate::dir::checkpoint::{LEADER_EPOCH_FILE, format_epochs};
use crate::dir::files::remove_snapshot;
use crate::log::{Log, LogState};
use crate::mutant::{Mutant, planted};
use crate::producer::snapshot::{BATCHES_ENDING, SnapshotFiles, encode};
use crate::producer::state::ProducerState;
use crate::segment::offset_index::OffsetIndex;
use crate::segment::prewrite::stagger;
use crate::segment::tail::to_u64;
use crate::segment::time_index::TimeIndex;
use crate::segment::{LogSegment, Stage, file_name};
use crate::shard::StorageShard;
use crate::upkeep::VISITED_AT_ONCE;

/// Logs that are looked after in one walk at least, if only to make the next start quicker...
const TURNS_MIN: usize = 8;

/// ... and walks in which all have their turn: each takes several writes and syncs, and thousands of logs that are written now and
/// then would have the disk do little else.
const WALKS_FOR_ALL: usize = 600;

/// The minimum for all shards together, on a device without spare operations: beside commits, and without. A checkpoint takes about 40 operations.
const BUSY_TURNS_MIN: usize = 3;
const IDLE_TURNS_MIN: usize = 2 * TURNS_MIN;

/// An idle log keeps its chunks if they hold this much. Less is read again quickly, and much of it is the unused end of a chunk.
const CACHED_BYTES_MIN: usize = 8 << 20;

/// Walk over the busy logs of the shard until it closes.
pub(crate) async fn run<E: Effects>(shard: Rc<StorageShard<E>>) {
    let pause = Duration::from_millis((shard.options().idle_ms / 2).max(1));
    let mut later = Vec::new();
    while !shard.closing.get() {
        if shard.busy.borrow().is_empty() {
            shard.busy_wake.notified().await;
            continue;
        }
        let appended = shard.stats.borrow().bytes_appended;
        start_spread_over(&shard, std::mem::take(&mut later), pause).await;
        if shard.closing.get() {
            return;
        }
        let logs = std::mem::take(&mut *shard.busy.borrow_mut());
        let turns = turns_of(&shard, logs.len());
        // Those that had their chance come behind the others the next time.
        let mut behind = Vec::new();
        for some in logs.chunks(VISITED_AT_ONCE) {
            for log in some {
                let has_turn = later.len() < turns;
                match look_after(log, &mut later, has_turn) {
                    true if has_turn => behind.push(Rc::clone(log)),
                    true => shard.busy.borrow_mut().push(Rc::clone(log)),
                    false => {}
                }
            }
            yield_now().await;
        }
        shard.busy.borrow_mut().append(&mut behind);
        if shard.stats.borrow().bytes_appended == appended && !shard.is_disk_busy() {
            later.drain(..).for_each(|log| log.start_maintenance());
        }
        if !shard.dir.is_failed()
            && let Err(error) = shard.dir.write_checkpoints(&shard.effects).await
        {
            shard.background_error(&error);
        }
    }
}

/// The checkpoints of all shards in [`WALKS_FOR_ALL`] walks, if each has so many busy logs; `None` if they need not divide them.
fn shared_turns<E: Effects>(shard: &StorageShard<E>, logs: usize) -> Option<usize> {
    let device = &shard.dir.device;
    let least =
        if device.is_busy(shard.effects.clock().recently()) { BUSY_TURNS_MIN } else { IDLE_TURNS_MIN };
    (least < TURNS_MIN * device.shards() && !device.has_spare_operations())
        .then(|| (logs * device.shards()).max(least * WALKS_FOR_ALL))
}

/// How many of its busy logs a shard may checkpoint in this walk.
fn turns_of<E: Effects>(shard: &StorageShard<E>, logs: usize) -> usize {
    let Some(all_turns) = shared_turns(shard, logs) else {
        return (logs / WALKS_FOR_ALL).max(TURNS_MIN);
    };
    // Rounded at random, because a shard may have less than one turn in a walk.
    let rounding = usize::try_from(shard.effects.random() % to_u64(WALKS_FOR_ALL)).unwrap_or(0);
    (all_turns / shard.dir.device.shards() + rounding) / WALKS_FOR_ALL
}

/// Wait for `pause`, and start the maintenance of `logs` at even intervals meanwhile, so that commits do not wait for all their syncs at once.
async fn start_spread_over<E: Effects>(shard: &StorageShard<E>, logs: Vec<Rc<Log<E>>>, pause: Duration) {
    let clock = shard.effects.clock();
    let (mut next, end) = (clock.now(), clock.now() + pause);
    let interval = pause / u32::try_from(logs.len().max(1)).unwrap_or(u32::MAX);
    let all_turns = shared_turns(shard, shard.busy.borrow().len());
    let spacing =
        all_turns.map(|turns| pause / u32::try_from(turns.div_ceil(WALKS_FOR_ALL)).unwrap_or(u32::MAX));
    for log in logs {
        if let Some(spacing) = spacing {
            // The other logs get a turn in a later walk.
            let Some(start) = shard.dir.device.reserve_checkpoint(clock.now()..end, spacing) else { break };
            next = start;
        }
        clock.sleep_until(next).await;
        if shard.closing.get() {
            return;
        }
        log.start_maintenance();
        next = next + interval;
    }
    clock.sleep_until(end).await;
}

/// Start what a log needs; return whether it has to be looked at again. If it only needs what makes the next start quicker, it is added
/// to `later`, provided that it `has_turn`.
fn look_after<E: Effects>(log: &Rc<Log<E>>, later: &mut Vec<Rc<Log<E>>>, has_turn: bool) -> bool {
    let options = &log.shard.options();
    if log.offline().is_some() {
        log.busy.set(false);
        return false;
    }
    let idle_for = log.idle_for_ms();
    let checkpoint_bytes =
        options.checkpoint_bytes - options.checkpoint_bytes / 1024 * stagger(log.tp.partition.0);
    let (changed, grown, due) = {
        let state = log.state.borrow();
        (
            state.recovery_point < state.log_end || state.epochs_dirty || !state.to_seal.is_empty(),
            state.bytes_since_checkpoint >= checkpoint_bytes || !state.to_seal.is_empty(),
            log.shard.now_ms().saturating_sub(state.last_checkpoint_ms) >= options.checkpoint_ms,
        )
    };
    // What can wait does not keep the disk from logs that are still to be opened.
    let idle = idle_for >= options.idle_ms && !log.shard.recoveries.is_wanted();
    let is_wanted = (changed && (idle || due)) || (idle && !log.is_cut());
    // What was prewritten of thousands of logs may be all that a disk lacks.
    let gives_room = log.shard.disk_full.get().is_some() && idle && !log.is_cut();
    if gives_room {
        // A checkpoint that finds no room does not come to it, and a file is cut when it has all.
        start_flush(log);
    }
    if grown || gives_room {
        log.start_maintenance();
    } else if is_wanted && has_turn {
        later.push(Rc::clone(log));
    }
    if !changed && idle_for >= options.chunk_idle_ms && log.is_cut() && log.commit.turn() == Turn::Resting {
        log.give_back_memory();
        log.busy.set(false);
        return false;
    }
    true
}

impl<E: Effects> Log<E> {
    /// Seal what is full and take a checkpoint, in the background, unless that is under way; give back disk space if the log
    /// is idle.
    pub(crate) fn start_maintenance(self: &Rc<Self>) {
        if self.has_maintenance_task.replace(true) {
            return;
        }
        let log = Rc::clone(self);
        self.shard.spawn(async move {
            // The turn comes before the permit, so that a deletion, a truncation or a close never waits for other logs.
            let shard = Rc::clone(&log.shard);
            let _turn = shard.upkeep.acquire(1).await;
            let done = log.maintain().await;
            log.has_maintenance_task.set(false);
            match done {
                Ok(()) | Err(StorageError::Closed | StorageError::DirectoryFailed(_)) => {}
                // Tried again with the next checkpoint.
                Err(StorageError::OverBudget) => {}
                Err(error) => log.shard.background_error(&error),
            }
        });
    }

    /// One round of background maintenance, unless the log is in use otherwise: then the next round does it.
    async fn maintain(self: &Rc<Self>) -> Result<(), StorageError> {
        let Some(_permit) = self.maintenance.try_acquire(1) else { return Ok(()) };
        if self.is_closed() || self.is_shutting.get() || self.cuts.is_unfinished() {
            return Ok(());
        }
        let done = self.seal_and_checkpoint().await;
        // Whatever has become of the checkpoint: on a full disk it needs the room that this gives back.
        if self.is_idle() && self.offline().is_none() {
            self.cut_to_size().await;
        }
        done
    }

    /// The maintenance permit must be held.
    pub(crate) async fn seal_and_checkpoint(self: &Rc<Self>) -> Result<(), StorageError> {
        self.remove_stale_snapshots().await;
        loop {
            if self.is_closed() && !self.is_shutting.get() {
                // The log is being deleted, and the deletion waits for the permit.
                return Err(StorageError::Closed);
            }
            let next = self
                .state
                .borrow()
                .to_seal
                .front()
                .map(|full| (Rc::clone(&full.segment), full.producers.clone()));
            let Some((segment, producers)) = next else { break };
            let end = segment.next_offset();
            self.written_soon_to(end).await?;
            self.sync_buffered().await?;
            self.write_epochs().await?;
            self.write_aborted(&segment).await?;
            self.mark_if_compacted().await?;
            self.seal(&segment, &producers).await?;
            self.state.borrow_mut().to_seal.pop_front();
            self.move_recovery_point(end);
        }
        self.take_checkpoint().await
    }

    /// Seal what is full and take a checkpoint now, so that the next one has little to do.
    ///
    /// # Errors
    /// [`StorageError`] if the log is offline, or a file cannot be written.
    pub async fn checkpoint(self: &Rc<Self>) -> Result<(), StorageError> {
        let _permit = self.maintenance.acquire(1).await;
        if let Some(error) = self.offline() {
            return Err(error);
        }
        self.seal_and_checkpoint().await
    }

    /// Take over the producers of `original`, which ends where this copy of it does and also knows of batches that are deleted; durable when
    /// this returns. Nothing may be appended to either meanwhile.
    ///
    /// # Errors
    /// [`StorageError`] if the snapshot cannot be written.
    pub async fn adopt_producers(self: &Rc<Self>, original: &Self) -> Result<(), StorageError> {
        let _permit = self.maintenance.acquire(1).await;
        if let Some(error) = self.offline() {
            return Err(error);
        }
        self.seal_and_checkpoint().await?;
        self.state.borrow_mut().producers.adopt(&original.state.borrow().producers);
        let producers = self.state.borrow().producers.freeze();
        self.write_snapshot(self.log_end_offset(), &producers).await?;
        self.move_recovery_point(self.log_end_offset());
        self.shard.dir.write_checkpoints(&self.shard.effects).await
    }

    /// Have what was only handed to the kernel on stable storage. Sealed segments have been through it.
    pub(crate) async fn sync_buffered(&self) -> Result<(), StorageError> {
        let buffered: Vec<Rc<LogSegment<E>>> = {
            let state = self.state.borrow();
            state.unsealed().filter(|segment| segment.state.borrow().buffered_to > 0).collect()
        };
        for segment in buffered {
            // Sealed while another one was synced.
            if segment.is_sealed() {
                continue;
            }
            let upto = segment.state.borrow().buffered_to;
            let file = self.file_to_write(&segment).await?;
            let synced = file.sync().await;
            synced.map_err(|error| StorageError::io("sync", &segment.path("log"), &error))?;
            let mut state = segment.state.borrow_mut();
            // A write that completed meanwhile waits for the next sync.
            if state.buffered_to == upto {
                state.buffered_to = 0;
            }
        }
        Ok(())
    }

    async fn seal(&self, segment: &Rc<LogSegment<E>>, producers: &ProducerState) -> Result<(), StorageError> {
        self.cut(segment).await?;
        self.write_indexes(segment).await?;
        self.write_snapshot(segment.next_offset(), producers).await?;
        segment.state.borrow_mut().tail.unpark();
        segment.advance_to(Stage::Sealed);
        // Readers go on with the file that is open.
        let file = segment.writer.borrow_mut().take();
        if let Some(file) = file {
            segment.reader.borrow_mut().get_or_insert(file);
        }
        self.shard.sealed_files.note(segment);
        Ok(())
    }

    /// Make everything that is in the log now independent of a scan.
    pub(super) async fn take_checkpoint(self: &Rc<Self>) -> Result<(), StorageError> {
        let (target, known, producers, active) = {
            let mut state = self.state.borrow_mut();
            state.bytes_since_checkpoint = 0;
            state.last_checkpoint_ms = self.shard.now_ms();
            (state.log_end, state.recovery_point, state.producers.freeze(), state.active())
        };
        if self.is_idle() {
            // The log may stay as it is for long: then a clean stop has nothing left to write.
            active.state.borrow_mut().finish_time_index();
        }
        active.state.borrow_mut().replace_wrong_time_index();
        let counts = index_counts(&active);
        self.write_epochs().await?;
        let high_watermark = self.high_watermark();
        self.shard.dir.set_checkpoint(Checkpoint::HighWatermark, &self.tp, high_watermark);
        self.repair_txn_indexes().await?;
        if target == known {
            return Ok(());
        }
        if !planted(Mutant::HurriesCheckpoint) {
            self.written_soon_to(target).await?;
        }
        self.sync_buffered().await?;
        self.write_index_entries(&active, counts).await?;
        self.write_aborted(&active).await?;
        self.mark_if_compacted().await?;
        // Last of the files: it makes the names of all of them durable.
        self.write_snapshot(target, &producers).await?;
        self.move_recovery_point(target);
        self.shard.stats.borrow_mut().checkpoints += 1;
        self.unmark_synced().await
    }

    /// Write the leader epochs, if the file does not have them; durable when this returns.
    pub(super) async fn write_epochs(&self) -> Result<(), StorageError> {
        let epochs = {
            let LogState { epochs, epochs_dirty, log_end, .. } = &mut *self.state.borrow_mut();
            std::mem::take(epochs_dirty).then(|| format_epochs(epochs.note_written(*log_end)))
        };
        let Some(epochs) = epochs else { return Ok(()) };
        let written = self.write_side_file(LEADER_EPOCH_FILE, epochs).await;
        written.inspect_err(|_| self.state.borrow_mut().epochs_dirty = true)
    }

    /// Note a snapshot. One below the recovery point, of a segment that a recovery had to scan again, does not lower that.
    fn move_recovery_point(&self, snapshot: Offset) {
        let mut state = self.state.borrow_mut();
        state.recovery_point = state.recovery_point.max(snapshot);
        let change = self.shard.dir.set_checkpoint(Checkpoint::RecoveryPoint, &self.tp, state.recovery_point);
        if state.snapshots.last().is_none_or(|&(last, _)| last < snapshot) {
            state.snapshots.push((snapshot, change));
        }
    }

    /// Remove snapshots within segments that a newer one on disk has replaced.
    async fn remove_stale_snapshots(&self) {
        let stale = {
            let mut state = self.state.borrow_mut();
            let written = state.snapshots.iter().rposition(|&(_, change)| self.shard.dir.is_written(change));
            let Some(newest) = written else { return };
            let stale: Vec<Offset> = state.snapshots.drain(..newest).map(|(offset, _)| offset).collect();
            let at_base = |offset: &Offset| state.segments.iter().any(|segment| segment.base == *offset);
            stale.into_iter().filter(|offset| !at_base(offset)).collect::<Vec<_>>()
        };
        for offset in stale {
            // One that stays behind costs a few bytes and is removed at the next start.
            let _ = remove_snapshot(self.shard.effects.disk(), &self.dir, offset).await;
        }
    }

    /// Write the producers as of `offset`; durable when this returns. Kafka's file comes last, since it is the one that
    /// a recovery looks for.
    pub(crate) async fn write_snapshot(
        &self,
        offset: Offset,
        producers: &ProducerState,
    ) -> Result<(), StorageError> {
        let SnapshotFiles { snapshot, batches } = encode(producers).await;
        if let Some(batches) = batches {
            self.write_side_file(&file_name(offset, BATCHES_ENDING), batches).await?;
        }
        self.write_side_file(&file_name(offset, "snapshot"), snapshot).await
    }

    /// Replace a file of a checkpoint; durable when this returns.
    async fn write_side_file(&self, name: &str, content: Vec<u8>) -> Result<(), StorageError> {
        let (disk, path) = (self.shard.effects.disk().in_class(IoClass::Checkpoint), self.dir.join(name));
        disk.write_file(&path, content).await.map_err(|error| StorageError::io("write", &path, &error))
    }

    fn idle_for_ms(&self) -> u64 {
        self.shard.now_ms().saturating_sub(self.state.borrow().last_append_ms)
    }

    fn is_idle(&self) -> bool {
        self.idle_for_ms() >= self.shard.options().idle_ms
    }

    pub(super) fn is_cut(&self) -> bool {
        let active = self.active();
        let state = active.state.borrow();
        state.prewriting_from.is_none() && state.physical_size == state.size
    }

    /// Cut the idle active file to its logical length, unless the log is written meanwhile.
    async fn cut_to_size(self: &Rc<Self>) {
        let active = self.active();
        let prewriting = active.state.borrow().prewriting_from.is_some();
        if self.is_closed() || prewriting || !active.is_durable() || !self.commit.begin_cut() {
            return;
        }
        let cut = self.cut(&active).await;
        self.commit.finish_cut();
        self.notify_idle();
        if let Err(error) = cut {
            self.shard.background_error(&error);
        }
        // The log may have rolled meanwhile, so the segment that was active says nothing about the log.
        self.queue_if_pending();
    }

    /// Cut a file to its logical length. Nothing may write to it meanwhile; a prewrite that is under way is waited for.
    pub(super) async fn cut(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        while segment.state.borrow().prewriting_from.is_some() {
            self.progress.notified().await;
        }
        let (size, physical) = {
            let state = segment.state.borrow();
            (state.durable_size, state.physical_size)
        };
        if size == physical {
            return Ok(());
        }
        let file = self.file_to_write(segment).await?;
        let cut = file.truncate(size).await;
        cut.map_err(|error| StorageError::io("truncate", &segment.path("log"), &error))?;
        let mut state = segment.state.borrow_mut();
        (state.physical_size, state.prewritten, state.prewrite_step) = (size, 0..0, 0);
        Ok(())
    }

    /// Add what is new to the index files of a segment that is complete, and cut them to their length.
    pub(super) async fn write_indexes(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        segment.state.borrow_mut().replace_wrong_time_index();
        segment.state.borrow().whole_indexes();
        self.write_index_entries(segment, index_counts(segment)).await?;
        self.cut_indexes(segment).await
    }

    /// Cut the index files of a segment to the entries that are known to be in them.
    async fn cut_indexes(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        let (offsets, times) = segment.state.borrow().persisted;
        let lengths =
            [("index", offsets * OffsetIndex::ENTRY_SIZE), ("timeindex", times * TimeIndex::ENTRY_SIZE)];
        for (ending, length) in lengths {
            let path = segment.path(ending);
            let file = self.open_buffered(&path).await?;
            let found = file.length().await.map_err(|error| StorageError::io("stat", &path, &error))?;
            if found == to_u64(length) {
                continue;
            }
            let cut = file.truncate(to_u64(length)).await;
            cut.map_err(|error| StorageError::io("truncate", &path, &error))?;
        }
        segment.state.borrow_mut().has_stale_entries = false;
        Ok(())
    }

    async fn write_index_entries(
        &self,
        segment: &Rc<LogSegment<E>>,
        counts: (usize, usize),
    ) -> Result<(), StorageError> {
        if segment.state.borrow().has_stale_entries {
            self.cut_indexes(segment).await?;
        }
        let (from, offsets, times) = {
            let state = segment.state.borrow();
            let indexes = state.indexes.as_ref().expect("a segment that is not sealed keeps its indexes");
            (
                state.persisted,
                indexes.offsets.encode(state.persisted.0),
                indexes.times.encode(state.persisted.1),
            )
        };
        let new_offsets = (counts.0 - from.0) * OffsetIndex::ENTRY_SIZE;
        let new_times = (counts.1 - from.1) * TimeIndex::ENTRY_SIZE;
        let parts = [
            ("index", &offsets[..new_offsets], from.0 * OffsetIndex::ENTRY_SIZE),
            ("timeindex", &times[..new_times], from.1 * TimeIndex::ENTRY_SIZE),
        ];
        // Kafka's tools take it for granted that both files exist as soon as one does.
        let first = from == (0, 0) && counts != (0, 0);
        for (ending, bytes, position) in parts {
            if bytes.is_empty() && !first {
                continue;
            }
            let path = segment.path(ending);
            let file = self.open_buffered(&path).await?;
            if bytes.is_empty() {
                continue;
            }
            let slice = self.slice_of(bytes)?;
            let written = file.write_at(vec![slice], to_u64(position), WriteMode::Durable).await;
            written.map_err(|error| StorageError::io("write", &path, &error))?;
        }
        segment.state.borrow_mut().persisted = counts;
        Ok(())
    }

    async fn open_buffered(&self, path: &std::path::Path) -> Result<crate::segment::FileOf<E>, StorageError> {
        let options = OpenOptions { write: true, create: true, direct: false };
        let file = self.shard.effects.disk().open(path, options).await;
        Ok(file.map_err(|error| StorageError::io("open", path, &error))?.in_class(IoClass::Checkpoint))
    }

    fn slice_of(&self, bytes: &[u8]) -> Result<ChunkSlice, StorageError> {
        let chunk = self.shard.effects.buffers().chunk(bytes.len());
        let mut chunk = chunk.map_err(|_| StorageError::OverBudget)?;
        chunk.append(bytes);
        Ok(chunk.slice(0..bytes.len()))
    }

    /// Keep no file of an idle log open, and only its last page in memory unless the read cache has space for much more.
    fn give_back_memory(&self) {
        let active = self.active();
        let is_cached =
            self.shard.chunks.has_cache() && active.state.borrow().tail.capacity() >= CACHED_BYTES_MIN;
        if !is_cached {
            self.shard.chunks.freed(active.shrink());
        }
        active.close_files();
    }

    /// Close the files of the active segment and of those that wait to be sealed, if nothing is to be written to them; if
    /// there is, have that begun. Say whether they are closed.
    pub(crate) fn close_unsealed_files(self: &Rc<Self>) -> bool {
        if self.commit.turn() != Turn::Resting || self.commit.is_writing() {
            return false;
        }
        let mut all = true;
        for segment in self.state.borrow().unsealed() {
            all &= segment.close_if_written();
        }
        if !all {
            start_flush(self);
        }
        all
    }

    /// Close the files of the full segments that wait behind the next one to be sealed, except for the one just `opened`.
    /// A log that rolls faster than the disk seals would otherwise hold a file for each.
    pub(crate) fn close_backlog_files(&self, opened: &Rc<LogSegment<E>>) {
        for full in self.state.borrow().to_seal.iter().skip(1) {
            if !Rc::ptr_eq(&full.segment, opened) {
                full.segment.close_if_written();
            }
        }
    }
}

fn index_counts<E: Effects>(segment: &LogSegment<E>) -> (usize, usize) {
    let state = segment.state.borrow();
    state.indexes.as_ref().map_or((0, 0), |indexes| (indexes.offsets.len(), indexes.times.len()))
}
