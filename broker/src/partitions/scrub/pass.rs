//! When the scrubber of one log directory works, and what it stores to resume after a restart. Pure.
//!
//! A pass starts every half period and is spread over most of that time. So no byte goes unverified for a whole period, wherever it falls
//! in two consecutive passes.

use std::time::Duration;

use bytes::Bytes;
use model::Offset;
use replication::lane::PartitionKey;
use replication::link::{decode, encode};

/// The progress of one directory. Times are by the wall clock, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pass {
    /// When the latest pass began.
    pub(super) started_ms: i64,
    /// When the last complete pass began, or else the first one.
    pub(super) verified_since_ms: i64,
    pub(super) state: State,
    /// The log that is being verified, and the next offset in it. Logs are taken in the order of their keys.
    pub(super) place: Option<(PartitionKey, Offset)>,
    /// Damaged ranges and files that the latest pass has found.
    pub(super) damaged: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It runs at the pace of the period.
    Paced,
    /// An operator has asked for it, so it runs as fast as the disk allows.
    Requested,
    Finished,
}

const STATES: [State; 3] = [State::Paced, State::Requested, State::Finished];

type Stored = (i64, i64, u8, Option<(PartitionKey, Offset)>, u64);

impl Pass {
    /// The first pass of a directory.
    pub(super) const fn first(now_ms: i64) -> Self {
        Self { started_ms: now_ms, verified_since_ms: now_ms, state: State::Paced, place: None, damaged: 0 }
    }

    /// Start again from the first log.
    pub(super) const fn begin(&mut self, state: State, now_ms: i64) {
        *self = Self { state, verified_since_ms: self.verified_since_ms, ..Self::first(now_ms) };
    }

    pub(super) const fn finish(&mut self) {
        (self.state, self.place, self.verified_since_ms) = (State::Finished, None, self.started_ms);
    }

    /// How long to wait before the next step, with `done` of `total` bytes verified, or before the next pass. `None` if there is no period.
    pub(super) fn wait(
        &mut self,
        period: Option<Duration>,
        (done, total): (u64, u64),
        now_ms: i64,
    ) -> Option<Duration> {
        // The clock may have been set back.
        self.started_ms = self.started_ms.min(now_ms);
        self.verified_since_ms = self.verified_since_ms.min(now_ms);
        let due = match self.state {
            State::Requested => Duration::ZERO,
            State::Paced => (period? / 2).mul_f64(0.9 * (done as f64 / total.max(done).max(1) as f64)),
            State::Finished => period? / 2,
        };
        Some(due.saturating_sub(Duration::from_millis(now_ms.abs_diff(self.started_ms))))
    }

    /// Whether some bytes have gone unverified for longer than the period.
    pub(super) fn is_overdue(&self, period: Duration, now_ms: i64) -> bool {
        u64::try_from(now_ms.saturating_sub(self.verified_since_ms))
            .is_ok_and(|ms| Duration::from_millis(ms) > period)
    }

    /// The content of the file, with a checksum.
    pub(super) fn encode(&self) -> Bytes {
        let stored: Stored =
            (self.started_ms, self.verified_since_ms, self.state as u8, self.place, self.damaged);
        encode(&stored)
    }

    /// `None` if the file is damaged.
    pub(super) fn decode(content: Bytes) -> Option<Self> {
        let ((started_ms, verified_since_ms, state, place, damaged), _) = decode::<Stored>(content).ok()?;
        Some(Self { started_ms, verified_since_ms, state: *STATES.get(usize::from(state))?, place, damaged })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::repair::METADATA_LOG;

    const PERIOD: Duration = Duration::from_secs(1_000);

    #[test]
    fn passes_at_their_own_pace_are_never_overdue() {
        let (mut pass, mut now_ms) = (Pass::first(0), 0);
        let mut advance = |pass: &mut Pass, done| {
            now_ms +=
                i64::try_from(pass.wait(Some(PERIOD), (done, 10), now_ms).unwrap().as_millis()).unwrap();
            assert!(!pass.is_overdue(PERIOD, now_ms));
            now_ms
        };
        for number in 1..=3 {
            for done in 0..=10 {
                advance(&mut pass, done);
            }
            pass.finish();
            let now_ms = advance(&mut pass, 10);
            assert_eq!(now_ms, number * 500_000);
            pass.begin(State::Paced, now_ms);
        }
        assert!(pass.is_overdue(PERIOD, 2_000_001));
    }

    #[test]
    fn a_request_waits_for_nothing_and_a_clock_step_for_half_a_period_at_most() {
        let mut pass = Pass::first(i64::MAX / 2);
        assert_eq!(pass.wait(None, (0, 10), 0), None);
        pass.finish();
        assert_eq!(pass.wait(Some(PERIOD), (0, 10), 0), Some(PERIOD / 2));
        pass.begin(State::Requested, 0);
        assert_eq!(pass.wait(None, (9, 10), 0), Some(Duration::ZERO));
    }

    #[test]
    fn no_flipped_bit_in_the_file_is_believed() {
        let pass = Pass { place: Some((METADATA_LOG, Offset(7))), damaged: 2, ..Pass::first(5) };
        let file = pass.encode();
        assert_eq!(Pass::decode(file.clone()), Some(pass));
        for bit in 0..file.len() * 8 {
            let mut flipped = file.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Pass::decode(flipped.into()), None, "bit {bit}");
        }
    }
}
