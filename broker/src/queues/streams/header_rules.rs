//! Validates what producers send to a topic on which the `millrace-*` headers apply.

use std::io;
use std::sync::Arc;

use model::{ErrorCode, RecordBatch, TimestampType};
use queue_types::{Header, KafkaRecord, QueueHeaders};
use runtime::{Clock, Effects};
use storage::ClientBatch;

use super::read_record;
use crate::config::delivery::{DeliverTo, has_queue_headers};
use crate::metadata::TopicImage;
use crate::partitions::append::Outcome;
use crate::shard::services::ShardServices;

/// A response names at most this many records of a batch.
const OFFENDERS_MAX: usize = 100;

struct Rules {
    unix_ms: i64,
    has_append_time: bool,
    /// Share groups read a delayed record from the topic, so it has to be there when it is due.
    retention_ms: Option<u64>,
    target: Option<TargetRules>,
}

/// What the target of a schedule topic would refuse, long after the producer could be told.
struct TargetRules {
    name: Arc<str>,
    needs_key: bool,
    batch_bytes_max: usize,
}

/// Check the records of a batch for `topic`. A batch that is malformed passes, because its log refuses it.
pub(crate) async fn check_headers<E: Effects>(
    shard: &ShardServices<E>,
    topic: &TopicImage,
    batch: &ClientBatch,
) -> Result<(), Outcome> {
    let (image, config) = (shard.image(), shard.replicas.topic_config(topic));
    let target = match DeliverTo::of(&topic.configs) {
        Some(DeliverTo::Topic(name)) => image.topic(name),
        _ => None,
    };
    let retention_ms =
        match (has_queue_headers(&topic.configs) && config.cleanup_delete, DeliverTo::of(&topic.configs)) {
            (false, _) => None,
            (true, None) => config.retention_ms,
            (true, Some(_)) => {
                crate::config::TopicConfig::as_set(&shard.config(), &topic.configs).retention_ms
            }
        };
    let rules = Rules {
        unix_ms: shard.effects.clock().unix_ms(),
        has_append_time: config.timestamp_type == TimestampType::LogAppendTime,
        retention_ms,
        target: target.map(|target| {
            let config = shard.replicas.topic_config(target);
            let segment_bytes = usize::try_from(config.segment_bytes).unwrap_or(usize::MAX);
            TargetRules {
                name: Arc::clone(&target.name),
                needs_key: config.cleanup_compact,
                batch_bytes_max: config.max_message_bytes.min(segment_bytes),
            }
        }),
    };
    let record_bytes_max = match DeliverTo::of(&topic.configs) {
        Some(_) => super::record_bytes_max(&shard.config()),
        None => super::record_bytes_max(&shard.config()).max(config.max_message_bytes),
    };
    let inspected = shard.records.inspect(batch, record_bytes_max, move |batch| rules.offenders(batch)).await;
    let records = inspected.map_err(|error| Outcome::refused(ErrorCode::InvalidRecord, error.to_string()))?;
    let Some((index, problem)) = records.first() else { return Ok(()) };
    let message = format!("one or more records have been rejected; record {index}: {problem}");
    Err(Outcome::Failed { code: ErrorCode::InvalidRecord, message: Some(message), records })
}

impl Rules {
    /// The index of each record that breaks a rule, and a sentence about it.
    fn offenders(&self, batch: &RecordBatch<'_>) -> Vec<(i32, String)> {
        let (mut found, mut index) = (Vec::new(), 0);
        let walked = storage::each_record(batch, |raw| {
            let (record, headers) = read_record(batch, &raw)?;
            found.extend(self.check(&record, headers, raw.bytes.len()).err().map(|problem| (index, problem)));
            index += 1;
            if found.len() < OFFENDERS_MAX { Ok(()) } else { Err(io::ErrorKind::QuotaExceeded.into()) }
        });
        if let (Err(error), true) = (walked, found.is_empty()) {
            found.push((index, error.to_string()));
        }
        found
    }

    fn check<'a>(
        &self,
        record: &KafkaRecord<'_>,
        headers: impl Iterator<Item = Header<'a>>,
        bytes: usize,
    ) -> Result<(), String> {
        let asked = QueueHeaders::of_record(headers).map_err(|error| error.to_string())?;
        let timestamp = if self.has_append_time { self.unix_ms } else { record.unix_ms };
        if timestamp < 0 && asked.delay_ms.or(asked.ttl_ms).is_some() {
            return Err("a record with a delay or a TTL needs a timestamp, from which they run".to_owned());
        }
        let start = timestamp.max(self.unix_ms);
        let remaining_ms = asked.checked_delay_ms(timestamp, start).map_err(|error| error.to_string())?;
        let delay_ms = asked.remaining_delay_ms(timestamp, if timestamp < 0 { start } else { timestamp });
        if let Some(retention_ms) = self.retention_ms.filter(|&limit| remaining_ms > 0 && delay_ms > limit) {
            return Err(format!(
                "the delay of {delay_ms} ms is longer than the topic's retention.ms of {retention_ms}, so the record could be deleted before it is due"
            ));
        }
        match &self.target {
            Some(TargetRules { name, needs_key: true, .. }) if record.key.is_none() => {
                Err(format!("the record has no key, which the compacted target topic '{name}' requires"))
            }
            Some(TargetRules { name, batch_bytes_max, .. })
                if RecordBatch::HEADER_SIZE + bytes > *batch_bytes_max =>
            {
                Err(format!(
                    "the record has {bytes} bytes uncompressed, but the target topic '{name}' takes batches of at most {batch_bytes_max} bytes"
                ))
            }
            _ => Ok(()),
        }
    }
}
