//! Keeps a log's committed records readable as they are, while a backup copies them. Only a disk that is short of space overrides that.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use model::Offset;
use runtime::Effects;

use crate::log::Log;
use crate::{ReadError, ReadLimits, StorageError, TombstoneHold};

/// A log's side of its newest pin.
pub(crate) type Pinned = RefCell<Weak<PinState>>;

pub(crate) struct PinState {
    /// No segment with this offset or a later one is deleted.
    pub(crate) needed: Cell<Offset>,
    /// The last stable offset when the pin was taken. No record is dropped because of one from here on.
    pub(crate) stable: Offset,
    pub(crate) is_broken: Cell<bool>,
    pub(crate) has_delayed_retention: Cell<bool>,
}

/// See [`Log::pin`].
#[must_use]
pub struct LogPin<E: Effects> {
    log: Rc<Log<E>>,
    state: Rc<PinState>,
    cuts: u64,
    _tombstones: TombstoneHold,
}

impl<E: Effects> Log<E> {
    /// Until the result is dropped, any prefix that ends at or after the present high watermark can be copied as a log of its own.
    /// This breaks an earlier pin.
    pub fn pin(self: &Rc<Self>) -> LogPin<E> {
        let state = Rc::new(PinState {
            needed: Cell::new(self.log_start_offset()),
            stable: self.last_stable_offset(),
            is_broken: Cell::new(false),
            has_delayed_retention: Cell::new(false),
        });
        self.pinned.replace(Rc::downgrade(&state)).upgrade().inspect(|earlier| earlier.is_broken.set(true));
        LogPin { log: Rc::clone(self), state, cuts: self.cuts.count(), _tombstones: self.hold_tombstones() }
    }

    pub(crate) fn pin_state(&self) -> Option<Rc<PinState>> {
        self.pinned.borrow().upgrade().filter(|it| !it.is_broken.get())
    }
}

impl<E: Effects> LogPin<E> {
    /// The pinned log.
    pub const fn log(&self) -> &Rc<Log<E>> {
        &self.log
    }

    /// Let retention delete the segments before `offset`.
    pub fn release_before(&self, offset: Offset) {
        self.state.needed.update(|needed| needed.max(offset));
    }

    /// As [`Log::read_bytes`], but also below a log start that has moved since.
    ///
    /// # Errors
    /// The read has failed, or the records are no longer as they were.
    pub async fn read(&self, from: Offset, limits: ReadLimits) -> Result<Bytes, ReadError> {
        let read = self.log.read_segments(from, limits).await;
        if self.state.is_broken.get() || from < self.log.state.borrow().segments[0].base {
            let cause =
                io::Error::other("its records were removed during the backup, or the disk is short of space");
            return Err(ReadError::Storage(StorageError::io("copy", &self.log.dir, &cause)));
        }
        self.log.check_uncut(self.cuts, read)
    }
}

impl<E: Effects> Drop for LogPin<E> {
    fn drop(&mut self) {
        if self.state.has_delayed_retention.get() {
            self.log.shard.retention_due.add(&self.log.tp);
        }
    }
}
