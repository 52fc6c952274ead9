//! The records of a share-partition that are in flight.
//!
//! | a record that is | on | becomes |
//! |---|---|---|
//! | available | a fetch | acquired, and has been delivered once more |
//! | available | its absence from the log, or from what consumers may see | complete |
//! | acquired | accept, reject, gap, release | acknowledged |
//! | acquired | renew | acquired for longer |
//! | acquired | the end of its lock or of its session | available; complete at the delivery limit |
//! | acknowledged | a write of the state that succeeds | complete; available if it was released below the delivery limit |
//! | acknowledged | a write that fails | acquired as before, so that the member can acknowledge it again |

use std::collections::VecDeque;
use std::ops::Range;

use model::Offset;
use replication::link::ShareState;

use crate::mutant::{Mutant, planted};

/// Names a share session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Acquirer(pub(crate) u64);

/// Who has a record, and until when by the monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) by: Acquirer,
    pub(crate) until_ms: u64,
}

/// A group's settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeliveryLimits {
    /// `share.delivery.count.limit`
    pub(crate) count: u8,
    /// `share.partition.max.record.locks`
    pub(crate) in_flight: u32,
}

/// What a member says of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AcknowledgeType {
    /// It is accepted, or not there.
    Complete,
    Reject,
    Release,
    /// KIP-1222.
    Renew,
}

/// The same of a range of offsets, which is not empty: one type for all, or one for each.
#[derive(Debug, Clone)]
pub(crate) struct Acknowledgement {
    pub(crate) offsets: Range<i64>,
    pub(crate) types: Vec<AcknowledgeType>,
}

/// Offsets that a fetch has got, and their delivery count.
pub(crate) type Acquired = Vec<(Range<i64>, u8)>;

/// Of one record, with how often it was delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Available(u8),
    Acquired(u8, Lock),
    /// The acknowledgement is being stored.
    Acknowledged {
        count: u8,
        lock: Lock,
        completes: bool,
    },
    Complete,
}

/// All records before the window are complete, all behind it available.
///
/// Invariant: it does not begin with a complete record.
#[derive(Debug)]
pub(crate) struct ShareWindow {
    start: i64,
    records: VecDeque<Delivery>,
    /// Rises when [`ShareWindow::state`] may have changed.
    version: u64,
}

const RADIX: u32 = 36;

impl ShareWindow {
    pub(crate) fn from_state(state: &ShareState) -> Self {
        let delivery = |sign: char| {
            sign.to_digit(RADIX)
                .and_then(|count| count.try_into().ok())
                .map_or(Delivery::Complete, Delivery::Available)
        };
        Self {
            start: state.start.0.max(0),
            records: super::StoreMark::split(&state.deliveries).1.chars().map(delivery).collect(),
            version: 0,
        }
    }

    /// What is to be stored. Locks are not, nor the deliveries that they stand for.
    pub(crate) fn state(&self) -> ShareState {
        let digit = |count: u8| char::from_digit(count.into(), RADIX).unwrap_or('z');
        let signs: String = self
            .records
            .iter()
            .map(|record| match *record {
                Delivery::Available(count) => digit(count),
                Delivery::Acquired(count, _) if !planted(Mutant::StoresAcquiredComplete) => digit(count - 1),
                Delivery::Acknowledged { count, completes: false, .. } => digit(count),
                _ => ShareState::COMPLETE,
            })
            .collect();
        let open = signs.trim_start_matches(ShareState::COMPLETE);
        let start = Offset(self.offset_at(signs.len() - open.len()));
        ShareState { start, deliveries: open.trim_end_matches('0').to_owned() }
    }

    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Have it stored again.
    pub(crate) const fn touch(&mut self) {
        self.version += 1;
    }

    pub(crate) fn bytes(&self) -> usize {
        Self::bytes_of(self.records.capacity())
    }

    /// What a window of so many records takes.
    pub(crate) const fn bytes_of(records: usize) -> usize {
        records * size_of::<Delivery>()
    }

    /// The first offset that can be acquired, if the log has it.
    pub(crate) fn next_available(&self, limits: DeliveryLimits) -> Option<Offset> {
        let place =
            self.records.iter().take_while(|record| !matches!(record, Delivery::Available(_))).count();
        Some(Offset(self.offset_at(place))).filter(|next| next.0 < self.end_max(limits))
    }

    /// When the first lock ends.
    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        self.records.iter().filter_map(|record| record.lock()).map(|lock| lock.until_ms).min()
    }

    /// Lock up to `count_max` available records among `offsets`, add them to `acquired`, and count them.
    /// A last delivery has one record: if that is what ends its members, it takes no others with it.
    pub(crate) fn acquire(
        &mut self,
        offsets: Range<i64>,
        (lock, count_max): (Lock, usize),
        limits: DeliveryLimits,
        acquired: &mut Acquired,
    ) -> usize {
        self.grow(offsets.end, limits);
        let mut taken = 0;
        for (offset, record) in self.among(offsets) {
            if let Delivery::Available(before) = *record
                && taken < count_max
                && acquired.last().is_none_or(|(_, count)| (before + 1).max(*count) < limits.count)
            {
                *record = Delivery::Acquired(before + 1, lock);
                taken += 1;
                match acquired.last_mut() {
                    Some((last, count)) if (last.end, *count) == (offset, before + 1) => last.end += 1,
                    _ => acquired.push((offset..offset + 1, before + 1)),
                }
            }
        }
        taken
    }

    /// Note that there is nothing to deliver at `offsets`.
    pub(crate) fn skip(&mut self, offsets: Range<i64>, limits: DeliveryLimits) {
        if offsets.is_empty() || offsets.end <= self.start {
            return;
        }
        self.grow(offsets.end, limits);
        self.replace(offsets.clone(), |record| {
            matches!(record, Delivery::Available(_)).then_some(Delivery::Complete)
        });
        if self.records.is_empty() && offsets.contains(&self.start) {
            self.start = offsets.end;
        }
    }

    /// Take acknowledgements, which ascend, of who would renew its records to `lock`; or none, if one is of a record that it does not have.
    /// Once taken, they must be [settled](ShareWindow::settle).
    pub(crate) fn acknowledge(
        &mut self,
        lock: Lock,
        all: &[Acknowledgement],
        limits: DeliveryLimits,
    ) -> bool {
        let (end, is_own) = (self.offset_at(self.records.len()), |it: Lock| {
            it.by == lock.by || planted(Mutant::IgnoresAcquirer)
        });
        let mut has = |offsets: &Range<i64>| {
            self.start <= offsets.start
                && offsets.end <= end
                && self.among(offsets.clone()).all(|(_, record)| record.lock().is_some_and(is_own))
        };
        if !all.iter().all(|it| has(&it.offsets)) {
            return false;
        }
        for Acknowledgement { offsets, types } in all {
            for ((_, record), said) in self.among(offsets.clone()).zip(types.iter().cycle()) {
                *record = match (said, *record) {
                    (AcknowledgeType::Renew, Delivery::Acquired(count, _)) => Delivery::Acquired(count, lock),
                    (_, Delivery::Acquired(count, lock)) => {
                        let completes = *said != AcknowledgeType::Release
                            || record.released(limits) == Delivery::Complete;
                        Delivery::Acknowledged { count, lock, completes }
                    }
                    (_, other) => other,
                };
            }
        }
        self.touch();
        true
    }

    /// Apply acknowledgements if the state with them `is_stored`, and otherwise undo them.
    pub(crate) fn settle(&mut self, all: &[Acknowledgement], is_stored: bool) {
        for Acknowledgement { offsets, .. } in all {
            for (_, record) in self.among(offsets.clone()) {
                *record = match *record {
                    Delivery::Acknowledged { count, lock, .. } if !is_stored => {
                        Delivery::Acquired(count, lock)
                    }
                    Delivery::Acknowledged { completes: true, .. } => Delivery::Complete,
                    Delivery::Acknowledged { count, .. } => Delivery::Available(count),
                    other => other,
                };
            }
        }
        self.drop_complete();
        if !is_stored {
            // The write may have taken effect all the same.
            self.touch();
        }
    }

    /// Release the records whose locks are over; say whether there were any.
    pub(crate) fn release(&mut self, is_over: impl Fn(Lock) -> bool, limits: DeliveryLimits) -> bool {
        self.replace(0..i64::MAX, |record| {
            record.lock().is_some_and(&is_over).then(|| record.released(limits))
        })
    }

    /// Replace the records among `offsets` for which there is a `next`; say whether there were any.
    fn replace(&mut self, offsets: Range<i64>, next: impl Fn(Delivery) -> Option<Delivery>) -> bool {
        let mut has_changed = false;
        for (_, record) in self.among(offsets) {
            if let Some(next) = next(*record) {
                (*record, has_changed) = (next, true);
            }
        }
        if has_changed {
            self.drop_complete();
            self.touch();
        }
        has_changed
    }

    fn drop_complete(&mut self) {
        let complete = self.records.iter().take_while(|record| **record == Delivery::Complete).count();
        self.start = self.offset_at(complete);
        self.records.drain(..complete);
        self.records.shrink_to(2 * self.records.len());
    }

    fn end_max(&self, limits: DeliveryLimits) -> i64 {
        self.start.saturating_add(limits.in_flight.into())
    }

    /// Reach up to `end`, as far as the limit allows.
    fn grow(&mut self, end: i64, limits: DeliveryLimits) {
        let length = self.place_of(end.min(self.end_max(limits))).max(self.records.len());
        self.records.resize(length, Delivery::Available(0));
    }

    /// Those of `offsets` that are in the window.
    fn among(&mut self, offsets: Range<i64>) -> impl Iterator<Item = (i64, &mut Delivery)> {
        let [from, to] =
            [offsets.start, offsets.end].map(|offset| self.place_of(offset).min(self.records.len()));
        (self.offset_at(from)..offsets.end).zip(self.records.range_mut(from..to))
    }

    fn place_of(&self, offset: i64) -> usize {
        usize::try_from(offset.saturating_sub(self.start)).unwrap_or(0)
    }

    fn offset_at(&self, place: usize) -> i64 {
        self.start.saturating_add_unsigned(place as u64)
    }
}

impl Delivery {
    const fn lock(self) -> Option<Lock> {
        if let Self::Acquired(_, lock) = self { Some(lock) } else { None }
    }

    fn released(self, limits: DeliveryLimits) -> Self {
        match self {
            Self::Acquired(count, _) if count < limits.count || planted(Mutant::IgnoresDeliveryLimit) => {
                Self::Available(count)
            }
            _ => Self::Complete,
        }
    }
}
