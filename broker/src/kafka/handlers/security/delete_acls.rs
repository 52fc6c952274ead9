//! DeleteAcls: removes the ACLs that filters match.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};
use runtime::Effects;
use security::acl::Acl;

use super::acl_fields::{audited, check_changeable, filter};
use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::decide::access::delete_acls;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DeleteAclsRequest<'_>,
) -> DeleteAclsResponse {
    let read = request.filters.iter().map(|it| {
        check_changeable(shard, context)?;
        filter(
            [it.resource_type_filter, it.pattern_type_filter, it.operation, it.permission_type],
            [it.resource_name_filter, it.principal_filter, it.host_filter],
        )
    });
    let read: Vec<_> = read.collect();
    let filters: Vec<_> = read.iter().flatten().cloned().collect();
    let deleted = if filters.is_empty() {
        Ok(Vec::new())
    } else {
        shard
            .call_controller(move |shard, controller| async move {
                controller.change_access(&shard, |image| delete_acls(image, &filters)).await
            })
            .await
    };
    for acl in BTreeSet::from_iter(deleted.iter().flatten().flatten()) {
        Access::of(shard, context).audit("acl_deleted", || audited(acl));
    }
    let mut deleted = deleted.map(Vec::into_iter);
    let results = read.into_iter().map(|filter| {
        match filter.and_then(|_| deleted.as_mut().map(Iterator::next).map_err(|error| error.clone())) {
            Ok(acls) => DeleteAclsFilterResult {
                error_code: 0,
                error_message: None,
                matching_acls: acls.into_iter().flatten().map(matching).collect(),
            },
            Err(error) => DeleteAclsFilterResult {
                error_code: error.code.code(),
                error_message: error.into_message(),
                matching_acls: Vec::new(),
            },
        }
    });
    DeleteAclsResponse { throttle_time_ms: 0, filter_results: results.collect() }
}

fn matching(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource_type as i8,
        resource_name: acl.name,
        pattern_type: acl.pattern_type as i8,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }
}
