//! Collects changes of users and ACLs, and applies them in an order in which no step grants more than the start or the result.

use std::collections::{BTreeMap, BTreeSet};

use security::acl::Operation::{self, Alter, Describe};
use security::acl::Permission::{Allow, Deny};
use security::acl::{Acl, CLUSTER, QueueResource, ResourceType, revocation};
use security::sasl::{ScramCredential, ScramHash};
use security::{Account, Principal, Proof};

use super::{LoginSettings, Password, UserChange};
use crate::{AccessRules, AclChange, Result, Session};

/// The attribute of an imported user: its source, and the fingerprint of its hash there.
const IMPORTED: &str = "imported";
const CHANGES_AT_ONCE: usize = 250;

/// The ACL that allows a user an operation on a resource of the type `Cluster`.
pub(crate) fn allowing(user: &str, operation: Operation, name: &str) -> Acl {
    Acl { name: name.to_owned(), operation, permission: Allow, ..revocation(user, "") }
}

pub(crate) struct Plan<'a> {
    rules: &'a AccessRules,
    acls_by_user: BTreeMap<&'a str, Vec<&'a Acl>>,
    users: BTreeMap<String, UserChange>,
    added: BTreeSet<Acl>,
    removed: BTreeSet<Acl>,
    /// Grows with each step that changes something.
    pub(crate) steps: usize,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(rules: &'a AccessRules) -> Self {
        let mut acls_by_user = BTreeMap::<_, Vec<_>>::new();
        for (_, acl) in rules.acls.iter() {
            if let Some(user) = acl.principal.strip_prefix("User:") {
                acls_by_user.entry(user).or_default().push(acl);
            }
        }
        Self {
            rules,
            acls_by_user,
            users: BTreeMap::new(),
            added: BTreeSet::new(),
            removed: BTreeSet::new(),
            steps: 0,
        }
    }

    /// The ACLs that name a user before the plan is applied.
    pub(crate) fn acls_of(&self, user: &str) -> Vec<&'a Acl> {
        self.acls_by_user.get(user).cloned().unwrap_or_default()
    }

    /// Whether a user has only what ACLs allow it.
    pub(crate) fn is_enforced(&self) -> bool {
        self.rules.authorizer.as_ref().is_some_and(|it| !it.allows_without_acls())
    }

    pub(crate) fn is_super_user(&self, user: &str) -> bool {
        self.rules.authorizer.as_ref().is_some_and(|it| it.is_super_user(&Principal::user(user)))
    }

    fn attribute(&self, user: &str, key: &str) -> Option<&'a str> {
        self.rules.users.account(user)?.value(key)
    }

    fn change(&mut self, user: &str) -> &mut UserChange {
        self.steps += 1;
        self.users
            .entry(user.to_owned())
            .or_insert_with(|| UserChange { name: user.to_owned(), ..UserChange::default() })
    }

    pub(crate) fn set_attribute(&mut self, user: &str, key: &str, value: Option<String>) {
        let is_planned = self.users.get(user).is_some_and(|it| it.attributes.contains_key(key));
        if is_planned || self.attribute(user, key) != value.as_deref() {
            self.change(user).attributes.insert(key.to_owned(), value);
        }
    }

    pub(crate) fn set_acl(&mut self, acl: Acl, is_wanted: bool) {
        if self.rules.acls.contains(&acl) != is_wanted {
            self.steps += 1;
            if is_wanted { &mut self.added } else { &mut self.removed }.insert(acl);
        }
    }

    pub(crate) fn set_password(&mut self, user: &str, password: &Password) {
        self.change(user).credentials = Some(match password {
            Password::Plain(text) if Proof::by_password(&[], &self.rules.users, user, text).is_ok() => return,
            Password::Plain(text) => {
                ScramHash::VALUES.map(|hash| Some(ScramCredential::of_password(hash, text)))
            }
            Password::Hashed(hash) => [Some(hash.to_credential()), None],
        });
    }

    /// Whether an earlier import from `source` has brought this user.
    pub(crate) fn is_from(&self, source: &str, user: &str) -> bool {
        self.attribute(user, IMPORTED).is_some_and(|it| it.split(' ').next() == Some(source))
    }

    /// Why a user of `source` cannot be imported: its password would open the account of another user with the same name.
    pub(crate) fn collision(
        &self,
        source: &str,
        user: &str,
        settings: &LoginSettings,
    ) -> Option<&'static str> {
        let is_own = self.is_from(source, user);
        if self.is_super_user(user) || settings.configured.contains(user) {
            Some("the broker's settings name this user; rename it in the file")
        } else if !is_own && self.rules.users.contains(user) {
            Some("another user has this name; delete that one, or rename this one in the file")
        } else if !is_own && self.acls_of(user).iter().any(|acl| acl.permission == Allow) {
            Some("ACLs already allow this name something; remove them, or rename the user in the file")
        } else {
            None
        }
    }

    /// Set a password, unless an earlier import has brought the same hash. A password that was changed since then stays.
    pub(crate) fn import_password(&mut self, source: &str, user: &str, password: &Password) {
        let (mark, is_hashed) = match password {
            Password::Plain(_) => (source.to_owned(), false),
            Password::Hashed(hash) => (format!("{source} {}", hash.fingerprint()), true),
        };
        if !(is_hashed && self.rules.users.contains(user) && self.attribute(user, IMPORTED) == Some(&mark)) {
            self.set_password(user, password);
        }
        self.set_attribute(user, IMPORTED, Some(mark));
    }

    /// Set the tags, and add or remove the ACLs of those that come or go.
    pub(crate) fn set_tags(&mut self, user: &str, tags: &[&str]) {
        let before = self.rules.users.account(user).and_then(Account::tags).unwrap_or_default();
        self.set_attribute(user, Account::TAGS, Some(tags.join(",")));
        let vhosts = self.acls_of(user).into_iter().filter(|acl| {
            QueueResource::of(&acl.name) == Some(QueueResource::Vhost)
                && **acl == allowing(user, Describe, &acl.name)
        });
        let meanings = [("administrator", Alter, CLUSTER), ("monitoring", Describe, CLUSTER)];
        for (tag, operation, name) in vhosts.map(|acl| ("policymaker", Alter, &*acl.name)).chain(meanings) {
            let is_wanted = tags.contains(&tag);
            // With allow.everyone.if.no.acl.found, the first ACL on the cluster would lock out all other users.
            if self.is_enforced() && (is_wanted || before.contains(&tag)) {
                self.set_acl(allowing(user, operation, name), is_wanted);
            }
        }
    }

    /// Remove a user with its attributes, and the ACLs that allow it queues, MQTT topics or the cluster.
    pub(crate) fn delete(&mut self, user: &str) {
        self.change(user).credentials = Some([None, None]);
        for key in self.rules.users.account(user).into_iter().flat_map(Account::keys) {
            self.set_attribute(user, key, None);
        }
        for acl in self.acls_of(user) {
            // With allow.everyone.if.no.acl.found, removing the last ACL of a resource would open it.
            if self.is_enforced() && acl.resource_type == ResourceType::Cluster && acl.permission == Allow {
                self.set_acl(acl.clone(), false);
            }
        }
    }

    /// A small plan is one atomic change. Repeating a large one completes it after a failure.
    pub(crate) fn apply(self, session: &dyn Session) -> Result<()> {
        let users = Vec::from_iter(self.users.into_values());
        let (mut added, mut removed) = (Vec::from_iter(self.added), Vec::from_iter(self.removed));
        match users.len() + added.len() + removed.len() {
            0 => return Ok(()),
            1..=CHANGES_AT_ONCE => return session.change_users(users, AclChange { added, removed }),
            _ => {}
        }
        added.sort_by_key(|acl| acl.permission == Allow);
        removed.sort_by_key(|acl| acl.permission == Deny);
        for users in users.chunks(CHANGES_AT_ONCE) {
            session.change_users(users.to_vec(), AclChange::default())?;
        }
        let added =
            added.chunks(CHANGES_AT_ONCE).map(|it| AclChange { added: it.to_vec(), removed: Vec::new() });
        let removed =
            removed.chunks(CHANGES_AT_ONCE).map(|it| AclChange { added: Vec::new(), removed: it.to_vec() });
        added.chain(removed).try_for_each(|change| session.change_users(Vec::new(), change))
    }
}
