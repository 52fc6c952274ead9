//! DeleteShareGroupOffsets: has a share group without members forget how far it has come in topics.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use model::TopicId;
use net::protocol::ErrorCode;
use net::protocol::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic as ToldTopic,
};
use runtime::Effects;
use serde_json::json;

use crate::coordination::groups::{GroupKind, OffsetDeleteRequest, Request, keys_of};
use crate::kafka::access::Access;
use crate::kafka::handlers::groups::modern_groups::refusal;
use crate::kafka::request::RequestContext;
use crate::partitions::groups::ask;
use crate::queues::shares::announce_reset;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest<'_>,
) -> DeleteShareGroupOffsetsResponse {
    let (image, id) = (shard.image(), request.group_id);
    let named: BTreeMap<_, _> = request
        .topics
        .iter()
        .map(|it| {
            (
                it.topic_name,
                Access::of(shard, context).named_topic(&image, false, (it.topic_name, TopicId::ZERO)),
            )
        })
        .collect();
    let topics = named
        .values()
        .flatten()
        .map(|topic| (topic.name.to_string(), topic.partition_ids().map(|id| id.0).collect()))
        .collect();
    let deleted =
        ask(shard, id, Request::DeleteShareOffsets(OffsetDeleteRequest { group_id: id.to_owned(), topics }))
            .await
            .into_offset_delete();
    let (error_code, error_message) =
        deleted.error.map(|error| refusal(error, GroupKind::Share, id)).unwrap_or_default();
    if error_code == 0 {
        for topic in named.values().flatten() {
            Access::of(shard, context)
                .audit("offsets_deleted", || json!({"group": id, "topic": &*topic.name}));
        }
        let keys = named
            .values()
            .flatten()
            .flat_map(|topic| keys_of(topic.id, topic.partition_ids().map(|id| id.0)));
        announce_reset(shard, id, keys.collect()).await;
    }
    let told = named.into_iter().filter(|_| error_code == 0).map(|(name, topic)| ToldTopic {
        topic_name: name.to_owned(),
        topic_id: topic.map(|it| it.id).unwrap_or_default(),
        error_code: topic.err().unwrap_or(ErrorCode::None).code(),
        error_message: None,
    });
    DeleteShareGroupOffsetsResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        responses: told.collect(),
    }
}
