//! Routing can be slow, so a run of publishes is interrupted after a while.

use std::time::Duration;

use runtime::{Clock, Monotonic};

const TIME_MAX: Duration = Duration::from_micros(500);
const PUBLISHES_PER_CLOCK_READ: u32 = 16;

#[derive(Default)]
pub(crate) struct PublishRun {
    publishes: u32,
    until: Option<Monotonic>,
}

impl PublishRun {
    /// Call it before each publish.
    pub(crate) fn is_out_of_time(&mut self, clock: &impl Clock) -> bool {
        self.publishes += 1;
        // The early reads keep a run short if every publish is slow.
        (matches!(self.publishes, 2 | 3) || self.publishes.is_multiple_of(PUBLISHES_PER_CLOCK_READ)) && {
            let now = clock.now();
            now > *self.until.get_or_insert(now + TIME_MAX)
        }
    }
}
