//! `millrace cluster elect` and `reset-partition`.

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use client::cluster::{Assignment, Seen, plan, request_elections, start_moves};
use client::{Client, name_of};
use net::protocol::ErrorCode;
use serde_json::json;

use super::moves::Which;
use super::progress::wait_for_moves;
use crate::cli::remote::Remote;
use crate::cli::remote::table::Table;

/// The arguments of `elect`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct ElectArgs {
    #[command(flatten)]
    which: Which,
    /// For partitions without a leader, elect the most complete running replica; acknowledged records may be lost
    #[arg(long, requires = "topic")]
    unclean: bool,
}

/// The arguments of `reset-partition`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct ResetArgs {
    /// The topic
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// The partition, which must have no leader
    #[arg(long, value_name = "INDEX")]
    partition: i32,
    /// Confirm that the partition's records are given up and that its offsets restart at 0
    #[arg(long)]
    accept_data_loss: bool,
}

/// How long new replicas may take to report their empty logs to the controller.
const RESET_TIMEOUT: Duration = Duration::from_secs(15);
const RESET_POLL: Duration = Duration::from_millis(250);

/// Elect leaders; return whether every election that was needed succeeded.
pub(super) fn elect(client: &mut Client, seen: &Seen, args: &ElectArgs) -> anyhow::Result<(Table, bool)> {
    let mut outcomes = request_elections(client, args.which.of(seen)?.into_keys(), args.unclean)?;
    outcomes.retain(|(_, code)| *code != ErrorCode::ElectionNotNeeded.code());
    let rows = outcomes.iter().map(|((topic, index), code)| {
        let outcome = if *code == 0 { "elected".to_owned() } else { name_of(*code) };
        vec![json!(topic), json!(index), json!(outcome)]
    });
    let failed = outcomes.iter().filter(|(_, code)| *code != 0).count();
    if failed > 0 && args.unclean {
        note!("{failed} partition(s) have no replica on a running broker that could lead");
    } else if failed > 0 {
        note!(
            "the preferred replica of {failed} partition(s) is offline, out of sync or on a draining broker"
        );
    }
    Ok((Table::list(&["topic", "partition", "outcome"], rows), failed == 0))
}

/// Restart a lost partition: on its own broker if that has a new disk, and else on other brokers.
pub(super) fn reset(
    remote: &Remote,
    client: &mut Client,
    seen: &Seen,
    args: &ResetArgs,
) -> anyhow::Result<Table> {
    let ResetArgs { topic, partition: index, accept_data_loss } = args;
    let (key, before) = ((topic.clone(), *index), seen.assignment(Some(topic), Some(*index))?);
    ensure!(
        seen.leaderless().contains(&key),
        "{topic}-{index} has a leader, so it is not lost; nothing was changed"
    );
    let surviving = seen.online_replicas(&key);
    ensure!(
        surviving.is_empty(),
        "broker {} still has a replica of {topic}-{index}; `millrace cluster elect --unclean --topic {topic} --partition {index}` continues with the records that it holds",
        surviving[0]
    );
    ensure!(
        *accept_data_loss,
        "this gives up all records of {topic}-{index}, even if its disk or broker returns; repeat the command with --accept-data-loss"
    );
    let elect = |client: &mut Client| -> anyhow::Result<bool> {
        Ok(request_elections(client, [key.clone()], true)?.iter().all(|(_, code)| *code == 0))
    };
    if !elect(client)? {
        let replicas = plan::replacements(&seen.assignment(None, None)?, &seen.racks(), &before[&key]);
        ensure!(
            !replicas.is_empty(),
            "{topic}-{index} cannot restart where it is, and no other running broker accepts new replicas; add a broker, restore the partition's files, or delete the topic"
        );
        let target = Assignment::from([(key.clone(), replicas)]);
        start_moves(client, &target)?;
        let began = Instant::now();
        // The old replica may be named as the leader for a moment, and a topic that allows unclean elections needs no request.
        while !elect(client)? && !Seen::ask(client)?.is_led_by(&key, &target[&key]) {
            ensure!(
                began.elapsed() < RESET_TIMEOUT,
                "no new replica of {topic}-{index} became its leader; see the brokers' logs"
            );
            std::thread::sleep(RESET_POLL);
        }
        wait_for_moves(remote, client, &target)?;
    }
    let after = Seen::ask(client)?.assignment(Some(topic), Some(*index))?;
    let row = vec![json!(topic), json!(index), json!(before[&key]), json!(after[&key])];
    Ok(Table::list(&["topic", "partition", "from", "to"], [row]))
}
