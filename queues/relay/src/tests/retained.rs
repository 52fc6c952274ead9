//! A bridge's copy of the retained messages.

use mqtt::{Packet, Properties, Property, Publish, Reason};
use serde_json::json;

use super::Rig;
use super::bridges::{LOCAL, REMOTE, new, running};
use crate::{End, Kind};

const SURVEY: End = 2;

impl Rig {
    /// Send a retained message, written as `TOPIC=PAYLOAD`. With a `*` at its end, it has passed the bridge.
    fn value(&mut self, end: End, qos: u8, text: &str) {
        let hop = format!("{:015x}", queue_types::publisher_id("/name") >> 4);
        let hops = if text.ends_with('*') {
            Property::list(&[Property::User(("millrace-via", &hop))])
        } else {
            Vec::new()
        };
        let (topic, payload) = text.trim_end_matches('*').split_once('=').unwrap();
        let (properties, payload) = (Properties(&hops), payload.as_bytes());
        self.packet(
            end,
            &Packet::Publish(Publish { dup: false, qos, retain: true, topic, id: 1, properties, payload }),
        );
    }

    /// Send retained messages, and return the topics that the bridge forwards.
    fn forwarded(&mut self, end: End, values: &[&str]) -> String {
        self.sent_to(1 - end);
        values.iter().for_each(|it| self.value(end, 0, it));
        self.sent_to(1 - end)
    }

    fn grant(&mut self, end: End, number: u16) {
        self.packet(
            end,
            &Packet::SubAck { id: 60_000 + number, properties: Properties::NONE, reasons: &[1] },
        );
    }

    fn interrupt(&mut self, end: End) {
        self.relay.lose(end, "closed".to_owned());
        self.wait(1_000);
    }

    fn survey(&mut self, values: &[&str]) {
        self.survey_at(1, values);
    }

    fn survey_at(&mut self, qos: u8, values: &[impl AsRef<str>]) {
        self.wait(1_000);
        self.resume(SURVEY);
        values.iter().for_each(|it| self.value(SURVEY, qos, it.as_ref()));
        self.grant(SURVEY, 2);
        self.grant(SURVEY, 3);
        assert!(self.sent_to(SURVEY).ends_with('.'));
        self.relay.lose(SURVEY, "closed".to_owned());
    }

    /// Finish the copy between two brokers that retain nothing.
    pub(super) fn copy_nothing(&mut self) {
        self.survey(&[]);
        for end in [REMOTE, LOCAL] {
            assert_eq!(self.sent_to(end), "?");
            self.grant(end, 2);
            self.grant(end, 3);
            self.wait(1_000);
        }
    }
}

/// A bridge that is back from an outage, and has read these local values.
fn reconnected(session_present: bool, values: &[&str]) -> Rig {
    let mut rig = running();
    rig.relay.lose(REMOTE, "closed".to_owned());
    rig.wait(100);
    rig.packet(
        REMOTE,
        &Packet::ConnAck { session_present, reason: Reason::SUCCESS, properties: Properties::NONE },
    );
    rig.grant(REMOTE, 1);
    rig.survey(values);
    rig.grant(REMOTE, 2);
    rig.grant(REMOTE, 3);
    rig
}

#[test]
fn after_an_outage_only_the_differences_are_forwarded() {
    let mut rig = reconnected(true, &["a=1*", "b=1*", "c=1", "d=1", "e=2", "f=1"]);
    assert_eq!(rig.forwarded(REMOTE, &["a=1", "b=2", "c=2", "d=1*", "e=1*", "g=1"]), "bcg");
    rig.wait(1_000);
    assert_eq!(rig.forwarded(LOCAL, &["d=1", "e=2", "f=1"]), "ef");
}

#[test]
fn a_live_message_with_the_same_value_is_forwarded() {
    let mut rig = reconnected(true, &["a=1*", "b=1", "c=1"]);
    assert_eq!(rig.forwarded(REMOTE, &["a=1", "a=1", "b=1*", "c=1*", "c=1"]), "ac");
    rig.wait(1_000);
    assert_eq!(rig.forwarded(LOCAL, &["a=1", "b=1", "b=1"]), "ab");
}

#[test]
fn the_copy_does_not_undo_a_local_change() {
    let mut rig = reconnected(true, &["a=1*"]);
    assert_eq!([rig.forwarded(LOCAL, &["a=2", "b=2"]), rig.forwarded(REMOTE, &["a=1", "b=1"])], ["ab", ""]);
}

#[test]
fn a_missing_value_returns_to_its_broker_only_if_the_session_is_lost_too() {
    for (session_present, returned) in [(true, ""), (false, "b")] {
        let mut rig = reconnected(session_present, &["a=1*", "b=1*"]);
        rig.forwarded(REMOTE, &["a=1"]);
        rig.wait(1_000);
        assert_eq!(rig.forwarded(LOCAL, &["a=1*", "b=1*", "b=1*"]), returned);
    }
}

#[test]
fn many_known_values_are_never_requested_with_the_small_window() {
    let values = Vec::from_iter((0..1_000).map(|it| format!("t{it}=1*")));
    let mut rig = reconnected(true, &Vec::from_iter(values.iter().map(String::as_str)));
    assert_eq!(rig.sent_to(REMOTE), ".");
    rig.packet(LOCAL, &Packet::Publish(Publish { topic: "live", ..Publish::default() }));
    assert_eq!(rig.relay.status().counts.dropped, 0);
}

#[test]
fn before_mqtt_5_retained_messages_are_fetched_after_the_backlog() {
    let mut rig = Rig::new(
        Kind::Bridge,
        &json!({"remote": "mqtt://hub", "in": "#", "out": "#", "protocol": "3.1.1-bridge"}),
    );
    rig.accept(LOCAL);
    rig.publish(LOCAL, 1, "a", 1);
    rig.relay.take_output(REMOTE);
    rig.feed(REMOTE, &[0x20, 2, 1, 0]);
    rig.wait(2_000);
    assert_eq!(rig.relay.take_output(REMOTE).concat(), b"\x32\x06\0\x01a\0\x01\0");
    rig.answer(REMOTE, 1, Reason::SUCCESS);
    rig.survey(&[]);
    assert_eq!(rig.relay.take_output(REMOTE).concat()[0], 0x82);
}

/// A bridge whose sessions lack the marker, and that has asked for the remote retained messages.
fn copying() -> Rig {
    let mut rig = new();
    rig.resume(LOCAL);
    rig.answer_marker(Reason::NO_SUBSCRIPTION_EXISTED);
    rig.resume(REMOTE);
    rig.survey(&[]);
    assert_eq!([rig.sent_to(LOCAL), rig.sent_to(REMOTE)], ["", "?"]);
    rig
}

#[test]
fn local_retained_messages_are_read_after_the_remote_ones_are_stored() {
    let mut rig = copying();
    rig.retain(REMOTE, 1);
    rig.wait(2_000);
    assert_eq!(rig.sent_to(LOCAL), "t1");
    rig.answer(LOCAL, 1, Reason::SUCCESS);
    assert_eq!((&*rig.sent_to(LOCAL), rig.relay.status().counts.pending), ("?", 1));
    rig.retain(LOCAL, 2);
    rig.answer(REMOTE, 1, Reason::SUCCESS);
    rig.wait(1_000);
    assert!(String::from_utf8_lossy(&rig.relay.take_output(LOCAL).concat()).contains("$millrace/copied/"));
    assert_eq!(rig.relay.status().counts.pending, 0);
}

#[test]
fn an_interrupted_copy_starts_again() {
    let mut rig = copying();
    rig.relay.lose(REMOTE, "closed".to_owned());
    rig.wait(2_000);
    rig.resume(REMOTE);
    rig.survey(&[]);
    assert_eq!([rig.sent_to(LOCAL), rig.sent_to(REMOTE)], ["", "?"]);
}

#[test]
fn a_copy_that_fills_the_window_is_repeated_and_nothing_overtakes_omitted_messages() {
    let mut rig = copying();
    let copy = |rig: &mut Rig, ids: std::ops::RangeInclusive<u16>| {
        for id in ids {
            rig.retain(REMOTE, id);
            rig.answer(LOCAL, id, Reason::SUCCESS);
        }
        [LOCAL, REMOTE].map(|end| rig.sent_to(end))
    };
    copy(&mut rig, 1..=1_000);
    rig.wait(1_000);
    assert_eq!(rig.sent_to(REMOTE), ".");
    rig.relay.lose(REMOTE, "closed".to_owned());
    rig.wait(0);
    let receive_max = Property::list(&[Property::ReceiveMaximum(60_000)]);
    assert!(rig.relay.take_output(REMOTE).concat().windows(3).any(|it| it == receive_max));
    rig.resume(REMOTE);
    assert_eq!(rig.sent_to(REMOTE), "?");
    copy(&mut rig, 1_001..=1_200);
    assert_eq!(copy(&mut rig, 5_000..=5_000), ["", "."]);
}

#[test]
fn the_second_round_forwards_only_what_the_first_has_not() {
    let mut rig = copying();
    for id in 1..=1_000 {
        rig.retain(REMOTE, id);
        rig.answer(LOCAL, id, Reason::SUCCESS);
    }
    rig.wait(1_000);
    rig.relay.lose(REMOTE, "closed".to_owned());
    rig.wait(0);
    rig.resume(REMOTE);
    rig.sent_to(LOCAL);
    let cases =
        [("t1", "x", ""), ("t1", "x", "t1"), ("t2", "new", "t2"), ("t2", "x", "t2"), ("cut", "x", "cut")];
    for (id, (topic, payload, forwarded)) in (1..).zip(cases) {
        let publish =
            Publish { qos: 1, id, topic, payload: payload.as_bytes(), retain: true, ..Publish::default() };
        rig.packet(REMOTE, &Packet::Publish(publish));
        assert_eq!(rig.sent_to(LOCAL), forwarded, "message {id}");
    }
}

#[test]
fn a_flood_neither_holds_back_live_messages_nor_waits_for_them() {
    let mut rig = copying();
    (0..1_000).for_each(|it| drop(rig.forwarded(REMOTE, &[&format!("t{it}=1")])));
    rig.wait(1_000);
    assert_eq!(rig.sent_to(REMOTE), ".");
    rig.relay.lose(REMOTE, "closed".to_owned());
    rig.wait(0);
    rig.resume(REMOTE);
    rig.publish(LOCAL, 1, "out", 1);
    assert_eq!(rig.sent_to(REMOTE), "out");
    for number in 0..5 {
        rig.value(REMOTE, 0, &format!("t{number}=2"));
        rig.wait(300);
    }
    assert!(rig.sent_to(LOCAL).contains('?'), "live messages prolong the flood");
}

#[test]
fn a_complete_copy_at_qos_0_keeps_its_connection() {
    for (count, closes) in [(1_001, ""), (1_000, ".")] {
        let mut rig = running();
        rig.interrupt(REMOTE);
        rig.resume(REMOTE);
        rig.survey_at(0, &Vec::from_iter((0..1_001).map(|it| format!("t{it}=1*"))));
        [2, 3].into_iter().for_each(|it| rig.grant(REMOTE, it));
        rig.sent_to(REMOTE);
        (0..count).for_each(|it| rig.value(REMOTE, 0, &format!("t{it}=1")));
        rig.wait(1_000);
        assert_eq!(rig.sent_to(REMOTE), closes);
    }
}

#[test]
fn changes_that_cross_in_an_outage_end_with_the_local_one() {
    let mut rig = running();
    rig.interrupt(REMOTE);
    rig.value(LOCAL, 0, "a=online");
    rig.interrupt(REMOTE);
    rig.resume(REMOTE);
    rig.value(REMOTE, 0, "a=offline");
    rig.survey(&["a=offline*"]);
    assert_eq!(rig.forwarded(REMOTE, &["a=online*"]), "a");
}

#[test]
fn a_change_that_crosses_the_copy_is_restored_by_another_copy() {
    let mut rig = reconnected(true, &[]);
    assert_eq!([rig.forwarded(REMOTE, &["a=1"]), rig.forwarded(LOCAL, &["a=2"])], ["a", "a"]);
    rig.wait(1_000);
    assert_eq!(rig.forwarded(LOCAL, &["a=1*"]), "");
    rig.wait(1_000);
    rig.survey(&["a=1*"]);
    assert_eq!(rig.forwarded(REMOTE, &["a=2*"]), "a");
}

#[test]
fn a_local_clients_value_stays_unless_only_the_remote_change_can_have_been_missed() {
    const PLAIN: u8 = 0x32;
    const RETAINED_AT_QOS_0: u8 = 0x31;
    for (lost, local_qos, remote_qos, inward) in [
        (REMOTE, 0, 0, Some(RETAINED_AT_QOS_0)),
        (LOCAL, 1, 0, Some(RETAINED_AT_QOS_0)),
        (LOCAL, 0, 0, None),
        (REMOTE, 1, 1, Some(PLAIN)),
    ] {
        let mut rig = running();
        rig.interrupt(lost);
        rig.accept(lost);
        rig.survey_at(local_qos, &["a=local"]);
        rig.sent_to(LOCAL);
        rig.value(REMOTE, remote_qos, "a=remote");
        assert_eq!(rig.relay.take_output(LOCAL).concat().first().copied(), inward);
    }
}
