//! DescribeAcls: the ACLs that a filter matches, by resource.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use runtime::Effects;

use super::acl_fields::{filter, require_authorizer};
use crate::kafka::answer_room::charge_unmeasured;
use crate::kafka::pace::Pace;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeAclsRequest<'_>,
) -> DescribeAclsResponse {
    let codes = [
        request.resource_type_filter,
        request.pattern_type_filter,
        request.operation,
        request.permission_type,
    ];
    let disabled =
        |_| ControllerError::new(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker");
    let read = require_authorizer(shard).map_err(disabled);
    let filter = match read.and_then(|()| {
        filter(codes, [request.resource_name_filter, request.principal_filter, request.host_filter])
    }) {
        Ok(filter) => filter,
        Err(error) => {
            return DescribeAclsResponse {
                error_code: error.code.code(),
                error_message: error.into_message(),
                ..Default::default()
            };
        }
    };
    charge_unmeasured(shard, context).await;
    let (image, mut pace) = (shard.image(), Pace::default());
    let mut by_resource: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (_, acl) in image.access().acls.iter() {
        pace.worked(1).await;
        if filter.matches(acl) {
            by_resource.entry((acl.resource_type, &acl.name, acl.pattern_type)).or_default().push(
                AclDescription {
                    principal: acl.principal.clone(),
                    host: acl.host.clone(),
                    operation: acl.operation as i8,
                    permission_type: acl.permission as i8,
                },
            );
        }
    }
    let resources =
        by_resource.into_iter().map(|((resource_type, name, pattern_type), acls)| DescribeAclsResource {
            resource_type: resource_type as i8,
            resource_name: name.clone(),
            pattern_type: pattern_type as i8,
            acls,
        });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}
