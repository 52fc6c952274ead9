//! What the APIs of consumer groups and share groups have in common.

use std::collections::BTreeSet;
use std::rc::Rc;

use model::TopicId;
use net::protocol::ApiKey;
use net::protocol::ErrorCode;
use runtime::Effects;
use security::acl::ResourceType;

use super::describe_groups::GROUP_OPERATIONS;
use super::join_group::client_host;
use crate::coordination::groups::{
    Assignment, GroupCoordinator, GroupError, GroupKind, GroupSummary, MemberHeartbeat, MemberSummary,
    MemberUpdate, Request, by_topic,
};
use crate::kafka::access::{Access, denied};
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::cluster::OPERATIONS_NOT_ASKED;
use crate::kafka::request::RequestContext;
use crate::metadata::{FEATURES, MetadataImage};
use crate::partitions::groups::{ask, ask_to_join, explain, group_error_code, inspect, shortened};
use crate::shard::services::ShardServices;

/// Kafka's code, and a sentence.
pub(crate) type Refusal = (i16, Option<String>);

/// Of the names in a subscription: its record has to fit into a batch.
const SUBSCRIPTION_BYTES_MAX: usize = 512 << 10;

/// Check a heartbeat, and hand it to its coordinator.
pub(crate) async fn heartbeat<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    mut request: MemberHeartbeat,
) -> Result<MemberUpdate, Refusal> {
    check(&shard.image(), &request).map_err(|(code, why)| (code.code(), Some(why.to_owned())))?;
    if let Some(pattern) = request.profile.pattern.as_deref().filter(|pattern| !pattern.is_empty()) {
        shard.coordinators.patterns.check(pattern).await.map_err(|error| {
            let why = format!("The subscription pattern is not a valid RE2/J regular expression: {error}.");
            (ErrorCode::InvalidRegularExpression.code(), Some(why))
        })?;
    }
    request.profile.client_id = context.client_id.as_deref().unwrap_or_default().to_owned();
    request.profile.client_host = client_host(context.session.peer_addr.ip());
    let (kind, id) = (request.kind, request.group_id.clone());
    let mut update = if kind == GroupKind::Consumer && request.epoch == MemberHeartbeat::JOIN {
        Box::pin(join_consumer_group(shard, &id, request)).await?
    } else {
        let updated = ask(shard, &id, Request::Member(Box::new(request))).await.into_member();
        updated.map_err(|error| refusal(error, kind, &id))?
    };
    // A pattern may match topics that the client must not see.
    update
        .assignment
        .iter_mut()
        .for_each(|assignment| hide_denied(&Access::of(shard, context), &shard.image(), assignment));
    Ok(update)
}

/// The first heartbeat of a consumer, which may upgrade a classic group.
async fn join_consumer_group<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    id: &str,
    request: MemberHeartbeat,
) -> Result<MemberUpdate, Refusal> {
    let request = Request::Member(Box::new(request));
    let joined = ask_to_join(shard, id, request, GroupError::GroupIdNotFound).await.into_member();
    if let Err(error @ (GroupError::GroupIdNotFound | GroupError::GroupMaxSizeReached)) = joined
        && let Ok(Some(obstacle)) = inspect(shard, id, GroupCoordinator::upgrade_obstacle).await
    {
        let (id, reason) = (shortened(id), obstacle.reason());
        let why = format!(
            "The classic group {id} cannot switch to the consumer protocol while it has members: {reason}."
        );
        return Err((group_error_code(error).code(), Some(why)));
    }
    joined.map_err(|error| refusal(error, GroupKind::Consumer, id))
}

fn check(image: &MetadataImage, request: &MemberHeartbeat) -> Result<(), (ErrorCode, &'static str)> {
    use ErrorCode::{InvalidRequest, UnsupportedAssignor, UnsupportedVersion};
    let (said, joins, is_consumer) =
        (&request.profile, request.epoch == MemberHeartbeat::JOIN, request.kind == GroupKind::Consumer);
    let (feature, disabled) = if is_consumer {
        (
            "group.version",
            "The consumer group protocol is disabled. Enable group.version with kafka-features.sh.",
        )
    } else {
        ("share.version", "Share groups are disabled. Enable share.version with kafka-features.sh.")
    };
    let is_off = FEATURES.iter().any(|it| it.name == feature && image.level_of(it) == 0);
    let mut ids =
        [&request.group_id, &request.member_id].into_iter().chain(&said.instance_id).chain(&said.rack_id);
    let epoch_min =
        if said.instance_id.is_some() { MemberHeartbeat::LEAVE_FOR_NOW } else { MemberHeartbeat::LEAVE };
    let is_fresh =
        said.rebalance_timeout_ms.is_some() && request.owned.as_ref().is_some_and(Assignment::is_empty);
    let subscription_bytes: usize = said.topics.iter().flatten().map(String::len).sum();
    let is_unknown = |name: &str| !["uniform", "range"].contains(&name);
    let faults = [
        (is_off, UnsupportedVersion, disabled),
        (
            ids.any(|id| id.trim().is_empty()),
            InvalidRequest,
            "The group id, member id, instance id and rack id must not be empty.",
        ),
        (
            request.epoch < epoch_min,
            InvalidRequest,
            "Invalid member epoch. To leave the group, send -1; a static member may also send -2.",
        ),
        (
            joins && said.topics.is_none() && said.pattern.is_none(),
            InvalidRequest,
            "A joining member must send topic names or a pattern to subscribe to.",
        ),
        (
            joins && is_consumer && !is_fresh,
            InvalidRequest,
            "A joining member must send a rebalance timeout and an empty list of partitions.",
        ),
        (
            subscription_bytes > SUBSCRIPTION_BYTES_MAX,
            InvalidRequest,
            "The subscribed topic names exceed 512 KiB. Subscribe to fewer topics, or use a pattern.",
        ),
        (
            said.assignor.as_deref().is_some_and(is_unknown),
            UnsupportedAssignor,
            "Unknown assignor. Set group.remote.assignor to uniform or range.",
        ),
    ];
    faults.into_iter().find(|(is_there, ..)| *is_there).map_or(Ok(()), |(_, code, why)| Err((code, why)))
}

pub(crate) fn refusal(error: GroupError, kind: GroupKind, id: &str) -> Refusal {
    let id = shortened(id);
    let why = match error {
        GroupError::GroupIdNotFound => format!(
            "There is no {} group {id}; the id may be in use by a group of another protocol.",
            kind.name()
        ),
        other => explain(other, id),
    };
    (group_error_code(error).code(), Some(why))
}

/// Describe a group if the answer has room for more.
pub(in crate::kafka) async fn summary<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    room: &mut AnswerRoom,
    kind: GroupKind,
    id: &str,
) -> Result<GroupSummary, Refusal> {
    summary_with_classic(shard, context, room, kind, id).await.map(|(group, _)| group)
}

/// Like [`summary`], with the ids of the members that use the classic protocol.
pub(super) async fn summary_with_classic<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    room: &mut AnswerRoom,
    kind: GroupKind,
    id: &str,
) -> Result<(GroupSummary, BTreeSet<String>), Refusal> {
    let (access, as_refusal) =
        (Access::of(shard, context), |code| (ErrorCode::code(code), Some(denied(code).message)));
    access.group(id).map_err(as_refusal)?;
    if !room.is_left() {
        return Err((
            ErrorCode::PolicyViolation.code(),
            Some("Too many groups in one request: ask for fewer at a time.".to_owned()),
        ));
    }
    let (mut group, classic) = inspect(shard, id, move |groups, id| groups.summary(kind, id))
        .await
        .flatten()
        .map_err(|error| (group_error_code(error).code(), Some(explain(error, id))))?;
    let bytes = |it: &MemberSummary| {
        2 * (it.id.len() + it.profile.bytes()) + 128 * (4 + it.assigned.len() + it.target.len())
    };
    room.take(group.members.iter().map(bytes).sum());
    let (image, describes_members) = (shard.image(), context.api_key != ApiKey::DescribeShareGroupOffsets);
    for member in group.members.iter_mut().filter(|_| describes_members && access.is_restricted()) {
        for assignment in [&mut member.assigned, &mut member.target] {
            if member.profile.pattern.as_ref().is_some_and(|pattern| !pattern.is_empty()) {
                hide_denied(&access, &image, assignment);
            }
            named(&image, assignment).try_for_each(|(_, name, _)| access.topic(&name)).map_err(as_refusal)?;
        }
    }
    Ok((group, classic))
}

fn hide_denied<E: Effects>(access: &Access<'_, E>, image: &MetadataImage, assignment: &mut Assignment) {
    if access.is_restricted() {
        assignment
            .retain(|key| image.topic_by_id(key.topic).is_none_or(|topic| access.has_topic(&topic.name)));
    }
}

/// The partitions of the topics that still exist, with their names.
pub(crate) fn named(
    image: &MetadataImage,
    keys: &Assignment,
) -> impl Iterator<Item = (TopicId, String, Vec<i32>)> {
    by_topic(keys)
        .filter_map(|(id, partitions)| Some((id, image.topic_by_id(id)?.name.to_string(), partitions)))
}

pub(in crate::kafka) fn operations<E: Effects>(access: &Access<'_, E>, group: &str, are_asked: bool) -> i32 {
    if are_asked {
        access.operations((ResourceType::Group, group), GROUP_OPERATIONS)
    } else {
        OPERATIONS_NOT_ASKED
    }
}
