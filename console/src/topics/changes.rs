//! Creating, growing, purging and deleting topics.

use std::collections::BTreeMap;

use client::brokers::{EARLIEST, Position};
use client::topics;
use serde::Deserialize;
use serde_json::json;

use super::settings::with_settings;
use crate::{Call, Error, Reply, Result};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewTopic {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

pub(super) fn create(call: &Call<'_>) -> Result<Reply> {
    let NewTopic { name, partitions, replication_factor, settings } = call.json()?;
    let command = call
        .command("topic create")
        .arg(&name)
        .option_if("--partitions", partitions)
        .option_if("--replicas", replication_factor);
    call.change(with_settings(command, &settings), || {
        let created = topics::create(
            &mut call.client()?,
            &name,
            partitions,
            replication_factor,
            &Vec::from_iter(settings),
        )?;
        Ok(json!({"name": created.name}))
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Growth {
    partitions: i32,
}

pub(super) fn grow(call: &Call<'_>) -> Result<Reply> {
    let (name, Growth { partitions }) = (call.text("TOPIC")?, call.json()?);
    call.change(call.command("topic alter").arg(name).option("--partitions", partitions), || {
        topics::grow(&mut call.client()?, name, partitions, false)?;
        Ok(json!({"partitions": partitions}))
    })
}

pub(super) fn delete(call: &Call<'_>) -> Result<Reply> {
    let name = call.text("TOPIC")?;
    let (command, client) = (call.command("topic delete").arg(name), &mut call.client()?);
    let dependents = topics::dependents::list(client, name)?;
    if call.is_preview() {
        return Reply::json(&json!({"command": command, "preview": true, "dependents": dependents}));
    }
    call.change(command, || {
        topics::delete(client, name)?;
        Ok(json!({"dependents": dependents}))
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Purge {
    partition: Option<i32>,
    before: Option<String>,
}

pub(super) fn purge(call: &Call<'_>) -> Result<Reply> {
    let (name, Purge { partition, before }) = (call.text("TOPIC")?, call.json()?);
    let position = before.as_deref().unwrap_or("latest").parse().map_err(Error::bad_request)?;
    let command = call
        .command("topic purge")
        .arg(name)
        .option_if("--partition", partition)
        .option_if("--before", before);
    let brokers = &mut call.brokers_for(&[name])?;
    let starts = topics::purge::plan(brokers, name, partition, Position::Time(EARLIEST))?;
    let plan = topics::purge::plan(brokers, name, partition, position)?;
    let offsets =
        plan.values().zip(starts.values()).map(|(end, start)| end - start).fold(0, i64::saturating_add);
    if call.is_preview() {
        return Reply::json(&json!({"command": command, "preview": true, "offsets": offsets}));
    }
    call.change(command, || {
        topics::purge::apply(brokers, name, &plan)?;
        Ok(json!({"offsets": offsets}))
    })
}
