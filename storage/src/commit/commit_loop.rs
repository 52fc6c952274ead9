//! The commit loop of a shard: takes all logs with pending bytes and writes each with one durable write;
//! while those fly the next group collects. At low load a batch waits for one device write, at high load
//! writes grow until the device is busy. Groups are spaced only while the device or the machine is throttled ([`crate::device`]),
//! or to merge the requests of clients that wait for their responses ([`super::merging`]).
//!
//! Each log has at most one write to its segment in flight, and is acknowledged either by that or by entries of the journal,
//! which are acknowledged in order; so its bytes become durable in order. Logs do not wait for each other, unless they share
//! an entry.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join;
use model::Offset;
use runtime::buffer::ChunkSlice;
use runtime::sync::Permit;
use runtime::{Clock, Effects, File, WriteMode, yield_now};

use crate::commit::journal;
use crate::commit::prewriting::start_prewrite;
use crate::commit::state::Turn;
use crate::device::Reservation;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::segment::tail::to_u64;
use crate::segment::{FileOf, LogSegment, page_down};
use crate::shard::StorageShard;
use crate::{CommitMode, StorageError};

/// Run until the shard closes.
pub(crate) async fn run<E: Effects>(shard: Rc<StorageShard<E>>) {
    let mut group = Vec::new();
    while !shard.closing.get() {
        std::mem::swap(&mut group, &mut *shard.commit_queue.borrow_mut());
        if group.is_empty() && !journal::is_due(&shard) {
            shard.commit_wake.notified().await;
            continue;
        }
        if !group.is_empty() {
            shard.stats.borrow_mut().commit_group_logs.record(to_u64(group.len()));
        }
        // A shared journal spaces its entries itself.
        let mut writes_alone = !shard.journal.is_shared();
        for log in group.drain(..) {
            if journal::takes(&log) {
                shard.journal.join(log);
            } else {
                writes_alone = true;
                start_commit(&shard, log);
            }
        }
        if journal::is_due(&shard) {
            let clock = shard.effects.clock();
            let deadline = shard.journal.merger.borrow().holds_until(clock.recently());
            if let Some(deadline) = deadline {
                clock.finish_by(deadline, pin!(shard.commit_wake.notified())).await;
                continue;
            }
            journal::commit(&shard);
        }
        let interval = shard.dir.device.commit_interval();
        if writes_alone && !interval.is_zero() {
            pause(&shard, interval).await;
        }
    }
}

/// Let the next group collect.
async fn pause<E: Effects>(shard: &StorageShard<E>, interval: Duration) {
    let clock = shard.effects.clock();
    let until = clock.now() + interval;
    clock.nap_until(until).await;
    shard.dir.device.note_pause(until, clock.now());
    // Let the requests that arrived during the nap be read and appended first.
    yield_now().await;
    yield_now().await;
}

/// Have a log write to its segments what it has pending, unless it is in an entry of the journal under way: the end of that
/// queues it again. Tasks that are started in one turn hand their writes to the kernel as one batch.
#[inline]
pub(crate) fn start_commit<E: Effects>(shard: &Rc<StorageShard<E>>, log: Rc<Log<E>>) {
    if log.commit.begin_commit() {
        shard.spawn(commit(log));
    }
}

/// What a log needs next.
enum Step<E: Effects> {
    Open(Rc<LogSegment<E>>),
    /// The next round of syncs is far away.
    AwaitRound(Reservation),
    /// The shard has too many writes at the device.
    AwaitSlot,
    Write(Write<E>, Permit),
    /// Nothing to write, or a flush or a prewrite has to finish first.
    Nothing,
}

/// Why a segment is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Acknowledgements wait for it.
    Commit,
    /// The journal has the data already.
    Flush,
}

/// One write: whole pages of one segment.
struct Write<E: Effects> {
    segment: Rc<LogSegment<E>>,
    file: FileOf<E>,
    pages: Vec<ChunkSlice>,
    position: u64,
    end: u64,
}

/// Write what the log has pending, until nothing is, or little: then it may share an entry of the journal.
async fn commit<E: Effects>(log: Rc<Log<E>>) {
    let (mut slot, mut round) = (None, None);
    loop {
        let step = next_step(&log, slot.take(), round);
        let is_write = matches!(step, Step::Write(..));
        let done = match step {
            Step::Nothing => {
                finish_commit(&log);
                if let Some(error) = log.shard.dir_failure() {
                    // Another shard may have met it: whoever waits for this log has to hear of it, too.
                    log.notify_failed(&error);
                }
                return;
            }
            Step::Open(segment) => Box::pin(open_active(&log, &segment)).await,
            Step::AwaitRound(reserved) => {
                round = Some(reserved);
                Box::pin(log.shard.effects.clock().sleep_until(reserved.write_at)).await;
                continue;
            }
            Step::AwaitSlot => {
                slot = Some(Box::pin(log.shard.write_slot()).await);
                continue;
            }
            Step::Write(write, slot) => {
                let written = write_pages(&log, write, slot, Purpose::Commit, round.take()).await;
                log.commit.finish_write();
                written
            }
        };
        let Err(error) = done else {
            let is_paced = is_write && !log.shard.dir.device.commit_interval().is_zero();
            if log.durable_end() < log.log_end_offset() && (is_paced || journal::takes(&log)) {
                finish_commit(&log);
                log.queue_commit();
                return;
            }
            continue;
        };
        finish_commit(&log);
        // It may have been deleted meanwhile, and its files with it.
        if !log.is_closed() {
            stall_or_fail(&log, &error);
        }
        return;
    }
}

fn finish_commit<E: Effects>(log: &Log<E>) {
    log.commit.finish_commit();
    log.notify_idle();
}

/// Take an error of a write to a log that nobody has: it passes, and the same bytes are written again a little later, or it
/// fails the directory.
fn stall_or_fail<E: Effects>(log: &Rc<Log<E>>, error: &StorageError) {
    if !error.is_passing() {
        log.shard.fail(error);
        return;
    }
    if error.is_disk_full() {
        log.shard.note_disk_full();
    } else {
        tracing::warn!(partition = %log.tp, %error, "cannot write to the log; retrying");
        // Else only who has opened a file does that, and none can be opened.
        log.shard.close_surplus_files();
    }
    log.commit.stall();
    log.shard.stalled.borrow_mut().push(Rc::clone(log));
    log.progress.notify_all();
}

/// Have written to the segment what the journal has of it, in the background, unless a write is under way already: that
/// one's end is heard of.
pub(crate) fn start_flush<E: Effects>(log: &Rc<Log<E>>) {
    if log.commit.is_writing() || log.offline().is_some() {
        return;
    }
    let Some(write) = journaled_pages(log) else { return };
    if !log.commit.begin_flush() {
        return;
    }
    let log = Rc::clone(log);
    let shard = Rc::clone(&log.shard);
    shard.journal.note_flush(write.end - write.position);
    shard.spawn(async move {
        let slot = log.shard.write_slot().await;
        let written = match log.shard.dir_failure() {
            Some(error) => Err(error),
            None => write_pages(&log, write, slot, Purpose::Flush, None).await,
        };
        log.commit.finish_flush();
        match written {
            // What came meanwhile and was too much for the journal has waited.
            Ok(()) => log.queue_if_pending(),
            Err(_) if log.is_closed() => {}
            // Whoever has the log now tries it again.
            Err(error) if error.is_passing() && log.commit.turn() != Turn::Resting => {}
            Err(error) => stall_or_fail(&log, &error),
        }
        log.progress.notify_all();
    });
}

/// What the journal has and the first segment has not.
fn journaled_pages<E: Effects>(log: &Log<E>) -> Option<Write<E>> {
    let segment = log.state.borrow().first_dirty()?;
    let file = segment.writer.borrow().clone()?;
    let write = {
        let mut state = segment.state.borrow_mut();
        let (start, journaled) = (state.durable_size, state.journaled_size);
        let end = state.write_end(journaled)?;
        let pages = state.tail.pages(start, end);
        Write { segment: Rc::clone(&segment), file, pages, position: page_down(start), end }
    };
    Some(write)
}

fn next_step<E: Effects>(log: &Rc<Log<E>>, slot: Option<Permit>, round: Option<Reservation>) -> Step<E> {
    if log.offline().is_some() || log.commit.is_writing() {
        return Step::Nothing;
    }
    let Some(segment) = log.state.borrow().first_dirty() else { return Step::Nothing };
    let Some(file) = segment.writer.borrow().clone() else { return Step::Open(segment) };
    if journal::lacks_blocks_from(log).is_some() {
        start_prewrite(log, &segment);
        if segment.state.borrow().prewriting_from.is_some() {
            return Step::Nothing;
        }
    }
    let mut state = segment.state.borrow_mut();
    let Some(end) = state.write_end(u64::MAX) else { return Step::Nothing };
    if round.is_none()
        && slot.is_none()
        && log.shard.dir.device.lacks_bandwidth()
        && write_mode(log) == WriteMode::Durable
        && let Some(reserved) = log.shard.dir.device.reserve_sync_round(log.shard.effects.clock().now())
    {
        return Step::AwaitRound(reserved);
    }
    let Some(slot) = slot.or_else(|| log.shard.try_write_slot()) else { return Step::AwaitSlot };
    if !log.commit.begin_write() {
        return Step::Nothing;
    }
    let start = state.durable_size;
    let pages = state.tail.pages(start, end);
    drop(state);
    Step::Write(Write { segment, file, pages, position: page_down(start), end }, slot)
}

/// Open the segment's file, creating it if it is new. Its name becomes durable while it is written first.
async fn open_active<E: Effects>(log: &Rc<Log<E>>, segment: &Rc<LogSegment<E>>) -> Result<(), StorageError> {
    log.file_to_write(segment).await?;
    start_prewrite(log, segment);
    Ok(())
}

/// Create the segment's file if it is new; its directory entry is durable afterwards.
pub(crate) async fn create_file<E: Effects>(
    log: &Log<E>,
    segment: &Rc<LogSegment<E>>,
) -> Result<(), StorageError> {
    if segment.state.borrow().created {
        return Ok(());
    }
    log.file_to_write(segment).await?;
    name_durably(log, segment).await
}

/// Make the directory entry of the segment's file durable, if it is new.
async fn name_durably<E: Effects>(log: &Log<E>, segment: &LogSegment<E>) -> Result<(), StorageError> {
    if segment.state.borrow().created {
        return Ok(());
    }
    if !planted(Mutant::ForgetsName) {
        Box::pin(log.shard.sync_dir(&log.dir)).await?;
    }
    segment.state.borrow_mut().created = true;
    Ok(())
}

/// Whether a durable write is synced together with those of other logs.
fn syncs_in_round<E: Effects>(shard: &StorageShard<E>, purpose: Purpose) -> bool {
    let device = &shard.dir.device;
    let is_one_of_many =
        purpose == Purpose::Flush && shard.journal.is_crowded(device) && !device.has_spare_operations();
    (device.lacks_bandwidth() || is_one_of_many || (device.has_long_queue() && shard.journal.is_begun()))
        && !device.delay_max().is_zero()
}

fn write_mode<E: Effects>(log: &Log<E>) -> WriteMode {
    match log.config().commit_mode {
        // The journal goes on without what the segment has, so the segment must have it for good.
        CommitMode::Kafka if log.commit.half().is_none() => WriteMode::Buffered,
        _ => WriteMode::Durable,
    }
}

async fn write_pages<E: Effects>(
    log: &Rc<Log<E>>,
    write: Write<E>,
    slot: Permit,
    purpose: Purpose,
    round: Option<Reservation>,
) -> Result<(), StorageError> {
    let Write { segment, file, pages, position, end } = write;
    let bytes: u64 = pages.iter().map(|page| to_u64(page.write_len())).sum();
    let mode = write_mode(log);
    if mode == WriteMode::Buffered {
        log.mark_unsynced().await?;
    }
    let clock = log.shard.effects.clock();
    log.shard.stats.borrow_mut().writes_in_flight += 1;
    let mut started = clock.recently();
    let is_in_round = mode == WriteMode::Durable && syncs_in_round(&log.shard, purpose);
    let (mut written, named) = {
        let writing =
            pin!(file.write_at(pages, position, if is_in_round { WriteMode::Buffered } else { mode }));
        if segment.state.borrow().created {
            (writing.await, Ok(()))
        } else {
            // What is in a file without a name is lost: nothing counts as written before it has one.
            Box::pin(join(writing, name_durably(log, &segment))).await
        }
    };
    drop(slot);
    if is_in_round && written.is_ok() && !planted(Mutant::SkipsSyncRound) {
        let ended = clock.now();
        clock.sleep_until(log.shard.dir.device.join_sync_round([started, ended], round)).await;
        // That wait says nothing about the device.
        started = started + clock.now().since(ended);
        written = file.sync().await;
    }
    let ended = clock.recently();
    if purpose == Purpose::Commit {
        log.shard.note_commit_write(started, ended);
        if mode == WriteMode::Durable {
            journal::note_bypassed(&log.shard, bytes);
        }
    }
    {
        let mut stats = log.shard.stats.borrow_mut();
        stats.writes_in_flight -= 1;
        stats.bytes_written += bytes;
    }
    log.shard.note_written(bytes, ended.since(started));
    if !planted(Mutant::IgnoresWriteError) {
        written.map_err(|error| StorageError::io("write", &segment.path("log"), &error))?;
    }
    named?;
    match mode {
        WriteMode::Buffered => segment.state.borrow_mut().buffered_to = end,
        // The mode may have changed: what was written before must not be less durable than what is acknowledged now.
        WriteMode::Durable if log.state.borrow().has_buffered() => Box::pin(log.sync_buffered()).await?,
        WriteMode::Durable => {}
    }
    // Another shard may have seen a failure while this write was under way: then nothing is trusted any more.
    if let Some(error) = log.shard.dir_failure() {
        return Err(error);
    }
    let durable_end = note_written(log, &segment, end, bytes);
    start_prewrite(log, &segment);
    log.notify_durable(durable_end);
    Ok(())
}

fn note_written<E: Effects>(log: &Rc<Log<E>>, segment: &Rc<LogSegment<E>>, end: u64, bytes: u64) -> Offset {
    let mut state = log.state.borrow_mut();
    let mut changed = segment.state.borrow_mut();
    let acknowledged = end.saturating_sub(changed.acknowledged_size());
    state.written_end = changed.written(end);
    if planted(Mutant::AcknowledgesLogEnd) {
        state.written_end = state.log_end;
    }
    state.durable_end = state.durable_end.max(state.written_end);
    let durable_end = state.durable_end;
    if changed.durable_size >= changed.journaled_size {
        log.shard.journal.release(log);
    }
    let sealed = changed.durable_size == changed.size && !Rc::ptr_eq(segment, &state.active());
    drop(changed);
    log.shard.stats.borrow_mut().durable_lag_bytes -= acknowledged;
    state.note_write(bytes);
    drop(state);
    if sealed {
        log.start_maintenance();
    }
    durable_end
}
