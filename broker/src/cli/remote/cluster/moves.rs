//! What `millrace cluster` changes: where partitions are, and who leads them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use net::protocol::ErrorCode;
use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use net::protocol::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, OngoingPartitionReassignment,
};
use net::protocol::unregister_broker::UnregisterBrokerRequest;
use serde_json::json;

use super::plan::{self, Assignment, Racks};
use super::seen::Seen;
use crate::api::config_resources::{TYPE_BROKER, TYPE_TOPIC};
use crate::cli::remote::client::{Client, check, name_of};
use crate::cli::remote::table::Table;

/// Which partitions are meant; all where nothing is named.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
struct Which {
    /// Only those of this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only this one of it
    #[arg(long, value_name = "INDEX", requires = "topic")]
    partition: Option<i32>,
}

/// How partitions move.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
struct How {
    /// Only tell what would move
    #[arg(long)]
    dry_run: bool,
    /// Bytes per second that each broker sends, and receives, for it
    #[arg(long, value_name = "BYTES")]
    throttle: Option<u64>,
}

/// What `reassign` takes.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct ReassignArgs {
    #[command(flatten)]
    which: Which,
    /// To these brokers, the preferred leader first
    #[arg(long, value_name = "ID,…", value_delimiter = ',', requires = "topic", group = "target")]
    replicas: Option<Vec<i32>>,
    /// So that all brokers have about as many
    #[arg(long, group = "target")]
    balance: bool,
    /// Back to where they were, as far as they are still on their way
    #[arg(long, group = "target")]
    cancel: bool,
    #[command(flatten)]
    how: How,
}

/// What `decommission` takes.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct DecommissionArgs {
    /// The broker's id
    broker: i32,
    #[command(flatten)]
    how: How,
}

/// What `elect` takes.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct ElectArgs {
    #[command(flatten)]
    which: Which,
    /// Where nobody leads, elect the replica that has most: acknowledged records may be lost
    #[arg(long, requires = "topic")]
    unclean: bool,
}

/// How long the controller may take.
const TIMEOUT_MS: i32 = 25_000;
/// Partitions that one request names.
const AT_ONCE: usize = 500;
/// How often moves are asked for.
const LOOK: Duration = Duration::from_millis(500);

/// Move partitions, or list those that move.
pub(super) fn reassign(client: &mut Client, seen: &Seen, args: &ReassignArgs) -> anyhow::Result<Table> {
    let (moving, before) = (moving(client)?, chosen(seen, &args.which)?);
    let moving = moving.into_iter().filter(|(key, _)| before.contains_key(key));
    let after = match &args.replicas {
        Some(replicas) => before.keys().map(|key| (key.clone(), replicas.clone())).collect(),
        None if args.balance => plan::balance(targets(before.clone(), moving), &racks(seen)),
        None if args.cancel => {
            moving.map(|(key, it)| (key, without(it.replicas, &it.adding_replicas))).collect()
        }
        None => {
            let rows = moving.map(|((topic, index), it)| {
                vec![
                    json!(topic),
                    json!(index),
                    json!(it.replicas),
                    json!(it.adding_replicas),
                    json!(it.removing_replicas),
                ]
            });
            return Ok(Table::list(&["topic", "partition", "replicas", "adding", "removing"], rows));
        }
    };
    carry_out(client, &before, after, &args.how)
}

/// Move everything off a broker, and take it out if it does not run.
pub(super) fn decommission(
    client: &mut Client,
    seen: &Seen,
    args: &DecommissionArgs,
) -> anyhow::Result<Table> {
    let id = args.broker;
    let broker = seen
        .cluster
        .brokers
        .iter()
        .find(|it| it.broker_id == id)
        .with_context(|| format!("there is no broker {id}"))?;
    let before = chosen(seen, &Which::default())?;
    let after = plan::drain(targets(before.clone(), moving(client)?), &racks(seen), id)?;
    let moved = carry_out(client, &before, after, &args.how)?;
    if !args.how.dry_run && broker.is_fenced {
        let response = client.call(0, &UnregisterBrokerRequest { broker_id: id })?;
        check(response.error_code, response.error_message.as_deref())?;
        eprintln!("broker {id} is out of the cluster");
    } else if !args.how.dry_run {
        eprintln!("broker {id} has no partitions left: stop it, and run this again to take it out");
    }
    Ok(moved)
}

/// Elect leaders; say whether all that were needed could be.
pub(super) fn elect(client: &mut Client, seen: &Seen, args: &ElectArgs) -> anyhow::Result<(Table, bool)> {
    let (mut rows, mut is_good) = (Vec::new(), true);
    for some in Vec::from_iter(chosen(seen, &args.which)?.into_keys())
        .chunk_by(|a, b| a.0 == b.0)
        .flat_map(|topic| topic.chunks(AT_ONCE))
    {
        let (topic, indexes) = (&some[0].0, Vec::from_iter(some.iter().map(|(_, index)| *index)));
        let topics = [TopicPartitions { topic, partitions: indexes[..].into() }];
        let request = ElectLeadersRequest {
            election_type: args.unclean.into(),
            topic_partitions: Some(topics[..].into()),
            timeout_ms: TIMEOUT_MS,
        };
        let response = client.call(2, &request)?;
        check(response.error_code, None)?;
        let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        for result in results.filter(|it| it.error_code != ErrorCode::ElectionNotNeeded.code()) {
            is_good &= result.error_code == 0;
            let outcome =
                if result.error_code == 0 { "elected".to_owned() } else { name_of(result.error_code) };
            rows.push(vec![json!(topic), json!(result.partition_id), json!(outcome)]);
        }
    }
    Ok((Table::list(&["topic", "partition", "outcome"], rows), is_good))
}

fn carry_out(
    client: &mut Client,
    before: &Assignment,
    mut after: Assignment,
    how: &How,
) -> anyhow::Result<Table> {
    after.retain(|key, replicas| before[key] != *replicas);
    if !how.dry_run {
        let topics: BTreeSet<&str> = after.keys().map(|(topic, _)| &**topic).collect();
        how.throttle.map(|rate| throttle(client, &topics, Some(rate))).transpose()?;
        let moved = move_to(client, &after);
        how.throttle.map(|_| throttle(client, &topics, None)).transpose()?;
        moved?;
    }
    let rows = after.iter().map(|(key, to)| vec![json!(key.0), json!(key.1), json!(before[key]), json!(to)]);
    Ok(Table::list(&["topic", "partition", "from", "to"], rows))
}

fn move_to(client: &mut Client, targets: &Assignment) -> anyhow::Result<()> {
    for some in
        Vec::from_iter(targets).chunk_by(|a, b| a.0.0 == b.0.0).flat_map(|topic| topic.chunks(AT_ONCE))
    {
        let partitions = some.iter().map(|((_, index), to)| ReassignablePartition {
            partition_index: *index,
            replicas: Some(to[..].into()),
        });
        let (name, partitions) = (&some[0].0.0, Vec::from_iter(partitions));
        let topics = [ReassignableTopic { name, partitions: partitions[..].into() }];
        let response = client.call(
            0,
            &AlterPartitionReassignmentsRequest {
                timeout_ms: TIMEOUT_MS,
                topics: topics[..].into(),
                ..Default::default()
            },
        )?;
        check(response.error_code, response.error_message.as_deref())?;
        for it in response.responses.iter().flat_map(|topic| &topic.partitions) {
            check(it.error_code, it.error_message.as_deref())
                .with_context(|| format!("{name}-{}", it.partition_index))?;
        }
    }
    let mut told = 0;
    loop {
        let left: Vec<_> = moving(client)?.into_keys().filter(|key| targets.contains_key(key)).collect();
        let Some((topic, index)) = left.first() else { return Ok(()) };
        if std::mem::replace(&mut told, left.len()) != left.len() {
            eprintln!(
                "{told} of {} partitions are on their way, {topic}-{index} among them; they go on if this is ended",
                targets.len()
            );
        }
        std::thread::sleep(LOOK);
    }
}

/// Throttle the replicas of topics that are out of sync, or do so no more.
fn throttle(client: &mut Client, topics: &BTreeSet<&str>, rate: Option<u64>) -> anyhow::Result<()> {
    let rate = rate.map(|rate| rate.to_string());
    let rates = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
    let replicas = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    client.alter_configs(TYPE_BROKER, "", &rates.map(|key| (key, rate.as_deref())))?;
    for topic in topics {
        client.alter_configs(TYPE_TOPIC, topic, &replicas.map(|key| (key, rate.as_ref().map(|_| "*"))))?;
    }
    Ok(())
}

type Moving = ((String, i32), OngoingPartitionReassignment);

fn moving(client: &mut Client) -> anyhow::Result<BTreeMap<(String, i32), OngoingPartitionReassignment>> {
    let response =
        client.call(0, &ListPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics: None })?;
    check(response.error_code, response.error_message.as_deref())?;
    let topics = response.topics.into_iter();
    Ok(topics
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |it| ((topic.name.clone(), it.partition_index), it))
        })
        .collect())
}

/// Where partitions are when those that move have arrived.
fn targets(mut all: Assignment, moving: impl IntoIterator<Item = Moving>) -> Assignment {
    for (key, it) in moving {
        all.entry(key).and_modify(|replicas| *replicas = without(it.replicas, &it.removing_replicas));
    }
    all
}

fn without(mut replicas: Vec<i32>, others: &[i32]) -> Vec<i32> {
    replicas.retain(|replica| !others.contains(replica));
    replicas
}

fn chosen(seen: &Seen, Which { topic, partition }: &Which) -> anyhow::Result<Assignment> {
    let chosen = seen.all_partitions().filter(|(name, it)| {
        topic.as_ref().is_none_or(|topic| topic == name)
            && partition.is_none_or(|index| index == it.partition_index)
    });
    let chosen: Assignment =
        chosen.map(|(name, it)| ((name.to_owned(), it.partition_index), it.replica_nodes.clone())).collect();
    ensure!(
        topic.is_none() || !chosen.is_empty(),
        "there is no such partition: `millrace cluster partitions` lists them"
    );
    Ok(chosen)
}

fn racks(seen: &Seen) -> Racks {
    seen.cluster.brokers.iter().filter(|it| !it.is_fenced).map(|it| (it.broker_id, it.rack.clone())).collect()
}
