//! ACLs and filters from the numbers in requests.

use net::protocol::ErrorCode;
use runtime::Effects;
use security::acl::{Acl, AclFilter, NameMatch, Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};

use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

/// In a filter, for every field.
const ANY: i8 = 1;
/// In a filter, for the pattern type.
const MATCH: i8 = 2;

/// Resource type, pattern type, operation and permission; then name, principal and host.
pub(super) fn filter(
    codes: [i8; 4],
    [name, principal, host]: [Option<&str>; 3],
) -> Result<AclFilter, ControllerError> {
    fn field<T>(what: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<Option<T>, ControllerError> {
        if code == ANY { Ok(None) } else { known(what, from_code(code)).map(Some) }
    }
    let name_match = match codes[1] {
        MATCH => NameMatch::Applies,
        code => {
            field("pattern type", code, PatternType::from_code)?.map_or(NameMatch::Any, NameMatch::Exactly)
        }
    };
    Ok(AclFilter {
        resource_type: field("resource type", codes[0], ResourceType::from_code)?,
        name: name.map(str::to_owned),
        name_match,
        principal: principal.map(str::to_owned),
        host: host.map(str::to_owned),
        operation: field("operation", codes[2], Operation::from_code)?,
        permission: field("permission type", codes[3], Permission::from_code)?,
    })
}

pub(super) fn known<T>(what: &str, value: Option<T>) -> Result<T, ControllerError> {
    value.ok_or_else(|| ControllerError::new(ErrorCode::InvalidRequest, format!("Invalid {what}.")))
}

/// A broker revokes access to a virtual host even without an authorizer.
pub(super) fn check_changeable<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
) -> Result<(), ControllerError> {
    if context.is_of_broker { Ok(()) } else { require_authorizer(shard) }
}

/// Changes need an authorizer, as in Kafka.
pub(super) fn require_authorizer<E: Effects>(shard: &ShardServices<E>) -> Result<(), ControllerError> {
    let missing = || ControllerError::new(ErrorCode::SecurityDisabled, "No Authorizer is configured.");
    shard.current.guard.security.authorizer.as_ref().map(drop).ok_or_else(missing)
}

/// An ACL in the audit log.
pub(super) fn audited(acl: &Acl) -> Value {
    json!({"acl": acl.to_string()})
}
