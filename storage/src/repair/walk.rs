//! Reads a segment's file batch by batch, past every cache, and finds where it is intact again after damage.
//!
//! It never searches the bytes for something that looks like a batch, because a record's value may hold one. It continues only where a
//! length field, the offset index or another replica says that a batch starts.

use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use model::{BatchError, LeaderEpoch, RecordBatch};
use runtime::{Effects, File, IoClass, OpenOptions};

use crate::StorageError;
use crate::log::Log;
use crate::log::damage::{Boundary, is_damage};
use crate::segment::scan::{Scan, check_gap};
use crate::segment::tail::to_u64;
use crate::segment::{FileOf, LogSegment, PAGE};

/// Bytes of one read. With the rest of a page, it takes a buffer of 256 KiB.
pub(super) const WINDOW: u64 = (256 << 10) - PAGE;

/// A larger batch is loaded only after its checksum has been verified, because its length field may be the damage.
const UNVERIFIED_BYTES_MAX: u64 = 4 << 20;

const HEADER: usize = RecordBatch::HEADER_SIZE;
const LENGTH: Range<usize> = RecordBatch::LOG_OVERHEAD - 4..RecordBatch::LOG_OVERHEAD;
const CHECKSUM: Range<usize> = RecordBatch::CRC_START - 4..RecordBatch::CRC_START;

/// How many of a batch's last bytes show whether its end was erased.
const LAST_BYTES: usize = 8;

/// A position in a segment, and the file to read on from there.
pub(super) struct Walk<'a, E: Effects> {
    log: &'a Log<E>,
    segment: &'a Rc<LogSegment<E>>,
    path: PathBuf,
    /// With its length. `None` if it is missing.
    file: Option<(FileOf<E>, u64)>,
    /// The next batch.
    pub(super) place: Boundary,
    /// The end of what the file should have.
    pub(super) end: Boundary,
    /// The last error came from a check that an intact log can fail.
    pub(super) is_doubtful: bool,
    /// A copy of the last read and its position. A buffer of the pool must not be held while waiting for another.
    window: (u64, Bytes),
}

impl<'a, E: Effects> Walk<'a, E> {
    /// Start at the first batch. The file is opened by its name, so that a deleted one is noticed.
    pub(super) async fn open(
        log: &'a Log<E>,
        segment: &'a Rc<LogSegment<E>>,
        class: IoClass,
    ) -> Result<Self, StorageError> {
        let written_end = log.state.borrow().written_end.max(segment.base);
        let offset = if segment.is_durable() { segment.next_offset() } else { written_end };
        let end = Boundary { position: segment.state.borrow().durable_size, offset };
        let (path, had_names) = (segment.path("log"), segment.has_names());
        let file = match log.shard.open_direct(&path, OpenOptions::default()).await {
            Ok(file) => {
                let length = file.length().await.map_err(|error| StorageError::io("stat", &path, &error))?;
                Some((file.in_class(class), length))
            }
            Err(error) if is_damage(&error) => None,
            Err(error) => return Err(error),
        };
        if !had_names {
            return Err(StorageError::Replaced);
        }
        log.check_holds(segment)?;
        let place = Boundary { position: 0, offset: segment.base };
        Ok(Self { log, segment, path, file, place, end, is_doubtful: false, window: (0, Bytes::new()) })
    }

    pub(super) fn file_length(&self) -> u64 {
        self.file.as_ref().map_or(0, |(_, length)| *length)
    }

    /// Move to an intact batch at or before `position`, or to the start.
    pub(super) async fn seek(&mut self, position: u64) -> Result<(), StorageError> {
        self.place = Boundary { position: 0, offset: self.segment.base };
        if position > 0
            && let Some(place) = self.indexed_batch(position, false).await?
        {
            self.place = place;
        }
        Ok(())
    }

    /// The next batch, verified, or `None` at the end. After [`StorageError::Corrupt`], [`Walk::place`] is where the damage begins.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StorageError> {
        if let Ok(batch) = self.read_next().await {
            return Ok(batch);
        }
        // The disk may have misread it.
        self.window.1.clear();
        match self.read_next().await {
            Err(error) if is_damage(&error) => {
                self.log.check_holds(self.segment)?;
                Err(match error {
                    StorageError::Corrupt { message, .. } => self.damaged(&message),
                    error => self.damaged(&error),
                })
            }
            read => read,
        }
    }

    /// Whether [`Walk::next`] has its batch in memory.
    pub(super) fn has_buffered_batch(&self) -> bool {
        let rest = self.buffered(self.place.position, 0).map(|at| &self.window.1[at..]);
        rest.is_some_and(|rest| RecordBatch::parse(rest).is_ok())
    }

    /// The next known intact batch after the damage at [`Walk::place`], or the end. Intact batches may lie before it.
    pub(super) async fn after_damage(&mut self) -> Result<Boundary, StorageError> {
        let Boundary { position, offset } = self.place;
        if let Some(header) = intact(self.header(position).await)?
            && let Ok(size) = RecordBatch::peek_size(&header)
        {
            let (base, next) = RecordBatch::peek_offsets(&header);
            let offset = offset.plus(next.0.saturating_sub(base.0).clamp(1, i64::from(i32::MAX)));
            let place = Boundary { position: position + to_u64(size), offset };
            if self.continues_at(place, LeaderEpoch::NONE).await? {
                return Ok(place);
            }
        }
        let found = self.indexed_batch(position, true).await?;
        Ok(found.filter(|it| it.offset > offset && it.offset < self.end.offset).unwrap_or(self.end))
    }

    /// Whether an intact batch starts at `place` that can follow one of `epoch`. Any can follow [`LeaderEpoch::NONE`], even one whose own
    /// epoch is damaged.
    pub(super) async fn continues_at(
        &mut self,
        place: Boundary,
        epoch: LeaderEpoch,
    ) -> Result<bool, StorageError> {
        let header = intact(self.header(place.position).await)?;
        if header.is_none_or(|header| RecordBatch::peek_offsets(&header).0 != place.offset) {
            return Ok(false);
        }
        let bytes = intact(self.batch(place.position).await)?.unwrap_or_default();
        let follows = |it: RecordBatch<'_>| it.leader_epoch() >= epoch || it.record_count() == 0;
        Ok(RecordBatch::parse(&bytes).is_ok_and(|it| epoch == LeaderEpoch::NONE || follows(it)))
    }

    /// Whether a damaged copy of `batch` ends at `end`, with only padding after it. Damage that has erased later batches would have
    /// erased the last bytes of this one too.
    pub(super) async fn ends_with(&mut self, batch: &[u8], end: u64) -> Result<bool, StorageError> {
        let size = to_u64(batch.len());
        let Some(stored) = intact(self.bytes(end - size, size).await)? else { return Ok(false) };
        let is_same = [LENGTH, CHECKSUM].into_iter().any(|field| stored[field.clone()] == batch[field]);
        let used = batch.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if !is_same || is_zero(&stored[used.saturating_sub(LAST_BYTES)..used]) {
            return Ok(false);
        }
        let mut at = end;
        while at < self.file_length() {
            let length = WINDOW.min(self.file_length() - at);
            if !intact(self.bytes(at, length).await)?.is_some_and(|piece| is_zero(&piece)) {
                return Ok(false);
            }
            at += length;
        }
        Ok(true)
    }

    /// The nearest of some index entries before or after `position` that leads to its batch.
    async fn indexed_batch(
        &mut self,
        position: u64,
        is_after: bool,
    ) -> Result<Option<Boundary>, StorageError> {
        intact(self.log.load_indexes(self.segment).await)?;
        let entries = {
            let state = self.segment.state.borrow();
            state.indexes.as_ref().map(|it| it.offsets.sample(position, is_after)).unwrap_or_default()
        };
        for (last, position) in entries {
            let Some(header) = intact(self.header(position).await)? else { continue };
            let (offset, next) = RecordBatch::peek_offsets(&header);
            let place = Boundary { position, offset };
            if next == last.plus(1) && self.continues_at(place, LeaderEpoch::NONE).await? {
                return Ok(Some(place));
            }
        }
        Ok(None)
    }

    async fn read_next(&mut self) -> Result<Option<Bytes>, StorageError> {
        let Boundary { position, offset: due } = self.place;
        self.is_doubtful = false;
        if due >= self.end.offset {
            return Ok(None);
        }
        if position >= self.end.position {
            self.is_doubtful = self.log.has_gaps() && self.log.damage.may_be_of_kafka.get();
            let error = || self.damaged(&format!("the records up to offset {} are missing", self.end.offset));
            return if self.log.may_end_early(self.segment) { Ok(None) } else { Err(error()) };
        }
        let bytes = self.batch(position).await?;
        let batch = RecordBatch::parse(&bytes).map_err(|error| self.damaged(&error))?;
        let (base, after) = (batch.base_offset(), position + to_u64(bytes.len()));
        let is_within = (due..self.end.offset).contains(&base) && batch.next_offset() <= self.end.offset;
        if !is_within || batch.last_offset_delta() < 0 || (base > due && !self.log.has_gaps()) {
            return Err(self.damaged(&"the offset does not follow the one before"));
        }
        if base > due {
            let following = intact(self.header(after).await)?;
            let end = following.is_none().then_some(self.end.offset);
            let following = following.as_ref().map_or(&[][..], |header| &header[..]);
            check_gap(&batch, due, following, end).map_err(|error| self.damaged(&error))?;
        }
        if let Err(error) = self.log.check_epoch(&batch) {
            self.is_doubtful = true;
            return Err(self.damaged(&error));
        }
        self.place = Boundary { position: after, offset: batch.next_offset() };
        Ok(Some(bytes))
    }

    /// The batch at `position`, if its checksum is right.
    pub(super) async fn batch(&mut self, position: u64) -> Result<Bytes, StorageError> {
        let header = self.header(position).await?;
        let size = to_u64(RecordBatch::peek_size(&header).map_err(|error| self.damaged(&error))?);
        self.check_within(position, size)?;
        if size > UNVERIFIED_BYTES_MAX {
            let (mut at, mut sum) = (position + to_u64(RecordBatch::CRC_START), 0);
            while at < position + size {
                let piece = self.bytes(at, WINDOW.min(position + size - at)).await?;
                (at, sum) = (at + to_u64(piece.len()), crc32c::crc32c_append(sum, &piece));
            }
            if header[CHECKSUM] != sum.to_be_bytes() {
                return Err(self.damaged(&"the checksum does not match"));
            }
        }
        let bytes = self.bytes(position, size).await?;
        let verified = RecordBatch::parse(&bytes).and_then(|batch| batch.verify_crc());
        verified.map_err(|error: BatchError| self.damaged(&error))?;
        Ok(bytes)
    }

    async fn header(&mut self, position: u64) -> Result<[u8; HEADER], StorageError> {
        let bytes = self.bytes(position, to_u64(HEADER)).await?;
        Ok(*bytes.first_chunk().expect("that many bytes were read"))
    }

    /// Exactly these bytes of the file.
    pub(super) async fn bytes(&mut self, position: u64, length: u64) -> Result<Bytes, StorageError> {
        self.check_within(position, length)?;
        let wanted = usize::try_from(length).map_err(|_| StorageError::OverBudget)?;
        if self.buffered(position, wanted).is_none() {
            let Some((file, file_length)) = &self.file else {
                return Err(self.damaged(&"the file is missing"));
            };
            let scan =
                Scan::patient(&self.log.shard.effects, file, &self.path, self.end.position.min(*file_length));
            let mut window = self.buffered(position, 0).map_or(Vec::new(), |at| self.window.1[at..].to_vec());
            while window.len() < wanted {
                let piece = scan.read(position + to_u64(window.len()), WINDOW).await?;
                window.extend_from_slice(&piece);
            }
            self.window = (position, window.into());
        }
        let at = self.buffered(position, wanted).expect("it was just read");
        Ok(self.window.1.slice(at..at + wanted))
    }

    /// Where these bytes are in the window, if it has them.
    fn buffered(&self, position: u64, length: usize) -> Option<usize> {
        let at = usize::try_from(position.checked_sub(self.window.0)?).ok()?;
        (at + length <= self.window.1.len()).then_some(at)
    }

    fn check_within(&self, position: u64, length: u64) -> Result<(), StorageError> {
        match &self.file {
            None => Err(self.damaged(&"the file is missing")),
            Some((_, file_length)) if position + length > self.end.position.min(*file_length) => {
                Err(self.damaged(&"the file ends within the batch"))
            }
            Some(_) => Ok(()),
        }
    }

    fn damaged(&self, problem: &dyn std::fmt::Display) -> StorageError {
        let Boundary { position, offset } = self.place;
        StorageError::Corrupt { path: self.path.clone(), position, offset, message: problem.to_string() }
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// `None` in place of an error that shows damage.
pub(super) fn intact<T>(read: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match read {
        Err(error) if is_damage(&error) => Ok(None),
        read => read.map(Some),
    }
}
