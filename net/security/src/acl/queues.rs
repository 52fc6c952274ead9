//! How ACLs name virtual hosts, queues and exchanges.
//!
//! Kafka refuses metadata with an unknown resource type, so they are resources of the type `Cluster`, named `KIND:VHOST:NAME`. Kafka
//! allows only the name `kafka-cluster` there, so no ACL that was written for Kafka clients applies to them.

use super::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};

/// The ACL that keeps a user out of a virtual host. It is the only one that also applies without an authorizer.
#[must_use]
pub fn revocation(user: &str, vhost: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Cluster,
        pattern_type: PatternType::Literal,
        name: QueueResource::Vhost.name(vhost, ""),
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation: Operation::Describe,
        permission: Permission::Deny,
    }
}

/// What an ACL for queues is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueResource {
    /// A virtual host. Its `NAME` is empty.
    Vhost,
    /// A queue.
    Queue,
    /// An exchange.
    Exchange,
}

impl QueueResource {
    /// The `KIND` in its name.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Vhost => "vhost",
            Self::Queue => "queue",
            Self::Exchange => "exchange",
        }
    }

    /// The kind of resource that an ACL with this name or prefix is about, if it is one of these.
    #[must_use]
    pub fn of(acl_name: &str) -> Option<Self> {
        let (kind, _) = acl_name.split_once(':')?;
        [Self::Vhost, Self::Queue, Self::Exchange].into_iter().find(|it| it.kind() == kind)
    }

    /// Replace `out` with the name that ACLs use. The vhost is escaped, so that a prefix cannot reach into another one.
    pub fn write_name(self, vhost: &str, name: &str, out: &mut String) {
        out.clear();
        out.extend([self.kind(), ":"]);
        for character in vhost.chars() {
            match character {
                '%' => out.push_str("%25"),
                ':' => out.push_str("%3A"),
                other => out.push(other),
            }
        }
        out.extend([":", name]);
    }

    /// The name that ACLs use.
    #[must_use]
    pub fn name(self, vhost: &str, name: &str) -> String {
        let mut out = String::new();
        self.write_name(vhost, name, &mut out);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::QueueResource::{self, Exchange, Queue};

    #[test]
    fn a_prefix_stays_within_its_vhost() {
        let vhosts = ["a", "a:", "a:b", "a%3A", "ab", "/", ""];
        for own in vhosts {
            for other in vhosts {
                assert_eq!(Queue.name(other, "b:c").starts_with(&Queue.name(own, "")), own == other);
            }
        }
    }

    #[test]
    fn stored_names_are_stable() {
        assert_eq!(Exchange.name("a:%", "x:y"), "exchange:a%3A%25:x:y");
        let kinds = ["queue:", "queue", "kafka-cluster", "*"].map(QueueResource::of);
        assert_eq!(kinds, [Some(Queue), None, None, None]);
    }
}
