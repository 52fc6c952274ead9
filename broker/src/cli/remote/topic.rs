//! `millrace topic`.

use clap::{Args, Subcommand};
use net::protocol::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use net::protocol::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use net::protocol::delete_topics::DeleteTopicsRequest;
use serde_json::json;

use super::brokers::{Brokers, EARLIEST, LATEST, Position, TIMEOUT_MS, Target, only};
use super::client::{Client, check};
use super::records::{ConsumeArgs, ProduceArgs};
use super::settings::{self, setting};
use super::{Remote, Table};
use crate::config::Scope;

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
    /// List the topics
    List {
        /// Internal ones, too
        #[arg(long)]
        all: bool,
    },
    /// List a topic's partitions with their replicas and offsets
    Describe { topic: String },
    /// Create a topic
    Create {
        #[command(flatten)]
        shape: Shape,
        /// Copies of each partition
        #[arg(long)]
        replicas: Option<i16>,
    },
    /// Give a topic more partitions, or other settings
    Alter {
        #[command(flatten)]
        shape: Shape,
        /// Have a setting inherited again
        #[arg(long, value_name = "KEY")]
        unset: Vec<String>,
        /// Change the replication factor, spread the leaders, and wait until the replicas are in sync
        #[arg(long, visible_alias = "replication-factor", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
    },
    /// Delete a topic with all its records
    Delete { topic: String },
    /// Delete a topic's records, and keep the topic
    Purge {
        topic: String,
        /// Only those of this partition
        #[arg(long)]
        partition: Option<i32>,
        /// Only those before an offset, an age (2h) or a time (2026-01-31T12:00:00Z)
        #[arg(long, default_value = "latest")]
        before: Position,
    },
    /// Write each line of standard input as a record
    Produce(ProduceArgs),
    /// Print committed records, one a line
    Consume(ConsumeArgs),
}

#[derive(Debug, Args)]
struct Shape {
    topic: String,
    /// How many partitions it is to have
    #[arg(long)]
    partitions: Option<i32>,
    /// A setting of its own
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
}

impl TopicArgs {
    /// Do it, and print what has come of it.
    ///
    /// # Errors
    /// No broker answers, or it refuses.
    pub fn run(&self) -> anyhow::Result<()> {
        let brokers = &mut Brokers::connect(&self.remote)?;
        self.remote.print(&match &self.verb {
            Verb::List { all } => list(brokers, *all),
            Verb::Describe { topic } => describe(brokers, topic)?,
            Verb::Create { shape, replicas } => create(&mut brokers.any, shape, *replicas)?,
            Verb::Alter { shape, unset, replicas } => {
                use super::cluster::{check_replication_factor, set_replication_factor};
                replicas.map(|n| check_replication_factor(&self.remote, &shape.topic, n)).transpose()?;
                let mut changed = alter(&mut brokers.any, shape, unset)?;
                if let Some(count) = *replicas {
                    set_replication_factor(&self.remote, &shape.topic, count)?;
                    changed.rows.push(vec![json!("replicas"), json!(count)]);
                }
                changed
            }
            Verb::Delete { topic } => delete(&mut brokers.any, topic)?,
            Verb::Purge { topic, partition, before } => purge(brokers, topic, *partition, *before)?,
            Verb::Produce(args) => args.run(brokers)?,
            Verb::Consume(args) => return args.run(brokers, self.remote.json),
        })
    }
}

const SHAPE: &[&str] = &["topic", "partitions", "replicas"];

fn list(brokers: &Brokers<'_>, all: bool) -> Table {
    let topics = brokers.metadata.topics.iter().filter(|it| all || !it.is_internal);
    Table::list(
        SHAPE,
        topics.map(|it| {
            vec![
                json!(it.name),
                json!(it.partitions.len()),
                json!(it.partitions.first().map(|it| it.replica_nodes.len())),
            ]
        }),
    )
}

fn describe(brokers: &mut Brokers<'_>, topic: &str) -> anyhow::Result<Table> {
    let partitions = brokers.partitions(topic)?.to_vec();
    let rows = partitions.iter().map(|it| {
        let leader = Some(it.leader_id).filter(|id| *id >= 0);
        let [start, end] = [EARLIEST, LATEST]
            .map(|time| json!(leader.and_then(|_| brokers.offset_at(topic, it.partition_index, time).ok())));
        vec![
            json!(it.partition_index),
            json!(leader),
            json!(it.replica_nodes),
            json!(it.isr_nodes),
            start,
            end,
        ]
    });
    Ok(Table::list(&["partition", "leader", "replicas", "in_sync", "start", "end"], rows))
}

fn create(client: &mut Client, shape: &Shape, replicas: Option<i16>) -> anyhow::Result<Table> {
    let configs: Vec<_> =
        shape.set.iter().map(|(name, value)| CreatableTopicConfig { name, value: Some(value) }).collect();
    let topics = [CreatableTopic {
        name: &shape.topic,
        num_partitions: shape.partitions.unwrap_or(-1),
        replication_factor: replicas.unwrap_or(-1),
        configs: configs[..].into(),
        ..Default::default()
    }];
    let told = only(
        client
            .call(
                7,
                &CreateTopicsRequest {
                    topics: topics[..].into(),
                    timeout_ms: TIMEOUT_MS,
                    validate_only: false,
                },
            )?
            .topics,
    )?;
    check(told.error_code, told.error_message.as_deref())?;
    Ok(Table::list(
        SHAPE,
        [vec![json!(told.name), json!(told.num_partitions), json!(told.replication_factor)]],
    ))
}

fn alter(client: &mut Client, shape: &Shape, unset: &[String]) -> anyhow::Result<Table> {
    // Settings are refused as a whole, and not made if the partitions would be.
    shape.partitions.map(|count| grow(client, &shape.topic, count, true)).transpose()?;
    let mut changed = settings::alter(client, Scope::Topic, &shape.topic, &shape.set, unset)?;
    if let Some(count) = shape.partitions {
        grow(client, &shape.topic, count, false)?;
        changed.rows.push(vec![json!("partitions"), json!(count)]);
    }
    Ok(changed)
}

fn grow(client: &mut Client, name: &str, count: i32, validate_only: bool) -> anyhow::Result<()> {
    let topics = [CreatePartitionsTopic { name, count, assignments: None }];
    let request =
        CreatePartitionsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS, validate_only };
    let told = only(client.call(3, &request)?.results)?;
    check(told.error_code, told.error_message.as_deref())
}

fn delete(client: &mut Client, topic: &str) -> anyhow::Result<Table> {
    let told = only(
        client
            .call(
                5,
                &DeleteTopicsRequest {
                    topic_names: [topic][..].into(),
                    timeout_ms: TIMEOUT_MS,
                    ..Default::default()
                },
            )?
            .responses,
    )?;
    check(told.error_code, told.error_message.as_deref())?;
    Ok(Table::list(&["deleted"], [vec![json!(topic)]]))
}

fn purge(
    brokers: &mut Brokers<'_>,
    name: &str,
    partition: Option<i32>,
    before: Position,
) -> anyhow::Result<Table> {
    let (mut rows, mut starts) = (Vec::new(), Vec::new());
    for index in brokers.chosen(name, partition)? {
        let start = brokers.resolve(name, index, before)?;
        if let Position::Offset(offset) = before {
            // It may be a time in milliseconds, and would take everything.
            anyhow::ensure!(
                offset <= start,
                "{name}-{index} ends at offset {start}, before {offset}, so nothing is deleted: write `latest` for all records, or a time as 2026-01-31T12:00:00Z"
            );
        }
        starts.push((index, start));
    }
    for (partition_index, offset) in starts {
        let partitions = [DeleteRecordsPartition { partition_index, offset }];
        let topics = [DeleteRecordsTopic { name, partitions: partitions[..].into() }];
        let request = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS };
        rows.push(brokers.ask(Target::Leader(name, partition_index), |client| {
            let told = only(only(client.call(2, &request)?.topics)?.partitions)?;
            check(told.error_code, None).map(|()| vec![json!(partition_index), json!(told.low_watermark)])
        })?);
    }
    Ok(Table::list(&["partition", "start"], rows))
}
