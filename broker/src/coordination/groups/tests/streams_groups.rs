//! Streams groups in a coordinator: commits before responses, failed appends, expiry and memory.

use net::protocol::Array;
use net::protocol::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use streams::Heartbeat;

use super::world::{Join, World};
use crate::coordination::groups::{GroupConfig, GroupError, ListRequest, Request};
use crate::coordination::runner::{RequestToken, WriteError};

const SESSION_MS: u64 = 45_000;

fn join(world: &mut World) -> RequestToken {
    let subtopologies = [Subtopology { source_topics: ["t"][..].into(), ..Subtopology::default() }];
    let request = StreamsGroupHeartbeatRequest {
        group_id: "g",
        member_id: "m",
        rebalance_timeout_ms: 1_000,
        topology: Some(Topology { epoch: 0, subtopologies: subtopologies[..].into() }),
        active_tasks: Some(Array::default()),
        standby_tasks: Some(Array::default()),
        warmup_tasks: Some(Array::default()),
        ..Default::default()
    };
    let request = Heartbeat::parse(&request, 1, Default::default()).unwrap();
    world.call(|groups, token| drop(groups.streams_heartbeat(token, "g", request).unwrap()))
}

/// The type and state of the group, which a new coordinator must agree with.
#[track_caller]
fn listed(world: &mut World) -> Option<(&'static str, &'static str)> {
    let mut loaded = World::loaded(GroupConfig::default(), world.log.clone(), world.now_ms);
    let [live, loaded] =
        [world, &mut loaded].map(|it| it.ask(Request::List(ListRequest::default())).into_list().unwrap());
    assert_eq!(live, loaded);
    live.first().map(|group| (group.group_type, group.state))
}

#[test]
fn a_response_waits_for_its_records_and_fails_with_them() {
    let mut world = World::new();
    world.hold_appends();
    let token = join(&mut world);
    assert!(world.is_waiting(token));
    world.release(Err(WriteError::Unavailable));
    assert_eq!(world.reply(token).into_heartbeat(), Some(GroupError::CoordinatorNotAvailable));
    let token = join(&mut world);
    assert_eq!(world.reply(token).into_heartbeat(), None);
    assert_eq!(listed(&mut world), Some(("streams", "NotReady")));
}

#[test]
fn a_group_stays_if_its_deletion_or_conversion_fails() {
    for (request, afterwards) in [
        (Request::Delete(vec!["g".into()]), None),
        (Request::Join(Join::new("").0), Some(("classic", "Empty"))),
    ] {
        let mut world = World::new();
        join(&mut world);
        world.advance(SESSION_MS);
        world.hold_appends();
        world.send(request.clone());
        world.release(Err(WriteError::Unavailable));
        assert_eq!(listed(&mut world), Some(("streams", "Empty")));
        world.send(request);
        assert_eq!(listed(&mut world), afterwards);
    }
}

#[test]
fn offsets_and_memory_go_only_after_the_last_member() {
    let config = GroupConfig {
        offsets_retention_ms: 1_000,
        offsets_retention_check_interval_ms: 1_000,
        ..GroupConfig::default()
    };
    let mut world = World::with(config.clone());
    assert_eq!(world.commit("", -1, 7), None);
    let before = config.memory.used_bytes();
    join(&mut world);
    world.advance(SESSION_MS - 1);
    assert_eq!(world.offsets(), [("t".to_owned(), 0, 7)]);
    assert!(config.memory.used_bytes() > before);
    world.advance(3_000);
    assert_eq!((listed(&mut world), config.memory.used_bytes()), (None, 0));
}
