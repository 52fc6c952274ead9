//! Builds the dead letters of a share-partition (KIP-1191). The store appends each to its topic once.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use model::ErrorCode;
use queue_types::{DeathReason, KafkaRecord, Message, ShareKey, ShareOp, ShareRecords, ShareReply};
use runtime::sync::Semaphore;
use runtime::{Clock, Effects};

use super::owner::Owner;
use super::partition_key;
use super::selection::{Selection, each_wanted};
use crate::config::TopicConfig;
use crate::metadata::{NewTopic, TopicAssignment};
use crate::partitions::topic_creation;
use crate::queues::streams::read_record;

const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// One command has up to this many letters, and ends with the letter that exceeds this size.
const LETTERS_MAX: u32 = 512;
const BYTES_MAX: usize = 256 << 10;
/// The commands with letters that a shard builds or has in flight.
const WRITERS_MAX: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

struct Writers(Semaphore);

type Dead = (ShareRecords, DeathReason);

/// What all dead letters of a share-partition have in common.
#[derive(Clone)]
pub(super) struct Template {
    pub(super) key: ShareKey,
    pub(super) topic: Arc<str>,
    /// `max.message.bytes` of the dead-letter topic.
    pub(super) batch_bytes_max: usize,
}

impl Template {
    fn letter(&self, offset: u64, (records, reason): &Dead, original: KafkaRecord<'_>) -> Message {
        let partition = self.key.partition.index;
        let cause = match reason {
            DeathReason::Rejected => "Offset rejected by client.",
            DeathReason::Expired => "Offset expired.",
            DeathReason::DeliveryLimit | DeathReason::MaxLength => {
                "Offset delivery count exceeded the threshold."
            }
        };
        let headers = [
            ("__dlq.errors.topic", &*self.topic),
            ("__dlq.errors.partition", &partition.to_string()),
            ("__dlq.errors.offset", &offset.to_string()),
            ("__dlq.errors.group", &self.key.group),
            ("__dlq.errors.delivery.count", &records.deliveries.to_string()),
            ("__dlq.errors.message", cause),
        ];
        let offset = offset.cast_signed();
        let record = KafkaRecord { topic: &self.topic, partition, offset, keeps_partition: true, ..original };
        Message::from_kafka(&record, headers.iter().map(|(name, value)| (*name, Some(value.as_bytes()))))
    }

    /// Whether the dead-letter topic takes a batch with only this letter.
    fn fits(&self, letter: &Message) -> bool {
        letter.record_bytes_max() + model::RecordBatch::HEADER_SIZE <= self.batch_bytes_max || {
            let mut alone = model::RecordBatchBuilder::new(model::Offset::ZERO);
            crate::queues::streams::push_record(&mut alone, "", letter, 0);
            alone.size() <= self.batch_bytes_max
        }
    }

    /// The letters for the first of these ascending records below `until`. One that is not in `batches`, or is too large, has only headers.
    pub(super) fn letters(&self, dead: &[Dead], batches: &[Bytes], mut until: u64) -> Vec<(u64, Message)> {
        let wanted = Vec::from_iter(dead.iter().map(|it| it.0.clone()));
        let (mut copies, mut bytes) = (BTreeMap::new(), 0);
        each_wanted(batches, &wanted, |offset, batch, raw| {
            if bytes > BYTES_MAX {
                until = until.min(offset);
                return Err(io::ErrorKind::QuotaExceeded.into());
            }
            let of = &dead[wanted.partition_point(|it| it.offsets.end <= offset)];
            let letter = self.letter(offset, of, read_record(batch, raw)?.0);
            if self.fits(&letter) {
                bytes += letter.as_bytes().len();
                copies.insert(offset, letter);
            }
            Ok(())
        });
        let (mut letters, mut bytes) = (Vec::new(), 0);
        for (offset, of) in dead.iter().flat_map(|of| of.0.offsets.clone().map(move |offset| (offset, of))) {
            if offset >= until || bytes > BYTES_MAX {
                break;
            }
            let letter =
                copies.remove(&offset).unwrap_or_else(|| self.letter(offset, of, KafkaRecord::default()));
            bytes += letter.as_bytes().len();
            letters.push((offset, letter));
        }
        letters
    }
}

impl<E: Effects> Owner<E> {
    /// Hand the store a letter for each dead record. They wait while the dead-letter topic is unusable.
    pub(super) async fn write_dead_letters(&self) {
        let mut warns_from = self.now();
        loop {
            while !self.ledger.borrow().status.work.has_dead {
                self.changed.notified().await;
            }
            match Box::pin(self.write_some()).await {
                Ok(true) => continue,
                Err(error)
                    if self.now() >= warns_from && self.shard.failure_lines.next(self.now()).is_some() =>
                {
                    warns_from = self.now() + WARNING_INTERVAL;
                    // The coordinator ends the wait if the group has been deleted.
                    self.shared.touch();
                    tracing::warn!(group = ?self.key.group, error = format!("{error:#}"), "cannot write the dead letters of a share group; retrying");
                }
                Ok(false) | Err(_) => {}
            }
            self.shard.effects.clock().sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns whether the store has taken any.
    async fn write_some(&self) -> anyhow::Result<bool> {
        self.refresh();
        let target = self.options.borrow().settings.dead_letter_topic.clone();
        let Some(target) = target else { return Ok(false) };
        let batch_bytes_max = self.check_target(&target).await?;
        let Ok(ShareReply::Dead(dead)) = self.send(ShareOp::ListDead(LETTERS_MAX)).await else {
            return Ok(false);
        };
        let writers = self.shard.extension(|| Writers(Semaphore::new(WRITERS_MAX)));
        let turn = writers.0.acquire(1).await;
        let letters = self.build(&dead, batch_bytes_max).await?;
        if letters.is_empty() {
            return Ok(!self.ledger.borrow().status.work.has_dead);
        }
        let mut reply = self.send(ShareOp::DeadLetters(letters));
        let quick = self.shard.effects.clock().finish_by(self.now() + RETRY_PAUSE, &mut reply).await;
        // A store that is down must not hold up the letters for other stores.
        drop(turn);
        Ok(matches!(if let Some(reply) = quick { reply } else { reply.await }, Ok(ShareReply::Done)))
    }

    async fn build(
        &self,
        dead: &[Dead],
        batch_bytes_max: usize,
    ) -> anyhow::Result<Vec<(u64, Option<Message>)>> {
        let (image, mut letters, mut bytes) = (self.shard.image(), Vec::new(), 0);
        let Some(source) = image.topic_by_id(partition_key(&self.key).topic) else { return Ok(letters) };
        let copies = image
            .group_settings(&self.shard.config(), &self.key.group)
            .is("errors.deadletterqueue.copy.record.enable", "true");
        let template = Template { key: self.key.clone(), topic: Arc::clone(&source.name), batch_bytes_max };
        for ascending in dead.chunk_by(|a, b| a.0.offsets.end <= b.0.offsets.start) {
            let mut found = Selection { until: if copies { 0 } else { u64::MAX }, ..Selection::default() };
            let wanted = Vec::from_iter(ascending.iter().map(|it| it.0.clone()));
            self.read(&wanted, (BYTES_MAX, true), false, &mut found)
                .await
                .context("cannot read the records")?;
            let (template, some, until) = (template.clone(), ascending.to_vec(), found.until);
            let built = self
                .decode(found.batches, move |batches| template.letters(&some, batches, until))
                .await
                .unwrap_or_default();
            let is_complete = built.last().map(|it| it.0 + 1) == wanted.last().map(|it| it.offsets.end);
            bytes += built.iter().map(|it| it.1.as_bytes().len()).sum::<usize>();
            letters.extend(built.into_iter().map(|(offset, letter)| (offset, Some(letter))));
            if !is_complete || bytes > BYTES_MAX {
                break;
            }
        }
        Ok(letters)
    }

    /// Apply Kafka's rules to the dead-letter topic, and create it if they allow. Returns the size limit for a letter.
    async fn check_target(&self, name: &str) -> anyhow::Result<usize> {
        let config = self.shard.config();
        let prefix = config.dead_letter_prefix();
        ensure!(!name.starts_with("__"), "the name of topic {name:?} must not start with '__'");
        ensure!(
            name.starts_with(&prefix),
            "the name of topic {name:?} must start with {prefix:?} (errors.deadletterqueue.topic.name.prefix)"
        );
        if self.shard.image().topic(name).is_none() && config.creates_dead_letter_topics() {
            let topic = NewTopic {
                name: name.to_owned(),
                assignment: TopicAssignment::Count { partitions: -1, replication_factor: -1 },
                configs: vec![(TOPIC_ENABLE.to_owned(), Some("true".to_owned()))],
            };
            if let Some(Err(error)) = topic_creation::create(&self.shard, vec![topic]).await.pop()
                && error.code != ErrorCode::TopicAlreadyExists
            {
                bail!("cannot create topic {name:?}: {}", error.message);
            }
        }
        let image = self.shard.image();
        let topic = image
            .topic(name)
            .with_context(|| format!("topic {name:?} does not exist; create it with {TOPIC_ENABLE}=true"))?;
        let is_enabled =
            topic.configs.get(TOPIC_ENABLE).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        ensure!(is_enabled, "topic {name:?} needs the setting {TOPIC_ENABLE}=true");
        Ok(TopicConfig::resolve(&config, &topic.configs).max_message_bytes.min(config.queue_publish_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_letter_fits_up_to_the_last_byte_of_the_limit() {
        let value = vec![7; 1_000_000];
        let letter = Message::from_kafka(
            &KafkaRecord { value: Some(&value), ..KafkaRecord::default() },
            std::iter::empty(),
        );
        let size = model::RecordBatchBuilder::new(model::Offset::ZERO).record(0, None, Some(&value)).size();
        let key = ShareKey { group: "g".into(), partition: queue_types::TopicPartition::default() };
        let fits =
            |batch_bytes_max| Template { key: key.clone(), topic: "t".into(), batch_bytes_max }.fits(&letter);
        assert_eq!([size - 1, size].map(fits), [false, true]);
    }
}
