//! DeleteRecords: moves the start of logs forward (KIP-107).

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::{LeaderEpoch, Offset, TopicId};
use net::protocol::ErrorCode;
use net::protocol::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use runtime::{Clock, Effects, Monotonic};
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::named_topic::named_partition;
use crate::kafka::named_twice::Repeated;
use crate::kafka::request::RequestContext;
use crate::metadata::TopicImage;
use crate::partitions::errors::{code_for_tools, partition_error_code, read_error_code};
use crate::partitions::owners::{PartitionQuestion, ask_owners};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// Up to the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// How often the followers are looked at until they have deleted, too.
const LOOK: Duration = Duration::from_millis(5);

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DeleteRecordsRequest<'_>,
) -> DeleteRecordsResponse {
    let image = shard.image();
    let named = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |partition| (partition.partition_index, topic.name))
    });
    // Of a partition that is named several times the last counts, as in Kafka.
    let repeated = &Repeated::of(named);
    let questions = request.topics.iter().flat_map(|asked| {
        let topic = Access::of(shard, context).named_topic(&image, false, (asked.name, TopicId::ZERO));
        let refused = topic.ok().and_then(|topic| refused(shard, topic));
        asked.partitions.iter().map(move |partition| {
            let known = named_partition(topic, partition.partition_index);
            let of = known.and_then(|known| refused.map_or(Ok(known), Err));
            PartitionQuestion { of, leader_epoch: LeaderEpoch::NONE, question: partition.offset }
        })
    });
    let questions = questions.enumerate().filter(|(place, _)| !repeated.is_superseded(*place));
    let questions = questions.map(|(_, question)| question);
    let deadline =
        shard.effects.clock().now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let delete =
        move |partition: Rc<Partition<E>>, offset| async move { delete(&partition, offset, deadline).await };
    let mut answers = ask_owners(shard, questions, delete).await.into_iter();
    let audit = |topic: &str, partition: i32, outcome: Result<Offset, ErrorCode>| {
        let details = || json!({"topic": topic, "partition": partition, "before_offset": outcome.ok().map(|start| start.0)});
        Access::of(shard, context).audit_attempt(
            "records_deleted",
            outcome.err().map_or(0, ErrorCode::code),
            details,
        );
    };
    let mut places = 0..;
    let topics = request.topics.iter().map(|asked| {
        let once =
            asked.partitions.iter().zip(&mut places).filter(|(_, place)| !repeated.is_superseded(*place));
        let partitions = once
            .zip(&mut answers)
            .inspect(|((partition, _), outcome)| audit(asked.name, partition.partition_index, *outcome))
            .map(|((partition, _), outcome)| DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark: outcome.map_or(-1, |start| start.0),
                error_code: outcome.err().map_or(0, |code| {
                    code_for_tools(shard, (asked.name, partition.partition_index), code).code()
                }),
            });
        DeleteRecordsTopicResult { name: asked.name.to_owned(), partitions: partitions.collect() }
    });
    let topics = topics.filter(|topic| !topic.partitions.is_empty());
    DeleteRecordsResponse { throttle_time_ms: 0, topics: topics.collect() }
}

/// Why no records of a topic may be deleted.
fn refused<E: Effects>(shard: &ShardServices<E>, topic: &Arc<TopicImage>) -> Option<ErrorCode> {
    if topic.internal {
        return Some(ErrorCode::InvalidTopicException);
    }
    if let Err(error) = topic.check_not_mirrored() {
        return Some(error.code);
    }
    // Kafka's rule: what compaction keeps is not to be cut off.
    let config = shard.replicas.topic_config(topic);
    (config.cleanup_compact && !config.cleanup_delete).then_some(ErrorCode::PolicyViolation)
}

async fn delete<E: Effects>(
    partition: &Partition<E>,
    offset: i64,
    deadline: Monotonic,
) -> Result<Offset, ErrorCode> {
    let to = match offset {
        HIGH_WATERMARK => partition.high_watermark(),
        offset if offset < 0 || Offset(offset) > partition.high_watermark() => {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        offset => Offset(offset),
    };
    let clock = partition.effects.clock();
    if partition.is_tiered() {
        let trimmed = clock.finish_by(deadline, Box::pin(partition.trim(to))).await;
        trimmed.ok_or(ErrorCode::RequestTimedOut)??;
    }
    partition.log.advance_log_start(to).await.map_err(|error| read_error_code(&error))?;
    // Any of them may lead next.
    loop {
        partition.check_leads(LeaderEpoch::NONE).map_err(|error| partition_error_code(&error))?;
        match partition.low_watermark() {
            low if low >= to => return Ok(low.min(partition.log_start())),
            _ if clock.now() >= deadline => return Err(ErrorCode::RequestTimedOut),
            _ => clock.sleep(LOOK).await,
        }
    }
}
