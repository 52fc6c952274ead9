//! Decides whether a client may do something, and says why.

use std::fmt;
use std::net::IpAddr;

use super::mqtt::Wanted;
use super::patterns::deciding_mqtt;
use super::{Acl, Acls, Operation, PatternType, Permission, ResourceType, WILDCARD};
use crate::{Error, Principal};

/// The settings that decide together with the ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    super_users: Vec<String>,
    allows_without_acls: bool,
}

/// What a client wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Action<'a> {
    /// Who it is.
    pub principal: &'a Principal,
    /// Where it connects from.
    pub address: IpAddr,
    /// What it does.
    pub operation: Operation,
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The name of the resource.
    pub name: &'a str,
}

/// A decision with its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict<'a> {
    /// Allowed by `super.users`.
    SuperUser,
    /// Allowed or denied by this ACL.
    Rule(&'a Acl),
    /// Allowed by `allow.everyone.if.no.acl.found`.
    NoAcls,
    /// Denied, because nothing allows it.
    NoRule,
}

impl Authorizer {
    /// From the values of `super.users` and `allow.everyone.if.no.acl.found`.
    ///
    /// # Errors
    /// An entry of the list is not a principal.
    pub fn new(super_users: &str, allows_without_acls: bool) -> Result<Self, Error> {
        let users = super_users.split(';').map(str::trim).filter(|user| !user.is_empty());
        let super_users: Vec<String> = users.map(str::to_owned).collect();
        match super_users.iter().find(|user| !user.contains(':') || user.contains(",User:")) {
            Some(user) => {
                Err(Error::at("super.users", format!("cannot read {user}; write User:NAME;User:NAME")))
            }
            None => Ok(Self { super_users, allows_without_acls }),
        }
    }

    /// Whether ACLs do not apply to this principal.
    #[must_use]
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.iter().any(|user| principal.is(user))
    }

    /// Whether a resource without ACLs is open to all.
    #[must_use]
    pub const fn allows_without_acls(&self) -> bool {
        self.allows_without_acls
    }

    /// Decide. A rule that denies takes precedence over any that allows.
    #[must_use]
    pub fn decide<'a>(&self, acls: &'a Acls, action: Action<'_>) -> Verdict<'a> {
        self.decide_for_client(acls, action, None)
    }

    /// The same for a client that may have an MQTT client id, which patterns with `%c` need.
    #[must_use]
    pub fn decide_for_client<'a>(
        &self,
        acls: &'a Acls,
        action: Action<'_>,
        client_id: Option<&str>,
    ) -> Verdict<'a> {
        match self.decide_by_names(acls, action) {
            open @ (Verdict::NoRule | Verdict::NoAcls) => {
                let pattern =
                    acls.regexes.allowing(action).or_else(|| deciding_mqtt(acls, action, client_id));
                pattern.map_or(open, Verdict::Rule)
            }
            decided => decided,
        }
    }

    fn decide_by_names<'a>(&self, acls: &'a Acls, action: Action<'_>) -> Verdict<'a> {
        if self.is_super_user(action.principal) {
            return Verdict::SuperUser;
        }
        match Wanted::of(action.resource_type, action.name) {
            Some(wanted) => self.weigh(wanted.rules(acls), action, |acl| {
                wanted.is_decided_by(acl, Some(action.principal.name()))
            }),
            None => self.weigh(acls.of_resource(action.resource_type, action.name), action, |_| true),
        }
    }

    fn weigh<'a>(
        &self,
        rules: impl IntoIterator<Item = &'a Acl>,
        action: Action<'_>,
        applies: impl Fn(&Acl) -> bool,
    ) -> Verdict<'a> {
        let mut rules = rules.into_iter().peekable();
        if self.allows_without_acls && rules.peek().is_none() {
            return Verdict::NoAcls;
        }
        let matching = rules.filter(|acl| {
            acl.covers_operation(action.operation)
                && acl.covers_client(action.principal, action.address)
                && applies(acl)
        });
        matching.min_by_key(|acl| acl.permission).map_or(Verdict::NoRule, Verdict::Rule)
    }

    /// Whether the action is allowed on at least one resource of its type, whatever its name.
    #[must_use]
    pub fn allows_any(&self, acls: &Acls, action: Action<'_>) -> bool {
        // No resource has an empty name, so this is what holds for those that no ACL names.
        if self.decide(acls, Action { name: "", ..action }).is_allowed() {
            return true;
        }
        let is_own = |acl: &&Acl| {
            acl.covers_operation(action.operation) && acl.covers_client(action.principal, action.address)
        };
        let mut allowing = acls
            .of_type(action.resource_type)
            .filter(is_own)
            .filter(|acl| acl.permission == Permission::Allow);
        allowing.any(|allow| {
            // Denying one name leaves the other names under a prefix.
            let overrides = |deny: &Acl| {
                allow.pattern_type == PatternType::Literal
                    || deny.pattern_type == PatternType::Prefixed
                    || deny.name == WILDCARD
            };
            let mut rules = acls.of_resource(action.resource_type, &allow.name).filter(is_own);
            !rules.any(|acl| acl.permission == Permission::Deny && overrides(acl))
        })
    }
}

impl Verdict<'_> {
    /// Whether the client may go ahead.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        match self {
            Self::SuperUser | Self::NoAcls => true,
            Self::Rule(acl) => acl.permission == Permission::Allow,
            Self::NoRule => false,
        }
    }
}

impl Action<'_> {
    /// The reason for a verdict on this action, in words. Where a rule is missing, it names one.
    #[must_use]
    pub fn explain(&self, verdict: Verdict<'_>) -> String {
        match verdict {
            Verdict::SuperUser => format!("{} is in super.users", self.principal),
            Verdict::Rule(acl) => format!("rule: {acl}"),
            Verdict::NoAcls => {
                "the resource has no ACLs, and allow.everyone.if.no.acl.found is true".to_owned()
            }
            Verdict::NoRule => {
                let Self { principal, operation, resource_type, name, .. } = self;
                format!(
                    "missing rule: Allow {principal} from * to {operation} {resource_type}:Literal:{name}"
                )
            }
        }
    }
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}:{}", self.operation, self.resource_type, self.name)
    }
}
