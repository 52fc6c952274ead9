//! Applies the users and rules that `millrace import mosquitto` has read from Mosquitto's files.

use std::collections::BTreeSet;

use security::Principal;
use security::acl::Permission::{Allow, Deny};
use security::acl::{
    Acl, MQTT_PATTERN_PREFIX, MQTT_PREFIX, Operation, QueueResource, ResourceType, WILDCARD,
    mqtt_filter_problem,
};
use serde::Deserialize;
use serde_json::json;

use super::NOT_ENFORCED;
use super::report::{Note, Report};
use crate::accounts::{Password, Plan, allowing, check_name};
use crate::call::Call;
use crate::permissions::conflict;
use crate::reply::Reply;
use crate::{Error, Result, input};

const SOURCE: &str = "mosquitto";
const NOT_IN_FILE: &str = "it is from an earlier import, and not in this password file; it keeps its password and rules until `millrace user delete`";
/// Each check that no other ACL decides examines all patterns.
const PATTERNS_MAX: usize = 256;
const FILTER_BYTES_MAX: usize = 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Input {
    users: Vec<User>,
    /// `None` if there is no ACL file.
    patterns: Option<Vec<Rule>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct User {
    /// `None` stands for anonymous clients.
    name: Option<String>,
    password_hash: Option<String>,
    /// `None` leaves its ACLs as they are.
    rules: Option<Vec<Rule>>,
}

type Rule = (Access, String);

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Access {
    Read,
    Write,
    ReadWrite,
    Deny,
}

fn acl(user: &str, prefix: &str, (access, filter): &Rule) -> Result<Acl> {
    if filter.len() > FILTER_BYTES_MAX {
        return Err(Error::bad_request(format!("a topic filter is longer than {FILTER_BYTES_MAX} bytes")));
    }
    let plain = if prefix == MQTT_PREFIX { filter.clone() } else { filter.replace('%', "_") };
    if let Some(problem) = mqtt_filter_problem(&plain) {
        return Err(Error::bad_request(format!("{filter}: {problem}")));
    }
    let (permission, operation) = match access {
        Access::Read => (Allow, Operation::Read),
        Access::Write => (Allow, Operation::Write),
        Access::ReadWrite => (Allow, Operation::All),
        Access::Deny => (Deny, Operation::All),
    };
    Ok(Acl { permission, ..allowing(user, operation, &format!("{prefix}{filter}")) })
}

/// Make these rules the user's only ACLs whose names have this prefix.
fn replace(plan: &mut Plan<'_>, user: &str, prefix: &str, rules: &[Rule]) -> Result<()> {
    let wanted = rules.iter().map(|rule| acl(user, prefix, rule)).collect::<Result<BTreeSet<_>>>()?;
    for old in plan.acls_of(user) {
        if old.resource_type == ResourceType::Cluster && old.name.starts_with(prefix) && !wanted.contains(old)
        {
            plan.set_acl(old.clone(), false);
        }
    }
    wanted.into_iter().for_each(|acl| plan.set_acl(acl, true));
    Ok(())
}

pub(crate) fn import(call: &Call<'_>) -> Result<Reply> {
    let (rules, settings) = (call.session.access_rules()?, call.session.login_settings()?);
    let Input { users, patterns } = input::document(call.body)?;
    let (mut plan, mut report, anonymous) = (Plan::new(&rules), Report::default(), Principal::ANONYMOUS);
    if !plan.is_enforced() && (patterns.is_some() || !settings.is_open) {
        return Err(conflict(NOT_ENFORCED));
    }
    if let Some(patterns) = patterns {
        if patterns.len() > PATTERNS_MAX {
            return Err(Error::bad_request(format!("there are more than {PATTERNS_MAX} patterns")));
        }
        replace(&mut plan, WILDCARD, MQTT_PATTERN_PREFIX, &patterns)?;
        report.count(plan.steps > 0);
    }
    for User { name, password_hash, rules } in &users {
        if name.is_some() || password_hash.is_some() {
            check_name(name.as_deref().unwrap_or_default())?;
        }
        let (user, before) = (name.as_deref().unwrap_or(anonymous.name()), plan.steps);
        let collision = match password_hash {
            Some(_) => plan.collision(SOURCE, user, &settings),
            None => plan.is_super_user(user).then_some("it is in super.users, so no rule restricts it"),
        };
        if let Some(reason) = collision {
            report.skip(Note {
                kind: "user",
                name: user.to_owned(),
                reason: reason.to_owned(),
                ..Note::default()
            });
            continue;
        }
        if let Some(hash) = password_hash {
            plan.import_password(SOURCE, user, &Password::hashed(hash)?);
            plan.set_tags(user, &[]);
        }
        if let Some(rules) = rules {
            replace(&mut plan, user, MQTT_PREFIX, rules)?;
        }
        plan.set_acl(allowing(user, Operation::Describe, &QueueResource::Vhost.name("/", "")), true);
        report.count(plan.steps > before);
    }
    // They are not deleted, because they may be from another Mosquitto.
    let in_file = BTreeSet::from_iter(
        users.iter().filter(|it| it.password_hash.is_some()).filter_map(|it| it.name.as_deref()),
    );
    let is_missing =
        |name: &&str| !in_file.is_empty() && !in_file.contains(name) && plan.is_from(SOURCE, name);
    for name in BTreeSet::from_iter(rules.users.names().filter(is_missing)) {
        report.skip(Note {
            kind: "user",
            name: name.to_owned(),
            reason: NOT_IN_FILE.to_owned(),
            ..Note::default()
        });
    }
    plan.apply(call.session)?;
    call.respond(json!(report))
}
