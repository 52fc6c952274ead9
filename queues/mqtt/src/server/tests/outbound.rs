use super::*;

#[test]
pub(super) fn pubrel_waits_for_the_store() {
    let mut it = connected(Version::V5, &[]);
    // This one belongs to the previous connection.
    it.send(&Packet::PubRec(1.into()));
    it.deliver(SESSION, 0, message("a", 2, 0));
    (0..2).for_each(|_| it.send(&Packet::PubRec(1.into())));
    it.expect(&["PUBLISH a qos 2"]);
    assert!(matches!(it.answer(None), MqttCommand::Advance { stage: Stage::AwaitsPubcomp, .. }));
    it.expect(&["PUBREL 1"]);
    assert!(it.host.settled.is_empty() && it.host.commands.is_empty());
    it.send(&Packet::PubComp(1.into()));
    assert_eq!(it.host.settled, [(EntryId(0), Settlement::Ack)]);
}

#[test]
pub(super) fn retained_messages_precede_new_ones() {
    let mut it = connected(Version::V5, &[]);
    it.send(&subscribe(&["#"]));
    it.deliver(SESSION, 0, message("new", 1, 0));
    it.complete();
    it.answer(page(vec![message("denied", 0, 1), message("a", 0, 1)], None));
    it.expect(&[]);
    it.answer(page(vec![message("b", 2, 1)], None));
    it.expect(&["SUBACK [2]", "PUBLISH a qos 0"]);
    assert!(matches!(it.answer(None), MqttCommand::Track(_)));
    it.expect(&["PUBLISH b qos 2", "PUBLISH new qos 1"]);
    assert!(it.connection.accepts_live());
}

#[test]
fn retained_messages_are_read_as_the_client_takes_them() {
    let mut it = connected(Version::V5, &[]);
    it.send(&subscribe(&["#"]));
    it.complete();
    while !it.host.commands.is_empty() {
        it.answer(page(vec![message("a", 0, 60_000)], Some("more")));
        assert!(it.connection.unsent_bytes() < 1 << 20);
    }
    assert_eq!(summary(&decoded(&it.output(), Version::V5)[0]), "SUBACK [2]");
    while !it.output().is_empty() {}
    it.send(&unsubscribe("#"));
    it.complete();
    for _ in 0..2 {
        it.answer(page(vec![message("a", 0, 1)], Some("more")));
    }
    it.expect(&["UNSUBACK [0]"]);
    assert!(it.connection.retained.is_none());
}

#[test]
fn expiry_applies_until_qos_2_has_begun() {
    let mut it = connected(Version::V5, &[]);
    it.connection.pause_deliveries(true);
    for (entry, qos, redelivered, ttl_ms) in
        [(0, 2, false, 99), (1, 1, true, 99), (2, 2, true, 99), (3, 1, false, 999)]
    {
        let envelope = MqttEnvelope {
            topic: b"a",
            qos,
            ttl_ms: Some(ttl_ms),
            since_unix_ms: 1,
            ..MqttEnvelope::default()
        };
        let delivery = Delivery {
            entry: EntryId(entry),
            redelivered,
            failures: 0,
            message: Message::from_mqtt(&envelope, b""),
        };
        it.connection.deliver(&mut it.host, SESSION, delivery);
    }
    it.advance_to(200);
    it.connection.pause_deliveries(false);
    it.expect(&["PUBLISH a qos 2", "PUBLISH a qos 1"]);
    assert_eq!(it.host.settled, [0, 1].map(|entry| (EntryId(entry), Settlement::Ack)));
}

#[test]
fn shared_messages_return_unless_acknowledged() {
    let mut it = connected(Version::V5, &[Property::ReceiveMaximum(1)]);
    for (entry, topic) in (0..).zip(["unsubscribed", "sent", "waiting"]) {
        it.deliver(SHARED, entry, message(topic, 2, 0));
    }
    it.expect(&["PUBLISH sent qos 1"]);
    it.connection.disconnect(&mut it.host);
    it.deliver(SHARED, 3, message("late", 1, 0));
    let Some(Request::Close { unsettled, .. }) = it.host.request else { panic!("no close") };
    assert_eq!(unsettled, [1, 2].map(|entry| (SHARED, EntryId(entry))));
    assert_eq!(it.host.settled, [0, 3].map(|entry| (EntryId(entry), Settlement::Unseen)));
}

#[test]
fn packet_ids_skip_those_in_use() {
    let mut it = connected(Version::V311, &[]);
    it.deliver(SHARED, 0, message("held", 1, 0));
    let Packet::Publish(Publish { id: held, .. }) = decoded(&it.output(), Version::V311)[0] else {
        panic!("no message")
    };
    for _ in 0..70_000 {
        let id = it.connection.next_id();
        assert!(id != held && queue_types::mqtt::GATEWAY_PACKET_IDS.contains(&id));
    }
}

#[test]
fn large_payloads_are_not_copied_and_wait_for_the_socket() {
    let (mut it, large) = (connected(Version::V311, &[]), message("a", 1, 300_000));
    (0..2).for_each(|entry| it.deliver(SESSION, entry, large.clone()));
    let parts = it.connection.take_output(&mut it.host);
    assert_eq!((parts.len(), parts[1].as_ptr()), (2, large.parts().1.as_ptr()));
    assert_eq!(it.host.released_bytes, large.as_bytes().len());
    it.expect(&["PUBLISH a qos 1"]);
}

#[test]
fn each_filter_gets_its_own_reason() {
    for (version, expected) in [(Version::V5, "SUBACK [2, 87, 1]!"), (Version::V311, "SUBACK [2, 80, 1]")] {
        let mut it = connected(version, &[]);
        it.send(&subscribe(&["a", "denied", "$share/g/a"]));
        it.complete();
        it.answer(page(Vec::new(), None));
        it.expect(&[expected]);
    }
}
