//! `millrace cluster drain`, `undrain` and `decommission`.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use net::protocol::unregister_broker::UnregisterBrokerRequest;

use super::elections::request_elections;
use super::moves::{How, carry_out, moving, targets};
use super::plan::{self, Assignment};
use super::seen::Seen;
use crate::cli::remote::client::{Client, check};
use crate::cli::remote::table::Table;
use crate::config::Scope;
use crate::metadata::decide::DRAINING;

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
pub(super) fn drain(client: &mut Client, seen: &Seen, args: &BrokerArgs) -> anyhow::Result<Table> {
    let id = seen.broker(args.broker)?.broker_id;
    set_draining(client, id, true)?;
    let began = Instant::now();
    loop {
        let seen = Seen::ask(client)?;
        let (movable, staying): (Vec<_>, Vec<_>) = seen
            .all_partitions()
            .filter(|(_, partition)| partition.leader_id == id)
            .partition(|(_, it)| it.isr_nodes.iter().any(|node| *node != id && seen.may_lead(*node)));
        if movable.is_empty() {
            if let Some((topic, partition)) = staying.first() {
                note!(
                    "broker {id} still leads {} partition(s) that no other broker can take over, including {topic}-{}",
                    staying.len(),
                    partition.partition_index
                );
            }
            return Ok(seen.brokers());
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
    set_draining(client, id, false)?;
    let mut preferred = seen.assignment(None, None)?;
    preferred.retain(|_, replicas| replicas.first() == Some(&id));
    // Replicas that are still catching up take over at the controller's next leader rebalance.
    request_elections(client, preferred.into_keys(), false)?;
    Ok(Seen::ask(client)?.brokers())
}

/// Move all replicas off a broker, and unregister it if it is stopped.
pub(super) fn decommission(
    client: &mut Client,
    seen: &Seen,
    args: &DecommissionArgs,
) -> anyhow::Result<Table> {
    let (id, how) = (args.broker, &args.how);
    let is_stopped = seen.broker(id)?.is_fenced;
    // A broker that cannot be emptied is not marked.
    let (before, after) = plan_decommission(client, seen, id)?;
    if how.dry_run {
        seen.warn_of_leaderless(&before);
        return carry_out(client, &before, after, how);
    }
    if let Err(error) = set_draining(client, id, true) {
        note!("warning: {error:#}; it may still get new partitions");
    }
    // Topics may have been created before the mark took effect.
    let seen = Seen::ask(client)?;
    let (before, after) = plan_decommission(client, &seen, id)?;
    let moved = carry_out(client, &before, after, how)?;
    let mut stuck = seen.leaderless();
    stuck.retain(|key| before.get(key).is_some_and(|replicas| replicas.contains(&id)));
    if let Some((topic, index)) = stuck.first() {
        bail!(
            "broker {id} keeps {} partition(s) that have no leader to copy from, including {topic}-{index}; bring their replicas back or give them up with `millrace cluster reset-partition`, then run this command again",
            stuck.len()
        );
    }
    if is_stopped {
        let response = client.call(0, &UnregisterBrokerRequest { broker_id: id })?;
        check(response.error_code, response.error_message.as_deref())?;
        note!("broker {id} was removed from the cluster");
    } else {
        note!(
            "broker {id} has no replicas left; stop it, then run this command again to remove it from the cluster"
        );
    }
    Ok(moved)
}

/// The broker's partitions, and where those that have a leader are to go.
fn plan_decommission(client: &mut Client, seen: &Seen, id: i32) -> anyhow::Result<(Assignment, Assignment)> {
    let mut before = seen.assignment(None, None)?;
    let after = plan::drain(targets(seen.only_led(before.clone()), moving(client)?), &seen.racks(), id)?;
    before.retain(|key, replicas| after.contains_key(key) || replicas.contains(&id));
    Ok((before, after))
}

fn set_draining(client: &mut Client, id: i32, is_draining: bool) -> anyhow::Result<()> {
    let change = [(DRAINING, is_draining.then_some("true"))];
    let changed = client.alter_configs(Scope::Broker as i8, &id.to_string(), &change);
    changed.with_context(|| format!("cannot change the draining state of broker {id}"))
}
