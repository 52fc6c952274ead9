//! Shovels and MQTT bridges. Their definitions are runtime parameters; these routes add their status and controls.

use std::collections::BTreeMap;

use relay::{Definition, Kind, State, Status};
use security::ClientSecurity;
use serde_json::{Value as Json, json};
use topology::{Change, Parameter, Vhost};

use crate::call::Call;
use crate::components::{Component, Proposal, stored_value};
use crate::json::merge;
use crate::reply::{self, Reply};
use crate::{Error, Need, Result, input};

pub(crate) fn validate(kind: Kind, proposal: Proposal<'_>) -> std::result::Result<Json, String> {
    let value = kind.replacing(proposal.value, proposal.old, proposal.is_import);
    let definition = Definition::parse(kind, proposal.vhost, proposal.name, &value)?;
    // Without certificates there is nothing to check, and the system's may differ between brokers.
    let mut settings =
        Vec::from_iter(definition.remotes().filter_map(|it| it.tls.as_ref()).filter(|it| it.len() > 1));
    settings.dedup();
    let unusable = settings.into_iter().find_map(|it| ClientSecurity::from_portable(it).err());
    let Some(error) = unusable else { return Ok(value) };
    // The cause names Kafka's settings, which a definition does not have.
    let names = [
        ("ssl.keystore.certificate.chain", "certificate"),
        ("ssl.keystore.key", "key"),
        ("ssl.truststore.certificates", "ca"),
        ("ssl.key.password", "a decrypted copy"),
    ];
    Err(names.iter().fold(format!("the TLS settings cannot be used: {error}"), |text, (setting, name)| {
        text.replace(setting, name)
    }))
}

pub(crate) fn list(call: &Call<'_>, kind: Kind) -> Result<Reply> {
    let rows = statuses(call, kind)?;
    call.list(
        Vec::from_iter(&rows),
        |row| row["name"].as_str().unwrap_or_default().into(),
        |row| Json::clone(row),
    )
}

pub(crate) fn show(call: &Call<'_>, kind: Kind) -> Result<Reply> {
    call.respond(statuses(call, kind)?.pop().ok_or_else(Error::not_found)?)
}

pub(crate) fn put_bridge(call: &Call<'_>) -> Result<Reply> {
    let (vhost, name, component) = (administered(call)?, call.name("NAME"), Kind::Bridge.component());
    call.change(Component::named(component)?.change(
        (vhost.name.clone(), Some(vhost)),
        &name,
        input::object(call.body)?,
        false,
    )?)?;
    Ok(reply::created(vhost.parameter(component, &name).is_none()))
}

pub(crate) fn delete(call: &Call<'_>, kind: Kind) -> Result<Reply> {
    call.delete(Change::delete_parameter(
        administered(call)?.name.clone(),
        kind.component(),
        &call.name("NAME"),
    ))
}

/// Resuming one that is not paused restarts it.
pub(crate) fn set_paused(call: &Call<'_>, kind: Kind, is_paused: bool) -> Result<Reply> {
    let (vhost, parameter) = existing(call, kind)?;
    let value = kind.replacing(merge(stored_value(parameter), json!({"paused": is_paused})), None, false);
    let is_changed = call.change(Change::put_parameter(
        vhost.name.clone(),
        kind.component(),
        &parameter.name,
        value.to_string(),
    ))?;
    if is_changed || is_paused { Ok(reply::no_content()) } else { restart(call, kind) }
}

pub(crate) fn restart(call: &Call<'_>, kind: Kind) -> Result<Reply> {
    let (vhost, parameter) = existing(call, kind)?;
    call.session
        .restart_relay((kind, vhost.name.clone(), parameter.name.clone()))
        .map(|()| reply::no_content())
}

/// The virtual host of the path, or else that of MQTT.
fn administered<'a>(call: &Call<'a>) -> Result<&'a Vhost> {
    call.session.require(Need::Administrator)?;
    call.context().table.vhost(call.parameter("VHOST").unwrap_or("/")).ok_or_else(Error::not_found)
}

fn existing<'a>(call: &Call<'a>, kind: Kind) -> Result<(&'a Vhost, &'a Parameter)> {
    let vhost = administered(call)?;
    Ok((vhost, vhost.parameter(kind.component(), &call.name("NAME")).ok_or_else(Error::not_found)?))
}

/// The relays that the path selects.
fn statuses(call: &Call<'_>, kind: Kind) -> Result<Vec<Json>> {
    call.require_sight(Need::Monitor)?;
    let all =
        call.vhosts()?.into_iter().flat_map(|vhost| vhost.parameters().map(move |it| (&vhost.name, it)));
    let selected = Vec::from_iter(all.filter(|(_, it)| {
        *it.component == *kind.component() && call.parameter("NAME").is_none_or(|name| *it.name == *name)
    }));
    let mut reported =
        BTreeMap::from_iter(if selected.is_empty() { Vec::new() } else { call.session.relays()? });
    let rows = selected.into_iter().map(|(vhost, it)| {
        describe(kind, vhost, it, reported.remove(&(kind, vhost.clone(), it.name.clone())))
    });
    Ok(rows.collect())
}

fn describe(kind: Kind, vhost: &str, parameter: &Parameter, reported: Option<Status>) -> Json {
    let definition = Definition::parse(kind, vhost, &parameter.name, &stored_value(parameter)).ok();
    let Status { node, state, reason, last_drop, protocol, counts, .. } =
        reported.unwrap_or_else(|| match &definition {
            Some(definition) if definition.is_paused => Status::idle(State::Paused, None),
            _ => Status::idle(
                State::Starting,
                Some("no broker runs it yet; see `millrace cluster` if this lasts".to_owned()),
            ),
        });
    let mut row = match kind {
        Kind::Shovel => json!({"vhost": vhost, "forwarded": counts.sent}),
        _ => {
            json!({"sent": counts.sent, "received": counts.received, "protocol": protocol})
        }
    };
    if let Some(reason) = reason {
        row["reason"] = reason.into();
    }
    let common = json!({
        "name": parameter.name, "node": node.map(super::cluster::node_name), "state": state,
        "pending": counts.pending, "dropped": counts.dropped, "last_drop": last_drop,
    });
    merge(merge(row, common), definition.map_or_else(|| json!({}), |it| it.describe()))
}
