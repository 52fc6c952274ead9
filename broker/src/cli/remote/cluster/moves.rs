//! `millrace cluster reassign` and `throttle`.

use std::collections::BTreeSet;

use clap::Args;
use client::Client;
use client::cluster::{
    Assignment, Seen, moving, origins, plan_balance, start_moves, throttle, throttle_moves, with_leader_rack,
};
use serde_json::json;

use super::progress::{completed_moves, wait_for_moves};
use super::tables::warn_of_leaderless;
use crate::cli::remote::Remote;
use crate::cli::remote::table::Table;
use crate::config::parse_byte_count;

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
        Ok(seen.assignment(self.topic.as_deref(), self.partition)?)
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

/// The arguments of `throttle`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[group(required = true, multiple = false)]
pub struct ThrottleArgs {
    /// Bytes per second for each broker and direction, such as 10MiB
    #[arg(value_name = "BYTES", value_parser = parse_byte_count)]
    rate: Option<u64>,
    /// Remove the limit
    #[arg(long)]
    off: bool,
}

/// Move partitions, or list those that move.
pub(super) fn reassign(
    remote: &Remote,
    client: &mut Client,
    seen: &Seen,
    args: &ReassignArgs,
) -> anyhow::Result<Table> {
    let (moving, before) = (moving(client)?, args.which.of(seen)?);
    let moving = moving.into_iter().filter(|(key, _)| before.contains_key(key));
    let after = match &args.replicas {
        Some(replicas) => {
            seen.check_led(&before)?;
            if !with_leader_rack(client, &before)?.is_empty() {
                note!("warning: the topic's millrace.leader.rack puts the replicas in that rack first");
            }
            for id in replicas {
                if seen.broker(*id)?.is_fenced {
                    note!("warning: broker {id} is down; a move to it finishes only when it is back");
                }
            }
            before.keys().map(|key| (key.clone(), replicas.clone())).collect()
        }
        None if args.balance => {
            warn_of_leaderless(seen, &before);
            let (after, warning) = plan_balance(client, seen, &before, moving.collect())?;
            if let Some(warning) = warning {
                note!("warning: {warning}");
            }
            after
        }
        None if args.cancel => origins(moving),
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
    carry_out(remote, client, &before, after, &args.how)
}

/// Move the partitions that differ in `after`, wait for them, and list them.
pub(super) fn carry_out(
    remote: &Remote,
    client: &mut Client,
    before: &Assignment,
    mut after: Assignment,
    how: &How,
) -> anyhow::Result<Table> {
    after.retain(|key, replicas| before[key] != *replicas);
    match how.throttle {
        _ if how.dry_run => {}
        Some(rate) => move_throttled(remote, client, &after, rate)?,
        None => {
            start_moves(client, &after)?;
            wait_for_moves(remote, client, &after)?;
        }
    }
    if !how.dry_run {
        after = completed_moves(remote, client, after)?;
    }
    let rows = after.iter().map(|(key, to)| vec![json!(key.0), json!(key.1), json!(before[key]), json!(to)]);
    Ok(Table::list(&["topic", "partition", "from", "to"], rows))
}

/// Moves that outlast the command keep their throttle.
fn move_throttled(remote: &Remote, client: &mut Client, after: &Assignment, rate: u64) -> anyhow::Result<()> {
    let topics: BTreeSet<&str> = after.keys().map(|(topic, _)| &**topic).collect();
    let remove_throttle = |client: &mut Client| throttle(client, &topics, None);
    throttle(client, &topics, Some(rate))?;
    if let Err(error) = start_moves(client, after) {
        remove_throttle(client)?;
        return Err(error.into());
    }
    wait_for_moves(remote, client, after)
        .and_then(|()| Ok(remote.poll(client, remove_throttle)?))
        .inspect_err(|_| note!("the throttle stays until `millrace cluster throttle --off` removes it"))
}

/// Set or remove the limit on the traffic of moves.
pub(super) fn set_throttle(client: &mut Client, seen: &Seen, args: &ThrottleArgs) -> anyhow::Result<Table> {
    throttle_moves(client, seen, args.rate)?;
    Ok(Table { columns: &["bytes_per_second"], rows: vec![vec![json!(args.rate)]], is_single: true })
}
