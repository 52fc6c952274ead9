//! ConsumerGroupHeartbeat: a member of a consumer group joins, stays or leaves, and learns of its partitions (KIP-848).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Uuid;
use net::protocol::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ResponseTopicPartitions,
};
use runtime::Effects;

use super::modern_groups::heartbeat;
use crate::coordination::groups::{GroupKind, MemberHeartbeat, MemberProfile, by_topic, keys_of};
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest<'_>,
) -> ConsumerGroupHeartbeatResponse {
    // Later versions make their own ids (KIP-1082).
    let wants_id = context.api_version == 0
        && request.member_id.is_empty()
        && request.member_epoch == MemberHeartbeat::JOIN;
    let member_id = if wants_id {
        Uuid::random(|| shard.effects.random()).to_string()
    } else {
        request.member_id.to_owned()
    };
    let said = MemberHeartbeat {
        kind: GroupKind::Consumer,
        group_id: request.group_id.to_owned(),
        member_id: member_id.clone(),
        epoch: request.member_epoch,
        profile: MemberProfile {
            instance_id: request.instance_id.map(str::to_owned),
            rack_id: request.rack_id.map(str::to_owned),
            rebalance_timeout_ms: request.rebalance_timeout_ms.try_into().ok(),
            topics: request.subscribed_topic_names.map(|names| names.iter().map(str::to_owned).collect()),
            pattern: request.subscribed_topic_regex.map(str::to_owned),
            assignor: request.server_assignor.map(str::to_owned),
            ..MemberProfile::default()
        },
        owned: request
            .topic_partitions
            .map(|topics| topics.iter().flat_map(|of| keys_of(of.topic_id, of.partitions.iter())).collect()),
    };
    match heartbeat(shard, context, said).await {
        Ok(update) => ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: update.epoch,
            heartbeat_interval_ms: update.interval_ms,
            assignment: update.assignment.map(|keys| Assignment {
                topic_partitions: by_topic(&keys)
                    .map(|(topic_id, partitions)| ResponseTopicPartitions { topic_id, partitions })
                    .collect(),
            }),
            ..Default::default()
        },
        Err((error_code, error_message)) => {
            ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
        }
    }
}
