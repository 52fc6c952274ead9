//! OffsetCommit: a group notes how far it came.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use net::protocol::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use runtime::Effects;

use crate::access::offsets_set;
use crate::coordination::groups::{CommitPartition, CommitRequest, CommitTopic, Request};
use crate::kafka::access::Access;
use crate::kafka::named_topic::named_partition;
use crate::kafka::request::RequestContext;
use crate::metadata::GROUP_TOPIC;
use crate::metadata::TopicImage;
use crate::partitions::groups::{ask, fill_in, pending};
use crate::partitions::internal_topics::locate;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 2..=10;

/// Up to this version clients may say how long their offsets are to be kept.
const VERSION_RETENTION_TIME: i16 = 4;
/// From this version on clients know that a group may not be found.
const VERSION_GROUP_NOT_FOUND: i16 = 9;
/// From this version on topics are named by id (KIP-848).
const VERSION_TOPIC_IDS: i16 = 10;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: OffsetCommitRequest<'_>,
) -> OffsetCommitResponse {
    let version = context.api_version;
    let by_id = version >= VERSION_TOPIC_IDS;
    let image = shard.image();
    let mut known = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for asked in request.topics.iter() {
        let topic = Access::of(shard, context).named_topic(&image, by_id, (asked.name, asked.topic_id));
        let partitions = asked.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: pending(named_partition(topic, partition.partition_index)),
        });
        topics.push(OffsetCommitResponseTopic {
            name: asked.name.to_owned(),
            topic_id: asked.topic_id,
            partitions: partitions.collect(),
        });
        if let Ok(topic) = topic {
            known.push(commit_topic(&asked, topic));
        }
    }
    if known.iter().any(|topic| !topic.partitions.is_empty()) {
        let retention_time_ms =
            Some(request.retention_time_ms).filter(|ms| version <= VERSION_RETENTION_TIME && *ms != -1);
        let commit = CommitRequest {
            group_id: request.group_id.to_owned(),
            generation_id: request.generation_id_or_member_epoch,
            member_id: request.member_id.to_owned(),
            group_instance_id: request.group_instance_id.map(str::to_owned),
            retention_time_ms,
            group_not_found_known: version >= VERSION_GROUP_NOT_FOUND,
            transaction: None,
            topics: known,
        };
        locate(shard, GROUP_TOPIC, request.group_id)
            .inspect(|at| context.session.visit(shard.owner(at.0, at.1)));
        let committed = ask(shard, request.group_id, Request::Commit(commit)).await.into_commit();
        let codes =
            topics.iter_mut().flat_map(|topic| &mut topic.partitions).map(|found| &mut found.error_code);
        fill_in(codes, committed.topics.into_iter().flat_map(|topic| topic.partitions));
    }
    if request.member_id.is_empty() && context.client_id.as_deref().is_some_and(is_admin_tool) {
        for (asked, result) in request.topics.iter().zip(&topics) {
            let name = image.topic_by_id(asked.topic_id).map_or(asked.name, |it| &*it.name);
            let set = asked.partitions.iter().zip(&result.partitions).filter(|it| it.1.error_code == 0);
            let offsets = set.map(|(it, _)| (it.partition_index, it.committed_offset));
            if let Some(details) = offsets_set(request.group_id, name, offsets) {
                Access::of(shard, context).audit("offsets_set", || details);
            }
        }
    }
    OffsetCommitResponse { throttle_time_ms: 0, topics }
}

/// Only the client id distinguishes a reset from the routine commit of a consumer that assigns its own partitions.
fn is_admin_tool(client_id: &str) -> bool {
    ["millrace", "millrace-console"].contains(&client_id) || client_id.starts_with("adminclient-")
}

fn commit_topic(asked: &OffsetCommitRequestTopic<'_>, topic: &Arc<TopicImage>) -> CommitTopic {
    let exists = |index| named_partition(Ok(topic), index).is_ok();
    let existing = asked.partitions.iter().filter(|partition| exists(partition.partition_index));
    let partitions = existing.map(|partition| CommitPartition {
        partition: partition.partition_index,
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: partition.committed_metadata.map(str::to_owned),
    });
    CommitTopic { name: topic.name.to_string(), topic_id: topic.id, partitions: partitions.collect() }
}
