//! The clock of the admin threads, for the code that they share with shards.

#![expect(clippy::disallowed_methods, reason = "the admin threads are not shards, and are never simulated")]

use std::time::{Instant, UNIX_EPOCH};

use runtime::{Clock, Monotonic};

/// Real time. Its sleep blocks the thread.
#[derive(Clone, Copy)]
pub(super) struct ThreadClock(Instant);

impl ThreadClock {
    pub(super) fn new() -> Self {
        Self(Instant::now())
    }
}

impl Clock for ThreadClock {
    fn now(&self) -> Monotonic {
        Monotonic(0) + self.0.elapsed()
    }

    fn unix_ms(&self) -> i64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or(i64::MAX)
    }

    fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        let clock = *self;
        async move { std::thread::sleep(deadline.since(clock.now())) }
    }
}
