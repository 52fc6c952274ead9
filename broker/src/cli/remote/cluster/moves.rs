//! `millrace cluster reassign`, and the requests that start, throttle and list moves of partitions.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use clap::Args;
use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use net::protocol::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, OngoingPartitionReassignment,
};
use serde_json::json;

use super::plan::{self, Assignment, Key};
use super::progress::wait_for_moves;
use super::seen::Seen;
use crate::cli::remote::client::{Client, check};
use crate::cli::remote::table::Table;
use crate::config::{Scope, parse_byte_count};

/// A selection of partitions; all by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(super) struct Which {
    /// Only partitions of this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only this partition of the topic
    #[arg(long, value_name = "INDEX", requires = "topic")]
    partition: Option<i32>,
}

impl Which {
    /// The selected partitions.
    pub(super) fn of(&self, seen: &Seen) -> anyhow::Result<Assignment> {
        seen.assignment(self.topic.as_deref(), self.partition)
    }
}

/// How partitions move.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(super) struct How {
    /// Show the plan without moving anything
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Limit each broker's traffic for the moves to this many bytes per second (such as 10MiB), in each direction
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_count)]
    throttle: Option<u64>,
}

/// The arguments of `reassign`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct ReassignArgs {
    #[command(flatten)]
    which: Which,
    /// Move to these brokers; the first is the preferred leader
    #[arg(long, value_name = "ID,…", value_delimiter = ',', requires = "topic", group = "target")]
    replicas: Option<Vec<i32>>,
    /// Even out replicas and leaders across the brokers
    #[arg(long, group = "target")]
    balance: bool,
    /// Cancel the moves in progress
    #[arg(long, group = "target")]
    cancel: bool,
    #[command(flatten)]
    how: How,
}

/// How long the controller may take.
pub(super) const TIMEOUT_MS: i32 = 25_000;
/// Partitions that one request names.
pub(super) const AT_ONCE: usize = 500;

/// Move partitions, or list those that move.
pub(super) fn reassign(client: &mut Client, seen: &Seen, args: &ReassignArgs) -> anyhow::Result<Table> {
    let (moving, before) = (moving(client)?, args.which.of(seen)?);
    let moving = moving.into_iter().filter(|(key, _)| before.contains_key(key));
    let after = match &args.replicas {
        Some(replicas) => {
            seen.check_led(&before)?;
            for id in replicas {
                if seen.broker(*id)?.is_fenced {
                    note!("warning: broker {id} is down; a move to it finishes only when it is back");
                }
            }
            before.keys().map(|key| (key.clone(), replicas.clone())).collect()
        }
        None if args.balance => {
            seen.warn_of_leaderless(&before);
            plan::balance(targets(seen.only_led(before.clone()), moving), &seen.racks())
        }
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

/// Move the partitions that differ in `after`, wait for them, and list them.
pub(super) fn carry_out(
    client: &mut Client,
    before: &Assignment,
    mut after: Assignment,
    how: &How,
) -> anyhow::Result<Table> {
    after.retain(|key, replicas| before[key] != *replicas);
    if !how.dry_run {
        let topics: BTreeSet<&str> = after.keys().map(|(topic, _)| &**topic).collect();
        how.throttle.map(|rate| throttle(client, &topics, Some(rate))).transpose()?;
        let moved = start_moves(client, &after).and_then(|()| wait_for_moves(client, &after));
        how.throttle.map(|_| throttle(client, &topics, None)).transpose()?;
        moved?;
    }
    let rows = after.iter().map(|(key, to)| vec![json!(key.0), json!(key.1), json!(before[key]), json!(to)]);
    Ok(Table::list(&["topic", "partition", "from", "to"], rows))
}

/// Ask the controller to move partitions to these replicas.
pub(super) fn start_moves(client: &mut Client, targets: &Assignment) -> anyhow::Result<()> {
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
                .with_context(|| format!("cannot move {name}-{}", it.partition_index))?;
        }
    }
    Ok(())
}

/// Throttle the replicas of topics that are out of sync, or do so no more.
fn throttle(client: &mut Client, topics: &BTreeSet<&str>, rate: Option<u64>) -> anyhow::Result<()> {
    let rate = rate.map(|rate| rate.to_string());
    let rates = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
    let replicas = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    client.alter_configs(Scope::Broker as i8, "", &rates.map(|key| (key, rate.as_deref())))?;
    for topic in topics {
        client.alter_configs(
            Scope::Topic as i8,
            topic,
            &replicas.map(|key| (key, rate.as_ref().map(|_| "*"))),
        )?;
    }
    Ok(())
}

type Moving = (Key, OngoingPartitionReassignment);

/// The moves in progress.
pub(super) fn moving(client: &mut Client) -> anyhow::Result<BTreeMap<Key, OngoingPartitionReassignment>> {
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
pub(super) fn targets(mut all: Assignment, moving: impl IntoIterator<Item = Moving>) -> Assignment {
    for (key, it) in moving {
        all.entry(key).and_modify(|replicas| *replicas = without(it.replicas, &it.removing_replicas));
    }
    all
}

fn without(mut replicas: Vec<i32>, others: &[i32]) -> Vec<i32> {
    replicas.retain(|replica| !others.contains(replica));
    replicas
}
