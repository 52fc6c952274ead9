//! The producer id, epoch and sequence numbers that make a retried append idempotent. A pure state machine.
//!
//! | state | event | next state |
//! |---|---|---|
//! | `NoProducer` | [`AppendSequence::assign`] | `Idle`, at sequence 0 |
//! | `Idle` | [`AppendSequence::begin`] | `Sending` |
//! | `Sending` | [`AppendSequence::committed`] | `Idle`, at the next sequence |
//! | `Sending` | [`AppendSequence::failed`] | `Sending` |
//! | `Sending` | [`AppendSequence::begin`] | `Sending` in the next epoch, or `NoProducer` after the last epoch |
//!
//! Invariant: two different batches never carry the same producer id, epoch and sequence. A batch that was given up may still be
//! in the log or on its way there. The next one therefore starts a new epoch: the log does not take it for a duplicate, and
//! refuses the old batch if that arrives later.

use model::{ErrorCode, Producer, ProducerId, Sequence};

use crate::mutant::{Mutant, planted};

/// Numbers the batches of one appender, of which one is in flight at a time.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppendSequence {
    /// A producer id is needed.
    #[default]
    NoProducer,
    /// Every batch so far is committed.
    Idle(Stamp),
    /// The batch with this stamp is not known to be committed.
    Sending {
        stamp: Stamp,
        /// An attempt failed in a way that leaves open whether the log has the batch.
        may_be_stored: bool,
    },
}

/// What a batch carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) producer: Producer,
    pub(crate) sequence: Sequence,
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// Send the same bytes again.
    SameBatch,
    /// Stamp the batch again: the log has lost its predecessor, so it cannot have this one.
    NewStamp,
    /// Give up.
    Never,
}

impl AppendSequence {
    /// Start over with a new producer id.
    pub(crate) const fn assign(&mut self, id: ProducerId) {
        *self = Self::Idle(Stamp { producer: Producer::new(id.0, 0), sequence: Sequence(0) });
    }

    /// Begin a batch; `None` if a producer id must be assigned first.
    pub(crate) fn begin(&mut self) -> Option<Stamp> {
        let stamp = match *self {
            Self::NoProducer => None,
            Self::Idle(stamp) => Some(stamp),
            Self::Sending { stamp, .. } => stamp.after_giving_up(),
        };
        *self = stamp.map_or(Self::NoProducer, |stamp| Self::Sending { stamp, may_be_stored: false });
        stamp
    }

    /// The batch of `count` records is committed.
    pub(crate) fn committed(&mut self, count: i32) {
        if let Self::Sending { stamp, .. } = *self {
            // Sequence numbers wrap from `i32::MAX` to 0.
            let sequence = Sequence(stamp.sequence.0.wrapping_add(count) & i32::MAX);
            *self = Self::Idle(Stamp { sequence, ..stamp });
        }
    }

    /// An attempt failed with `code`.
    pub(crate) fn failed(&mut self, code: ErrorCode) -> Retry {
        let Self::Sending { may_be_stored, .. } = self else { return Retry::Never };
        if planted(Mutant::RestampsRetry) {
            *may_be_stored = true;
            return Retry::NewStamp;
        }
        match code {
            ErrorCode::OutOfOrderSequenceNumber => Retry::NewStamp,
            // The log has refused the batch itself.
            ErrorCode::CorruptMessage
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
            | ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::UnsupportedVersion => Retry::Never,
            // These come before the append.
            ErrorCode::LeaderNotAvailable | ErrorCode::NotEnoughReplicas => Retry::SameBatch,
            code => {
                *may_be_stored = true;
                if code.is_retriable() { Retry::SameBatch } else { Retry::Never }
            }
        }
    }

    /// Whether a batch that is given up now may be in the log all the same.
    pub(crate) const fn may_be_stored(&self) -> bool {
        matches!(self, Self::Sending { may_be_stored: true, .. })
    }
}

impl Stamp {
    /// The stamp of the batch after one that was given up; `None` if the epochs are used up.
    fn after_giving_up(self) -> Option<Self> {
        if planted(Mutant::ReusesAbandonedStamp) {
            return Some(self);
        }
        // As in Kafka, the last epoch is never used.
        let epoch = Some(self.producer.epoch.0 + 1).filter(|epoch| *epoch < i16::MAX)?;
        Some(Self { producer: Producer::new(self.producer.id.0, epoch), sequence: Sequence(0) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(epoch: i16, sequence: i32) -> Stamp {
        Stamp { producer: Producer::new(7, epoch), sequence: Sequence(sequence) }
    }

    #[test]
    fn sequences_count_records_and_wrap() {
        let mut numbers = AppendSequence::default();
        assert_eq!(numbers.begin(), None);
        numbers.assign(ProducerId(7));
        for (expected, count) in [(0, 3), (3, i32::MAX - 4), (i32::MAX - 1, 5), (3, 1)] {
            assert_eq!(numbers.begin(), Some(stamp(0, expected)));
            numbers.committed(count);
        }
    }

    #[test]
    fn a_batch_that_was_given_up_ends_its_epoch() {
        let mut numbers = AppendSequence::Idle(stamp(i16::MAX - 2, 40));
        assert_eq!(numbers.begin(), Some(stamp(i16::MAX - 2, 40)));
        assert_eq!(numbers.begin(), Some(stamp(i16::MAX - 1, 0)));
        assert_eq!(numbers.begin(), None);
    }

    #[test]
    fn a_refusal_is_certain_only_if_no_attempt_was_ambiguous() {
        let mut numbers = AppendSequence::Idle(stamp(0, 0));
        numbers.begin();
        for (code, retry, may_be_stored) in [
            (ErrorCode::NotEnoughReplicas, Retry::SameBatch, false),
            (ErrorCode::MessageTooLarge, Retry::Never, false),
            (ErrorCode::OutOfOrderSequenceNumber, Retry::NewStamp, false),
            (ErrorCode::NotLeaderOrFollower, Retry::SameBatch, true),
            (ErrorCode::MessageTooLarge, Retry::Never, true),
        ] {
            assert_eq!((numbers.failed(code), numbers.may_be_stored()), (retry, may_be_stored), "{code}");
        }
    }
}
