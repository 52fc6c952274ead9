//! Access control lists with the rules of Kafka's `StandardAuthorizer`. Pure.

mod address_range;
mod authorizer;
#[cfg(test)]
mod authorizer_test;
mod filter;
mod index;
mod mqtt;
mod patterns;
mod queues;
mod rule;

use std::fmt;
use std::net::IpAddr;

pub use address_range::AddressRange;
pub use authorizer::{Action, Authorizer, Verdict};
pub use filter::{AclFilter, NameMatch};
pub use index::{AclId, Acls};
pub use mqtt::{MQTT_PREFIX, mqtt_filter_problem};
pub use patterns::{MQTT_PATTERN_PREFIX, regex_name};
pub use queues::{QueueResource, revocation};
pub use rule::{Kind, Resource, Rule, parse_operation, parse_user};

use crate::Principal;

/// The name of the cluster itself, a resource of type [`ResourceType::Cluster`].
pub const CLUSTER: &str = "kafka-cluster";

/// As a resource name or host it stands for any, and `User:*` for any principal.
pub const WILDCARD: &str = "*";

/// Declares an enum whose numbers are stored in the metadata log and sent to clients.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal),* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = concat!("Kafka's `", stringify!($variant), "`.")] $variant = $code,)*
        }

        impl $name {
            /// Every value, in the order of their numbers.
            pub const VALUES: &[Self] = &[$(Self::$variant),*];

            /// The value with this number.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| *value as i8 == code)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self, formatter)
            }
        }

        /// Case, `-` and `_` do not matter.
        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let (text, names) = (text.replace(['-', '_'], ""), [$(stringify!($variant)),*]);
                let found = names.iter().position(|name| name.eq_ignore_ascii_case(&text));
                found.map(|at| Self::VALUES[at]).ok_or_else(|| format!("expected one of {}", names.join(", ")))
            }
        }
    };
}

numbered! {
    /// What an ACL is about.
    ResourceType { Topic = 2, Group = 3, Cluster = 4, TransactionalId = 5, DelegationToken = 6, User = 7 }
}

numbered! {
    /// What a client does with a resource.
    Operation {
        All = 2, Read = 3, Write = 4, Create = 5, Delete = 6, Alter = 7, Describe = 8, ClusterAction = 9, DescribeConfigs = 10,
        AlterConfigs = 11, IdempotentWrite = 12, CreateTokens = 13, DescribeTokens = 14, TwoPhaseCommit = 15
    }
}

numbered! {
    /// Whether an ACL allows or denies.
    Permission { Deny = 2, Allow = 3 }
}

numbered! {
    /// Whether the name in an ACL is a whole name or the start of names.
    PatternType { Literal = 3, Prefixed = 4 }
}

/// One rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The type of its resources.
    pub resource_type: ResourceType,
    /// How `name` is compared.
    pub pattern_type: PatternType,
    /// The name or prefix of its resources.
    pub name: String,
    /// Such as `User:alice`.
    pub principal: String,
    /// The client's IP address, an [`AddressRange`], or `*`.
    pub host: String,
    /// What it allows or denies.
    pub operation: Operation,
    /// Which of the two.
    pub permission: Permission,
}

impl Acl {
    /// Whether the rule is about a resource of its type with this name.
    fn covers_name(&self, name: &str) -> bool {
        if let Some(wanted) = mqtt::Wanted::of(self.resource_type, name) {
            return wanted.is_decided_by(self, None);
        }
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// The addresses at which it begins and ceases to apply. `None` if it names no address.
    #[must_use]
    pub fn address_edges(&self) -> Option<[IpAddr; 2]> {
        let one = self.host.parse().ok().map(AddressRange::of_one);
        one.or_else(|| AddressRange::parse(&self.host)).map(AddressRange::edges)
    }

    fn covers_client(&self, principal: &Principal, address: IpAddr) -> bool {
        let is_host = |host: IpAddr| host.to_canonical() == address.to_canonical();
        (principal.is(&self.principal) || self.principal == "User:*")
            && (self.host == WILDCARD
                || self.host.parse().is_ok_and(is_host)
                || AddressRange::parse(&self.host).is_some_and(|range| range.contains(address)))
    }

    /// Allowing an operation also allows describing its resource. Denying one denies nothing else.
    fn covers_operation(&self, operation: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let is_implied = matches!(
            (self.operation, operation),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        [All, operation].contains(&self.operation) || (is_implied && self.permission == Permission::Allow)
    }
}

/// Such as `Allow User:alice from * to Read Topic:Literal:orders`.
impl fmt::Display for Acl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, pattern_type, name, principal, host, operation, permission } = self;
        write!(
            formatter,
            "{permission} {principal} from {host} to {operation} {resource_type}:{pattern_type}:{name}"
        )
    }
}
