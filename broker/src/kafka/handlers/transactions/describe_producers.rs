//! DescribeProducers: what partitions remember of their producers (KIP-664).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{LeaderEpoch, TopicId};
use net::protocol::ErrorCode;
use net::protocol::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};
use runtime::Effects;
use storage::ActiveProducer;

use crate::kafka::access::Access;
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::named_topic::{named_partition, named_topic};
use crate::kafka::request::RequestContext;
use crate::metadata::validate_topic_name;
use crate::partitions::errors::partition_error_code;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// About what a producer takes, as built on its shard and here, and as encoded.
const PRODUCER_BYTES: usize = 128;

/// Answer one request. A partition may have many producers, and be named often: one is asked after the other, as long as
/// there is room for what it may tell.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeProducersRequest<'_>,
) -> DescribeProducersResponse {
    let named = request.topics.iter().map(|topic| topic.partition_indexes.len()).sum();
    let mut room = AnswerRoom::new(shard, context, named).await;
    let mut topics = Vec::with_capacity(request.topics.len());
    for asked in request.topics.iter() {
        let invalid = validate_topic_name(asked.name).err().map(|_| ErrorCode::InvalidTopicException);
        let invalid = invalid.or_else(|| Access::of(shard, context).topic(asked.name).err());
        let mut partitions = Vec::with_capacity(asked.partition_indexes.len());
        for partition_index in asked.partition_indexes.iter() {
            let told = match &invalid {
                // Without the sentence, which has the name in it, once for each partition.
                Some(code) => Err((*code, None)),
                None => ask(shard, asked.name, partition_index, room.left_bytes() / PRODUCER_BYTES).await,
            };
            let mut response = PartitionResponse { partition_index, ..PartitionResponse::default() };
            match told {
                Ok(producers) => {
                    room.take(producers.len() * PRODUCER_BYTES);
                    response.active_producers = producers.into_iter().map(described).collect();
                }
                Err((code, message)) => {
                    (response.error_code, response.error_message) = (code.code(), message)
                }
            }
            partitions.push(response);
        }
        topics.push(TopicResponse { name: asked.name.to_owned(), partitions });
    }
    DescribeProducersResponse { throttle_time_ms: 0, topics }
}

/// The producers of a partition, if there are not more than `room`.
async fn ask<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &str,
    index: i32,
    room: usize,
) -> Result<Vec<ActiveProducer>, (ErrorCode, Option<String>)> {
    let of = named_partition(named_topic(&shard.image(), false, (topic, TopicId::ZERO)), index);
    let (topic_id, id) = of.map_err(|code| (code, None))?;
    // Followers tell it too: who looks for hanging transactions asks one broker about all that it has.
    let told = shard.call(shard.owner(topic_id, id), move |shard| async move {
        shard.replicas.opened([(topic_id, id)]).await;
        let leased = shard.replicas.check_lease(topic_id, id);
        let partition = leased.and_then(|()| shard.replicas.readable(topic_id, id, LeaderEpoch::NONE));
        partition.map(|it| it.log.active_producers(room + 1)).map_err(|error| partition_error_code(&error))
    });
    let producers = told.await.map_err(|code| (code, None))?;
    if producers.len() > room {
        let message = "Too many producers for one response: request fewer partitions at a time.".to_owned();
        return Err((ErrorCode::PolicyViolation, Some(message)));
    }
    Ok(producers)
}

fn described(producer: ActiveProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.id.0,
        producer_epoch: i32::from(producer.epoch.0),
        last_sequence: producer.last_sequence.0,
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.map_or(-1, |offset| offset.0),
    }
}
