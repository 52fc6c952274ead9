//! ConsumerGroupDescribe: state, members and assignments of consumer groups.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup, Member,
    TopicPartitions,
};
use runtime::Effects;

use super::modern_groups::{named, operations, summary_with_classic};
use crate::coordination::groups::{GroupKind, MemberSummary};
use crate::kafka::access::Access;
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest<'_>,
) -> ConsumerGroupDescribeResponse {
    let image = shard.image();
    let topic = |(topic_id, topic_name, partitions)| TopicPartitions { topic_id, topic_name, partitions };
    let assignment = |keys: &_| Assignment { topic_partitions: named(&image, keys).map(topic).collect() };
    let member = |it: MemberSummary, classic: &BTreeSet<String>| Member {
        member_type: if classic.contains(&it.id) { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
        member_id: it.id,
        member_epoch: it.epoch,
        rack_id: it.profile.rack_id,
        client_id: it.profile.client_id,
        client_host: it.profile.client_host,
        subscribed_topic_names: it.profile.topics.into_iter().flatten().collect(),
        assignment: assignment(&it.assigned),
        instance_id: it.profile.instance_id,
        subscribed_topic_regex: it.profile.pattern,
        target_assignment: assignment(&it.target),
    };
    let (mut room, mut groups) = (AnswerRoom::new(shard, context, request.group_ids.len()).await, Vec::new());
    for group_id in request.group_ids.iter().map(str::to_owned) {
        groups.push(
            match summary_with_classic(shard, context, &mut room, GroupKind::Consumer, &group_id).await {
                Ok((it, classic)) => DescribedGroup {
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
                    members: it.members.into_iter().map(|it| member(it, &classic)).collect(),

                    ..Default::default()
                },
                Err((error_code, error_message)) => {
                    DescribedGroup { group_id, error_code, error_message, ..Default::default() }
                }
            },
        );
    }
    ConsumerGroupDescribeResponse { throttle_time_ms: 0, groups }
}

/// The member types (KIP-1099).
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;
