//! Decides when an idle shard may sleep without being woken by the network ([`crate::Clock::nap_until`] and [`super::coalescing`]).

use std::cell::{Cell, RefCell};
use std::time::Duration;

use super::coalescing::Coalescing;
use crate::time::Monotonic;

/// The longest that a nap delays a request or a message from another shard.
const NAP_MAX: Duration = Duration::from_millis(1);

/// The naps of one shard.
#[derive(Debug, Default)]
pub(super) struct Naps {
    allowed_until: Cell<Monotonic>,
    file_operations: Cell<usize>,
    pub(super) coalescing: RefCell<Coalescing>,
}

/// Keeps the shard from napping until it is dropped.
#[must_use]
pub(super) struct Awake<'a>(&'a Naps);

impl Naps {
    pub(super) fn allow_until(&self, deadline: Monotonic) {
        self.allowed_until.set(self.allowed_until.get().max(deadline));
    }

    /// Hold this during a read, write or sync, so that its completion is noticed at once.
    pub(super) fn stay_awake(&self) -> Awake<'_> {
        self.file_operations.set(self.file_operations.get() + 1);
        Awake(self)
    }

    /// How long the shard may nap from `now` on, if at all.
    #[inline]
    pub(super) fn length(&self, now: Monotonic, first_timer: Option<Monotonic>) -> Option<Duration> {
        let is_allowed = now < self.allowed_until.get() && self.file_operations.get() == 0;
        let allowed = || is_allowed.then(|| self.allowed_until.get().min(now + NAP_MAX));
        let until = self.coalescing.borrow_mut().sleeps_until(now).or_else(allowed)?;
        Some(first_timer.map_or(until, |timer| timer.min(until)).since(now))
    }
}

impl Drop for Awake<'_> {
    fn drop(&mut self) {
        self.0.file_operations.set(self.0.file_operations.get() - 1);
    }
}

/// Have the kernel end this thread's sleeps on time. By default it may add 50 µs.
pub(super) fn sleep_precisely() {
    let nanos: libc::c_ulong = 1_000;
    // SAFETY: no memory is involved. If the call is refused, naps are a little longer.
    let _optional = unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, nanos) };
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(micros: u64) -> Monotonic {
        Monotonic(micros * 1_000)
    }

    #[test]
    fn a_nap_ends_at_its_deadline_the_first_timer_or_the_limit() {
        let naps = Naps::default();
        assert_eq!(naps.length(at(100), None), None);
        naps.allow_until(at(5_000));
        naps.allow_until(at(200));
        assert_eq!(naps.length(at(100), None), Some(NAP_MAX));
        assert_eq!(naps.length(at(100), Some(at(400))), Some(Duration::from_micros(300)));
        assert_eq!(naps.length(at(4_900), Some(at(9_000))), Some(Duration::from_micros(100)));
        assert_eq!(naps.length(at(5_000), None), None);
    }

    #[test]
    fn a_file_operation_prevents_naps_until_it_ends() {
        let naps = Naps::default();
        naps.allow_until(at(500));
        let (first, second) = (naps.stay_awake(), naps.stay_awake());
        drop(first);
        assert_eq!(naps.length(at(0), None), None);
        drop(second);
        assert!(naps.length(at(0), None).is_some());
    }
}
