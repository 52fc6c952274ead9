use super::*;

#[test]
fn idle_connection_is_small() {
    assert!(size_of::<Connection>() <= 288, "{} bytes", size_of::<Connection>());
    let mut it = connecting(Version::V5, &[]);
    it.deliver(SESSION, 0, message("a", 1, 0));
    it.complete();
    it.send(&publish("a", 1, 1));
    it.expect(&["CONNACK 0", "PUBLISH a qos 1"]);
    it.send(&Packet::PubAck(1.into()));
    it.confirm(1, true);
    it.expect(&["PUBACK 1 0"]);
    let Connection { aliases, receipts, waiting, in_flight, .. } = it.connection;
    assert!(aliases.is_free() && receipts.is_free() && waiting.is_free() && in_flight.is_free());
}

#[test]
fn refused_login_ignores_later_packets() {
    for (version, expected) in [(Version::V5, "CONNACK 87!"), (Version::V311, "CONNACK 5")] {
        let mut it = connecting(version, &[]);
        it.send(&publish("a", 0, 0));
        it.complete_with(Err(denied()));
        it.expect(&[expected]);
        assert!(it.connection.is_finished() && it.host.published.is_empty());
    }
}

#[test]
fn session_claimed_after_the_socket_ended_is_released() {
    let mut it = connecting(Version::V5, &[]);
    it.connection.disconnect(&mut it.host);
    it.complete();
    assert!(matches!(it.host.request, Some(Request::Close { .. })) && !it.connection.is_finished());
    it.complete();
    it.expect(&[]);
    assert!(it.connection.is_finished());
}

#[test]
fn connack_reports_a_lowered_expiry_and_precedes_deliveries() {
    let mut it = connecting(Version::V5, &[Property::SessionExpiry(u32::MAX)]);
    it.deliver(SESSION, 0, message("a", 1, 0));
    it.complete();
    let output = it.output();
    let [Packet::ConnAck { properties, .. }, Packet::Publish(_)] = decoded(&output, Version::V5)[..] else {
        panic!("{output:?}")
    };
    assert!(properties.iter().any(|property| property == Property::SessionExpiry(604_800)));
}

#[test]
fn keep_alive_counts_only_time_spent_reading() {
    let mut it = connected(Version::V5, &[]);
    it.host.is_blocked = true;
    it.send(&publish("a", 0, 0));
    it.advance_to(100_000);
    it.host.is_blocked = false;
    it.feed(&[0x30]);
    it.advance_to(114_999);
    it.feed(&[]);
    it.expect(&[]);
    assert!(!it.connection.is_overdue());
    it.connection.set_time(115_000, 0);
    assert!(it.connection.is_overdue() && it.connection.is_open());
    it.advance_to(115_000);
    it.expect(&["DISCONNECT 8d!"]);
    assert!(matches!(it.host.request, Some(Request::Close { sends_will: true, .. })));
}

#[test]
fn handshake_and_close_time_out() {
    let mut it = Harness::default();
    it.advance_to(9999);
    it.feed(&[0x10, 100, 0]);
    it.advance_to(10_000);
    assert!(it.connection.is_finished());

    let mut it = connected(Version::V5, &[]);
    it.send(&retain("a", 0));
    it.connection.disconnect(&mut it.host);
    it.advance_to(10_000);
    it.complete();
    assert!(it.connection.is_finished());
}

#[test]
fn reason_strings_are_left_out_of_small_packets() {
    let small = [Property::MaximumPacketSize(20)];
    let mut it = connected(Version::V5, &small);
    for packet in [
        publish("denied", 1, 1),
        publish("denied", 2, 2),
        subscribe(&["denied"]),
        unsubscribe("denied"),
        Packet::PingResp,
    ] {
        it.send(&packet);
        it.complete();
    }
    it.expect(&["PUBACK 1 87", "PUBREC 2 87", "SUBACK [87]", "UNSUBACK [87]", "DISCONNECT 82"]);
    let mut it = connecting(Version::V5, &small);
    it.complete_with(Err(denied()));
    it.expect(&["CONNACK 87"]);
}

#[test]
fn bridge_does_not_get_its_own_messages() {
    let mut it = Harness::default();
    it.feed(b"\x10\x0f\0\x06MQIsdp\x83\x02\0\0\0\x01b");
    it.complete();
    it.send(&subscribe(&["#"]));
    let Some(Request::Subscribe { filters, .. }) = it.host.request else { panic!("no request") };
    assert!(filters[0].1.no_local && filters[0].1.retain_as_published);
}

#[test]
fn bridge_may_publish_its_state() {
    let (mut it, topic) = (Harness::default(), "$SYS/broker/connection/edge.cloud/state");
    let will = Some(crate::Will { topic, qos: 1, retain: true, payload: b"0", ..crate::Will::default() });
    it.send(&Packet::Connect(Connect { client_id: "edge.cloud", will, ..Connect::default() }.into()));
    it.complete();
    it.send(&publish(topic, 1, 1));
    it.confirm(1, true);
    it.send(&publish("$SYS/broker/connection/edge.cloud/other", 1, 2));
    it.expect(&["CONNACK 0", "PUBACK 1 0"]);
    assert!(it.connection.has_ended());
}
