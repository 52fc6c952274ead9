//! Reads a log piece by piece for a cleaning, and computes on the pieces at the speed that `compaction::pace` allows.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use model::{Offset, RecordBatch};
use runtime::{Clock, Effects, File, IoClass};

use crate::StorageError;
use crate::compaction::Damage;
use crate::compaction::pace::{Pace, Piece};
use crate::log::Log;
use crate::segment::LogSegment;
use crate::segment::scan::{Scan, check_gap};
use crate::segment::tail::to_u64;

/// How often a pause looks whether the shard closes.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

impl<E: Effects> Log<E> {
    /// A close waits for a cleaning, which must not go on for long.
    pub(super) fn check_open(&self) -> Result<(), StorageError> {
        if self.shard.closing.get() || self.is_closed() { Err(StorageError::Closed) } else { Ok(()) }
    }

    /// The next whole batches of a segment from `place` on, a position and the offset due there, and the place behind them.
    pub(super) async fn next_batches(
        &self,
        segment: &Rc<LogSegment<E>>,
        place: (u64, Offset),
        pace: &mut Pace,
    ) -> Result<Option<(Bytes, (u64, Offset))>, StorageError> {
        let (position, _) = place;
        self.check_open()?;
        if position >= segment.size() {
            return Ok(None);
        }
        let read = self.read_batches(segment, place, pace).await;
        self.unless_gone(segment, read).map(Some)
    }

    async fn read_batches(
        &self,
        segment: &Rc<LogSegment<E>>,
        (position, due): (u64, Offset),
        pace: &mut Pace,
    ) -> Result<(Bytes, (u64, Offset)), StorageError> {
        let (path, file) =
            (segment.path("log"), self.file_to_read(segment).await?.in_class(IoClass::Compaction));
        let scan = Scan::patient(&self.shard.effects, &file, &path, segment.size());
        let mut window = pace.window();
        loop {
            let bytes = scan.read(position, window).await?;
            let (mut length, mut next) = (0, due);
            let problem = loop {
                // What is wrong about an offset would be copied, and decide about the records of others.
                let checked = RecordBatch::parse(&bytes[length..]).and_then(|batch| {
                    let end = length + batch.size();
                    let is_last = position + to_u64(end) == segment.size();
                    check_gap(&batch, next, &bytes[end..], is_last.then(|| segment.next_offset()))?;
                    self.check_epoch(&batch)?;
                    Ok((end, batch.next_offset()))
                });
                match checked {
                    Ok(checked) => (length, next) = checked,
                    Err(error) => break error,
                }
            };
            pace.note_unused(to_u64(bytes.len() - length));
            if length > 0 {
                self.shard.stats.borrow_mut().cleaner_read_bytes += to_u64(length);
                return Ok((bytes.slice(..length), (position + to_u64(length), next)));
            }
            match problem {
                // The window cut the batch off, not the file.
                model::BatchError::Truncated { needed, .. }
                    if position + to_u64(needed) <= segment.size() && window < to_u64(needed) =>
                {
                    window = to_u64(needed);
                }
                error => {
                    let damage = Damage { at: 0, offset: due, problem: error.to_string() };
                    return Err(damaged(segment, position, damage));
                }
            }
        }
    }

    /// Compute on another thread, then wait until the next piece may be read.
    pub(super) async fn aside<T: Send + 'static>(
        &self,
        pace: &mut Pace,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StorageError> {
        self.aside_while(pace, bytes, work, async |_| ()).await.map(|(done, ())| done)
    }

    /// Like [`Self::aside`], with something to do on this thread during the computation.
    pub(super) async fn aside_while<T: Send + 'static, U>(
        &self,
        pace: &mut Pace,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
        meanwhile: impl AsyncFnOnce(&mut Pace) -> U,
    ) -> Result<(T, U), StorageError> {
        let (shard, clock) = (&self.shard, self.shard.effects.clock());
        let started = clock.now();
        let computing =
            async { (shard.effects.compute_in_background(work).await, clock.now().since(started)) };
        let ((done, computed), other) = join(computing, meanwhile(pace)).await;
        let done = done.map_err(|error| StorageError::io("compact", &self.dir, &error))?;
        let (now, appended) = (clock.now(), shard.stats.borrow().bytes_appended);
        let piece = Piece { bytes: to_u64(bytes), computed, is_disk_busy: shard.is_disk_busy() };
        let limit = shard.options().cleaner.io_bytes_per_s / shard.dir.cleanings.count().max(1);
        let end = pace.finish_piece(piece, now, appended, limit);
        while clock.now() < end && !shard.closing.get() {
            clock.sleep_until(end.min(clock.now() + LOOK_PAUSE)).await;
        }
        Ok((done, other))
    }
}

pub(super) fn damaged<E: Effects>(segment: &LogSegment<E>, position: u64, damage: Damage) -> StorageError {
    let Damage { at, offset, problem } = damage;
    let (path, position) = (segment.path("log"), position + to_u64(at));
    StorageError::Corrupt { path, position, offset, message: problem }
}
