//! `millrace acl`: lists, changes and explains ACLs.

use std::net::IpAddr;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use client::{Client, acls, routes};
use security::acl::{
    Acl, AclFilter, Acls, Action, AddressRange, Kind, NameMatch, Operation, PatternType, Permission,
    QueueResource, Resource, ResourceType, Rule, parse_operation as operation, parse_user as principal,
};
use serde_json::json;

use super::table::Table;
use super::{Remote, note, one_line, print_json};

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
    /// Remove one ACL, given as the seven columns that `list` prints for it.
    RemoveExact(ExactArgs),
    /// List bindings, dead-letter targets, feeds, schedules and bridges, each with the users whose rights it has.
    Routes {
        /// Only the routes of this user.
        user: Option<String>,
        #[command(flatten)]
        resource: ResourceArgs,
    },
    /// Say whether a user may do something, and which rule decides or is missing. Exits with 1 if it may not.
    ///
    /// The routes that start or end at the resource are listed too.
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
    /// The rule is only for clients at this address, or in a range such as 10.0.0.0/8.
    #[arg(long, value_name = "IP[/BITS]", value_parser = address_or_range)]
    host: Option<String>,
}

#[derive(Debug, Args)]
struct ExactArgs {
    /// Allow or Deny.
    permission: Permission,
    /// Such as User:shop.
    principal: String,
    /// An address, a range, or *.
    host: String,
    /// Such as Read.
    operation: Operation,
    /// Such as Topic.
    resource_type: ResourceType,
    /// Literal or Prefixed.
    pattern_type: PatternType,
    /// The name or prefix.
    name: String,
}

impl ExactArgs {
    fn acl(&self) -> Acl {
        let Self { permission, operation, resource_type, pattern_type, .. } = *self;
        let [principal, host, name] = [&self.principal, &self.host, &self.name].map(String::clone);
        Acl { resource_type, pattern_type, name, principal, host, operation, permission }
    }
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
    /// A delegation token, or * for all.
    #[arg(long, group = "resource", value_name = "ID", conflicts_with = "vhost")]
    delegation_token: Option<String>,
    /// An owner of delegation tokens, or * for all. Its operations are create-tokens and describe-tokens.
    #[arg(long, group = "resource", value_name = "USER", conflicts_with = "vhost")]
    token_owner: Option<String>,
    /// A virtual host, or * for all. With --queue or --exchange it is theirs, by default /.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["topic", "group", "transactional_id", "cluster", "mqtt_topic"])]
    vhost: Option<String>,
}

impl ResourceArgs {
    fn resource(&self) -> anyhow::Result<Resource> {
        let options = [
            (Kind::Kafka(ResourceType::Topic), &self.topic),
            (Kind::Kafka(ResourceType::Group), &self.group),
            (Kind::Kafka(ResourceType::TransactionalId), &self.transactional_id),
            (Kind::Kafka(ResourceType::Cluster), &self.cluster.then(String::new)),
            (Kind::Kafka(ResourceType::DelegationToken), &self.delegation_token),
            (Kind::Kafka(ResourceType::User), &self.token_owner),
            (Kind::MqttTopic, &self.mqtt_topic),
            (Kind::Queues(QueueResource::Queue), &self.queue),
            (Kind::Queues(QueueResource::Exchange), &self.exchange),
            (Kind::Queues(QueueResource::Vhost), &self.vhost),
        ];
        let named = options
            .into_iter()
            .find_map(|(kind, name)| Some(Resource::new(kind, name.as_ref()?, self.vhost.as_deref())));
        named.context("name a resource with --topic, --group, --transactional-id, --cluster, --queue, --exchange, --mqtt-topic or --vhost")
    }

    fn get(&self) -> anyhow::Result<(ResourceType, String)> {
        Ok(self.resource()?.stored())
    }
}

impl RuleArgs {
    fn rule(&self) -> anyhow::Result<Rule> {
        Ok(Rule {
            user: principal(&self.user),
            operations: self.operations.clone(),
            resource: self.resource.resource()?,
            is_prefix: self.prefix,
            host: None,
        })
    }

    /// Limit the ACLs of [`Self::rule`] to `--host`. A [`Rule`] cannot hold a range.
    fn with_host(&self, mut acls: Vec<Acl>) -> Vec<Acl> {
        if let Some(host) = &self.host {
            acls.iter_mut().for_each(|acl| acl.host.clone_from(host));
        }
        acls
    }
}

/// A range stays as it was typed, because `remove` must match the text that another tool has stored.
fn address_or_range(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) if AddressRange::parse(text).is_some() => Ok(text.to_owned()),
        Err(_) => Err("expected an IP address, or a range such as 10.0.0.0/8".to_owned()),
    }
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
            Verb::Remove(args) => {
                let rule = args.rule()?;
                let both = [rule.acls(Permission::Allow)?, rule.acls(Permission::Deny)?].concat();
                remove(client, args.with_host(both))?
            }
            Verb::RemoveExact(args) => remove(client, vec![args.acl()])?,
            Verb::Routes { user, resource } => {
                let routes = routes_table(client, user.as_deref(), resource.resource().ok())?;
                self.remote.print(&routes.context("this broker does not know the owners of routes")?)?;
                return Ok(ExitCode::SUCCESS);
            }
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
                let routes = routes_table(client, None, resource.resource().ok())?;
                self.print_verdict(is_allowed, &reason, routes.filter(|it| !it.rows.is_empty()))?;
                return Ok(ExitCode::from(u8::from(!is_allowed)));
            }
        };
        if matches!(self.verb, Verb::Deny(_) | Verb::Remove(_) | Verb::RemoveExact(_)) {
            note_paused_routes(client);
        }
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

    fn print_verdict(&self, is_allowed: bool, reason: &str, routes: Option<Table>) -> anyhow::Result<()> {
        let row = vec![json!(is_allowed), json!(reason)];
        let verdict = Table { is_single: true, ..Table::list(&["allowed", "reason"], [row]) };
        match routes {
            None => self.remote.print(&verdict),
            Some(routes) if self.remote.json => {
                print_json(&json!({"allowed": is_allowed, "reason": reason, "routes": routes.to_json()}))
            }
            Some(routes) => Ok(crate::logging::print(&format!("{verdict}\n{routes}"))?),
        }
    }
}

/// Say how many routes are paused, after a change that may have paused some. The change has succeeded, so an error is ignored.
pub(super) fn note_paused_routes(client: &mut Client) {
    let Ok(Some(listed)) = routes::list(client, &routes::Filter::default()) else { return };
    let paused = listed.routes.iter().filter(|it| it.paused.is_some()).count();
    if paused > 0 {
        note(format_args!(
            "paused routes: {paused}. Publishes do not take a paused binding; see `millrace acl routes`"
        ));
    }
}

/// The routes of a user or at a resource. `None` if the broker does not know the request.
fn routes_table(
    client: &mut Client,
    user: Option<&str>,
    resource: Option<Resource>,
) -> anyhow::Result<Option<Table>> {
    let mut filter = routes::Filter::default();
    filter.owner = user.map(|it| principal(it).name().to_owned());
    filter.resource = resource.map(|it| routes::end_at(&it));
    let Some(listed) = routes::list(client, &filter).context("cannot list the routes")? else {
        return Ok(None);
    };
    if listed.total > listed.routes.len() {
        note(format_args!("there are {} routes; name a user or a resource to see the rest", listed.total));
    }
    let row = |it: &routes::Route| {
        vec![
            json!(it.kind),
            json!(it.vhost),
            json!(it.from),
            json!(it.to),
            json!(it.key),
            json!(it.owners),
            json!(it.state()),
        ]
    };
    Ok(Some(Table::list(
        &["route", "vhost", "from", "to", "key", "owners", "state"],
        listed.routes.iter().map(row),
    )))
}

fn all(client: &mut Client) -> anyhow::Result<Vec<Acl>> {
    acls::list(client).context("cannot list the ACLs")
}

fn create(client: &mut Client, args: &RuleArgs, permission: Permission) -> anyhow::Result<Vec<Acl>> {
    let created = args.with_host(args.rule()?.creations(permission)?);
    let created = acls::without_implied_lockout(client, created).context("cannot list the ACLs")?;
    acls::create(client, &created).context("cannot add the ACLs")?;
    Ok(created)
}

fn remove(client: &mut Client, chosen: Vec<Acl>) -> anyhow::Result<Vec<Acl>> {
    let removed = acls::delete(client, chosen).context("cannot remove the ACLs")?;
    ensure!(!removed.is_empty(), "there is no such ACL; see `millrace acl list`");
    Ok(removed)
}

/// Decide as the broker does, from its ACLs and settings.
fn explain(client: &mut Client, action: Action<'_>) -> anyhow::Result<(bool, String)> {
    let mut acls = Acls::default();
    (0_u128..).zip(all(client)?).for_each(|(id, acl)| acls.insert(id.to_be_bytes(), acl));
    let authorizer = acls::authorizer(client).context("cannot read super.users")?;
    let verdict = authorizer.context("the broker's super.users is invalid")?.decide(&acls, action);
    Ok((verdict.is_allowed(), action.explain(verdict)))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Allow {
        #[command(flatten)]
        args: RuleArgs,
    }

    /// The hosts of the ACL for a queue and of the one for its virtual host.
    fn hosts(options: &[&str]) -> Option<Vec<String>> {
        let words = ["allow", "ann", "read", "--queue", "q"].iter().chain(options);
        let args = Allow::try_parse_from(words).ok()?.args;
        let acls = args.with_host(args.rule().unwrap().creations(Permission::Allow).unwrap());
        Some(acls.into_iter().map(|acl| acl.host).collect())
    }

    #[test]
    fn a_host_is_an_address_or_a_range() {
        assert_eq!(hosts(&[]).unwrap(), ["*"; 2]);
        for (host, stored) in [("10.0.0.1", "10.0.0.1"), ("0:0::1", "::1"), ("10.0.0.0/8", "10.0.0.0/8")] {
            assert_eq!(hosts(&["--host", host]).unwrap(), [stored; 2]);
        }
        for host in ["localhost", "10.0.0.0/33", ""] {
            assert_eq!(hosts(&["--host", host]), None, "{host}");
        }
    }
}
