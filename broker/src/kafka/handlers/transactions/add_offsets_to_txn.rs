//! AddOffsetsToTxn: a transaction will commit offsets of a group.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{Producer, TopicPartition};
use net::protocol::ErrorCode;
use net::protocol::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use runtime::Effects;

use crate::kafka::request::RequestContext;
use crate::metadata::GROUP_TOPIC;
use crate::partitions::internal_topics::{ensure, locate};
use crate::partitions::transactions::{add, client_error_code};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=4;
/// From this version on clients know PRODUCER_FENCED.
const VERSION_FENCED: i16 = 2;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: AddOffsetsToTxnRequest<'_>,
) -> AddOffsetsToTxnResponse {
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let outcome = match ensure(shard, GROUP_TOPIC)
        .await
        .ok()
        .and_then(|()| locate(shard, GROUP_TOPIC, request.group_id))
    {
        Some((_, id)) => {
            add(shard, request.transactional_id, producer, vec![TopicPartition::new(GROUP_TOPIC, id)], false)
                .await[0]
        }
        None => Err(ErrorCode::CoordinatorNotAvailable),
    };
    AddOffsetsToTxnResponse {
        throttle_time_ms: 0,
        error_code: client_error_code(outcome, context.api_version >= VERSION_FENCED),
    }
}
