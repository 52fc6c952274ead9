//! Walking over the batches of a segment file, every checksum verified; and telling a torn write from
//! damage to data that was durable.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use model::{BatchError, Offset, RecordBatch};
use runtime::buffer::AlignedBuf;
use runtime::{Clock, Effects, File};

use crate::StorageError;
use crate::records::bits::correct_batch;
use crate::segment::tail::to_u64;
use crate::segment::{FileOf, TORN_WRITE_MAX, page_down, page_up};

/// Bytes per read; with the rest of a page it takes a mebibyte of memory.
const WINDOW: u64 = (1 << 20) - (4 << 10);

/// How often what is bad is read again although it was bad in another way before.
const DOUBTS_MAX: u32 = 8;

/// How long a read waits before it looks for memory again.
const MEMORY_PAUSE: Duration = Duration::from_millis(1);

/// Where a walk ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ScanEnd {
    /// The first byte behind the last good batch.
    pub(crate) position: u64,
    /// Why there is no good batch here; `None` at the end of the file.
    pub(crate) problem: Option<String>,
    /// There is one, whole and with the right checksum, but of an offset that cannot stand here, and no unfinished write
    /// can have left that: this batch or the one before is damaged.
    pub(crate) misplaced: bool,
    /// From here to the end of the file there are only zeros, behind a problem. `None` if that takes another read to know.
    pub(crate) zeros_from: Option<u64>,
    /// What was read of the page that `position` stands in, up to there.
    pub(crate) page: Vec<u8>,
}

impl ScanEnd {
    /// A walk that reached the end of the file.
    pub(crate) const fn of_file(position: u64) -> Self {
        Self { position, problem: None, misplaced: false, zeros_from: None, page: Vec::new() }
    }

    /// Whether nothing was written behind the last good batch, as far as that is known.
    pub(crate) fn only_zeros(&self) -> bool {
        self.zeros_from == Some(self.position)
    }

    /// Why the walk ended, in words.
    pub(crate) fn why(&self) -> String {
        self.problem.clone().unwrap_or_else(|| "the file ends".to_owned())
    }
}

/// A segment file being walked over. Nothing is written.
pub(crate) struct Scan<'a, E: Effects> {
    pub(crate) effects: &'a E,
    pub(crate) file: &'a FileOf<E>,
    pub(crate) path: &'a Path,
    /// Bytes of the file.
    pub(crate) length: u64,
    /// Whether reads wait for memory.
    patient: bool,
    /// Whether offsets may be missing, as they are behind compaction.
    gaps: bool,
    /// Up to where a checkpoint confirms the offsets of the file's last batch.
    known_end: Offset,
}

impl<'a, E: Effects> Scan<'a, E> {
    /// A scan of a segment whose offsets end at `known_end`. That exposes a damaged offset in its last batch.
    pub(crate) const fn new(
        effects: &'a E,
        file: &'a FileOf<E>,
        path: &'a Path,
        length: u64,
        known_end: Offset,
    ) -> Self {
        Self { effects, file, path, length, patient: false, gaps: true, known_end }
    }

    /// A scan whose reads wait for memory. Only for who holds none meanwhile: others may wait for that.
    pub(crate) const fn patient(effects: &'a E, file: &'a FileOf<E>, path: &'a Path, length: u64) -> Self {
        Self { effects, file, path, length, patient: true, gaps: true, known_end: Offset(i64::MAX) }
    }

    /// The same scan of a log whose offsets have no gaps, unless `gaps`.
    pub(crate) const fn with_gaps(mut self, gaps: bool) -> Self {
        self.gaps = gaps;
        self
    }

    /// The same scan of a segment that is known to reach `end`.
    pub(crate) const fn with_known_end(mut self, end: Offset) -> Self {
        self.known_end = end;
        self
    }

    /// Visit every good batch from `position` on, up to the first that is not good: cut off, bad checksum, not of
    /// message format 2, or with an offset that does not follow what came before (`next_offset`; if `position` is not 0,
    /// the first batch may be any at or behind that).
    pub(crate) async fn batches(
        &self,
        position: u64,
        next_offset: Offset,
        mut visit: impl FnMut(&RecordBatch<'_>),
    ) -> Result<ScanEnd, StorageError> {
        let (mut position, mut next_offset, mut window) = (position, next_offset, WINDOW);
        let base = next_offset;
        // An index has led to the first batch.
        let mut is_known = position > 0;
        let (mut end, mut doubts) = (ScanEnd::of_file(position), 0);
        while position < self.length {
            let page = page_down(position);
            let bytes = self.read(page, window + position - page).await?;
            let mut at = in_bytes(position - page);
            let (mut problem, mut misplaced) = (None, false);
            while problem.is_none() && at < bytes.len() {
                let rest = &bytes[at..];
                let is_last = |size| page + to_u64(at + size) + OFFSET_BYTES > self.length;
                match intact_batch(rest) {
                    Ok(batch) if follows(&batch, next_offset, self.gaps || is_known, base) => {
                        let end = (is_known || is_last(batch.size())).then_some(Offset(i64::MAX));
                        if let Err(error) = check_gap(&batch, next_offset, &rest[batch.size()..], end) {
                            (problem, misplaced) = (Some(error), true);
                            continue;
                        }
                        let following = rest[batch.size()..].first_chunk().map(|it| i64::from_be_bytes(*it));
                        let offsets = batch.base_offset()..batch.next_offset();
                        if !is_known
                            && following.is_none_or(|it| it < offsets.end.0)
                            && is_raised(offsets, next_offset, self.known_end)
                        {
                            (problem, misplaced) = (Some(BatchError::Inconsistent(MISPLACED)), true);
                            continue;
                        }
                        visit(&batch);
                        (next_offset, is_known) = (batch.next_offset(), false);
                        at += batch.size();
                    }
                    Ok(batch) => {
                        misplaced = batch.base_offset() > next_offset || !may_be_torn(page + to_u64(at));
                        problem = Some(BatchError::Inconsistent(MISPLACED));
                    }
                    Err(error) => problem = Some(error),
                }
            }
            position = page + to_u64(at);
            let last_page = bytes[in_bytes(page_down(position) - page)..at].to_vec();
            let before =
                std::mem::replace(&mut end, ScanEnd { page: last_page, ..ScanEnd::of_file(position) });
            window = WINDOW;
            match problem {
                None => {}
                // The window cut the batch off, not the file.
                Some(BatchError::Truncated { needed, .. }) if position + to_u64(needed) <= self.length => {
                    window = window.max(to_u64(needed));
                }
                Some(error) => {
                    (end.problem, end.misplaced) = (Some(error.to_string()), misplaced);
                    let written = without_zeros(&bytes[at..]);
                    let reaches_end = page + to_u64(bytes.len()) == self.length;
                    end.zeros_from = reaches_end.then_some(position + to_u64(written));
                    if written == 0 || end == before || doubts == DOUBTS_MAX {
                        return Ok(end);
                    }
                    // The disk may have read it wrong, and what comes of this may be for good.
                    doubts += 1;
                }
            }
        }
        Ok(end)
    }

    /// Whether only zeros follow from `position` on.
    pub(crate) async fn only_zeros(&self, position: u64) -> Result<bool, StorageError> {
        let mut position = position;
        while position < self.length {
            let bytes = self.read(position, WINDOW).await?;
            if without_zeros(&bytes) > 0 {
                return Ok(false);
            }
            position += to_u64(bytes.len());
        }
        Ok(true)
    }

    /// The position of a valid batch so far behind `bad`, where the batch of offset `expected` should start, that
    /// one unfinished write cannot have left both: then the bytes at `bad` were durable once.
    pub(crate) async fn proof_of_damage(
        &self,
        bad: u64,
        expected: Offset,
    ) -> Result<Option<u64>, StorageError> {
        let Some((found, end)) = self.batch_behind(bad + TORN_WRITE_MAX, expected).await? else {
            return Ok(None);
        };
        // Then it may have been written with a single large batch; see `TORN_WRITE_MAX`.
        let page_end = page_up(found + 1);
        let may_be_torn = end <= page_end && self.only_zeros(page_end).await?;
        Ok((!may_be_torn).then_some(found))
    }

    /// Whether the bad batch at `bad` has one wrong bit that no unfinished write explains. Its offset should be `expected`.
    pub(crate) async fn has_flipped_bit(&self, bad: u64, expected: Offset) -> Result<bool, StorageError> {
        let bytes = self.read(bad, WINDOW).await?;
        let Some(batch) = corrected(&bytes, expected, self.gaps) else { return Ok(false) };
        let Some(wrong) = batch.iter().zip(bytes.iter()).position(|(right, found)| right != found) else {
            return Ok(false);
        };
        // A sector that was not written reads as zeros. It may have had only one set bit of this batch.
        let is_unwritten = |at: usize| {
            let rest = in_bytes(SECTOR - (bad + to_u64(at)) % SECTOR);
            bytes[at..].iter().take(rest).all(|&byte| byte == 0)
        };
        let mut sectors =
            (in_bytes(bad.next_multiple_of(SECTOR) - bad)..batch.len()).step_by(in_bytes(SECTOR));
        let may_be_chance = batch.len() > CERTAIN_BYTES_MAX && sectors.any(is_unwritten);
        Ok(!is_unwritten(wrong) && !may_be_chance)
    }

    /// The first good batch at `position` or behind with an offset of at least `expected`: its start and its end.
    async fn batch_behind(
        &self,
        position: u64,
        expected: Offset,
    ) -> Result<Option<(u64, u64)>, StorageError> {
        let mut position = position;
        while position < self.length {
            let bytes = self.read(position, WINDOW).await?;
            // A header may start in one window and end in the next, so windows overlap by a header.
            let is_candidate =
                |&at: &usize| bytes.get(at + 16) == Some(&2) && plausible(&bytes[at..], expected);
            let candidates: Vec<u64> =
                (0..bytes.len()).filter(is_candidate).map(|at| position + to_u64(at)).collect();
            let read = to_u64(bytes.len());
            drop(bytes);
            for found in candidates {
                if let Some(end) = self.batch_end(found, expected).await? {
                    return Ok(Some((found, end)));
                }
            }
            let header = to_u64(RecordBatch::HEADER_SIZE);
            if read <= header || position + read >= self.length {
                break;
            }
            position += read - header;
        }
        Ok(None)
    }

    /// The end of the batch at `position`, if it is good and its offset at least `expected`.
    async fn batch_end(&self, position: u64, expected: Offset) -> Result<Option<u64>, StorageError> {
        let head = self.read(position, to_u64(RecordBatch::HEADER_SIZE)).await?;
        let Ok(size) = RecordBatch::peek_size(&head) else { return Ok(None) };
        drop(head);
        let end = position + to_u64(size);
        if end > self.length {
            return Ok(None);
        }
        let bytes = self.read(position, to_u64(size)).await?;
        Ok(good_batch(&bytes, expected).is_ok().then_some(end))
    }

    /// Up to `length` bytes at `position`, neither aligned.
    pub(crate) async fn read(&self, position: u64, length: u64) -> Result<Bytes, StorageError> {
        let end = position.saturating_add(length).min(self.length);
        let start = page_down(position);
        let aligned = usize::try_from(page_up(end) - start).map_err(|_| StorageError::OverBudget)?;
        let buffer = self.buffer(aligned).await?;
        let (read, buffer) = self.file.read_at(buffer, start, aligned).await;
        let read = read.map_err(|error| StorageError::io("read", self.path, &error))?;
        let skip = usize::try_from(position - start).unwrap_or(0);
        let wanted = usize::try_from(end - position).unwrap_or(0);
        if read < skip + wanted {
            let message = format!("{read} bytes read at {start}, {} expected", skip + wanted);
            let path = self.path.to_owned();
            return Err(StorageError::Corrupt { path, position, offset: Offset(-1), message });
        }
        Ok(buffer.into_bytes(skip..skip + wanted))
    }

    async fn buffer(&self, size: usize) -> Result<AlignedBuf, StorageError> {
        let pool = self.effects.buffers();
        loop {
            match pool.buffer(size) {
                Ok(buffer) => return Ok(buffer),
                // Others give back what they have, since none of them waits for more.
                Err(_) if self.patient && pool.can_fit(size) => {
                    let clock = self.effects.clock();
                    clock.sleep_until(clock.now() + MEMORY_PAUSE).await;
                }
                Err(_) => return Err(StorageError::OverBudget),
            }
        }
    }
}

/// The number of bytes up to the last one that is not zero. Logs are prewritten, so that most of what a start reads are zeros: whole
/// blocks are looked at without a branch for each byte.
fn without_zeros(bytes: &[u8]) -> usize {
    const BLOCK: usize = 256;
    let is_written = |block: &[u8]| block.iter().fold(0, |all, byte| all | byte) != 0;
    let Some(last) = bytes.chunks(BLOCK).rposition(is_written) else { return 0 };
    let block = &bytes[last * BLOCK..bytes.len().min((last + 1) * BLOCK)];
    last * BLOCK + block.iter().rposition(|&byte| byte != 0).map_or(0, |at| at + 1)
}

fn in_bytes(distance: u64) -> usize {
    usize::try_from(distance).expect("within what was read")
}

fn good_batch(bytes: &[u8], next_offset: Offset) -> Result<RecordBatch<'_>, BatchError> {
    let batch = RecordBatch::parse(bytes)?;
    if batch.base_offset() < next_offset || batch.last_offset_delta() < 0 {
        return Err(BatchError::Inconsistent(MISPLACED));
    }
    batch.verify_crc()?;
    Ok(batch)
}

/// The batch at the start of `bytes`, if changing one bit makes it intact and gives it the `expected` offset.
fn corrected(bytes: &[u8], expected: Offset, gaps: bool) -> Option<Vec<u8>> {
    let header = bytes.first_chunk::<{ RecordBatch::HEADER_SIZE }>()?;
    let (base, _) = RecordBatch::peek_offsets(header);
    if base != expected && !(gaps && base > expected) {
        let mut batch = intact_batch(bytes).ok()?.bytes().to_vec();
        batch[..8].copy_from_slice(&expected.0.to_be_bytes());
        return ((base.0 ^ expected.0).count_ones() == 1).then_some(batch);
    }
    let with_length = |length: u32| {
        let size = usize::try_from(length).ok()?.checked_add(RecordBatch::LOG_OVERHEAD)?;
        let mut batch = bytes.get(..size).filter(|_| size >= RecordBatch::HEADER_SIZE)?.to_vec();
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        Some(batch)
    };
    let length = u32::from_be_bytes([header[8], header[9], header[10], header[11]]);
    if let Some(mut batch) = with_length(length)
        && correct_batch(&mut batch)
    {
        return Some(batch);
    }
    (0..32).filter_map(|bit| with_length(length ^ (1_u32 << bit))).find(|batch| intact_batch(batch).is_ok())
}

/// A batch that is good but for its base offset, which lies outside the checksum.
fn intact_batch(bytes: &[u8]) -> Result<RecordBatch<'_>, BatchError> {
    let batch = RecordBatch::parse(bytes)?;
    batch.verify_crc()?;
    if batch.last_offset_delta() < 0 { Err(BatchError::Inconsistent(MISPLACED)) } else { Ok(batch) }
}

/// Whether a batch may stand where `expected` is due, in a segment from `base` on: that spans no more than an index can
/// express.
fn follows(batch: &RecordBatch<'_>, expected: Offset, gaps: bool, base: Offset) -> bool {
    let found = batch.base_offset();
    let within = found.0.checked_sub(base.0).is_some_and(|distance| distance <= i64::from(i32::MAX));
    found == expected || (gaps && found > expected && within)
}

/// Check a batch that begins behind the offset that is `due`: compaction has left a gap there, or its own offset is damaged, which
/// lies outside the checksum. Then what comes next begins before the batch ends. That is at the start of `behind`, or at `end` if
/// nothing follows in the segment.
///
/// # Errors
/// [`BatchError::Truncated`] if `behind` is too short to tell.
pub(crate) fn check_gap(
    batch: &RecordBatch<'_>,
    due: Offset,
    behind: &[u8],
    end: Option<Offset>,
) -> Result<(), BatchError> {
    if batch.base_offset() <= due {
        return Ok(());
    }
    let next = match (end, behind.first_chunk()) {
        (Some(end), _) => end.0,
        (None, Some(offset)) => i64::from_be_bytes(*offset),
        (None, None) => {
            let (size, available) = (batch.size(), batch.size() + behind.len());
            return Err(BatchError::Truncated { needed: size + size_of::<i64>(), available });
        }
    };
    // Lower ones are no offsets: what follows is not written yet, or not whole.
    let lowest = due.plus(i64::from(batch.last_offset_delta()) + 1);
    if (lowest.0..batch.next_offset().0).contains(&next) {
        return Err(BatchError::Inconsistent(MISPLACED));
    }
    Ok(())
}

/// Whether damage explains a gap before the last batch of a log better than compaction does, which never reaches that batch. The log is
/// known to reach `known_end`. At its `due` offset the batch would end just there, or differ by one bit.
pub(crate) fn is_raised(offsets: Range<Offset>, due: Offset, known_end: Offset) -> bool {
    let Range { start, end } = offsets;
    start > due
        && end > known_end
        && (due.plus(end.0 - start.0) == known_end || (start.0 ^ due.0).count_ones() == 1)
}

/// Whether a device's sector begins in what a batch at `position` has outside its checksum. If the sector before it was not
/// written, zeros stand for the first bytes of the offset, and the rest is good.
const fn may_be_torn(position: u64) -> bool {
    position % SECTOR + UNCHECKED > SECTOR
}

/// The smallest piece of a write that a device leaves whole.
const SECTOR: u64 = 512;

/// A torn batch of this size passes for one with a flipped bit once in 2^17 cases. A larger one does so too often, so a sector of
/// zeros in it counts as not written.
const CERTAIN_BYTES_MAX: usize = 4 << 10;

/// Bytes of a batch's offset.
const OFFSET_BYTES: u64 = 8;

/// Bytes of a batch's offset and length.
const UNCHECKED: u64 = 12;

const MISPLACED: &str = "the offset does not follow the one before";

/// A cheap look at what may be a header.
fn plausible(bytes: &[u8], expected: Offset) -> bool {
    let Some(base) = bytes.first_chunk::<8>() else { return false };
    let base = i64::from_be_bytes(*base);
    let near = base >= expected.0 && base - expected.0 <= i64::from(i32::MAX);
    near && RecordBatch::peek_size(bytes).is_ok_and(|size| size <= 128 << 20)
}
