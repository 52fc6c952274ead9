//! OffsetForLeaderEpoch: where an epoch ended (KIP-101, KIP-320).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{LeaderEpoch, PartitionId, TopicId};
use net::protocol::ErrorCode;
use net::protocol::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use runtime::Effects;

use crate::kafka::access::{Access, THE_CLUSTER};
use crate::kafka::named_topic::{named_partition, named_topic};
use crate::kafka::request::RequestContext;
use crate::partitions::errors::{partition_error_code, read_error_code};
use crate::partitions::owners::{PartitionQuestion, ask_owners};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 2..=4;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest<'_>,
) -> OffsetForLeaderEpochResponse {
    let (image, access) = (shard.image(), Access::of(shard, context));
    let questions = request.topics.iter().flat_map(|asked| {
        let allowed = if access.has(THE_CLUSTER) { Ok(()) } else { access.topic(asked.topic) };
        let topic = allowed.and_then(|()| named_topic(&image, false, (asked.topic, TopicId::ZERO)));
        asked.partitions.iter().map(move |partition| PartitionQuestion {
            of: named_partition(topic, partition.partition),
            leader_epoch: LeaderEpoch(partition.current_leader_epoch),
            question: LeaderEpoch(partition.leader_epoch),
        })
    });
    let find = async |partition: Rc<Partition<E>>, epoch| {
        partition.check_end_known().map_err(|error| partition_error_code(&error))?;
        partition.check_record_epoch(epoch).map_err(|error| partition_error_code(&error))?;
        partition.end_offset_for_epoch(epoch).await.map_err(|error| read_error_code(&error))
    };
    let mut answers = ask_owners(shard, questions, find).await.into_iter();
    let topics = request.topics.iter().map(|asked| {
        let partitions = asked.partitions.iter().zip(&mut answers);
        OffsetForLeaderTopicResult {
            topic: asked.topic.to_owned(),
            partitions: partitions
                .map(|(asked, answer)| end_offset(PartitionId(asked.partition), answer))
                .collect(),
        }
    });
    OffsetForLeaderEpochResponse { throttle_time_ms: 0, topics: topics.collect() }
}

fn end_offset(id: PartitionId, answer: Result<(LeaderEpoch, model::Offset), ErrorCode>) -> EpochEndOffset {
    match answer {
        Ok((epoch, offset)) => {
            EpochEndOffset { error_code: 0, partition: id.0, leader_epoch: epoch.0, end_offset: offset.0 }
        }
        Err(code) => {
            EpochEndOffset { error_code: code.code(), partition: id.0, leader_epoch: -1, end_offset: -1 }
        }
    }
}
