use mqtt::{Ack, Packet, Properties, Publish, Reason, RetainHandling, Version};
use serde_json::json;

use super::{BYTES_MAX, Rig};
use crate::{End, Kind, State};

pub(super) const LOCAL: End = 0;
pub(super) const REMOTE: End = 1;

pub(super) fn new() -> Rig {
    Rig::new(Kind::Bridge, &json!({"remote": "mqtt://hub", "in": "#", "out": "#"}))
}

pub(super) fn running() -> Rig {
    let mut rig = new();
    for end in [LOCAL, REMOTE] {
        rig.accept(end);
    }
    rig.copy_nothing();
    assert_eq!(rig.relay.status().state, State::Running);
    rig
}

impl Rig {
    pub(super) fn packet(&mut self, end: End, packet: &Packet<'_>) {
        let mut bytes = Vec::new();
        packet.encode(Version::V5, &mut bytes);
        self.feed(end, &bytes);
    }

    pub(super) fn accept(&mut self, end: End) {
        self.resume(end);
        if end == LOCAL {
            self.answer_marker(Reason::SUCCESS);
        }
    }

    pub(super) fn answer_marker(&mut self, reason: Reason) {
        self.packet(
            LOCAL,
            &Packet::UnsubAck { id: u16::MAX, properties: Properties::NONE, reasons: &[reason.0] },
        );
    }

    pub(super) fn retain(&mut self, end: End, id: u16) {
        let topic = &format!("t{id}");
        self.packet(
            end,
            &Packet::Publish(Publish {
                qos: 1,
                id,
                topic,
                payload: b"x",
                retain: true,
                ..Publish::default()
            }),
        );
    }

    pub(super) fn resume(&mut self, end: End) {
        self.packet(
            end,
            &Packet::ConnAck { session_present: true, reason: Reason::SUCCESS, properties: Properties::NONE },
        );
        self.packet(end, &Packet::SubAck { id: 60_001, properties: Properties::NONE, reasons: &[1] });
    }

    pub(super) fn publish(&mut self, end: End, id: u16, topic: &str, bytes: usize) {
        self.packet(
            end,
            &Packet::Publish(Publish { qos: 1, id, topic, payload: &vec![0; bytes], ..Publish::default() }),
        );
    }

    pub(super) fn answer(&mut self, end: End, id: u16, reason: Reason) {
        self.packet(end, &Packet::PubAck(Ack { reason, ..id.into() }));
    }

    /// The topics and the acknowledged ids that the bridge has sent since the last call, a dot for DISCONNECT,
    /// and a question mark for a request for the retained messages.
    pub(super) fn sent_to(&mut self, end: End) -> String {
        let bytes = self.relay.take_output(end).concat();
        let mut rest = &bytes[..];
        let describe = |packet| match packet {
            Packet::Publish(publish) => publish.topic.to_owned(),
            Packet::PubAck(ack) => ack.id.to_string(),
            Packet::Subscribe { filters, .. } if filters[0].1.retain_handling != RetainHandling::Never => {
                "?".to_owned()
            }
            Packet::Disconnect { .. } => ".".to_owned(),
            _ => String::new(),
        };
        std::iter::from_fn(|| Packet::read(&mut rest, Version::V5, usize::MAX).unwrap())
            .map(describe)
            .collect()
    }
}

#[test]
fn a_denied_message_is_held_and_an_invalid_one_is_reported() {
    let mut rig = running();
    rig.publish(LOCAL, 7, "a", 1);
    rig.publish(LOCAL, 8, "b", 1);
    rig.answer(REMOTE, 1, Reason::NOT_AUTHORIZED);
    rig.wait(100);
    assert_eq!(
        [rig.sent_to(REMOTE), rig.sent_to(LOCAL), rig.reason()],
        ["aa", "", "a message for a is refused: Not authorized"]
    );
    rig.answer(REMOTE, 2, Reason::SUCCESS);
    rig.answer(REMOTE, 3, Reason::TOPIC_NAME_INVALID);
    assert_eq!((&*rig.sent_to(LOCAL), rig.relay.status().counts.dropped), ("78", 1));
    rig.check_damaged_replays(new);
}

#[test]
fn an_oversized_message_is_skipped_and_counted() {
    let mut rig = running();
    rig.publish(REMOTE, 5, "large", 3 * BYTES_MAX);
    rig.publish(REMOTE, 6, "small", 1);
    assert_eq!(
        (&*rig.sent_to(LOCAL), &*rig.sent_to(REMOTE), rig.relay.status().counts.dropped),
        ("small", "5", 1)
    );
}

#[test]
fn two_full_windows_do_not_wait_for_each_other() {
    let mut rig = running();
    rig.publish(REMOTE, 9, "i", BYTES_MAX - 50);
    for id in 1..=3 {
        assert!(rig.relay.wants_input(LOCAL) && !rig.relay.wants_input(REMOTE));
        rig.publish(LOCAL, id, "o", BYTES_MAX);
    }
    assert_eq!(rig.relay.status().counts.pending, 3);
    rig.answer(LOCAL, 1, Reason::SUCCESS);
    (1..=2).for_each(|id| rig.answer(REMOTE, id, Reason::SUCCESS));
    assert_eq!(rig.sent_to(LOCAL), "i12.");
    rig.relay.lose(LOCAL, "closed".to_owned());
    rig.wait(0);
    rig.accept(LOCAL);
    rig.publish(LOCAL, 3, "again", 1);
    assert_eq!([rig.sent_to(REMOTE), rig.reason()], ["o9oagain", ""]);
}

#[test]
fn only_a_refusal_lowers_the_version_and_never_into_a_loop() {
    let mut rig = new();
    rig.accept(LOCAL);
    rig.relay.lose(REMOTE, "closed".to_owned());
    for level in [5, 0x84, 0x84] {
        rig.wait(1_000);
        assert_eq!(rig.relay.take_output(REMOTE).concat()[8], level);
        rig.feed(REMOTE, &[0x20, 2, 0, 1]);
    }
    assert!(rig.reason().contains("overlap"));
}

#[test]
fn a_message_that_no_permission_could_admit_blocks_nothing() {
    let mut rig = Rig::new(
        Kind::Bridge,
        &json!({"remote": "mqtt://hub", "in": "#", "out": "#", "remote_prefix": "p/"}),
    );
    rig.accept(LOCAL);
    rig.accept(REMOTE);
    rig.copy_nothing();
    for (end, topic, reason) in
        [(REMOTE, "p/$SYS/x", Reason::NOT_AUTHORIZED), (LOCAL, "large", Reason::PACKET_TOO_LARGE)]
    {
        rig.publish(end, 5, topic, 1);
        rig.answer(1 - end, 1, reason);
    }
    let status = rig.relay.status();
    assert_eq!((status.counts.dropped, status.counts.pending, status.reason), (2, 0, None));
}

/// Send a large and a small message to an MQTT 3 broker that closes the connection at some packets, which it sees with their sizes.
/// Returns how many are sent and dropped.
fn forward_with_closes(limit: Option<u32>, closes: impl Fn(&Packet<'_>, usize) -> bool) -> (u64, u64) {
    let definition =
        json!({"remote": "mqtt://hub", "out": "#", "protocol": "3.1.1", "max_packet_size": limit});
    let mut rig = Rig::new(Kind::Bridge, &definition);
    rig.accept(LOCAL);
    rig.publish(LOCAL, 1, "large", 35_000);
    rig.publish(LOCAL, 2, "small", 1);
    for _ in 0..300 {
        let bytes = rig.relay.take_output(REMOTE).concat();
        let (mut rest, mut left) = (&bytes[..], bytes.len());
        while let Some(packet) = Packet::read(&mut rest, Version::V311, usize::MAX).unwrap() {
            if closes(&packet, std::mem::replace(&mut left, rest.len()) - rest.len()) {
                rig.relay.lose(REMOTE, "closed".to_owned());
                break;
            }
            match packet {
                Packet::Connect(_) => rig.feed(REMOTE, &[0x20, 2, 1, 0]),
                Packet::Publish(it) => rig.feed(REMOTE, &[[0x40, 2], it.id.to_be_bytes()].concat()),
                Packet::Unsubscribe { id, .. } => rig.feed(REMOTE, &[[0xB0, 2], id.to_be_bytes()].concat()),
                _ => {}
            }
        }
        rig.wait(100);
    }
    let counts = rig.relay.status().counts;
    (counts.sent, counts.dropped)
}

#[test]
fn before_mqtt_5_an_oversized_message_is_held_until_the_limit_is_set() {
    assert_eq!(forward_with_closes(None, |_, _| false), (2, 0));
    assert_eq!(forward_with_closes(None, |_, bytes| bytes > 1_000), (0, 0));
    assert_eq!(forward_with_closes(Some(1_000), |_, bytes| bytes > 1_000), (1, 1));
}
