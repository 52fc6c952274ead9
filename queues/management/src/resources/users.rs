//! Users and their tags.

use std::collections::BTreeSet;

use security::acl::CLUSTER;
use security::acl::Operation::{All, Alter, Describe};
use security::{Account, Principal};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::accounts::{HIDDEN_HASH, Password, Plan, UserInput, allowing, check_name};
use crate::call::Call;
use crate::permissions::{Permissions, conflict};
use crate::reply::{self, Reply};
use crate::{AccessRules, Error, Need, Result, input, limits};

pub(crate) fn whoami(call: &Call<'_>) -> Result<Reply> {
    let tag = match call.session.permits(vec![Need::Administrator, Need::Monitor])?[..] {
        [true, _] => "administrator",
        [_, true] => "monitoring",
        _ => "management",
    };
    call.respond(json!({"name": call.context().user, "tags": [tag]}))
}

/// The tags that were set, or else the one that describes the user's rights.
fn tags<'a>(rules: &'a AccessRules, user: &str) -> Vec<&'a str> {
    let has = |operation| rules.acls.contains(&allowing(user, operation, CLUSTER));
    let is_unrestricted = rules.authorizer.as_ref().is_none_or(|it| it.is_super_user(&Principal::user(user)));
    match rules.users.account(user).and_then(Account::tags) {
        Some(tags) => tags,
        None if is_unrestricted || has(All) || has(Alter) => vec!["administrator"],
        None if has(Describe) => vec!["monitoring"],
        None => vec!["management"],
    }
}

/// The users that have tags or limits, for an export.
pub(crate) fn definitions(rules: &AccessRules) -> impl Iterator<Item = Json> {
    rules.users.accounts().filter_map(|(user, account)| {
        let limits = limits::of_user(Some(account));
        ((account.tags().is_some() && rules.users.contains(user)) || !limits.is_empty()).then(|| {
            json!({"name": user, "tags": tags(rules, user), "limits": limits, "password_hash": HIDDEN_HASH})
        })
    })
}

pub(crate) fn exists(call: &Call<'_>, rules: &AccessRules, user: &str) -> Result<bool> {
    Ok(rules.users.contains(user) || call.session.login_settings()?.configured.contains(user))
}

/// It never has a hash, but shows whether the user has a password.
fn render(rules: &AccessRules, user: &str) -> Json {
    let has_password = rules.users.imported_hash(user).is_none_or(|it| it.has_password());
    json!({
        "name": user, "tags": tags(rules, user), "limits": limits::of_user(rules.users.account(user)),
        "password_hash": if has_password { HIDDEN_HASH } else { "" },
        "hashing_algorithm": "rabbit_password_hashing_sha256",
        "scram": rules.users.contains(user) && rules.users.imported_hash(user).is_none(),
    })
}

fn names(call: &Call<'_>, rules: &AccessRules) -> Result<BTreeSet<String>> {
    Ok(rules.users.names().map(str::to_owned).chain(call.session.login_settings()?.configured).collect())
}

pub(crate) fn list(call: &Call<'_>, only_without_permissions: bool) -> Result<Reply> {
    let rules = call.session.access_rules()?;
    let mut users = Vec::from_iter(names(call, &rules)?);
    if only_without_permissions {
        let (permissions, vhosts) = (Permissions::new(&rules)?, call.vhosts()?);
        users.retain(|user| vhosts.iter().all(|vhost| permissions.of(user, &vhost.name).is_none()));
    }
    call.list(users, |user| user.into(), |user| render(&rules, user))
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    let rules = call.session.access_rules()?;
    let user = names(call, &rules)?.take(&*call.name("USER")).ok_or_else(Error::not_found)?;
    call.respond(render(&rules, &user))
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    let (rules, settings, user) =
        (call.session.access_rules()?, call.session.login_settings()?, call.name("USER"));
    check_name(&user)?;
    let (input, mut plan) = (input::object::<UserInput>(call.body)?, Plan::new(&rules));
    let (exists, tags) = (rules.users.contains(&user) || settings.configured.contains(&*user), input.tags()?);
    if !plan.is_enforced() && !settings.is_open && !tags.contains(&"administrator") {
        return Err(conflict(crate::definitions::NOT_ENFORCED));
    }
    match input.password()? {
        Some(password) => plan.set_password(&user, &password),
        None if call.body.is_empty() => {
            return Err(Error::bad_request("give password or password_hash, and tags"));
        }
        None if exists => {}
        None => plan.set_password(&user, &Password::hashed("")?),
    }
    plan.set_tags(&user, &tags);
    limits::set_for_user(&mut plan, &user, input.limits.clone())?;
    plan.apply(call.session).map(|()| reply::created(!exists))
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    let existed = delete_all(call, &[call.name("USER").to_string()])?;
    existed.then(reply::no_content).ok_or_else(Error::not_found)
}

pub(crate) fn bulk_delete(call: &Call<'_>) -> Result<Reply> {
    #[derive(Deserialize)]
    struct Input {
        users: Vec<String>,
    }
    delete_all(call, &input::object::<Input>(call.body)?.users).map(|_| reply::no_content())
}

/// Returns whether any of them existed.
fn delete_all(call: &Call<'_>, users: &[String]) -> Result<bool> {
    let (rules, settings) = (call.session.access_rules()?, call.session.login_settings()?);
    let mut plan = Plan::new(&rules);
    for user in users {
        if settings.configured.contains(user) && !rules.users.contains(user) {
            return Err(conflict(format!("user '{user}' is in the broker's settings; remove it there")));
        }
        if rules.users.contains(user) || rules.users.account(user).is_some() {
            plan.delete(user);
        }
    }
    let existed = plan.steps > 0;
    plan.apply(call.session).map(|()| existed)
}
