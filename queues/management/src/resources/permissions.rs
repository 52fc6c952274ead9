//! The permissions of users.

use std::collections::BTreeSet;

use security::acl::WILDCARD;
use serde_json::{Value as Json, json};
use topology::Name;

use crate::call::Call;
use crate::json::merge;
use crate::permissions::Permissions;
use crate::permissions::patterns::Patterns;
use crate::reply::{self, Reply};
use crate::{AclChange, Error, Result, input};

/// The most pairs of user and virtual host that a list examines.
const PAIRS_MAX: usize = 1_000_000;
/// How often a change is planned, including the last time, which confirms it.
const PLANS_MAX: usize = 4;

/// The user of the path.
pub(super) fn user(call: &Call<'_>) -> Result<Name> {
    match &*call.name("USER") {
        "" | WILDCARD => Err(Error::bad_request("name one user; use `millrace acl` for rules about all")),
        name => input::short("the user name", name),
    }
}

fn render(permissions: &Permissions<'_>, user: &str, vhost: &str) -> Option<Json> {
    permissions.of(user, vhost).map(|patterns| merge(json!({"user": user, "vhost": vhost}), json!(patterns)))
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    let rules = call.session.access_rules()?;
    let (permissions, vhosts) = (Permissions::new(&rules)?, call.vhosts()?);
    let users = match call.parameter("USER") {
        Some(user) => BTreeSet::from([user]),
        None => permissions.users().chain([&*call.context().user]).collect(),
    };
    if users.len() * vhosts.len() > PAIRS_MAX {
        return Err(Error::bad_request("too many permissions to list; ask for one virtual host or user"));
    }
    let pairs = users.into_iter().flat_map(|user| vhosts.iter().map(move |vhost| (user, &*vhost.name)));
    call.list(
        pairs.filter(|(user, vhost)| permissions.of(user, vhost).is_some()).collect(),
        |(user, _)| (*user).into(),
        |(user, vhost)| render(&permissions, user, vhost).unwrap_or_default(),
    )
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    let rules = call.session.access_rules()?;
    call.respond(
        render(&Permissions::new(&rules)?, &user(call)?, &call.vhost()?.name).ok_or_else(Error::not_found)?,
    )
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    let had_access = change(call, |permissions, user, vhost| {
        let mut change = permissions.set(user, vhost, &input::object::<Patterns>(call.body)?)?;
        change.added.extend(permissions.missing_policy_right(user, vhost));
        Ok(change)
    })?;
    Ok(reply::created(!had_access))
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    let had_access = change(call, |permissions, user, vhost| permissions.clear(user, vhost))?;
    had_access.then(reply::no_content).ok_or_else(Error::not_found)
}

/// Apply a plan until nothing is left to do, because concurrent requests could otherwise leave a mix of their ACLs.
/// Returns whether the user could use the virtual host before.
fn change(call: &Call<'_>, plan: impl Fn(&Permissions<'_>, &str, &str) -> Result<AclChange>) -> Result<bool> {
    let mut first = None;
    for _ in 0..PLANS_MAX {
        let rules = call.session.access_rules()?;
        let (permissions, user, vhost) = (Permissions::new(&rules)?, user(call)?, &call.vhost()?.name);
        let had_access = *first.get_or_insert_with(|| permissions.of(&user, vhost).is_some());
        let change = plan(&permissions, &user, vhost)?;
        if change == AclChange::default() {
            return Ok(had_access);
        }
        call.session.change_acls(change)?;
    }
    Err(Error::unavailable("other requests keep changing the user's ACLs; try again"))
}
