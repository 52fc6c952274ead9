//! The limits of virtual hosts and users.

use security::UserLimit;
use serde_json::json;
use topology::{Change, VhostLimit};

use super::{parameters, users};
use crate::accounts::Plan;
use crate::call::Call;
use crate::limits::{self, Limits};
use crate::reply::{self, Reply};
use crate::{Error, Need, Result, input};

fn list(call: &Call<'_>, owner: &str, mut rows: Vec<(&str, Limits)>) -> Result<Reply> {
    rows.retain(|(_, limits)| !limits.is_empty());
    call.list(rows, |(name, _)| (*name).into(), |(name, limits)| json!({owner: name, "value": limits}))
}

pub(crate) fn of_vhosts(call: &Call<'_>) -> Result<Reply> {
    list(call, "vhost", call.vhosts()?.into_iter().map(|it| (&*it.name, limits::of_vhost(it))).collect())
}

pub(crate) fn put_for_vhost(call: &Call<'_>) -> Result<Reply> {
    call.session.require(Need::Administrator)?;
    let mut limits = limits::of_vhost(call.vhost()?);
    limits.insert(call.name("NAME").to_string(), input::value_field(call.body)?);
    store(call, limits)
}

pub(crate) fn delete_for_vhost(call: &Call<'_>) -> Result<Reply> {
    let mut limits = limits::of_vhost(call.vhost()?);
    limits.remove(&*call.name("NAME"));
    store(call, limits)
}

fn store(call: &Call<'_>, limits: Limits) -> Result<Reply> {
    let (component, name) = (VhostLimit::COMPONENT, VhostLimit::PARAMETER);
    if limits.is_empty() {
        call.change(Change::delete_parameter(call.name("VHOST"), component, name))?;
    } else {
        parameters::store(call, component, name, limits.into())?;
    }
    Ok(reply::no_content())
}

pub(crate) fn of_users(call: &Call<'_>) -> Result<Reply> {
    let rules = call.session.access_rules()?;
    let rows = match call.parameter("USER") {
        Some(user) if !users::exists(call, &rules, user)? => return Err(Error::not_found()),
        Some(user) => vec![(user, limits::of_user(rules.users.account(user)))],
        None => rules.users.accounts().map(|(user, it)| (user, limits::of_user(Some(it)))).collect(),
    };
    list(call, "user", rows)
}

pub(crate) fn put_for_user(call: &Call<'_>) -> Result<Reply> {
    let (rules, user) = (call.session.access_rules()?, call.name("USER"));
    if !users::exists(call, &rules, &user)? {
        return Err(Error::bad_request(format!("user '{user}' does not exist")));
    }
    let (mut plan, name) = (Plan::new(&rules), call.name("NAME").to_string());
    limits::set_for_user(&mut plan, &user, json!({name: input::value_field(call.body)?}))?;
    plan.apply(call.session).map(|()| reply::no_content())
}

pub(crate) fn delete_for_user(call: &Call<'_>) -> Result<Reply> {
    let (rules, name) = (call.session.access_rules()?, call.name("NAME"));
    let mut plan = Plan::new(&rules);
    if UserLimit::ALL.map(UserLimit::name).contains(&&*name) {
        plan.set_attribute(&call.name("USER"), &name, None);
    }
    plan.apply(call.session).map(|()| reply::no_content())
}
