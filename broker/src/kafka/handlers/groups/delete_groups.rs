//! DeleteGroups: forgets groups without members, and their offsets.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};
use runtime::Effects;
use serde_json::json;

use crate::coordination::groups::{Request, Response};
use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::partitions::groups::{ask_about, code_of, explain, in_order_of};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=3;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DeleteGroupsRequest<'_>,
) -> DeleteGroupsResponse {
    // A group that is named twice is deleted and answered once.
    let mut seen = BTreeSet::new();
    let groups: Vec<&str> = request.groups_names.iter().filter(|group| seen.insert(*group)).collect();
    let (mut allowed, mut refused) = (Vec::new(), Vec::new());
    for &group in &groups {
        match Access::of(shard, context).group(group) {
            Ok(()) => allowed.push(group),
            Err(code) => refused.push(DeletableGroupResult {
                group_id: group.to_owned(),
                error_code: code.code(),
                error_message: None,
            }),
        }
    }
    let replies = ask_about(shard, allowed.into_iter(), Request::Delete).await;
    let results = replies.into_iter().flat_map(Response::into_delete).inspect(|(group, error)| {
        if error.is_none() {
            Access::of(shard, context).audit("group_deleted", || json!({"group": group}));
        }
    });
    let result = |(group_id, error): (String, Option<_>)| DeletableGroupResult {
        error_code: code_of(error),
        error_message: error.map(|error| explain(error, &group_id)),
        group_id,
    };
    let results = results.map(result).chain(refused).map(|result| (result.group_id.clone(), result));
    DeleteGroupsResponse { throttle_time_ms: 0, results: in_order_of(groups.into_iter(), results) }
}
