//! Users and their passwords. A password goes only to the broker: it is in no response, error or command.

use std::collections::BTreeMap;

use ::security::Principal;
use ::security::acl::Operation;
use client::users::{self, PASSWORD_BYTES_MAX};
use serde::Deserialize;
use serde_json::json;

use super::{Question, SUBJECT, is_administrator, require};
use crate::{Call, Error, Reply, Result};

#[derive(Deserialize)]
struct Login {
    name: String,
    password: String,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    require(call, Operation::Describe)?;
    let (listing, rules, mut all) = (call.listing()?, call.rules(), users::list(&mut call.client()?)?);
    if is_administrator(call) {
        for name in
            call.ask::<Vec<String>>(call.node(), SUBJECT, &Question::ConfiguredUsers).unwrap_or_default()
        {
            all.entry(name).or_default().push("PLAIN");
        }
    }
    let mut counts = BTreeMap::<&str, usize>::new();
    rules.acls.iter().for_each(|(_, acl)| *counts.entry(&acl.principal).or_default() += 1);
    let mut rows = Vec::from_iter(all.into_iter().filter(|it| listing.matches(&it.0)));
    listing.sort_by(&mut rows, &[("name", |a, b| a.0.cmp(&b.0))])?;
    Reply::json(&listing.page(rows).map(|(name, mechanisms)| {
        let principal = Principal::user(&name);
        json!({
            "name": name,
            "stored": mechanisms != ["PLAIN"],
            "mechanisms": mechanisms,
            "super_user": rules.authorizer.as_ref().is_some_and(|it| it.is_super_user(&principal)),
            "acls": counts.get(&*principal.to_string()).unwrap_or(&0),
        })
    }))
}

pub(super) fn create(call: &Call<'_>) -> Result<Reply> {
    set(call, true)
}

pub(super) fn set_password(call: &Call<'_>) -> Result<Reply> {
    set(call, false)
}

fn set(call: &Call<'_>, is_new: bool) -> Result<Reply> {
    // The parser's own message can quote a value.
    let Login { name, password } = call
        .json()
        .map_err(|_| Error::bad_request("expected a JSON object with the strings name and password"))?;
    if name.is_empty() || name == "*" || name.starts_with("User:") {
        return Err(Error::bad_request("a user name cannot be empty or *, or begin with User:"));
    }
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(Error::bad_request(format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes")));
    }
    call.change(call.command("user set").arg(&name).flag("--password-stdin"), || {
        require(call, Operation::Alter)?;
        let client = &mut call.client()?;
        match (is_new, users::list(client)?.contains_key(&name)) {
            (true, true) => return Err(Error::conflict(format!("user {name} already exists"))),
            (false, false) => return Err(unknown(&name)),
            _ => users::set(client, &name, &password)?,
        }
        Ok(json!({}))
    })
}

pub(super) fn delete(call: &Call<'_>) -> Result<Reply> {
    let name = call.text("name")?;
    call.change(call.command("user delete").arg(name), || {
        users::delete(&mut call.client()?, name)?.then(|| json!({})).ok_or_else(|| unknown(name))
    })
}

fn unknown(name: &str) -> Error {
    Error::not_found(format!("there is no stored user {name}"))
}
