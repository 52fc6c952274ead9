//! Offers a share group's dead letters to it again.

use std::time::{Duration, Instant};

use ::security::acl::{Operation, ResourceType};
use client::share_groups::{self, DEAD_LETTER_SETTING, Redrive};
use serde_json::{Value, json};

use super::name;
use crate::{Call, Error, Reply, Result};

/// How long one request reads dead letters.
const TIME_MAX: Duration = Duration::from_secs(5);

pub(super) fn count(call: &Call<'_>) -> Result<Reply> {
    Reply::json(&redrive(call, true)?)
}

pub(super) fn run(call: &Call<'_>) -> Result<Reply> {
    let command = call.command("group redrive").arg(name(call)?).option_if("--from", call.optional("from"));
    call.change(command, || redrive(call, false))
}

fn redrive(call: &Call<'_>, is_dry_run: bool) -> Result<Value> {
    let group = name(call)?;
    call.require(Operation::Read, ResourceType::Group, group)?;
    let brokers = &mut call.brokers()?;
    if !share_groups::exists(brokers, group)? {
        return Err(Error::not_found(format!("there is no share group {group}")));
    }
    let topic = &match call.optional("from") {
        Some(topic) => topic.to_owned(),
        None => share_groups::dead_letter_topic(&mut brokers.any, group)?
            .filter(|topic| call.may(Operation::Describe, ResourceType::Topic, topic))
            .ok_or_else(|| {
                Error::bad_request(format!(
                    "name the dead-letter topic, or set the group's {DEAD_LETTER_SETTING}"
                ))
            })?,
    };
    call.require(Operation::Read, ResourceType::Topic, topic)?;
    let redrive = Redrive { group, topic, is_dry_run, deadline: Some(Instant::now() + TIME_MAX) };
    call.require(Operation::Read, ResourceType::Group, &redrive.reader())?;
    let done = redrive.run(brokers, payload::records::decompressed)?;
    let (redriven, skipped) = done.counts.values().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    Ok(json!({"from": topic, "redriven": redriven, "skipped": skipped, "complete": done.is_complete}))
}
