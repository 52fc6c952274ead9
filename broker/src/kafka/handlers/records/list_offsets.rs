//! ListOffsets: the offset that belongs to a time, or to one of the special times.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{LeaderEpoch, Offset, TopicId};
use net::protocol::ErrorCode;
use net::protocol::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use runtime::Effects;
use storage::{ReadError, TimestampOffset};

use super::fetch::READ_COMMITTED;
use crate::kafka::access::Access;
use crate::kafka::named_topic::named_partition;
use crate::kafka::named_twice::Repeated;
use crate::kafka::request::RequestContext;
use crate::partitions::errors::{code_for_tools, partition_error_code, read_error_code};
use crate::partitions::owners::{PartitionQuestion, ask_owners};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=11;

/// The special timestamps of the request, with the version that brought them.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: (i64, i16) = (-3, 7);
const EARLIEST_LOCAL: (i64, i16) = (-4, 8);
const LATEST_TIERED: (i64, i16) = (-5, 9);
const EARLIEST_PENDING_UPLOAD: (i64, i16) = (-6, 11);

/// A client with this replica id gets the end of the log, including what is not committed yet.
const DEBUGGING_REPLICA: i32 = -2;

/// From this version on clients know [`ErrorCode::OffsetNotAvailable`].
const VERSION_NOT_AVAILABLE: i16 = 5;

/// From this version on the response tells the leader epoch.
const VERSION_LEADER_EPOCH: i16 = 4;

#[derive(Debug, Clone, Copy)]
struct Question {
    timestamp: i64,
    version: i16,
    committed_only: bool,
    is_for_debugging: bool,
}

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ListOffsetsRequest<'_>,
) -> ListOffsetsResponse {
    let image = shard.image();
    let named = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |partition| (partition.partition_index, topic.name))
    });
    let repeated = &Repeated::of(named);
    let committed_only = request.isolation_level == READ_COMMITTED;
    let is_for_debugging = request.replica_id == DEBUGGING_REPLICA;
    let questions = request.topics.iter().flat_map(|asked| {
        let topic = Access::of(shard, context).named_topic(&image, false, (asked.name, TopicId::ZERO));
        asked.partitions.iter().map(move |partition| {
            let question = Question {
                timestamp: partition.timestamp,
                version: context.api_version,
                committed_only,
                is_for_debugging,
            };
            PartitionQuestion {
                of: named_partition(topic, partition.partition_index),
                leader_epoch: LeaderEpoch(partition.current_leader_epoch),
                question,
            }
        })
    });
    // Kafka refuses a partition that is named several times, and says so once.
    let questions = questions.enumerate().filter(|(place, _)| !repeated.is_superseded(*place));
    let questions = questions.map(|(place, asked)| PartitionQuestion {
        of: if repeated.is_last(place) { Err(ErrorCode::InvalidRequest) } else { asked.of },
        ..asked
    });
    let find = async |partition: Rc<Partition<E>>, question| find(&partition, question).await;
    let mut answers = ask_owners(shard, questions, find).await.into_iter();
    let mut places = 0..;
    let topics = request.topics.iter().map(|asked| {
        let once =
            asked.partitions.iter().zip(&mut places).filter(|(_, place)| !repeated.is_superseded(*place));
        let partitions = once.zip(&mut answers).map(|((partition, _), answer)| {
            let index = partition.partition_index;
            respond(
                context.api_version,
                index,
                answer.map_err(|code| code_for_tools(shard, (asked.name, index), code)),
            )
        });
        ListOffsetsTopicResponse { name: asked.name.to_owned(), partitions: partitions.collect() }
    });
    ListOffsetsResponse { throttle_time_ms: 0, topics: topics.collect() }
}

fn respond(
    version: i16,
    partition_index: i32,
    answer: Result<TimestampOffset, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let mut response = ListOffsetsPartitionResponse { partition_index, ..Default::default() };
    match answer {
        Ok(found) => {
            response.timestamp = found.timestamp;
            response.offset = found.offset.0;
            if version >= VERSION_LEADER_EPOCH {
                response.leader_epoch = found.leader_epoch.0;
            }
        }
        Err(code) => response.error_code = code.code(),
    }
    response
}

async fn find<E: Effects>(
    partition: &Rc<Partition<E>>,
    question: Question,
) -> Result<TimestampOffset, ErrorCode> {
    let log = &partition.log;
    let end =
        if question.committed_only { partition.last_stable_offset() } else { partition.high_watermark() };
    let pointer = partition.pointer().map(|(_, pointer)| pointer);
    let uploaded = pointer.filter(|it| it.start < it.end);
    let at = |offset: Offset| {
        let leader_epoch = match pointer.filter(|_| offset < log.log_start_offset()) {
            Some(pointer) if offset == pointer.start => pointer.start_epoch,
            Some(pointer) => pointer.last_epoch,
            None => epoch_at(&log.epochs(), offset).unwrap_or(partition.leader_epoch()),
        };
        TimestampOffset { offset, timestamp: -1, leader_epoch }
    };
    let nothing = TimestampOffset { offset: Offset(-1), timestamp: -1, leader_epoch: LeaderEpoch(-1) };
    let since = |(_, version): (i64, i16)| question.version >= version;
    // Where a new leader does not know the end yet, a client would take an earlier one for it.
    let is_end_known = || match partition.known_high_watermark() {
        Some(_) => Ok(()),
        None if question.version >= VERSION_NOT_AVAILABLE => Err(ErrorCode::OffsetNotAvailable),
        None => Err(ErrorCode::LeaderNotAvailable),
    };
    let found = |result: Result<Option<TimestampOffset>, ReadError>| match result {
        Ok(Some(found)) if found.offset < end => Ok(found),
        Ok(_) => is_end_known().map(|()| nothing),
        Err(error) => Err(read_error_code(&error)),
    };
    let earliest = [EARLIEST, EARLIEST_LOCAL.0].contains(&question.timestamp);
    if !earliest {
        partition.check_end_known().map_err(|error| partition_error_code(&error))?;
    }
    match question.timestamp {
        LATEST if question.is_for_debugging => Ok(at(log.log_end_offset())),
        LATEST => is_end_known().map(|()| at(end)),
        EARLIEST => Ok(at(partition.log_start())),
        timestamp if timestamp == MAX_TIMESTAMP.0 && since(MAX_TIMESTAMP) => {
            found(partition.max_timestamp_offset().await)
        }
        timestamp if timestamp == EARLIEST_LOCAL.0 && since(EARLIEST_LOCAL) => {
            Ok(at(log.log_start_offset().max(partition.log_start())))
        }
        timestamp if timestamp == LATEST_TIERED.0 && since(LATEST_TIERED) => {
            Ok(uploaded.map_or(nothing, |it| at(it.end.plus(-1))))
        }
        timestamp if timestamp == EARLIEST_PENDING_UPLOAD.0 && since(EARLIEST_PENDING_UPLOAD) => {
            Ok(pointer.map_or(nothing, |it| at(it.floor().max(log.log_start_offset()))))
        }
        timestamp if timestamp < 0 => Err(ErrorCode::UnsupportedVersion),
        timestamp => found(partition.offset_for_timestamp(timestamp, end).await),
    }
}

/// The epoch of the first record at or after `offset`; at the end of the log, the epoch of the next one. Clients commit it with
/// the offset, and some do not commit past an offset whose epoch is newer than the records that they read.
fn epoch_at(starts: &[(LeaderEpoch, Offset)], offset: Offset) -> Option<LeaderEpoch> {
    let begun = starts.partition_point(|(_, start)| *start <= offset);
    starts.get(begun.saturating_sub(1)).map(|(epoch, _)| *epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_has_the_epoch_of_its_record() {
        // Epoch 2 has no records, and compaction has removed those before offset 5.
        let starts =
            [(1, 5), (2, 10), (3, 10), (7, 20)].map(|(epoch, start)| (LeaderEpoch(epoch), Offset(start)));
        for (offset, epoch) in [(0, 1), (5, 1), (9, 1), (10, 3), (19, 3), (20, 7), (30, 7)] {
            assert_eq!(epoch_at(&starts, Offset(offset)), Some(LeaderEpoch(epoch)), "offset {offset}");
        }
        assert_eq!(epoch_at(&[], Offset(0)), None);
    }
}
