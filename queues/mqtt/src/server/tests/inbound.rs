use super::*;

#[test]
pub(super) fn acknowledgements_follow_commits_in_order() {
    let mut it = connected(Version::V5, &[]);
    for packet in
        [publish("a", 1, 7), publish("a", 0, 0), publish("denied", 1, 8), publish("a", 1, 9), Packet::PingReq]
    {
        it.send(&packet);
    }
    it.confirm(3, true);
    it.expect(&["PINGRESP"]);
    it.confirm(1, true);
    it.expect(&["PUBACK 7 0", "PUBACK 8 87!", "PUBACK 9 0"]);
    assert_eq!((it.host.published.len(), it.connection.held_bytes()), (3, 0));
}

#[test]
fn an_invalid_packet_closes_after_the_messages_before_it_are_acknowledged() {
    let mut it = connected(Version::V5, &[]);
    for packet in [publish("a", 1, 7), publish("#", 0, 0), publish("b", 1, 8)] {
        it.send(&packet);
    }
    it.expect(&[]);
    it.confirm(1, true);
    it.expect(&["PUBACK 7 0", "DISCONNECT 81!"]);
    assert_eq!(it.host.published.len(), 1);
}

#[test]
fn unstored_message_is_never_acknowledged() {
    for (version, expected) in [(Version::V5, &["PUBACK 1 97!"][..]), (Version::V311, &[])] {
        let mut it = connected(version, &[]);
        it.send(&publish("a", 1, 1));
        it.confirm(1, false);
        it.expect(expected);
        assert_eq!(it.connection.has_ended(), expected.is_empty());

        let mut it = connected(version, &[]);
        it.send(&retain("a", 1));
        it.answer(Some(MqttOutcome::Full.into()));
        it.expect(expected);
        assert_eq!((it.host.published.len(), it.connection.held_bytes()), (0, 0));
    }
}

#[test]
pub(super) fn qos_2_steps_wait_for_the_store() {
    let mut it = connected(Version::V5, &[]);
    (0..3).for_each(|_| it.send(&publish("a", 2, 5)));
    (0..2).for_each(|_| it.send(&Packet::PubRel(5.into())));
    it.expect(&[]);
    it.answer(Some(MqttOutcome::Full.into()));
    it.expect(&["PUBREC 5 97!"]);
    assert!(matches!(it.answer(None), MqttCommand::Receive { packet_id: 5, .. }));
    it.expect(&["PUBREC 5 0", "PUBREC 5 0"]);
    assert!(matches!(it.answer(None), MqttCommand::Release { packet_id: 5, .. }));
    it.expect(&["PUBCOMP 5", "PUBCOMP 5"]);
    it.send(&publish("a", 2, 5));
    it.answer(Some(MqttOutcome::Stale.into()));
    it.expect(&["DISCONNECT 8e!"]);
}

#[test]
pub(super) fn accepted_messages_are_routed_in_order_before_the_close() {
    let mut it = connected(Version::V311, &[]);
    it.send(&retain("a", 0));
    it.send(&publish("b", 0, 0));
    it.feed(&[0xE0, 0]);
    it.host.is_blocked = true;
    it.answer(None);
    assert!(it.connection.has_ended() && it.host.request.is_none());
    it.host.is_blocked = false;
    it.feed(&[]);
    let topics: Vec<_> = it.host.published.iter().map(|(message, _)| message.parts().0.routing_key).collect();
    assert_eq!(topics, [b"a", b"b"]);
    assert!(matches!(it.host.request, Some(Request::Close { sends_will: false, .. })));
}

#[test]
fn a_close_need_not_wait_for_a_store_that_is_lost() {
    let mut it = connected(Version::V311, &[]);
    it.send(&retain("a", 0));
    it.connection.disconnect(&mut it.host);
    assert!(it.host.request.is_none());
    it.connection.discard_unrouted(&mut it.host);
    assert!(matches!(it.host.request, Some(Request::Close { sends_will: true, .. })));
}

#[test]
fn input_stops_when_stores_or_the_client_fall_behind() {
    for (packet, count) in [(publish("a", 1, 1), 5000), (retain("a", 0), 2000), (Packet::PingReq, 140_000)] {
        let mut it = connected(Version::V311, &[]);
        it.feed(&encoded(&packet, Version::V311).repeat(count));
        assert!(it.connection.is_open() && !it.connection.wants_input() && !it.input.is_empty());
        assert!(it.connection.held_bytes() + it.connection.unsent_bytes() < 1_200_000);
    }
}

fn blocked() -> Harness {
    let mut it = connected(Version::V311, &[]);
    (it.host.is_blocked, it.host.is_block_lasting) = (true, true);
    it
}

#[test]
fn pings_and_acknowledgements_pass_publishes_to_a_blocked_store() {
    let mut it = blocked();
    it.deliver(SESSION, 0, message("in", 1, 0));
    for packet in [publish("a", 1, 7), publish("b", 0, 0), Packet::PubAck(1.into()), Packet::PingReq] {
        it.send(&packet);
    }
    it.feed(&[0xE0, 0]);
    it.advance_to(100_000);
    it.expect(&["PUBLISH in qos 1", "PINGRESP"]);
    assert_eq!(it.host.settled, [(EntryId(0), Settlement::Ack)]);
    it.host.is_blocked = false;
    it.feed(&[]);
    let topics: Vec<_> = it.host.published.iter().map(|(message, _)| message.parts().0.routing_key).collect();
    assert_eq!(topics, [b"a", b"b"]);
    assert!(matches!(it.host.request, Some(Request::Close { sends_will: false, .. })));
}

#[test]
fn publishes_to_a_blocked_store_are_bounded_and_do_not_delay_the_will() {
    for packet in [publish("a", 0, 0), publish("a", 1, 1), retain("a", 1)] {
        let mut it = blocked();
        it.feed(&encoded(&packet, Version::V311).repeat(1000));
        assert!(!it.connection.wants_input() && it.connection.held_bytes() < 33 << 10);
        it.connection.disconnect(&mut it.host);
        it.expect(&[]);
        assert!(it.host.commands.is_empty());
        assert!(matches!(it.host.request, Some(Request::Close { sends_will: true, .. })));
    }
}
