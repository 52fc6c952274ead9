//! Appends dead letters, delayed messages and scheduled records to a topic, exactly once.
//!
//! The store is an idempotent producer whose state is in its own log. One round sends at most one batch to each partition. Those batches
//! depend only on the committed state and the messages, so a new leader repeats their sequences and the topic drops the duplicates.
//! A batch that the topic refuses for its size or its content is split. A single message that it refuses is reported to the store.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use futures_util::future::join_all;
use model::{
    ErrorCode, Offset, PartitionId, ProducerEpoch, ProducerId, RecordBatch, RecordBatchBuilder, Sequence,
    TopicPartition,
};
use queue_engine::{TopicAppend, TopicResult};
use queue_types::Message;
use replication::lane::PartitionKey;
use replication::link::{RecordsOperation, RecordsReply, RecordsRequest};
use runtime::{Clock, Effects};
use serde::{Deserialize, Serialize};

use super::warn_limited;
use crate::metadata::TopicImage;
use crate::partitions::leader_calls::{call_leader, error_of};
use crate::partitions::transactions::new_producer_id;
use crate::queues::{losses, streams};
use crate::shard::services::ShardServices;

const VERSION: u8 = 1;

/// How long a topic must be missing to count as deleted. This broker's metadata may be behind its routing table.
const MISSING_TIMEOUT: Duration = Duration::from_secs(5);

const BATCH_BYTES_MAX: usize = 512 << 10;

/// Each refused batch uses up a producer epoch. After this many, the store takes a new producer id.
const EPOCH_MAX: i16 = 16_000;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Producer {
    topic: [u8; 16],
    id: i64,
    /// The topic's partition count and batch size limit for the next round.
    partitions: usize,
    batch_bytes: usize,
    /// Earlier rounds have finished this many of the transfer's first messages, and the later ones in `ahead`.
    done: usize,
    ahead: BTreeSet<usize>,
    /// The finished messages that the topic refused.
    refused: BTreeSet<usize>,
    /// The epoch and next sequence number for each partition.
    sequences: BTreeMap<i32, (i16, i32)>,
}

/// One partition's batch in a round.
struct Part {
    partition: i32,
    /// The positions of its messages in the transfer.
    messages: Vec<usize>,
    batch: Bytes,
}

/// Run one round.
pub(super) async fn append<E: Effects>(shard: &Rc<ShardServices<E>>, transfer: &TopicAppend) -> TopicResult {
    let created = pin!(async {
        while shard.image().topic(&transfer.topic).is_none() {
            shard.current.image_changed().await;
        }
    });
    shard.effects.clock().finish_by(shard.effects.clock().now() + MISSING_TIMEOUT, created).await;
    let Some(topic) = shard.image().topic(&transfer.topic).filter(|topic| !topic.internal).cloned() else {
        return if shard.replicas.has_lease() { TopicResult::Gone } else { TopicResult::Failed };
    };
    round(shard, &topic, transfer).await.unwrap_or_else(|error| {
        warn_limited(shard, &topic.name, "cannot move messages to a topic", &error);
        TopicResult::Failed
    })
}

async fn round<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &TopicImage,
    transfer: &TopicAppend,
) -> anyhow::Result<TopicResult> {
    let mut producer = Producer::decode(&transfer.producer)?;
    let config = shard.replicas.topic_config(topic);
    let bytes_max = config.max_message_bytes.min(BATCH_BYTES_MAX);
    if producer.topic == topic.id.0 {
        // The time of an earlier attempt may be too old for the topic by now.
        let parts = producer.parts(&topic.name, &transfer.messages, shard.effects.clock().unix_ms());
        let sent = parts.iter().map(async |part| {
            let key = PartitionKey { topic: topic.id, partition: PartitionId(part.partition) };
            let request = RecordsRequest { key, operation: RecordsOperation::Append };
            call_leader(shard, request, part.batch.clone()).await.0
        });
        for partition in producer.take_replies(&parts, join_all(sent).await)? {
            let partition = TopicPartition::new(topic.name.clone(), PartitionId(partition));
            losses::report(
                shard,
                &partition,
                &"messages that a queue store has moved to it may be missing or repeated",
            );
        }
    } else {
        let id = new_producer_id(shard).await.map_err(|code| anyhow!("cannot get a producer id: {code}"))?;
        let sequences = BTreeMap::new();
        producer = Producer { topic: topic.id.0, id: id.0, batch_bytes: bytes_max, sequences, ..producer };
    }
    producer.partitions = topic.partitions.len();
    if producer.done < transfer.messages.len() {
        return Ok(TopicResult::Prepared { producer: producer.encode()? });
    }
    (producer.done, producer.batch_bytes) = (0, bytes_max);
    let refused = Vec::from_iter(std::mem::take(&mut producer.refused));
    if !refused.is_empty() && shard.failure_lines.next(shard.effects.clock().now()).is_some() {
        tracing::warn!(
            topic = %topic.name,
            messages = refused.len(),
            "a topic refuses messages that exceed its max.message.bytes or segment.bytes, or lack the key that compaction needs; Kafka records and at-least-once dead letters are retried, and others are dropped"
        );
    }
    Ok(TopicResult::Appended { producer: producer.encode()?, refused })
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
        Ok(postcard::serialize_with_flavor(self, vec![VERSION])?)
    }

    /// The batches of the next round.
    fn parts(&self, topic: &str, messages: &[Message], unix_ms: i64) -> Vec<Part> {
        let mut parts = BTreeMap::new();
        for (at, message) in
            messages.iter().enumerate().skip(self.done).filter(|(at, _)| !self.ahead.contains(at))
        {
            let partition = streams::partition_among(self.partitions, message).0;
            let (epoch, sequence) = self.sequences.get(&partition).copied().unwrap_or_default();
            let empty = || {
                RecordBatchBuilder::new(Offset::ZERO).producer(
                    ProducerId(self.id),
                    ProducerEpoch(epoch),
                    Sequence(sequence),
                )
            };
            let (positions, batch) = parts.entry(partition).or_insert_with(|| (Vec::new(), empty()));
            let is_over = |bytes| batch.count() > 0 && batch.size() + bytes > self.batch_bytes;
            let size_alone = || {
                let mut alone = empty();
                streams::push_record(&mut alone, topic, message, unix_ms);
                alone.size()
            };
            if is_over(RecordBatch::HEADER_SIZE + message.record_bytes_max()) && is_over(size_alone()) {
                break;
            }
            streams::push_record(batch, topic, message, unix_ms);
            positions.push(at);
        }
        parts
            .into_iter()
            .map(|(partition, (messages, batch))| Part { partition, messages, batch: batch.build() })
            .collect()
    }

    /// Take the reply to each part. After an error, the round must be repeated with the earlier state.
    ///
    /// Returns the partitions that disagree with the store about the sequence, because one of the two logs has lost records.
    fn take_replies(&mut self, parts: &[Part], replies: Vec<RecordsReply>) -> anyhow::Result<Vec<i32>> {
        let mut disagreeing = Vec::new();
        for (part, reply) in parts.iter().zip(replies) {
            let (epoch, sequence) = self.sequences.entry(part.partition).or_default();
            if matches!(reply, RecordsReply::Appended { .. }) {
                *sequence = sequence.wrapping_add(part.messages.len().try_into()?) & i32::MAX;
                self.ahead.extend(&part.messages);
                continue;
            }
            match error_of(reply) {
                // The partition has lost the batch before this one, so it cannot have this one.
                (ErrorCode::OutOfOrderSequenceNumber, _) => disagreeing.push(part.partition),
                // The store has lost its later epochs, and cannot know how many there were.
                (ErrorCode::InvalidProducerEpoch, _) => self.topic = [0; 16],
                (
                    ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidRecord,
                    _,
                ) => match part.messages[..] {
                    [only] => {
                        self.ahead.insert(only);
                        self.refused.insert(only);
                    }
                    _ => self.batch_bytes = self.batch_bytes.min(part.batch.len() / 2),
                },
                (code, text) => {
                    bail!("partition {}: {}", part.partition, text.unwrap_or_else(|| code.to_string()))
                }
            }
            // An attempt under a higher size limit may have used these sequences. Other messages would then count as its duplicates.
            (*epoch, *sequence) = (epoch.saturating_add(1), 0);
            if *epoch >= EPOCH_MAX {
                self.topic = [0; 16];
            }
        }
        while self.ahead.remove(&self.done) {
            self.done += 1;
        }
        Ok(disagreeing)
    }
}

#[cfg(test)]
mod tests {
    use model::RecordBatch;
    use queue_types::Envelope;

    use super::*;

    /// Send 100 messages to 3 partitions that take batches of `bytes_max`. Returns the state, and the messages of each partition.
    fn transfer(size_of: impl Fn(u8) -> usize, bytes_max: usize) -> (Producer, Vec<Vec<u8>>) {
        let message = |key| {
            Message::new(
                &Envelope { routing_key: &[key], properties: &[0, 0], ..Envelope::default() },
                &vec![0; size_of(key)],
            )
        };
        let messages: Vec<_> = (0..100).map(message).collect();
        let mut producer = Producer { id: 7, partitions: 3, batch_bytes: 1_000, ..Producer::default() };
        let (mut ends, mut stored) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        while producer.done < messages.len() {
            let parts = producer.parts("t", &messages, 5);
            producer = Producer::decode(&producer.encode().expect("encodes")).expect("decodes");
            let repeated = producer.parts("t", &messages, i64::MAX / 2);
            assert!(repeated.iter().map(|it| &it.messages).eq(parts.iter().map(|it| &it.messages)));
            let replies = repeated.iter().map(|part| {
                let batch = RecordBatch::parse(&part.batch).expect("whole");
                let end = ends.entry((part.partition, batch.producer_epoch().0)).or_insert(0);
                assert_eq!(batch.base_sequence().0, *end, "sequences have no gaps and are used once");
                *end += batch.record_count();
                if batch.size() > bytes_max {
                    return RecordsReply::Failed { code: ErrorCode::MessageTooLarge.code(), message: None };
                }
                let keys = batch.into_iter().map(|record| record.expect("whole").key.expect("has a key")[0]);
                stored.entry(part.partition).or_default().extend(keys);
                RecordsReply::Appended { base_offset: Offset::ZERO }
            });
            producer.take_replies(&repeated, replies.collect()).expect("all outcomes are known");
        }
        assert!(stored.len() == 3 && stored.values().all(|keys| keys.is_sorted_by(|a, b| a < b)));
        (producer, stored.into_values().collect())
    }

    #[test]
    fn a_successor_repeats_each_round_and_sequences_have_no_gaps() {
        let (producer, stored) = transfer(|_| 100, 1_000);
        assert_eq!(stored.concat().len(), 100);
        assert!(
            producer.sequences.values().all(|(epoch, _)| *epoch == 0),
            "every batch was within the limit"
        );
    }

    #[test]
    fn a_producer_epoch_from_lost_records_is_left_for_a_new_producer_id() {
        let mut producer =
            Producer { topic: [1; 16], partitions: 1, batch_bytes: 1_000, ..Producer::default() };
        let parts = producer.parts(
            "t",
            &[Message::new(&Envelope { properties: &[0, 0], ..Envelope::default() }, b"")],
            5,
        );
        let fenced = RecordsReply::Failed { code: ErrorCode::InvalidProducerEpoch.code(), message: None };
        producer.take_replies(&parts, vec![fenced]).expect("it is not repeated for ever");
        assert_eq!((producer.topic, producer.done), ([0; 16], 0));
    }

    #[test]
    fn only_messages_that_are_too_large_by_themselves_are_refused() {
        for bytes_max in [1_000, 400] {
            let (producer, stored) = transfer(|key| if key % 33 == 0 { 2_000 } else { 100 }, bytes_max);
            assert_eq!((producer.refused, stored.concat().len()), ([0, 33, 66, 99].into(), 96));
        }
    }
}
