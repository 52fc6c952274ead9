//! Lists, creates and deletes ACLs.

use net::protocol::create_acls::{AclCreation, CreateAclsRequest};
use net::protocol::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use net::protocol::describe_acls::DescribeAclsRequest;
use net::protocol::describe_cluster::DescribeClusterRequest;
use security::Principal;
use security::acl::{
    Acl, Acls, Action, Authorizer, Operation, PatternType, Permission, QueueResource, ResourceType, Verdict,
};

use crate::{Client, Result, check};

/// In a filter on the wire.
const ANY: i8 = 1;
const BROKER_RESOURCE: i8 = 4;

/// All ACLs, sorted.
///
/// # Errors
/// The request fails.
pub fn list(client: &mut Client) -> Result<Vec<Acl>> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response = client.call(3, &request)?;
    check(response.error_code, response.error_message.as_deref())?;
    let acls = response.resources.iter().flat_map(|resource| {
        resource.acls.iter().filter_map(|it| {
            Some(Acl {
                resource_type: ResourceType::from_code(resource.resource_type)?,
                pattern_type: PatternType::from_code(resource.pattern_type)?,
                name: resource.resource_name.clone(),
                principal: it.principal.clone(),
                host: it.host.clone(),
                operation: Operation::from_code(it.operation)?,
                permission: Permission::from_code(it.permission_type)?,
            })
        })
    });
    let mut acls: Vec<Acl> = acls.collect();
    acls.sort();
    Ok(acls)
}

/// The settings that decide together with the ACLs.
///
/// # Errors
/// The user may not describe a broker's settings.
pub fn authorizer(client: &mut Client) -> Result<Option<Authorizer>> {
    // Each broker names itself as the controller, and describes only its own settings.
    let broker = client.call(0, &DescribeClusterRequest::default())?.controller_id.to_string();
    let settings = client.describe_configs(BROKER_RESOURCE, &broker)?;
    let setting = |name| {
        settings.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref()).unwrap_or_default()
    };
    Ok(Authorizer::new(
        setting("super.users"),
        setting("allow.everyone.if.no.acl.found").eq_ignore_ascii_case("true"),
    )
    .ok())
}

/// Leave out the access to a virtual host that a rule for one of its resources implies, if that host is open to all because it has no ACL.
/// Its first ACL would lock the other users out.
///
/// # Errors
/// The ACLs cannot be listed.
pub fn without_implied_lockout(client: &mut Client, mut acls: Vec<Acl>) -> Result<Vec<Acl>> {
    let is_vhost = |acl: &Acl| {
        acl.resource_type == ResourceType::Cluster
            && QueueResource::of(&acl.name) == Some(QueueResource::Vhost)
    };
    let is_implied = acls.iter().any(is_vhost) && !acls.iter().all(is_vhost);
    if is_implied && let Ok(Some(authorizer)) = authorizer(client) {
        let mut existing = Acls::default();
        (0_u128..).zip(list(client)?).for_each(|(id, acl)| existing.insert(id.to_be_bytes(), acl));
        let is_open = |acl: &Acl| {
            let Acl { operation, resource_type, ref name, .. } = *acl;
            let action = Action {
                principal: &Principal::user(""),
                address: [0; 4].into(),
                operation,
                resource_type,
                name,
            };
            authorizer.decide(&existing, action) == Verdict::NoAcls
        };
        acls.retain(|acl| !is_vhost(acl) || !is_open(acl));
    }
    Ok(acls)
}

/// Add ACLs.
///
/// # Errors
/// The request fails.
pub fn create(client: &mut Client, acls: &[Acl]) -> Result<()> {
    let creations = acls.iter().map(|acl| AclCreation {
        resource_type: acl.resource_type as i8,
        resource_name: &acl.name,
        resource_pattern_type: acl.pattern_type as i8,
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    });
    let response =
        client.change(3, &CreateAclsRequest { creations: Vec::from_iter(creations)[..].into() })?;
    response.results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
}

/// Delete exactly these ACLs, and return those that existed.
///
/// # Errors
/// The request fails.
pub fn delete(client: &mut Client, acls: Vec<Acl>) -> Result<Vec<Acl>> {
    let filters = acls.iter().map(|acl| DeleteAclsFilter {
        resource_type_filter: acl.resource_type as i8,
        resource_name_filter: Some(&acl.name),
        pattern_type_filter: acl.pattern_type as i8,
        principal_filter: Some(&acl.principal),
        host_filter: Some(&acl.host),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    });
    let results =
        client.change(3, &DeleteAclsRequest { filters: Vec::from_iter(filters)[..].into() })?.filter_results;
    results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_deref()))?;
    Ok(acls
        .into_iter()
        .zip(results)
        .filter(|(_, it)| !it.matching_acls.is_empty())
        .map(|(acl, _)| acl)
        .collect())
}
