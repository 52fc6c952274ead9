//! Putting one segment in the place of several: what compaction makes of them, and whoever else writes a part of a log again.
//!
//! The new segment is written beside the old ones, while appends, reads, retention and cuts go on; nothing knows of it. To
//! take their place is a matter of names (`recovery::swap`), and of this order, each step durable before the next:
//!
//! 1. the log says that it may have gaps ([`Log::allow_gaps`]): else a start would take them for damage;
//! 2. the recovery point on disk is not within the old segments, whose snapshots go;
//! 3. the new segment and its indexes are synced;
//! 4. nothing of the old segments counts in the journal ([`journal::end_segments`]): a start would write it over the new one;
//! 5. the new segment is called `.swap`: from here on a start ends what is left to do;
//! 6. in memory the log has the new segment, which keeps its file open until it has its name;
//! 7. the old files are renamed, then the new ones.
//!
//! Who is in the midst of an old segment reads on in the file that is open. What would have to be opened by a name is refused
//! ([`crate::segment::naming`]), and looked for in the new segment.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use model::{EndMarker, Offset};
use runtime::buffer::AppendChunk;
use runtime::sync::Permit;
use runtime::{Clock, Disk, Effects, File, IoClass, WriteMode};

use crate::StorageError;
use crate::commit::journal;
use crate::compaction::plan::reach;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::recovery::opening::list;
use crate::recovery::swap::{CLEANED, SWAP, take_place};
use crate::segment::naming::Naming;
use crate::segment::tail::to_u64;
use crate::segment::{FileOf, LogSegment, PAGE, Stage, file_name, parse_file_name, txn_index};
use crate::shard::StorageShard;

/// A segment that is being written beside those whose place it is to take.
pub(crate) struct Replacement<E: Effects> {
    segment: LogSegment<E>,
    file: FileOf<E>,
    path: PathBuf,
    /// Bytes that stand in the file, whole pages.
    written: u64,
    /// What does not fill a page yet.
    rest: Vec<u8>,
    /// Where markers stand that abort.
    aborts: Vec<Offset>,
    /// It restores damaged records, so the log need not be compacted, and gets no gaps unless it says so itself.
    is_repair: bool,
    turn: Option<Permit>,
}

impl<E: Effects> Replacement<E> {
    /// Bytes so far.
    pub(crate) fn size(&self) -> u64 {
        self.segment.size()
    }

    /// Append whole batches.
    pub(crate) async fn append(&mut self, log: &Log<E>, batches: Vec<u8>) -> Result<(), StorageError> {
        let interval = log.config().index_interval_bytes;
        {
            let mut state = self.segment.state.borrow_mut();
            for batch in model::batches(&batches).map_while(Result::ok) {
                state.note_batch(&batch, batch.base_offset(), batch.max_timestamp(), interval);
                self.aborts
                    .extend(EndMarker::of(&batch).filter(|it| !it.commits).map(|_| batch.last_offset()));
            }
        }
        let mut left = &batches[..];
        while self.rest.len() + left.len() >= PAGE_BYTES {
            let length = WRITE_BYTES_MAX.min((self.rest.len() + left.len()) / PAGE_BYTES * PAGE_BYTES);
            let (part, after) = left.split_at(length - self.rest.len());
            self.write(&log.shard, part).await?;
            left = after;
        }
        self.rest.extend_from_slice(left);
        Ok(())
    }

    /// Write the rest and then `more`, padded to whole pages. Each copy of `more` would delay the shard's requests, so there is only one.
    async fn write(&mut self, shard: &StorageShard<E>, more: &[u8]) -> Result<(), StorageError> {
        let length = self.rest.len() + more.len();
        let mut chunk = chunk_for(shard, length).await?;
        chunk.append(&self.rest);
        chunk.append(more);
        self.rest.clear();
        let written =
            self.file.write_at(vec![chunk.pages(0..length)], self.written, WriteMode::Buffered).await;
        written.map_err(|error| StorageError::io("write", &self.path, &error))?;
        self.written += to_u64(length);
        Ok(())
    }

    /// Have all of it on stable storage, cut to its length.
    async fn finish(&mut self, shard: &StorageShard<E>) -> Result<(), StorageError> {
        if !self.rest.is_empty() {
            self.write(shard, &[]).await?;
        }
        if !planted(Mutant::SyncsNoSegment) {
            let synced = self.file.sync().await;
            synced.map_err(|error| StorageError::io("sync", &self.path, &error))?;
        }
        let cut = self.file.truncate(self.segment.size()).await;
        cut.map_err(|error| StorageError::io("truncate", &self.path, &error))
    }

    /// The finished segment, which goes as far as `end`. It takes its times from the `last` one that it replaces.
    fn into_sealed(self, end: Offset, last: &LogSegment<E>) -> Rc<LogSegment<E>> {
        {
            let mut state = self.segment.state.borrow_mut();
            state.finish_time_index();
            (state.durable_size, state.physical_size) = (state.size, state.size);
            (state.next_offset, state.created) = (end, true);
            let last = last.state.borrow();
            (state.created_ms, state.appended_ms) = (last.created_ms, last.appended_ms);
            let indexes = state.whole_indexes();
            state.persisted = (indexes.offsets.len(), indexes.times.len());
        }
        self.segment.advance_to(Stage::Sealed);
        self.segment.naming.set(Naming::Awaited);
        self.segment.reader.replace(Some(self.file));
        Rc::new(self.segment)
    }
}

impl<E: Effects> Log<E> {
    /// Begin a segment at `base` beside that of the same name.
    pub(crate) async fn begin_replacement(&self, base: Offset) -> Result<Replacement<E>, StorageError> {
        self.begin_segment(base, false).await
    }

    /// Begin the segment that restores a damaged one.
    pub(crate) async fn begin_repair(&self, damaged: &LogSegment<E>) -> Result<Replacement<E>, StorageError> {
        let fresh = self.begin_segment(damaged.base, damaged.is_unloaded).await?;
        Ok(Replacement { is_repair: true, ..fresh })
    }

    /// Why no segment can be replaced. Only an unloaded one can be while damage keeps the log offline.
    fn obstacle(&self, is_unloaded: bool) -> Option<StorageError> {
        self.offline().filter(|error| !(is_unloaded && matches!(error, StorageError::Corrupt { .. })))
    }

    async fn begin_segment(&self, base: Offset, is_unloaded: bool) -> Result<Replacement<E>, StorageError> {
        let turn = Some(self.replacing.acquire(1).await);
        // A deletion waits for this, so that no file is made in the directory of whoever has the name then.
        let _permit = self.maintenance.acquire(1).await;
        if let Some(error) = self.obstacle(is_unloaded) {
            return Err(error);
        }
        // A start would take this one for unfinished, too, if it found another before it.
        self.remove_cleaned().await?;
        let path = self.dir.join(file_name(base, &format!("log.{CLEANED}")));
        let file = self.shard.open_to_write(&path).await?.in_class(IoClass::Compaction);
        let segment = LogSegment::new(Rc::clone(&self.dir), base, 0);
        Ok(Replacement {
            segment,
            file,
            path,
            written: 0,
            rest: Vec::new(),
            aborts: Vec::new(),
            is_repair: false,
            turn,
        })
    }

    /// Remove what was written of a segment that does not take its place: it may be large, and the disk full.
    pub(crate) async fn give_up_replacement(&self) {
        // The next replacement has removed it already.
        let Some(_turn) = self.replacing.try_acquire(1) else { return };
        let _permit = self.maintenance.acquire(1).await;
        if self.obstacle(true).is_none() {
            // What is left goes before the next one is begun, or at the next start.
            let _ = self.remove_cleaned().await;
        }
    }

    async fn remove_cleaned(&self) -> Result<(), StorageError> {
        let entries = list(&self.shard, &self.dir).await?.unwrap_or_default();
        let ending = format!("log.{CLEANED}");
        for entry in entries.iter().filter(|entry| parse_file_name(&entry.name, &ending).is_some()) {
            self.shard.remove_if_there(&self.dir.join(&entry.name)).await?;
        }
        Ok(())
    }

    /// Put a segment in the place of `old`, sealed ones that follow each other. `false` if the log does not have them any more,
    /// is offline, or is not to be compacted any more: nothing has changed then. Unless it is `true`, what was written is to be
    /// given up.
    ///
    /// # Errors
    /// [`StorageError`]; the log is as it was, or has the new segment, and a start will find the same.
    pub(crate) async fn replace_segments(
        self: &Rc<Self>,
        old: &[Rc<LogSegment<E>>],
        mut replacement: Replacement<E>,
    ) -> Result<bool, StorageError> {
        let _turn = replacement.turn.take();
        let (first, last) = (&old[0], &old[old.len() - 1]);
        let (base, end) = (first.base, last.next_offset());
        assert_eq!(replacement.segment.base, base, "it takes the place of the first");
        let reached = replacement.segment.next_offset();
        assert_eq!(reached, reach(base, end), "a start tells by its end what it replaces");
        replacement.finish(&self.shard).await?;
        let _retention = self.retention.acquire(1).await;
        let _maintenance = self.maintenance.acquire(1).await;
        let is_compacted = self.config().compact || self.compacted.is_being_swept.get();
        let is_wanted = self.obstacle(first.is_unloaded).is_none() && (is_compacted || replacement.is_repair);
        let at = self.find_run(old);
        if !is_wanted || (at.is_none() && !first.is_unloaded) {
            return Ok(false);
        }
        if !replacement.is_repair {
            self.allow_gaps().await?;
        }
        self.shard.dir.write_checkpoints(&self.shard.effects).await?;
        self.carry_aborted(old, &replacement).await?;
        let path = replacement.path.clone();
        let fresh = replacement.into_sealed(end, last);
        self.write_swap_indexes(&fresh).await?;
        journal::end_segments(&self.shard, self, end).await?;
        let bases: Vec<Offset> = old.iter().map(|segment| segment.base).collect();
        if planted(Mutant::DropsReplacedFirst) {
            let now = self.shard.effects.clock().now();
            take_place(&self.shard, &self.dir, base, &bases, now).await?;
        }
        let swap = self.dir.join(file_name(base, &format!("log.{SWAP}")));
        let swapped = self.shard.effects.disk().rename(&path, &swap).await;
        swapped.map_err(|error| StorageError::io("rename", &path, &error))?;
        // For an unloaded segment, opening the log again does the rest.
        let Some(at) = at else { return Ok(true) };
        self.state.borrow_mut().segments.replace(at..at + old.len(), Rc::clone(&fresh));
        self.notify_resized();
        old.iter().for_each(|segment| segment.naming.set(Naming::Lost));
        old.iter().for_each(|segment| self.forget_memory(segment));
        self.compacted.note_replacement();
        self.rename_replaced(base, &bases).await?;
        fresh.naming.set(Naming::Own);
        self.shard.sealed_files.note(&fresh);
        self.create_witness(&fresh).await;
        Ok(true)
    }

    /// Give the new segment its names. That has to be done before anything else happens to the log: it waits for what passes, but
    /// only until the log is closed, which is all that happens to it then. The next start ends what is left.
    async fn rename_replaced(&self, base: Offset, replaced: &[Offset]) -> Result<(), StorageError> {
        let clock = self.shard.effects.clock();
        let due = clock.now() + Duration::from_millis(self.config().file_delete_delay_ms);
        loop {
            match take_place(&self.shard, &self.dir, base, replaced, due).await {
                Err(error) if error.is_passing() && !self.is_closed() && !self.is_shutting.get() => {
                    clock.sleep_until(clock.now() + BUSY_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// Where the log has these segments, if it still does.
    fn find_run(&self, old: &[Rc<LogSegment<E>>]) -> Option<usize> {
        let state = self.state.borrow();
        let at = state.segments.iter().position(|segment| Rc::ptr_eq(segment, &old[0]))?;
        let here = state.segments.iter().skip(at).take(old.len());
        let is_same = |(a, b): (&Rc<LogSegment<E>>, &Rc<LogSegment<E>>)| Rc::ptr_eq(a, b) && a.is_sealed();
        (here.len() == old.len() && here.zip(old).all(is_same)).then_some(at)
    }

    /// Give a new segment the aborted transactions whose markers it has. Told of one without its marker, a consumer would leave out all that
    /// its producer has committed since.
    async fn carry_aborted(
        self: &Rc<Self>,
        old: &[Rc<LogSegment<E>>],
        new: &Replacement<E>,
    ) -> Result<(), StorageError> {
        let path = new.segment.path(&format!("{}.{SWAP}", txn_index::ENDING));
        if old.iter().all(|segment| segment.aborted.borrow().is_empty()) {
            // Of a try that was given up.
            return self.shard.remove_if_there(&path).await;
        }
        let mut entries = Vec::new();
        for segment in old.iter().filter(|_| !planted(Mutant::CarriesNoAborts)) {
            entries.extend(self.aborted_in(segment).await?);
        }
        entries.retain(|it| {
            new.aborts.binary_search(&it.last_offset).is_ok() || planted(Mutant::CarriesAllAborts)
        });
        self.shard.write_whole(&path, txn_index::encode(&entries)).await?;
        if entries.is_empty() {
            self.remove_witness(&old[0]).await?;
        }
        let mut index = new.segment.aborted.borrow_mut();
        // The new segment has the name of the first old one, and so its witness file.
        (index.is_stored, index.has_witness) = (!entries.is_empty(), old[0].aborted.borrow().has_witness);
        index.entries = entries;
        Ok(())
    }

    async fn write_swap_indexes(&self, segment: &LogSegment<E>) -> Result<(), StorageError> {
        let (offsets, times) = {
            let state = segment.state.borrow();
            let indexes = state.whole_indexes();
            (indexes.offsets.encode(0), indexes.times.encode(0))
        };
        for (ending, content) in [("index", offsets), ("timeindex", times)] {
            let path = segment.path(&format!("{ending}.{SWAP}"));
            self.shard.write_whole(&path, content).await?;
        }
        Ok(())
    }
}

const PAGE_BYTES: usize = runtime::buffer::PAGE_SIZE;
const _: () = assert!(PAGE == 4096 && PAGE_BYTES == 4096);

/// Bytes of one write.
const WRITE_BYTES_MAX: usize = 1 << 20;

/// How long is waited for memory, and for descriptors.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

/// An empty chunk for so many bytes, once there is memory for it. The caller must hold no other chunk while it waits.
async fn chunk_for<E: Effects>(shard: &StorageShard<E>, bytes: usize) -> Result<AppendChunk, StorageError> {
    loop {
        match shard.effects.buffers().chunk(bytes) {
            Ok(chunk) => return Ok(chunk),
            Err(error) if error.wanted_bytes <= error.budget_bytes => {
                let clock = shard.effects.clock();
                clock.sleep_until(clock.now() + BUSY_PAUSE).await;
            }
            Err(_) => return Err(StorageError::OverBudget),
        }
    }
}
