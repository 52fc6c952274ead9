//! Retained and delayed messages.

use queue_types::mqtt::*;
use queue_types::*;

use super::cluster::{connect, numbered, store_for, tiny};
use super::script::{Script, topic_away_from};
use crate::Config;
use crate::tests::fixtures::publish;

fn sized(topic: &str, bytes: usize) -> Message {
    Message::from_mqtt(&MqttEnvelope { topic: topic.as_bytes(), ..Default::default() }, &vec![0; bytes])
}

fn read_all() -> MqttCommand {
    MqttCommand::ReadRetained { filter: "#".into(), from: "".into() }
}

#[test]
fn the_hash_is_stable_and_even() {
    assert_eq!(
        ["", "a", "sensor-17"].map(|name| store_of(name.as_bytes(), 64)),
        [59, 5, 2].map(StoreId::Shared)
    );
    for store in (0..8).map(StoreId::Shared) {
        let count = (0..4000).filter(|it| store_of(format!("sensor-{it}").as_bytes(), 8) == store).count();
        assert!((400..600).contains(&count), "{store:?} has {count}");
    }
}

#[test]
fn retained_messages_are_replaced_removed_and_expire() {
    let mut it = Script::new(tiny);
    for (number, topic) in (0..).zip(["a", "a/b", "a/c", "a/b/c", "$x/b", "b/b", "a/b"]) {
        it.retain(numbered(topic, number, true, [1, 3].contains(&number).then_some(2000)));
    }
    it.retain(sized("a/c", 0));
    it.wait(1999);
    it.restart();
    let ends = it.nodes.each_ref().map(|node| node.store.logged_state());
    assert_eq!(
        ["a/#", "+/b", "$x/#"].map(|filter| it.retained(filter)),
        [vec![0, 3, 6], vec![5, 6], vec![4]]
    );
    assert_eq!(it.nodes.each_ref().map(|node| node.store.logged_state()), ends, "reading writes nothing");
    let list = MqttCommand::ListRetained { filter: "a/b/c".into(), from: "a/b/".into() };
    let Some(MqttOutcome::Topics(page)) = it.call((0, store_for("a/b/c")), list) else { panic!("no page") };
    assert_eq!(
        page.items,
        [RetainedInfo { topic: "a/b/c".into(), qos: 2, payload_bytes: 8, expires_in_ms: Some(1) }]
    );
    it.wait(1);
    assert_eq!(it.nodes.iter().map(|node| node.store.mqtt_stats().retained).sum::<u64>(), 4);
    assert_eq!(it.retained("#"), [0, 5, 6]);
}

#[test]
fn large_answers_are_paged_and_old_values_free_their_space() {
    let mut it = Script::new(Config::new);
    for number in 0..200 {
        it.retain(sized(&(number % 40).to_string(), 10_000));
    }
    // The idle pipes close after a minute, and the mark follows a minute later.
    it.wait(120_000);
    assert!(it.nodes[0].log_bytes() + it.nodes[1].log_bytes() < 41 * 10_200);
    assert_eq!(it.retained("#").len(), 40);
}

#[test]
fn a_full_store_refuses_only_new_topics() {
    let mut it = Script::new(tiny);
    it.retain(sized("old", 8));
    it.nodes.iter_mut().for_each(|node| node.store.set_mqtt_memory(usize::MAX, 0));
    let outcomes =
        [("new", 8), ("new", 0), ("old", 9), ("old", 0)].map(|(topic, bytes)| it.retain(sized(topic, bytes)));
    assert_eq!(outcomes, [Some(MqttOutcome::Full), None, None, None]);
}

#[test]
fn a_full_disk_allows_removals_and_small_wills() {
    let mut it = Script::new(tiny);
    it.retain(sized("t", 8));
    it.nodes.iter_mut().for_each(|node| node.store.set_blocked(Some(BlockReason::Disk)));
    it.run();
    it.retain(sized("t", 0));
    assert_eq!(it.retained("#").len(), 0);
    let with_will = |bytes| Connect { will: Some((sized("t", bytes), 0)), ..connect("a") };
    assert_eq!(it.connect(0, with_will(5000)).unwrap_err(), MqttOutcome::Full);
    assert!(it.connect(0, with_will(100)).is_ok());
}

#[test]
fn a_lost_page_is_asked_for_again() {
    let (mut it, store) = (Script::new(Config::new), store_for("t"));
    it.retain(sized("t", 8));
    it.push((0, store), 0, read_all().into(), Some(()));
    it.exchange(0, store, 0);
    it.poll(store);
    it.break_link(0, store);
    it.run();
    assert_eq!(
        it.answer(),
        Some(MqttOutcome::Retained(Box::new(Page { items: vec![], next: Some("".into()) })))
    );
}

#[test]
fn an_unreadable_message_is_skipped_and_kept() {
    let mut it = Script::new(tiny);
    it.retain(sized("t", 8));
    it.fails_reads = true;
    it.push((0, store_for("t")), 0, read_all().into(), Some(()));
    it.run();
    it.wait(5000);
    assert_eq!(it.answer(), Some(MqttOutcome::Retained(Box::new(Page { items: vec![], next: None }))));
    it.fails_reads = false;
    it.wait(31_000);
    it.run();
    assert_eq!(it.retained("t"), [0]);
}

#[test]
fn a_delayed_message_is_retained_by_its_topics_store_when_due() {
    let (mut it, topic) = (Script::new(tiny), topic_away_from("a"));
    let client = it.connect(0, connect("a")).unwrap();
    it.push(client.route, 0, publish(DELAYED, numbered(&topic, 1, true, None), 3000), None);
    it.disconnect(&client, false, Some(0));
    it.wait(3000);
    it.restart();
    assert_eq!((it.retained("#"), it.routed_numbers()), (vec![], vec![]));
    it.wait(1);
    assert_eq!((it.retained("#"), it.routed_numbers()), (vec![1], vec![1]));
    assert_eq!(it.nodes[store_for(&topic)].store.mqtt_stats().retained, 1);
}
