//! Gives the active segment of a log its blocks before they are written. [`crate::segment::prewrite`] decides how many.

use std::ops::Range;
use std::rc::Rc;

use runtime::{Effects, File};

use crate::commit::journal;
use crate::log::Log;
use crate::segment::prewrite::{Growth, STEP_MIN, affordable_step};
use crate::segment::{FileOf, LogSegment, page_up};
use crate::{CommitMode, StorageError};

/// Prewrite in the background, where that pays. The log must have no commit write in flight. It is queued again at the end.
#[inline]
pub(super) fn start_prewrite<E: Effects>(log: &Rc<Log<E>>, segment: &Rc<LogSegment<E>>) {
    let shard = &log.shard;
    if !shard.options().prewrite || shard.disk_full.get().is_some() || shard.closing.get() {
        return;
    }
    // Each that waits for its turn keeps a file open.
    if shard.has_surplus_files() || !Rc::ptr_eq(segment, &log.active()) {
        return;
    }
    let lacking = if segment.state.borrow().has_blocks() { None } else { journal::lacks_blocks_from(log) };
    let Some(mut range) = next_range(log, segment, lacking.is_some()) else { return };
    let Some(file) = segment.writer.borrow().clone() else { return };
    let mut state = segment.state.borrow_mut();
    if let Some(from) = lacking {
        (range.start, state.prewritten) = (from, 0..from);
    }
    (state.prewriting_from, state.prewrite_began_ms) = (Some(range.start), shard.now_ms());
    drop(state);
    shard.spawn(prewrite(Rc::clone(log), Rc::clone(segment), file, range));
}

/// The step beyond the appended bytes that is due, if any. `is_awaited` means that the log needs blocks to use the journal.
#[inline]
fn next_range<E: Effects>(log: &Log<E>, segment: &LogSegment<E>, is_awaited: bool) -> Option<Range<u64>> {
    let (shard, state) = (&log.shard, segment.state.borrow());
    let end = page_up(state.size);
    let from = if is_awaited { end } else { end.max(state.physical_size) };
    let growth = Growth {
        writes: log.state.borrow().writes,
        average: log.state.borrow().write_bytes_average,
        bytes_per_s: log.append_rate.get().bytes_per_s().unwrap_or(0),
        last: state.prewrite_step,
        left: from - end,
        lasted_ms: shard.now_ms().saturating_sub(state.prewrite_began_ms),
    };
    let affordable = || {
        let spare = shard.spare_space() / shard.options().disk_sharers;
        affordable_step(spare, shard.written_logs() * shard.dir.device.shards())
    };
    // On a saturated device, even a log that is hardly used must not write on its own.
    let least =
        || (is_awaited && shard.dir.device.is_saturated() && affordable() > STEP_MIN).then_some(STEP_MIN);
    let step = growth.next_step(log.tp.partition.0, || needs_zeros(log)).or_else(least)?;
    let to = page_up(from + step.min(affordable())).min(page_up(log.config().segment_bytes));
    (state.prewriting_from.is_none() && from < to).then_some(from..to)
}

/// Overwriting zeros is faster, but that matters only to a log whose acknowledgements wait for its segment.
fn needs_zeros<E: Effects>(log: &Log<E>) -> bool {
    let is_journaled = log.shard.journal.is_begun() && log.config().commit_mode == CommitMode::Fsync;
    !is_journaled && !log.shard.dir.device.lacks_bandwidth()
}

async fn prewrite<E: Effects>(
    log: Rc<Log<E>>,
    segment: Rc<LogSegment<E>>,
    file: FileOf<E>,
    range: Range<u64>,
) {
    let (Range { start: from, end: to }, needs_zeros) = (range, needs_zeros(&log));
    let written = if needs_zeros { file.prewrite(from, to).await } else { file.reserve(from, to).await };
    {
        let mut state = segment.state.borrow_mut();
        state.prewriting_from = None;
        state.physical_size = state.physical_size.max(to);
        state.prewrite_step = to - from;
        state.has_prewrite_failed = written.is_err();
        if written.is_ok() {
            state.note_prewritten(from, to);
        }
    }
    match written.map_err(|error| StorageError::io("prewrite", &segment.path("log"), &error)) {
        Ok(()) if needs_zeros => {
            log.shard.stats.borrow_mut().bytes_prewritten += to - from;
            log.shard.note_zeros(to - from);
        }
        Err(error) if !error.is_disk_full() => log.shard.fail(&error),
        // On a full disk, the log's own writes may still fit.
        Ok(()) | Err(_) => {}
    }
    log.progress.notify_all();
    log.queue_if_pending();
}
