//! Decides changes of ACLs and SCRAM users.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use net::protocol::ErrorCode;
use security::acl::{
    Acl, AclFilter, AclId, AddressRange, CLUSTER, MQTT_PREFIX, PatternType, Permission, QueueResource,
    ResourceType, WILDCARD, mqtt_filter_problem,
};
use security::sasl::{ScramCredential, ScramHash};

use crate::metadata::{AccessChange, AccessImage, ControllerError};

/// The ACLs that the filters of one request may match together. It is Kafka's limit.
const DELETED_MAX: usize = 10_000;

/// The changes to propose, and the outcome once they are committed.
pub(crate) type AccessDecision<T> = Result<(Vec<AccessChange>, T), ControllerError>;

/// The ACL, unless it cannot be enforced as written.
pub(crate) fn checked(acl: Acl) -> Result<Acl, ControllerError> {
    let mqtt_filter =
        acl.name.strip_prefix(MQTT_PREFIX).filter(|_| acl.resource_type == ResourceType::Cluster);
    let problem = if let Some(problem) = mqtt_filter.and_then(mqtt_filter_problem) {
        problem
    } else if mqtt_filter.is_some() && acl.pattern_type != PatternType::Literal {
        "An MQTT topic filter cannot be a prefix. End it with /# instead"
    } else if acl.resource_type == ResourceType::Cluster
        && mqtt_filter.is_none()
        && acl.name != CLUSTER
        && QueueResource::of(&acl.name).is_none()
    {
        "The only valid name for the CLUSTER resource is kafka-cluster"
    } else if acl.name.is_empty() {
        "Invalid empty resource name"
    } else if !acl.principal.contains(':') {
        "A principal has the form User:NAME"
    } else if acl.host != WILDCARD
        && acl.host.parse::<IpAddr>().is_err()
        && AddressRange::parse(&acl.host).is_none()
        && (acl.permission == Permission::Deny || acl.host.contains('/'))
    {
        // It would match no client, which is dangerous in a rule that denies.
        "A host is one IP address, a range such as 10.0.0.0/8, or *. Host names are not supported"
    } else {
        return Ok(acl);
    };
    Err(ControllerError::new(ErrorCode::InvalidRequest, problem))
}

/// Add the ACLs that are not there yet. Each comes with the id that it would get. The outcome lists those that are added.
pub(crate) fn create_acls(image: &AccessImage, acls: Vec<(AclId, Acl)>) -> (Vec<AccessChange>, Vec<Acl>) {
    let new: BTreeMap<Acl, AclId> =
        acls.into_iter().filter(|(_, acl)| !image.acls.contains(acl)).map(|(id, acl)| (acl, id)).collect();
    (new.iter().map(|(acl, id)| AccessChange::AddAcl(*id, acl.clone())).collect(), new.into_keys().collect())
}

/// Remove what the filters match. The outcome lists that for each filter.
pub(crate) fn delete_acls(image: &AccessImage, filters: &[AclFilter]) -> AccessDecision<Vec<Vec<Acl>>> {
    let (mut matched, mut ids, mut count) = (vec![Vec::new(); filters.len()], BTreeSet::new(), 0);
    for (id, acl) in image.acls.iter() {
        for (_, matched) in filters.iter().zip(&mut matched).filter(|(filter, _)| filter.matches(acl)) {
            matched.push(acl.clone());
            ids.insert(id);
            count += 1;
        }
        if count > DELETED_MAX {
            let message = format!("Cannot remove more than {DELETED_MAX} ACLs in one request.");
            return Err(ControllerError::new(ErrorCode::InvalidRequest, message));
        }
    }
    Ok((ids.into_iter().map(AccessChange::RemoveAcl).collect(), matched))
}

/// Set or remove one credential for each user. The outcome has the users whose credential does not exist and so cannot be removed.
pub(crate) fn alter_users(
    image: &AccessImage,
    wanted: Vec<(String, ScramHash, Option<ScramCredential>)>,
) -> (Vec<AccessChange>, Vec<String>) {
    let (missing, possible): (Vec<_>, Vec<_>) = wanted
        .into_iter()
        .partition(|(user, hash, credential)| credential.is_none() && image.users.get(user, *hash).is_none());
    let changes =
        possible.into_iter().map(|(user, hash, credential)| AccessChange::Credential(user, hash, credential));
    (changes.collect(), missing.into_iter().map(|(user, ..)| user).collect())
}
