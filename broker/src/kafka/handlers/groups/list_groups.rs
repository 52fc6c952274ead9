//! ListGroups: the groups of this broker.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use runtime::Effects;
use security::acl::ResourceType;

use crate::coordination::groups::{self, GroupError, ListRequest, Request, Response};
use crate::kafka::access::{Access, THE_CLUSTER};
use crate::kafka::answer_room::charge_unmeasured;
use crate::kafka::request::RequestContext;
use crate::metadata::GROUP_TOPIC;
use crate::partitions::groups::{group_error_code, may_have_moved};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ListGroupsRequest<'_>,
) -> ListGroupsResponse {
    charge_unmeasured(shard, context).await;
    if may_have_moved(shard, GROUP_TOPIC) {
        let error_code = group_error_code(GroupError::CoordinatorNotAvailable).code();
        return ListGroupsResponse { error_code, ..ListGroupsResponse::default() };
    }
    let list = Request::List(ListRequest {
        states: request.states_filter.iter().map(str::to_owned).collect(),
        types: request.types_filter.iter().map(str::to_owned).collect(),
    });
    let replies = shard
        .call_all(move |shard| {
            let list = list.clone();
            async move { shard.coordinators.groups.ask_all(&list).await }
        })
        .await;
    let mut groups = Vec::new();
    for reply in replies.into_iter().flatten().map(Response::into_list) {
        match reply {
            Ok(listed) => groups.extend(listed.into_iter().map(group)),
            // What moved away is listed by whoever has it now.
            Err(GroupError::NotCoordinator) => {}
            Err(error) => {
                let error_code = group_error_code(error).code();
                return ListGroupsResponse { error_code, ..ListGroupsResponse::default() };
            }
        }
    }
    let access = Access::of(shard, context);
    groups.retain(|it: &ListedGroup| {
        access.has(THE_CLUSTER) || access.has((ResourceType::Group, &it.group_id))
    });
    // Which coordinator has which group is nobody's concern.
    groups.sort_by(|a: &ListedGroup, b| a.group_id.cmp(&b.group_id));
    ListGroupsResponse { groups, ..ListGroupsResponse::default() }
}

fn group(listed: groups::ListedGroup) -> ListedGroup {
    ListedGroup {
        group_id: listed.group_id,
        protocol_type: listed.protocol_type,
        group_state: listed.state.to_owned(),
        group_type: listed.group_type.to_owned(),
    }
}
