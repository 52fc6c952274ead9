//! `millrace acl`: lists, changes and explains ACLs.

use std::net::IpAddr;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use client::{Client, check};
use net::protocol::create_acls::{AclCreation, CreateAclsRequest};
use net::protocol::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use net::protocol::describe_acls::DescribeAclsRequest;
use net::protocol::describe_cluster::DescribeClusterRequest;
use security::Principal;
use security::acl::{
    Acl, AclFilter, Acls, Action, Authorizer, CLUSTER, MQTT_PREFIX, NameMatch, Operation, PatternType,
    Permission, QueueResource, ResourceType, WILDCARD,
};
use serde_json::json;

use super::table::Table;
use super::{Remote, one_line};
use crate::config::Scope;

/// In a filter on the wire.
const ANY: i8 = 1;

/// `millrace acl`.
#[derive(Debug, Args)]
pub struct AclArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List all ACLs, or those of a user, or those that apply to a resource.
    List {
        /// Only the ACLs that name this user.
        user: Option<String>,
        #[command(flatten)]
        resource: ResourceArgs,
    },
    /// Allow a user operations on a resource.
    Allow(RuleArgs),
    /// Deny a user operations on a resource, whatever other ACLs allow.
    Deny(RuleArgs),
    /// Remove ACLs that `allow` or `deny` has made with the same arguments.
    Remove(RuleArgs),
    /// Say whether a user may do something, and which rule decides or is missing. Exits with 1 if it may not.
    Explain {
        /// The user.
        user: String,
        /// The operation, such as read, write or describe.
        #[arg(value_parser = operation)]
        operation: Operation,
        #[command(flatten)]
        resource: ResourceArgs,
        /// The address that the user connects from. Without it, only ACLs for every host count.
        #[arg(long, value_name = "IP")]
        host: Option<IpAddr>,
    },
}

#[derive(Debug, Args)]
struct RuleArgs {
    /// The user, or * for all.
    user: String,
    /// Operations with commas between them: read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action, all.
    /// For a queue or an exchange: configure, write, read. For a vhost: access, and configure for its policies. For MQTT topics: write, read.
    #[arg(required = true, value_parser = operation, value_delimiter = ',')]
    operations: Vec<Operation>,
    #[command(flatten)]
    resource: ResourceArgs,
    /// The rule is for every resource whose name begins with the given one.
    #[arg(long, conflicts_with_all = ["cluster", "mqtt_topic"])]
    prefix: bool,
    /// The rule is only for clients at this address.
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
}

#[derive(Debug, Args)]
struct ResourceArgs {
    /// A topic, or * for all.
    #[arg(long, group = "resource", value_name = "NAME")]
    topic: Option<String>,
    /// A group, or * for all.
    #[arg(long, group = "resource", value_name = "ID")]
    group: Option<String>,
    /// A transactional id, or * for all.
    #[arg(long, group = "resource", value_name = "ID")]
    transactional_id: Option<String>,
    /// The cluster.
    #[arg(long, group = "resource")]
    cluster: bool,
    /// A queue, or * for all in the vhost. Allowing anything on it also allows access to its vhost.
    #[arg(long, group = "resource", value_name = "NAME")]
    queue: Option<String>,
    /// An exchange, in the same way. The default exchange is amq.default.
    #[arg(long, group = "resource", value_name = "NAME")]
    exchange: Option<String>,
    /// An MQTT topic filter, in which the level %u is the user's name. Allowing anything on it also allows access to the vhost /.
    #[arg(long, group = "resource", value_name = "FILTER")]
    mqtt_topic: Option<String>,
    /// A virtual host, or * for all. With --queue or --exchange it is theirs, by default /.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["topic", "group", "transactional_id", "cluster", "mqtt_topic"])]
    vhost: Option<String>,
}

impl ResourceArgs {
    /// The queue, exchange or vhost that is named: its kind, vhost and name.
    fn of_queues(&self) -> Option<(QueueResource, &str, &str)> {
        let (kind, name) = match (self.queue.as_deref(), self.exchange.as_deref()) {
            (Some(queue), _) => (QueueResource::Queue, queue),
            (_, Some("")) => (QueueResource::Exchange, "amq.default"),
            (_, Some(exchange)) => (QueueResource::Exchange, exchange),
            (None, None) => self.vhost.as_ref().map(|_| (QueueResource::Vhost, ""))?,
        };
        Some((kind, self.vhost.as_deref().unwrap_or("/"), name))
    }

    fn get(&self) -> anyhow::Result<(ResourceType, String)> {
        if let Some((kind, vhost, name)) = self.of_queues() {
            return Ok((ResourceType::Cluster, kind.name(vhost, name)));
        }
        if let Some(filter) = &self.mqtt_topic {
            return Ok((ResourceType::Cluster, format!("{MQTT_PREFIX}{filter}")));
        }
        let names = [
            self.topic.as_deref(),
            self.group.as_deref(),
            self.transactional_id.as_deref(),
            self.cluster.then_some(CLUSTER),
        ];
        let types =
            [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId, ResourceType::Cluster];
        let named = types
            .into_iter()
            .zip(names)
            .find_map(|(resource_type, name)| Some((resource_type, name?.to_owned())));
        named.context("name a resource with --topic, --group, --transactional-id, --cluster, --queue, --exchange, --mqtt-topic or --vhost")
    }
}

/// The pattern and name of a rule for queues. A `*` becomes a prefix, because a stored `*` would also cover the cluster.
fn queue_pattern(
    (kind, vhost, name): (QueueResource, &str, &str),
    pattern: PatternType,
) -> anyhow::Result<(PatternType, String)> {
    let is_vhost = kind == QueueResource::Vhost;
    ensure!(!(is_vhost && pattern == PatternType::Prefixed), "--prefix does not apply to vhosts");
    ensure!(is_vhost || !name.is_empty(), "the name is empty; write * for all");
    ensure!(vhost == WILDCARD || !vhost.ends_with('*'), "* stands for all vhosts only as a whole name");
    Ok(match (vhost, name) {
        (WILDCARD, "" | WILDCARD) => (PatternType::Prefixed, format!("{}:", kind.kind())),
        (WILDCARD, _) => anyhow::bail!("a rule for all vhosts must be for all names; name the vhost"),
        (_, WILDCARD) => (PatternType::Prefixed, kind.name(vhost, "")),
        _ => (pattern, kind.name(vhost, name)),
    })
}

/// Kafka's names, and those for queues.
fn operation(text: &str) -> Result<Operation, String> {
    match &*text.to_ascii_lowercase() {
        "configure" => Ok(Operation::Alter),
        "access" => Ok(Operation::Describe),
        _ => text.parse().map_err(|expected| format!("{expected}, Configure, Access")),
    }
}

impl RuleArgs {
    fn acls(&self, permission: Permission) -> anyhow::Result<Vec<Acl>> {
        let (resource_type, name) = self.resource.get()?;
        let pattern_type = if self.prefix { PatternType::Prefixed } else { PatternType::Literal };
        let (pattern_type, name) = match self.resource.of_queues() {
            Some(resource) => queue_pattern(resource, pattern_type)?,
            None => (pattern_type, name),
        };
        let acl = |operation: &Operation| Acl {
            resource_type,
            pattern_type,
            name: name.clone(),
            principal: principal(&self.user).to_string(),
            host: self.host.map_or_else(|| WILDCARD.to_owned(), |host| host.to_string()),
            operation: *operation,
            permission,
        };
        Ok(self.operations.iter().map(acl).collect())
    }
}

fn principal(user: &str) -> Principal {
    Principal::user(user.strip_prefix("User:").unwrap_or(user))
}

impl AclArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub fn run(&self) -> anyhow::Result<ExitCode> {
        self.execute().map_err(one_line)
    }

    fn execute(&self) -> anyhow::Result<ExitCode> {
        let client = &mut self.remote.connect()?;
        let acls = match &self.verb {
            Verb::List { user, resource } => {
                let (resource_type, name) = resource.get().ok().unzip();
                let principal = user.as_deref().map(|user| principal(user).to_string());
                let filter = AclFilter {
                    resource_type,
                    name,
                    name_match: NameMatch::Applies,
                    principal,
                    ..AclFilter::default()
                };
                all(client)?.into_iter().filter(|acl| filter.matches(acl)).collect()
            }
            Verb::Allow(rule) => create(client, rule, Permission::Allow)?,
            Verb::Deny(rule) => create(client, rule, Permission::Deny)?,
            Verb::Remove(rule) => remove(client, rule)?,
            Verb::Explain { user, operation, resource, host } => {
                let ((resource_type, name), address) =
                    (resource.get()?, host.unwrap_or(IpAddr::from([0; 4])));
                let (is_allowed, reason) = explain(
                    client,
                    Action {
                        principal: &principal(user),
                        address,
                        operation: *operation,
                        resource_type,
                        name: &name,
                    },
                )?;
                self.remote.print(&Table {
                    is_single: true,
                    ..Table::list(&["allowed", "reason"], [vec![json!(is_allowed), json!(reason)]])
                })?;
                return Ok(ExitCode::from(u8::from(!is_allowed)));
            }
        };
        let rows = acls.into_iter().map(
            |Acl { resource_type, pattern_type, name, principal, host, operation, permission }| {
                [
                    permission.to_string(),
                    principal,
                    host,
                    operation.to_string(),
                    resource_type.to_string(),
                    pattern_type.to_string(),
                    name,
                ]
                .map(Into::into)
                .into()
            },
        );
        self.remote.print(&Table::list(
            &["permission", "principal", "host", "operation", "type", "pattern", "name"],
            rows,
        ))?;
        Ok(ExitCode::SUCCESS)
    }
}

fn all(client: &mut Client) -> anyhow::Result<Vec<Acl>> {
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
    check(response.error_code, response.error_message.as_deref()).context("cannot list the ACLs")?;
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

fn create(client: &mut Client, rule: &RuleArgs, permission: Permission) -> anyhow::Result<Vec<Acl>> {
    let mut acls = rule.acls(permission)?;
    let mqtt_filter = rule.resource.mqtt_topic.as_deref();
    if let Some(problem) = mqtt_filter.and_then(security::acl::mqtt_filter_problem) {
        anyhow::bail!(problem);
    }
    ensure!(!mqtt_filter.is_some_and(|it| it.ends_with('*')), "MQTT's wildcards are + and #, not *");
    let is_glob = |acl: &Acl| acl.name.ends_with('*') && (acl.name != WILDCARD || rule.prefix);
    ensure!(
        !acls.iter().any(is_glob),
        "* stands for all only as a whole name; for names that begin alike, leave it out and add --prefix"
    );
    let of_queues = rule.resource.of_queues();
    for Acl { operation, resource_type, .. } in &acls {
        let (is_needed, what) = match of_queues {
            Some((kind, ..)) => (has_effect_on_queues(*operation, kind), kind.kind().to_owned()),
            None if mqtt_filter.is_some() => (
                matches!(operation, Operation::All | Operation::Read | Operation::Write),
                "topic filter".to_owned(),
            ),
            None => (has_effect(*operation, *resource_type), resource_type.to_string()),
        };
        ensure!(is_needed, "no request needs {operation} on a {what}; check the operation and the resource");
    }
    let vhost = of_queues.filter(|(kind, ..)| *kind != QueueResource::Vhost).map(|(_, vhost, _)| vhost);
    if let Some(vhost) = vhost.or(mqtt_filter.map(|_| "/"))
        && permission == Permission::Allow
    {
        let (pattern_type, name) = queue_pattern((QueueResource::Vhost, vhost, ""), PatternType::Literal)?;
        acls.push(Acl { pattern_type, name, operation: Operation::Describe, ..acls[0].clone() });
    }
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
    response
        .results
        .iter()
        .try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
        .context("cannot add the ACLs")?;
    Ok(acls)
}

fn has_effect_on_queues(operation: Operation, on: QueueResource) -> bool {
    matches!(operation, Operation::All | Operation::Alter | Operation::Describe)
        || (matches!(operation, Operation::Read | Operation::Write) && on != QueueResource::Vhost)
}

const fn has_effect(operation: Operation, on: ResourceType) -> bool {
    use ResourceType::{Cluster, Group, Topic, TransactionalId};
    match operation {
        Operation::Read => matches!(on, Topic | Group),
        Operation::Write => matches!(on, Topic | TransactionalId),
        Operation::Create | Operation::Alter => matches!(on, Topic | Cluster),
        Operation::Delete | Operation::DescribeConfigs | Operation::AlterConfigs => {
            matches!(on, Topic | Group | Cluster)
        }
        Operation::ClusterAction | Operation::IdempotentWrite => matches!(on, Cluster),
        _ => true,
    }
}

fn remove(client: &mut Client, rule: &RuleArgs) -> anyhow::Result<Vec<Acl>> {
    let acls = [rule.acls(Permission::Allow)?, rule.acls(Permission::Deny)?].concat();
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
    results
        .iter()
        .try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
        .context("cannot remove the ACLs")?;
    let removed: Vec<Acl> = acls
        .into_iter()
        .zip(results)
        .filter(|(_, it)| !it.matching_acls.is_empty())
        .map(|(acl, _)| acl)
        .collect();
    ensure!(!removed.is_empty(), "there is no such ACL; see `millrace acl list`");
    Ok(removed)
}

/// Decide as the broker does, from its ACLs and settings.
fn explain(client: &mut Client, action: Action<'_>) -> anyhow::Result<(bool, String)> {
    let mut acls = Acls::default();
    (0_u128..).zip(all(client)?).for_each(|(id, acl)| acls.insert(id.to_be_bytes(), acl));
    // Each broker names itself as the controller, and describes only its own settings.
    let broker = client.call(0, &DescribeClusterRequest::default())?.controller_id.to_string();
    let settings =
        client.describe_configs(Scope::Broker as i8, &broker).context("cannot read super.users")?;
    let setting = |name| {
        settings.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref()).unwrap_or_default()
    };
    let verdict =
        Authorizer::new(setting("super.users"), setting("allow.everyone.if.no.acl.found") == "true")?
            .decide(&acls, action);
    Ok((verdict.is_allowed(), action.explain(verdict)))
}
