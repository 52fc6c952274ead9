//! The deliveries of a channel that wait for an acknowledgement.

use std::collections::VecDeque;
use std::rc::Rc;

use queue_types::EntryId;

use super::{Origin, Source};
use crate::{Code, Exception};

/// One delivery that the client holds.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) source: Rc<Source>,
    pub(super) entry: EntryId,
    /// When the consumer timeout passes.
    pub(super) due_ms: u64,
}

impl Held {
    /// Whether it counts toward the global prefetch of its channel.
    pub(super) fn is_prefetched(&self) -> bool {
        !matches!(self.source.origin, Origin::Get(_))
    }
}

/// Sorted by delivery tag. A delivery that is settled out of order leaves a hole until half are holes.
#[derive(Debug, Default)]
pub(super) struct Unacked {
    slots: VecDeque<(u64, Option<Held>)>,
    count: usize,
}

impl Unacked {
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    pub(super) fn push(&mut self, tag: u64, held: Held) {
        self.slots.push_back((tag, Some(held)));
        self.count += 1;
    }

    /// Remove the deliveries that an ack, nack or reject names, oldest first.
    pub(super) fn take(
        &mut self,
        tag: u64,
        multiple: bool,
        mut each: impl FnMut(u64, Held),
    ) -> Result<(), Exception> {
        let range = match (tag, multiple) {
            (0, true) => 0..self.slots.len(),
            (_, true) => 0..self.find(tag)? + 1,
            (_, false) => self.find(tag).map(|index| index..index + 1)?,
        };
        for (tag, slot) in self.slots.range_mut(range) {
            if let Some(held) = slot.take() {
                self.count -= 1;
                each(*tag, held);
            }
        }
        while let Some((_, None)) = self.slots.front() {
            self.slots.pop_front();
        }
        if self.slots.len() > 2 * self.count + 16 {
            self.slots.retain(|(_, slot)| slot.is_some());
        }
        if self.slots.is_empty() {
            self.slots.shrink_to(256);
        }
        Ok(())
    }

    pub(super) fn into_held(self) -> impl Iterator<Item = Held> {
        self.slots.into_iter().filter_map(|(_, slot)| slot)
    }

    /// Put back deliveries whose settlement was rolled back.
    pub(super) fn restore(&mut self, deliveries: impl ExactSizeIterator<Item = (u64, Held)>) {
        if deliveries.len() > 0 {
            self.slots.retain(|(_, slot)| slot.is_some());
            deliveries.for_each(|(tag, held)| self.push(tag, held));
            self.slots.make_contiguous().sort_by_key(|(tag, _)| *tag);
        }
    }

    pub(super) fn first_due(&self) -> Option<&Held> {
        self.slots.iter().filter_map(|(_, slot)| slot.as_ref()).min_by_key(|held| held.due_ms)
    }

    fn find(&self, tag: u64) -> Result<usize, Exception> {
        let index = match self.slots.front() {
            Some((first, _)) if *first == tag => Some(0),
            _ => self.slots.binary_search_by_key(&tag, |(tag, _)| *tag).ok(),
        };
        index
            .filter(|index| self.slots[*index].1.is_some())
            .ok_or_else(|| Code::PreconditionFailed.because(format!("unknown delivery tag {tag}")))
    }
}
