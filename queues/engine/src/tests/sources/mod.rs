//! Tests of share-partitions and feeds.

mod cancellation;
mod feed_walk;
mod feeds;
mod rig;
mod scale;
mod share_model;
mod share_walk;
mod shares;

use std::panic::catch_unwind;

use queue_types::*;

use super::fixtures::from_env;
use crate::{Mutant, plant};

/// Commands that cause most kinds of effects on the ten offsets from `from` on.
pub(super) fn sample_commands(from: u64) -> [Command; 4] {
    let ranges =
        (from + 1..).map(|at| at..at + 1).zip([Verdict::Accept, Verdict::Release, Verdict::Reject]).collect();
    let ops = vec![
        ShareOp::Trim(from),
        shares::feed(from, 10),
        shares::take(1, 6),
        ShareOp::Settle { member: 1, ranges },
    ];
    let (target, records) =
        (FeedTarget::Exchange("/".into()), vec![(rig::copy(from), 1), (rig::copy(from + 1), 9000)]);
    let commands = [
        TopicCommand::Share(rig::share_key("group"), ShareCommand::Open(shares::opening())),
        TopicCommand::Share(rig::share_key("group"), ShareCommand::Step(ShareEpochs::default(), ops)),
        TopicCommand::Feed(
            FeedKey::default(),
            FeedCommand::Append(FeedBatch { from, to: from + 10, target, unix_ms: 0, records }),
        ),
        TopicCommand::Feed(FeedKey::default(), FeedCommand::Cancel(vec![from])),
    ];
    commands.map(|command| Command::Topic(Box::new(command)))
}

fn passes(walk: fn(u64), seed: u64) -> bool {
    catch_unwind(|| walk(seed)).is_ok()
}

#[test]
fn walks_keep_the_invariants() {
    let first = from_env("QUEUE_SEED", 0);
    let fails = |&seed: &u64| !passes(share_walk::run, seed) || !passes(feed_walk::run, seed);
    let failed: Vec<u64> = (first..first + from_env("QUEUE_WALKS", 20)).filter(fails).take(5).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

fn assert_catches(walk: fn(u64), mutants: &[Mutant]) {
    for &mutant in mutants {
        plant(Some(mutant));
        let seed = (0..200).find(|&seed| !passes(walk, seed));
        plant(None);
        assert!(seed.is_some_and(|seed| passes(walk, seed)), "{mutant:?} is not caught");
    }
}

#[test]
fn walks_catch_each_planted_bug() {
    let of_shares = [
        Mutant::FeedsWithoutFrom,
        Mutant::ObeysOldShareLeader,
        Mutant::SettlesForeignLock,
        Mutant::CountsLostLocks,
        Mutant::RepeatsDeadLetter,
        Mutant::LosesShareEvent,
        Mutant::SharePagesNotMarked,
        Mutant::DeliversBeforeCommit,
    ];
    assert_catches(share_walk::run, &of_shares);
    assert_catches(
        feed_walk::run,
        &[
            Mutant::FeedsWithoutFrom,
            Mutant::DeliversCancelled,
            Mutant::TimersNotMarked,
            Mutant::OvertakesBacklog,
        ],
    );
}
