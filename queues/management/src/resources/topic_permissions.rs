//! Topic permissions, which restrict a user's routing keys at a topic exchange.

use security::TopicPermission;
use serde_json::json;

use super::permissions::user;
use crate::accounts::{Plan, TopicInput};
use crate::call::Call;
use crate::reply::{self, Reply};
use crate::{AccessRules, Error, Result, input};

/// Those that match all parameters of the path, with their users.
fn selected<'a>(call: &Call<'_>, rules: &'a AccessRules) -> Vec<(&'a str, &'a TopicPermission)> {
    let is = |parameter, value: &str| call.parameter(parameter).is_none_or(|wanted| wanted == value);
    let accounts = rules.users.accounts().filter(|(user, _)| is("USER", user));
    let all = accounts.flat_map(|(user, account)| account.topic_permissions().map(move |it| (user, it)));
    all.filter(|(_, it)| is("VHOST", &it.vhost) && is("EXCHANGE", &it.exchange)).collect()
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    let rules = call.session.access_rules()?;
    let rows = selected(call, &rules);
    if rows.is_empty() && call.parameter("USER").and(call.parameter("VHOST")).is_some() {
        return Err(Error::not_found());
    }
    call.list(
        rows,
        |(user, _)| (*user).into(),
        |(user, it)| {
            let [write, read] = &it.texts;
            json!({"user": user, "vhost": it.vhost, "exchange": it.exchange, "write": write, "read": read})
        },
    )
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    let (rules, user) = (call.session.access_rules()?, user(call)?);
    let (permission, problem) =
        input::object::<TopicInput>(call.body)?.permission(&user, &call.vhost()?.name)?;
    if let Some(problem) =
        problem.as_deref().or(permission.exchange.is_empty().then_some("name the exchange"))
    {
        return Err(Error::bad_request(problem));
    }
    let (mut plan, (key, value)) = (Plan::new(&rules), permission.attribute());
    plan.set_attribute(&user, &key, Some(value));
    plan.apply(call.session).map(|()| reply::created(selected(call, &rules).is_empty()))
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    let rules = call.session.access_rules()?;
    let mut plan = Plan::new(&rules);
    for (user, permission) in selected(call, &rules) {
        plan.set_attribute(user, &permission.attribute().0, None);
    }
    if plan.steps == 0 {
        return Err(Error::not_found());
    }
    plan.apply(call.session).map(|()| reply::no_content())
}
