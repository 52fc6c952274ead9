//! AlterShareGroupOffsets: has a share group without members go on somewhere else.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::TopicId;
use net::protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition as ToldPartition,
    AlterShareGroupOffsetsResponseTopic as ToldTopic,
};
use runtime::Effects;

use crate::access::offsets_set;
use crate::coordination::groups::{
    CommitPartition, CommitRequest, CommitTopic, GroupError, GroupKind, Request, keys_of,
};
use crate::kafka::access::Access;
use crate::kafka::handlers::groups::modern_groups::refusal;
use crate::kafka::named_topic::named_partition;
use crate::kafka::request::RequestContext;
use crate::partitions::groups::{ask, fill_in, pending};
use crate::queues::shares::announce_reset;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest<'_>,
) -> AlterShareGroupOffsetsResponse {
    let (image, id) = (shard.image(), request.group_id);
    let (mut responses, mut topics) = (Vec::new(), Vec::new());
    for asked in request.topics.iter() {
        let topic = Access::of(shard, context).named_topic(&image, false, (asked.topic_name, TopicId::ZERO));
        let (name, topic_id) = (asked.topic_name.to_owned(), topic.map_or(TopicId::ZERO, |it| it.id));
        let told = asked.partitions.iter().map(|it| ToldPartition {
            partition_index: it.partition_index,
            error_code: pending(named_partition(topic, it.partition_index)),
            error_message: None,
        });
        responses.push(ToldTopic { topic_name: name.clone(), topic_id, partitions: told.collect() });
        let existing =
            asked.partitions.iter().filter(|it| named_partition(topic, it.partition_index).is_ok());
        let starts = existing.map(|it| CommitPartition {
            partition: it.partition_index,
            offset: it.start_offset,
            leader_epoch: -1,
            metadata: None,
        });
        topics.push(CommitTopic { name, topic_id, partitions: starts.collect() });
    }
    let altered = ask(
        shard,
        id,
        Request::AlterShareOffsets(CommitRequest { group_id: id.to_owned(), topics, ..Default::default() }),
    )
    .await
    .into_commit();
    let reset = altered.topics.iter().flat_map(|topic| {
        keys_of(topic.topic_id, topic.partitions.iter().filter(|it| it.1.is_none()).map(|it| it.0))
    });
    announce_reset(shard, id, reset.collect()).await;
    let results = altered.topics.into_iter().flat_map(|topic| topic.partitions);
    let of_group =
        results.clone().find_map(|(_, error)| error.filter(|error| *error != GroupError::NoRoomForOffset));
    let (error_code, error_message) =
        of_group.map(|error| refusal(error, GroupKind::Share, id)).unwrap_or_default();
    fill_in(
        responses.iter_mut().flat_map(|topic| &mut topic.partitions).map(|told| &mut told.error_code),
        results,
    );
    for (asked, result) in request.topics.iter().zip(&responses) {
        let set = asked.partitions.iter().zip(&result.partitions).filter(|it| it.1.error_code == 0);
        if let Some(details) =
            offsets_set(id, asked.topic_name, set.map(|(it, _)| (it.partition_index, it.start_offset)))
        {
            Access::of(shard, context).audit("offsets_set", || details);
        }
    }
    AlterShareGroupOffsetsResponse { throttle_time_ms: 0, error_code, error_message, responses }
}
