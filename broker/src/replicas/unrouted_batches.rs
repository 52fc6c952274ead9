//! Batches that were refused because this broker did not know their topic or partition yet.
//!
//! Such a batch never reaches the shard of its partition, so that shard's [`ProducerStarts`] cannot keep the next batch of the producer from
//! overtaking it. The shard that received both does.

use std::hash::{DefaultHasher, Hash, Hasher};

use model::{PartitionId, TopicId, Uuid};
use runtime::Monotonic;

use super::producer_starts::IN_FLIGHT;
use super::{ProducerStarts, SentBatch};

/// A partition as a request names it: by the topic's name or by its id.
pub(crate) type NamedPartition<'a> = (&'a str, TopicId, i32);

/// Lives on every shard.
#[derive(Debug, Default)]
pub(crate) struct UnroutedBatches {
    starts: ProducerStarts,
    /// From then on no refusal matters, and batches need not be parsed.
    quiet_from: Monotonic,
}

impl UnroutedBatches {
    /// Note a batch that its producer will send again.
    pub(crate) fn note_refused(&mut self, to: NamedPartition<'_>, batch: &[u8], now: Monotonic) {
        if let Some(sent) = parse(to, batch) {
            self.starts.note_refused(&sent, now);
            self.quiet_from = now + IN_FLIGHT;
        }
    }

    /// Whether no refusal matters any more.
    pub(crate) fn is_quiet(&self, now: Monotonic) -> bool {
        now >= self.quiet_from
    }

    /// Whether a batch may go to its partition: it does not overtake one that was refused.
    pub(crate) fn admit(&mut self, to: NamedPartition<'_>, batch: &[u8], now: Monotonic) -> bool {
        if self.is_quiet(now) {
            return true;
        }
        let Some(sent) = parse(to, batch) else { return true };
        let overtakes = self.starts.follows_refusal(&sent, now);
        if !overtakes {
            self.starts.note_taken(&sent);
        }
        !overtakes
    }
}

/// The topic's id may be unknown, so a hash stands in for it. A collision only delays a batch.
fn parse((name, id, partition): NamedPartition<'_>, batch: &[u8]) -> Option<SentBatch> {
    let mut hasher = DefaultHasher::new();
    (name, id).hash(&mut hasher);
    SentBatch::parse((Uuid(u128::from(hasher.finish()).to_be_bytes()), PartitionId(partition)), batch)
}
