use amqp::{FRAME_MAX, Frame, LongString, Method, Output};
use queue_types::TableView;
use serde_json::json;

use super::{BYTES_MAX, Rig};
use crate::{End, Kind, State};

const SOURCE: End = 0;
const TARGET: End = 1;

fn new() -> Rig {
    Rig::new(
        Kind::Shovel,
        &json!({"src-uri": "amqp://a", "src-queue": "q", "dest-uri": "amqp://b", "dest-exchange": "x"}),
    )
}

fn running() -> Rig {
    connected(new())
}

fn connected(mut rig: Rig) -> Rig {
    rig.greet(TARGET, &[Method::ConfirmSelectOk]);
    rig.greet(
        SOURCE,
        &[
            Method::QueueDeclareOk { queue: "q", messages: 9, consumers: 0 },
            Method::BasicConsumeOk { consumer_tag: "" },
        ],
    );
    assert_eq!(rig.relay.status().state, State::Running);
    rig
}

impl Rig {
    fn send(&mut self, end: End, method: Method<'_>, body: Option<&[u8]>) {
        let mut out = Output::default();
        out.method((method.id().0 != 10).into(), &method);
        body.inspect(|body| out.content(1, &[], body, None));
        self.feed(end, &out.take().concat());
    }

    fn greet(&mut self, end: End, then: &[Method<'_>]) {
        let (properties, none) = (TableView::default(), LongString::default());
        let start =
            Method::ConnectionStart { major: 0, minor: 9, properties, mechanisms: none, locales: none };
        let tune = Method::ConnectionTune { channel_max: 0, frame_max: 0, heartbeat: 0 };
        self.relay.take_output(end);
        [start, tune, Method::ConnectionOpenOk, Method::ChannelOpenOk]
            .iter()
            .chain(then)
            .for_each(|it| self.send(end, *it, None));
    }

    fn deliver(&mut self, tag: u64, body: &[u8]) {
        self.send(
            SOURCE,
            Method::BasicDeliver {
                consumer_tag: "",
                tag,
                redelivered: false,
                exchange: b"",
                routing_key: b"k",
            },
            Some(body),
        );
    }

    fn confirm(&mut self, tag: u64) {
        self.send(TARGET, Method::BasicAck { tag, multiple: true }, None);
    }

    fn answer_probe(&mut self) {
        self.send(SOURCE, Method::QueueDeclareOk { queue: "q", messages: 0, consumers: 1 }, None);
    }

    /// The bodies and the acknowledged tags that the shovel has sent since the last call, and a dot for its cancel.
    fn sent(&mut self) -> String {
        let bytes = [TARGET, SOURCE].map(|end| self.relay.take_output(end).concat()).concat();
        let (mut rest, mut text) = (&bytes[..], String::new());
        while let Some(frame) = Frame::read(&mut rest, FRAME_MAX).unwrap() {
            match (frame.kind, Method::decode(frame.payload)) {
                (Frame::BODY, _) => text += str::from_utf8(frame.payload).unwrap(),
                (Frame::METHOD, Ok(Method::BasicAck { tag, .. })) => text += &tag.to_string(),
                (Frame::METHOD, Ok(Method::BasicCancel { .. })) => text += ".",
                _ => {}
            }
        }
        text
    }
}

#[test]
fn only_the_returned_message_is_repeated_and_it_holds_back_later_ones() {
    let mut rig = running();
    (1..).zip([b"a", b"b", b"c", b"d"]).for_each(|(tag, body)| rig.deliver(tag, body));
    rig.confirm(1);
    assert_eq!(rig.sent(), "abc1");
    rig.send(
        TARGET,
        Method::BasicReturn { code: 312, text: "", exchange: b"x", routing_key: b"k" },
        Some(b"b"),
    );
    rig.confirm(3);
    rig.wait(100);
    assert_eq!((&*rig.sent(), rig.reason().contains("no binding")), ("b", true));
    rig.confirm(4);
    assert_eq!((&*rig.sent(), &*rig.reason()), ("d3", ""));
    rig.check_damaged_replays(new);
}

#[test]
fn a_failing_target_does_not_use_up_the_delivery_limit() {
    let mut rig = running();
    rig.deliver(1, b"a");
    let fail = |rig: &mut Rig| {
        rig.send(
            TARGET,
            Method::ChannelClose { code: 404, text: b"no exchange", class: 60, method: 40 },
            None,
        );
        rig.wait(5_000);
        rig.greet(TARGET, &[Method::ConfirmSelectOk]);
        assert_eq!((&*rig.sent(), &*rig.reason()), ("a", "amqp://b: no exchange (404)"));
    };
    fail(&mut rig);
    assert_eq!(rig.attempt(SOURCE), Some(1));
    rig.relay.lose(SOURCE, "consumer timeout".to_owned());
    fail(&mut rig);
    assert_eq!(rig.attempt(SOURCE), None);
    rig.confirm(1);
    assert_eq!(rig.attempt(SOURCE), Some(2));
}

#[test]
fn a_source_that_ignores_the_prefetch_is_not_read() {
    let mut rig = running();
    (1..100).for_each(|tag| rig.deliver(tag, b""));
    assert!(!rig.relay.wants_input(SOURCE) && rig.relay.wants_input(TARGET));
}

#[test]
fn an_oversized_message_halts_the_shovel_and_stays_unacknowledged() {
    let mut rig = running();
    (1..).zip([&b"a"[..], &vec![b'b'; BYTES_MAX + 1], b"c"]).for_each(|(tag, body)| rig.deliver(tag, body));
    rig.confirm(1);
    assert_eq!(rig.sent(), "a.1");
    rig.relay.lose(SOURCE, String::new());
    rig.wait(10_000);
    assert_eq!(
        (rig.relay.status().state, rig.attempt(SOURCE), rig.relay.has_ended()),
        (State::Terminated, None, false)
    );
}

#[test]
fn a_stopping_shovel_stays_a_consumer_while_it_holds_unconfirmed_messages() {
    let mut rig = running();
    rig.deliver(1, b"a");
    rig.deliver(2, b"b");
    rig.relay.stop();
    rig.confirm(1);
    rig.wait(1_000);
    assert_eq!(rig.sent(), "ab");
    rig.confirm(2);
    rig.answer_probe();
    assert_eq!(rig.sent(), ".2");
}

/// A successor would pass that delivery once the consumer is gone.
#[test]
fn a_stopping_shovel_stays_a_consumer_while_the_network_holds_back_a_delivery() {
    let mut rig = running();
    rig.relay.stop();
    rig.wait(2_000);
    rig.deliver(1, b"a");
    rig.answer_probe();
    assert_eq!(rig.sent(), "a");
    rig.confirm(1);
    assert_eq!(rig.sent(), ".1");
}

#[test]
fn a_stopping_shovel_probes_the_queue_only_if_its_user_may() {
    let mut restricted = new();
    restricted.greet(TARGET, &[Method::ConfirmSelectOk]);
    restricted.greet(
        SOURCE,
        &[
            Method::ChannelClose { code: 403, text: b"", class: 50, method: 10 },
            Method::ChannelOpenOk,
            Method::BasicConsumeOk { consumer_tag: "" },
        ],
    );
    for (mut rig, may_declare) in [(running(), true), (restricted, false)] {
        rig.sent();
        rig.relay.stop();
        rig.wait(500);
        let bytes = rig.relay.take_output(SOURCE).concat();
        match Method::decode(Frame::read(&mut &bytes[..], FRAME_MAX).unwrap().unwrap().payload).unwrap() {
            Method::QueueDeclare { queue: "q", passive: true, .. } if may_declare => rig.answer_probe(),
            Method::BasicQos { .. } if !may_declare => rig.send(SOURCE, Method::BasicQosOk, None),
            other => panic!("{other:?}"),
        }
        assert_eq!(rig.sent(), ".");
    }
}

/// The source would count each return toward its delivery limit.
#[test]
fn a_stopping_shovel_forwards_the_deliveries_that_are_on_their_way() {
    let definition =
        json!({"src-uri": "amqp://a", "src-queue": "q", "dest-uri": "amqp://b", "prefetch-count": 2});
    let mut rig = connected(Rig::new(Kind::Shovel, &definition));
    rig.sent();
    rig.relay.stop();
    rig.wait(100);
    assert!(rig.relay.take_output(SOURCE).is_empty(), "it has cancelled its consumer or closed its channel");
    rig.deliver(1, b"m");
    rig.confirm(1);
    assert_eq!(rig.sent(), "m");
    rig.deliver(2, b"m");
    rig.confirm(2);
    rig.answer_probe();
    assert_eq!(rig.sent(), "m.2");
}

#[test]
fn a_trickle_of_deliveries_does_not_hold_up_a_stop() {
    let mut rig = running();
    rig.relay.stop();
    for tag in 1..=5 {
        rig.deliver(tag, b"m");
        rig.confirm(tag);
        rig.wait(300);
    }
    rig.answer_probe();
    assert_eq!(rig.sent(), "mmmmm.5");
}

#[test]
fn a_counting_shovel_lets_in_no_more_than_it_moves() {
    let definition = json!({"src-uri": "amqp://a", "src-queue": "q", "dest-uri": "amqp://b", "delete-after": 3, "prefetch-count": 2});
    let mut rig = connected(Rig::new(Kind::Shovel, &definition));
    for (tag, expected) in [(1, "m1"), (2, "m"), (3, "m.3")] {
        rig.deliver(tag, b"m");
        rig.confirm(tag);
        assert_eq!(rig.sent(), expected);
    }
}

#[test]
fn a_stuck_shovel_returns_its_messages_with_a_forced_close() {
    for is_refused in [true, false] {
        let mut rig = running();
        rig.deliver(1, b"a");
        if is_refused {
            rig.send(TARGET, Method::BasicNack { tag: 1, multiple: false, requeue: false }, None);
        }
        rig.sent();
        rig.relay.stop();
        rig.wait(if is_refused { 0 } else { 4_000 });
        let bytes = rig.relay.take_output(SOURCE).concat();
        let frame = Frame::read(&mut &bytes[..], FRAME_MAX).unwrap().unwrap();
        assert!(matches!(Method::decode(frame.payload), Ok(Method::ChannelClose { code: 320, .. })));
        assert!(!rig.relay.has_ended());
    }
}
