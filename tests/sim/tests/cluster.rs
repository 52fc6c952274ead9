//! A few runs of whole brokers with clients find nothing, notice a planted bug, and replay from their seed.

use std::process::Command;

use sim_tests::cluster::{Mutant, Plan, run, tell_log_lines};

#[test]
fn everything_holds_under_a_few_seeds() {
    // Seed 10,000 moves a coordinator's log during a transaction. The last seed kills a broker while a view waits.
    for (seed, brokers) in [(0, 1), (1, 1), (0, 3), (1, 3), (0, 5), (10_000, 3), (479_296_432_696, 3)] {
        let outcome = run(&Plan::of_seed(seed, brokers), false);
        assert_eq!(
            (outcome.broken, outcome.leaked_shards),
            (None, 0),
            "seed {seed} with {brokers} broker(s)"
        );
        assert!(outcome.batches > 0, "seed {seed} with {brokers} broker(s) writes nothing");
    }
    let outcome = run(&Plan::of_seed(0, 3).with_queues(), false);
    assert_eq!((outcome.broken, outcome.leaked_shards), (None, 0), "with queues");
    let outcome = run(&Plan::of_seed(4, 3).with_bridges(), false);
    assert_eq!((outcome.broken, outcome.leaked_shards), (None, 0), "with bridges");
}

#[test]
fn a_planted_bug_is_noticed() {
    let mutant = Mutant::Storage(storage::Mutant::GivesOffsetTwice);
    assert!((0..10).any(|seed| mutant.run(&Plan::of_seed(seed, 1), false).broken.is_some()), "{mutant}");
}

/// In a process that has run others before, and in a new one.
#[test]
fn a_seed_replays_exactly() {
    tell_log_lines();
    for brokers in [1, 3] {
        let plan = Plan::of_seed(0, brokers);
        let (first, again) = (run(&plan, true), run(&plan, true));
        assert_eq!((first.trace, &first.story), (again.trace, &again.story));
        let arguments = ["--brokers", &brokers.to_string(), "--seed", "0"];
        let process = Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).output();
        let told = String::from_utf8(process.expect("the simulator starts").stdout).expect("it writes text");
        let story = first.story.join("\n");
        let expected = format!("{story}\n{} batches, trace {:016x}\n", first.batches, first.trace);
        assert!(told.contains(&expected), "one process tells\n{expected}\nand another\n{told}");
    }
}
