//! What a real broker cannot be made to do on demand: late answers, refusals, and exact times.

mod inbound;
mod lifecycle;
mod outbound;

use queue_types::mqtt::{Page, Stage};
use queue_types::{Delivery, EntryId, Message, MqttEnvelope, Settlement};

use super::*;
use crate::mutant::{Mutant, plant};
use crate::testing::*;
use crate::{Connect, Options, Packet, Properties, Property, Publish};

/// A persistent session with a Keep Alive of 10 s, before the CONNACK.
fn connecting(version: Version, properties: &[Property<'_>]) -> Harness {
    let (mut it, list) = (Harness::default(), Property::list(properties));
    let connect = Connect {
        version,
        client_id: "c",
        keep_alive_s: 10,
        properties: Properties(&list),
        ..Connect::default()
    };
    it.send(&Packet::Connect(connect.into()));
    it
}

fn connected(version: Version, properties: &[Property<'_>]) -> Harness {
    let mut it = connecting(version, properties);
    it.complete();
    it.expect(&["CONNACK 0"]);
    it
}

fn publish(topic: &str, qos: u8, id: u16) -> Packet<'_> {
    Packet::Publish(Publish { topic, qos, id, ..Publish::default() })
}

fn retain(topic: &str, qos: u8) -> Packet<'_> {
    Packet::Publish(Publish { topic, qos, id: 1, retain: true, payload: &[0; 1000], ..Publish::default() })
}

fn subscribe<'a>(filters: &[&'a str]) -> Packet<'a> {
    let filters = filters.iter().map(|&filter| (filter, Options { qos: 2, ..Options::default() })).collect();
    Packet::Subscribe { id: 1, properties: Properties::NONE, filters }
}

fn unsubscribe(filter: &str) -> Packet<'_> {
    Packet::Unsubscribe { id: 1, properties: Properties::NONE, filters: vec![filter] }
}

fn message(topic: &str, qos: u8, bytes: usize) -> Message {
    Message::from_mqtt(
        &MqttEnvelope { topic: topic.as_bytes(), qos, ..MqttEnvelope::default() },
        &vec![0; bytes],
    )
}

fn page(items: Vec<Message>, next: Option<&str>) -> Option<Outcome> {
    Some(MqttOutcome::Retained(Box::new(Page { items, next: next.map(Into::into) })).into())
}

/// A packet in a few words, with reason codes in hexadecimal. `!` stands for a Reason String.
fn summary(packet: &Packet<'_>) -> String {
    let (text, properties) = match *packet {
        Packet::ConnAck { reason, properties, .. } => (format!("CONNACK {:x}", reason.0), properties),
        Packet::Publish(it) => (format!("PUBLISH {} qos {}", it.topic, it.qos), it.properties),
        Packet::PubAck(ack) => (format!("PUBACK {} {:x}", ack.id, ack.reason.0), ack.properties),
        Packet::PubRec(ack) => (format!("PUBREC {} {:x}", ack.id, ack.reason.0), ack.properties),
        Packet::PubRel(ack) => (format!("PUBREL {}", ack.id), ack.properties),
        Packet::PubComp(ack) => (format!("PUBCOMP {}", ack.id), ack.properties),
        Packet::SubAck { reasons, properties, .. } => (format!("SUBACK {reasons:x?}"), properties),
        Packet::UnsubAck { reasons, properties, .. } => (format!("UNSUBACK {reasons:x?}"), properties),
        Packet::Disconnect { reason, properties } => (format!("DISCONNECT {:x}", reason.0), properties),
        _ => (format!("{packet:?}").to_uppercase(), Properties::NONE),
    };
    text + if properties.iter().any(|it| matches!(it, Property::ReasonString(_))) { "!" } else { "" }
}

impl Harness {
    #[track_caller]
    fn expect(&mut self, expected: &[&str]) {
        let found: Vec<_> = decoded(&self.output(), self.connection.version()).iter().map(summary).collect();
        assert_eq!(found, expected);
    }

    fn confirm(&mut self, number: u64, is_stored: bool) {
        self.connection.confirm(number..=number, is_stored);
        self.feed(&[]);
    }

    fn deliver(&mut self, origin: Origin, entry: u64, message: Message) {
        let delivery = Delivery { entry: EntryId(entry), redelivered: false, failures: 0, message };
        self.connection.deliver(&mut self.host, origin, delivery);
    }
}

#[test]
fn planted_bugs_are_caught() {
    let catchers: [(Mutant, fn()); 6] = [
        (Mutant::PubackBeforeCommit, inbound::acknowledgements_follow_commits_in_order),
        (Mutant::PubrecBeforeCommit, inbound::qos_2_steps_wait_for_the_store),
        (Mutant::RoutesRepeatedPublish, inbound::qos_2_steps_wait_for_the_store),
        (Mutant::OvertakesRetain, inbound::accepted_messages_are_routed_in_order_before_the_close),
        (Mutant::PubrelBeforeCommit, outbound::pubrel_waits_for_the_store),
        (Mutant::LiveBeforeRetained, outbound::retained_messages_precede_new_ones),
    ];
    for (mutant, test) in catchers {
        plant(Some(mutant));
        let is_caught = std::panic::catch_unwind(test).is_err();
        plant(None);
        assert!(is_caught, "{mutant:?}");
    }
}
