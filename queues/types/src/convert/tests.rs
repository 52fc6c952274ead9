//! Tests of the forms of a message, their conversions and the `millrace-*` headers.

use bytes::Bytes;

use super::is_echo;
use crate::MqttProperty::{ContentType, CorrelationData, PayloadFormat, ResponseTopic, User};
use crate::{
    DeadLetter, DeathReason, Envelope, Header, KafkaRecord, Message, MqttEnvelope, MqttProperty, Properties,
    QueueHeaders, Value, death,
};

const REQUEST: [MqttProperty<'_>; 6] = [
    PayloadFormat(1),
    ContentType(b"a/b"),
    ResponseTopic(b"re/1.0"),
    CorrelationData(b"\xff"),
    User(b"a", b"1"),
    User(b"a", b"2"),
];

fn mqtt(topic: &str, properties: &[MqttProperty<'_>]) -> Message {
    let mut encoded = Vec::new();
    for property in properties {
        property.encode(&mut encoded);
    }
    let mut envelope =
        MqttEnvelope { topic: topic.as_bytes(), qos: 2, properties: &encoded, ..MqttEnvelope::default() };
    envelope.apply_queue_headers(1000, 0).unwrap();
    Message::from_mqtt(&envelope, b"body")
}

/// The message after it was appended to `topic`, as it is delivered to `exchange`.
fn through(message: &Message, topic: &str, exchange: &str) -> Message {
    message.with_record(topic, |key, value, headers| {
        Message::from_kafka(
            &KafkaRecord { topic, exchange, key, value, ..KafkaRecord::default() },
            headers.iter().copied(),
        )
    })
}

/// The record that an application writes to `topic`, with the headers of another and some more.
fn derived(message: &Message, topic: &str, added: &[Header<'_>]) -> Message {
    let (record, headers) = message.kafka().unwrap();
    Message::from_kafka(&KafkaRecord { topic, ..record }, headers.chain(added.iter().copied()))
}

fn is_skipped(message: &Message) -> bool {
    let (record, headers) = message.kafka().unwrap();
    is_echo(record.topic, Some(record.exchange), headers)
}

#[test]
fn the_stored_forms_do_not_change() {
    let (priority, ttl_ms) = (Some(4), Some(5));
    let envelope = MqttEnvelope {
        topic: b"t",
        qos: 1,
        retain: true,
        publisher: 3,
        properties: b"\x01\x01",
        priority,
        ttl_ms,
        since_unix_ms: 6,
    };
    let message = Message::from_mqtt(&envelope, b"p");
    assert_eq!(
        &message.as_bytes()[..],
        b"\x0b\x05\x01\0\x02\0\0\0\x03\0\0\0\0\0\0\0\x04\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0t\x01\x01p"
    );
    assert_eq!(message.mqtt(), Some((envelope, &b"p"[..])));
    let record = KafkaRecord {
        topic: "t",
        partition: 1,
        offset: 2,
        unix_ms: 3,
        value: Some(b""),
        priority,
        ttl_ms,
        ..KafkaRecord::default()
    };
    let message = Message::from_kafka(&record, [("h", None)].into_iter());
    assert_eq!(
        &message.as_bytes()[..],
        b"\x13\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\x05\0\0\0\0\0\0\0\x02t\x01\0\x01\x02h\0"
    );
    assert_eq!(message.kafka().unwrap().0, record);
}

#[test]
fn an_mqtt_message_survives_the_other_protocols() {
    let longest = mqtt(&"é/".repeat(21_845), &REQUEST);
    assert_eq!(*through(&longest, "t", "").to_mqtt(), longest);
    assert_eq!(
        longest.to_amqp().properties().header("x-millrace-key").unwrap().as_bytes(),
        Some(&*longest.routing_key())
    );
    // A field table has each name once.
    let sent = mqtt("a/b.c", &REQUEST[..5]);
    assert_eq!(*sent.to_amqp().to_mqtt(), sent);
    assert_eq!(*through(&sent.to_amqp(), "t", "").to_mqtt(), sent);
    assert_eq!(through(&sent, "t", "").to_amqp().properties().reply_to, None);
}

#[test]
fn headers_that_an_application_adds_override_the_original_properties() {
    let properties =
        &Properties { priority: Some(1), app_id: Some(b"app"), ..Properties::default() }.to_vec();
    let sent = Message::new(&Envelope { properties, priority: Some(1), ..Envelope::default() }, b"");
    let stored = through(&sent.with_header("kept", &Value::I8(1)).with_header("set", &Value::Void), "in", "");
    let message = derived(&stored, "out", &[("set", Some(b"new")), (QueueHeaders::PRIORITY, Some(b"9"))])
        .to_amqp()
        .into_owned();
    let properties = message.properties();
    assert_eq!((properties.priority, properties.app_id), (Some(9), Some(&b"app"[..])));
    assert_eq!(
        ["kept", "set"].map(|name| properties.header(name).unwrap().to_value()),
        [Value::I8(1), "new".into()]
    );
}

#[test]
fn only_the_brokers_own_hops_count_as_a_loop() {
    let echo = through(&mqtt("t", &[]), "a", "amq.topic");
    assert!(is_skipped(&echo));
    let own = derived(&echo, "b", &[]);
    let onward = through(&own, "c", "other");
    assert!(!is_skipped(&own) && !is_skipped(&onward));
    assert_eq!(["a", "b", "c"].map(|topic| onward.has_visited(topic)), [false, true, true]);
    let to = DeadLetter { exchange: "dlx".into(), routing_key: None, at_least_once: false };
    let letter = death::dead_letter(&onward, "q", DeathReason::Expired, &to, 0);
    assert_eq!(["b", "d"].map(|topic| is_skipped(&through(&letter, topic, "x"))), [true, false]);
}

#[test]
fn a_damaged_message_is_refused_or_converts_to_a_valid_one() {
    let sent = mqtt("a/b", &[&REQUEST[..], &[User(b"millrace-ttl-ms", b"5")]].concat());
    for original in [through(&sent.to_amqp(), "t", "x"), sent.to_amqp().into_owned(), sent] {
        let bytes = original.as_bytes();
        for (at, byte) in (0..bytes.len()).flat_map(|at| [0, 8, 16, b'#', 0xff].map(|byte| (at, byte))) {
            let changed = Bytes::from([&bytes[..at], &[byte], &bytes[at + 1..]].concat());
            for message in [changed.slice(..=at), changed].into_iter().flat_map(Message::try_from) {
                let record = through(&message, "u", "");
                assert!(record.as_bytes().len() <= message.record_bytes_max());
                assert!(Properties::parse(record.to_amqp().parts().0.properties).is_ok());
                assert!(
                    !str::from_utf8(record.to_mqtt().parts().0.routing_key).unwrap().contains(['#', '\0'])
                );
                assert_eq!(message.to_amqp().parts().1, message.to_mqtt().parts().1);
            }
        }
    }
}

#[test]
fn header_values_are_decimal_text_within_their_range() {
    let read = |name, value: &str| QueueHeaders::of_record([(name, Some(value.as_bytes()))].into_iter());
    for name in [QueueHeaders::DELAY, QueueHeaders::DELIVER_AT, QueueHeaders::TTL, QueueHeaders::PRIORITY] {
        assert_ne!(read(name, "0255").unwrap(), QueueHeaders::default());
        for bad in
            ["", "-1", "+1", "1.0", "1\n", "10m", "\0\0\0\x05", "9223372036854775808", &"1".repeat(9999)]
        {
            let text = read(name, bad).unwrap_err().to_string();
            assert!(text.contains(name) && text.len() < 200 && !text.contains(char::is_control), "{text}");
        }
    }
    let both = QueueHeaders { delay_ms: Some(50), deliver_at: Some(100), ..QueueHeaders::default() };
    assert_eq!(
        [(0, 0), (80, 90), (0, 101)].map(|(sent, now)| both.remaining_delay_ms(sent, now)),
        [100, 40, 0]
    );
}

#[test]
fn the_expiry_runs_from_the_due_time() {
    let message = mqtt("t", &[User(b"millrace-delay-ms", b"4000"), User(b"millrace-ttl-ms", b"3000")]);
    let left = [0, 5999, 6000, 9000].map(|now| message.mqtt().unwrap().0.remaining_expiry(now).unwrap());
    assert_eq!(left, [3, 3, 2, 0]);
}
