//! Changes a topic's replication factor, for `millrace topic alter --replicas`.

use anyhow::ensure;
use client::Client;
use client::cluster::{
    Assignment, Seen, moving, plan, request_elections, start_moves, targets, with_leader_rack,
};

use super::progress::{completed_moves, wait_for_moves};
use crate::cli::remote::Remote;

/// Check that [`set_replication_factor`] is possible, without changing anything.
///
/// # Errors
/// The topic does not exist, a partition has no leader, or there are too few brokers.
pub(in crate::cli::remote) fn check_replication_factor(
    remote: &Remote,
    topic: &str,
    factor: u16,
) -> anyhow::Result<()> {
    planned(&mut remote.connect()?, topic, factor).map(drop)
}

/// Give every partition of a topic `factor` replicas, wait until they are in sync, and spread the leaders over the brokers.
///
/// # Errors
/// As [`check_replication_factor`], or the controller refuses a move.
pub(in crate::cli::remote) fn set_replication_factor(
    remote: &Remote,
    topic: &str,
    factor: u16,
) -> anyhow::Result<()> {
    let client = &mut remote.connect()?;
    let after = planned(client, topic, factor)?;
    start_moves(client, &after)?;
    wait_for_moves(remote, client, &after)?;
    let after = completed_moves(remote, client, after)?;
    // A preferred replica that cannot lead yet takes over at the controller's next leader rebalance.
    request_elections(client, after.into_keys(), false)?;
    Ok(())
}

fn planned(client: &mut Client, topic: &str, factor: u16) -> anyhow::Result<Assignment> {
    ensure!(factor > 0, "a partition needs at least one replica");
    let seen = Seen::ask(client)?;
    let before = seen.assignment(Some(topic), None)?;
    seen.check_led(&before)?;
    let preferred = with_leader_rack(client, &before)?;
    Ok(plan::resize_with_leader_racks(
        targets(before, moving(client)?),
        &seen.racks(),
        &preferred,
        factor.into(),
    )?)
}
