//! Uploads the logs that a shard leads into shared packs.

use std::ops::Range;

use bytes::Bytes;
use model::Offset;
use runtime::{Clock, Effects, Monotonic};
use storage::{LogPin, ReadError, ReadLimits, StorageError};

use super::catalog::{Copied, Piece, Report, Seam};
use super::frames::{encode, pack_key};
use super::plan::{Extent, Order, PACK_PARTS, append};
use crate::format::{Place, epoch_at};
use crate::mutant::{Mutant, planted};
use crate::names::Name;
use crate::writer::Writer;
use crate::{Error, Remote, Result};

/// A larger frame is built on a worker thread.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// A log as of an instant.
pub struct Source<E: Effects> {
    order: Order,
    pin: LogPin<E>,
    offsets: Range<Offset>,
    is_swept: bool,
}

impl<E: Effects> Source<E> {
    /// `offsets` must be committed. A log that `is_swept` is a queue store's, which needs none of the records that it drops.
    pub fn new(order: Order, pin: LogPin<E>, offsets: Range<Offset>, is_swept: bool) -> Self {
        let start = offsets.start.max(order.floor);
        let mut source = Self { order, pin, offsets: start..offsets.end.max(start), is_swept };
        source.order.copy = source.order.copy.take().filter(|copy| source.continues(copy));
        if let Some(copy) = &source.order.copy {
            // Each replica applies retention by itself, so an earlier leader may have had a later start.
            source.offsets.start = start.max(copy.offsets.start);
        }
        if !source.pin.log().has_gaps() {
            source.pin.release_before(source.ranges().first().map_or(source.offsets.end, |it| it.start));
        }
        source
    }

    /// Whether the copy is a prefix of this log, and not much larger.
    fn continues(&self, copy: &Extent) -> bool {
        let (log, last) = (self.pin.log(), copy.offsets.end.plus(-1));
        let is_bloated = (self.is_swept || log.has_gaps()) && copy.bytes / 2 > log.size_bytes();
        let has_diverged = last >= log.log_start_offset() && epoch_at(&log.epochs(), last) != copy.seam.epoch;
        (self.offsets.start..=self.offsets.end).contains(&copy.offsets.end) && !has_diverged && !is_bloated
    }

    fn ranges(&self) -> Vec<Range<Offset>> {
        let (mut ranges, Range { start, end }) = (Vec::new(), self.offsets.clone());
        let (rewritten, copied_end) =
            self.order.copy.as_ref().map_or((&[][..], start), |it| (&it.rewritten, it.offsets.end));
        rewritten
            .iter()
            .filter(|it| it.end > start)
            .for_each(|it| append(&mut ranges, it.start.max(start)..it.end));
        append(&mut ranges, copied_end..end);
        ranges
    }

    /// Whether compaction has kept all tombstones and markers that it first met after `settled_ms`, and will for a while.
    fn has_tombstones_since(&self, settled_ms: i64, now_ms: i64) -> bool {
        let kept_ms = self.pin.log().config().compaction.delete_retention_ms;
        self.is_swept || now_ms.abs_diff(settled_ms) < kept_ms / 2 || planted(Mutant::MissesTombstones)
    }
}

/// The packs of one shard and attempt.
struct Packer<'a, E: Effects> {
    remote: &'a Remote<E>,
    number: u64,
    deadline: Monotonic,
    /// The name and the size so far.
    open: Option<(Name, u64, Writer<'a, E>)>,
    stored: Vec<(Name, u64)>,
}

impl<E: Effects> Remote<E> {
    /// Upload what the copies of these logs lack, for the point with this number. After `deadline`, only what cannot be resumed continues.
    pub async fn copy_logs(&self, number: u64, sources: Vec<Source<E>>, deadline: Monotonic) -> Report {
        let mut packer = Packer { remote: self, number, deadline, open: None, stored: Vec::new() };
        let (mut report, mut outcome, mut uploads) = (Report::default(), Ok(()), Vec::new());
        let began_ms = self.effects.clock().unix_ms();
        // This ends the pins of idle logs before any upload.
        let (idle, busy): (Vec<_>, Vec<_>) = sources.into_iter().partition(|it| it.ranges().is_empty());
        for mut source in idle.into_iter().chain(busy) {
            let mut copied = packer.begin(&source);
            match Box::pin(packer.copy(&mut source, &mut copied)).await {
                Err(Error::Log(error)) => report.unavailable.push((copied.log, error.to_string())),
                other => outcome = other,
            }
            uploads.push((copied, source.order.copy.map(|it| it.offsets.end), source.pin.log().epochs()));
            if outcome.is_err() {
                break;
            }
            runtime::yield_now().await;
        }
        if outcome.is_ok() {
            outcome = packer.close().await;
        }
        let is_stored =
            |it: &&Piece| it.place.length == 0 || packer.stored.iter().any(|pack| pack.0 == it.place.name);
        for (mut copied, copied_end, epochs) in uploads {
            let count = copied.pieces.iter().take_while(is_stored).count();
            copied.is_complete &= count == copied.pieces.len();
            copied.pieces.truncate(count);
            if let Some(end) =
                copied.pieces.last().map(|it| it.offsets.end).filter(|end| Some(*end) > copied_end)
            {
                copied.seam.epoch = epoch_at(&epochs, end.plus(-1));
            }
            if copied.is_complete {
                copied.seam.settled_ms = began_ms;
            }
            report.copied.extend((copied.is_complete || count > 0).then_some(copied));
        }
        Report { packs: packer.stored, failure: outcome.err().map(|it| it.to_string()), ..report }
    }
}

impl<E: Effects> Packer<'_, E> {
    fn begin(&self, source: &Source<E>) -> Copied {
        let now_ms = self.remote.effects.clock().unix_ms();
        Copied {
            log: source.order.log,
            start: source.offsets.start,
            pieces: Vec::new(),
            is_fresh: source.order.copy.is_none(),
            is_complete: false,
            lineage: source.order.lineage,
            seam: source
                .order
                .copy
                .as_ref()
                .map_or(Seam { settled_ms: now_ms, ..Seam::default() }, |it| it.seam),
        }
    }

    async fn copy(&mut self, source: &mut Source<E>, copied: &mut Copied) -> Result<()> {
        while !self.copy_ranges(source, copied).await? {
            source.order.copy = None;
            *copied = self.begin(source);
        }
        Ok(())
    }

    /// Returns false if the copy cannot be extended, because it may have a record whose tombstone or marker the log has dropped.
    async fn copy_ranges(&mut self, source: &Source<E>, copied: &mut Copied) -> Result<bool> {
        let clock = self.remote.effects.clock();
        let copied_end = source.order.copy.as_ref().map_or(source.offsets.start, |it| it.offsets.end);
        let has_tombstones = source.has_tombstones_since(copied.seam.settled_ms, clock.unix_ms());
        let mut is_resumable = has_tombstones || !source.pin.log().has_gaps();
        for range in source.ranges() {
            let mut next = range.start;
            while next < range.end {
                if next >= copied_end && is_resumable && clock.now() >= self.deadline {
                    return Ok(true);
                }
                let (batches, end, is_dense) = self.read(source, next..range.end).await?;
                let is_safe = source.is_swept || (next >= copied_end && has_tombstones);
                if !is_dense && !is_safe && !copied.is_fresh {
                    return Ok(false);
                }
                is_resumable &= is_dense || has_tombstones;
                let piece = Piece { offsets: next..end, place: self.write(batches).await? };
                add(&mut copied.pieces, piece);
                next = end;
            }
        }
        copied.is_complete = true;
        Ok(true)
    }

    /// The first batches of a range, the offset after them, and whether they have a record for each offset.
    async fn read(&self, source: &Source<E>, range: Range<Offset>) -> Result<(Bytes, Offset, bool)> {
        let limits =
            ReadLimits { max_bytes: self.remote.layout.block_bytes, min_one: true, up_to: range.end };
        let read = source.pin.read(range.start, limits).await?;
        let (mut end, mut is_dense) = (range.start, true);
        for batch in model::batches(&read).map_while(std::result::Result::ok) {
            is_dense &= batch.base_offset() <= end && batch.record_count() > batch.last_offset_delta();
            end = batch.next_offset();
        }
        if end > range.start {
            return Ok((read, end, is_dense));
        }
        // The range ends inside a gap, which is a batch without records or no batch at all.
        let beyond = source
            .pin
            .read(range.start, ReadLimits { max_bytes: 1, up_to: Offset(i64::MAX), ..limits })
            .await?;
        let is_gap = match model::RecordBatch::parse(&beyond) {
            Ok(batch) => batch.record_count() == 0 || batch.base_offset() >= range.end,
            Err(_) => source.pin.log().has_gaps(),
        };
        if is_gap {
            Ok((Bytes::new(), range.end, false))
        } else {
            Err(ReadError::Storage(StorageError::Replaced).into())
        }
    }

    /// Add a frame with those of the batches that have records.
    async fn write(&mut self, batches: Bytes) -> Result<Place> {
        if with_records(&batches).next().is_none() {
            return Ok(Place::default());
        }
        let (remote, is_small) = (self.remote, batches.len() <= INLINE_BYTES_MAX);
        let (name, position, writer) = self.open.get_or_insert_with(|| {
            let name = remote.new_name(self.number);
            (name, 0, Writer::new(remote, pack_key(name)))
        });
        let mut place = Place { name: *name, position: *position, length: 0 };
        let build =
            move || encode(place.name, place.position, Vec::from_iter(with_records(&batches)).into_iter());
        let frame = if is_small { build() } else { remote.compute(build).await? };
        place.length = frame.len() as u64;
        remote.traffic.uploads.admit(remote.effects.clock(), place.length).await;
        remote.unless_stalled(writer.write(frame)).await?;
        *position += place.length;
        if *position >= PACK_PARTS * remote.layout.part_bytes as u64 {
            self.close().await?;
        }
        Ok(place)
    }

    async fn close(&mut self) -> Result<()> {
        if let Some((name, bytes, writer)) = self.open.take() {
            self.remote.unless_stalled(writer.finish()).await?;
            self.stored.push((name, bytes));
        }
        Ok(())
    }
}

fn with_records(batches: &[u8]) -> impl Iterator<Item = &[u8]> {
    model::batches(batches)
        .map_while(std::result::Result::ok)
        .filter(|it| it.record_count() > 0)
        .map(|it| it.bytes())
}

/// Add a frame as a piece, or extend the last piece with it.
fn add(pieces: &mut Vec<Piece>, next: Piece) {
    match pieces.last_mut().filter(|last| last.offsets.end == next.offsets.start) {
        Some(last) if last.place.length == 0 => {
            (last.offsets.end, last.place) = (next.offsets.end, next.place)
        }
        Some(last) if next.place.length == 0 || last.place.name == next.place.name => {
            (last.offsets.end, last.place.length) = (next.offsets.end, last.place.length + next.place.length);
        }
        _ => pieces.push(next),
    }
}
