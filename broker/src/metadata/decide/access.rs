//! Decides changes of ACLs and SCRAM users.

use std::collections::{BTreeMap, BTreeSet};

use net::protocol::ErrorCode;
use security::acl::{Acl, AclFilter, AclId};
use security::sasl::{ScramCredential, ScramHash};

use crate::metadata::{AccessChange, AccessImage, ControllerError};

/// The ACLs that the filters of one request may match together. It is Kafka's limit.
const DELETED_MAX: usize = 10_000;

/// The changes to propose, and the outcome once they are committed.
pub(crate) type AccessDecision<T> = Result<(Vec<AccessChange>, T), ControllerError>;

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
