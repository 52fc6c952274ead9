//! **Invariant**: to one reader the high watermark, the last stable offset and the log start of a partition never go back, and
//! log start ≤ last stable offset ≤ high watermark.
//!
//! The log start is compared only between responses of one broker. As in Kafka, a leader deletes before its followers do, so a
//! deletion that was never acknowledged may be undone by an election. `expiry` checks the acknowledged ones on every broker.
//!
//! Source: docs/internals/storage-format.md (the last stable offset is never above the high watermark).

use std::net::SocketAddr;

/// What a fetch response says of a partition beside its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Watermarks {
    pub(crate) log_start: i64,
    pub(crate) last_stable: i64,
    pub(crate) high: i64,
}

/// What one reader was told last.
#[derive(Debug, Default)]
pub(crate) struct Floor {
    last: Option<Watermarks>,
    /// Power cuts that may have taken records away, as of then.
    losses: u32,
    /// The broker that the reader fetches from.
    broker: Option<SocketAddr>,
}

impl Floor {
    /// Note the broker that sent the next response.
    pub(crate) fn note_broker(&mut self, broker: SocketAddr) {
        if self.broker.replace(broker) != Some(broker)
            && let Some(last) = &mut self.last
        {
            last.log_start = 0;
        }
    }

    pub(super) fn check(&mut self, told: Watermarks, losses: u32) -> Result<(), String> {
        if told.log_start > told.last_stable || told.last_stable > told.high {
            return Err(format!("{told:?} are out of order"));
        }
        let before = self.last.replace(told).filter(|_| self.losses == losses);
        self.losses = losses;
        match before {
            Some(before)
                if before.log_start > told.log_start
                    || before.last_stable > told.last_stable
                    || before.high > told.high =>
            {
                Err(format!("{before:?} became {told:?}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_of_them_goes_back_unless_that_was_agreed() {
        let told = |log_start, last_stable, high| Watermarks { log_start, last_stable, high };
        for (before, now, holds) in [
            (told(0, 5, 5), told(1, 5, 6), true),
            (told(1, 5, 5), told(0, 5, 5), false),
            (told(0, 5, 5), told(0, 4, 5), false),
            (told(0, 5, 5), told(0, 4, 4), false),
            (told(0, 5, 5), told(0, 7, 6), false),
        ] {
            let mut floor = Floor::default();
            floor.check(before, 0).expect("the first is right");
            assert_eq!(floor.check(now, 0).is_ok(), holds, "{now:?}");
        }
        let mut floor = Floor::default();
        floor.check(told(0, 5, 5), 0).expect("the first is right");
        floor.check(told(0, 1, 1), 1).expect("the power was cut");
    }

    #[test]
    fn only_the_log_start_may_be_lower_at_another_broker() {
        let told = |log_start, high| Watermarks { log_start, last_stable: high, high };
        for (port, now, holds) in [(1, told(0, 5), false), (2, told(0, 5), true), (2, told(1, 4), false)] {
            let mut floor = Floor::default();
            floor.note_broker(([10, 0, 0, 1], 1).into());
            floor.check(told(1, 5), 0).expect("the first is right");
            floor.note_broker(([10, 0, 0, 1], port).into());
            assert_eq!(floor.check(now, 0).is_ok(), holds, "{now:?} at port {port}");
        }
    }
}
