//! Wakers ordered by the moment at which they are due.

use std::collections::BTreeMap;
use std::task::Waker;

use crate::time::Monotonic;

/// One timer: its moment, and a number that makes it unique.
pub(crate) type TimerKey = (Monotonic, u64);

/// All timers of a shard.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    next: u64,
    queue: BTreeMap<TimerKey, Waker>,
    /// The first deadline in `queue`. Every turn of the reactor reads it, and few change it.
    first: Option<Monotonic>,
}

impl Timers {
    pub(crate) fn insert(&mut self, deadline: Monotonic, waker: Waker) -> TimerKey {
        self.next += 1;
        let key = (deadline, self.next);
        self.queue.insert(key, waker);
        self.first = Some(self.first.map_or(deadline, |first| first.min(deadline)));
        key
    }

    /// Renew the waker of a timer that has not fired.
    pub(crate) fn renew(&mut self, key: TimerKey, waker: &Waker) {
        if let Some(slot) = self.queue.get_mut(&key) {
            slot.clone_from(waker);
        }
    }

    pub(crate) fn remove(&mut self, key: TimerKey) {
        if self.queue.remove(&key).is_some() && self.first == Some(key.0) {
            self.find_first();
        }
    }

    /// When the first timer is due.
    pub(crate) const fn first(&self) -> Option<Monotonic> {
        self.first
    }

    /// Take out the first timer that is due.
    pub(crate) fn pop_due(&mut self, now: Monotonic) -> Option<Waker> {
        self.first.filter(|first| *first <= now)?;
        let (_, waker) = self.queue.pop_first()?;
        self.find_first();
        Some(waker)
    }

    fn find_first(&mut self) {
        self.first = self.queue.first_key_value().map(|((deadline, _), _)| *deadline);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_in_order_and_not_early() {
        let mut timers = Timers::default();
        let keys: Vec<_> =
            [30, 10, 20, 10].iter().map(|at| timers.insert(Monotonic(*at), Waker::noop().clone())).collect();
        timers.remove(keys[2]);
        let mut fired = Vec::new();
        for now in [5, 10, 25, 30] {
            while timers.pop_due(Monotonic(now)).is_some() {
                fired.push(now);
            }
        }
        assert_eq!(fired, [10, 10, 30]);
        assert_eq!(timers.first(), None);
    }

    #[test]
    fn the_first_deadline_follows_insertions_and_removals() {
        let mut timers = Timers::default();
        let keys = [20, 10, 10, 30].map(|at| timers.insert(Monotonic(at), Waker::noop().clone()));
        for (removed, first) in [(1, Some(10)), (1, Some(10)), (3, Some(10)), (2, Some(20)), (0, None)] {
            timers.remove(keys[removed]);
            assert_eq!(timers.first(), first.map(Monotonic));
        }
    }
}
