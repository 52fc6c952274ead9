//! Single rules of the migration, and the reasons that rebalances record.

use bytes::Bytes;

use super::client::Kind::{self, Consumer, Cooperative, Eager};
use super::client::{Client, REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS, encoded, partitions};
use super::{POLICY, config};
use crate::coordination::groups::last_rebalance::Cause;
use crate::coordination::groups::tests::world::{Join, World};
use crate::coordination::groups::{
    CommitRequest, GroupConfig, GroupError, GroupMemory, JoinRequest, MemoryShare, Request, SyncRequest,
};
use crate::coordination::runner::WriteError;

fn settle(world: &mut World, clients: &mut [Client]) {
    for _ in 0..15 {
        for client in &mut *clients {
            client.exchange(world);
        }
        world.advance(1_000);
    }
    assert_eq!(clients.iter().map(|it| it.owned.len()).sum::<usize>(), partitions(world).len());
}

/// A stable group whose members have joined one after the other.
fn group(config: GroupConfig, kinds: &[Kind], is_static: bool) -> (World, Vec<Client>) {
    let (mut world, mut clients) = (World::with(config), Vec::new());
    world.create_topic(1);
    for (number, kind) in (0..).zip(kinds) {
        clients.push(Client::new(*kind, number, is_static.then(|| format!("instance-{number}"))));
        settle(&mut world, &mut clients);
    }
    (world, clients)
}

fn try_join(world: &mut World, kind: Kind) -> Option<GroupError> {
    Client::new(kind, 100, Some("new".into())).exchange(world)
}

fn cause(world: &World) -> (Cause, Option<String>) {
    world.coordinator.last_rebalance("g").map(|it| (it.cause, it.member)).unwrap()
}

#[test]
fn the_policy_decides_each_direction() {
    for (policy, upgrades, downgrades) in [
        ("bidirectional", true, true),
        ("UPGRADE", true, false),
        ("downgrade", false, true),
        ("disabled", false, false),
    ] {
        let (mut world, _) = group(config(&[(POLICY, policy)]), &[Eager], false);
        assert_eq!(try_join(&mut world, Consumer), (!upgrades).then_some(GroupError::GroupIdNotFound));
        assert_eq!(world.listed().0 == "consumer", upgrades, "{policy}");

        let (mut world, mut clients) = group(config(&[]), &[Eager, Consumer], false);
        world.coordinator.context.config.broker = config(&[(POLICY, policy)]).broker;
        clients.pop().unwrap().close(&mut world);
        assert_eq!(world.listed() == ("classic", "PreparingRebalance"), downgrades, "{policy}");
        if policy == "disabled" {
            assert_eq!(try_join(&mut world, Eager), Some(GroupError::InconsistentGroupProtocol));
        } else {
            settle(&mut world, &mut clients);
        }
    }
}

#[test]
fn mixing_needs_the_feature_level() {
    for (first, second) in [(Eager, Consumer), (Consumer, Eager)] {
        let (mut world, _) = group(GroupConfig::default(), &[first], false);
        let before = world.log.clone();
        assert_eq!(try_join(&mut world, second), Some(GroupError::NEEDS_FEATURE_LEVEL));
        assert_eq!(world.log, before);
    }
}

#[test]
fn a_member_is_stored_with_kafkas_null_marker_once_all_brokers_can_read_it() {
    // The rebalance timeout, a null assignor, and the tagged fields.
    for (config, end) in
        [(GroupConfig::default(), &b"\x9c\x40\0\0"[..]), (config(&[]), &b"\x9c\x40\0\x01\0\x01\0"[..])]
    {
        let (mut world, mut clients) = group(config, &[Consumer], false);
        let profile = world.log.iter().find(|record| record.key.starts_with(&[0, 5])).unwrap();
        assert!(profile.value.as_ref().unwrap().ends_with(end), "{profile:?}");
        world.fail_over();
        assert_eq!(world.coordinator.modern["g"].classic_member_ids().count(), 0);
        assert_eq!(clients[0].exchange(&mut world), None);
    }
}

#[test]
fn limits_refuse_the_new_member_and_change_nothing() {
    for (first, second) in [(Eager, Consumer), (Consumer, Eager)] {
        let small = GroupConfig { memory: GroupMemory::new(100_000), ..config(&[]) };
        for config in [small, config(&[("group.consumer.max.size", "2")])] {
            let (mut world, _) = group(config.clone(), &[first, first], false);
            let mut others = MemoryShare::default();
            others.count_for(&config.memory);
            others.set(99_000 - config.memory.used_bytes());
            let before = (world.listed(), world.log.clone(), 99_000);
            assert_eq!(try_join(&mut world, second), Some(GroupError::GroupMaxSizeReached));
            assert_eq!((world.listed(), world.log.clone(), config.memory.used_bytes()), before);
        }
    }
}

#[test]
fn a_group_above_the_classic_size_limit_is_not_downgraded() {
    let (mut world, mut clients) =
        group(GroupConfig { group_size_max: 1, ..config(&[]) }, &[Consumer, Eager, Eager], false);
    for expected in ["consumer", "classic"] {
        clients.remove(0).close(&mut world);
        settle(&mut world, &mut clients);
        assert_eq!(world.listed(), (expected, "Stable"));
    }
}

#[test]
fn only_assignments_that_the_coordinator_can_take_over_are_upgraded() {
    let with = |user_data: &'static str| encoded(&[].into(), Some(user_data.into()));
    for (protocol_type, assignor, assignment, obstacle) in [
        ("consumer", "custom", with(""), None),
        ("consumer", "cooperative-sticky", with("echo"), None),
        ("consumer", "stream", with("tasks"), Some("its custom assignor")),
        ("consumer", "range", Bytes::from("junk"), Some("malformed")),
        ("connect", "range", with(""), Some("not consumers")),
    ] {
        let mut world = World::with(config(&[]));
        let token = world.send_join(Join(JoinRequest {
            protocol_type: protocol_type.into(),
            ..Join::old().protocols(&[assignor]).0
        }));
        world.advance(1_000);
        let member_id = world.joined(token).member_id;
        let assignments = vec![(member_id.clone(), assignment)];
        world.send(Request::Sync(SyncRequest {
            group_id: "g".into(),
            generation_id: 1,
            member_id,
            assignments,
            ..Default::default()
        }));
        assert_eq!(
            try_join(&mut world, Consumer),
            obstacle.map(|_| GroupError::GroupIdNotFound),
            "{assignor}"
        );
        assert!(
            obstacle.is_none_or(|text| world
                .coordinator
                .upgrade_obstacle("g")
                .unwrap()
                .reason()
                .contains(text))
        );
    }
}

#[test]
fn a_classic_join_needs_a_common_and_readable_protocol() {
    let (mut world, _) = group(config(&[]), &[Eager, Consumer], false);
    assert_eq!(try_join(&mut world, Cooperative), Some(GroupError::InconsistentGroupProtocol));
    let valid = Client::new(Eager, 9, Some("new".into())).join();
    let bytes = valid.protocols[0].metadata.clone();
    let mut join = |metadata: Vec<u8>| {
        let mut request = valid.clone();
        request.protocols[0].metadata = metadata.into();
        world.ask(Request::Join(request)).into_join().error
    };
    for length in 0..bytes.len() {
        assert_eq!(join(bytes[..length].to_vec()), Some(GroupError::UnknownServerError));
    }
    assert_eq!(join([&bytes[..], &vec![0; 384 << 10]].concat()), Some(GroupError::UnknownServerError));
    assert_eq!(join([&[0, 99], &bytes[2..], b"later fields"].concat()), None);
}

#[test]
fn static_members_switch_both_ways_without_a_rebalance() {
    for classic in [Eager, Cooperative] {
        let (mut world, mut clients) = group(config(&[]), &[classic, classic], true);
        for (number, (at, kind)) in (10..).zip([(0, Consumer), (1, Consumer), (0, classic), (1, classic)]) {
            let mut old = clients[at].clone();
            old.close(&mut world);
            clients[at] = Client::new(kind, number, old.instance.clone());
            settle(&mut world, &mut clients);
            assert_eq!((clients[at].epoch, &clients[at].owned), (old.epoch, &old.owned));
            assert_eq!(old.exchange(&mut world), Some(GroupError::FencedInstanceId));
        }
        assert_eq!(world.listed(), ("classic", "Stable"));
        world.create_topic(2);
        settle(&mut world, &mut clients);
        assert_eq!(cause(&world), (Cause::TopicsChanged, None));
    }
}

#[test]
fn a_classic_member_commits_with_its_generation_in_any_version() {
    let (mut world, clients) = group(config(&[]), &[Eager, Consumer], false);
    for group_not_found_known in [false, true] {
        for (generation_id, error) in [(clients[0].epoch, None), (99, Some(GroupError::IllegalGeneration))] {
            let request = CommitRequest { generation_id, group_not_found_known, ..clients[0].commit(5) };
            assert_eq!(world.ask(Request::Commit(request)).into_commit().topics[0].partitions[0].1, error);
        }
    }
}

#[test]
fn a_classic_member_that_is_silent_or_does_not_rejoin_is_removed() {
    for (timeout_ms, expected) in
        [(SESSION_TIMEOUT_MS, Cause::SessionTimeout), (REBALANCE_TIMEOUT_MS, Cause::RebalanceTimeout)]
    {
        let (mut world, clients) = group(config(&[]), &[Eager], false);
        let mut new = Client::new(Consumer, 9, None);
        for _ in 0..timeout_ms / 1_000 {
            assert_eq!((new.exchange(&mut world), new.owned.len()), (None, 0));
            if expected == Cause::RebalanceTimeout {
                assert_eq!(
                    world.ask(clients[0].heartbeat()).into_heartbeat(),
                    Some(GroupError::RebalanceInProgress)
                );
            }
            world.advance(1_000);
        }
        assert_eq!(cause(&world), (expected, Some(clients[0].id.clone())));
        settle(&mut world, &mut [new]);
    }
}

#[test]
fn a_member_whose_timeout_caused_the_downgrade_can_return() {
    let (mut world, mut clients) = group(config(&[]), &[Eager, Consumer], false);
    for _ in 0..50 {
        clients[0].exchange(&mut world);
        world.advance(1_000);
    }
    assert_eq!((world.listed().0, cause(&world).0), ("classic", Cause::Downgraded));
    assert_eq!(clients[1].exchange(&mut world), Some(GroupError::UnknownMemberId));
    settle(&mut world, &mut clients);
    assert_eq!((world.listed().0, cause(&world).0), ("consumer", Cause::Upgraded));
}

#[test]
fn a_large_upgrade_is_one_batch_and_its_failure_disturbs_no_member() {
    let (mut world, _) = group(config(&[]), &[], false);
    let mut clients: Vec<_> =
        (0..10).map(|n| Client::new(Eager, n, Some(n.to_string().repeat(30_000)))).collect();
    settle(&mut world, &mut clients);
    world.hold_appends();
    let mut new = Client::new(Consumer, 99, None);
    assert_eq!((new.exchange(&mut world), world.held.len()), (None, 1));
    world.release(Err(WriteError::TooLarge));
    assert_eq!(new.exchange(&mut world), Some(GroupError::UnknownServerError));
    assert_eq!(world.listed(), ("classic", "Stable"));
    assert!(clients.iter_mut().all(|it| it.exchange(&mut world).is_none()));
}

#[test]
fn the_last_rebalance_names_its_first_cause_and_a_load_keeps_its_time() {
    for kind in [Eager, Cooperative, Consumer] {
        let (mut world, mut clients) = group(config(&[]), &[kind, kind], false);
        assert_eq!(cause(&world), (Cause::MemberJoined, Some(clients[1].id.clone())), "{kind:?}");
        let (left, left_ms) = (clients.pop().unwrap(), world.now().wall_ms);
        left.close(&mut world);
        settle(&mut world, &mut clients);
        assert_eq!(cause(&world), (Cause::MemberLeft, Some(left.id)));
        assert_eq!(world.coordinator.last_rebalance("g").unwrap().time_ms, left_ms);
        world.fail_over();
        let loaded = world.coordinator.last_rebalance("g").unwrap();
        assert!(loaded.cause == Cause::Unknown && (left_ms..=left_ms + 1_000).contains(&loaded.time_ms));
        world.advance(45_000);
        assert_eq!(cause(&world), (Cause::SessionTimeout, None));
    }
}

#[test]
fn a_clients_reason_is_kept_within_a_limit() {
    let mut world = World::new();
    let (members, _) = world.stable(1);
    world.send_join(Join(JoinRequest {
        reason: Some("é".repeat(999)),
        ..Join::new(&members[0]).topics(&["u"]).0
    }));
    let last = world.coordinator.last_rebalance("g").unwrap();
    assert_eq!((last.cause, last.detail), (Cause::SubscriptionChanged, Some("é".repeat(127))));
}
