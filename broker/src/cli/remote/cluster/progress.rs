//! Waits for reassignments, with a progress bar on a terminal and plain lines elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use client::Client;
use client::cluster::{Assignment, Key, ask_topics, moving};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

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

/// Fail if a move that has ended has left its partition on the brokers where it began.
pub(super) fn check_not_cancelled(
    remote: &Remote,
    client: &mut Client,
    before: &Assignment,
    targets: &Assignment,
) -> anyhow::Result<()> {
    let brokers = |replicas: &[i32]| replicas.iter().copied().collect::<BTreeSet<_>>();
    let names = targets.keys().map(|(topic, _)| topic.clone()).collect();
    let deadline = Instant::now() + METADATA_LAG_MAX;
    while !targets.is_empty() {
        let topics = remote.poll(client, |client| ask_topics(client, Some(&names)));
        let mut cancelled = BTreeSet::new();
        for topic in topics.context("the moves have ended, but their result cannot be read")? {
            for partition in &topic.partitions {
                let key = (topic.name.clone().unwrap_or_default(), partition.partition_index);
                let (Some(from), Some(to)) = (before.get(&key), targets.get(&key)) else { continue };
                if brokers(from) != brokers(to) && brokers(from) == brokers(&partition.replica_nodes) {
                    cancelled.insert(key);
                }
            }
        }
        let Some((topic, index)) = cancelled.first() else { break };
        ensure!(
            Instant::now() < deadline,
            "the moves of {} partition(s) were cancelled, including {topic}-{index}",
            cancelled.len()
        );
        std::thread::sleep(POLL);
    }
    Ok(())
}

fn new_bar(total: usize) -> ProgressBar {
    note!("moving {total} partition(s); they continue if this command is interrupted");
    let style = ProgressStyle::with_template("[{bar:30}] {pos}/{len} partitions, {elapsed}  {wide_msg}");
    let style = style.expect("the template is valid").progress_chars("=> ");
    ProgressBar::new(total as u64).with_style(style).with_finish(ProgressFinish::AndClear)
}

fn any_has_leader(client: &mut Client, partitions: &[Key]) -> client::Result<bool> {
    let names = partitions.iter().map(|(topic, _)| topic.clone()).collect();
    let mut leaders = BTreeMap::new();
    for topic in ask_topics(client, Some(&names))? {
        let name = topic.name.unwrap_or_default();
        leaders.extend(topic.partitions.iter().map(|it| ((name.clone(), it.partition_index), it.leader_id)));
    }
    Ok(partitions.iter().any(|key| leaders.get(key).is_some_and(|leader| *leader >= 0)))
}
