//! `millrace topic`.

pub(super) mod json_record;
mod resend;

use std::io::{self, IsTerminal};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use client::brokers::{Brokers, Position};
use client::groups::offsets_at;
use client::{Client, topics};
use net::protocol::ErrorCode;
use serde_json::json;

use super::cluster::{check_replication_factor, set_replication_factor};
use super::consume::ConsumeArgs;
use super::produce::ProduceArgs;
use super::scheduled::ScheduledArgs;
use super::settings::{self, setting};
use super::table::SIZE;
use super::{Remote, Table, note, one_line, require_topic};
use crate::config::{Scope, tiered_topics};

/// Special timestamps of ListOffsets.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// `describe` names the causes of at most this many unavailable partitions.
const WARNINGS_MAX: usize = 5;

/// What `topic` takes.
#[derive(Debug, Args)]
pub struct TopicArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the topics, with the size of one copy of each
    List {
        /// Include internal topics
        #[arg(long)]
        all: bool,
    },
    /// List a topic's partitions with their replicas, offsets and sizes
    Describe {
        /// The topic's name
        topic: String,
    },
    /// Create a topic
    Create {
        #[command(flatten)]
        shape: Shape,
        /// The number of copies of each partition [default: the cluster's default.replication.factor]
        #[arg(long, short, value_name = "N", visible_alias = "replication-factor")]
        replicas: Option<i16>,
        /// Succeed without a change if the topic already exists
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Add partitions to a topic, or change its settings
    Alter {
        #[command(flatten)]
        shape: Shape,
        /// Reset a setting to the cluster's default; can be repeated
        #[arg(long, value_name = "KEY")]
        unset: Vec<String>,
        /// Change the replication factor, spread the leaders, and wait until the replicas are in sync
        #[arg(long, visible_alias = "replication-factor", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
    },
    /// Delete a topic with all its records, and name the streams, bridges, schedules and share groups that depend on it
    Delete {
        /// The topic's name
        topic: String,
        /// Succeed if the topic does not exist
        #[arg(long)]
        if_exists: bool,
        /// Do not ask before deleting an internal topic, or one that others depend on
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete a topic's records, and keep the topic
    Purge {
        /// The topic's name
        topic: String,
        /// Delete only the records of this partition
        #[arg(long, short)]
        partition: Option<i32>,
        /// Delete only the records before an offset, an age (2h, 7d), a date (2026-01-31) or a time (2026-01-31T12:00,
        /// in UTC unless a zone such as +01:00 follows)
        #[arg(long, default_value = "latest", value_name = "POSITION")]
        before: Position,
        /// Do not ask before purging an internal topic
        #[arg(long, short)]
        yes: bool,
    },
    /// Write each line of standard input as a record
    Produce(ProduceArgs),
    /// Print committed records, one per line
    ///
    /// A terminal shows control characters and invalid UTF-8 as escapes; a pipe or a file gets the exact bytes. With
    /// --json, each line is an object, in which key_base64, value_base64 and headers_base64 hold what is not UTF-8.
    Consume(ConsumeArgs),
    /// Write a copy of a committed record, with the same key, value and headers
    Resend(resend::ResendArgs),
    /// List or cancel the records that a topic has yet to deliver
    ///
    /// This applies to topics with the setting millrace.deliver.to or millrace.deliver.to.exchange.
    Scheduled(ScheduledArgs),
}

#[derive(Debug, Args)]
struct Shape {
    /// The topic's name
    topic: String,
    /// The total number of partitions
    #[arg(long, value_name = "N")]
    partitions: Option<i32>,
    /// Set a topic setting, such as retention.ms=7d or segment.bytes=1GiB; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting, alias = "config")]
    set: Vec<(String, String)>,
}

impl TopicArgs {
    /// Do it, and print what has come of it.
    ///
    /// # Errors
    /// No broker answers, or it refuses.
    pub fn run(&self) -> anyhow::Result<()> {
        self.execute().map_err(one_line)
    }

    fn execute(&self) -> anyhow::Result<()> {
        let brokers = &mut Brokers::connect(&self.remote)?;
        self.remote.print(&match &self.verb {
            Verb::List { all } => list(brokers, *all),
            Verb::Describe { topic } => describe(brokers, topic)?,
            Verb::Create { shape, replicas, if_not_exists } => {
                create(brokers, shape, *replicas, *if_not_exists)?
            }
            Verb::Alter { shape, unset, replicas } => {
                require_topic(brokers, &shape.topic)?;
                replicas.map(|n| check_replication_factor(&self.remote, &shape.topic, n)).transpose()?;
                let mut changed = alter(&mut brokers.any, shape, unset)
                    .with_context(|| format!("cannot alter topic {}", shape.topic))?;
                if let Some(count) = *replicas {
                    set_replication_factor(&self.remote, &shape.topic, count)?;
                    changed.rows.push(vec![json!("replicas"), json!(count)]);
                }
                ensure!(!changed.rows.is_empty(), "no change was given: see `millrace topic alter --help`");
                changed
            }
            Verb::Delete { topic, if_exists, yes } => delete(brokers, topic, *if_exists, *yes)?,
            Verb::Purge { topic, partition, before, yes } => {
                require_topic(brokers, topic)?;
                confirm(brokers, "Purge", topic, *yes)?;
                purge(brokers, topic, *partition, *before)?
            }
            Verb::Produce(args) => args.run(brokers)?,
            Verb::Resend(args) => args.run(brokers)?,
            Verb::Scheduled(args) => args.run(brokers)?,
            Verb::Consume(args) => return args.run(brokers, self.remote.json),
        })
    }
}

const SHAPE: &[&str] = &["topic", "partitions", "replicas"];

fn list(brokers: &Brokers<'_>, all: bool) -> Table {
    let sizes = topics::sizes(brokers, None);
    let rows = brokers.metadata.topics.iter().filter(|it| all || !it.is_internal).map(|it| {
        let sizes = it.name.as_ref().and_then(|name| sizes.get(name));
        let size: Option<i64> =
            it.partitions.iter().map(|partition| sizes?.get(&partition.partition_index)).sum();
        vec![
            json!(it.name),
            json!(it.partitions.len()),
            json!(it.partitions.first().map(|it| it.replica_nodes.len())),
            json!(size),
        ]
    });
    Table::list(&["topic", "partitions", "replicas", SIZE], rows)
}

fn describe(brokers: &mut Brokers<'_>, topic: &str) -> anyhow::Result<Table> {
    require_topic(brokers, topic)?;
    let ranges = topics::ranges(brokers, topic)?;
    let causes: Vec<_> = ranges.values().filter_map(|range| range.as_ref().err()).collect();
    // A broker without a controller reports itself as down.
    if !causes.is_empty()
        && let Err(error @ client::Error::NoController) = brokers.any.require_controller()
    {
        note(format_args!("warning: {error}; until then, running brokers may be shown as down"));
    }
    causes.iter().take(WARNINGS_MAX).for_each(|cause| note(format_args!("warning: {cause}")));
    if causes.len() > WARNINGS_MAX {
        note(format_args!("warning: {} partitions are unavailable in all", causes.len()));
    }
    let sizes = topics::sizes(brokers, Some(topic)).remove(topic).unwrap_or_default();
    let tiers = is_tiered(&mut brokers.any, topic).then(|| {
        let keys = Vec::from_iter(ranges.keys().map(|partition| (topic.to_owned(), *partition)));
        [EARLIEST_LOCAL, LATEST_TIERED].map(|timestamp| offsets_at(brokers, &keys, timestamp))
    });
    let rows = brokers.partitions(topic)?.iter().map(|it| {
        let (start, end) = ranges.get(&it.partition_index).and_then(|range| range.clone().ok()).unzip();
        let mut row = vec![
            json!(it.partition_index),
            json!(brokers.leader(topic, it.partition_index).ok()),
            json!(it.replica_nodes),
            json!(it.isr_nodes),
            json!(start),
            json!(end),
            json!(sizes.get(&it.partition_index)),
        ];
        if let Some([local_starts, last_uploaded]) = &tiers {
            let key = (topic.to_owned(), it.partition_index);
            row.extend([
                json!(local_starts.get(&key)),
                json!(last_uploaded.get(&key).filter(|last| **last >= 0).map(|last| last + 1)),
            ]);
        }
        row
    });
    let columns: &[&str] =
        &["partition", "leader", "replicas", "in_sync", "start", "end", SIZE, "local_start", "remote_end"];
    Ok(Table::list(if tiers.is_some() { columns } else { &columns[..columns.len() - 2] }, rows))
}

/// False too if the user may not see the topic's settings.
fn is_tiered(client: &mut Client, topic: &str) -> bool {
    const TOPIC_RESOURCE: i8 = 2;
    let settings = client.describe_configs(TOPIC_RESOURCE, topic).unwrap_or_default();
    settings.iter().any(|it| it.name == tiered_topics::ENABLE && it.value.as_deref() == Some("true"))
}

fn create(
    brokers: &mut Brokers<'_>,
    shape: &Shape,
    replicas: Option<i16>,
    if_not_exists: bool,
) -> anyhow::Result<Table> {
    let (topic, settings) = (&shape.topic, settings::without_units(Scope::Topic, &shape.set)?);
    let row = match topics::create(&mut brokers.any, topic, shape.partitions, replicas, &settings) {
        Err(error) if if_not_exists && error.is(ErrorCode::TopicAlreadyExists) => {
            note(format_args!("topic {topic} already exists, and was not changed"));
            if brokers.topic(topic).is_err() {
                brokers.refresh();
            }
            let partitions = brokers.partitions(topic).ok();
            let replicas = partitions.and_then(<[_]>::first).map(|it| it.replica_nodes.len());
            vec![json!(topic), json!(partitions.map(<[_]>::len)), json!(replicas)]
        }
        created => {
            let created = created.with_context(|| format!("cannot create topic {topic}"))?;
            vec![json!(created.name), json!(created.num_partitions), json!(created.replication_factor)]
        }
    };
    Ok(Table::list(SHAPE, [row]))
}

fn alter(client: &mut Client, shape: &Shape, unset: &[String]) -> anyhow::Result<Table> {
    // Settings are refused as a whole, and not made if the partitions would be.
    shape.partitions.map(|count| topics::grow(client, &shape.topic, count, true)).transpose()?;
    let mut changed = settings::alter(client, Scope::Topic, &shape.topic, &shape.set, unset)?;
    if let Some(count) = shape.partitions {
        topics::grow(client, &shape.topic, count, false)?;
        changed.rows.push(vec![json!("partitions"), json!(count)]);
    }
    Ok(changed)
}

fn delete(brokers: &mut Brokers<'_>, topic: &str, if_exists: bool, yes: bool) -> anyhow::Result<Table> {
    confirm(brokers, "Delete", topic, yes)?;
    if brokers.topic(topic).is_ok() {
        confirm_dependents(&mut brokers.any, topic, yes)?;
    }
    // The controller decides whether the topic exists; this broker's metadata may lag.
    let deleted = match topics::delete(&mut brokers.any, topic) {
        Err(error) if error.is(ErrorCode::UnknownTopicOrPartition) && if_exists => None,
        Err(error) => {
            if error.is(ErrorCode::UnknownTopicOrPartition) {
                require_topic(brokers, topic)?;
            }
            return Err(error).with_context(|| format!("cannot delete topic {topic}"));
        }
        Ok(()) => Some(vec![json!(topic)]),
    };
    Ok(Table::list(&["deleted"], deleted))
}

/// Name what depends on a topic, and on a terminal ask whether to continue. Scripts are not asked.
fn confirm_dependents(client: &mut Client, topic: &str, yes: bool) -> anyhow::Result<()> {
    let dependents = topics::dependents::list(client, topic).unwrap_or_else(|error| {
        note(format_args!("warning: cannot list what depends on topic {topic}: {error}"));
        Vec::new()
    });
    dependents.iter().for_each(|dependent| note(format_args!("warning: {dependent}")));
    if yes || dependents.is_empty() || !io::stdin().is_terminal() {
        return Ok(());
    }
    ask(topic, &format!("topic {topic} is in use. Delete it?"))
}

/// On a terminal, ask before destroying the records of an internal topic. Scripts are not asked.
fn confirm(brokers: &Brokers<'_>, verb: &str, topic: &str, yes: bool) -> anyhow::Result<()> {
    let is_internal = brokers.topic(topic).is_ok_and(|it| it.is_internal || topic.starts_with("__"));
    if yes || !is_internal || !io::stdin().is_terminal() {
        return Ok(());
    }
    let content = match topic {
        crate::metadata::GROUP_TOPIC => "the committed offsets of all consumer groups",
        crate::metadata::TRANSACTION_TOPIC => "the state of all transactions",
        _ => "state that the cluster relies on",
    };
    ask(topic, &format!("{topic} is an internal topic that holds {content}. {verb} it?"))
}

fn ask(topic: &str, question: &str) -> anyhow::Result<()> {
    note(format_args!("{question} [y/N]"));
    let mut reply = String::new();
    io::stdin().read_line(&mut reply).context("cannot read the reply")?;
    ensure!(matches!(&*reply.trim().to_lowercase(), "y" | "yes"), "cancelled: topic {topic} was not changed");
    Ok(())
}

fn purge(
    brokers: &mut Brokers<'_>,
    name: &str,
    partition: Option<i32>,
    before: Position,
) -> anyhow::Result<Table> {
    let plan = topics::purge::plan(brokers, name, partition, before)?;
    let starts = topics::purge::apply(brokers, name, &plan)
        .with_context(|| format!("cannot delete the records of {name}"))?;
    let rows = starts.iter().map(|(index, start)| vec![json!(index), json!(start)]);
    Ok(Table::list(&["partition", "start"], rows))
}
