//! StreamsGroupDescribe: the state, topology, members and tasks of streams groups.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::ErrorCode;
use net::protocol::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use runtime::Effects;
use streams::Error;

use super::{check_enabled, unavailable};
use crate::kafka::access::{Access, denied};
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::handlers::groups::modern_groups::operations;
use crate::kafka::request::RequestContext;
use crate::partitions::groups::call;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub(crate) const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub(crate) async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: StreamsGroupDescribeRequest<'_>,
) -> StreamsGroupDescribeResponse {
    let (mut room, mut groups) = (AnswerRoom::new(shard, context, request.group_ids.len()).await, Vec::new());
    for id in request.group_ids {
        groups.push(describe(shard, context, &request, &mut room, id).await.unwrap_or_else(|error| {
            DescribedGroup {
                group_id: id.to_owned(),
                error_code: error.code.code(),
                error_message: Some(error.message),
                ..Default::default()
            }
        }));
    }
    StreamsGroupDescribeResponse { throttle_time_ms: 0, groups }
}

async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &StreamsGroupDescribeRequest<'_>,
    room: &mut AnswerRoom,
    group_id: &str,
) -> Result<DescribedGroup, Error> {
    let (access, refused) = (Access::of(shard, context), |code| Error::new(code, denied(code).message));
    check_enabled(&shard.image())?;
    access.group(group_id).map_err(refused)?;
    if group_id.is_empty() {
        return Err(Error::new(ErrorCode::InvalidGroupId, "The group id must not be empty."));
    }
    if !room.is_left() {
        return Err(Error::new(
            ErrorCode::PolicyViolation,
            "Too many groups in one request: ask for fewer at a time.",
        ));
    }
    let (id, with_description) = (group_id.to_owned(), request.include_topology_description);
    let called = call(shard, group_id, move |groups, token| {
        groups.acknowledge(token);
        groups.describe_streams(&id, with_description)
    });
    let (mut group, bytes) = called.await.map_err(unavailable)??;
    room.take(bytes);
    topics(&group).try_for_each(|name| access.topic(name)).map_err(refused)?;
    group.authorized_operations = operations(&access, group_id, request.include_authorized_operations);
    Ok(group)
}

/// Every topic that the response would name.
fn topics(group: &DescribedGroup) -> impl Iterator<Item = &String> {
    let required = group.topology.iter().flat_map(|it| &it.subtopologies).flatten().flat_map(|it| {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
        it.source_topics.iter().chain(&it.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
    });
    let nodes = group.topology_description.iter().flat_map(|it| {
        it.subtopologies.iter().flat_map(|it| &it.nodes).chain(it.global_stores.iter().map(|it| &it.source))
    });
    required.chain(nodes.flat_map(|node| node.source_topics.iter().chain(&node.sink_topic)))
}
