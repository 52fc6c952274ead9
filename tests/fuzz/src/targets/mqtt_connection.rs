//! An MQTT connection, also over WebSocket, with damaged input and a broker that answers at any time. Its output is
//! always valid, its input never stays stalled, and it always releases its session.

use mqtt::Packet;
use mqtt::testing::{Harness, SESSION, SHARED, UPGRADE, decoded, denied, frame};
use queue_types::mqtt::{MqttCommand, MqttOutcome, Page};
use queue_types::{Delivery, EntryId, Message, MqttEnvelope};

use super::mqtt_packets::{TOPICS, VERSIONS, connect, packet};
use crate::Mutator;

pub(crate) fn case(mutator: &mut Mutator) {
    let (input, mut it, mut output) = (input(mutator), Harness::default(), Vec::new());
    let (mut entry, mut now_ms) = (0, 0);
    for chunk in input.chunks(1 + mutator.below(60)) {
        it.feed(chunk);
        match mutator.below(12) {
            0 => it.host.is_blocked = mutator.below(3) == 0,
            1 => output.extend(it.output()),
            2 | 3 if it.connection.is_open() => {
                let failures = *mutator.pick(&[0, 0, 0, 1, 2, 3]);
                let delivery = Delivery {
                    entry: EntryId(entry),
                    redelivered: failures > 0,
                    failures,
                    message: message(mutator),
                };
                it.connection.deliver(&mut it.host, *mutator.pick(&[SESSION, SHARED]), delivery);
                entry += 1;
            }
            4 if it.connection.accepts_live() => {
                it.connection.deliver_live(&mut it.host, &message(mutator), true, &[1, 300])
            }
            5 => {
                now_ms += mutator.next() % 2000;
                it.advance_to(now_ms);
            }
            _ => respond(mutator, &mut it),
        }
    }
    it.host.is_blocked = false;
    respond_to_all(mutator, &mut it);
    assert!(!it.connection.has_backlog(), "the input waits for nothing");
    it.connection.disconnect(&mut it.host);
    respond_to_all(mutator, &mut it);
    output.extend(it.output());
    assert!(it.connection.is_finished() && it.connection.unsent_bytes() == 0);
    if !it.connection.is_websocket() {
        let packets = decoded(&output, it.connection.version());
        for (index, packet) in packets.iter().enumerate() {
            assert_eq!(matches!(packet, Packet::ConnAck { .. }), index == 0);
            assert!(!matches!(packet, Packet::Disconnect { .. }) || index == packets.len() - 1);
        }
    }
}

fn input(mutator: &mut Mutator) -> Vec<u8> {
    let version = *mutator.pick(&VERSIONS);
    let mut bytes = connect(mutator, version);
    for _ in 0..mutator.below(30) {
        bytes.extend(packet(mutator, version));
    }
    if mutator.below(4) == 0 {
        let frames =
            bytes.chunks(20 + mutator.below(200)).flat_map(|chunk| [frame(0x82, chunk), frame(0x89, b"?")]);
        bytes = UPGRADE.bytes().chain(frames.flatten()).collect();
    }
    if mutator.below(2) == 0 {
        mutator.mutate(&mut bytes);
    }
    bytes
}

fn message(mutator: &mut Mutator) -> Message {
    let (topic, qos) = (mutator.pick(&TOPICS).as_bytes(), *mutator.pick(&[0, 1, 2]));
    let envelope =
        MqttEnvelope { topic, qos, ttl_ms: *mutator.pick(&[None, Some(500)]), ..MqttEnvelope::default() };
    Message::from_mqtt(&envelope, &vec![1; *mutator.pick(&[1, 1, 200, 5000])])
}

fn respond_to_all(mutator: &mut Mutator, it: &mut Harness) {
    it.feed(&[]);
    while it.host.request.is_some() || !it.host.commands.is_empty() || !it.host.published.is_empty() {
        respond(mutator, it);
    }
}

fn respond(mutator: &mut Mutator, it: &mut Harness) {
    let fails = mutator.below(30) == 0;
    match (mutator.below(3), it.host.commands.front()) {
        (0, _) if !it.host.published.is_empty() => {
            if let (_, Some(number)) = it.host.published.swap_remove(mutator.below(it.host.published.len())) {
                it.connection.confirm(number..=number, !fails);
                it.feed(&[]);
            }
        }
        (1, Some((MqttCommand::ReadRetained { .. }, _))) => {
            let page =
                Page { items: vec![message(mutator); mutator.below(3)], next: fails.then(|| "b".into()) };
            it.answer(Some(MqttOutcome::Retained(page.into()).into()));
        }
        (1, Some(_)) => _ = it.answer(fails.then(|| MqttOutcome::Full.into())),
        _ if fails && it.host.request.is_some() => it.complete_with(Err(denied())),
        _ => it.complete(),
    }
}
