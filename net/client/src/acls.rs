//! Lists, creates and deletes ACLs.

use net::protocol::create_acls::{AclCreation, CreateAclsRequest};
use net::protocol::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use net::protocol::describe_acls::DescribeAclsRequest;
use security::acl::{Acl, Operation, PatternType, Permission, ResourceType};

use crate::{Client, Result, check};

/// In a filter on the wire.
const ANY: i8 = 1;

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
    let response = client.call(3, &CreateAclsRequest { creations: Vec::from_iter(creations)[..].into() })?;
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
        client.call(3, &DeleteAclsRequest { filters: Vec::from_iter(filters)[..].into() })?.filter_results;
    results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_deref()))?;
    Ok(acls
        .into_iter()
        .zip(results)
        .filter(|(_, it)| !it.matching_acls.is_empty())
        .map(|(acl, _)| acl)
        .collect())
}
