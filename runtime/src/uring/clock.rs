//! The kernel's clocks.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::reactor::{Reactor, Sleep};
use crate::effects::Clock;
use crate::time::Monotonic;

thread_local! {
    static LAST_READING: Cell<Monotonic> = const { Cell::new(Monotonic(0)) };
}

/// The monotonic clock of the machine.
#[inline]
pub(crate) fn now() -> Monotonic {
    let now = Monotonic(nanos(libc::CLOCK_MONOTONIC));
    LAST_READING.set(now);
    now
}

/// The last result of [`now`] on this thread. The executor reads the clock before each poll.
#[inline]
pub(crate) fn recently() -> Monotonic {
    Some(LAST_READING.get()).filter(|last| last.0 > 0).unwrap_or_else(now)
}

/// The kernel's tick: what it takes for the time of a file that changes now. The same number twice means the same tick.
pub(crate) fn tick() -> u64 {
    nanos(libc::CLOCK_REALTIME_COARSE)
}

/// The CPU time that the current thread has used.
pub(crate) fn thread_cpu_time() -> Duration {
    Duration::from_nanos(nanos(libc::CLOCK_THREAD_CPUTIME_ID))
}

#[inline]
fn nanos(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for a write; the clocks that are asked for always exist.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    // Linux sets no clock to a negative time.
    time.tv_sec.cast_unsigned() * 1_000_000_000 + time.tv_nsec.cast_unsigned()
}

/// The clock of a shard.
#[derive(Debug, Clone)]
pub struct UringClock {
    pub(super) reactor: Rc<Reactor>,
}

impl Clock for UringClock {
    #[inline]
    fn now(&self) -> Monotonic {
        now()
    }

    #[inline]
    fn recently(&self) -> Monotonic {
        recently()
    }

    fn unix_ms(&self) -> i64 {
        self.unix_us() / 1000
    }

    fn unix_us(&self) -> i64 {
        (nanos(libc::CLOCK_REALTIME) / 1_000).cast_signed()
    }

    fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        Sleep::new(&self.reactor, deadline)
    }

    fn coalesce_wakeups(&self, interval: Duration) {
        self.reactor.naps.coalescing.borrow_mut().interval = interval;
    }

    fn nap_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        self.reactor.naps.allow_until(deadline);
        Sleep::new(&self.reactor, deadline)
    }
}
