//! Sessions, their queues and their wills.

use queue_types::mqtt::*;
use queue_types::*;

use super::cluster::{connect, gateway_id, numbered, tiny};
use super::script::{Script, topic_away_from};
use crate::Config;
use crate::loss_mutant::Mutant;
use crate::tests::fixtures::{attach, from_env, number_of};
use crate::tests::lost_records::shows;
use crate::tests::single::Single;

fn with_will(delay_s: u32, expiry_s: u32) -> Connect {
    Connect {
        will: Some((numbered(&topic_away_from("a"), 7, true, None), delay_s)),
        expiry_s,
        ..connect("a")
    }
}

#[test]
fn a_resumed_session_has_its_packet_ids_and_stages() {
    let mut it = Script::new(tiny);
    let old = it.connect(0, Connect { prefetch: 2, ..connect("a") }).unwrap();
    let claim = old.got.claim;
    it.fill(&old, 0..3, Some(1000));
    it.fill(&old, 3..4, None);
    let entry = it.deliveries()[0].entry;
    let message = numbered("t", 9, false, None);
    let track = Track { claim, packet_id: 40_000, stage: Stage::AwaitsPuback, message: message.clone() };
    for command in [
        MqttCommand::Advance { claim, entry, stage: Stage::AwaitsPubcomp },
        MqttCommand::Advance { claim, entry, stage: Stage::AwaitsPubrec },
        MqttCommand::Track(Box::new(track.clone())),
        MqttCommand::Receive { claim, packet_id: 5, message, delay_ms: 0 },
    ] {
        assert_eq!(it.call(old.route, command), None);
    }
    assert_eq!(it.call(old.route, MqttCommand::Track(Box::new(track))), Some(MqttOutcome::Full));
    it.crash(0);
    it.run();
    it.wait(5000);
    it.restart();

    let new = it.connect(1, connect("a")).unwrap().got;
    assert_eq!((new.is_present, new.received, new.tracked), (true, vec![5], vec![40_000]));
    let describe =
        |it: &Delivery| (number_of(&it.message), packet_id(it.entry), it.redelivered, Stage::of(it.failures));
    let expected = [
        (9, 40_000, true, Stage::AwaitsPuback),
        (0, 1, true, Stage::AwaitsPubcomp),
        (1, 2, true, Stage::Queued),
        (3, 4, false, Stage::Queued),
    ];
    assert_eq!(it.deliveries().iter().map(describe).collect::<Vec<_>>(), expected);
}

#[test]
fn a_takeover_waits_for_the_old_connections_last_packets() {
    let mut it = Script::new(tiny);
    let old = it.connect(0, with_will(0, 60)).unwrap();
    it.fill(&old, 0..2, None);
    let sent = it.deliveries();
    assert_eq!(it.connect(1, connect("a")).unwrap_err(), MqttOutcome::Retry);
    assert!(it.was_cancelled(&old));
    it.settle(&old, &sent[..1], Settlement::Ack);
    it.disconnect(&old, false, None);
    assert!(it.connect(1, connect("a")).unwrap().got.is_present);
    assert_eq!((it.delivered_numbers(), it.routed_numbers()), (vec![1], vec![]));
}

#[test]
fn a_connection_that_does_not_close_is_fenced() {
    let mut it = Script::new(tiny);
    let old = it.connect(0, connect("a")).unwrap();
    it.fill(&old, 0..1, None);
    let sent = it.deliveries();
    assert!(it.connect(0, connect("a")).is_err());
    it.wait(500);
    it.connect(0, connect("a")).unwrap();
    it.settle(&old, &sent, Settlement::Requeue);
    assert_eq!(it.disconnect(&old, true, Some(0)), Some(MqttOutcome::Stale));
    assert_eq!(it.delivered_numbers(), [0]);
}

#[test]
fn another_user_can_neither_take_nor_end_a_session() {
    let mut it = Script::new(tiny);
    let owner = it.connect(0, Connect { expiry_s: 1, ..connect("a") }).unwrap();
    let other = Connect { user: "bob".into(), clean_start: true, ..connect("a") };
    assert_eq!(it.connect(1, other.clone()).unwrap_err(), MqttOutcome::OtherUser);
    it.restart();
    assert!(!it.was_cancelled(&owner));
    it.disconnect(&owner, false, None);
    assert_eq!(it.connect(1, other.clone()).unwrap_err(), MqttOutcome::OtherUser);
    it.wait(1001);
    assert!(!it.connect(1, other).unwrap().got.is_present);
}

#[test]
fn an_expired_session_leaves_nothing() {
    let mut it = Script::new(tiny);
    let client = it.connect(0, connect("a")).unwrap();
    it.table.subscribe(client.got.claim.session);
    it.disconnect(&client, false, Some(3));
    it.fill(&client, 0..20, None);
    it.wait(2000);
    it.restart();
    it.wait(1000);
    assert_eq!(it.table.sessions.len(), 1);
    it.wait(1);
    assert_eq!(it.table.sessions.len(), 0);
    // A SUBSCRIBE and a publish that were on their way.
    it.table.subscribe(client.got.claim.session);
    it.fill(&client, 0..1, None);
    it.wait(10_000);
    let store = &it.nodes[client.route.1].store;
    assert_eq!((it.table.sessions.len(), store.stats().queues, store.stats().live_bytes), (0, 0, 0));
    assert_eq!(store.mqtt_stats(), crate::MqttStats { expired_sessions: 1, ..Default::default() });
}

#[test]
fn a_will_is_due_after_its_delay_or_at_the_end_of_its_session() {
    for (delay_s, expiry_s) in [(2, 60), (60, 2)] {
        let mut it = Script::new(tiny);
        it.connect(0, with_will(delay_s, expiry_s)).unwrap();
        it.crash(0);
        it.run();
        it.wait(1000);
        it.restart();
        it.wait(1000);
        assert_eq!(it.routed, []);
        it.wait(1);
        assert_eq!(it.retained("#"), [7]);
        it.wait(100_000);
        assert_eq!(it.routed_numbers(), [7]);
    }
}

#[test]
fn resuming_cancels_a_delayed_will_and_a_clean_start_publishes_it() {
    for clean_start in [false, true] {
        let mut it = Script::new(tiny);
        let old = it.connect(0, with_will(5, 60)).unwrap();
        it.disconnect(&old, true, None);
        let new = (0..2).find_map(|_| it.connect(1, Connect { clean_start, ..connect("a") }).ok()).unwrap();
        assert_eq!(new.got.is_present, !clean_start);
        it.wait(100_000);
        assert_eq!(it.routed.len(), usize::from(clean_start));
    }
}

#[test]
fn a_client_waits_for_its_own_will_but_not_for_long() {
    let mut it = Script::new(tiny);
    let old = it.connect(0, with_will(0, 0)).unwrap();
    it.loses_transfers = true;
    it.disconnect(&old, true, None);
    assert_eq!(it.connect(0, connect("a")).unwrap_err(), MqttOutcome::Retry);
    assert!((0..8).all(|other| it.connect(0, connect(&other.to_string())).is_ok()));
    it.restart();
    assert_eq!(it.connect(0, connect("a")).unwrap_err(), MqttOutcome::Retry);
    it.wait(2000);
    assert!(it.connect(0, connect("a")).is_ok());
}

#[test]
fn a_packet_id_is_not_reused_while_it_is_in_flight() {
    let mut it = Script::new(Config::new);
    let client = it.connect(0, connect("a")).unwrap();
    it.fill(&client, 0..1, None);
    let stuck = it.deliveries();
    it.fill(&client, 1..u64::from(QUEUE_PACKET_IDS), None);
    while let sent @ [_, ..] = &it.deliveries()[..] {
        assert!(sent.iter().all(|it| (2..=QUEUE_PACKET_IDS).contains(&packet_id(it.entry))));
        it.settle(&client, sent, Settlement::Ack);
    }
    it.fill(&client, 0..1, None);
    assert_eq!(it.deliveries(), []);
    it.settle(&client, &stuck, Settlement::Ack);
    assert_eq!(packet_id(it.deliveries()[0].entry), 1);
}

#[test]
fn limits_drop_new_messages_and_refuse_new_sessions() {
    for (messages, bytes) in [(3, 1000), (1000, 24)] {
        let mut it = Script::new(tiny);
        let client = it.connect(0, connect("a")).unwrap();
        it.disconnect(&client, false, None);
        for node in &mut it.nodes {
            node.store.set_session_backlog(messages, bytes);
            node.store.set_mqtt_memory(0, usize::MAX);
        }
        it.fill(&client, 0..5, None);
        assert_eq!(it.connect(0, connect("b")).unwrap_err(), MqttOutcome::Full);
        it.connect(0, connect("a")).unwrap();
        assert_eq!(it.delivered_numbers(), [0, 1, 2]);
        assert_eq!(it.nodes[client.route.1].store.mqtt_stats().dropped, 2);
    }
}

#[test]
fn an_operator_lists_and_ends_sessions() {
    let mut it = Script::new(tiny);
    let client = it.connect(0, Connect { prefetch: 1, ..with_will(9, 60) }).unwrap();
    it.fill(&client, 0..3, None);
    let others =
        (0..20).filter(|id| it.connect(0, connect(&format!("b{id}"))).unwrap().route == client.route).count();
    let (mut all, mut next) = (Vec::new(), Some("".into()));
    while let Some(from) = next.take()
        && let Some(MqttOutcome::Sessions(page)) = it.call(client.route, MqttCommand::ListSessions { from })
    {
        all.extend(page.items);
        next = page.next;
    }
    assert_eq!((all.len(), all[0].node, all[0].queued, all[0].in_flight), (others + 1, Some(1), 2, 1));
    for expected in [None, Some(MqttOutcome::Stale)] {
        assert_eq!(it.call(client.route, MqttCommand::EndSession { client_id: "a".into() }), expected);
    }
    assert!(it.was_cancelled(&client));
    assert_eq!(it.routed_numbers(), [7]);
}

#[test]
fn a_transient_queue_lives_as_long_as_its_consumer() {
    let (mut it, queue) = (Single::new(Config::new(StoreId::Local(gateway_id(0)))), session_id(0, 1));
    it.fill(queue, 0..1);
    assert_eq!(it.call(attach(queue, 1, 1, 0)), None);
    it.declare(QueueSettings::default());
    it.fill(queue, 1..5);
    assert_eq!(it.settle_all(queue, Settlement::Ack), [(1, 1)]);
    assert_eq!(it.call(Command::Detach { queue, consumer: ConsumerId(1) }), None);
    it.fill(queue, 5..6);
    assert_eq!((it.node.store.stats().queues, it.node.store.stats().memory_bytes), (0, 0));
}

#[test]
fn idle_sessions_leave_the_memory_for_queue_state_to_messages() {
    let mut it = Single::new(Config { memory_bytes: 4096, ..Config::new(StoreId::Local(gateway_id(0))) });
    for number in 1..200 {
        let queue = session_id(0, number);
        assert_eq!(it.call(attach(queue, number, 1, 0)), None);
        it.fill(queue, 0..1);
        assert_eq!(it.settle_all(queue, Settlement::Ack), [(number, 0)]);
    }
    assert_eq!(it.node.store.stats().memory_bytes, 0);
}

#[test]
fn the_clients_of_a_lost_gateway_are_handled_in_slices() {
    let (mut it, clients) = (Script::new(Config::new), from_env("MQTT_CLIENTS", 10_000));
    for number in 0..clients {
        let connect =
            Connect { client_id: number.to_string().into(), consumer: ConsumerId(number), ..with_will(0, 0) };
        it.push((0, 0), number, MqttCommand::Connect(Box::new(connect)).into(), None);
    }
    it.run();
    let stats = it.nodes[0].store.mqtt_stats();
    assert!(stats.connected == clients && stats.memory_bytes < clients * 400, "{stats:?}");
    it.peak_bytes = 0;
    it.crash(0);
    it.run();
    assert_eq!((it.routed.len() as u64, it.nodes[0].store.mqtt_stats().sessions), (clients, 0));
    assert!(it.peak_bytes < 256 << 10, "one poll wrote {} bytes", it.peak_bytes);
}

#[test]
fn a_new_session_does_not_inherit_the_subscriptions_of_a_lost_one() {
    assert!(shows(Mutant::ReusesSessionIds, || {
        let mut it = Script::new(Config::new);
        let lost = it.connect(0, connect("a")).unwrap();
        let (home, session) = (lost.route.1, lost.got.claim.session);
        it.table.subscribe(session);
        it.wait(1000);
        it.go_back(home, 0);
        let new = it.connect(1, connect("a")).unwrap().got;
        it.wait(11_000);
        new.claim.session > session && it.table.sessions.is_empty()
    }));
}

#[test]
fn a_packet_id_whose_release_is_lost_can_be_used_again() {
    assert!(shows(Mutant::KeepsLostPacketIds, || {
        let mut it = Script::new(Config::new);
        let receive = |claim, number| {
            let message = numbered("t", number, false, None);
            MqttCommand::Receive { claim, packet_id: 5, message, delay_ms: 0 }
        };
        let old = it.connect(0, connect("a")).unwrap();
        let (home, claim) = (old.route.1, old.got.claim);
        it.call(old.route, receive(claim, 1));
        let end = it.nodes[home].end();
        it.call(old.route, MqttCommand::Release { claim, packet_id: 5 });
        it.go_back(home, end);
        let new = it.connect(1, connect("a")).unwrap();
        it.call(new.route, receive(new.got.claim, 2));
        it.routed_numbers() == [1, 2]
    }));
}
