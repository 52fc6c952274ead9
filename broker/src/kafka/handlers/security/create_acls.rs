//! CreateAcls: adds ACLs. One that exists already counts as added.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Uuid;
use net::protocol::create_acls::{AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use runtime::Effects;
use security::acl::{Acl, Operation, PatternType, Permission, ResourceType};

use super::acl_fields::{audited, check_changeable, known};
use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::decide::access::{checked, create_acls};
use crate::metadata::{ControllerError, RECOVERY_LEVEL};
use crate::partitions::features::ensure_level;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: CreateAclsRequest<'_>,
) -> CreateAclsResponse {
    let read = request
        .creations
        .iter()
        .map(|creation| check_changeable(shard, context).and_then(|()| acl(&creation)));
    let mut read: Vec<_> = read.collect();
    // An older broker would match no client against a range, and so admit those that the ACL denies.
    let has_range = |acl: &Result<Acl, ControllerError>| acl.as_ref().is_ok_and(|acl| acl.host.contains('/'));
    if read.iter().any(has_range)
        && let Err(error) = ensure_level(shard, RECOVERY_LEVEL).await
    {
        read.iter_mut().filter(|acl| has_range(acl)).for_each(|acl| *acl = Err(error.clone()));
    }
    let acls: Vec<_> =
        read.iter().flatten().map(|acl| (Uuid::random(|| shard.effects.random()).0, acl.clone())).collect();
    let created = if acls.is_empty() {
        Ok(Vec::new())
    } else {
        shard
            .call_controller(move |shard, controller| async move {
                controller.change_access(&shard, |image| Ok(create_acls(image, acls))).await
            })
            .await
    };
    for acl in created.iter().flatten() {
        Access::of(shard, context).audit("acl_created", || audited(acl));
    }
    let created = created.map(drop);
    let results = read.into_iter().map(|acl| match acl.and(created.clone()) {
        Ok(()) => AclCreationResult { error_code: 0, error_message: None },
        Err(error) => {
            AclCreationResult { error_code: error.code.code(), error_message: error.into_message() }
        }
    });
    CreateAclsResponse { throttle_time_ms: 0, results: results.collect() }
}

fn acl(creation: &AclCreation<'_>) -> Result<Acl, ControllerError> {
    let acl = Acl {
        resource_type: known("resource type", ResourceType::from_code(creation.resource_type))?,
        pattern_type: known("pattern type", PatternType::from_code(creation.resource_pattern_type))?,
        name: creation.resource_name.to_owned(),
        principal: creation.principal.to_owned(),
        host: creation.host.to_owned(),
        operation: known("operation", Operation::from_code(creation.operation))?,
        permission: known("permission type", Permission::from_code(creation.permission_type))?,
    };
    checked(acl)
}
