//! Appends dead letters and delayed messages to the topic of a stream queue, exactly once.
//!
//! The store is an idempotent producer whose state is in its own log. One round sends at most one batch to each partition. Those batches
//! depend only on the committed state and the messages, so a new leader repeats them exactly and the topic drops the duplicates.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::join_all;
use model::{ErrorCode, Offset, PartitionId, ProducerEpoch, ProducerId, RecordBatchBuilder, Sequence};
use queue_engine::{TopicAppend, TopicResult};
use replication::lane::PartitionKey;
use replication::link::{RecordsOperation, RecordsReply, RecordsRequest};
use runtime::{Clock, Effects};
use serde::{Deserialize, Serialize};

use super::warn_limited;
use crate::metadata::TopicImage;
use crate::partitions::leader_calls::{call_leader, error_of};
use crate::partitions::transactions::new_producer_id;
use crate::queues::streams;
use crate::shard::services::ShardServices;

const VERSION: u8 = 1;

/// How long a topic must be missing to count as deleted. This broker's metadata may be behind its routing table.
const MISSING_TIMEOUT: Duration = Duration::from_secs(5);

const BATCH_BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Producer {
    topic: [u8; 16],
    id: i64,
    /// The topic's partition count and batch size limit for the next round.
    partitions: usize,
    batch_bytes: usize,
    /// How many of the transfer's messages earlier rounds have appended.
    done: usize,
    /// The epoch and next sequence number for each partition.
    sequences: BTreeMap<i32, (i16, i32)>,
}

/// Run one round.
pub(super) async fn append<E: Effects>(shard: &Rc<ShardServices<E>>, transfer: &TopicAppend) -> TopicResult {
    if shard.image().topic(&transfer.topic).is_none() {
        shard.effects.clock().sleep(MISSING_TIMEOUT).await;
    }
    let Some(topic) = shard.image().topic(&transfer.topic).filter(|topic| !topic.internal).cloned() else {
        return if shard.replicas.has_lease() { TopicResult::Gone } else { TopicResult::Failed };
    };
    round(shard, &topic, transfer).await.unwrap_or_else(|error| {
        warn_limited(shard, &topic.name, "cannot move messages to a stream queue", &error);
        TopicResult::Failed
    })
}

async fn round<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &TopicImage,
    transfer: &TopicAppend,
) -> anyhow::Result<TopicResult> {
    let mut producer = Producer::decode(&transfer.producer)?;
    if producer.topic == topic.id.0 {
        let sent = producer.batches(transfer).into_iter().map(async |(partition, batch)| {
            let key = PartitionKey { topic: topic.id, partition: PartitionId(partition) };
            let request = RecordsRequest { key, operation: RecordsOperation::Append };
            (partition, batch.count(), call_leader(shard, request, batch.build()).await.0)
        });
        if !producer.take_replies(join_all(sent).await)? {
            return Ok(TopicResult::Prepared { producer: producer.encode()? });
        }
    } else {
        let id = new_producer_id(shard).await.map_err(|code| anyhow!("cannot get a producer id: {code}"))?;
        producer = Producer { topic: topic.id.0, id: id.0, done: producer.done, ..Producer::default() };
    }
    producer.partitions = topic.partitions.len();
    producer.batch_bytes = shard.replicas.topic_config(topic).max_message_bytes.min(BATCH_BYTES_MAX);
    if producer.done < transfer.messages.len() {
        return Ok(TopicResult::Prepared { producer: producer.encode()? });
    }
    producer.done = 0;
    Ok(TopicResult::Appended { producer: producer.encode()? })
}

impl Producer {
    fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        match bytes {
            [] => Ok(Self::default()),
            [VERSION, state @ ..] => Ok(postcard::from_bytes(state)?),
            [version, ..] => bail!("the producer state has the unknown version {version}"),
        }
    }

    fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok(postcard::to_extend(self, vec![VERSION])?)
    }

    /// The batches of the next round, by partition.
    fn batches(&self, transfer: &TopicAppend) -> BTreeMap<i32, RecordBatchBuilder> {
        let mut batches = BTreeMap::new();
        for message in transfer.messages.iter().skip(self.done) {
            let partition = streams::partition_among(self.partitions, message).0;
            let (epoch, sequence) = self.sequences.get(&partition).copied().unwrap_or_default();
            let empty = || {
                RecordBatchBuilder::new(Offset::ZERO).producer(
                    ProducerId(self.id),
                    ProducerEpoch(epoch),
                    Sequence(sequence),
                )
            };
            let (batch, mut alone) = (batches.entry(partition).or_insert_with(empty), empty());
            streams::push_record(&mut alone, message, transfer.timestamp_ms);
            if batch.count() > 0 && batch.size() + alone.size() > self.batch_bytes {
                break;
            }
            streams::push_record(batch, message, transfer.timestamp_ms);
        }
        batches
    }

    /// Take the partition, record count and reply of each batch. Returns false if the round must be repeated with the changed state.
    fn take_replies(&mut self, replies: Vec<(i32, i32, RecordsReply)>) -> anyhow::Result<bool> {
        let mut appended = Vec::new();
        for (partition, count, reply) in replies {
            if matches!(reply, RecordsReply::Appended { .. }) {
                appended.push((partition, count));
                continue;
            }
            let (code, message) = error_of(reply);
            if code != ErrorCode::OutOfOrderSequenceNumber {
                bail!("partition {partition}: {}", message.unwrap_or_else(|| code.to_string()));
            }
            // The partition has lost the batch before this one, so it cannot have this one.
            let numbers = self.sequences.entry(partition).or_default();
            *numbers = (numbers.0.checked_add(1).context("the producer epochs are used up")?, 0);
            return Ok(false);
        }
        for (partition, count) in appended {
            let (_, sequence) = self.sequences.entry(partition).or_default();
            *sequence = sequence.wrapping_add(count) & i32::MAX;
            self.done += usize::try_from(count)?;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use model::RecordBatch;
    use queue_types::{Envelope, Message};

    use super::*;

    #[test]
    fn a_successor_repeats_each_round_and_sequences_have_no_gaps() {
        let message = |key| {
            Message::new(
                &Envelope { routing_key: &[key], properties: &[0, 0], ..Envelope::default() },
                &[0; 100],
            )
        };
        let messages = (0..100).map(message).collect();
        let transfer = TopicAppend { topic: "t".into(), producer: Vec::new(), timestamp_ms: 5, messages };
        let built = |it: &Producer| {
            Vec::from_iter(it.batches(&transfer).into_iter().map(|(at, batch)| (at, batch.build())))
        };
        let mut producer = Producer { id: 7, partitions: 3, batch_bytes: 1_000, ..Producer::default() };
        let mut ends = BTreeMap::new();
        while producer.done < 100 {
            let successor = Producer::decode(&producer.encode().expect("encodes")).expect("decodes");
            assert_eq!(built(&successor), built(&producer));
            let replies = built(&producer).into_iter().map(|(partition, bytes)| {
                let (batch, end) =
                    (RecordBatch::parse(&bytes).expect("whole"), ends.entry(partition).or_insert(0));
                assert!(batch.size() <= 1_000 && batch.base_sequence().0 == *end);
                *end += batch.record_count();
                (partition, batch.record_count(), RecordsReply::Appended { base_offset: Offset::ZERO })
            });
            assert!(producer.take_replies(replies.collect()).expect("all were appended"));
        }
        assert_eq!((ends.len(), ends.values().sum::<i32>()), (3, 100));
    }
}
