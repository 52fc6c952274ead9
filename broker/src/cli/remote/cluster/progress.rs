//! Waits for reassignments, with a progress bar on a terminal and plain lines elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use client::Client;
use client::cluster::{Assignment, Key, ask_topics, moving};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use net::protocol::metadata::MetadataResponsePartition;

use crate::cli::remote::Remote;

/// Time between two polls.
const POLL: Duration = Duration::from_millis(500);
/// How long no move may finish before the command checks that the remaining partitions have leaders, and again between checks.
const LEADER_CHECK: Duration = Duration::from_secs(5);
/// Checks in a row that must find no leader; a broker may only be restarting.
const LEADERLESS_CHECKS_MAX: u32 = 6;

/// How long a broker's metadata may lag behind the end of a move.
const METADATA_LAG_MAX: Duration = Duration::from_secs(10);

const UNREADABLE: &str = "the moves continue, but their progress cannot be read";

/// Wait until these partitions have finished moving.
///
/// # Errors
/// The cluster stays unreachable or without an active controller, or all the remaining partitions stay without a leader and so cannot move.
pub(super) fn wait_for_moves(
    remote: &Remote,
    client: &mut Client,
    targets: &Assignment,
) -> anyhow::Result<()> {
    let total = targets.len();
    let bar = (total > 0 && std::io::stderr().is_terminal()).then(|| new_bar(total));
    let (mut shown, mut checked_at, mut leaderless_checks) = (0, Instant::now(), 0);
    loop {
        let moves = remote.poll(client, moving).context(UNREADABLE)?;
        let left: Vec<Key> = moves.into_keys().filter(|key| targets.contains_key(key)).collect();
        let Some((topic, index)) = left.first() else { return Ok(()) };
        let has_advanced = std::mem::replace(&mut shown, left.len()) != left.len();
        if let Some(bar) = &bar {
            bar.set_position((total - shown) as u64);
            bar.set_message(format!("waiting for {topic}-{index}"));
        } else if has_advanced {
            note!(
                "{shown} of {total} partitions are still moving, including {topic}-{index}; they continue if this command is interrupted"
            );
        }
        if has_advanced {
            (checked_at, leaderless_checks) = (Instant::now(), 0);
        } else if checked_at.elapsed() >= LEADER_CHECK {
            checked_at = Instant::now();
            let has_leader =
                remote.poll(client, |client| any_has_leader(client, &left)).context(UNREADABLE)?;
            leaderless_checks = if has_leader { 0 } else { leaderless_checks + 1 };
            ensure!(
                leaderless_checks < LEADERLESS_CHECKS_MAX,
                "{shown} partition(s) have no leader to copy from, including {topic}-{index}; their moves resume when they have one"
            );
        }
        std::thread::sleep(POLL);
    }
}

/// Check that the moves that have ended have reached their targets, and return those. Deleted topics are left out.
pub(super) fn completed_moves(
    remote: &Remote,
    client: &mut Client,
    mut targets: Assignment,
) -> anyhow::Result<Assignment> {
    let brokers = |replicas: &[i32]| replicas.iter().copied().collect::<BTreeSet<_>>();
    let deadline = Instant::now() + METADATA_LAG_MAX;
    while !targets.is_empty() {
        let current = remote.poll(client, |client| partitions_of(client, targets.keys()));
        let current = current.context("the moves have ended, but their result cannot be read")?;
        let missed = targets.iter().filter_map(|(key, to)| {
            let replicas = &current.get(key)?.replica_nodes;
            (brokers(replicas) != brokers(to)).then_some((key, replicas))
        });
        if let missed @ [((topic, index), replicas), ..] = &Vec::from_iter(missed)[..] {
            ensure!(
                Instant::now() < deadline,
                "the moves of {} partition(s) were cancelled or redirected, including {topic}-{index}, whose replicas are {replicas:?}",
                missed.len()
            );
            std::thread::sleep(POLL);
            continue;
        }
        let deleted = Vec::from_iter(targets.extract_if(.., |key, _| !current.contains_key(key)));
        if let Some(((topic, index), _)) = deleted.first() {
            note!(
                "warning: {} partition(s) were deleted meanwhile, including {topic}-{index}",
                deleted.len()
            );
        }
        break;
    }
    Ok(targets)
}

fn new_bar(total: usize) -> ProgressBar {
    note!("moving {total} partition(s); they continue if this command is interrupted");
    let style = ProgressStyle::with_template("[{bar:30}] {pos}/{len} partitions, {elapsed}  {wide_msg}");
    let style = style.expect("the template is valid").progress_chars("=> ");
    ProgressBar::new(total as u64).with_style(style).with_finish(ProgressFinish::AndClear)
}

fn any_has_leader(client: &mut Client, partitions: &[Key]) -> client::Result<bool> {
    let current = partitions_of(client, partitions.iter())?;
    Ok(partitions.iter().any(|key| current.get(key).is_some_and(|it| it.leader_id >= 0)))
}

/// All partitions of the topics that `keys` name.
fn partitions_of<'a>(
    client: &mut Client,
    keys: impl Iterator<Item = &'a Key>,
) -> client::Result<BTreeMap<Key, MetadataResponsePartition>> {
    let names = keys.map(|(topic, _)| topic.clone()).collect();
    let mut partitions = BTreeMap::new();
    for topic in ask_topics(client, Some(&names))? {
        let name = topic.name.unwrap_or_default();
        partitions.extend(topic.partitions.into_iter().map(|it| ((name.clone(), it.partition_index), it)));
    }
    Ok(partitions)
}
