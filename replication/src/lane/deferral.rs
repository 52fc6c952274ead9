//! Lets a report wait for the next frame that must be sent anyway.
//!
//! Under bulk traffic, most small frames repeat what a later one says, and each costs both brokers a wake-up. [`super::Receiver`] and
//! [`super::Sender`] say when a report can wait; this bounds for how long.

use crate::mutant::{Mutant, planted};

/// Records of at least this size are bulk traffic. Reports about less never wait.
pub(super) const BULK_BYTES: u32 = 8 << 10;

/// The deadline of the report that one end of a lane holds back. Times are nanoseconds of a monotonic clock.
#[derive(Debug)]
#[non_exhaustive]
pub struct Deferral {
    delay_max: u64,
    deadline: Option<u64>,
}

impl Deferral {
    /// For a follower's progress. If its disk is slower than the majority's, acknowledgements wait this much longer.
    pub const PROGRESS: Self = Self { delay_max: 2_000_000, deadline: None };

    /// For a leader's watermarks. No client waits for them.
    pub const WATERMARKS: Self = Self { delay_max: 20_000_000, deadline: None };

    /// Until when to hold the report back, or `None` to send it now. Later changes do not move the deadline.
    pub fn hold(&mut self, can_wait: bool, now: u64) -> Option<u64> {
        let first = self.deadline.filter(|_| !planted(Mutant::DefersAgain));
        self.deadline = Some(first.unwrap_or(now + self.delay_max)).filter(|end| can_wait && now < *end);
        self.deadline
    }
}
