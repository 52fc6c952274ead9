//! ShareGroupHeartbeat: a member of a share group joins, stays or leaves, and learns of its partitions (KIP-932).

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use runtime::Effects;

use crate::coordination::groups::{GroupKind, MemberHeartbeat, MemberProfile, by_topic};
use crate::kafka::handlers::groups::modern_groups::heartbeat;
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest<'_>,
) -> ShareGroupHeartbeatResponse {
    let member_id = request.member_id.to_owned();
    let topics = request.subscribed_topic_names.map(|names| names.iter().map(str::to_owned).collect());
    let said = MemberHeartbeat {
        kind: GroupKind::Share,
        group_id: request.group_id.to_owned(),
        member_id: member_id.clone(),
        epoch: request.member_epoch,
        profile: MemberProfile {
            rack_id: request.rack_id.map(str::to_owned),
            topics,
            ..MemberProfile::default()
        },
        owned: None,
    };
    match heartbeat(shard, context, said).await {
        Ok(update) => ShareGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: update.epoch,
            heartbeat_interval_ms: update.interval_ms,
            assignment: update.assignment.map(|keys| Assignment {
                topic_partitions: by_topic(&keys)
                    .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions })
                    .collect(),
            }),
            ..Default::default()
        },
        Err((error_code, error_message)) => {
            ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
        }
    }
}
