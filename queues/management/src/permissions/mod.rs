//! RabbitMQ's permissions in terms of ACLs. Pure.
//!
//! A change either makes the user's permissions what the request says, or is refused.

pub(crate) mod patterns;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use admin::http::StatusCode;
use security::Principal;
use security::acl::Operation::{self, All, Alter, Delete, Describe, Read, Write};
use security::acl::PatternType::{Literal, Prefixed};
use security::acl::Permission::{self, Allow, Deny};
use security::acl::QueueResource::{self, Exchange, Queue, Vhost};
use security::acl::{Acl, Authorizer, ResourceType, WILDCARD, regex_name, revocation};

use self::patterns::{Names, Patterns};
use crate::{AccessRules, AclChange, Error, Result};

/// The ACLs for queues, by user.
pub(crate) struct Permissions<'a> {
    rules: &'a AccessRules,
    by_user: BTreeMap<&'a str, Vec<&'a Acl>>,
}

pub(crate) fn conflict(reason: impl std::fmt::Display) -> Error {
    Error::new(StatusCode::CONFLICT, "conflict", reason)
}

/// The names of one kind in a virtual host to which an ACL applies.
fn names_in(acl: &Acl, kind: QueueResource, vhost: &str) -> Option<Names> {
    let start = kind.name(vhost, "");
    match acl.name.strip_prefix(&start) {
        Some(name) => (kind != Vhost || name.is_empty()).then(|| (name.to_owned(), acl.pattern_type)),
        None => {
            (acl.pattern_type == Prefixed && start.starts_with(&acl.name)).then(|| (String::new(), Prefixed))
        }
    }
}

fn includes((outer, kind): &Names, inner: &Names) -> bool {
    if *kind == Prefixed { inner.0.starts_with(outer) } else { *outer == inner.0 && inner.1 == Literal }
}

/// Whether an ACL allows or denies the use of a virtual host.
fn decides_access(acl: &Acl, vhost: &str, permission: Permission) -> bool {
    let is_implied = permission == Allow && matches!(acl.operation, Read | Write | Delete | Alter);
    acl.permission == permission
        && (is_implied || matches!(acl.operation, All | Describe))
        && names_in(acl, Vhost, vhost).is_some()
}

/// The queues or exchanges of a virtual host on which an ACL allows or denies an operation.
fn objects(acl: &Acl, vhost: &str, operation: Operation) -> Option<Names> {
    let names = [Queue, Exchange].into_iter().find_map(|kind| names_in(acl, kind, vhost));
    names.filter(|_| [All, operation].contains(&acl.operation))
}

impl<'a> Permissions<'a> {
    pub(crate) fn new(rules: &'a AccessRules) -> Result<Self> {
        // The first ACL on a resource would lock out all other users, and removing the last would let them in.
        if rules.authorizer.as_ref().is_some_and(Authorizer::allows_without_acls) {
            return Err(conflict(
                "allow.everyone.if.no.acl.found is true; manage permissions with `millrace acl`",
            ));
        }
        let mut by_user: BTreeMap<_, _> = rules.users.names().map(|user| (user, Vec::new())).collect();
        for (_, acl) in rules.acls.iter() {
            if let Some(user) = acl.principal.strip_prefix("User:")
                && acl.resource_type == ResourceType::Cluster
                && (QueueResource::of(&acl.name).is_some() || acl.is_pattern())
            {
                by_user.entry(user).or_default().push(acl);
            }
        }
        Ok(Self { rules, by_user })
    }

    /// The users that are stored, or named in an ACL for queues.
    pub(crate) fn users(&self) -> impl Iterator<Item = &'a str> {
        self.by_user.keys().copied().filter(|user| *user != WILDCARD)
    }

    fn acls_of(&self, user: &str) -> impl Iterator<Item = &'a Acl> {
        [user, WILDCARD].into_iter().filter_map(|user| self.by_user.get(user)).flatten().copied()
    }

    /// A user's ACLs: those that grant something to it alone and in this virtual host alone, and the others.
    fn split(&self, user: &str, vhost: &str) -> (BTreeSet<Acl>, BTreeSet<Acl>) {
        let (principal, starts) =
            (Principal::user(user), [Vhost, Queue, Exchange].map(|kind| kind.name(vhost, "")));
        let regexes = regex_name(vhost, "");
        self.acls_of(user).cloned().partition(|acl| {
            acl.permission == Allow
                && principal.is(&acl.principal)
                && starts.iter().chain([&regexes]).any(|it| acl.name.starts_with(it))
        })
    }

    fn is_super_user(&self, user: &str) -> bool {
        self.rules.authorizer.as_ref().is_some_and(|it| it.is_super_user(&Principal::user(user)))
    }

    /// The most that a user may do, from any address. `None` if it cannot use the virtual host.
    pub(crate) fn of(&self, user: &str, vhost: &str) -> Option<Patterns> {
        let everything = || Patterns { configure: ".*".into(), write: ".*".into(), read: ".*".into() };
        if self.rules.authorizer.is_none() {
            return (!self.rules.acls.contains(&revocation(user, vhost))).then(everything);
        }
        if self.is_super_user(user) {
            return Some(everything());
        }
        let has_access = self.acls_of(user).any(|acl| decides_access(acl, vhost, Allow))
            && !self.acls_of(user).any(|acl| acl.host == WILDCARD && decides_access(acl, vhost, Deny));
        let pattern = |operation| {
            let allowing = self.acls_of(user).filter(|acl| acl.permission == Allow);
            let names = patterns::render(allowing.filter_map(|acl| objects(acl, vhost, operation)).collect());
            let (start, own) =
                (regex_name(vhost, ""), self.acls_of(user).filter(|acl| acl.operation == operation));
            let regexes = own.filter_map(|acl| acl.name.strip_prefix(&start));
            Vec::from_iter([&*names].into_iter().chain(regexes).filter(|it| !it.is_empty())).join("|")
        };
        has_access.then(|| Patterns { configure: pattern(Alter), write: pattern(Write), read: pattern(Read) })
    }

    /// The change after which a user has exactly these permissions.
    pub(crate) fn set(&self, user: &str, vhost: &str, wanted: &Patterns) -> Result<AclChange> {
        let (revocation, (own, mut others)) = (revocation(user, vhost), self.split(user, vhost));
        let mut removed = Vec::from_iter(others.take(&revocation));
        if self.rules.authorizer.is_none() || self.is_super_user(user) {
            return match &self.rules.authorizer {
                _ if wanted.allow_everything() => Ok(AclChange { added: Vec::new(), removed }),
                Some(_) => Err(super_user(user)),
                None => Err(conflict("patterns other than .* need an authorizer; set authorizer.class.name")),
            };
        }
        wanted.check()?;
        let access = Acl { permission: Allow, ..revocation };
        let mut granted = BTreeSet::from([access.clone()]);
        for (right, operation, pattern) in wanted.rights() {
            let names = patterns::parse(pattern);
            let is_contradiction = |acl: &&Acl| match &names {
                Some(names) => contradicts(acl, vhost, operation, names),
                // Whether a regular expression overlaps with another ACL is not known.
                None => objects(acl, vhost, operation).is_some() || decides_access(acl, vhost, Deny),
            };
            if let Some(acl) = others.iter().find(is_contradiction) {
                return Err(conflict(format!(
                    "the ACL '{acl}' contradicts the {right} pattern; change it with `millrace acl`"
                )));
            }
            let Some(names) = names else {
                granted.insert(Acl { name: regex_name(vhost, pattern), operation, ..access.clone() });
                continue;
            };
            for (name, pattern_type) in names {
                granted.extend([Queue, Exchange].map(|kind| Acl {
                    name: kind.name(vhost, &name),
                    pattern_type,
                    operation,
                    ..access.clone()
                }));
            }
        }
        // Permissions do not say whether a user may change policies.
        removed.extend(own.difference(&granted).filter(|acl| acl.name != access.name).cloned());
        Ok(AclChange { added: granted.difference(&own).cloned().collect(), removed })
    }

    /// The ACL that a user with the tag `policymaker` has yet to get for one of its virtual hosts.
    pub(crate) fn missing_policy_right(&self, user: &str, vhost: &str) -> Option<Acl> {
        let has_tag = self.rules.users.account(user)?.tags()?.contains(&"policymaker");
        let acl = crate::accounts::allowing(user, Alter, &Vhost.name(vhost, ""));
        (has_tag && self.rules.authorizer.is_some() && !self.rules.acls.contains(&acl)).then_some(acl)
    }

    /// The change after which a user cannot use a virtual host.
    pub(crate) fn clear(&self, user: &str, vhost: &str) -> Result<AclChange> {
        if self.is_super_user(user) {
            return Err(super_user(user));
        }
        let (own, others) = self.split(user, vhost);
        let keeps_access =
            self.rules.authorizer.is_none() || others.iter().any(|acl| decides_access(acl, vhost, Allow));
        let denial = Some(revocation(user, vhost)).filter(|acl| keeps_access && !others.contains(acl));
        Ok(AclChange { added: Vec::from_iter(denial), removed: Vec::from_iter(own) })
    }
}

fn super_user(user: &str) -> Error {
    conflict(format!("user '{user}' is in super.users, so no ACL restricts it"))
}

/// Whether an ACL allows more than the `wanted` names, or denies some of them.
fn contradicts(acl: &Acl, vhost: &str, operation: Operation, wanted: &[Names]) -> bool {
    match objects(acl, vhost, operation) {
        Some(names) if acl.permission == Allow => !wanted.iter().any(|it| includes(it, &names)),
        Some(names) => wanted.iter().any(|it| includes(it, &names) || includes(&names, it)),
        None => decides_access(acl, vhost, Deny),
    }
}
