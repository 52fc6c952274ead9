//! Runs the balancer against a seeded, simulated cluster. `BALANCER_SEEDS` sets the number of seeds for each scenario.

mod checks;
mod scenarios;
mod world;

use std::panic::catch_unwind;

use crate::mutant::{Mutant, plant};

type Scenario = fn(u64);

fn run_seeds(scenario: Scenario) {
    let seeds = std::env::var("BALANCER_SEEDS").map_or(2, |it| it.parse().unwrap());
    let failed = Vec::from_iter((0..seeds).filter(|seed| catch_unwind(|| scenario(*seed)).is_err()));
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

macro_rules! scenarios {
    ($($name:ident,)+) => {
        $(#[test]
        fn $name() {
            run_seeds(scenarios::$name);
        })+
    };
}

scenarios! {
    a_fourth_broker_joins,
    a_new_broker_among_many_is_filled,
    large_copies_back_off,
    tiered_partitions_move_first,
    small_moves_are_paced,
    a_busy_partition_catches_up,
    a_suggestion_is_applied_once,
    a_gone_broker_is_replaced,
    an_outage_replaces_nothing,
    a_lost_rack_is_restored,
    disks_are_relieved_and_evened_out,
    unavailable_brokers_get_nothing,
    a_stalled_move_is_cancelled_after_failover,
    an_operator_overrides_a_move,
    alternating_load_is_not_chased,
    a_bulk_load_is_forgotten,
    an_operators_placement_holds_for_a_window,
    an_applied_plan_outlasts_a_restart,
    obstacles_are_named,
    few_partitions_need_combined_moves,
    an_unavoidable_imbalance_is_not_passed_around,
    random_faults,
}

#[test]
#[ignore = "takes minutes without optimization"]
fn three_thousand_brokers() {
    scenarios::with_faults(0, 2_250);
}

#[test]
fn planted_bugs_are_caught() {
    let bugs: [(Mutant, Scenario, &str); 19] = [
        (Mutant::IgnoresRacks, scenarios::a_gone_broker_is_replaced, "uses fewer racks"),
        (Mutant::IgnoresCordons, scenarios::unavailable_brokers_get_nothing, "loads an unavailable broker"),
        (Mutant::IgnoresDiskLimit, scenarios::unavailable_brokers_get_nothing, "fills a disk"),
        (Mutant::NoCooldown, scenarios::random_faults, "moves again too soon"),
        (Mutant::FollowsNoise, scenarios::a_fourth_broker_joins, "keeps moving"),
        (Mutant::FollowsBursts, scenarios::a_bulk_load_is_forgotten, "follows a burst"),
        (Mutant::RemembersBursts, scenarios::a_bulk_load_is_forgotten, "unbalanced"),
        (Mutant::OnlyGreedy, scenarios::few_partitions_need_combined_moves, "unbalanced"),
        (Mutant::MovesBackByNoise, scenarios::an_unavoidable_imbalance_is_not_passed_around, "keeps moving"),
        (Mutant::ReplacesEarly, scenarios::a_gone_broker_is_replaced, "replaces too early"),
        (Mutant::ReplacesInOutage, scenarios::an_outage_replaces_nothing, "replacement storm"),
        (Mutant::TrustsStaleReports, scenarios::unavailable_brokers_get_nothing, "loads a silent broker"),
        (Mutant::KeepsOverriddenMove, scenarios::an_operator_overrides_a_move, "cancels an operator's"),
        (Mutant::NeverCancels, scenarios::a_stalled_move_is_cancelled_after_failover, "a move is stuck"),
        (Mutant::ThrottlesBelowWrites, scenarios::a_busy_partition_catches_up, "a move is stuck"),
        (Mutant::NeverBacksOff, scenarios::large_copies_back_off, "slow clients"),
        (Mutant::NoPacing, scenarios::small_moves_are_paced, "slow clients"),
        (Mutant::MovesCoordinators, scenarios::random_faults, "moves a coordinator"),
        (Mutant::AppliesSuggestions, scenarios::a_suggestion_is_applied_once, "without permission"),
    ];
    let is_caught = |(bug, scenario, expected): &(Mutant, Scenario, &str)| {
        plant(Some(*bug));
        (0..5).filter_map(|seed| catch_unwind(|| scenario(seed)).err()).any(|panic| {
            let message =
                panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
            message.is_some_and(|it| it.contains(expected))
        })
    };
    let missed = Vec::from_iter(bugs.iter().filter(|it| !is_caught(it)).map(|it| it.0));
    plant(None);
    assert!(missed.is_empty(), "not caught: {missed:?}");
}
