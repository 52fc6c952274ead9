//! `millrace cluster drain`, `undrain` and `decommission`.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use client::Client;
use client::cluster::{self, Seen, moving, plan_decommission_with_leader_racks, set_draining};

use super::moves::{How, carry_out};
use super::tables::{brokers, warn_of_leaderless};
use crate::cli::remote::Remote;
use crate::cli::remote::table::Table;

/// The arguments of `drain` and `undrain`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct BrokerArgs {
    /// The broker's id
    broker: i32,
}

/// The arguments of `decommission`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct DecommissionArgs {
    /// The broker's id
    broker: i32,
    #[command(flatten)]
    how: How,
}

/// How long the controller may take to move the leaderships.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const DRAIN_POLL: Duration = Duration::from_millis(250);

/// Mark a broker as draining, and wait until other brokers lead every partition that they can.
pub(super) fn drain(
    remote: &Remote,
    client: &mut Client,
    seen: &Seen,
    args: &BrokerArgs,
) -> anyhow::Result<Table> {
    let id = seen.broker(args.broker)?.broker_id;
    set_draining(client, id, true)?;
    let began = Instant::now();
    loop {
        let seen = remote
            .poll(client, Seen::ask)
            .with_context(|| format!("broker {id} is draining, but its progress cannot be read"))?;
        let (movable, staying): (Vec<_>, Vec<_>) = seen
            .all_partitions()
            .filter(|(_, partition)| partition.leader_id == id)
            .partition(|(_, it)| seen.has_successor(it));
        if movable.is_empty() {
            if let Some((topic, partition)) = staying.first() {
                note!(
                    "broker {id} still leads {} partition(s) that no other broker can take over, including {topic}-{}",
                    staying.len(),
                    partition.partition_index
                );
            }
            let leaderless =
                seen.all_partitions().filter(|(_, it)| it.leader_id < 0 && it.replica_nodes.contains(&id));
            if let leaderless @ [(topic, partition), ..] = &Vec::from_iter(leaderless)[..] {
                note!(
                    "warning: broker {id} may have to lead {} partition(s) that have no leader now, including {topic}-{}",
                    leaderless.len(),
                    partition.partition_index
                );
            }
            return Ok(brokers(&seen));
        }
        ensure!(
            began.elapsed() < DRAIN_TIMEOUT,
            "broker {id} is draining, but still leads {} partition(s) that others could take over; see the active controller's log",
            movable.len()
        );
        std::thread::sleep(DRAIN_POLL);
    }
}

/// Let a broker take replicas again, and give it back the partitions that prefer it.
pub(super) fn undrain(client: &mut Client, seen: &Seen, args: &BrokerArgs) -> anyhow::Result<Table> {
    let id = seen.broker(args.broker)?.broker_id;
    cluster::undrain(client, seen, id)?;
    Ok(brokers(&Seen::ask(client)?))
}

/// Move all replicas off a broker, and unregister it if it is stopped.
pub(super) fn decommission(
    remote: &Remote,
    client: &mut Client,
    seen: &Seen,
    args: &DecommissionArgs,
) -> anyhow::Result<Table> {
    let (id, how) = (args.broker, &args.how);
    let is_stopped = seen.broker(id)?.is_fenced;
    // A broker that cannot be emptied is not marked.
    let moves = moving(client)?;
    let (before, after) = plan_decommission_with_leader_racks(client, seen, moves, id)?;
    if let Some(warning) = client.warning_before_removal(seen, id) {
        note!("warning: {warning}");
    }
    if how.dry_run {
        warn_of_leaderless(seen, &before);
        return carry_out(remote, client, &before, after, how);
    }
    if let Err(error) = set_draining(client, id, true) {
        note!("warning: {error:#}; it may still get new partitions");
    }
    // Topics may have been created before the mark took effect.
    let (seen, moves) = (Seen::ask(client)?, moving(client)?);
    let (before, after) = plan_decommission_with_leader_racks(client, &seen, moves, id)?;
    let moved = carry_out(remote, client, &before, after, how)?;
    let mut stuck = seen.leaderless();
    stuck.retain(|key| before.get(key).is_some_and(|replicas| replicas.contains(&id)));
    if let Some((topic, index)) = stuck.first() {
        bail!(
            "broker {id} keeps {} partition(s) that have no leader to copy from, including {topic}-{index}; bring their replicas back or give them up with `millrace cluster reset-partition`, then run this command again",
            stuck.len()
        );
    }
    if is_stopped {
        cluster::unregister(client, id)?;
        note!("broker {id} was removed from the cluster");
    } else {
        note!(
            "broker {id} has no replicas left; stop it, then run this command again to remove it from the cluster"
        );
    }
    Ok(moved)
}
