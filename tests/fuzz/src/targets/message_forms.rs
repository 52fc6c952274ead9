//! The `millrace-*` headers, and conversions between Kafka, AMQP and MQTT: whatever one protocol accepts is valid in the others.

use bytes::Bytes;
use mqtt::testing::{Harness, decoded};
use mqtt::{Connect, Packet, Version};
use queue_types::{Envelope, KafkaRecord, Message, Properties, QueueHeaders};

use super::{amqp_fields, mqtt_packets};
use crate::Mutator;

const NAMES: &[&str] = &[
    QueueHeaders::DELAY,
    QueueHeaders::DELIVER_AT,
    QueueHeaders::TTL,
    QueueHeaders::PRIORITY,
    "millrace-amqp",
    "millrace-exchange",
    "millrace-path",
    "millrace-payload-format",
    "content-type",
    "correlation-id",
    "reply-to",
    "x-reply-to-topic",
    "",
    "\0",
];
const VALUES: &[&str] =
    &["", "1", "255", "-1", "9223372036854775807", "a.b/é", "+/#", "t,u", "\u{85}\u{ffff}", "."];

pub(crate) fn case(mutator: &mut Mutator) {
    let mut client = Harness::default();
    client.send(&Packet::Connect(
        Connect { version: Version::V5, clean_start: true, ..Connect::default() }.into(),
    ));
    client.complete();
    client.output();
    let message = match mutator.below(3) {
        0 => Some(from_kafka(mutator)),
        1 => from_amqp(mutator),
        _ => from_mqtt(mutator, &mut client),
    };
    let Some(message) = message else { return };
    let stored = message.with_record("t", |key, value, headers| {
        Message::from_kafka(
            &KafkaRecord { topic: "t", key, value, ..KafkaRecord::default() },
            headers.iter().copied(),
        )
    });
    for converted in [&message, &stored, &message.to_amqp(), &message.to_mqtt()] {
        check(converted, message.parts().1, &mut client);
    }

    let mut damaged = message.as_bytes().to_vec();
    mutator.mutate(&mut damaged);
    if let Ok(message) = Message::try_from(Bytes::from(damaged)) {
        assert_eq!(message.to_amqp().parts().1, message.to_mqtt().parts().1);
    }
}

fn check(message: &Message, body: &[u8], client: &mut Harness) {
    let amqp = message.to_amqp();
    assert!(Properties::parse(amqp.parts().0.properties).is_ok());
    assert_eq!(amqp.parts().1, body);
    client.connection.deliver_live(&mut client.host, message, false, &[]);
    assert!(
        matches!(decoded(&client.output(), Version::V5)[..], [Packet::Publish(publish)] if publish.payload == body)
    );
}

fn field(mutator: &mut Mutator) -> Option<Vec<u8>> {
    let mut bytes = mutator.pick(VALUES).as_bytes().to_vec();
    match mutator.below(200) {
        0 => bytes = bytes.repeat(65_535 / bytes.len().max(1) + mutator.below(2)),
        1..20 => bytes = bytes.repeat(255),
        20..40 => return None,
        40..60 => bytes = amqp_fields::properties(mutator),
        60..120 => mutator.mutate(&mut bytes),
        _ => {}
    }
    Some(bytes)
}

fn from_kafka(mutator: &mut Mutator) -> Message {
    let headers: Vec<_> = (0..mutator.below(5)).map(|_| (*mutator.pick(NAMES), field(mutator))).collect();
    let headers = headers.iter().map(|(name, value)| (*name, value.as_deref()));
    let unix_ms = *mutator.pick(&[i64::MIN, -1, 0, 1_800_000_000_000, i64::MAX]);
    let asked = QueueHeaders::of_stored_record(headers.clone());
    match QueueHeaders::of_record(headers.clone()) {
        Ok(valid) => assert_eq!(valid, asked),
        Err(error) => assert!(error.to_string().len() < 300 && !error.to_string().contains(char::is_control)),
    }
    assert!(asked.checked_delay_ms(unix_ms, 5).unwrap_or(0) <= QueueHeaders::DELAY_MS_MAX);
    let (key, value) = (field(mutator), field(mutator));
    let (key, value, exchange) = (key.as_deref(), value.as_deref(), *mutator.pick(&["", "amq.topic"]));
    Message::from_kafka(
        &KafkaRecord { topic: "u", unix_ms, exchange, key, value, ..KafkaRecord::default() },
        headers,
    )
}

fn from_amqp(mutator: &mut Mutator) -> Option<Message> {
    let (mut properties, key) = (amqp_fields::properties(mutator), field(mutator)?);
    mutator.mutate(&mut properties);
    QueueHeaders::of_amqp(Properties::parse(&properties).ok()?.headers.unwrap_or_default()).ok()?;
    let routing_key = &key[..key.len().min(255)];
    Some(Message::new(&Envelope { routing_key, properties: &properties, ..Envelope::default() }, b"body"))
}

fn from_mqtt(mutator: &mut Mutator, client: &mut Harness) -> Option<Message> {
    let mut bytes = mqtt_packets::publish(mutator, Version::V5);
    mutator.mutate(&mut bytes);
    client.feed(&bytes);
    client.output();
    client.host.published.pop().filter(|_| client.connection.accepts_live()).map(|(message, _)| message)
}
