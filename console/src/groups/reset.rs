//! Resets offsets in two steps. The plan turns a position into offsets, and the change takes only offsets, so records that arrive
//! between the two cannot alter what the user has approved.

use std::collections::BTreeSet;

use ::security::acl::{Operation, ResourceType};
use client::brokers::{Brokers, EARLIEST, LATEST, Position};
use client::groups::{self, Kind, Offsets};
use client::share_groups;
use serde::Deserialize;
use serde_json::json;

use super::detail::Snapshot;
use super::{brokers_of, name};
use crate::{Call, Command, Error, Int64, Reply, Result};

/// What one OffsetCommit request holds, even if each partition has a topic of its own.
const PARTITIONS_MAX: usize = 5_000;

type Key = (String, i32);

#[derive(Deserialize)]
struct Reset {
    offsets: Vec<Change>,
}

#[derive(Deserialize)]
struct Change {
    topic: String,
    partition: i32,
    before: Option<Int64>,
    after: Int64,
}

pub(super) fn plan(call: &Call<'_>) -> Result<Reply> {
    let position: Position = call.text("to")?.parse().map_err(Error::bad_request)?;
    let group = Snapshot::read(call, name(call)?)?;
    let chosen: BTreeSet<Key> = match (call.optional("topic"), call.parse("partition")?) {
        (Some(topic), only) => {
            let partitions = call.brokers_for(&[topic])?.chosen(topic, only)?;
            partitions.into_iter().map(|partition| (topic.to_owned(), partition)).collect()
        }
        (None, Some(_)) => return Err(Error::bad_request("name the topic of the partition")),
        (None, None) => group.partitions.keys().cloned().collect(),
    };
    check_count(chosen.len())?;
    let brokers = brokers_of(call, chosen.iter())?;
    // The ends come first, so that a time without records does not skip one that arrives meanwhile.
    let (starts, ends) = (look_up(&brokers, &chosen, EARLIEST)?, look_up(&brokers, &chosen, LATEST)?);
    let wanted = match position {
        Position::Time(time) => look_up(&brokers, &chosen, time)?,
        Position::Offset(offset) => chosen.iter().map(|key| (key.clone(), offset)).collect(),
    };
    let rows = chosen.iter().map(|key| {
        let (start, end) = (starts[key], ends[key]);
        let after = if wanted[key] < 0 { end } else { wanted[key].max(start).min(end) };
        let before = group.partitions.get(key).and_then(|it| it.committed);
        json!({"topic": key.0, "partition": key.1, "before": before, "after": after, "start": start, "end": end})
    });
    Reply::json(&json!({"offsets": Vec::from_iter(rows), "has_members": group.has_members()}))
}

pub(super) fn apply(call: &Call<'_>) -> Result<Reply> {
    let (name, Reset { offsets: changes }) = (name(call)?, call.json()?);
    check_count(changes.len())?;
    let offsets: Offsets = changes.iter().map(|it| ((it.topic.clone(), it.partition), it.after.0)).collect();
    if offsets.len() < changes.len() {
        return Err(Error::bad_request("a partition is named twice"));
    }
    call.change(command(call, name, &offsets), || {
        call.require(Operation::Read, ResourceType::Group, name)?;
        // The coordinator would commit the allowed topics and refuse only the others.
        changes.iter().try_for_each(|it| call.require(Operation::Read, ResourceType::Topic, &it.topic))?;
        let (group, brokers) = (Snapshot::read(call, name)?, &mut brokers_of(call, offsets.keys())?);
        if group.has_members() {
            return Err(Error::conflict("the group has active members: stop them first"));
        }
        let chosen = offsets.keys().cloned().collect();
        let (starts, ends) = (look_up(brokers, &chosen, EARLIEST)?, look_up(brokers, &chosen, LATEST)?);
        for Change { topic, partition, before, after: Int64(after) } in &changes {
            let key = &(topic.clone(), *partition);
            if group.partitions.get(key).and_then(|it| it.committed) != before.as_ref().map(|it| it.0) {
                return Err(Error::conflict(format!(
                    "the group's offset in {topic}-{partition} has changed since the preview; preview again"
                )));
            }
            if !(starts[key]..=ends[key]).contains(after) {
                return Err(Error::conflict(format!(
                    "{topic}-{partition} has no offset {after}; preview again"
                )));
            }
        }
        let commit = if group.description.kind == Kind::Share { share_groups::reset } else { groups::commit };
        commit(brokers, name, &offsets)?;
        Ok(json!({"partitions": offsets.len()}))
    })
}

fn command(call: &Call<'_>, group: &str, offsets: &Offsets) -> Command {
    let (all, command) = (Vec::from_iter(offsets), call.command("group reset-offsets").arg(group));
    all.chunk_by(|a, b| a.0.0 == b.0.0).fold(command, |command, of_topic| {
        let pairs = Vec::from_iter(of_topic.iter().map(|(key, offset)| format!("{}={offset}", key.1)));
        command.option("--offsets", format!("{}:{}", of_topic[0].0.0, pairs.join(",")))
    })
}

fn check_count(partitions: usize) -> Result<()> {
    match partitions {
        0 => Err(Error::bad_request("there are no offsets to reset; name a topic")),
        1..=PARTITIONS_MAX => Ok(()),
        _ => Err(Error::bad_request(format!(
            "a reset covers at most {PARTITIONS_MAX} partitions; name a topic or partition"
        ))),
    }
}

/// The offset at a time in every one of the partitions.
fn look_up(brokers: &Brokers<'_>, partitions: &BTreeSet<Key>, time: i64) -> Result<Offsets> {
    let found = groups::offsets_at(brokers, partitions, time);
    let Some((topic, partition)) = partitions.iter().find(|key| !found.contains_key(key)) else {
        return Ok(found);
    };
    let leader = brokers.leader(topic, *partition)?;
    Err(Error::unavailable(format!(
        "broker {leader} did not report the offsets of {topic}-{partition}; try again"
    )))
}
