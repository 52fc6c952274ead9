//! Where the logs that a shard leads end at the instant of a recovery point.
//!
//! The shard knows only a window that contains the instant. Records that are appended before the window are in the point. Later ones are
//! not, and are held until the window ends, so that nothing in the point can depend on them. Appends note the end themselves, so a late
//! timer only prolongs a hold.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use model::{LeaderEpoch, Offset};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects};
use storage::LogPin;
use tiering::backup::Window;

use super::{Partition, ReplicaManager};
use crate::mutant::backup::{Mutant, planted};

/// A leader's part in one attempt. A change of its role removes it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    attempt: u64,
    window: Window,
    start: Offset,
    /// Set by the first append in or after the window.
    end: Option<Offset>,
}

impl Mark {
    pub(super) const fn is_open(&self) -> bool {
        self.end.is_none()
    }
}

impl<E: Effects> Partition<E> {
    /// Note the end of the log before an append, if the window has begun. Returns whether the append must be held.
    #[cold]
    pub(super) fn close_mark(&self, mark: Mark) -> bool {
        let now = self.effects.clock().now();
        if now < mark.window.from() {
            return false;
        }
        self.mark.set(Some(Mark { end: Some(self.look_at_replica(|it| it.log_end())), ..mark }));
        now < mark.window.until() && !planted(Mutant::HoldsNothing)
    }

    pub(super) fn mark_start(&self, start: Offset) {
        if let Some(mark) = self.mark.get().filter(|it| self.effects.clock().now() < it.window.from()) {
            self.mark.set(Some(Mark { start, ..mark }));
        }
    }

    /// The committed offsets as of an attempt's instant, which must have passed. An error is a clause.
    pub(crate) fn marked_offsets(&self, attempt: u64, epoch: LeaderEpoch) -> Result<Range<Offset>, String> {
        let mark = self.mark.get().filter(|it| it.attempt == attempt && self.check_leads(epoch).is_ok());
        let mark = mark.ok_or("its leader has changed")?;
        self.check_end_known().map_err(|error| error.to_string())?;
        let committed = self.known_high_watermark().ok_or("its new leader has too few replicas in sync")?;
        let end = mark.end.filter(|_| !planted(Mutant::CopiesAtOwnTime));
        Ok(mark.start..end.map_or(committed, |end| end.min(committed)))
    }
}

impl<E: Effects> ReplicaManager<E> {
    /// Prepare the leaders for an instant, and pin their logs. `None` if that was not done before the window.
    pub(crate) async fn mark_leaders(
        self: &Rc<Self>,
        attempt: u64,
        window: Window,
    ) -> Option<BTreeMap<PartitionKey, LogPin<E>>> {
        let (clock, mut pins) = (self.effects.clock(), BTreeMap::new());
        self.effects.spawn(Rc::clone(self).release_after(window));
        let is_in_time = || clock.now() < window.from() || planted(Mutant::MarksLate);
        let mark = |partition: &Partition<E>| {
            if partition.leads() && !partition.is_being_cut() && is_in_time() {
                partition.mark.set(Some(Mark {
                    attempt,
                    window,
                    start: partition.log.log_start_offset(),
                    end: None,
                }));
                pins.insert(partition.key(), partition.log.pin());
            }
        };
        self.for_each(mark).await;
        is_in_time().then_some(pins)
    }

    async fn release_after(self: Rc<Self>, window: Window) {
        let clock = self.effects.clock();
        while clock.now() < window.until() {
            clock.sleep_until(window.until()).await;
        }
        for partition in self.tasks.held.take() {
            // Another controller's attempt may have overlapped with this one.
            if partition.mark.get().is_some_and(|it| !it.is_open() && it.window.until() > window.until()) {
                self.tasks.held.borrow_mut().push(partition);
            } else {
                partition.release();
            }
        }
    }
}
