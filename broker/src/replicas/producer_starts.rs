//! Where producers start that the logs do not know yet.
//!
//! A log takes any first sequence of an idempotent producer that it does not know, as in Kafka: it may have forgotten it. But
//! of several batches on their way the first may be refused for a while, and the next one find room, a leader or an open log: then
//! the first one, sent again, would be out of order for good. So what was refused is remembered, and what its producer
//! sent behind it is refused as well, as by a log that knows the producer. Clients know that from there: they send all of it
//! again, the first batch first. (Kafka has such a memory for transactions, KIP-890.)
//!
//! What was on its way right behind a refused batch is told to come again, not that it is out of order, whether or not the log knows its
//! producer. Else librdkafka takes a new epoch, in which it sends again what other partitions may have: they would have it twice.
//!
//! librdkafka also leaves gaps that this broker cannot explain. When a leader changes, it stops counting a failed batch as in flight before
//! it queues the batch again, so its thread for the new leader may send the next one first. It gets a moment to fill any gap.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{PartitionId, ProducerEpoch, ProducerId, RecordBatch, Sequence, TopicId};
use runtime::Monotonic;

/// Producers remembered. Beyond that there is Kafka's rule alone.
const STARTS_MAX: usize = 4096;

/// How long one is remembered behind the last refusal: what was on its way then has arrived, and a client that has given up the
/// batch may go on without it.
const MEMORY: Duration = Duration::from_secs(60);

/// What comes later behind a refusal was sent by a client that knows of it.
pub(super) const IN_FLIGHT: Duration = Duration::from_secs(2);

/// A batch of an idempotent producer, on its way into a partition.
#[derive(Debug, Clone, Copy)]
pub struct SentBatch {
    to: (TopicId, PartitionId),
    /// Who sends it.
    pub producer: ProducerId,
    epoch: ProducerEpoch,
    sequence: Sequence,
}

impl SentBatch {
    /// What the header says; `None` if there is no idempotent producer.
    #[must_use]
    pub fn parse(to: (TopicId, PartitionId), batch: &[u8]) -> Option<Self> {
        let batch = RecordBatch::parse(batch).ok().filter(|batch| batch.producer_id().is_some())?;
        let (producer, epoch, sequence) =
            (batch.producer_id(), batch.producer_epoch(), batch.base_sequence());
        Some(Self { to, producer, epoch, sequence })
    }

    const fn key(&self) -> Key {
        (self.to.0, self.to.1, self.producer)
    }
}

type Key = (TopicId, PartitionId, ProducerId);

/// The earliest batch of a producer that was refused.
#[derive(Debug, Clone, Copy)]
struct Start {
    epoch: ProducerEpoch,
    sequence: Sequence,
    refused_at: Monotonic,
    /// When the log first found a gap since that refusal.
    gap_since: Option<Monotonic>,
}

impl Start {
    fn is_over(&self, now: Monotonic) -> bool {
        now.since(self.refused_at) >= MEMORY
    }
}

/// The first batches that were refused and will be sent again, by partition and producer. Lives on the partition's shard.
#[derive(Debug, Default)]
pub struct ProducerStarts {
    refused: BTreeMap<Key, Start>,
    sweep_at: Monotonic,
}

impl ProducerStarts {
    /// Note that `batch` was refused, and will be sent again.
    pub fn note_refused(&mut self, batch: &SentBatch, now: Monotonic) {
        if self.refused.len() >= STARTS_MAX && now >= self.sweep_at {
            self.sweep_at = now + IN_FLIGHT;
            self.refused.retain(|_, start| !start.is_over(now));
        }
        let mut start =
            Start { epoch: batch.epoch, sequence: batch.sequence, refused_at: now, gap_since: None };
        match self.refused.get(&batch.key()) {
            Some(earlier) if earlier.epoch == start.epoch && !earlier.is_over(now) => {
                start.sequence = start.sequence.min(earlier.sequence);
            }
            None if self.refused.len() >= STARTS_MAX => return,
            _ => {}
        }
        self.refused.insert(batch.key(), start);
    }

    /// Note that `batch` is out of sequence, and return whether its producer still has time to send what is missing.
    pub(crate) fn awaits_gap(&mut self, batch: &SentBatch, now: Monotonic) -> bool {
        let is_current = |start: &Start| start.epoch == batch.epoch && !start.is_over(now);
        if !self.refused.get(&batch.key()).is_some_and(is_current) {
            self.note_refused(batch, now);
        }
        let start = self.refused.get_mut(&batch.key());
        start.is_some_and(|start| now.since(*start.gap_since.get_or_insert(now)) < IN_FLIGHT)
    }

    /// Note that `batch` is in the log, which knows its producer from now on.
    pub fn note_taken(&mut self, batch: &SentBatch) {
        let is_due = |start: &Start| (start.epoch, start.sequence) <= (batch.epoch, batch.sequence);
        if self.refused.get(&batch.key()).is_some_and(is_due) {
            self.refused.remove(&batch.key());
        }
    }

    /// Take out what is remembered of a partition that moves to another shard.
    pub(super) fn split_off(&mut self, to: (TopicId, PartitionId)) -> Self {
        Self {
            refused: self.refused.extract_if(.., |key, _| (key.0, key.1) == to).collect(),
            ..Self::default()
        }
    }

    /// Take over what another shard remembered.
    pub(super) fn adopt(&mut self, other: Self) {
        self.refused.extend(other.refused);
    }

    /// Whether `batch` was on its way when one before it was refused.
    #[must_use]
    pub fn follows_refusal(&self, batch: &SentBatch, now: Monotonic) -> bool {
        self.is_overtaking(batch, now) && now.since(self.refused[&batch.key()].refused_at) < IN_FLIGHT
    }

    /// Whether a batch that its producer has sent before `batch` was refused, and has not come again.
    #[must_use]
    pub fn is_overtaking(&self, batch: &SentBatch, now: Monotonic) -> bool {
        let start = self.refused.get(&batch.key()).filter(|start| !start.is_over(now));
        start.is_some_and(|start| batch.epoch == start.epoch && batch.sequence > start.sequence)
    }
}

#[cfg(test)]
mod tests {
    use model::{Offset, RecordBatchBuilder, Uuid};

    use super::*;

    fn batch(producer: i64, epoch: i16, sequence: i32) -> SentBatch {
        let builder = RecordBatchBuilder::new(Offset(0)).record(1, None, None);
        let bytes = builder.producer(ProducerId(producer), ProducerEpoch(epoch), Sequence(sequence)).build();
        SentBatch::parse((Uuid::ZERO, PartitionId(0)), &bytes).unwrap()
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn nothing_overtakes_the_first_batch_that_was_refused() {
        let mut starts = ProducerStarts::default();
        starts.note_refused(&batch(7, 1, 10), at(0));
        // What is refused behind it changes nothing.
        starts.note_refused(&batch(7, 1, 11), at(1));
        let elsewhere = SentBatch { to: (Uuid::ZERO, PartitionId(1)), ..batch(7, 1, 11) };
        for (what, next, is_overtaking) in [
            ("the one behind it", batch(7, 1, 11), true),
            ("itself", batch(7, 1, 10), false),
            ("one before it", batch(7, 1, 9), false),
            ("a new epoch", batch(7, 2, 11), false),
            ("another producer", batch(8, 1, 11), false),
            ("another partition", elsewhere, false),
        ] {
            assert_eq!(starts.is_overtaking(&next, at(2)), is_overtaking, "{what}");
        }
        // A duplicate of an earlier one changes nothing.
        starts.note_taken(&batch(7, 1, 9));
        assert_eq!([2, 3].map(|now| starts.follows_refusal(&batch(7, 1, 11), at(now))), [true, false]);
        starts.note_taken(&batch(7, 1, 10));
        assert!(!starts.is_overtaking(&batch(7, 1, 11), at(2)));
    }

    #[test]
    fn refusals_are_forgotten_with_time_and_bounded_in_number() {
        let mut starts = ProducerStarts::default();
        let many = i64::try_from(STARTS_MAX).unwrap();
        (0..=many).for_each(|producer| starts.note_refused(&batch(producer, 0, 0), at(0)));
        assert_eq!(starts.refused.len(), STARTS_MAX);
        assert!(starts.is_overtaking(&batch(0, 0, 1), at(59)));
        assert!(!starts.is_overtaking(&batch(many, 0, 1), at(59)));
        assert!(!starts.is_overtaking(&batch(0, 0, 1), at(60)));
        starts.note_refused(&batch(many, 0, 0), at(60));
        assert!(starts.is_overtaking(&batch(many, 0, 1), at(61)));
        assert_eq!(starts.refused.len(), 1);
    }
}
