//! Recovering a log that is on disk: what the last broker left is read back, a torn tail is cut off, damage
//! to durable data takes the log offline.
//!
//! The scan starts at the recovery point (at the end, after a clean stop) and goes to the end of the last file.
//! What lies before is trusted: it is verified when it is read.

mod data_directory;
pub(crate) mod log_dirs;
pub(crate) mod name_locks;
pub(crate) mod opening;
pub(crate) mod side_files;
pub(crate) mod swap;

use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;

use model::{Offset, RecordBatch, TopicPartition};
use runtime::{Clock, DirEntry, Effects, File, OpenOptions, WriteMode};

use crate::dir::Checkpoint;
use crate::dir::checkpoint::{LEADER_EPOCH_FILE, parse_epochs};
use crate::dir::files::remove_snapshot;
use crate::log::compacted::is_marked;

use crate::log::leader_epoch_cache::LeaderEpochCache;
use crate::log::unsynced::UNSYNCED_FILE;
use crate::log::{Log, LogState, ToSeal};
use crate::mutant::{Mutant, planted};
use crate::producer::budget::ChargedProducers;
use crate::producer::snapshot::{BATCHES_ENDING, decode, is_intact};
use crate::recovery::side_files::{SIDE_FILE_BYTES_MAX, SideFiles};
use crate::segment::offset_index::OffsetIndex;
use crate::segment::scan::{Scan, ScanEnd};
use crate::segment::tail::to_u64;
use crate::segment::time_index::{TimeIndex, TimesClaim};
use crate::segment::{
    FileOf, Indexes, LogSegment, Stage, file_name, page_down, page_up, parse_file_name, txn_index,
};
use crate::shard::StorageShard;
use crate::{CommitMode, LogConfig, StorageError};

/// The files of a segment, in the order of their removal. The index goes first, so that one without its log shows a lost file.
pub(crate) const ENDINGS: [&str; 7] =
    ["index", "log", "timeindex", txn_index::WITNESS_ENDING, "txnindex", "snapshot", BATCHES_ENDING];

/// More offsets than a power cut takes.
const LOST_MAX: i64 = 1 << 30;

/// Bytes, from the start of the page that the log ends in, up to which zeros take the place of an unfinished write. Behind a larger one the
/// file is cut.
const ZEROED_MAX: u64 = 64 << 10;

/// How often the last page is read again if it was another one in the scan.
const PAGE_READS_MAX: u32 = 3;

/// A log being opened.
struct Recovery<'a, E: Effects> {
    shard: &'a Rc<StorageShard<E>>,
    tp: &'a TopicPartition,
    dir: Rc<Path>,
    config: &'a LogConfig,
    /// Offsets may be missing.
    gaps: bool,
    files: SideFiles<E>,
    /// The log does not wait for the disk, or did not when it was last written.
    unsynced: bool,
    /// It was written so by Millrace.
    unsynced_here: bool,
    recovery_point: Offset,
    /// All records below this were durable: the recovery point, or the end of the log at a quick stop.
    flushed_to: Offset,
    /// The log was closed when it ended there.
    was_closed: bool,
    /// The same, or where the newest snapshot is from if that is lost: it was written when all before it was on stable storage.
    synced_to: Offset,
    /// What is in the files is on stable storage: the start has seen to that after a kill.
    is_synced: bool,
    /// Where the producers' snapshot is from.
    snapshot: Offset,
    producers: ChargedProducers,
    /// When the log is opened, by the wall clock.
    now_ms: i64,
    epochs: LeaderEpochCache,
    /// Their file says nothing: they are looked for in all batches.
    epochs_lost: bool,
    /// The file has no epochs, so all come from the batches.
    had_no_epochs: bool,
    /// The file does not have all of them.
    epochs_dirty: bool,
    /// Bytes of the batches above the recovery point.
    new_bytes: u64,
    /// Full segments that were scanned: their indexes may have to be written.
    to_seal: VecDeque<ToSeal<E>>,
}

/// A segment file as the directory lists it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentFile {
    pub(crate) base: Offset,
    pub(crate) length: u64,
    next_base: Option<Offset>,
}

pub(crate) fn segment_files(entries: &[DirEntry]) -> Vec<SegmentFile> {
    let mut files: Vec<SegmentFile> = entries
        .iter()
        .filter_map(|entry| {
            let base = parse_file_name(&entry.name, "log")?;
            Some(SegmentFile { base, length: entry.length, next_base: None })
        })
        .collect();
    files.sort_by_key(|file| file.base);
    for at in 1..files.len() {
        files[at - 1].next_base = Some(files[at].base);
    }
    files
}

/// Read back a log that has at least one file.
pub(crate) async fn recover<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    tp: &TopicPartition,
    dir: &Rc<Path>,
    config: &LogConfig,
    side: SideFiles<E>,
) -> Result<LogState<E>, StorageError> {
    let _permit = shard.recoveries.acquire(1).await;
    let files = segment_files(&side.entries);
    let first = files[0].base;
    let checkpoint = shard.dir.checkpoint(Checkpoint::RecoveryPoint, tp);
    let recovery_point = checkpoint.unwrap_or(first).max(first);
    let flushed = shard.dir.flushed_to(tp);
    let epochs = side.read(LEADER_EPOCH_FILE).await?.as_deref().and_then(parse_epochs);
    // It is there before the recovery point first moves.
    let epochs_lost = epochs.is_none() && recovery_point > first;
    if epochs_lost {
        tracing::warn!(partition = %tp, "leader epoch checkpoint is missing or damaged; recovery will take longer");
    }
    let unsynced_here = side.entries.iter().any(|entry| entry.name == UNSYNCED_FILE);
    let in_file = epochs.unwrap_or_default();
    let in_file_count = in_file.len();
    let epochs = LeaderEpochCache::new(in_file, recovery_point);
    // One whose batches a power cut has taken must not count when the log has grown past its start.
    let had_no_epochs = epochs.latest().is_none();
    let epochs_dirty = epochs_lost || epochs.entries().len() < in_file_count;
    // Else it would not be open yet.
    let is_being_cut = shard.logs.borrow().contains_key(tp);
    let mut recovery = Recovery {
        shard,
        tp,
        dir: Rc::clone(dir),
        config,
        gaps: may_have_gaps(shard, tp, config, &side.entries),
        unsynced: config.commit_mode == CommitMode::Kafka || unsynced_here,
        unsynced_here,
        recovery_point,
        flushed_to: flushed.unwrap_or(first).max(first),
        was_closed: checkpoint.is_some() && shard.dir.was_clean() && !is_being_cut,
        is_synced: !shard.dir.was_clean() && !is_being_cut,
        synced_to: checkpoint.or_else(|| snapshots(&side.entries).pop()).max(flushed).unwrap_or(first),
        snapshot: first,
        producers: ChargedProducers::new(&shard.producers),
        now_ms: shard.effects.clock().unix_ms(),
        epochs,
        epochs_lost,
        had_no_epochs,
        epochs_dirty,
        new_bytes: 0,
        to_seal: VecDeque::new(),
        files: side,
    };
    recovery.load_snapshot().await?;
    if let Some(offset) = shard.dir.checkpoint(Checkpoint::Promoted, tp) {
        recovery.producers.forget_before(offset, recovery.snapshot);
    }
    let mut segments = Vec::with_capacity(files.len());
    let mut offline = None;
    for (at, file) in files.iter().enumerate() {
        let (segment, problem) = recovery.segment(file, true).await?;
        let lost_behind = problem.is_none() && recovery.ends_early(&segment, file);
        segments.push(segment);
        if let Some(problem) = problem {
            tracing::error!(partition = %tp, error = %problem, "recovery failed; the log stays offline");
            offline = Some(problem);
            break;
        }
        if lost_behind {
            recovery.remove_all(&files[at + 1..]).await?;
            break;
        }
    }
    recovery.finish(segments, offline).await
}

impl<E: Effects> Recovery<'_, E> {
    /// Take the newest good snapshot that the recovery point covers. One with a damaged `.batches` file would refuse retries, so it is
    /// taken only if the log cannot be replayed from an earlier point.
    async fn load_snapshot(&mut self) -> Result<(), StorageError> {
        // Who has removed the offset index of a segment may have removed that of its transactions too, which not all have.
        let indexed = with_ending(&self.files.entries, "index");
        let bare = with_ending(&self.files.entries, "log")
            .into_iter()
            .find(|base| indexed.binary_search(base).is_err());
        let known_to = bare.map_or(self.recovery_point, |bare| bare.min(self.recovery_point));
        let (first, mut chosen) = (self.snapshot, None);
        let start = self.shard.dir.checkpoint(Checkpoint::LogStart, self.tp).unwrap_or(first).max(first);
        for offset in snapshots(&self.files.entries).into_iter().rev().filter(|&offset| offset <= known_to) {
            let bytes = self.files.read(&file_name(offset, "snapshot")).await?;
            let name = file_name(offset, BATCHES_ENDING);
            let batches = self.files.read(&name).await?;
            let warn = |ending| {
                let path = self.dir.join(file_name(offset, ending));
                tracing::warn!(path = %path.display(), "damaged snapshot ignored; recovery will take longer");
            };
            let Some(producers) = bytes.and_then(|bytes| decode(&bytes, batches.as_deref())) else {
                warn("snapshot");
                continue;
            };
            let is_damaged = self.files.is_empty(&name) || batches.is_some_and(|bytes| !is_intact(&bytes));
            if is_damaged {
                warn(BATCHES_ENDING);
            }
            // The producers at the log start may have come from another replica, and not from the batches before it.
            if !is_damaged || offset <= start {
                chosen = Some((offset, producers));
                break;
            }
            // A log that starts at zero needs no snapshot.
            chosen = chosen.or((start > Offset::ZERO).then_some((offset, producers)));
        }
        if let Some((offset, mut producers)) = chosen {
            producers.fill_append_times(self.now_ms);
            let expiration_ms = self.shard.options().producer_id_expiration_ms;
            if !planted(Mutant::ForgetsSnapshot) {
                self.producers.load(producers, self.now_ms, expiration_ms);
            }
            self.snapshot = offset.max(first);
        }
        Ok(())
    }

    /// Open one segment: trusted if the scan starts behind it, else scanned.
    async fn segment(
        &mut self,
        file: &SegmentFile,
        uses_index: bool,
    ) -> Result<(Rc<LogSegment<E>>, Option<StorageError>), StorageError> {
        // A log may have gone on in a new segment right behind a checkpoint: then the file before it is all known, but was not
        // cut to its length.
        let is_cut = |next| next < self.snapshot || (next == self.snapshot && self.was_closed);
        if let Some(next) = file.next_base
            && is_cut(next)
        {
            let segment = LogSegment::sealed(Rc::clone(&self.dir), file.base, next, file.length, self.now_ms);
            if self.epochs_lost {
                self.find_epochs(&segment).await?;
            }
            return Ok((Rc::new(segment), None));
        }
        let segment =
            Rc::new(LogSegment::new(Rc::clone(&self.dir), file.base, self.shard.effects.clock().unix_ms()));
        segment.state.borrow_mut().created = true;
        if file.length == 0 {
            let path = segment.path("log");
            let problem = self.missing(&segment, file, &path, &ScanEnd::of_file(0));
            if problem.is_none() && file.next_base.is_some() && !self.ends_early(&segment, file) {
                segment.state.borrow_mut().next_offset = file.next_base.unwrap_or(file.base);
                segment.advance_to(Stage::Sealed);
            }
            return Ok((segment, problem));
        }
        let path = segment.path("log");
        let handle = self.shard.open_to_write(&path).await?;
        let scan = Scan::patient(&self.shard.effects, &handle, &path, file.length).with_gaps(self.gaps);
        let scan = scan.with_known_end(self.known_end(file));
        if uses_index && !self.epochs_lost {
            self.load_side_files(&segment, &scan).await?;
        }
        let from = segment.state.borrow().size;
        let expected = segment.state.borrow().next_offset;
        let interval = self.config.index_interval_bytes;
        let (snapshot, now_ms, had_no_epochs) = (self.snapshot, self.now_ms, self.had_no_epochs);
        let (producers, epochs) = (&mut self.producers, &mut self.epochs);
        let (epochs_dirty, new_bytes, known) =
            (&mut self.epochs_dirty, &mut self.new_bytes, self.recovery_point);
        let end = scan
            .batches(from, expected, |batch| {
                let mut state = segment.state.borrow_mut();
                state.note_batch(batch, batch.base_offset(), batch.max_timestamp(), interval);
                if batch.base_offset() >= snapshot {
                    let aborted = producers.record(batch, batch.base_offset(), batch.max_timestamp(), now_ms);
                    segment.aborted.borrow_mut().add(aborted.filter(|_| !planted(Mutant::RecoversNoAborts)));
                }
                *new_bytes += if batch.base_offset() >= known { to_u64(batch.size()) } else { 0 };
                // Below the recovery point the file decides, because it has a checksum and a batch's epoch has none.
                if had_no_epochs || batch.base_offset() >= known {
                    *epochs_dirty |= epochs.note_batch(batch.leader_epoch(), batch.base_offset());
                }
            })
            .await?;
        if from > 0 && end.position == from {
            // The indexed batch is damaged. Only a scan from the start finds where the intact records end.
            drop(handle);
            return Box::pin(self.segment(file, false)).await;
        }
        let problem = self.damage_at_end(&segment, file, &scan, &end).await?;
        {
            let mut state = segment.state.borrow_mut();
            state.durable_size = state.size;
            state.physical_size = file.length;
        }
        if problem.is_none() {
            let is_full = file.next_base.is_some() && !self.ends_early(&segment, file);
            if let Some(next_base) = file.next_base.filter(|_| is_full) {
                // Compaction may have removed the last records.
                segment.state.borrow_mut().next_offset = next_base;
            }
            self.make_good(&segment, is_full, (handle, &end)).await?;
        }
        Ok((segment, problem))
    }

    /// Up to where the offsets in a file need no further proof. The next file's name is checked separately.
    fn known_end(&self, file: &SegmentFile) -> Offset {
        file.next_base.map_or(self.recovery_point.max(self.flushed_to), |_| Offset(i64::MAX))
    }

    /// Note the epochs in a segment that is trusted otherwise. What is damaged in it is for its readers to meet.
    async fn find_epochs(&mut self, segment: &LogSegment<E>) -> Result<(), StorageError> {
        let path = segment.path("log");
        let handle = self.shard.open_direct(&path, OpenOptions::default()).await?;
        let scan = Scan::patient(&self.shard.effects, &handle, &path, segment.size());
        let epochs = &mut self.epochs;
        let scanned = scan.batches(0, segment.base, |batch| {
            epochs.assign(batch.leader_epoch(), batch.base_offset());
        });
        match scanned.await {
            Err(error) if error.may_pass() => Err(error),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the rest of the segment; its leader epochs are unknown");
                Ok(())
            }
            Ok(_) => Ok(()),
        }
    }

    /// Whether offsets are missing between the segment and the next, which only a log that does not wait for the disk can
    /// have: then the log ends here.
    fn ends_early(&self, segment: &LogSegment<E>, file: &SegmentFile) -> bool {
        let next = segment.next_offset();
        let is_missing = |base| next < base && !(self.gaps && self.is_compacted(next, base));
        self.is_unsynced(next) && file.next_base.is_some_and(is_missing)
    }

    /// Whether compaction has left the gap between two segments above the recovery point. Ours goes over what is on stable storage
    /// only, and ends a segment where the next one begins; but a follower may have a gap that no segment spans, and Apache
    /// Kafka's segments end with their last record.
    fn is_compacted(&self, end: Offset, next_base: Offset) -> bool {
        let cleaned_to = self.shard.dir.checkpoint(Checkpoint::Cleaner, self.tp);
        !self.unsynced_here || cleaned_to.is_some_and(|to| end < to) || next_base.0 - end.0 > LOST_MAX
    }

    /// Remove segments behind the new end of the log; durable when this returns.
    async fn remove_all(&self, files: &[SegmentFile]) -> Result<(), StorageError> {
        for file in files {
            let path = self.dir.join(file_name(file.base, "log"));
            tracing::warn!(path = %path.display(), "segment removed: earlier records had not reached the disk when power was lost");
            for ending in ENDINGS {
                let path = self.dir.join(file_name(file.base, ending));
                self.shard.remove_if_there(&path).await?;
            }
        }
        self.shard.sync_dir(&self.dir).await
    }

    /// Load the indexes up to where the scan starts, and move the segment there.
    async fn load_side_files(
        &self,
        segment: &Rc<LogSegment<E>>,
        scan: &Scan<'_, E>,
    ) -> Result<(), StorageError> {
        let index = self.files.read(&file_name(segment.base, "index")).await?.unwrap_or_default();
        let times = self.files.read(&file_name(segment.base, "timeindex")).await?.unwrap_or_default();
        let offsets = OffsetIndex::parse(segment.base, &index, self.snapshot, scan.length);
        let Some((offset, position)) = offsets.last() else { return Ok(()) };
        if !leads_to_batch(scan, position, offset).await? {
            tracing::warn!(path = %scan.path.display(), "damaged index ignored; recovery will take longer");
            return Ok(());
        }
        let times = TimeIndex::parse(segment.base, &times, self.snapshot);
        let first = first_timestamp(scan).await?;
        if is_lost(&times, first) {
            tracing::warn!(path = %scan.path.display(), "time index is missing or damaged; recovery will take longer");
            return Ok(());
        }
        let mut state = segment.state.borrow_mut();
        state.first_timestamp = first;
        state.max_timestamp = times.last().unwrap_or((-1, segment.base));
        let (timestamp, offset) = state.max_timestamp;
        state.times_claim = Some(TimesClaim { timestamp, offset, end: position });
        state.persisted = (offsets.len(), times.len());
        state.size = position;
        state.indexes = Some(Indexes { offsets, times });
        Ok(())
    }

    /// Decide what the end of a scan means: `Some` if durable data is damaged or missing.
    async fn damage_at_end(
        &self,
        segment: &LogSegment<E>,
        file: &SegmentFile,
        scan: &Scan<'_, E>,
        end: &ScanEnd,
    ) -> Result<Option<StorageError>, StorageError> {
        let next = segment.next_offset();
        if self.is_unsynced(next) || planted(Mutant::CutsOffDamage) {
            return Ok(None);
        }
        if end.misplaced {
            return Ok(Some(corrupt(scan.path, end, next, end.why())));
        }
        let clean = end.problem.is_none() || end.only_zeros() || scan.only_zeros(end.position).await?;
        let why = end.why();
        if file.next_base.is_some() && !clean {
            return Ok(Some(corrupt(scan.path, end, next, format!("{why}, but another segment follows"))));
        }
        let missing = self.missing(segment, file, scan.path, end);
        if missing.is_some() || clean {
            return Ok(missing);
        }
        if scan.has_flipped_bit(end.position, next).await? {
            let message = format!("{why}; one bit is wrong, which `millrace repair` can correct");
            return Ok(Some(corrupt(scan.path, end, next, message)));
        }
        if let Some(found) = scan.proof_of_damage(end.position, next).await? {
            let message = format!("{why}, but a valid batch follows at byte {found}");
            return Ok(Some(corrupt(scan.path, end, next, message)));
        }
        tracing::debug!(partition = %self.tp, path = %scan.path.display(), position = end.position, offset = %next, reason = %why,
            "truncated an unfinished write; nothing in it was acknowledged");
        self.shard.dir.note_unfinished(self.tp);
        Ok(None)
    }

    /// Whether what stands at `offset` need not be durable. Without waiting for the disk, a power cut may leave anything;
    /// Kafka cuts the log there. But below the recovery point everything was synced, whatever the log waits for.
    fn is_unsynced(&self, offset: Offset) -> bool {
        self.unsynced && offset >= self.synced_to
    }

    /// Whether the segment ends before the data does that was durable.
    fn missing(
        &self,
        segment: &LogSegment<E>,
        file: &SegmentFile,
        path: &Path,
        end: &ScanEnd,
    ) -> Option<StorageError> {
        let next = segment.next_offset();
        let because = match file.next_base {
            _ if self.is_unsynced(next) => return None,
            Some(next_base) if next > next_base || (next < next_base && !self.gaps) => {
                format!("the next segment starts at offset {next_base}")
            }
            None if next < self.flushed_to => {
                format!("everything below offset {} was durable", self.flushed_to)
            }
            // Where offsets may be missing, that of the last batch may be damaged.
            None if next > self.recovery_point && self.gaps && self.was_closed => {
                format!("the log was closed at offset {}", self.recovery_point)
            }
            _ => return None,
        };
        Some(corrupt(path, end, next, format!("{}, but {because}", end.why())))
    }

    /// Bring files and state of a scanned segment in line: cut to size, durable, last page loaded.
    async fn make_good(
        &mut self,
        segment: &Rc<LogSegment<E>>,
        is_full: bool,
        (handle, end): (FileOf<E>, &ScanEnd),
    ) -> Result<(), StorageError> {
        let path = segment.path("log");
        let (size, physical) = {
            let state = segment.state.borrow();
            (state.size, state.physical_size)
        };
        if !is_full {
            self.confirm_last_page(segment, &handle, end).await?;
        }
        let is_small = |to: &u64| *to == size || (!is_full && to - page_down(size) <= ZEROED_MAX);
        if let Some(written_to) = end.zeros_from.filter(is_small) {
            if written_to > size {
                self.zero((&handle, &path), end, written_to).await?;
            }
            // As they were prewritten; the log is cut to its length when it is at rest.
            segment.state.borrow_mut().physical_size = page_up(physical);
        } else if physical > size {
            handle.truncate(size).await.map_err(|error| StorageError::io("truncate", &path, &error))?;
            segment.state.borrow_mut().physical_size = size;
        }
        if segment.next_offset() > self.recovery_point && !self.is_synced {
            // The bytes may only be in the device's cache; they count as durable from here on.
            handle.sync().await.map_err(|error| StorageError::io("sync", &path, &error))?;
        }
        if is_full {
            segment.state.borrow_mut().finish_time_index();
            segment.advance_to(Stage::Full);
            let producers = self.producers.freeze();
            self.to_seal.push_back(ToSeal { segment: Rc::clone(segment), producers });
        } else if !end.page.is_empty() {
            segment.state.borrow_mut().tail.park(&end.page);
        }
        self.compare_side_files(segment).await
    }

    /// Read the page that the log ends in until it is what the scan has seen: the next write has it again, and what was misread
    /// would stay.
    async fn confirm_last_page(
        &self,
        segment: &LogSegment<E>,
        handle: &FileOf<E>,
        end: &ScanEnd,
    ) -> Result<(), StorageError> {
        let (path, size) = (segment.path("log"), segment.size());
        let page = page_down(size);
        let scan = Scan::patient(&self.shard.effects, handle, &path, size);
        let mut reads = 1;
        while page < size && *scan.read(page, size - page).await? != *end.page {
            if reads == PAGE_READS_MAX {
                let message = format!("{reads} reads of the last page differ from the first");
                return Err(corrupt(&path, end, segment.next_offset(), message));
            }
            reads += 1;
        }
        Ok(())
    }

    /// Put zeros in the place of an unfinished write that reaches to `written_to`, durably: what is appended next may be
    /// shorter. That takes the file system no commit, as a cut of the file would.
    async fn zero(
        &self,
        (handle, path): (&FileOf<E>, &Path),
        end: &ScanEnd,
        written_to: u64,
    ) -> Result<(), StorageError> {
        let start = page_down(end.position);
        let mut bytes = end.page.clone();
        bytes.resize(usize::try_from(page_up(written_to) - start).expect("little"), 0);
        let chunk = self.shard.effects.buffers().chunk(bytes.len());
        let mut chunk = chunk.map_err(|_| StorageError::OverBudget)?;
        chunk.append(&bytes);
        let written = handle.write_at(vec![chunk.pages(0..bytes.len())], start, WriteMode::Durable).await;
        written.map_err(|error| StorageError::io("write", path, &error))
    }

    /// Index entries behind what was taken over would be mistaken for new ones later, unless they say what was found in the
    /// data, too: then they need not be written again. Else they go before the recovery point passes them.
    async fn compare_side_files(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        let (index, times) = segment.state.borrow().persisted;
        let kept = [("index", index * OffsetIndex::ENTRY_SIZE), ("timeindex", times * TimeIndex::ENTRY_SIZE)];
        for (ending, keep) in kept {
            let name = file_name(segment.base, ending);
            if self.files.length(&name) <= to_u64(keep) {
                continue;
            }
            let Some(bytes) = self.files.read(&name).await? else { continue };
            if bytes.len() > keep {
                let mut state = segment.state.borrow_mut();
                let same = state.take_over(ending, &bytes) && (self.is_synced || self.was_closed);
                state.has_stale_entries |= !same;
            }
        }
        Ok(())
    }

    async fn finish(
        self,
        segments: Vec<Rc<LogSegment<E>>>,
        offline: Option<StorageError>,
    ) -> Result<LogState<E>, StorageError> {
        let (shard, entries) = (self.shard, &self.files.entries);
        let first = segments[0].base;
        let last = Rc::clone(segments.last().expect("there is at least one file"));
        if planted(Mutant::GivesOffsetTwice) && last.next_offset() > last.base {
            last.state.borrow_mut().next_offset.0 -= 1;
        }
        let log_end = last.next_offset();
        note_txn_indexes(&segments, entries, self.snapshot);
        note_missing_aborts(&segments, entries, self.snapshot);
        let mut state = LogState::new(last, log_end, self.producers);
        state.segments = segments.into();
        let log_start = shard.dir.checkpoint(Checkpoint::LogStart, self.tp).unwrap_or(first);
        state.log_start = log_start.clamp(first, log_end);
        let high_watermark =
            shard.dir.checkpoint(Checkpoint::HighWatermark, self.tp).unwrap_or(state.log_start);
        state.high_watermark = high_watermark.clamp(state.log_start, log_end);
        state.producers.replicated_to(state.high_watermark);
        state.recovery_point = self.recovery_point.min(log_end);
        (state.epochs, state.to_seal) = (self.epochs, self.to_seal);
        state.epochs_dirty = self.epochs_dirty | state.epochs.truncate_from_start(state.log_start);
        (state.offline, state.bytes_since_checkpoint) = (offline, self.new_bytes);
        (state.last_append_ms, state.last_checkpoint_ms) = (shard.now_ms(), shard.now_ms());
        let change = match &state.offline {
            None => shard.dir.set_checkpoint(Checkpoint::LogStart, self.tp, state.log_start),
            // The start may lie in what is damaged, and must be known when that has been repaired.
            Some(_) => 0,
        };
        let (known, lost): (Vec<Offset>, Vec<Offset>) =
            snapshots(entries).into_iter().partition(|&offset| offset <= state.recovery_point);
        let parted =
            with_ending(entries, BATCHES_ENDING).into_iter().filter(|offset| !known.contains(offset));
        let lost: Vec<Offset> = lost.into_iter().chain(parted).collect();
        state.snapshots = known.into_iter().map(|offset| (offset, change)).collect();
        // The log may go on differently from what these describe.
        for offset in lost.into_iter().filter(|_| state.offline.is_none()) {
            remove_snapshot(shard.effects.disk(), &self.dir, offset).await?;
        }
        Ok(state)
    }
}

/// Record which segments have a transaction index or have lost one. The files are read, or rebuilt, on first use.
fn note_txn_indexes<E: Effects>(segments: &[Rc<LogSegment<E>>], entries: &[DirEntry], snapshot: Offset) {
    for entry in entries {
        let index = parse_file_name(&entry.name, txn_index::ENDING);
        let Some(base) = index.or_else(|| parse_file_name(&entry.name, txn_index::WITNESS_ENDING)) else {
            continue;
        };
        let Ok(at) = segments.binary_search_by_key(&base, |segment| segment.base) else { continue };
        let mut aborted = segments[at].aborted.borrow_mut();
        // Behind the snapshot the scan has found them; the file may have others there, which are gone.
        (aborted.unread_below, aborted.is_dirty) = (Some(snapshot), !segments[at].is_sealed());
        match index {
            Some(_) => aborted.is_stored = entry.length > 0,
            None => aborted.has_witness = true,
        }
    }
}

/// The offsets of a missing segment file fall to the segment before it. If it had aborts, that segment's index lacks them, and counts as lost.
fn note_missing_aborts<E: Effects>(segments: &[Rc<LogSegment<E>>], entries: &[DirEntry], snapshot: Offset) {
    for base in with_ending(entries, txn_index::WITNESS_ENDING) {
        let before = segments[..segments.partition_point(|it| it.base <= base)].last();
        let Some(segment) = before.filter(|it| it.base < base && base < it.next_offset()) else { continue };
        if entries.iter().any(|it| parse_file_name(&it.name, "index") == Some(base)) {
            let mut aborted = segment.aborted.borrow_mut();
            (aborted.unread_below, aborted.has_witness, aborted.is_stored) = (Some(snapshot), true, false);
        }
    }
}

fn corrupt(path: &Path, end: &ScanEnd, next: Offset, message: String) -> StorageError {
    StorageError::Corrupt { path: path.to_owned(), position: end.position, offset: next, message }
}

/// Whether offsets may be missing: the log is or was compacted, here or by Apache Kafka, which notes that for all logs
/// together.
fn may_have_gaps<E: Effects>(
    shard: &StorageShard<E>,
    tp: &TopicPartition,
    config: &LogConfig,
    entries: &[DirEntry],
) -> bool {
    config.compact || is_marked(entries) || shard.dir.checkpoint(Checkpoint::Cleaner, tp).is_some()
}

/// The largest timestamp of the first batch, if it has one.
pub(crate) async fn first_timestamp<E: Effects>(scan: &Scan<'_, E>) -> Result<Option<i64>, StorageError> {
    let header = scan.read(0, to_u64(RecordBatch::HEADER_SIZE)).await?;
    let timestamp = header.get(35..43).and_then(|bytes| bytes.try_into().ok()).map(i64::from_be_bytes);
    Ok(timestamp.filter(|&timestamp| timestamp >= 0))
}

/// Whether a time index has lost what it had: its name may be lost when the power is, while that of the offset index is not.
fn is_lost(times: &TimeIndex, first_timestamp: Option<i64>) -> bool {
    times.len() == 0 && first_timestamp.is_some_and(|timestamp| timestamp != 0)
}

/// Whether the entry of an index is true.
async fn leads_to_batch<E: Effects>(
    scan: &Scan<'_, E>,
    position: u64,
    last: Offset,
) -> Result<bool, StorageError> {
    let header = scan.read(position, to_u64(RecordBatch::HEADER_SIZE)).await?;
    let field =
        |at: usize| header.get(at..at + 4).and_then(|bytes| bytes.try_into().ok()).map(i32::from_be_bytes);
    let base = header.get(..8).and_then(|bytes| bytes.try_into().ok()).map(i64::from_be_bytes);
    let (Some(base), Some(delta)) = (base, field(23)) else { return Ok(false) };
    Ok(header[16] == 2 && base.checked_add(i64::from(delta)) == Some(last.0))
}

/// The offsets of the snapshots in a directory, rising.
fn snapshots(entries: &[DirEntry]) -> Vec<Offset> {
    with_ending(entries, "snapshot")
}

/// The offsets of the files with an ending, rising.
fn with_ending(entries: &[DirEntry], ending: &str) -> Vec<Offset> {
    let mut offsets: Vec<Offset> =
        entries.iter().filter_map(|entry| parse_file_name(&entry.name, ending)).collect();
    offsets.sort();
    offsets
}

impl<E: Effects> Log<E> {
    /// Load the indexes of a sealed segment, rebuilding them from the data if they are damaged.
    pub(crate) async fn load_indexes(&self, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
        if segment.state.borrow().indexes.is_some() {
            return Ok(());
        }
        assert!(segment.is_sealed(), "what is not sealed keeps its indexes");
        let path = segment.path("log");
        let file = self.file_to_read(segment).await?;
        let (size, next) = (segment.size(), segment.next_offset());
        let scan = Scan::new(&self.shard.effects, &file, &path, size, next);
        let index = self.shard.read_whole(&segment.path("index"), SIDE_FILE_BYTES_MAX).await?;
        let times = self.shard.read_whole(&segment.path("timeindex"), SIDE_FILE_BYTES_MAX).await?;
        segment.check_replaced()?;
        // What is good of the files is completed from the data behind their last entry, which is little unless they have
        // lost something.
        let found: LogSegment<E> = LogSegment::new(Rc::clone(&self.dir), segment.base, 0);
        if let (Some(index), Some(times)) = (index, times) {
            let offsets = OffsetIndex::parse(segment.base, &index, next, size);
            let times = TimeIndex::parse(segment.base, &times, next);
            if let Some((offset, position)) = offsets.last()
                && leads_to_batch(&scan, position, offset).await?
                && !is_lost(&times, first_timestamp(&scan).await?)
            {
                let mut found = found.state.borrow_mut();
                (found.size, found.max_timestamp) = (position, times.last().unwrap_or((-1, segment.base)));
                found.indexes = Some(Indexes { offsets, times });
            }
        }
        let interval = self.config().index_interval_bytes;
        let from = found.size();
        let (timestamp, offset) = found.state.borrow().max_timestamp;
        let claim = (from > 0).then_some(TimesClaim { timestamp, offset, end: from });
        let noted = scan.batches(from, segment.base, |batch| {
            let mut found = found.state.borrow_mut();
            found.note_batch(batch, batch.base_offset(), batch.max_timestamp(), interval);
        });
        let end = noted.await?;
        let mut found = found.state.borrow_mut();
        // The index of a segment with one large batch is rightly empty.
        if from == 0 && size > 2 * interval && found.indexes.as_ref().is_some_and(|it| it.offsets.len() > 0) {
            tracing::warn!(path = %path.display(), "index is missing or damaged; rebuilding it from the segment");
        }
        found.finish_time_index();
        {
            let mut state = segment.state.borrow_mut();
            state.note_timestamp(found.max_timestamp.0, found.max_timestamp.1);
            (state.times_known, state.times_claim) = (end.problem.is_none(), claim);
            state.times_wrong = false;
            state.indexes = found.indexes.take();
        }
        // It may have been closed meanwhile.
        self.shard.sealed_files.note(segment);
        Ok(())
    }
}
