//! What the group APIs share: asking a group's coordinator, and its errors.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::{Either, join_all, ready};
use model::{ErrorCode, PartitionId, TopicId};
use runtime::Effects;
use runtime::hash::HashMap;

use crate::shard::services::ShardServices;

use super::features::ensure_level;
use super::internal_topics::locate;
use crate::coordination::groups::{GroupCoordinator, GroupError, Request, Response};
use crate::coordination::runner::RequestToken;
use crate::mesh::fan_out::ByShard;
use crate::metadata::{GROUP_TOPIC, MIXED_GROUPS_LEVEL};

/// Ask the coordinator of a group.
pub(crate) async fn ask<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    group_id: &str,
    request: Request,
) -> Response {
    let Some((topic_id, partition)) = locate(shard, GROUP_TOPIC, group_id) else {
        return request.refused(GroupError::NotCoordinator);
    };
    let target = shard.owner(topic_id, partition);
    shard.call(target, move |shard| ask_here(&shard, (topic_id, partition), request)).await
}

/// Like [`ask`], for a member that joins. The first join that mixes the classic and consumer protocols raises `millrace.version`. It is
/// refused with `too_old` while a broker runs an older release, or the level is held.
pub(crate) async fn ask_to_join<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    group_id: &str,
    request: Request,
    too_old: GroupError,
) -> Response {
    let Some(partition) = locate(shard, GROUP_TOPIC, group_id) else {
        return request.refused(GroupError::NotCoordinator);
    };
    let asked = shard.call(shard.owner(partition.0, partition.1), move |shard| async move {
        if shard.image().has_level(MIXED_GROUPS_LEVEL) {
            return ask_here(&shard, partition, request).await;
        }
        match ask_here(&shard, partition, request.clone()).await {
            Response::Join(joined) if joined.error == Some(GroupError::NEEDS_FEATURE_LEVEL) => {}
            Response::Member(Err(GroupError::NEEDS_FEATURE_LEVEL)) => {}
            response => return response,
        }
        match ensure_level(&shard, MIXED_GROUPS_LEVEL).await {
            Ok(()) => ask_here(&shard, partition, request).await,
            Err(error) if error.code == ErrorCode::UnsupportedVersion => {
                // A JoinGroup response has no message.
                tracing::warn!(error = %error.message, "refusing a member that would mix the classic and consumer protocols in one group");
                request.refused(too_old)
            }
            Err(_) => request.refused(GroupError::CoordinatorNotAvailable),
        }
    });
    asked.await
}

/// Run `step` on a group's coordinator, for what [`Request`] cannot express. The token must get a [`Response::Heartbeat`], at once or
/// when the step's records are committed. The result is returned after that.
pub(crate) async fn call<E: Effects, T: Send + 'static>(
    shard: &Rc<ShardServices<E>>,
    group_id: &str,
    step: impl FnOnce(&mut GroupCoordinator, RequestToken) -> T + Send + 'static,
) -> Result<T, GroupError> {
    let partition = locate(shard, GROUP_TOPIC, group_id).ok_or(GroupError::NotCoordinator)?;
    let called = shard.call(shard.owner(partition.0, partition.1), move |shard| async move {
        let runner = shard.coordinators.groups.loaded(partition).await?;
        if shard.replicas.lacks_lease_for(partition.0, partition.1) {
            return Err(GroupError::NotCoordinator);
        }
        let (outcome, reply) =
            runner.call(|groups, token, now| groups.act(now, |groups| step(groups, token)))?;
        reply
            .await
            .map_or(Some(GroupError::NotCoordinator), Response::into_heartbeat)
            .map_or(Ok(outcome), Err)
    });
    called.await
}

/// Read something about a group from its coordinator.
pub(crate) async fn inspect<E: Effects, T: Send + 'static>(
    shard: &Rc<ShardServices<E>>,
    group_id: &str,
    read: impl FnOnce(&GroupCoordinator, &str) -> T + Send + 'static,
) -> Result<T, GroupError> {
    let id = group_id.to_owned();
    let called = call(shard, group_id, move |groups, token| {
        groups.acknowledge(token);
        read(groups, &id)
    });
    called.await
}

/// Ask a coordinator of this shard, unless the lease has ended: the group may have moved on at another broker.
fn ask_here<E: Effects>(
    shard: &ShardServices<E>,
    partition: (TopicId, PartitionId),
    request: Request,
) -> impl Future<Output = Response> + use<E> {
    if shard.replicas.lacks_lease_for(partition.0, partition.1) {
        return Either::Left(ready(request.refused(GroupError::NotCoordinator)));
    }
    Either::Right(shard.coordinators.groups.ask(partition, request))
}

/// Whether the lease has ended and an internal topic is replicated: the coordinators of this broker may have moved.
pub(crate) fn may_have_moved<E: Effects>(shard: &ShardServices<E>, topic: &str) -> bool {
    !shard.replicas.has_lease()
        && shard.image().topic(topic).is_some_and(|it| it.partitions.iter().any(|it| it.replicas.len() > 1))
}

/// Ask the coordinators of many groups, with one message for each shard. `request` makes the request for the
/// groups of one coordinator; the replies come in no particular order.
pub(crate) async fn ask_about<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    group_ids: impl Iterator<Item = &str>,
    request: fn(Vec<String>) -> Request,
) -> Vec<Response> {
    let mut asked = ByShard::default();
    let mut nowhere = Vec::new();
    for group_id in group_ids {
        match locate(shard, GROUP_TOPIC, group_id) {
            Some(partition) => {
                asked.push(shard.owner(partition.0, partition.1), (partition, group_id.to_owned()));
            }
            None => nowhere.push(group_id.to_owned()),
        }
    }
    let calls = asked.into_iter().map(|(target, groups)| {
        shard.call(target, move |shard| {
            let mut by_coordinator: BTreeMap<(TopicId, PartitionId), Vec<String>> = BTreeMap::new();
            for (partition, group_id) in groups {
                by_coordinator.entry(partition).or_default().push(group_id);
            }
            let ask = |(partition, ids)| ask_here(&shard, partition, request(ids));
            join_all(by_coordinator.into_iter().map(ask).collect::<Vec<_>>())
        })
    });
    let mut replies: Vec<Response> = join_all(calls).await.into_iter().flatten().collect();
    if !nowhere.is_empty() {
        replies.push(request(nowhere).refused(GroupError::NotCoordinator));
    }
    replies
}

/// What to tell of a partition until its coordinator has answered: what is wrong already, or [`PENDING`].
pub(crate) fn pending<T>(found: Result<T, ErrorCode>) -> i16 {
    found.map_or_else(ErrorCode::code, |_| PENDING)
}

/// Write the coordinator's answers, which come in the order asked, where they are still missing.
pub(crate) fn fill_in<'a>(
    codes: impl Iterator<Item = &'a mut i16>,
    answers: impl Iterator<Item = (i32, Option<GroupError>)>,
) {
    for (code, (_, error)) in codes.filter(|code| **code == PENDING).zip(answers) {
        *code = code_of(error);
    }
}

/// Stands for the coordinator's answer; no code of Kafka's.
pub(crate) const PENDING: i16 = i16::MIN;

/// Put what [`ask_about`] found into the order in which the groups were asked for.
pub(crate) fn in_order_of<'a, T>(
    group_ids: impl Iterator<Item = &'a str>,
    found: impl Iterator<Item = (String, T)>,
) -> Vec<T> {
    let places: HashMap<&str, usize> = group_ids.enumerate().map(|(place, id)| (id, place)).collect();
    let mut found: Vec<(Option<usize>, T)> =
        found.map(|(id, found)| (places.get(id.as_str()).copied(), found)).collect();
    // A stable sort: the replies about a group that was named twice stay as the coordinator gave them.
    found.sort_by_key(|(place, _)| *place);
    found.into_iter().map(|(_, found)| found).collect()
}

/// The code for an optional error.
pub(crate) fn code_of(error: Option<GroupError>) -> i16 {
    error.map_or(ErrorCode::None, group_error_code).code()
}

/// The code for a coordinator's error.
pub(crate) const fn group_error_code(error: GroupError) -> ErrorCode {
    match error {
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::CoordinatorNotAvailable => ErrorCode::CoordinatorNotAvailable,
        GroupError::CoordinatorLoadInProgress => ErrorCode::CoordinatorLoadInProgress,
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
        GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::NoRoomForOffset => ErrorCode::InvalidCommitOffsetSize,
        GroupError::GroupIdNotFound => ErrorCode::GroupIdNotFound,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::FencedState => ErrorCode::FencedStateEpoch,
        GroupError::UnknownServerError => ErrorCode::UnknownServerError,
    }
}

/// What to tell people about an error of one group, where the protocol has room for it.
pub(crate) fn explain(error: GroupError, group_id: &str) -> String {
    match error {
        GroupError::GroupIdNotFound => format!("Group {} not found.", shortened(group_id)),
        GroupError::NonEmptyGroup => "The group is not empty.".to_owned(),
        other => group_error_code(other).name().to_owned(),
    }
}

/// As much of an id as a sentence tells: with all of it that might not fit into the answer.
pub(crate) fn shortened(group_id: &str) -> &str {
    &group_id[..group_id.floor_char_boundary(1_000)]
}
