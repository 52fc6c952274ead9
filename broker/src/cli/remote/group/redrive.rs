//! `millrace group redrive`.

use anyhow::{Context, ensure};
use clap::Args;
use client::brokers::Brokers;
use client::groups;
use client::share_groups::{self, DEAD_LETTER_SETTING as SETTING, Redrive};
use serde_json::json;

use super::super::{Table, require_topic};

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

pub(super) fn run(brokers: &mut Brokers<'_>, args: &RedriveArgs) -> anyhow::Result<Table> {
    let topic = &dead_letter_topic(brokers, args)?;
    let redrive = Redrive { group: &args.group, topic, is_dry_run: args.dry_run, deadline: None };
    let rows = redrive
        .run(brokers, storage::unpacked_records)
        .with_context(|| {
            format!("cannot redrive topic {topic}, which is read as group {}", redrive.reader())
        })?
        .counts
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
        None => share_groups::dead_letter_topic(&mut brokers.any, group)?.unwrap_or_default(),
    };
    ensure!(
        !topic.is_empty(),
        "group {group} has no dead-letter topic: set {SETTING}, or name one with --from"
    );
    require_topic(brokers, &topic)?;
    Ok(topic)
}
