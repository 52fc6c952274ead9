//! Properties of the assignor.

use std::collections::BTreeSet;

use net::protocol::records::streams_group_member_metadata::KeyValue;

use crate::Settings;
use crate::assignor::assign;
use crate::member::{Member, Profile, TaskOffsets};
use crate::task::{Role, Task, tasks_of, with_role};

fn member(process: usize) -> Member {
    // Most processes are in the last zone.
    let client_tags = vec![KeyValue { key: "zone".into(), value: process.min(2).to_string() }];
    let profile = Profile { process_id: process.to_string(), client_tags, ..Profile::default() };
    Member { profile: profile.into(), ..Member::default() }
}

/// A stateless and a stateful subtopology.
fn tasks(partitions: i32) -> impl Iterator<Item = (Task, bool)> {
    let stateless = tasks_of("0", 0..partitions).map(|task| (task, false));
    stateless.chain(tasks_of("1", 0..partitions).map(|task| (task, true)))
}

/// Returns how many active tasks were taken from their members.
fn rebalance(members: &mut [Member], partitions: i32, settings: &Settings) -> usize {
    let (targets, mut moved) = (assign(tasks(partitions), &Vec::from_iter(&*members), settings), 0);
    for (member, target) in members.iter_mut().zip(targets) {
        moved += with_role(&member.target, Role::Active)
            .filter(|it| target.get(it) != Some(&Role::Active))
            .count();
        member.target = target.into();
    }
    moved
}

fn actives(member: &Member) -> usize {
    with_role(&member.target, Role::Active).count()
}

fn check_copies(members: &[Member], partitions: i32, settings: &Settings) {
    for (task, is_stateful) in tasks(partitions) {
        let wanted = 1 + usize::from(is_stateful) * settings.standbys;
        let holders = members.iter().filter(|it| it.target.contains_key(&task));
        assert_eq!(holders.clone().filter(|it| it.target[&task] == Role::Active).count(), 1);
        let check_spread = |key: fn(&Member) -> &str| {
            let used = holders.clone().map(key).collect::<BTreeSet<_>>().len();
            assert_eq!(used, wanted.min(members.iter().map(key).collect::<BTreeSet<_>>().len()), "{task:?}");
            used
        };
        assert_eq!(check_spread(|it| &it.profile.process_id), holders.clone().count());
        if !settings.tags.is_empty() {
            check_spread(|it| it.tag("zone").unwrap());
        }
    }
}

#[test]
fn assignments_are_complete_balanced_spread_and_sticky() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let tags = Vec::from_iter(random.bool().then(|| "zone".to_owned()));
        let (settings, partitions) =
            (Settings { standbys: random.usize(..3), tags, ..Settings::default() }, random.i32(1..16));
        let mut members = Vec::new();
        for _ in 0..16 {
            let mut moves_max = 0;
            if members.len() > 1 && random.u8(..3) == 0 {
                members.remove(random.usize(..members.len()));
            } else {
                members.push(member(random.usize(..6)));
                moves_max = tasks(partitions).count() / members.len();
            }
            assert!(rebalance(&mut members, partitions, &settings) <= moves_max, "seed {seed}");
            let counts = members.iter().map(actives);
            assert!(counts.clone().max().unwrap() - counts.min().unwrap() <= 1, "seed {seed}");
            check_copies(&members, partitions, &settings);
        }
    }
}

#[test]
fn the_standby_takes_over_from_a_lost_member() {
    for lost in 0..4 {
        let (mut members, settings) =
            (Vec::from_iter((0..4).map(member)), Settings { standbys: 1, ..Settings::default() });
        rebalance(&mut members, 4, &settings);
        let task = with_role(&members.remove(lost).target, Role::Active).last().unwrap().clone();
        let standby = members.iter().position(|it| it.target.contains_key(&task)).unwrap();
        rebalance(&mut members, 4, &settings);
        assert_eq!(members[standby].target[&task], Role::Active);
    }
}

#[test]
fn a_task_goes_to_the_freshest_state_on_disk() {
    let (mut members, task) = (Vec::from_iter((0..4).map(member)), tasks(1).last().unwrap().0);
    for (member, offset) in members.iter_mut().zip([1, 5, 9, 3]) {
        member.offsets = TaskOffsets::from([(task.clone(), offset)]).into();
    }
    rebalance(&mut members, 1, &Settings::default());
    assert!(members[2].target.contains_key(&task));
}

#[test]
fn few_tasks_are_spread_over_the_processes() {
    let mut members = [0, 0, 0, 1, 1, 1].map(member);
    rebalance(&mut members, 1, &Settings::default());
    assert_eq!(members.each_ref().map(actives), [1, 0, 0, 1, 0, 0]);
}

#[test]
fn a_new_member_gets_its_share_of_each_subtopology() {
    let mut members = [0, 1].map(member);
    rebalance(&mut members[..1], 6, &Settings::default());
    rebalance(&mut members, 6, &Settings::default());
    assert_eq!(members[1].target.keys().filter(|it| &*it.subtopology == "1").count(), 3);
}
