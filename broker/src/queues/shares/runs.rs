//! Describes record batches and stored windows as the runs that a store is fed with. Pure.

use std::io;

use bytes::Bytes;
use model::{Compression, RecordBatch};
use queue_types::{QueueHeaders, ShareFeed, ShareRun, WallTime};
use storage::AbortedTxn;

use super::unsigned;
use crate::queues::acquire::is_void;
use crate::queues::streams::read_record;

/// The most runs in one feed.
pub(super) const RUNS_MAX: usize = 2_048;
/// Records of more bytes are visited on a worker thread.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Split a read into its batches. Only a batch that lies in several pieces is copied.
pub(super) fn split_batches(pieces: &[Bytes]) -> Vec<Bytes> {
    let (mut found, mut partial) = (Vec::new(), Vec::new());
    let size_of = |bytes: &[u8]| RecordBatch::peek_size(bytes.get(..RecordBatch::HEADER_SIZE)?).ok();
    for mut piece in pieces.iter().cloned() {
        while !piece.is_empty() {
            if partial.is_empty()
                && let Some(size) = size_of(&piece).filter(|size| *size <= piece.len())
            {
                found.push(piece.split_to(size));
                continue;
            }
            let missing = size_of(&partial).unwrap_or(RecordBatch::HEADER_SIZE).saturating_sub(partial.len());
            if missing == 0 {
                return found;
            }
            partial.extend_from_slice(&piece.split_to(missing.min(piece.len())));
            if size_of(&partial) == Some(partial.len()) {
                found.push(std::mem::take(&mut partial).into());
            }
        }
    }
    found
}

pub(super) fn parsed(batches: &[Bytes]) -> impl Iterator<Item = RecordBatch<'_>> {
    batches.iter().map_while(|bytes| RecordBatch::parse(bytes).ok())
}

/// Whether visiting the records of these batches is quick enough for a shard.
pub(super) fn is_cheap(batches: &[Bytes]) -> bool {
    batches.iter().map(Bytes::len).sum::<usize>() <= INLINE_BYTES_MAX
        && parsed(batches).all(|batch| batch.compression() == Some(Compression::None))
}

/// The unfinished records of a stored window, which has a digit in base 36 for each of them.
pub(super) fn import(start: u64, window: &str) -> ShareFeed {
    let mut feed = ShareFeed { from: start, to: start, runs: Vec::new() };
    for same in window.as_bytes().chunk_by(u8::eq) {
        let (first, count) = (feed.to, saturated(same.len() as u64));
        let run = |deliveries| ShareRun { first, count, deliveries, ..ShareRun::default() };
        feed.runs.extend(char::from(same[0]).to_digit(36).map(run));
        feed.to += u64::from(count);
    }
    feed
}

/// The deliverable records from an offset on. Their headers apply if the current time is given.
pub(super) fn feed_of(
    batches: &[Bytes],
    from: u64,
    aborted: &[AbortedTxn],
    headers_at: Option<&WallTime>,
) -> ShareFeed {
    let mut feed = ShareFeed { from, to: from, runs: Vec::new() };
    for batch in parsed(batches) {
        let (base, end) = (unsigned(batch.base_offset()), unsigned(batch.next_offset()));
        if !is_void(&batch, aborted) && feed.to < end {
            let is_listed = needs_records(&batch, headers_at.is_some())
                && push_records(&mut feed, &batch, headers_at).is_ok();
            let first = base.max(feed.to);
            // This includes the rest of a malformed batch, which consumers report.
            if !is_listed && first < end {
                if feed.runs.len() == RUNS_MAX {
                    break;
                }
                let bytes = saturated((batch.size() as u64 * (end - first)).div_ceil(end - base));
                feed.runs.push(ShareRun {
                    first,
                    count: saturated(end - first),
                    bytes,
                    ..ShareRun::default()
                });
            }
        }
        feed.to = feed.to.max(end);
    }
    feed
}

/// End a feed after `records`, or with `whole_runs` at the end of that run, but never after more than `free_locks`.
pub(super) fn truncate(feed: &mut ShareFeed, (records, whole_runs): (u64, bool), free_locks: u64) {
    let (limit, mut kept) = (if whole_runs { free_locks } else { free_locks.min(records) }, 0);
    feed.runs.retain_mut(|run| {
        let count = if kept < records { u64::from(run.count).min(limit - kept) } else { 0 };
        if count < run.count.into() {
            feed.to = feed.to.min(run.first + count);
            run.bytes = saturated((u64::from(run.bytes) * count).div_ceil(run.count.into()));
            run.count = saturated(count);
        }
        kept += count;
        count > 0
    });
}

/// Whether the batch header is not enough: headers apply, or compaction has left gaps.
pub(super) fn needs_records(batch: &RecordBatch<'_>, has_headers: bool) -> bool {
    has_headers || (1..=batch.last_offset_delta()).contains(&batch.record_count())
}

/// Add the records of a batch. Fails if the feed is full or a record is malformed.
fn push_records(
    feed: &mut ShareFeed,
    batch: &RecordBatch<'_>,
    headers_at: Option<&WallTime>,
) -> io::Result<()> {
    let bytes = saturated(batch.size() as u64).div_ceil(batch.record_count().unsigned_abs().max(1));
    let (base, earlier) = (batch.base_offset(), feed.runs.len());
    storage::each_record(batch, |raw| {
        let first = unsigned(base.plus(raw.offset_delta.into()));
        if first < feed.to {
            return Ok(());
        }
        let mut run = ShareRun { first, count: 1, bytes, ..ShareRun::default() };
        if let Some(now) = headers_at {
            let (record, headers) = read_record(batch, &raw)?;
            let headers = QueueHeaders::of_stored_record(headers);
            (run.delay_ms, run.ttl_ms) =
                remaining_ms(&headers, record.unix_ms, now.for_timestamp(record.unix_ms));
            run.priority = headers.priority.unwrap_or(0);
        }
        let (kind, is_full) =
            (|it: &ShareRun| (it.delay_ms, it.ttl_ms, it.priority), feed.runs.len() == RUNS_MAX);
        match feed.runs[earlier..].last_mut() {
            Some(last) if feed.to == first && kind(last) == kind(&run) => {
                (last.count, last.bytes) = (last.count + 1, last.bytes.saturating_add(bytes));
            }
            _ if is_full => return Err(io::ErrorKind::QuotaExceeded.into()),
            _ => feed.runs.push(run),
        }
        feed.to = first + 1;
        Ok(())
    })
}

/// What is left at `unix_ms` of a record's delay, and of its TTL after that. A record without a timestamp counts as new.
pub(super) fn remaining_ms(headers: &QueueHeaders, timestamp: i64, unix_ms: i64) -> (u64, Option<u64>) {
    let timestamp = if timestamp < 0 { unix_ms } else { timestamp };
    let due = headers.due_unix_ms(timestamp).map_or(timestamp, |due| due.max(timestamp));
    let age_ms = unix_ms.saturating_sub(due).max(0).cast_unsigned();
    let delay_ms = headers.remaining_delay_ms(timestamp, unix_ms).min(QueueHeaders::DELAY_MS_MAX);
    (delay_ms, headers.ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(age_ms)))
}

pub(super) fn saturated(number: u64) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
