//! The scenarios. Every action in them is also checked against the invariants.

use super::world::{MB, MINUTE, World, at, node};
use crate::{Mode, State, Status};

/// Three brokers, of which the first leads the busiest partitions, and an empty fourth.
fn skewed(seed: u64) -> World {
    let mut world = World::new(seed, 3, 0, 24);
    world.logs.iter_mut().step_by(3).for_each(|log| log.written += 0.5 * MB);
    world.settings.elects_preferred = seed.is_multiple_of(2);
    world.add_brokers(1);
    assert!(world.busiest() > 1.33);
    world
}

fn until_copying(world: &mut World) {
    while world.cluster.moves.is_empty() {
        assert!(world.now < 10 * MINUTE, "no move starts");
        world.run(1);
    }
}

pub(super) fn a_fourth_broker_joins(seed: u64) {
    let mut world = skewed(seed);
    world.run(10 * MINUTE);
    world.check_balanced();
    world.check_p99();
    world.check_stays_still();
}

pub(super) fn a_new_broker_among_many_is_filled(seed: u64) {
    let mut world = World::new(seed, 30, 3, 120);
    world.logs.iter_mut().for_each(|log| (log.written, log.fan_out) = (MB, 1.0));
    world.add_brokers(1);
    assert!(world.busiest() < 1.05);
    world.run(5 * MINUTE);
    assert!(world.replicas_on(30) >= 5);
    world.check_balanced();
}

pub(super) fn large_copies_back_off(seed: u64) {
    let mut world = skewed(seed);
    world.logs.iter_mut().for_each(|log| log.size = 1_000.0 * MB);
    // At the minimum rate, each copy would take eight minutes.
    world.run(25 * MINUTE);
    world.check_p99();
    world.check_balanced();
}

pub(super) fn tiered_partitions_move_first(seed: u64) {
    let mut world = skewed(seed);
    world.settings.mode = Mode::Suggest;
    for (index, log) in world.logs.iter_mut().enumerate() {
        let tiered = if index.is_multiple_of(2) { 4_999.0 * MB } else { 0.0 };
        (log.written, log.fan_out, log.size, log.tiered) = (MB, 1.0, 5_000.0 * MB, tiered);
    }
    world.run(5 * MINUTE);
    let copies = Vec::from_iter(world.status.plan.iter().map(|it| it.bytes).filter(|it| *it > 0).take(4));
    assert!(copies.len() == 4 && copies.iter().all(|it| (*it as f64) < 1_000.0 * MB), "{copies:?}");
}

pub(super) fn small_moves_are_paced(seed: u64) {
    let mut world = skewed(seed);
    world.tick_ms = 1_000;
    world.logs.iter_mut().for_each(|log| log.size = 0.0);
    world.run(4 * MINUTE);
    world.check_p99();
    world.check_balanced();
}

pub(super) fn a_busy_partition_catches_up(seed: u64) {
    let mut world = skewed(seed);
    world.logs.iter_mut().for_each(|log| log.written *= 50.0);
    world.settings.throttle_max_bytes_per_s = 1 << 20;
    world.run(6 * MINUTE);
    world.check_nothing_moves();
    world.check_balanced();
}

pub(super) fn a_suggestion_is_applied_once(seed: u64) {
    let mut world = skewed(seed);
    world.settings.mode = Mode::Suggest;
    world.run(5 * MINUTE);
    let shown = world.status.clone();
    let entries = shown.clone().into_entries();
    assert_eq!(Status::from_entries(entries.iter().map(|it| (&*it.name, &*it.json))).unwrap(), shown);
    assert_eq!(shown.state, State::Planned);
    world.run(MINUTE);
    let id = shown.plan_id.unwrap();
    world.has_applied = !world.balancer.apply("unknown") && world.balancer.apply(&id);
    world.run(10 * MINUTE);
    assert_eq!(world.started, shown.planned_moves);
    for planned in shown.plan {
        assert!(
            world.cluster.partitions[at(planned.partition)].replicas.iter().map(|it| it.0).eq(planned.to)
        );
    }
    world.check_balanced();
    world.has_applied = world.balancer.apply(&id);
    assert!(!world.has_applied);
    world.add_brokers(1);
    world.run(3 * MINUTE);
}

pub(super) fn a_gone_broker_is_replaced(seed: u64) {
    let mut world = World::new(seed, 6, 3, 30);
    world.settings.replace_after_ms = Some(5 * MINUTE);
    // A restart begins the timeout again, and a drain suspends it.
    world.set_up(4, false);
    world.run(4 * MINUTE);
    world.set_up(4, true);
    world.set_up(4, false);
    world.run(4 * MINUTE);
    world.cluster.brokers[4].is_draining = true;
    world.run(4 * MINUTE);
    assert_eq!(world.started, 0);
    world.cluster.brokers[4].is_draining = false;
    world.run(10 * MINUTE);
    assert_eq!(world.replicas_on(4), 0);
}

pub(super) fn an_outage_replaces_nothing(seed: u64) {
    let mut world = World::new(seed, 9, 3, 27);
    [0, 3, 6].into_iter().for_each(|broker| world.set_up(broker, false));
    world.run(40 * MINUTE);
    assert_eq!((world.started, world.status.state), (0, State::Waiting), "replacement storm");
}

pub(super) fn a_lost_rack_is_restored(seed: u64) {
    let mut world = World::new(seed, 3, 3, 24);
    (world.settings.replace_after_ms, world.settings.cooldown_ms) = (Some(MINUTE), MINUTE);
    world.set_up(2, false);
    world.run(3 * MINUTE);
    assert!(world.status.notes[0].contains("24 replicas cannot be replaced"));
    world.add_brokers(1);
    world.run(8 * MINUTE);
    assert_eq!(world.replicas_on(2), 0);
    world.set_up(2, true);
    world.run(10 * MINUTE);
    assert!(world.cluster.partitions.iter().all(|it| world.racks_of(&it.replicas) == 3));
}

pub(super) fn disks_are_relieved_and_evened_out(seed: u64) {
    let mut world = World::new(seed, 4, 0, 40);
    world.logs.iter_mut().for_each(|log| (log.written, log.size) = (0.0, 100.0 * MB));
    world.hosts[0].capacity = 3_200.0 * MB;
    world.settings.min_disk_bytes = u64::MAX;
    world.run(5 * MINUTE);
    assert_eq!(world.replicas_on(0), 25, "80 % of the disk");
    (world.settings.min_disk_bytes, world.hosts[0].capacity) = (0, world.hosts[1].capacity);
    world.add_brokers(1);
    world.run(12 * MINUTE);
    assert!((0..5).all(|broker| (19..=28).contains(&world.replicas_on(broker))));
    world.check_stays_still();
}

pub(super) fn unavailable_brokers_get_nothing(seed: u64) {
    let mut world = skewed(seed);
    world.add_brokers(3);
    world.cluster.brokers[3].is_cordoned = true;
    world.cluster.brokers[4].is_draining = true;
    world.hosts[5].capacity = 1.0;
    world.run(10_000);
    world.hosts[6].mute_since = Some(world.now);
    world.run(5 * MINUTE);
    assert!((3..7).all(|broker| world.replicas_on(broker) == 0));
}

pub(super) fn a_stalled_move_is_cancelled_after_failover(seed: u64) {
    let mut world = skewed(seed);
    world.hosts[3].is_stuck = true;
    until_copying(&mut world);
    world.fail_over();
    world.run(9 * MINUTE);
    world.check_nothing_moves();
    world.hosts[3].is_stuck = false;
    world.run(45 * MINUTE);
    world.check_balanced();
}

pub(super) fn an_operator_overrides_a_move(seed: u64) {
    let mut world = skewed(seed);
    world.hosts[3].is_stuck = true;
    until_copying(&mut world);
    let (change, before) = (world.cluster.moves[0].clone(), world.started);
    let (index, wanted) = (at(change.key.partition.0), Vec::from_iter(change.to.into_iter().rev()));
    world.reassign(index, wanted.clone(), true);
    world.run(7 * MINUTE);
    assert_eq!(world.started, before, "balances during a reassignment");
    world.settings.mode = Mode::Off;
    world.run(MINUTE);
    assert_eq!(world.cluster.partitions[index].replicas, wanted);
}

pub(super) fn alternating_load_is_not_chased(seed: u64) {
    let mut world = World::new(seed, 4, 0, 40);
    for turn in 0..60 {
        for (index, log) in world.logs.iter_mut().enumerate() {
            (log.written, log.fan_out, log.size) =
                (if index % 2 == turn % 2 { 2.0 * MB } else { 0.2 * MB }, 1.0, MB);
        }
        assert!(world.busiest() > 1.2);
        world.run(MINUTE / 2);
        assert_eq!(world.started, 0);
    }
}

pub(super) fn a_bulk_load_is_forgotten(seed: u64) {
    let mut world = skewed(seed);
    world.logs[1].written += 2_000.0 * MB;
    world.run(20_000);
    world.logs[1].written -= 2_000.0 * MB;
    world.run(4 * MINUTE);
    assert_eq!(world.started, 0, "follows a burst");
    world.run(6 * MINUTE);
    world.check_balanced();
}

/// Nine equal partitions with one replica each, which an operator moves to the first of three brokers.
fn piled_up(seed: u64, size: f64) -> World {
    let mut world = World::new(seed, 3, 0, 9);
    world.cluster.partitions.iter_mut().for_each(|it| it.replicas.truncate(1));
    world.logs.iter_mut().for_each(|log| (log.written, log.fan_out, log.size) = (size, 0.0, size));
    world.run(MINUTE / 2);
    (0..9).for_each(|index| world.reassign(index, vec![node(0)], true));
    world.run(10_000);
    world.logs.iter_mut().for_each(|log| (log.written, log.size) = (MB, MB));
    world
}

pub(super) fn an_operators_placement_holds_for_a_window(seed: u64) {
    let mut world = piled_up(seed, MB);
    world.run(4 * MINUTE);
    assert_eq!(world.replicas_on(0), 6);
    world.check_note("have moved recently");
    world.run(3 * MINUTE);
    world.check_balanced();

    let mut empty = piled_up(seed, 0.0);
    empty.run(3 * MINUTE);
    empty.check_balanced();
}

pub(super) fn an_applied_plan_outlasts_a_restart(seed: u64) {
    let mut world = skewed(seed);
    (world.settings.mode, world.settings.elects_preferred) = (Mode::Suggest, true);
    world.run(2 * MINUTE);
    let shown = world.status.clone();
    world.set_up(1, false);
    world.run(20_000);
    world.check_note("is suggested in 30 minutes");
    world.has_applied = world.balancer.apply(&shown.plan_id.unwrap());
    world.run(20_000);
    world.set_up(1, true);
    world.run(4 * MINUTE);
    assert_eq!(world.started, shown.planned_moves);
}

pub(super) fn obstacles_are_named(seed: u64) {
    let check = |racks, expected, prepare: fn(&mut World)| {
        let mut world = World::new(seed, 3, racks, 12);
        world.settings.mode = Mode::Suggest;
        world.add_brokers(1);
        world.logs.iter_mut().for_each(|log| log.written = MB);
        prepare(&mut world);
        world.run(2 * MINUTE);
        world.check_note(expected);
    };
    check(0, "A single partition", |it| it.logs[0].written = 100.0 * MB);
    check(0, "excluded.topics", |it| it.settings.excluded_topics = ["events".to_owned()].into());
    check(0, "Broker 3 has no replicas", |it| it.logs.iter_mut().for_each(|log| log.written = 0.0));
    check(3, "must stay in its rack", |it| {
        it.logs.iter_mut().for_each(|log| (log.written, log.size) = (0.0, 1e3 * MB))
    });
}

/// Broker 1 leads everything. The new broker can only take replicas from broker 0, so one move must also give it the leadership.
pub(super) fn few_partitions_need_combined_moves(seed: u64) {
    let mut world = World::new(seed, 3, 3, 4);
    world.settings.pace_ms = 0;
    world.logs.iter_mut().for_each(|log| (log.written, log.fan_out, log.size) = (MB, 8.0, MB));
    (0..4).for_each(|index| world.reassign(index, [1, 2, 0].map(node).into(), true));
    world.add_brokers(1);
    world.run(2 * MINUTE);
    world.check_balanced();
}

/// Five equal partitions on four brokers: one broker always has two.
pub(super) fn an_unavoidable_imbalance_is_not_passed_around(seed: u64) {
    let mut world = World::new(seed, 4, 0, 5);
    world.cluster.partitions.iter_mut().for_each(|it| it.replicas.truncate(1));
    world.logs.iter_mut().for_each(|log| (log.written, log.fan_out, log.size) = (MB, 1.0, MB));
    world.settings.cooldown_ms = 0;
    world.run(20 * MINUTE);
    assert!(world.started <= 5, "keeps moving: {}", world.started);
}

pub(super) fn random_faults(seed: u64) {
    with_faults(seed, 18);
}

/// The cluster grows by a third while load shifts and things fail. Some brokers never return.
pub(super) fn with_faults(seed: u64, brokers: usize) {
    let mut world = World::new(seed, brokers, 3, brokers * 12);
    (world.tick_ms, world.loss, world.settings.moves_max) = (5_000, 0.03, 1_000);
    (world.settings.replace_after_ms, world.settings.cooldown_ms) = (Some(3 * MINUTE), 5 * MINUTE);
    world.settings.elects_preferred = seed.is_multiple_of(2);
    world.logs.iter_mut().for_each(|log| log.size /= 4.0);
    world.add_brokers(brokers / 3);
    let before = world.busiest();
    let gone = Vec::from_iter((0..brokers).step_by(200));
    gone.iter().for_each(|broker| world.set_up(*broker, false));
    for round in 0..10 {
        let victims = world
            .rng
            .choose_multiple((0..world.hosts.len()).filter(|it| !gone.contains(it)), 1 + brokers / 100);
        victims.iter().for_each(|broker| inject(&mut world, *broker));
        for log in world.logs.iter_mut().skip(round).step_by(17) {
            log.written = 0.05 * MB * 30f64.powf(world.rng.f64());
        }
        if world.rng.usize(..4) == 0 {
            world.fail_over();
        }
        let time_ms = world.rng.u64(..3 * MINUTE);
        world.run(time_ms);
        for broker in victims {
            (world.hosts[broker].mute_since, world.hosts[broker].is_stuck) = (None, false);
            (world.cluster.brokers[broker].is_cordoned, world.cluster.brokers[broker].is_draining) =
                (false, false);
            world.set_up(broker, true);
        }
    }
    world.run(20 * MINUTE);
    let settled = world.started;
    world.run(5 * MINUTE);
    let (brokers, later) = (world.hosts.len(), world.started - settled);
    println!(
        "{brokers} brokers: the busiest went from {before:.2} to {:.2} times the mean in {settled} moves; {later} more in 5 minutes",
        world.busiest()
    );
    world.check_balanced();
    world.check_p99();
    assert!(gone.iter().all(|broker| world.replicas_on(*broker) == 0), "not replaced");
    // A broker at the very edge of the band can still cross it once.
    assert!(later <= 3 + settled / 50, "keeps moving: {later}");
    world.settings.mode = Mode::Suggest;
    world.run(2 * MINUTE);
    world.check_nothing_moves();
}

fn inject(world: &mut World, broker: usize) {
    match world.rng.usize(..6) {
        0 => world.set_up(broker, false),
        1 => world.hosts[broker].mute_since = Some(world.now),
        2 => world.hosts[broker].is_stuck = true,
        3 => world.cluster.brokers[broker].is_cordoned = true,
        4 => world.cluster.brokers[broker].is_draining = true,
        _ => {
            let index = world.rng.usize(..world.logs.len());
            let partition = &world.cluster.partitions[index];
            if !partition.is_moving && !partition.replicas.contains(&node(broker)) {
                world.reassign(index, [&partition.replicas[1..], &[node(broker)]].concat(), true);
            }
        }
    }
}
