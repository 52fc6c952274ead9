//! Why an action is allowed or denied, decided by the broker's own authorizer with its current ACLs.

use std::net::IpAddr;

use ::security::Principal;
use ::security::acl::{
    Action, Kind, Operation, Permission, QueueResource, Resource, ResourceType, Rule, Verdict, WILDCARD,
    parse_operation, parse_user, revocation,
};
use serde_json::{Value, json};

use super::{acls, may, require};
use crate::{Call, Error, Reply, Result};

/// They hold the messages of every virtual host, so the broker asks for `ClusterAction` in place of `Read`.
const QUEUE_TOPICS: [&str; 2] = ["__queues", "__topology"];

pub(super) fn explain(call: &Call<'_>) -> Result<Reply> {
    let user = call.optional("user").map_or_else(|| call.user().clone(), parse_user);
    let is_own = user == *call.user();
    if !is_own {
        require(call, Operation::Describe)?;
    }
    let host = call.parse::<IpAddr>("host")?.or(is_own.then(|| call.address().ip().to_canonical()));
    let operation = parse_operation(call.text("operation")?).map_err(Error::bad_request)?;
    let resource = acls::resource(
        call.text("kind")?,
        call.optional("name").unwrap_or_default(),
        call.optional("vhost"),
    )?;
    let checks = Vec::from_iter(needs(operation, resource).into_iter().map(|(operation, resource)| {
        check(call, (&user, host.unwrap_or(IpAddr::from([0; 4]))), operation, &resource)
    }));
    let is_allowed = checks.iter().all(|it| it["allowed"] == true);
    Reply::json(&json!({"user": user.name(), "host": host, "allowed": is_allowed, "checks": checks}))
}

/// All that the broker checks for an action.
fn needs(operation: Operation, resource: Resource) -> Vec<(Operation, Resource)> {
    let of_kafka = |resource_type, name| Resource::new(Kind::Kafka(resource_type), name, None);
    if operation == Operation::Read
        && QUEUE_TOPICS.iter().any(|it| of_kafka(ResourceType::Topic, it) == resource)
    {
        return vec![(Operation::ClusterAction, of_kafka(ResourceType::Cluster, ""))];
    }
    let group = shared(&resource).map(|(group, _)| (Operation::Read, of_kafka(ResourceType::Group, group)));
    let vhost = resource.parent().map(|vhost| (Operation::Describe, vhost));
    [(operation, resource)].into_iter().chain(group).chain(vhost).collect()
}

/// The group and filter of a shared MQTT subscription.
fn shared(resource: &Resource) -> Option<(&str, &str)> {
    resource.name.strip_prefix("$share/").filter(|_| resource.kind == Kind::MqttTopic)?.split_once('/')
}

fn check(
    call: &Call<'_>,
    (principal, address): (&Principal, IpAddr),
    operation: Operation,
    resource: &Resource,
) -> Value {
    let (rules, (resource_type, name), kind) = (call.rules(), resource.stored(), resource.kind);
    let revoked = revocation(principal.name(), &resource.name);
    let verdict = match &rules.authorizer {
        Some(it) => {
            Some(it.decide(&rules.acls, Action { principal, address, operation, resource_type, name: &name }))
        }
        None => (kind == Kind::Queues(QueueResource::Vhost) && rules.acls.contains(&revoked))
            .then_some(Verdict::Rule(&revoked)),
    };
    let (cause, rule, missing) = match verdict {
        None => ("no-authorizer", None, None),
        Some(Verdict::SuperUser) => ("super-user", None, None),
        Some(Verdict::NoAcls) => ("no-acls", None, None),
        Some(Verdict::Rule(acl)) => ("rule", may(call, Operation::Describe).then_some(acl), None),
        Some(_) => ("no-rule", None, grant(principal, operation, resource)),
    };
    let removal = rule.filter(|it| it.permission == Permission::Deny).map(|acl| acls::removal(call, acl));
    json!({
        "operation": kind.spell(operation),
        "kind": kind.name(),
        "name": resource.name,
        "vhost": resource.vhost,
        "allowed": verdict.is_none_or(Verdict::is_allowed),
        "cause": cause,
        "rule": rule.map(acls::row),
        "command": removal.or(missing.as_ref().map(|rule| acls::command(call, "acl allow", rule))),
        "missing": missing.map(|it| json!({
            "permission": "allow",
            "user": acls::user_argument(&it.user),
            "operations": [kind.spell(operation)],
            "kind": kind.name(),
            "name": it.resource.name,
            "vhost": it.resource.vhost,
        })),
    })
}

/// The rule that allows this and nothing more. A client chooses the names in its denials, and `*` in a rule would allow everything.
fn grant(user: &Principal, operation: Operation, wanted: &Resource) -> Option<Rule> {
    let name = shared(wanted).map_or(&*wanted.name, |(_, filter)| filter);
    let is_wildcard = [Some(user.name()), Some(name), wanted.vhost.as_deref()].contains(&Some(WILDCARD))
        || (wanted.kind == Kind::MqttTopic && name.contains("%u"));
    let resource = Resource::new(wanted.kind, name, wanted.vhost.as_deref());
    let rule =
        Rule { user: user.clone(), operations: vec![operation], resource, is_prefix: false, host: None };
    (!is_wildcard && rule.creations(Permission::Allow).is_ok()).then_some(rule)
}
