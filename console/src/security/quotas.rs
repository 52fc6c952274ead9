//! Client quotas.

use std::collections::BTreeMap;
use std::time::Duration;

use ::security::acl::{Operation, ResourceType};
use client::quotas::{self, ENTITY_TYPES, Entity};
use serde::Deserialize;
use serde_json::json;

use super::require;
use crate::{Call, Command, Error, Reply, Result};

#[derive(Deserialize)]
struct Change {
    entity: Entity,
    /// `None` removes a quota.
    quotas: BTreeMap<String, Option<f64>>,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    require(call, Operation::DescribeConfigs)?;
    let listing = call.listing()?;
    let all = call.cached("quotas", Duration::from_secs(1), || Ok(quotas::list(&mut call.client()?)?))?;
    let rows = all
        .iter()
        .filter(|it| it.0.values().any(|name| listing.matches(name.as_deref().unwrap_or("default"))));
    Reply::json(
        &listing.page(rows.collect()).map(|(entity, quotas)| json!({"entity": entity, "quotas": quotas})),
    )
}

pub(super) fn alter(call: &Call<'_>) -> Result<Reply> {
    let Change { entity, quotas } = call.json()?;
    if entity.is_empty() || entity.keys().any(|it| !ENTITY_TYPES.contains(&it.as_str())) {
        return Err(Error::bad_request("an entity has a user, a client-id, both, or an ip"));
    }
    if quotas.values().flatten().any(|value| *value <= 0.0) {
        return Err(Error::bad_request("a quota must be above 0"));
    }
    let set = Vec::from_iter(quotas.iter().filter_map(|(key, value)| Some(format!("{key}={}", (*value)?))));
    if !set.is_empty() && matches!(entity.get("user"), Some(Some(user)) if user.starts_with("User:")) {
        return Err(Error::bad_request("write the name without User:"));
    }
    let mut removed = Vec::from_iter(quotas.iter().filter(|it| it.1.is_none()).map(|it| it.0.clone()));
    // `millrace quota remove` fails for a quota that is not set.
    if !set.is_empty()
        && !removed.is_empty()
        && call.may(Operation::DescribeConfigs, ResourceType::Cluster, "kafka-cluster")
    {
        let present = quotas::list(&mut call.client()?)?.remove(&entity).unwrap_or_default();
        removed.retain(|key| present.contains_key(key));
    }
    let steps = [("quota set", set), ("quota remove", removed)].into_iter().filter(|it| !it.1.is_empty());
    let commands = steps.map(|(verb, arguments)| {
        let command = entity.iter().fold(call.command(verb), |command, (kind, name)| match name {
            Some(name) => command.option(&format!("--{kind}"), name),
            None => command.flag(&format!("--default-{kind}")),
        });
        arguments.iter().fold(command, Command::arg)
    });
    let command =
        commands.reduce(Command::and).ok_or_else(|| Error::bad_request("name at least one quota"))?;
    call.change(command, || {
        quotas::alter(&mut call.client()?, &entity, &quotas)?;
        Ok(json!({}))
    })
}
