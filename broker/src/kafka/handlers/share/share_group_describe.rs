//! ShareGroupDescribe: state, members and assignments of share groups.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::share_group_describe::{
    Assignment, DescribedGroup, Member, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    TopicPartitions,
};
use runtime::Effects;

use crate::coordination::groups::{GroupKind, MemberSummary};
use crate::kafka::access::Access;
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::handlers::groups::modern_groups::{named, operations, summary};
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ShareGroupDescribeRequest<'_>,
) -> ShareGroupDescribeResponse {
    let image = shard.image();
    let topic = |(topic_id, topic_name, partitions)| TopicPartitions { topic_id, topic_name, partitions };
    let assignment = |keys: &_| Assignment { topic_partitions: named(&image, keys).map(topic).collect() };
    let member = |it: MemberSummary| Member {
        member_id: it.id,
        member_epoch: it.epoch,
        rack_id: it.profile.rack_id,
        client_id: it.profile.client_id,
        client_host: it.profile.client_host,
        subscribed_topic_names: it.profile.topics.into_iter().flatten().collect(),
        assignment: assignment(&it.assigned),
    };
    let (mut room, mut groups) = (AnswerRoom::new(shard, context, request.group_ids.len()).await, Vec::new());
    for group_id in request.group_ids.iter().map(str::to_owned) {
        groups.push(match summary(shard, context, &mut room, GroupKind::Share, &group_id).await {
            Ok(it) => DescribedGroup {
                authorized_operations: operations(
                    &Access::of(shard, context),
                    &group_id,
                    request.include_authorized_operations,
                ),
                group_id,
                group_state: it.state.to_owned(),
                group_epoch: it.epoch,
                assignment_epoch: it.assignment_epoch,
                assignor_name: it.assignor.to_owned(),
                members: it.members.into_iter().map(member).collect(),

                ..Default::default()
            },
            Err((error_code, error_message)) => {
                DescribedGroup { group_id, error_code, error_message, ..Default::default() }
            }
        });
    }
    ShareGroupDescribeResponse { throttle_time_ms: 0, groups }
}
