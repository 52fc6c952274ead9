//! Subscription patterns: what a group does while their results are outstanding.

use std::sync::Arc;

use model::Uuid;

use super::consumer_groups::with_topic;
use super::world::World;
use crate::coordination::groups::{
    Assignment, GroupNotice, Input, MatchJob, MemberHeartbeat, MemberProfile, Request,
};
use crate::coordination::pattern_matching::{Slice, TopicScan};
use crate::metadata::MetadataRecord;

/// Join `group`, or join it again; return the number of assigned partitions and the heartbeat interval.
fn join(world: &mut World, group: &str, pattern: &str) -> (usize, i32) {
    let profile = MemberProfile {
        pattern: Some(pattern.into()),
        rebalance_timeout_ms: Some(30_000),
        ..Default::default()
    };
    let request = MemberHeartbeat {
        group_id: group.into(),
        member_id: "member".into(),
        profile,
        owned: Some(Assignment::new()),
        ..Default::default()
    };
    let update = world.ask(Request::Member(Box::new(request))).into_member().unwrap();
    (update.assignment.unwrap().len(), update.interval_ms)
}

/// A coordinator that knows topics of these names, and leaves the jobs to the test.
fn with_topics(names: impl Iterator<Item = String>) -> World {
    let mut world = World::new();
    let id = |number: u128| Uuid(number.to_le_bytes());
    let records: Vec<_> =
        names.zip(2..).map(|(name, number)| MetadataRecord::Topic { name, id: id(number) }).collect();
    let config = &world.coordinator.context.config;
    let (image, broker) = (Arc::new(config.image.with(&records)), Arc::clone(&config.broker));
    world.input(Input::Notice(GroupNotice::Metadata { image, broker, has_other_partitions: true }));
    world.holds_patterns = true;
    world
}

#[test]
fn a_member_keeps_its_partitions_until_its_new_pattern_has_a_result() {
    let world = &mut with_topic();
    assert_eq!([join(world, "g", "t1"), join(world, "g", "t1")], [(0, 100), (3, 5_000)]);
    world.create_topic(2);
    world.advance(1_000);
    world.holds_patterns = true;
    assert_eq!(join(world, "g", "t."), (3, 100));
    let job = world.coordinator.take_match_job().unwrap();
    world.advance(4_000);
    assert_eq!(join(world, "g", "t."), (3, 100));
    world.run_match_job(job);
    assert_eq!(join(world, "g", "t."), (6, 5_000));
}

#[test]
fn a_slow_pattern_postpones_assignments_for_five_seconds_at_most() {
    let world = &mut with_topic();
    world.holds_patterns = true;
    join(world, "g", "t1");
    world.advance(5_000);
    assert_eq!(join(world, "g", "t1"), (0, 5_000));
    let summary = world.ask(Request::Summary(Default::default(), "g".into())).into_summary().unwrap();
    assert_eq!(summary.state, "Stable");
}

#[test]
fn the_result_for_a_pattern_that_was_dropped_meanwhile_is_ignored() {
    let world = &mut with_topic();
    world.holds_patterns = true;
    join(world, "g", "t.");
    let outdated = world.coordinator.take_match_job().unwrap();
    join(world, "g", "other");
    world.create_topic(2);
    join(world, "g", "t.");
    world.run_match_job(outdated);
    assert_eq!(join(world, "g", "t."), (0, 100));
    let job = world.coordinator.take_match_job().unwrap();
    world.run_match_job(job);
    assert_eq!(join(world, "g", "t."), (6, 5_000));
}

#[test]
fn groups_take_turns_and_a_pass_continues_where_its_last_job_ended() {
    let world = &mut with_topics((0..2 * MatchJob::MATCHES_MAX + 1).map(|number| format!("t{number:03}")));
    join(world, "a", "t.*");
    join(world, "b", "t000");
    let mut jobs = Vec::new();
    while let Some(job) = world.coordinator.take_match_job() {
        jobs.push(format!("{} from {}", job.pattern, job.from));
        world.run_match_job(job);
    }
    assert_eq!(jobs, ["t.* from ", "t000 from ", "t.* from t256", "t.* from t512"]);
    let group = &world.coordinator.modern["a"];
    assert!(["t000", "t255", "t256", "t512"].iter().all(|topic| group.is_subscribed_to(topic)));
}

#[test]
fn an_expensive_pattern_pauses_inside_a_name_and_ends_its_job_early() {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut names: Vec<String> =
        (0..20).map(|_| (0..249).map(|_| if rng.bool() { 'a' } else { 'b' }).collect()).collect();
    names.sort();
    let world = &mut with_topics(names.iter().cloned());
    // Nearly every byte leads to a new DFA state of a large NFA.
    join(world, "g", "(y{1000}){100}|[ab]*a[ab]{20}|.*");
    let mut scan = Box::new(TopicScan::new(&world.coordinator.take_match_job().unwrap()));
    let mut pauses = 0;
    let result = loop {
        match scan.advance().unwrap() {
            Slice::Paused(paused) => (scan, pauses) = (paused, pauses + 1),
            Slice::Done(result) => break result,
        }
    };
    let done = result.topics.len();
    assert!(done < 10 && pauses > 2 * done, "{pauses} pauses in {done} names");
    assert_eq!((&result.topics[..], result.next.as_ref()), (&names[..done], Some(&names[done])));
}
