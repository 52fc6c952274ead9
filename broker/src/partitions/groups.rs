//! What the group APIs share: asking a group's coordinator, and its errors.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::{Either, join_all, ready};
use model::{ErrorCode, PartitionId, TopicId};
use runtime::Effects;
use runtime::hash::HashMap;

use crate::shard::services::ShardServices;

use super::internal_topics::locate;
use crate::coordination::groups::{GroupError, Request, Response};
use crate::mesh::fan_out::ByShard;
use crate::metadata::GROUP_TOPIC;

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
