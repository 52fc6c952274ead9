//! WriteTxnMarkers: an operator ends a transaction that hangs, as one in a directory of an older Kafka may (KIP-664).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::{EndMarker, LeaderEpoch, Producer, TopicId};
use net::protocol::ErrorCode;
use net::protocol::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use runtime::Effects;
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::named_topic::{named_partition, named_topic};
use crate::kafka::request::RequestContext;
use crate::partitions::transactions::markers::write;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: WriteTxnMarkersRequest<'_>,
) -> WriteTxnMarkersResponse {
    let (image, mut markers) = (shard.image(), Vec::new());
    for asked in request.markers.iter() {
        let marker = EndMarker {
            producer: Producer::new(asked.producer_id, asked.producer_epoch),
            commits: asked.transaction_result,
            coordinator_epoch: asked.coordinator_epoch,
        };
        let partitions = asked.topics.iter().flat_map(|named| {
            let topic = if marker.producer.id.is_some() && image.queue_topic(named.name).is_none() {
                named_topic(&image, false, (named.name, TopicId::ZERO))
            } else {
                Err(ErrorCode::InvalidRequest)
            };
            named
                .partition_indexes
                .iter()
                .map(move |index| (named_partition(topic, index), LeaderEpoch::NONE))
        });
        let mut codes = write(shard, marker, None, partitions).await.into_iter();
        let result =
            |(partition_index, error_code)| WritableTxnMarkerPartitionResult { partition_index, error_code };
        let topics = asked.topics.iter().map(|topic| WritableTxnMarkerTopicResult {
            name: topic.name.to_owned(),
            partitions: topic.partition_indexes.iter().zip(&mut codes).map(result).collect(),
        });
        let topics = topics.inspect(|topic| {
            for it in &topic.partitions {
                Access::of(shard, context).audit_attempt("transaction_ended", it.error_code, || {
                    json!({"producer_id": asked.producer_id, "topic": topic.name, "partition": it.partition_index, "committed": asked.transaction_result})
                });
            }
        });
        markers.push(WritableTxnMarkerResult { producer_id: asked.producer_id, topics: topics.collect() });
    }
    WriteTxnMarkersResponse { markers }
}
