//! `millrace group redrive`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use anyhow::{Context, ensure};
use clap::Args;
use client::brokers::{Brokers, EARLIEST, LATEST};
use client::consumer::{Consumer, Cursor};
use client::{Error, groups, share_groups};
use net::protocol::ErrorCode;
use serde_json::json;

use super::super::{Table, require_topic};
use crate::config::Scope;

const SETTING: &str = "errors.deadletterqueue.topic.name";

#[derive(Debug, Args)]
pub(super) struct RedriveArgs {
    /// The share group's id
    group: String,
    /// The dead-letter topic [default: the group's errors.deadletterqueue.topic.name]
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Count the records without offering them again
    #[arg(long)]
    dry_run: bool,
}

/// Redrive what the dead-letter topic holds at the start. The position in it is committed as a consumer group, so no letter is used twice.
pub(super) fn run(brokers: &mut Brokers<'_>, args: &RedriveArgs) -> anyhow::Result<Table> {
    let (topic, reader) = (dead_letter_topic(brokers, args)?, format!("{}.redrive", args.group));
    let before = groups::committed(brokers, &reader)
        .with_context(|| format!("cannot read the offsets of group {reader}"))?;
    let commit = |brokers: &mut Brokers<'_>, partition, offset| {
        let offsets = [((topic.clone(), partition), offset)].into();
        let committed = if args.dry_run { Ok(()) } else { groups::commit(brokers, &reader, &offsets) };
        committed.with_context(|| format!("cannot commit the position as group {reader}"))
    };
    let mut spans = Vec::new();
    for partition in brokers.chosen(&topic, None)? {
        let start = brokers.offset_at(&topic, partition, EARLIEST)?;
        let start = before.get(&(topic.clone(), partition)).map_or(start, |done| start.max(*done));
        // A missing permission then stops the command before it has changed anything.
        commit(brokers, partition, start)?;
        spans.push((Cursor::new(partition, start, false), brokers.offset_at(&topic, partition, LATEST)?));
    }
    let (consumer, mut counts) =
        (Consumer::new(&topic, storage::unpacked_records), BTreeMap::<_, (usize, usize)>::new());
    for (mut cursor, end) in spans {
        while cursor.next < end && !cursor.is_done() {
            let mut dead = BTreeMap::<_, BTreeSet<_>>::new();
            let _never_breaks = consumer.read(brokers, &mut cursor, |letter| {
                if let Some((topic, partition, offset)) =
                    share_groups::origin(letter, &args.group).filter(|_| letter.offset.0 < end)
                {
                    dead.entry((topic.to_owned(), partition)).or_default().insert(offset);
                }
                ControlFlow::<()>::Continue(())
            })?;
            for (source, offsets) in dead {
                let all = offsets.len();
                let offered = offer(brokers, args, (&source.0, source.1), offsets)
                    .with_context(|| format!("cannot redrive records of {}-{}", source.0, source.1))?;
                let count = counts.entry(source).or_default();
                *count = (count.0 + offered, count.1 + all - offered);
            }
            commit(brokers, cursor.partition, cursor.next.min(end))?;
        }
    }
    let rows = counts
        .into_iter()
        .map(|(source, count)| vec![json!(source.0), json!(source.1), json!(count.0), json!(count.1)]);
    Ok(Table::list(&["topic", "partition", "redriven", "skipped"], rows))
}

fn dead_letter_topic(
    brokers: &mut Brokers<'_>,
    RedriveArgs { group, from, .. }: &RedriveArgs,
) -> anyhow::Result<String> {
    if !share_groups::exists(brokers, group)? {
        ensure!(groups::members(brokers, group)?.is_none(), "group {group} is not a share group");
        return Err(super::unknown(brokers, group));
    }
    let topic = match from {
        Some(topic) => topic.clone(),
        None => {
            let settings = brokers.any.describe_configs(Scope::Group as i8, group)?;
            let value = settings.iter().find(|it| it.name == SETTING).and_then(|it| it.value.as_deref());
            value.unwrap_or_default().trim().to_owned()
        }
    };
    ensure!(
        !topic.is_empty(),
        "group {group} has no dead-letter topic: set {SETTING}, or name one with --from"
    );
    require_topic(brokers, &topic)?;
    Ok(topic)
}

/// Returns how many records were offered. The others have been deleted, or the group's state for them has.
fn offer(
    brokers: &mut Brokers<'_>,
    args: &RedriveArgs,
    (topic, partition): (&str, i32),
    mut offsets: BTreeSet<i64>,
) -> client::Result<usize> {
    let start = match brokers.offset_at(topic, partition, EARLIEST) {
        Err(Error::UnknownTopic(_) | Error::UnknownPartition { .. }) => return Ok(0),
        start => start?,
    };
    let stored = start..brokers.offset_at(topic, partition, LATEST)?;
    offsets.retain(|offset| stored.contains(offset));
    if args.dry_run {
        return Ok(offsets.len());
    }
    match share_groups::redrive(brokers, &args.group, (topic, partition), &offsets) {
        Err(error) if error.is(ErrorCode::InvalidRecordState) => Ok(0),
        outcome => outcome.map(|()| offsets.len()),
    }
}
