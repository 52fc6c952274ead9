//! Resources and rules as an operator writes them, and the ACLs that they stand for.

use std::net::IpAddr;

use super::{
    Acl, CLUSTER, MQTT_PREFIX, Operation, PatternType, Permission, QueueResource, ResourceType, WILDCARD,
    mqtt_filter_problem,
};
use crate::{Error, Principal};

/// The kinds of resources. Those of queues and MQTT are stored with the type `Cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// One of Kafka's.
    Kafka(ResourceType),
    /// A queue, exchange or virtual host.
    Queues(QueueResource),
    /// An MQTT topic or topic filter.
    MqttTopic,
}

impl Kind {
    /// Every kind, with the name of its command-line option.
    pub const ALL: [(Self, &str); 10] = [
        (Self::Kafka(ResourceType::Topic), "topic"),
        (Self::Kafka(ResourceType::Group), "group"),
        (Self::Kafka(ResourceType::TransactionalId), "transactional-id"),
        (Self::Kafka(ResourceType::Cluster), "cluster"),
        (Self::Queues(QueueResource::Queue), "queue"),
        (Self::Queues(QueueResource::Exchange), "exchange"),
        (Self::Queues(QueueResource::Vhost), "vhost"),
        (Self::MqttTopic, "mqtt-topic"),
        (Self::Kafka(ResourceType::DelegationToken), "delegation-token"),
        (Self::Kafka(ResourceType::User), "token-owner"),
    ];

    /// The name of its command-line option.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|it| it.0 == self).map_or("", |it| it.1)
    }

    /// How the command line spells an operation on this kind, such as `alter-configs`.
    #[must_use]
    pub fn spell(self, operation: Operation) -> String {
        match (self, operation) {
            (Self::Queues(_), Operation::Alter) => "configure".to_owned(),
            (Self::Queues(QueueResource::Vhost), Operation::Describe) => "access".to_owned(),
            _ => operation.to_string().chars().fold(String::new(), |mut text, letter| {
                text.extend((letter.is_uppercase() && !text.is_empty()).then_some('-'));
                text.push(letter.to_ascii_lowercase());
                text
            }),
        }
    }

    /// Whether any request needs this operation on this kind.
    #[must_use]
    pub fn uses(self, operation: Operation) -> bool {
        use Operation as Op;
        use ResourceType::{Cluster, Group, Topic, TransactionalId, User};
        match (self, operation) {
            (_, Op::All)
            | (Self::Queues(_), Op::Alter | Op::Describe)
            | (Self::MqttTopic, Op::Read | Op::Write) => true,
            (Self::Queues(kind), Op::Read | Op::Write) => kind != QueueResource::Vhost,
            (Self::Queues(_) | Self::MqttTopic, _) => false,
            (Self::Kafka(on), Op::Read) => matches!(on, Topic | Group),
            (Self::Kafka(on), Op::Write) => matches!(on, Topic | TransactionalId),
            (Self::Kafka(on), Op::Create | Op::Alter) => matches!(on, Topic | Cluster),
            (Self::Kafka(on), Op::Delete | Op::DescribeConfigs | Op::AlterConfigs) => {
                matches!(on, Topic | Group | Cluster)
            }
            (Self::Kafka(on), Op::ClusterAction | Op::IdempotentWrite) => on == Cluster,
            (Self::Kafka(on), Op::CreateTokens | Op::DescribeTokens) => on == User,
            (Self::Kafka(on), Op::TwoPhaseCommit) => on == TransactionalId,
            (Self::Kafka(on), Op::Describe) => on != User,
        }
    }
}

/// Read Kafka's name of an operation, or one for queues.
///
/// # Errors
/// It is neither.
pub fn parse_operation(text: &str) -> Result<Operation, String> {
    match &*text.to_ascii_lowercase() {
        "configure" => Ok(Operation::Alter),
        "access" => Ok(Operation::Describe),
        _ => text.parse().map_err(|expected| format!("{expected}, Configure, Access")),
    }
}

/// The principal for a user name, with or without `User:`.
#[must_use]
pub fn parse_user(text: &str) -> Principal {
    Principal::user(text.strip_prefix("User:").unwrap_or(text))
}

/// A resource as an operator names it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resource {
    /// Its kind.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// The virtual host of a queue or exchange.
    pub vhost: Option<String>,
}

impl Resource {
    /// `vhost` applies only to a queue or exchange, and is `/` by default. The cluster needs no name.
    #[must_use]
    pub fn new(kind: Kind, name: &str, vhost: Option<&str>) -> Self {
        let name = match (kind, name) {
            (Kind::Kafka(ResourceType::Cluster), _) => CLUSTER.to_owned(),
            (Kind::Kafka(ResourceType::User), _) if ![WILDCARD, ""].contains(&name) => {
                parse_user(name).to_string()
            }
            (Kind::Queues(QueueResource::Exchange), "") => "amq.default".to_owned(),
            _ => name.to_owned(),
        };
        let has_vhost = matches!(kind, Kind::Queues(QueueResource::Queue | QueueResource::Exchange));
        Self { kind, name, vhost: has_vhost.then(|| vhost.unwrap_or("/").to_owned()) }
    }

    /// The resource with this type and name in an ACL or in the audit log.
    #[must_use]
    pub fn from_stored(resource_type: ResourceType, stored: &str) -> Self {
        let of_queues = || {
            let kind = QueueResource::of(stored)?;
            let (vhost, name) = stored.split_once(':')?.1.split_once(':')?;
            let vhost = vhost.replace("%3A", ":").replace("%25", "%");
            let (name, vhost) =
                if kind == QueueResource::Vhost { (vhost, None) } else { (name.to_owned(), Some(vhost)) };
            Some(Self { kind: Kind::Queues(kind), name, vhost })
        };
        let of_mqtt = stored.strip_prefix(MQTT_PREFIX).map(|filter| Self::new(Kind::MqttTopic, filter, None));
        of_mqtt.or_else(of_queues).filter(|_| resource_type == ResourceType::Cluster).unwrap_or_else(|| {
            Self { kind: Kind::Kafka(resource_type), name: stored.to_owned(), vhost: None }
        })
    }

    /// Its type and name for the authorizer.
    #[must_use]
    pub fn stored(&self) -> (ResourceType, String) {
        match (self.kind, self.in_vhost()) {
            (Kind::Kafka(resource_type), _) => (resource_type, self.name.clone()),
            (Kind::Queues(kind), (vhost, name)) => (ResourceType::Cluster, kind.name(vhost, name)),
            (Kind::MqttTopic, _) => (ResourceType::Cluster, format!("{MQTT_PREFIX}{}", self.name)),
        }
    }

    /// The virtual host that a client needs access to before it can use this resource.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        let vhost = self.vhost.as_deref().or((self.kind == Kind::MqttTopic).then_some("/"))?;
        Some(Self::new(Kind::Queues(QueueResource::Vhost), vhost, None))
    }

    fn in_vhost(&self) -> (&str, &str) {
        self.vhost.as_deref().map_or((&self.name, ""), |vhost| (vhost, &self.name))
    }
}

/// Operations of a user on a resource, which can be allowed or denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The user, or `*` for all.
    pub user: Principal,
    /// Each has an ACL of its own.
    pub operations: Vec<Operation>,
    /// Its name and vhost can be `*` for all.
    pub resource: Resource,
    /// Whether the rule covers every name that begins with the resource's.
    pub is_prefix: bool,
    /// The client's address, or `None` for any.
    pub host: Option<IpAddr>,
}

impl Rule {
    /// The rule that stands for exactly this ACL. Other tools can store ACLs that have none.
    #[must_use]
    pub fn of(acl: &Acl) -> Option<Self> {
        let Resource { kind, name, vhost } = Resource::from_stored(acl.resource_type, &acl.name);
        let has_prefixes = !matches!(kind, Kind::Kafka(ResourceType::Cluster) | Kind::MqttTopic);
        let all_vhosts = QueueResource::of(&acl.name).map_or(kind, Kind::Queues);
        let candidates = [
            (
                Resource::new(kind, &name, vhost.as_deref()),
                has_prefixes && acl.pattern_type == PatternType::Prefixed,
            ),
            (Resource::new(kind, WILDCARD, vhost.as_deref()), false),
            (Resource::new(all_vhosts, WILDCARD, Some(WILDCARD)), false),
        ];
        let rule = |(resource, is_prefix)| Self {
            user: parse_user(&acl.principal),
            operations: vec![acl.operation],
            resource,
            is_prefix,
            host: acl.host.parse().ok(),
        };
        candidates
            .into_iter()
            .map(rule)
            .find(|it| it.acls(acl.permission).is_ok_and(|acls| acls.contains(acl)))
    }

    /// An ACL for each operation.
    ///
    /// # Errors
    /// ACLs cannot express the rule.
    pub fn acls(&self, permission: Permission) -> Result<Vec<Acl>, Error> {
        let (pattern_type, name) = self.pattern()?;
        let acl = |operation: &Operation| Acl {
            resource_type: self.resource.stored().0,
            pattern_type,
            name: name.clone(),
            principal: self.user.to_string(),
            host: self.host.map_or_else(|| WILDCARD.to_owned(), |host| host.to_string()),
            operation: *operation,
            permission,
        };
        Ok(self.operations.iter().map(acl).collect())
    }

    /// The ACLs that put the rule into effect. Allowing anything in a virtual host includes access to it.
    ///
    /// # Errors
    /// The rule would have no effect, or not the one that it suggests.
    pub fn creations(&self, permission: Permission) -> Result<Vec<Acl>, Error> {
        let (mut acls, Resource { kind, name, .. }) = (self.acls(permission)?, &self.resource);
        if *kind == Kind::MqttTopic {
            mqtt_filter_problem(name).map_or(Ok(()), |problem| require(false, problem))?;
            require(!name.ends_with('*'), "MQTT's wildcards are + and #, not *")?;
        }
        require(!acls.is_empty(), "name at least one operation")?;
        let has_prefixes = !matches!(kind, Kind::Kafka(ResourceType::Cluster) | Kind::MqttTopic);
        require(has_prefixes || !self.is_prefix, "--prefix does not apply to the cluster or to MQTT topics")?;
        require(
            !acls.iter().any(|acl| acl.name.ends_with('*') && (acl.name != WILDCARD || self.is_prefix)),
            "* stands for all only as a whole name; for names that begin alike, leave it out and add --prefix",
        )?;
        if let Some(operation) = self.operations.iter().find(|it| !kind.uses(**it)) {
            let what = match kind {
                Kind::Kafka(resource_type) => resource_type.to_string(),
                Kind::Queues(kind) => kind.kind().to_owned(),
                Kind::MqttTopic => "topic filter".to_owned(),
            };
            return Err(Error(format!(
                "no request needs {operation} on a {what}; check the operation and the resource"
            )));
        }
        if let Some(resource) = self.resource.parent().filter(|_| permission == Permission::Allow) {
            let access =
                Self { resource, operations: vec![Operation::Describe], is_prefix: false, ..self.clone() };
            acls.extend(access.acls(permission)?);
        }
        Ok(acls)
    }

    /// For queues, a `*` becomes a prefix, because a stored `*` would also cover the cluster.
    fn pattern(&self) -> Result<(PatternType, String), Error> {
        let pattern = if self.is_prefix { PatternType::Prefixed } else { PatternType::Literal };
        let Kind::Queues(kind) = self.resource.kind else { return Ok((pattern, self.resource.stored().1)) };
        let ((vhost, name), is_vhost) = (self.resource.in_vhost(), kind == QueueResource::Vhost);
        require(!(is_vhost && self.is_prefix), "--prefix does not apply to vhosts")?;
        require(is_vhost || !name.is_empty(), "the name is empty; write * for all")?;
        require(vhost == WILDCARD || !vhost.ends_with('*'), "* stands for all vhosts only as a whole name")?;
        match (vhost, name) {
            (WILDCARD, "" | WILDCARD) => Ok((PatternType::Prefixed, format!("{}:", kind.kind()))),
            (WILDCARD, _) => {
                Err(Error("a rule for all vhosts must be for all names; name the vhost".to_owned()))
            }
            (_, WILDCARD) => Ok((PatternType::Prefixed, kind.name(vhost, ""))),
            _ => Ok((pattern, kind.name(vhost, name))),
        }
    }
}

fn require(holds: bool, problem: &str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error(problem.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(kind: Kind, name: &str, vhost: &str, is_prefix: bool) -> Rule {
        let resource = Resource::new(kind, name, Some(vhost));
        Rule { user: parse_user("ann"), operations: vec![Operation::All], resource, is_prefix, host: None }
    }

    #[test]
    fn a_rule_is_recovered_from_its_acl() {
        for (kind, _) in Kind::ALL {
            for (name, vhost, is_prefix) in
                [("queue:a:b", "%3A:", false), ("a", "/", true), ("*", "v", false), ("*", "*", false)]
            {
                let rule = rule(kind, name, vhost, is_prefix);
                match rule.creations(Permission::Deny) {
                    Ok(acls) => assert_eq!(Rule::of(&acls[0]), Some(rule)),
                    Err(_) => assert!(is_prefix || kind == Kind::MqttTopic, "{rule:?}"),
                }
            }
            for operation in Operation::VALUES {
                assert_eq!(parse_operation(&kind.spell(*operation)), Ok(*operation));
            }
        }
    }

    #[test]
    fn acls_that_no_rule_expresses_have_none() {
        let acl = rule(Kind::Queues(QueueResource::Queue), "a", "/", false)
            .acls(Permission::Allow)
            .unwrap()
            .remove(0);
        for odd in [
            Acl { principal: "Group:a".into(), ..acl.clone() },
            Acl { host: "localhost".into(), ..acl.clone() },
            Acl { name: "queue:/:*".into(), ..acl.clone() },
            Acl { name: "queue:sa".into(), pattern_type: PatternType::Prefixed, ..acl },
        ] {
            assert_eq!(Rule::of(&odd), None, "{odd}");
        }
    }
}
