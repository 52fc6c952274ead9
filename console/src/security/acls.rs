//! Lists and changes ACLs, in the terms of `millrace acl`.

use std::net::IpAddr;
use std::str::FromStr;

use ::security::Principal;
use ::security::acl::{
    Acl, AddressRange, Kind, Operation, PatternType, Permission, Resource, ResourceType, Rule,
    parse_operation, parse_user,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{may, require};
use crate::{Call, Command, Error, Reply, Result};

/// A misspelled field would widen the rule.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRule {
    permission: String,
    user: String,
    operations: Vec<String>,
    kind: String,
    #[serde(default)]
    name: String,
    vhost: Option<String>,
    #[serde(default)]
    prefix: bool,
    host: Option<String>,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    require(call, Operation::Describe)?;
    let (listing, user) = (call.listing()?, call.optional("user").map(parse_user));
    let kind = call.optional("kind").map(parse_kind).transpose()?;
    // The authorizer's own snapshot, which costs the shards nothing.
    let mut rows = Vec::from_iter(call.rules().acls.iter().map(|it| it.1).filter(|acl| {
        (listing.matches(&acl.name) || listing.matches(&acl.principal))
            && user.as_ref().is_none_or(|user| user.is(&acl.principal) || acl.principal == "User:*")
            && kind.is_none_or(|kind| resource_of(acl).0.kind == kind)
    }));
    listing.sort_by(
        &mut rows,
        &[
            ("user", |a, b| (&a.principal, a).cmp(&(&b.principal, b))),
            ("name", |a, b| (&a.name, a).cmp(&(&b.name, b))),
            ("permission", |a, b| (a.permission, a).cmp(&(b.permission, b))),
        ],
    )?;
    Reply::json(&listing.page(rows).map(row))
}

/// An ACL's resource, and whether its name is a prefix.
fn resource_of(acl: &Acl) -> (Resource, bool) {
    match Rule::of(acl) {
        Some(rule) => (rule.resource, rule.is_prefix),
        None => {
            (Resource::from_stored(acl.resource_type, &acl.name), acl.pattern_type == PatternType::Prefixed)
        }
    }
}

pub(super) fn row(acl: &Acl) -> Value {
    let (resource, is_prefix) = resource_of(acl);
    json!({
        "permission": acl.permission.to_string().to_lowercase(),
        "user": parse_user(&acl.principal).name(),
        "host": acl.host,
        "operation": resource.kind.spell(acl.operation),
        "kind": resource.kind.name(),
        "name": resource.name,
        "vhost": resource.vhost,
        "prefix": is_prefix,
        "stored": Value::from_iter(columns(acl)),
    })
}

/// As `millrace acl list` prints them.
fn columns(acl: &Acl) -> [(&'static str, String); 7] {
    [
        ("permission", acl.permission.to_string()),
        ("principal", acl.principal.clone()),
        ("host", acl.host.clone()),
        ("operation", acl.operation.to_string()),
        ("type", acl.resource_type.to_string()),
        ("pattern", acl.pattern_type.to_string()),
        ("name", acl.name.clone()),
    ]
}

pub(super) fn create(call: &Call<'_>) -> Result<Reply> {
    let new: NewRule = call.json()?;
    if new.user.is_empty() || new.operations.len() > Operation::VALUES.len() {
        return Err(Error::bad_request("name a user, or * for all, and each operation once"));
    }
    let permission: Permission = field("permission", &new.permission)?;
    let operations = new.operations.iter().map(|it| parse_operation(it).map_err(Error::bad_request));
    let rule = Rule {
        user: parse_user(&new.user),
        operations: operations.collect::<Result<_>>()?,
        resource: resource(&new.kind, &new.name, new.vhost.as_deref())?,
        is_prefix: new.prefix,
        host: None,
    };
    let mut acls = rule.creations(permission).map_err(Error::bad_request)?;
    // A `Rule` cannot hold a range.
    let host = new.host.as_deref().map(address_or_range).transpose()?;
    if let Some(host) = &host {
        acls.iter_mut().for_each(|acl| acl.host.clone_from(host));
    }
    let verb = if permission == Permission::Allow { "acl allow" } else { "acl deny" };
    call.change(command(call, verb, &rule).option_if("--host", host), || {
        let client = &mut call.client()?;
        let acls = client::acls::without_implied_lockout(client, acls.clone())?;
        client::acls::create(client, &acls)?;
        Ok(json!({"created": Vec::from_iter(acls.iter().map(row))}))
    })
}

/// A range stays as it was typed, as in `millrace acl`.
fn address_or_range(text: &str) -> Result<String> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) if AddressRange::parse(text).is_some() => Ok(text.to_owned()),
        Err(_) => Err(Error::bad_request("host: expected an IP address, or a range such as 10.0.0.0/8")),
    }
}

pub(super) fn delete(call: &Call<'_>) -> Result<Reply> {
    let acl = Acl {
        resource_type: field("type", call.text("type")?)?,
        pattern_type: field("pattern", call.text("pattern")?)?,
        name: call.text("name")?.to_owned(),
        principal: call.text("principal")?.to_owned(),
        host: call.optional("host").unwrap_or_default().to_owned(),
        operation: field("operation", call.text("operation")?)?,
        permission: field("permission", call.text("permission")?)?,
    };
    call.change(removal(call, &acl), || {
        match client::acls::delete(&mut call.client()?, vec![acl])?.is_empty() {
            true => Err(Error::not_found("there is no such ACL")),
            false => Ok(json!({})),
        }
    })
}

/// The command that removes this ACL and no other. `acl remove` would also remove one that differs only in its permission.
pub(super) fn removal(call: &Call<'_>, acl: &Acl) -> Command {
    let permission = if acl.permission == Permission::Allow { Permission::Deny } else { Permission::Allow };
    let is_alone =
        may(call, Operation::Describe) && !call.rules().acls.contains(&Acl { permission, ..acl.clone() });
    match Rule::of(acl).filter(|_| is_alone) {
        Some(rule) => command(call, "acl remove", &rule),
        None => {
            columns(acl).into_iter().fold(call.command("acl remove-exact"), |command, it| command.arg(it.1))
        }
    }
}

pub(super) fn command(call: &Call<'_>, verb: &str, rule: &Rule) -> Command {
    let Resource { kind, name, vhost, .. } = &rule.resource;
    let operations = Vec::from_iter(rule.operations.iter().map(|it| kind.spell(*it)));
    let command = call.command(verb).arg(user_argument(&rule.user)).arg(operations.join(","));
    let command = match kind {
        Kind::Kafka(ResourceType::Cluster) => command.flag("--cluster"),
        _ => command.option(&format!("--{}", kind.name()), name),
    };
    command
        .option_if("--vhost", vhost.as_ref().filter(|it| *it != "/"))
        .flag_if("--prefix", rule.is_prefix)
        .option_if("--host", rule.host)
}

/// The text that [`parse_user`] reads as this user.
pub(super) fn user_argument(user: &Principal) -> String {
    if parse_user(user.name()) == *user { user.name().to_owned() } else { user.to_string() }
}

pub(super) fn resource(kind: &str, name: &str, vhost: Option<&str>) -> Result<Resource> {
    let resource = Resource::new(parse_kind(kind)?, name, vhost.filter(|it| !it.is_empty()));
    if resource.name.is_empty() { Err(Error::bad_request(format!("name the {kind}"))) } else { Ok(resource) }
}

fn parse_kind(text: &str) -> Result<Kind> {
    let found = Kind::ALL.into_iter().find(|it| it.1 == text).map(|it| it.0);
    found.ok_or_else(|| {
        Error::bad_request(format!("kind: expected one of {}", Kind::ALL.map(|it| it.1).join(", ")))
    })
}

fn field<T: FromStr<Err = String>>(name: &str, text: &str) -> Result<T> {
    text.parse().map_err(|expected| Error::bad_request(format!("{name}: {expected}")))
}
