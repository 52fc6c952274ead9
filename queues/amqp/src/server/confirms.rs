//! Turns the outcomes of publishes into as few `basic.ack` and `basic.nack` frames as possible.

use std::collections::BTreeMap;

use crate::Method;
use crate::mutant::{Mutant, planted};

/// The publisher confirms of one channel.
#[derive(Debug, Default)]
pub(super) struct Confirms {
    published: u64,
    decided: u64,
    /// The client has been sent the outcomes of all numbers through this one.
    floor: u64,
    /// Ranges above `floor` that were sent, from first to last. They never touch each other.
    sent: BTreeMap<u64, u64>,
    /// First, last, and whether they are stored.
    unsent: Vec<(u64, u64, bool)>,
}

impl Confirms {
    pub(super) const fn next_number(&mut self) -> u64 {
        self.published += 1;
        self.published
    }

    pub(super) const fn outstanding(&self) -> u64 {
        self.published.saturating_sub(self.decided)
    }

    pub(super) const fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn decide(&mut self, first: u64, last: u64, is_stored: bool) {
        self.decided += last - first + 1;
        self.unsent.push((first, last, is_stored));
    }

    /// Outcomes after a gap are sent one by one, so that a slow queue does not delay the confirms of others.
    pub(super) fn flush(&mut self, mut send: impl FnMut(Method<'static>)) {
        self.unsent.sort_unstable();
        for run in self.unsent.chunk_by(|left, right| left.1 + 1 == right.0 && left.2 == right.2) {
            let ((first, _, is_stored), (_, last, _)) = (run[0], run[run.len() - 1]);
            let method = |tag, multiple| match is_stored {
                true => Method::BasicAck { tag, multiple },
                false => Method::BasicNack { tag, multiple, requeue: true },
            };
            let end = self.sent.remove(&(last + 1)).unwrap_or(last);
            if first == self.floor + 1 || planted(Mutant::ConfirmsAcrossGap) {
                send(method(last, last > first));
                self.floor = end;
            } else {
                (first..=last).for_each(|tag| send(method(tag, false)));
                let before = self.sent.range(..first).next_back().filter(|(_, last)| **last + 1 == first);
                self.sent.insert(before.map_or(first, |(first, _)| *first), end);
            }
        }
        self.unsent.clear();
        self.unsent.shrink_to(16);
    }
}
