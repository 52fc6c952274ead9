//! A failure deletes no durable queue, removals count what they remove, and every needed record has an owner.

use queue_types::mqtt::{DELAYED, MqttCommand};
use queue_types::*;

use super::fixtures::*;
use super::single::{Single, config};
use crate::HoldingOwner;
use crate::pipe::Pipe;

/// Let the gateway's broker die, as the store notices by fencing or by silence, and connect a new gateway.
fn lose_gateway(it: &mut Single, is_fenced: bool) {
    it.is_silent = true;
    if is_fenced {
        it.node.store.fence(&|_| true);
        it.run();
    } else {
        it.wait(config().silence_ms + 5000);
    }
    assert_eq!(it.node.store.stats().pipes, 0);
    (it.pipe, it.is_silent) = (Pipe::new(2, 1 << 20), false);
    it.pipe.connected();
}

#[test]
fn a_durable_auto_delete_queue_outlives_the_broker_of_its_consumer() {
    for (is_fenced, leader_dies_too) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut it = Single::cold();
        let [durable, transient] =
            [(); 2].map(|()| it.declare(QueueSettings { auto_delete: true, ..plain() }));
        it.topology.durable.push(durable);
        it.send([attach(durable, 1, 1, 0), attach(transient, 2, 1, 0)]);
        it.fill(durable, 0..3);
        if leader_dies_too {
            it.node.fail_over(it.now);
        }
        lose_gateway(&mut it, is_fenced);
        it.fail_over();
        assert_eq!((it.peek(durable), it.topology.queue(transient)), (vec![0, 1, 2], None));

        it.call(attach(durable, 3, 1, 0));
        let detach = Command::Detach { queue: durable, consumer: ConsumerId(3) };
        assert_eq!(it.call(detach), Some(Outcome::Closed), "a consumer that leaves still deletes it");
    }
}

#[test]
fn downtime_does_not_count_toward_the_expiry_of_a_queue() {
    let mut it = Single::cold();
    let [consumed, idle] = [(); 2].map(|()| it.declare(QueueSettings { expires_ms: Some(1000), ..plain() }));
    it.send([attach(consumed, 1, 1, 0), publish(idle, message(0, None, None), 0)]);
    it.skip(60_000);
    it.node.fail_over(it.now);
    lose_gateway(&mut it, true);
    for (ms, exists) in [(1000, true), (1, false)] {
        it.wait(ms);
        assert_eq!([consumed, idle].map(|queue| it.topology.queue(queue).is_some()), [exists; 2]);
    }
}

/// A queue with two ready messages, a delayed one, and two dead letters whose exchange is missing.
fn with_waiting_dead_letters(it: &mut Single, at_least_once: bool) -> QueueId {
    let dead_letter = with_dead_letters().dead_letter.map(|to| DeadLetter { at_least_once, ..to });
    let queue = it.declare(QueueSettings { dead_letter, max_length: Some(2), ..plain() });
    it.fill(queue, 0..4);
    it.send([publish(queue, message(4, None, None), 1 << 30)]);
    queue
}

#[test]
fn purge_and_delete_count_the_dead_letters_that_they_drop() {
    let delete = |queue, if_empty| Command::Delete { queue, if_unused: false, if_empty };
    let mut it = Single::cold();
    let [purged, deleted] = [(); 2].map(|()| with_waiting_dead_letters(&mut it, false));
    assert_eq!(it.call(Command::Purge { queue: purged }), Some(Outcome::Removed(5)));
    assert_eq!(it.call(delete(deleted, false)), Some(Outcome::Removed(5)));

    for (at_least_once, outcome) in [(true, Outcome::NotEmpty), (false, Outcome::Removed(1))] {
        let dead_letter = with_dead_letters().dead_letter.map(|to| DeadLetter { at_least_once, ..to });
        let queue = it.declare(QueueSettings { dead_letter, message_ttl_ms: Some(0), ..plain() });
        it.fill(queue, 0..1);
        assert_eq!(it.call(delete(queue, true)), Some(outcome));
    }
}

/// The owners and their numbers of messages. Together they must have exactly the bytes that a mark keeps.
fn owners(it: &mut Single) -> Vec<(HoldingOwner, u64)> {
    it.wait(3 * config().rest_ms);
    let (mut holdings, mut next) = (Vec::new(), Some(QueueId(0)));
    while let Some(from) = next {
        next = it.node.store.holdings(from, 1, &it.topology, &mut holdings);
    }
    assert_eq!(holdings.iter().map(|it| it.bytes).sum::<u64>(), it.node.store.stats().live_bytes);
    holdings.into_iter().map(|it| (it.owner, it.messages)).collect()
}

#[test]
fn every_needed_record_has_an_owner() {
    let mut it = Single::new(config());
    let queue = with_waiting_dead_letters(&mut it, false);
    let to_topic = DeadLetter { exchange: "out".into(), routing_key: None, at_least_once: false };
    let source = it.declare(QueueSettings { dead_letter: Some(to_topic), max_length: Some(0), ..plain() });
    it.topology.bind("out", &[], Some("letters"));
    it.fill(source, 0..20);
    it.get(queue);
    let mqtt = Message::from_mqtt(&MqttEnvelope { topic: b"a", ..MqttEnvelope::default() }, &[1; 500]);
    it.send([MqttCommand::Retain(mqtt.clone()).into()]);
    it.send([(); 3].map(|()| publish(DELAYED, mqtt.clone(), 1 << 30)));

    let info = it.topology.queue(queue).unwrap();
    let mut expected = vec![
        (HoldingOwner::DeadLetters(info.clone()), 2),
        (HoldingOwner::Queue(info), 3),
        (HoldingOwner::DelayedMqtt, 3),
        (HoldingOwner::Retained, 1),
        (HoldingOwner::ToTopic("letters".into()), 20),
    ];
    assert_eq!((owners(&mut it), it.node.store.delayed_mqtt().0), (expected.clone(), 3));
    assert_eq!(it.call(Command::Purge { queue: DELAYED }), Some(Outcome::Removed(3)));
    expected.remove(2);
    assert_eq!((owners(&mut it), it.node.store.delayed_mqtt()), (expected, (0, 0)));
}
