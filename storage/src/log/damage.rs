//! The places of a log where a read or the scrubber has found damage. `repair` checks them again and restores them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::rc::{Rc, Weak};

use model::{BatchError, Offset, RecordBatch};
use runtime::Effects;

use crate::compaction::plan::reach;
use crate::dir::Checkpoint;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::segment::{LogSegment, parse_file_name};
use crate::{ReadError, StorageError};

/// Places that a log remembers. Others are found again after these have been repaired.
const SUSPECTS_MAX: usize = 256;

/// A read that fails as a whole reports where it began. The cause lies within this many bytes.
const READ_SPAN: u64 = 8 << 20;

/// What a log knows of its damage.
pub(crate) struct Damage<E: Effects> {
    /// By the base offset of their segment and their position in it.
    pub(crate) suspects: RefCell<BTreeMap<(Offset, u64), Suspect<E>>>,
    has_replicas: Cell<bool>,
    /// A stricter check has failed and no replica had anything better, so the log was written that way.
    pub(crate) is_lenient: Cell<bool>,
    /// Kafka may have compacted the log, so a segment may end before the next one begins.
    pub(crate) may_be_of_kafka: Cell<bool>,
    /// Where the log began before its first segment file went missing.
    pub(crate) lost_start: Cell<Option<Offset>>,
    /// Ranges and bytes restored since they were last taken.
    pub(crate) repaired: Cell<(u64, u64)>,
    /// A repair has closed the log, and kept its files.
    pub(crate) must_reopen: Cell<bool>,
    /// Where the last verification stopped.
    pub(crate) cursor: Cell<Option<Box<Cursor<E>>>>,
}

/// Bytes of a segment that may be damaged.
pub(crate) struct Suspect<E: Effects> {
    pub(crate) segment: Weak<LogSegment<E>>,
    pub(crate) end: u64,
    pub(crate) error: StorageError,
    /// Every other replica has responded, and none has these records.
    pub(crate) is_lost: bool,
}

/// The start of a batch in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Boundary {
    pub(crate) position: u64,
    pub(crate) offset: Offset,
}

/// A verification in the middle of a segment.
pub(crate) struct Cursor<E: Effects> {
    pub(crate) segment: Weak<LogSegment<E>>,
    pub(crate) place: Boundary,
    /// The indexes of the batches so far, if none was skipped.
    pub(crate) indexed: Option<LogSegment<E>>,
}

impl<E: Effects> Default for Damage<E> {
    fn default() -> Self {
        Self {
            suspects: RefCell::default(),
            has_replicas: Cell::new(false),
            is_lenient: Cell::new(false),
            may_be_of_kafka: Cell::new(true),
            lost_start: Cell::new(None),
            repaired: Cell::new((0, 0)),
            must_reopen: Cell::new(false),
            cursor: Cell::new(None),
        }
    }
}

impl<E: Effects> Log<E> {
    /// Say whether other brokers have replicas. If so, a read that finds damage fails with [`StorageError::Repairing`] until it is
    /// known that none of them has a copy. The first call also takes such a log offline if its first segment file is missing.
    pub fn set_has_replicas(&self, has_replicas: bool) {
        self.damage.has_replicas.set(has_replicas);
        if let Some(start) = self.damage.lost_start.take().filter(|_| has_replicas) {
            // The next start must notice it too.
            self.shard.dir.set_checkpoint(Checkpoint::LogStart, &self.tp, start);
            let mut state = self.state.borrow_mut();
            let path = self.dir.join(crate::segment::file_name(start, "log"));
            state.offline = Some(StorageError::Missing { path, below: state.segments[0].base });
        }
    }

    /// The offsets that were lost with the first segment file. Only the first call returns them, and only before
    /// [`Self::set_has_replicas`]. The log then stays online without them.
    pub fn take_lost_offsets(&self) -> Option<Range<Offset>> {
        let start = self.damage.lost_start.take()?;
        Some(start..self.state.borrow().segments[0].base)
    }

    /// Say whether Kafka may have written this log, which is assumed until this call. If not, a gap between two segments is damage
    /// even in a compacted log.
    pub fn set_may_be_of_kafka(&self, may_be_of_kafka: bool) {
        self.damage.may_be_of_kafka.set(may_be_of_kafka);
    }

    /// The first damage that has been found since the log was opened, and is still there.
    pub fn damage(&self) -> Option<StorageError> {
        let mut suspects = self.damage.suspects.borrow_mut();
        suspects.retain(|_, it| it.segment.upgrade().is_some_and(|segment| self.holds(&segment)));
        suspects.values().next().map(|it| it.error.clone())
    }

    /// The number of ranges and of bytes that were restored since the last call.
    pub fn take_repaired(&self) -> (u64, u64) {
        self.damage.repaired.take()
    }

    /// Whether a segment is still part of the log.
    pub(crate) fn holds(&self, segment: &Rc<LogSegment<E>>) -> bool {
        self.state.borrow().floor(segment.base).is_some_and(|(_, own)| Rc::ptr_eq(&own, segment))
    }

    /// Note the place of a failed read, and return the error for its reader.
    pub(crate) fn report_read(&self, error: ReadError) -> ReadError {
        match &error {
            ReadError::Corrupt(cause) | ReadError::Storage(cause) if self.report(cause) => {
                ReadError::Storage(StorageError::Repairing(Box::new(cause.clone())))
            }
            _ => error,
        }
    }

    /// Note the place of an error if it shows damage to a segment. Return whether another replica may have the records.
    pub(crate) fn report(&self, error: &StorageError) -> bool {
        let (path, bytes) = match error {
            StorageError::Corrupt { path, position, .. } => (path, *position..position + READ_SPAN),
            StorageError::Io { path, .. } if is_damage(error) => (path, 0..u64::MAX),
            _ => return false,
        };
        let segment = self.segment_at(path).filter(|_| self.offline().is_none());
        let Some(segment) = segment else { return false };
        self.suspect(&segment, bytes, error);
        let suspects = self.damage.suspects.borrow();
        let is_lost = suspects.range((segment.base, 0)..=(segment.base, u64::MAX)).any(|(_, it)| it.is_lost);
        self.damage.has_replicas.get() && !is_lost
    }

    /// Have these bytes checked and repaired.
    pub(crate) fn suspect(&self, segment: &Rc<LogSegment<E>>, bytes: Range<u64>, error: &StorageError) {
        if planted(Mutant::IgnoresDamage) {
            return;
        }
        {
            let mut suspects = self.damage.suspects.borrow_mut();
            let (key, segment) = ((segment.base, bytes.start), Rc::downgrade(segment));
            let is_known = suspects.get(&key).is_some_and(|it| it.segment.ptr_eq(&segment));
            if !is_known && suspects.len() < SUSPECTS_MAX {
                suspects
                    .insert(key, Suspect { segment, end: bytes.end, error: error.clone(), is_lost: false });
            }
        }
        self.subscribers.for_each(|subscriber| subscriber.damaged());
    }

    /// Whether damage at this position has been reported already.
    pub(crate) fn is_suspect(&self, segment: &LogSegment<E>, position: u64) -> bool {
        self.damage.suspects.borrow().contains_key(&(segment.base, position))
    }

    fn segment_at(&self, path: &Path) -> Option<Rc<LogSegment<E>>> {
        let base = parse_file_name(path.file_name()?.to_str()?, "log")?;
        self.state.borrow().floor(base).map(|(_, segment)| segment).filter(|segment| segment.base == base)
    }

    /// Two checks can fail on an intact log that Kafka wrote. They apply only where other replicas can settle the doubt.
    fn is_strict(&self) -> bool {
        self.damage.has_replicas.get() && !self.damage.is_lenient.get()
    }

    /// Check a batch's leader epoch, which lies outside its checksum, against the log's list of epochs.
    pub(crate) fn check_epoch(&self, batch: &RecordBatch<'_>) -> Result<(), BatchError> {
        if !self.is_strict() || planted(Mutant::TrustsBatchEpoch) {
            return Ok(());
        }
        let (epochs, own) = (&self.state.borrow().epochs, batch.leader_epoch());
        let is_wrong = if batch.record_count() == 0 {
            // It may have no epoch, or that of the batch before it. A later one would stop or mislead a follower.
            epochs.epoch_at(batch.last_offset()).is_some_and(|listed| own > listed)
        } else {
            epochs.epoch_of(batch.base_offset()..batch.next_offset()).is_some_and(|listed| own != listed)
        };
        if is_wrong {
            Err(BatchError::Inconsistent("the leader epoch is not the one of this offset"))
        } else {
            Ok(())
        }
    }

    /// Whether a segment's batches may end before the next segment begins. Only Kafka's compaction leaves such a gap; otherwise a
    /// file is missing or too short.
    pub(crate) fn may_end_early(&self, segment: &LogSegment<E>) -> bool {
        let next = segment.next_offset();
        let may_be_kafkas_gap = self.damage.may_be_of_kafka.get() && !self.is_strict();
        self.has_gaps() && (may_be_kafkas_gap || reach(segment.base, next) < next)
    }
}

/// Whether an error says that stored bytes are wrong, unreadable or gone.
pub(crate) fn is_damage(error: &StorageError) -> bool {
    match error {
        StorageError::Corrupt { .. } | StorageError::Io { action: "open", kind: ErrorKind::NotFound, .. } => {
            true
        }
        StorageError::Io { action: "read", .. } => !error.may_pass(),
        _ => false,
    }
}
